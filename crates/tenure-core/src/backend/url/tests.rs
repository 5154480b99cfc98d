//! Tests of URL parsing and redaction.

use super::*;

fn parts(url: &str) -> UrlParts {
    StoreUrl::from(url).parts().unwrap_or_else(|error| panic!("{url}: {error}"))
}

fn password(url: &str) -> String {
    let login = parts(url).login.expect("a login");
    login.password.map(|password| password.0).unwrap_or_default()
}

const HIDDEN: &str = "<hidden: it may contain a password>";

#[test]
fn settings_are_sorted() {
    assert!(SETTINGS.is_sorted());
    assert!(LOCATION_SETTINGS.iter().all(|name| SETTINGS.contains(name)));
}

#[test]
fn unencoded_password_is_parsed() {
    let schemes = ["redis", "rediss", "valkey", "postgres", "postgresql", "etcd", "etcds", "zk"];
    for scheme in schemes {
        for raw_password in
            ["Qxv/W7zk", "Qxv#W7zk", "Qxv?W7zk", "Qxv@W7zk", "a+b/c==", "%", "1%2", ":"]
        {
            let url = format!("{scheme}://joe:{raw_password}@10.0.0.1:1,h2/?require=push");
            assert_eq!(password(&url), raw_password, "{url}");
            assert_eq!(parts(&url).hosts.len(), 2, "{url}");
            let url = StoreUrl::from(url);
            assert_eq!(format!("{url} {url:?}"), {
                let redacted = format!("{scheme}://10.0.0.1:1,h2");
                format!("{redacted} \"{redacted}\"")
            });
        }
        let url = format!("{scheme}://joe:Qxv%2FW7%40zk@h");
        assert_eq!(password(&url), "Qxv/W7@zk", "{url}");
    }
}

#[test]
fn ambiguous_url_is_rejected_without_leaking_the_password() {
    for url in [
        "zk://joe:12/W7zk@h/jobs",
        "postgres://joe/Qxv@h/db",
        "postgres://joe:Qxv@W7zk/db@h",
        "redis://joe:12?W7zk=Qxv@h",
        "redis://joe:W7zk",
        "redis://joe:W7zk/Qxv",
        "redis://:W7zk#Qxv",
        "etcd://joe:W7zk@",
        "joe:W7zk@h",
        "tenure://joe:W7zk@h:1",
        "redis://joe:W7zk\r@h",
    ] {
        let url = StoreUrl::from(url);
        let error = url.parts().expect_err(url.expose());
        for output in [format!("{error}"), format!("{url} {url:?}"), url.without_secrets()] {
            assert!(!output.contains("W7zk") && !output.contains("Qxv"), "{output}");
        }
    }
}

#[test]
fn padding_is_trimmed_and_control_characters_are_reported() {
    for padding in ["\r\n", " ", "\"", "'", "\u{feff}", "\t"] {
        let url = format!("{padding}etcd://h?prefix=x/{padding}");
        assert_eq!(StoreUrl::from(url).expose(), "etcd://h?prefix=x/");
    }
    let message = |url: &str| format!("{}", StoreUrl::from(url).check().unwrap_err());
    assert!(
        message("file:///srv/a\rb").contains("carriage return"),
        "{}",
        message("file:///srv/a\rb")
    );
    assert!(message("redis://h\u{1}x").contains("U+0001"));
    let encoded = StoreUrl::from("etcd://h?prefix=a%0Db").parts().unwrap_err();
    assert!(format!("{encoded}").contains("U+000D"), "{encoded}");
}

#[test]
fn encoded_space_equals_space() {
    assert_eq!(StoreUrl::from("file:///a%20b"), StoreUrl::from("file:///a b"));
    assert_eq!(StoreUrl::from("mem://a%20b"), StoreUrl::from("mem://a b"));
    assert_eq!(parts("zk://h/a%20b").path, parts("zk://h/a b").path);
    assert_eq!(parts("etcd://h?prefix=a%20b").settings, parts("etcd://h?prefix=a b").settings);
    // Decoding is idempotent.
    let double_encoded = StoreUrl::from("file:///a%2520b%3Fc");
    assert_eq!(StoreUrl::from(double_encoded.expose()), double_encoded);
    // An encoded `&` does not split a setting.
    let expected = "file:///a&b?also=/c%26d&also=/e f";
    assert_eq!(StoreUrl::from("file:///a%26b?also=/c%26d&also=/e%20f").expose(), expected);
}

