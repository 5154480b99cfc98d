//! How URLs and variables become connection settings.

use super::*;
use crate::ssl_settings::{Roots, Trust};

/// Parses a URL with these variables, as the operating system's user `me`.
fn parse_with(url: &str, variables: &[(&str, &str)]) -> Result<Address, String> {
    let variables = variables.iter().map(|(name, value)| (name.to_string(), value.to_string()));
    let environment =
        Environment { variables: variables.collect(), home: None, user: String::from("me") };
    Address::parse(&StoreUrl::from(url), &environment).map_err(|error| error.to_string())
}

fn parsed(url: &str) -> Address {
    parse_with(url, &[]).unwrap_or_else(|error| panic!("{url}: {error}"))
}

fn why(url: &str) -> String {
    parse_with(url, &[]).err().unwrap_or_default()
}

fn at(host: &str, port: u16) -> Endpoint {
    Endpoint { host: Some(host.to_owned()), address: None, port }
}

#[test]
fn libpq_parameters_and_ours_live_side_by_side() {
    let address = parsed("postgresql://u:p@db:5433/app?table=jobs&connect_timeout=3&migrate=no");
    assert_eq!((address.schema.as_str(), address.table.as_str()), ("public", "jobs"));
    assert!(!address.migrate && address.listen);
    assert_eq!(address.config.get_connect_timeout().map(|wait| wait.as_secs()), Some(3));
    assert_eq!(address.label(), "postgres://db:5433/app");
    assert_eq!(address.config.get_dbname(), Some("app"));
    assert!(!parsed("postgres://u@h/d?pgbouncer=true").listen);
    let options = parsed("postgres://u@h/d?options=-c%20geqo%3Doff").config;
    assert_eq!(options.get_options(), Some("-c geqo=off"));
}

#[test]
fn servers_are_named_in_every_way_of_libpq() {
    for (url, endpoints) in [
        ("postgres://u@a,b:1/app", vec![at("a", 5432), at("b", 1)]),
        ("postgres:///app?host=a,b&port=1,2", vec![at("a", 1), at("b", 2)]),
        ("postgres:///app?host=/run/pg&port=7", vec![at("/run/pg", 7)]),
        ("postgres://%2Frun%2Fpg/app", vec![at("/run/pg", 5432)]),
        ("postgres://[::1]:3/app?target_session_attrs=primary", vec![at("::1", 3)]),
    ] {
        assert_eq!(parsed(url).endpoints, endpoints, "{url}");
    }
    let address = parsed("postgres://name/app?hostaddr=10.0.0.1").endpoints.remove(0);
    assert_eq!(address.address, "10.0.0.1".parse().ok());
    assert!(why("postgres://a/d?target_session_attrs=standby").contains("only a primary"));
    assert!(why("postgres://a,b/d?hostaddr=10.0.0.1").contains("different numbers"));
}

#[test]
fn how_a_certificate_is_judged_is_what_libpq_says() {
    let address = |query: &str| parsed(&format!("postgres://u@h/d{query}"));
    let ways = |query: &str| {
        let address = address(query);
        let configs = address.configs(&address.endpoints[0]);
        configs.iter().map(Config::get_ssl_mode).collect::<Vec<_>>()
    };
    assert_eq!(address("").ssl.trust, Trust::Anything);
    assert_eq!(address("?sslmode=require").ssl.trust, Trust::Anything);
    assert_eq!(address("?sslmode=require&sslrootcert=/ca.pem").ssl.trust, Trust::Issuer);
    assert_eq!(address("?sslmode=verify-full").ssl.trust, Trust::Host);
    assert_eq!(ways(""), [SslMode::Prefer, SslMode::Disable]);
    assert_eq!(ways("?sslmode=allow"), [SslMode::Disable, SslMode::Require]);
    assert_eq!(ways("?sslmode=require"), [SslMode::Require]);
    let roots = address("?sslmode=verify-ca&sslrootcert=/a%20b.pem").ssl.roots;
    assert_eq!(roots, Roots::File(PathBuf::from("/a b.pem")));
    assert!(why("postgres://u@h/d?sslcert=/c").contains("given together"));
}

