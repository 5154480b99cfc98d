//! Encrypted connections, with certificates made here: a server that the client is told to
//! trust, one that nobody vouches for, and a client that forgot to encrypt.

use std::{
    io,
    os::unix::fs::{MetadataExt, PermissionsExt, chown},
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

use tenure::{Elector, Error};
use tenure_testkit::{
    PATIENCE,
    proxy::Proxy,
    servers::{Certificate, Postgres, Server, free_port},
};

const TTL: Duration = Duration::from_secs(3);

async fn connect(url: &str) -> Result<Elector, Error> {
    connect_within(url, PATIENCE).await
}

async fn connect_within(url: &str, timeout: Duration) -> Result<Elector, Error> {
    Elector::builder().ttl(TTL).timeout(timeout).connect(url).await
}

/// Leads over this connection.
async fn leads(url: &str) {
    let elector = connect(url).await.unwrap_or_else(|error| panic!("{url}: {error}"));
    let mut campaign = elector.campaign("encrypted", "c").start().expect("a campaign");
    let leadership = tokio::time::timeout(PATIENCE, campaign.elected()).await;
    let leadership = leadership.expect("in time").expect("a grant");
    assert!(leadership.check().is_ok());
}

async fn refused(url: &str) -> String {
    // What is tried again until then is told then.
    match connect_within(url, TTL).await {
        Ok(_) => panic!("{url}: connected"),
        Err(error) => error.to_string(),
    }
}

fn etcd(dir: &Path, port: u16, certificate: &Certificate) -> io::Result<Server> {
    let (client, peer) = (format!("https://127.0.0.1:{port}"), free_port()?);
    let peer = format!("http://127.0.0.1:{peer}");
    let mut command = Command::new("etcd");
    command
        .arg("--data-dir")
        .arg(dir.join("data"))
        .args(["--listen-client-urls", &client, "--advertise-client-urls", &client])
        .args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer])
        .args(["--initial-cluster", &format!("default={peer}")])
        .arg("--cert-file")
        .arg(&certificate.certificate)
        .arg("--key-file")
        .arg(&certificate.key);
    let mut server = Server::start(&mut command, "etcd-server", &dir.join("log"))?;
    server.wait_for_port(port)?;
    Ok(server)
}

