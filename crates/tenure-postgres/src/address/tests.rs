//! How URLs and variables become connection settings.

use super::*;
use crate::ssl_settings::Roots;
use tenure_tls::Verification;

/// Parses a URL with these variables, as the operating system's user `me`.
fn parse_with(url: &str, variables: &[(&str, &str)]) -> Result<ConnectionSettings, String> {
    let variables = variables.iter().map(|(name, value)| (name.to_string(), value.to_string()));
    let environment =
        Environment { variables: variables.collect(), home: None, user: String::from("me") };
    ConnectionSettings::parse(&StoreUrl::from(url), &environment).map_err(|error| error.to_string())
}

fn parse_valid(url: &str) -> ConnectionSettings {
    parse_with(url, &[]).unwrap_or_else(|error| panic!("{url}: {error}"))
}

fn parse_error(url: &str) -> String {
    parse_with(url, &[]).err().unwrap_or_default()
}

fn endpoint(host: &str, port: u16) -> Endpoint {
    Endpoint { host: Some(host.to_owned()), address: None, port }
}

#[test]
fn parses_libpq_and_tenure_parameters_together() {
    let settings =
        parse_valid("postgresql://u:p@db:5433/app?table=jobs&connect_timeout=3&migrate=no");
    assert_eq!((settings.schema.as_str(), settings.table.as_str()), ("public", "jobs"));
    assert!(!settings.migrate && settings.listen);
    assert_eq!(settings.config.get_connect_timeout().map(|wait| wait.as_secs()), Some(3));
    assert_eq!(settings.label(), "postgres://db:5433/app");
    assert_eq!(settings.config.get_dbname(), Some("app"));
    assert!(!parse_valid("postgres://u@h/d?pgbouncer=true").listen);
    let options = parse_valid("postgres://u@h/d?options=-c%20geqo%3Doff").config;
    assert_eq!(options.get_options(), Some("-c geqo=off"));
}

#[test]
fn accepts_all_libpq_host_syntaxes() {
    for (url, endpoints) in [
        ("postgres://u@a,b:1/app", vec![endpoint("a", 5432), endpoint("b", 1)]),
        ("postgres:///app?host=a,b&port=1,2", vec![endpoint("a", 1), endpoint("b", 2)]),
        ("postgres:///app?host=/run/pg&port=7", vec![endpoint("/run/pg", 7)]),
        ("postgres://%2Frun%2Fpg/app", vec![endpoint("/run/pg", 5432)]),
        ("postgres://[::1]:3/app?target_session_attrs=primary", vec![endpoint("::1", 3)]),
    ] {
        assert_eq!(parse_valid(url).endpoints, endpoints, "{url}");
    }
    let address = parse_valid("postgres://name/app?hostaddr=10.0.0.1").endpoints.remove(0);
    assert_eq!(address.address, "10.0.0.1".parse().ok());
    assert!(parse_error("postgres://a/d?target_session_attrs=standby").contains("only a primary"));
    assert!(parse_error("postgres://a,b/d?hostaddr=10.0.0.1").contains("different numbers"));
}

#[test]
fn certificate_verification_matches_libpq() {
    let settings = |query: &str| parse_valid(&format!("postgres://u@h/d{query}"));
    let modes = |query: &str| {
        let settings = settings(query);
        let configs = settings.configs(&settings.endpoints[0]);
        configs.iter().map(Config::get_ssl_mode).collect::<Vec<_>>()
    };
    assert_eq!(settings("").ssl.verification, Verification::Disabled);
    assert_eq!(settings("?sslmode=require").ssl.verification, Verification::Disabled);
    assert_eq!(
        settings("?sslmode=require&sslrootcert=/ca.pem").ssl.verification,
        Verification::Issuer
    );
    assert_eq!(settings("?sslmode=verify-full").ssl.verification, Verification::Host);
    assert_eq!(modes(""), [SslMode::Prefer, SslMode::Disable]);
    assert_eq!(modes("?sslmode=allow"), [SslMode::Disable, SslMode::Require]);
    assert_eq!(modes("?sslmode=require"), [SslMode::Require]);
    let roots = settings("?sslmode=verify-ca&sslrootcert=/a%20b.pem").ssl.roots;
    assert_eq!(roots, Roots::File(PathBuf::from("/a b.pem")));
    assert!(parse_error("postgres://u@h/d?sslcert=/c").contains("given together"));
}

