//! URL forms and password sources that users know from other PostgreSQL clients.

use std::{
    io::{BufRead, BufReader},
    os::unix::fs::PermissionsExt,
    process::{Command, Stdio},
};

use tenure_testkit::{
    TEST_TIMEOUT, assert_safe,
    servers::{Postgres, others},
    suite::{never_two_leaders_during, slots_are_taken_once},
};

use super::{TTL, connected};
use crate::{PROGRAM, store};

#[tokio::test]
async fn all_url_forms_reach_same_database() {
    let server = Postgres::start(&["unix_socket_directories=/tmp"]);
    let server = server.unwrap_or_else(|error| panic!("{error}"));
    let port = server.port();
    let mut token = 0;
    for url in [
        format!("postgres://postgres@127.0.0.1:{port}/postgres"),
        format!(
            "postgresql://postgres@127.0.0.1:{port}/postgres?target_session_attrs=read-write\
             &gssencmode=prefer&sslmode=allow"
        ),
        format!("postgres:///postgres?host=127.0.0.1&port={port}&user=postgres"),
        format!("postgres:///postgres?port={port}&user=postgres"),
        format!("postgres://postgres@:{port}/postgres"),
        format!(
            "postgres://postgres@127.0.0.1:{port}/postgres?keepalives_count=3&client_encoding=LATIN1\
             &fallback_application_name=x&sslcompression=0&krbsrvname=x&connect_timeout="
        ),
        format!("postgres://%2Ftmp:{port}/postgres?user=postgres"),
        format!("postgres://postgres@127.0.0.1:{port}/postgres?pgbouncer=true&connection_limit=1"),
    ] {
        let elector = connected(&url).await;
        let mut campaign = elector.campaign("e", "c").start().expect("a campaign");
        let elected = tokio::time::timeout(TEST_TIMEOUT, campaign.elected()).await;
        let leadership =
            elected.unwrap_or_else(|_| panic!("{url}: nobody leads")).expect("a grant");
        assert_safe!(leadership.token().get() > token, "{url} reaches another database");
        token = leadership.token().get();
        leadership.resign();
        campaign.withdraw(TEST_TIMEOUT).await;
        elector.close();
    }
}

/// A candidate finds a password wherever psql does.
#[test]
fn passwords_come_from_same_sources_as_psql() {
    let server = super::server();
    server.sql("CREATE ROLE guarded LOGIN PASSWORD 'a:b/c'").expect("a role");
    server.sql("GRANT CREATE ON SCHEMA public TO guarded").expect("a grant");
    let file = server.sql("SHOW hba_file").expect("a file");
    let rules = "host all guarded 127.0.0.1/32 scram-sha-256\nhost all all 127.0.0.1/32 trust\n";
    std::fs::write(file, rules).expect("rules");
    server.sql("SELECT pg_reload_conf()").expect("a reload");
    let home = tempfile::tempdir().expect("a directory");
    let file = home.path().join(".pgpass");
    std::fs::write(&file, format!("127.0.0.1:{}:*:guarded:a\\:b/c\n", server.port()))
        .expect("a file");
    std::fs::set_permissions(&file, PermissionsExt::from_mode(0o600)).expect("its mode");
    let url = server.url().replace("postgres@", "guarded@");
    let saved = |name: &str, bytes: &[u8], mode| {
        let path = home.path().join(name);
        std::fs::write(&path, bytes).expect("a file");
        std::fs::set_permissions(&path, PermissionsExt::from_mode(mode)).expect("its mode");
        path.display().to_string()
    };
    let line = "*:*:*:guarded:a\\:b/c\r\n";
    let latin = saved("latin", &[b"# f\xfcr uns\n", line.as_bytes()].concat(), 0o600);
    let wide: Vec<_> =
        format!("\u{feff}{line}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let wide = saved("wide", &wide, 0o600);
    let exposed = saved("exposed", line.as_bytes(), 0o644);
    let other = saved("other", b"*:*:*:other:x", 0o600);
    let directory = home.path().display().to_string();
    let without_user = url.replace("guarded@", "");
    for (url, variables) in [
        (&url, vec![("PGPASSWORD", "a:b/c")]),
        (&url, vec![("HOME", &directory), ("PGPASSWORD", "")]),
        (&url, vec![("PGPASSFILE", &latin)]),
        (&url, vec![("PGPASSFILE", &wide)]),
        (&without_user, vec![("HOME", &directory), ("PGUSER", "guarded")]),
    ] {
        assert_eq!(connects_with(url, &variables), Ok(()), "{variables:?}");
    }
    for (url, variable, value, cause) in [
        (url.as_str(), "PGPASSFILE", exposed.as_str(), "chmod 600"),
        (&url, "PGPASSFILE", &other, "has no line for 127.0.0.1"),
        (&url, "PGPASSFILE", "/missing", "/missing cannot be read"),
        ("postgres://guarded@/postgres?port=1", "PGHOST", "127.0.0.1", "PGHOST=127.0.0.1 is set"),
        (&url.replace("?sslmode=disable", ""), "PGSSLMODE", "require", "TLS"),
    ] {
        let error = connects_with(url, &[(variable, value)]).expect_err(variable);
        assert!(error.contains(cause), "{variable}={value}: {error}");
    }
}

/// Starts a candidate with only these environment variables. Returns its stderr if it fails to
/// connect.
fn connects_with(url: &str, variables: &[(&str, &str)]) -> Result<(), String> {
    let mut candidate = Command::new(PROGRAM)
        .args([url, "e", "c", "3000"])
        .env_clear()
        .env("HOME", "/")
        .envs(variables.iter().copied())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("a candidate");
    let mut lines = BufReader::new(candidate.stdout.take().expect("its output")).lines();
    let is_connected = lines.next().is_some();
    let _ = candidate.kill();
    let errors = candidate.wait_with_output().expect("its end").stderr;
    if is_connected { Ok(()) } else { Err(String::from_utf8_lossy(&errors).into_owned()) }
}

/// Runs against PostgreSQL 18 instead of Debian's version.
#[tokio::test]
async fn newer_version_supports_elections() {
    let programs = others::postgres().unwrap_or_else(|error| panic!("{error}"));
    let mut server =
        Postgres::start_program(&programs, &[]).unwrap_or_else(|error| panic!("{error}"));
    let store = store(server.url(), TTL);
    never_two_leaders_during(&store, "restarted", || {
        server.crash();
        server.restart().expect("a server");
    });
    slots_are_taken_once(&store).await;
}