#[tokio::test]
async fn etcd_over_tls() {
    let dir = tempfile::tempdir().expect("a directory");
    let certificate = Certificate::make(dir.path(), "IP:127.0.0.1").expect("a certificate");
    let port = free_port().expect("a port");
    let _etcd = etcd(dir.path(), port, &certificate).expect("etcd");
    let trusted = format!("etcds://127.0.0.1:{port}?ca={}", certificate.certificate.display());
    // etcd listens before it has elected itself.
    let begun = Instant::now();
    while let Err(error) = connect(&trusted).await {
        assert!(begun.elapsed() < PATIENCE, "{error}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    leads(&trusted).await;
    // Told at once: asking again would change nothing.
    let url = format!("etcds://127.0.0.1:{port}");
    let stranger = connect_within(&url, 100 * PATIENCE);
    let stranger = tokio::time::timeout(PATIENCE, stranger).await.expect("an answer at once");
    let stranger = stranger.map(drop).expect_err("a stranger").to_string();
    assert!(stranger.to_lowercase().contains("certificate"), "{stranger}");
    let plain = refused(&format!("etcd://127.0.0.1:{port}")).await;
    assert!(plain.contains(&port.to_string()), "{plain}");
    let missing = refused(&format!("etcds://127.0.0.1:{port}?ca=/nowhere.pem")).await;
    assert!(missing.contains("/nowhere.pem"), "{missing}");
}

#[tokio::test]
async fn postgres_over_tls() {
    let dir = tempfile::tempdir().expect("a directory");
    let certificate = Certificate::make(dir.path(), "DNS:localhost").expect("a certificate");
    let server = encrypting(&certificate);
    let url = |host: &str, more: &str| {
        let port = server.port();
        format!("postgres://postgres@{host}:{port}/postgres?{more}")
    };
    let root = format!("sslrootcert={}", certificate.certificate.display());
    leads(&url("localhost", &format!("sslmode=verify-full&{root}"))).await;
    // The certificate is for a name, not this address: only `verify-full` minds, not `verify-ca`.
    leads(&url("127.0.0.1", &format!("sslmode=verify-ca&{root}"))).await;
    let other_name = refused(&url("127.0.0.1", &format!("sslmode=verify-full&{root}"))).await;
    assert!(other_name.to_lowercase().contains("certificate"), "{other_name}");
    leads(&url("127.0.0.1", "sslmode=require")).await;
    let stranger = refused(&url("localhost", "sslmode=verify-full")).await;
    assert!(stranger.to_lowercase().contains("certificate"), "{stranger}");
    let system = refused(&url("localhost", "sslrootcert=system")).await;
    assert!(system.to_lowercase().contains("certificate"), "{system}");
    leads(&url("localhost", "ssl=true&ssl_max_protocol_version=TLSv1.2&sslsni=0")).await;
    let _elector = connect(&url("127.0.0.1", "sslmode=require")).await.expect("an elector");
    let used = "SELECT count(*) > 0 FROM pg_stat_ssl WHERE ssl";
    assert_eq!(server.sql(used).expect("an answer"), "t", "nothing is encrypted");
    // A server that encrypts nothing, and a client that insists.
    let plain = Postgres::start(&[]).expect("PostgreSQL");
    let insists = plain.url().replace("sslmode=disable", "sslmode=require");
    let insists = refused(&insists).await;
    assert!(insists.contains("TLS") || insists.contains("SSL"), "{insists}");
}

/// Certificates as PostgreSQL's manual makes them: for a host that only CN names, and signed by
/// nobody.
#[tokio::test]
async fn postgres_with_a_certificate_of_its_own_kind() {
    let dir = tempfile::tempdir().expect("a directory");
    let old = Certificate::make_old(dir.path(), "localhost").expect("a certificate");
    let server = encrypting(&old);
    let url =
        |more: &str| format!("postgres://postgres@localhost:{}/postgres{more}", server.port());
    for more in ["", "?sslmode=prefer", "?sslmode=require", "?sslmode=allow"] {
        connect(&url(more)).await.unwrap_or_else(|error| panic!("{more}: {error}"));
    }
    let root = format!("?sslmode=verify-full&sslrootcert={}", old.certificate.display());
    let refused = refused(&url(&root)).await;
    assert!(refused.contains("subjectAltName") || refused.contains("no certificate"), "{refused}");
    // Only clients that do not encrypt are let in, and the other way round.
    for (rule, more) in [("hostnossl", "?sslmode=prefer"), ("hostssl", "?sslmode=allow")] {
        let file = server.sql("SHOW hba_file").expect("a file");
        let rules = format!("{rule} all all 127.0.0.1/32 trust\nhost all postgres ::1/128 trust\n");
        std::fs::write(&file, rules).expect("rules");
        let reload = server.sql("SELECT pg_reload_conf()");
        reload.expect("a reload");
        let url = url(more).replace("localhost", "127.0.0.1");
        connect(&url).await.unwrap_or_else(|error| panic!("{rule} {more}: {error}"));
    }
}

/// No PostgreSQL at hand has both TLS and version 17. So HAProxy ends the TLS, and insists on ALPN as
/// such a server does.
#[tokio::test]
async fn postgres_with_direct_tls_and_a_handshake_that_is_cut() {
    let dir = tempfile::tempdir().expect("a directory");
    let certificate = Certificate::make(dir.path(), "DNS:localhost").expect("a certificate");
    std::fs::copy(&certificate.key, dir.path().join("cert.pem.key")).expect("a copy");
    let server = Postgres::start(&[]).expect("PostgreSQL");
    let port = free_port().expect("a port");
    let config = format!(
        "listen direct\n bind 127.0.0.1:{port} ssl crt cert.pem alpn postgresql\n \
         tcp-request content reject unless {{ ssl_fc_alpn -m str postgresql }}\n \
         server db 127.0.0.1:{}\n",
        server.port()
    );
    std::fs::write(dir.path().join("haproxy.cfg"), config).expect("a file");
    let mut command = Command::new("haproxy");
    command.args(["-db", "-f", "haproxy.cfg"]).current_dir(&dir);
    let mut haproxy =
        Server::start(&mut command, "haproxy", &dir.path().join("log")).expect("HAProxy");
    haproxy.wait_for_port(port).expect("HAProxy");
    let url =
        format!("postgres://postgres@127.0.0.1:{port}/postgres?ssl=true&sslnegotiation=direct");
    leads(&url).await;

    // As when the server stops at that moment: no reason to give up.
    let proxy = Proxy::before(port).expect("a proxy");
    proxy.cut_in_the_middle(100);
    let error = connect(&proxy.url(&url, port)).await.map(drop).expect_err("no handshake");
    assert!(error.is_retryable(), "{error}");
}

/// A server that encrypts. It reads a key that is its user's alone.
fn encrypting(certificate: &Certificate) -> Postgres {
    let mut server = Postgres::start(&[]).expect("PostgreSQL");
    let data = server.sql("SHOW data_directory").expect("an answer");
    let owner = std::fs::metadata(&data).expect("a directory");
    for (from, to) in [(&certificate.certificate, "server.crt"), (&certificate.key, "server.key")] {
        let to = Path::new(&data).join(to);
        std::fs::copy(from, &to).expect("a copy");
        chown(&to, Some(owner.uid()), Some(owner.gid())).expect("its owner");
        std::fs::set_permissions(&to, PermissionsExt::from_mode(0o600)).expect("its mode");
    }
    server.sql("ALTER SYSTEM SET ssl = on").expect("a setting");
    server.stop();
    server.restart().expect("PostgreSQL again");
    server
}