#[test]
fn parses_sqlx_pool_url() {
    let pool = "postgres://u:p%2F@db:5432/app?sslmode=verify-ca";
    let settings =
        parse_valid(&format!("{pool}&sslrootcert=file%3A+%2Fca.crt&statement-cache-capacity=100"));
    assert_eq!(settings.ssl.roots, Roots::File(PathBuf::from("/ca.crt")));
    assert_eq!(settings.config.get_password(), Some(&b"p/"[..]));
    let message =
        parse_error(&format!("{pool}&sslcert=c&sslkey=-----BEGIN+PRIVATE+KEY-----secret"));
    assert!(message.contains("path of a file") && !message.contains("secret"), "{message}");
}

#[test]
fn rejects_identifiers_that_need_quoting() {
    for table in ["", "1a", "Jobs", "a-b", "a\"b", "a;drop", &"x".repeat(31)] {
        let message = parse_error(&format!("postgres://u@h/d?table={table}"));
        assert!(message.contains("is invalid"), "{table}: {message}");
    }
}

#[test]
fn url_errors_omit_secrets() {
    for url in [
        "postgres://u:secret@h/d?sslmode=sometimes",
        "postgres://u:secret@h/d?wrong=1",
        "postgres://u:secret@h:port/d",
        "postgres://u:secret@h/d?password=secret&listen=maybe",
    ] {
        let message = parse_error(url);
        assert!(!message.is_empty() && !message.contains("secret"), "{message}");
    }
}

#[test]
fn rejects_variables_that_select_another_database() {
    for (url, variable, value) in [
        ("postgres:///app", "PGHOST", "db"),
        ("postgres://:5433/app", "PGHOST", "db"),
        ("postgres://db/app", "PGHOSTADDR", "10.0.0.1"),
        ("postgres://db/app", "PGPORT", "5433"),
        ("postgres://u@db", "PGDATABASE", "app"),
        ("postgres://db", "PGUSER", "app"),
        ("postgres://u@db:1/app", "PGSERVICE", "prod"),
    ] {
        let message = parse_with(url, &[(variable, value)]).unwrap_err();
        assert!(message.contains(variable), "{url}: {message}");
    }
    let all = [("PGHOST", "x"), ("PGPORT", "9"), ("PGDATABASE", "y"), ("PGSERVICE", "z")];
    let complete = parse_with("postgres://db:1/app?service=", &all).unwrap();
    assert_eq!(complete.label(), "postgres://db:1/app");
    let matching_defaults =
        [("PGPORT", "5432"), ("PGDATABASE", "me"), ("PGUSER", "me"), ("PGHOSTADDR", "")];
    assert!(parse_with("postgres://db", &matching_defaults).is_ok());
    assert!(parse_error("postgres://a/d?host=b").contains("host= and"));
    assert!(parse_error("postgres://a:1/d?port=2").contains("port= and"));
}

#[test]
fn variables_supply_missing_parameters() {
    let variables = [("PGUSER", "app"), ("PGSSLMODE", "verify-full"), ("PGREQUIRESSL", "1")];
    let from_variables = parse_with("postgres://db/d", &variables).unwrap();
    assert_eq!(
        (from_variables.config.get_user(), from_variables.ssl.verification),
        (Some("app"), Verification::Host)
    );
    let from_url = parse_with("postgres://u@db/d?ssl=true", &variables).unwrap();
    assert_eq!(
        (from_url.config.get_user(), from_url.ssl.verification),
        (Some("u"), Verification::Disabled)
    );
    assert_eq!(
        parse_valid("postgres://db/d?sslrootcert=system").ssl.verification,
        Verification::Host
    );
    let timeout = parse_valid("postgres://db/d?tcp_user_timeout=1500").config;
    assert_eq!(timeout.get_tcp_user_timeout(), Some(&Duration::from_millis(1500)));
}

#[test]
fn rejects_unsupported_security_settings() {
    for (variable, value) in [
        ("PGREQUIREAUTH", "scram-sha-256"),
        ("PGREQUIREPEER", "postgres"),
        ("PGSSLCRL", "/root.crl"),
        ("PGSSLCRLDIR", "/crl"),
        ("PGSSLCERTMODE", "require"),
        ("PGGSSENCMODE", "require"),
        ("PGMINPROTOCOLVERSION", "3.2"),
        ("PGCHANNELBINDING", "sometimes"),
    ] {
        let message = parse_with("postgres://db/d", &[(variable, value)]).unwrap_err();
        assert!(message.contains(variable), "{message}");
    }
    assert!(
        parse_error("postgres://db/d?sslrootcert=system&sslmode=prefer").contains("verify-full")
    );
}

#[test]
fn prisma_sslaccept_is_refused_with_its_replacement() {
    let message = parse_error("postgres://db/d?sslmode=require&sslaccept=strict");
    assert!(
        message.contains("sslmode=verify-full") && message.contains("sslrootcert="),
        "{message}"
    );
}

