//! TLS connections with generated certificates: a trusted server, an untrusted one, and a plaintext
//! client.

use std::{
    io,
    os::unix::fs::{MetadataExt, PermissionsExt, chown},
    path::Path,
    process::Command,
    time::{Duration, Instant},
};

use tenure::{Elector, Error};
use tenure_testkit::{
    TEST_TIMEOUT,
    proxy::Proxy,
    servers::{Certificate, Postgres, Server, free_port},
};

const TTL: Duration = Duration::from_secs(3);

async fn connect(url: &str) -> Result<Elector, Error> {
    connect_within(url, TEST_TIMEOUT).await
}

async fn connect_within(url: &str, timeout: Duration) -> Result<Elector, Error> {
    Elector::builder().ttl(TTL).timeout(timeout).connect(url).await
}

/// Asserts that an election can be won through this URL.
async fn assert_can_lead(url: &str) {
    let elector = connect(url).await.unwrap_or_else(|error| panic!("{url}: {error}"));
    let mut campaign = elector.campaign("encrypted", "c").start().expect("a campaign");
    let leadership = tokio::time::timeout(TEST_TIMEOUT, campaign.elected()).await;
    let leadership = leadership.expect("in time").expect("a grant");
    assert!(leadership.check().is_ok());
}

async fn connect_error(url: &str) -> String {
    // Retryable errors are only reported once the timeout expires.
    match connect_within(url, TTL).await {
        Ok(_) => panic!("{url}: connected"),
        Err(error) => error.to_string(),
    }
}