#[test]
fn without_secrets_keeps_only_the_location() {
    let redacted = |url: &str| StoreUrl::from(url).without_secrets();
    assert_eq!(redacted("redis://me:secret@h:1,h2:2/0?token=x#y"), "redis://h:1,h2:2/0");
    assert_eq!(redacted("redis://:s@h?prefix=a&sentinel_password=s"), "redis://h?prefix=a");
    assert_eq!(redacted("postgres://u:p@h/db?table=jobs&password=s"), "postgres://h/db?table=jobs");
    // Without these, a command would elect in another database.
    let location = "postgres://h/db?dbname=other&host=/run&hostaddr=10.0.0.1&port=6432";
    assert_eq!(redacted(&alloc::format!("{location}&user=u&password=s")), location);
    assert_eq!(redacted("file:///a/b"), "file:///a/b");
    assert_eq!(redacted("127.0.0.1:7001"), "127.0.0.1:7001");
    assert_eq!(redacted("tenure://h:1?certs=/c"), "tenure://h:1");
}

#[test]
fn without_removes_a_setting() {
    let url = StoreUrl::from("redis://h:1/0?a=b&require=push,queue&c=d");
    let (url, values) = url.without("require");
    assert_eq!((url.expose(), values), ("redis://h:1/0?a=b&c=d", alloc::vec!["push,queue".into()]));
    assert_eq!(StoreUrl::from("file:///d?require=push").without("require").0.expose(), "file:///d");
}

#[test]
fn host_lists_are_parsed_and_validated() {
    let hosts = |url: &str| parts(url).hosts.iter().map(|host| host.at(9)).collect::<Vec<_>>();
    assert_eq!(hosts("etcd://h1:1,[::1],[::1]:2,h-3.x"), ["h1:1", "[::1]:9", "[::1]:2", "h-3.x:9"]);
    assert_eq!(hosts("http://a:1,http://b:2"), ["a:1", "b:2"]);
    // All hosts share one path, so a host after the path is part of it.
    assert_eq!(parts("zk://a/x,zk://b/x").path, "x,zk://b/x");
    assert_eq!(parts("postgres://%2Frun%2Fpg/db").hosts[0].name, "/run/pg");
    assert_eq!(parts("redis-sentinel://a,b/1#main").fragment, "main");
    for url in ["etcd://", "etcd://h:0", "etcd://h:x", "etcd://::1", "etcd://a b", "etcd://a,,b"] {
        assert!(StoreUrl::from(url).parts().is_err(), "{url}");
    }
}

/// Regression: parsing or displaying it panicked.
#[test]
fn scheme_inside_a_setting_is_an_error() {
    for text in ["host:6379?proxy=http://other", "?://host"] {
        assert!(StoreUrl::from(text).parts().is_err());
    }
}

#[test]
fn mistakes_in_a_host_list_are_named() {
    for (url, cause) in [
        ("redis://:W7zk@a, b", "a space or an extra comma"),
        ("redis://:W7zk@a,b,/0", "a space or an extra comma"),
        ("redis://a:1 b:2", "a space or an extra comma"),
        ("redis://:W7zk@a,redis://:W7zk@b", "write it once"),
        ("redis://me:W7zk@a/0, redis://me:W7zk@b/0", "write it once"),
    ] {
        let error = format!("{}", StoreUrl::from(url).parts().expect_err(url));
        assert!(error.contains(cause) && !error.contains("W7zk"), "{url}: {error}");
    }
    assert_eq!(password("redis://:a@b,c:d,@h"), "a@b,c:d,");
}

/// Regression: the library elected in `a `, and the program in `a`.
#[test]
fn directory_that_changes_when_parsed_again_is_rejected() {
    for url in ["file:///a%20", "file:///a%22", "file:///%%34%31"] {
        assert!(StoreUrl::from(url).check().is_err(), "{url}");
    }
    assert_eq!(StoreUrl::from("file:///a%20b/100%25").check(), Ok(()));
}