#[test]
fn fuzz_postgres_url() {
    let corpus = [
        "postgresql://me:hunter2@a:5433,[::1]/app?table=jobs&connect_timeout=3&migrate=no",
        "postgres://me:hunter2@a/app?sslmode=verify-ca&sslrootcert=/ca&options=-c%20geqo%3Doff",
        "postgres:///app?host=a,b&port=1,2&hostaddr=10.0.0.1,10.0.0.2",
    ];
    let environment =
        Environment { variables: Default::default(), home: None, user: String::from("me") };
    tenure_fuzz::fuzz_store_urls(&corpus, |url| ConnectionSettings::parse(url, &environment));
}

#[test]
fn accepts_the_urls_of_other_clients() {
    for url in [
        "postgresql+psycopg://u:p@db/app",
        "postgresql+asyncpg://u:p@db/app?ssl=require&prepared_statement_cache_size=0",
        "JDBC:postgresql://db/app?user=u&password=p&prepareThreshold=0&targetServerType=primary",
        "postgis://u:p@db/app?pool=5",
        "postgres://u:p@db/app?pool_max_conns=4&supa=base-pooler.x",
    ] {
        assert!(StoreUrl::from(url).scheme().trim_end_matches("ql") == "postgres", "{url}");
        let settings = parse_valid(url);
        assert_eq!(
            (&*settings.label(), settings.user(), &*settings.schema),
            ("postgres://db/app", "u", "public")
        );
    }
    assert_eq!(parse_valid("postgres://db/app?ssl=verify-full").ssl.modes, [SslMode::Require]);
    for name in ["shema", "tabel", "pool_schema", "sslfactory"] {
        assert!(parse_error(&format!("postgres://db/app?{name}=x")).contains(name));
    }
}

/// Regression: `ssl=true` verified nothing in a JDBC URL, and overrode an earlier `sslmode`.
#[test]
fn ssl_means_what_the_client_means_and_sslmode_overrides_it() {
    for (url, verification) in [
        ("jdbc:postgresql://db/app?user=u&ssl=true", Verification::Host),
        ("JDBC:postgresql://db/app?ssl=TRUE&user=u", Verification::Host),
        ("jdbc:postgresql://db/app?ssl", Verification::Host),
        ("jdbc:postgresql://db/app?ssl=true&sslmode=", Verification::Host),
        ("jdbc:postgresql://db/app?ssl=true&sslmode=require", Verification::Disabled),
        ("jdbc:postgresql://db/app?sslmode=require&ssl=true", Verification::Disabled),
        ("postgres://db/app?ssl=true", Verification::Disabled),
        ("postgres://db/app?sslmode=verify-full&ssl=true", Verification::Host),
        ("postgres://db/app?sslmode=verify-full&ssl=false", Verification::Host),
        ("postgres://db/app?sslmode=verify-ca&requiressl=1", Verification::Issuer),
    ] {
        let ssl = parse_valid(url).ssl;
        assert_eq!((ssl.modes, ssl.verification), (&[SslMode::Require][..], verification), "{url}");
    }
}

/// Regression: `ssl=false` in a JDBC URL turned TLS off, whereas pgjdbc prefers it.
#[test]
fn jdbc_ssl_false_prefers_tls_and_is_never_refused() {
    let prefer = &[SslMode::Prefer, SslMode::Disable][..];
    for (query, variables, modes) in [
        ("ssl=false", &[][..], prefer),
        ("ssl=FALSE", &[], prefer),
        ("ssl=false&sslmode=", &[], prefer),
        ("ssl=false&sslrootcert=system", &[], prefer),
        ("ssl=false&sslrootcert=/missing", &[], prefer),
        ("ssl=false&sslcert=/missing&sslkey=/missing.pk8", &[], prefer),
        ("ssl=false&ssl_max_protocol_version=TLSv1.1", &[], prefer),
        ("ssl=false", &[("PGSSLROOTCERT", "system"), ("PGSSLMODE", "verify-full")], prefer),
        ("sslmode=disable&ssl=false", &[], &[SslMode::Disable]),
        ("sslmode=require&ssl=false", &[], &[SslMode::Require]),
    ] {
        let settings = parse_with(&format!("jdbc:postgresql://db/app?{query}"), variables).unwrap();
        assert_eq!(settings.ssl.modes, modes, "{query}");
        assert_eq!(crate::tls::client(&settings).err(), None, "{query}");
    }
    assert_eq!(parse_valid("postgres://db/app?ssl=false").ssl.modes, [SslMode::Disable]);
    let explicit = "jdbc:postgresql://db/app?ssl=false&sslmode=prefer&sslcert=/no&sslkey=/no";
    assert!(crate::tls::client(&parse_valid(explicit)).is_err());
}