fn etcd(dir: &Path, port: u16, certificate: &Certificate) -> io::Result<Server> {
    let client = format!("https://127.0.0.1:{port}");
    let peer = free_port()?;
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
    let certificate = Certificate::generate(dir.path(), "IP:127.0.0.1").expect("a certificate");
    let port = free_port().expect("a port");
    let _etcd = etcd(dir.path(), port, &certificate).expect("etcd");
    let trusted = format!("etcds://127.0.0.1:{port}?ca={}", certificate.certificate.display());
    // etcd listens before it has elected itself.
    let started = Instant::now();
    while let Err(error) = connect(&trusted).await {
        assert!(started.elapsed() < TEST_TIMEOUT, "{error}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert_can_lead(&trusted).await;
    // Reported immediately, since a retry would not help.
    let url = format!("etcds://127.0.0.1:{port}");
    let untrusted = connect_within(&url, 100 * TEST_TIMEOUT);
    let untrusted = tokio::time::timeout(TEST_TIMEOUT, untrusted).await.expect("an answer at once");
    let untrusted = untrusted.map(drop).expect_err("a stranger").to_string();
    assert!(untrusted.to_lowercase().contains("certificate"), "{untrusted}");
    let plain = connect_error(&format!("etcd://127.0.0.1:{port}")).await;
    assert!(plain.contains(&port.to_string()), "{plain}");
    let missing = connect_error(&format!("etcds://127.0.0.1:{port}?ca=/nowhere.pem")).await;
    assert!(missing.contains("/nowhere.pem"), "{missing}");
}

#[tokio::test]
async fn postgres_over_tls() {
    let dir = tempfile::tempdir().expect("a directory");
    let certificate = Certificate::generate(dir.path(), "DNS:localhost").expect("a certificate");
    let server = start_tls_postgres(&certificate);
    let url = |host: &str, query: &str| {
        let port = server.port();
        format!("postgres://postgres@{host}:{port}/postgres?{query}")
    };
    let root = format!("sslrootcert={}", certificate.certificate.display());
    assert_can_lead(&url("localhost", &format!("sslmode=verify-full&{root}"))).await;
    // The certificate does not cover this address. `verify-full` checks that; `verify-ca` does not.
    assert_can_lead(&url("127.0.0.1", &format!("sslmode=verify-ca&{root}"))).await;
    let other_name = connect_error(&url("127.0.0.1", &format!("sslmode=verify-full&{root}"))).await;
    assert!(other_name.to_lowercase().contains("certificate"), "{other_name}");
    assert_can_lead(&url("127.0.0.1", "sslmode=require")).await;
    let untrusted = connect_error(&url("localhost", "sslmode=verify-full")).await;
    assert!(untrusted.to_lowercase().contains("certificate"), "{untrusted}");
    let jdbc = |host| format!("jdbc:{}", url(host, &format!("ssl=true&{root}")));
    assert_can_lead(&jdbc("localhost")).await;
    assert!(connect_error(&jdbc("127.0.0.1")).await.contains("certificate"));
    let system = connect_error(&url("localhost", "sslrootcert=system")).await;
    assert!(system.to_lowercase().contains("certificate"), "{system}");
    assert_can_lead(&url("localhost", "ssl=true&ssl_max_protocol_version=TLSv1.2&sslsni=0")).await;
    let _elector = connect(&url("127.0.0.1", "sslmode=require")).await.expect("an elector");
    let used = "SELECT count(*) > 0 FROM pg_stat_ssl WHERE ssl";
    assert_eq!(server.sql(used).expect("an answer"), "t", "nothing is encrypted");
    // A server without TLS, and a client that requires it.
    let plain = Postgres::start(&[]).expect("PostgreSQL");
    let tls_required = plain.url().replace("sslmode=disable", "sslmode=require");
    let tls_required = connect_error(&tls_required).await;
    assert!(tls_required.contains("TLS") || tls_required.contains("SSL"), "{tls_required}");
    assert_can_lead(&format!("jdbc:{}", plain.url().replace("sslmode=disable", "ssl=false"))).await;
}

/// A certificate as in PostgreSQL's manual: self-signed, with the host name only in the CN.
#[tokio::test]
async fn postgres_with_self_signed_v1_certificate() {
    let dir = tempfile::tempdir().expect("a directory");
    let old = Certificate::generate_v1(dir.path(), "localhost").expect("a certificate");
    let server = start_tls_postgres(&old);
    let url =
        |query: &str| format!("postgres://postgres@localhost:{}/postgres{query}", server.port());
    for query in ["", "?sslmode=prefer", "?sslmode=require", "?sslmode=allow"] {
        connect(&url(query)).await.unwrap_or_else(|error| panic!("{query}: {error}"));
    }
    let root = format!("?sslmode=verify-full&sslrootcert={}", old.certificate.display());
    let refused = connect_error(&url(&root)).await;
    assert!(refused.contains("subjectAltName") || refused.contains("no certificate"), "{refused}");
    // The server accepts only plaintext clients, then only TLS clients.
    for (rule, query) in [("hostnossl", "?sslmode=prefer"), ("hostssl", "?sslmode=allow")] {
        let file = server.sql("SHOW hba_file").expect("a file");
        let rules = format!("{rule} all all 127.0.0.1/32 trust\nhost all postgres ::1/128 trust\n");
        std::fs::write(&file, rules).expect("rules");
        let reload = server.sql("SELECT pg_reload_conf()");
        reload.expect("a reload");
        let url = url(query).replace("localhost", "127.0.0.1");
        connect(&url).await.unwrap_or_else(|error| panic!("{rule} {query}: {error}"));
    }
}

/// No available PostgreSQL build has both TLS and version 17, so HAProxy terminates TLS and
/// requires ALPN as such a server does.
#[tokio::test]
async fn postgres_with_direct_tls_and_truncated_handshake() {
    let dir = tempfile::tempdir().expect("a directory");
    let certificate = Certificate::generate(dir.path(), "DNS:localhost").expect("a certificate");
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
    assert_can_lead(&url).await;

    // The server could have stopped mid-handshake, so the error must be retryable.
    let proxy = Proxy::start(port).expect("a proxy");
    proxy.truncate_requests(100);
    let error = connect(&proxy.url(&url, port)).await.map(drop).expect_err("no handshake");
    assert!(error.is_retryable(), "{error}");
}

/// Starts a server with TLS. It only accepts a key file that is private to its user.
fn start_tls_postgres(certificate: &Certificate) -> Postgres {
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