#[test]
fn the_url_of_a_pool_of_sqlx_is_understood() {
    let pool = "postgres://u:p%2F@db:5432/app?sslmode=verify-ca";
    let address =
        parsed(&format!("{pool}&sslrootcert=file%3A+%2Fca.crt&statement-cache-capacity=100"));
    assert_eq!(address.ssl.roots, Roots::File(PathBuf::from("/ca.crt")));
    assert_eq!(address.config.get_password(), Some(&b"p/"[..]));
    let why = why(&format!("{pool}&sslcert=c&sslkey=-----BEGIN+PRIVATE+KEY-----secret"));
    assert!(why.contains("path of a file") && !why.contains("secret"), "{why}");
}

#[test]
fn names_that_need_quotes_are_refused() {
    for table in ["", "1a", "Jobs", "a-b", "a\"b", "a;drop", &"x".repeat(31)] {
        let why = why(&format!("postgres://u@h/d?table={table}"));
        assert!(why.contains("is no name"), "{table}: {why}");
    }
}

#[test]
fn a_refused_url_keeps_its_secrets() {
    for url in [
        "postgres://u:secret@h/d?sslmode=sometimes",
        "postgres://u:secret@h/d?wrong=1",
        "postgres://u:secret@h:port/d",
        "postgres://u:secret@h/d?password=secret&listen=maybe",
    ] {
        let why = why(url);
        assert!(!why.is_empty() && !why.contains("secret"), "{why}");
    }
}

#[test]
fn a_variable_that_would_move_the_election_is_refused_by_name() {
    for (url, variable, value) in [
        ("postgres:///app", "PGHOST", "db"),
        ("postgres://:5433/app", "PGHOST", "db"),
        ("postgres://db/app", "PGHOSTADDR", "10.0.0.1"),
        ("postgres://db/app", "PGPORT", "5433"),
        ("postgres://u@db", "PGDATABASE", "app"),
        ("postgres://db", "PGUSER", "app"),
        ("postgres://u@db:1/app", "PGSERVICE", "prod"),
    ] {
        let why = parse_with(url, &[(variable, value)]).unwrap_err();
        assert!(why.contains(variable), "{url}: {why}");
    }
    let all = [("PGHOST", "x"), ("PGPORT", "9"), ("PGDATABASE", "y"), ("PGSERVICE", "z")];
    let complete = parse_with("postgres://db:1/app?service=", &all).unwrap();
    assert_eq!(complete.label(), "postgres://db:1/app");
    let same = [("PGPORT", "5432"), ("PGDATABASE", "me"), ("PGUSER", "me"), ("PGHOSTADDR", "")];
    assert!(parse_with("postgres://db", &same).is_ok());
    assert!(why("postgres://a/d?host=b").contains("host= and"));
    assert!(why("postgres://a:1/d?port=2").contains("port= and"));
}

#[test]
fn other_variables_supply_what_the_url_leaves_out() {
    let variables = [("PGUSER", "app"), ("PGSSLMODE", "verify-full"), ("PGREQUIRESSL", "1")];
    let filled = parse_with("postgres://db/d", &variables).unwrap();
    assert_eq!((filled.config.get_user(), filled.ssl.trust), (Some("app"), Trust::Host));
    let given = parse_with("postgres://u@db/d?ssl=true", &variables).unwrap();
    assert_eq!((given.config.get_user(), given.ssl.trust), (Some("u"), Trust::Anything));
    assert_eq!(parsed("postgres://db/d?sslrootcert=system").ssl.trust, Trust::Host);
    let timeout = parsed("postgres://db/d?tcp_user_timeout=1500").config;
    assert_eq!(timeout.get_tcp_user_timeout(), Some(&Duration::from_millis(1500)));
}

#[test]
fn a_check_that_tenure_cannot_make_is_refused_by_name() {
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
        let why = parse_with("postgres://db/d", &[(variable, value)]).unwrap_err();
        assert!(why.contains(variable), "{why}");
    }
    assert!(why("postgres://db/d?sslrootcert=system&sslmode=prefer").contains("verify-full"));
}