/// Regression: the path, the scheme and any text without a scheme were shown in full.
#[test]
fn only_the_harmless_start_of_a_url_is_shown() {
    for (url, shown) in [
        ("postgres://h/app&user=u&password=W7zk", "postgres://h/app&..."),
        ("postgres://h/app;W7zk", "postgres://h/app;..."),
        ("postgres://h/app/W7zk", "postgres://h/app/..."),
        ("postgres://h/app%3Fpassword%3DW7zk", "postgres://h/app%3Fpassword%..."),
        ("postgres://%2Frun;password=W7zk/app", "postgres://%2Frun;..."),
        ("postgres://h;password=Qxv@W7zk/app", "postgres://..."),
        ("redis://h:1/0&password=Qxv@W7zk", "redis://..."),
        ("redis://h/W7zk", "redis://h/..."),
        ("etcd://h/W7zk", "etcd://h/..."),
        ("zk://h/jobs password=W7zk", "zk://h/jobs ..."),
        ("tenure://joe:W7zk", "tenure://joe:..."),
        ("tenure://h:1;password=W7zk", "tenure://h:1;..."),
        ("file:///d&token=W7zk", "file:///d&token=..."),
        ("file://joe:W7zk@h/d", "file://joe:..."),
        ("redis-cli -a W7zk -u redis://h", HIDDEN),
        ("redis-cli -h h -a W7zk", HIDDEN),
        (r#"{"password":"W7zk"}"#, HIDDEN),
        ("W7zk", HIDDEN),
        ("localhost", "localhost"),
        ("10.0.0.1,db:7001", "10.0.0.1,db:7001"),
    ] {
        assert_eq!(format!("{}", StoreUrl::from(url)), shown);
    }
    for url in [
        "postgres://a:1,[::1]/my%20app",
        "postgres://%2Fcloudsql%2Fproject%3Aregion%3Adb/app",
        "redis://h/15",
        "redis+sentinel://a,b/main/2",
        "redis+unix:///run/redis.sock",
        "http://a:2379/,b:2379/",
        "zk://a:1/x/y,b:1/x/y",
        "k8s://prod/shop",
        "tenure://a:1, [fe80::1]:2/",
        "file:///srv/stage=prod/{jobs}",
        "mem://a b",
        "a:1,b:2",
    ] {
        assert_eq!(format!("{}", StoreUrl::from(url)), url);
    }
}

/// Commands must reach the same store, however unusual its name is.
#[test]
fn hidden_parts_stay_valid_and_are_passed_on() {
    for url in ["postgres://h/a&b=c?schema=s", "zk://h/a b;c", "etcd://h?prefix=a;b=c"] {
        assert!(StoreUrl::from(url).parts().is_ok(), "{url}");
        assert_eq!(StoreUrl::from(url).without_secrets(), url);
    }
}

#[test]
fn quoted_parts_are_removed_from_a_reason() {
    let long = format!("postgres://u%3A{}@h/app", "W7zk".repeat(20));
    for (url, reason, expected) in [
        ("postgres://h/app&user=app&pw=W7zk", "no app&user=app&pw=W7zk", Some("no app&...")),
        ("postgres://h/app&password=W7zk", "connection refused", Some("connection refused")),
        ("postgres://h/app?user=u;password=W7%20zk", "no u;password=W7 zk", Some("no u;...")),
        ("postgres://u%3AW7zk@h/app", "no role u:W7zk", Some("no role u:...")),
        (&long, "no role u:W7zkW7zk", None),
        ("postgres://h/app;password=Qxv\"W7zk", r#"no "app;password=Qxv\"W7zk""#, None),
        ("postgres:///app?host=h;password=Qxv,W7zk", "cannot resolve W7zk", None),
        ("redis://h;password=Qxv@W7zk", "cannot resolve W7zk:6379", None),
        ("redis+sentinel://h/0?sentinel_password=Qxv#W7zk#main", "no W7zk#main", None),
        ("redis://h?require=push,password=Qxv#W7zk", "no =Qxv#W7zk", Some("no =...#...")),
        ("redis+sentinel://h/0?sentinel_password=Qxv#main", "no main", Some("no main")),
        ("postgres://h/app?password=p&timeout=1", "a timeout", Some("a timeout")),
        ("etcds://h?ca=/my certs/ca.pem", "no /my certs/ca.pem", Some("no /my certs/ca.pem")),
        ("file:///srv/app@prod/locks", "no /srv/app@prod", Some("no /srv/app@prod")),
    ] {
        let error = ConnectError::Unusable { store: "s".into(), why: reason.into() };
        let redacted = format!("{}", StoreUrl::from(url).redact_error(error));
        let expected = expected.unwrap_or("the reason is hidden");
        assert!(
            redacted.starts_with(&format!("s cannot be used: {expected}")),
            "{url}: {redacted}"
        );
    }
}

#[test]
fn unknown_setting_is_named_unless_it_may_be_part_of_a_password() {
    for (query, name, is_named) in [
        ("shema=x", "shema", true),
        ("shema=x&password=p", "shema", true),
        ("password=p&sslfactory=x", "sslfactory", true),
        ("password=Qxv&W7zk", "W7zk", false),
        ("sentinel_password=Qxv&W7zk=1", "W7zk", false),
        ("user=u;pw=Qxv&W7zk=1", "W7zk", false),
        ("password:W7zk", "password:W7zk", false),
        ("W7zk==", "W7zk", false),
    ] {
        let error = StoreUrl::from(format!("redis://h?{query}")).refused(format!("no {name:?}"));
        assert_eq!(format!("{error}").contains(name), is_named, "{query}: {error}");
    }
}
