//! A transaction pooler between us and the server: PgBouncer from Debian's packages.

use std::{path::Path, process::Command, time::Duration};

use tenure::{Elector, Error};
use tenure_testkit::{
    servers::{Postgres, Server, free_port},
    suite::{
        self, StoreConfig, killed_holder_is_replaced, only_one_of_many_leads,
        tokens_increase_across_tenures,
    },
};

use super::{TTL, server};

/// Starts PgBouncer in transaction mode, where each transaction may use a different server
/// connection.
fn pooled(server: &Postgres, dir: &Path) -> (Server, String) {
    let port = free_port().expect("a port");
    let users = dir.join("users");
    std::fs::write(&users, "\"postgres\" \"secret\"\n").expect("a file");
    let config = format!(
        "[databases]\npostgres = host=127.0.0.1 port={} user=postgres\n\
         [pgbouncer]\nlisten_addr = 127.0.0.1\nlisten_port = {port}\nunix_socket_dir =\n\
         auth_type = md5\nauth_file = {}\npool_mode = transaction\ndefault_pool_size = 3\n",
        server.port(),
        users.display()
    );
    let file = dir.join("pgbouncer.ini");
    std::fs::write(&file, config).expect("a configuration");
    // `pgbouncer` refuses to run as root, so its files must be readable by other users.
    let mut command = if rustix::process::geteuid().is_root() {
        let open = std::os::unix::fs::PermissionsExt::from_mode(0o755);
        std::fs::set_permissions(dir, open).expect("a directory that can be read");
        let mut command = Command::new("setpriv");
        command.args(["--reuid=nobody", "--regid=nogroup", "--clear-groups", "pgbouncer"]);
        command
    } else {
        Command::new("pgbouncer")
    };
    let pooler = Server::start(command.arg(&file), "pgbouncer", &dir.join("pgbouncer.log"));
    let mut pooler = pooler.unwrap_or_else(|error| panic!("{error}"));
    pooler.wait_for_port(port).unwrap_or_else(|error| panic!("{error}"));
    (pooler, format!("postgres://postgres:secret@127.0.0.1:{port}/postgres?sslmode=disable"))
}

#[tokio::test]
async fn transaction_pooler_supports_elections_but_not_notifications() {
    let server = server();
    let dir = tempfile::tempdir().expect("a directory");
    let (_pooler, url) = pooled(&server, dir.path());
    let elector = Elector::builder().ttl(TTL).connect(&url).await;
    let elector = elector.unwrap_or_else(|error| panic!("{error}"));
    let pushed = elector.capabilities().pushed.to_string();
    assert!(pushed.contains("pooler"), "{pushed}");
    elector.close();
    let refused = Elector::builder().connect(&format!("{url}&require=push")).await;
    let Err(Error::Store(error)) = refused else { panic!("{refused:?}") };
    assert!(error.to_string().contains("pooler"), "{error}");

    // Regression: PgBouncer reports these with the SQLSTATE of an outage, so jobs waited.
    for url in [
        url.replace("secret", "wrong"),
        url.replace("/postgres?", "/typo?"),
        format!("{url}&options=-cgeqo%3Doff"),
    ] {
        let error = Elector::connect(&url).await.expect_err(&url);
        assert!(!error.is_retryable(), "{error}");
    }

    let store = StoreConfig { url, ttl: TTL, expires: true, shared: true };
    only_one_of_many_leads(&store).await;
    tokens_increase_across_tenures(&store).await;
    suite::many_elections(&store).await;
    killed_holder_is_replaced(&store, Path::new(env!("CARGO_BIN_EXE_testkit-candidate")), 1);
    // No state may be left on the connections that the pooler shares with other clients.
    let leftover_locks = server.sql("SELECT count(*) FROM pg_locks WHERE locktype = 'advisory'");
    assert_eq!(leftover_locks.expect("a count"), "0");
}

/// With `listen=no`, not even a `LISTEN` is left on the connections.
#[tokio::test]
async fn listen_no_is_reported_in_capabilities() {
    let server = server();
    let url = format!("{}&listen=no", server.url());
    let elector = Elector::builder().ttl(TTL).timeout(Duration::from_secs(5)).connect(&url).await;
    let elector = elector.unwrap_or_else(|error| panic!("{error}"));
    assert!(elector.capabilities().pushed.to_string().contains("listen=no"));
    let listening = "SELECT count(*) FROM pg_stat_activity WHERE query LIKE 'LISTEN%'";
    assert_eq!(server.sql(listening).expect("a count"), "0");
}
