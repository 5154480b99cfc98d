//! Access ends when its credential does, at every port and also on open connections.

use std::{
    fs::{self, File},
    io::{BufReader, Read},
    net::TcpStream,
    path::{Path, PathBuf},
    process::{Child, Command},
    time::{Duration, SystemTime},
};

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, SanType,
    date_time_ymd,
};
use serde_json::json;

use crate::support::{
    browser::Browser,
    cluster::ClusterSpec,
    etcd::base64,
    poll,
    ports::free_address,
    process::program,
    tenure,
    web::{HttpClient, read_head},
};

const KEPT_TOKEN: &str = "kept-0123456789abcdef";
const REMOVED_TOKEN: &str = "removed-0123456789abcdef";
const DAY: Duration = Duration::from_hours(24);
/// The lifetime of the certificate that expires. Its streams must open within that time.
const SHORT_LIFETIME: Duration = Duration::from_secs(12);

struct Ca(CertifiedIssuer<'static, KeyPair>);

impl Ca {
    fn new(name: &str) -> Self {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Self(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap())
    }

    /// Writes a certificate that suits all three ports.
    fn issue(&self, dir: &Path, identity: &str, lifetime: Duration, trusted: &str) {
        let mut params = CertificateParams::new([String::from("127.0.0.1")]).unwrap();
        params.subject_alt_names.push(SanType::URI(identity.try_into().unwrap()));
        let now = date_time_ymd(1970, 1, 1) + SystemTime::UNIX_EPOCH.elapsed().unwrap();
        (params.not_before, params.not_after) = (now - DAY, now + lifetime);
        let key = KeyPair::generate().unwrap();
        fs::create_dir_all(dir).unwrap();
        fs::write(dir.join("tls.crt"), params.signed_by(&key, &self.0).unwrap().pem()).unwrap();
        fs::write(dir.join("tls.key"), key.serialize_pem()).unwrap();
        fs::write(dir.join("ca.crt"), trusted).unwrap();
    }
}

/// A process whose output goes to a file. Killed on drop.
struct Background {
    child: Child,
    output: PathBuf,
}

impl Background {
    fn start(mut command: Command, dir: &Path) -> Self {
        let output = tempfile::NamedTempFile::new_in(dir).unwrap().keep().unwrap().1;
        let file = File::create(&output).unwrap();
        command.current_dir(dir).stdout(file.try_clone().unwrap()).stderr(file);
        Self { child: command.spawn().unwrap(), output }
    }

    fn output(&self) -> String {
        fs::read_to_string(&self.output).unwrap()
    }

    /// Whether it has printed this value, which the etcd port encodes.
    fn shows(&self, value: &str) -> bool {
        let output = self.output();
        output.contains(value) || output.contains(&base64(value))
    }

    /// `tenure watch` outlives its connection, and then knows no leader.
    fn is_cut_off(&mut self) -> bool {
        self.child.try_wait().unwrap().is_some() || self.output().contains("unknown")
    }
}

impl Drop for Background {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[derive(Debug, Clone, Copy)]
enum Port {
    Node,
    Http,
    Etcd,
}

#[derive(Debug, Clone, Copy)]
enum Credential {
    /// The directory of a client certificate.
    Certificate(&'static str),
    Token(&'static str),
    User(&'static str),
}

/// A node that requires a credential at each of its ports.
struct SecuredNode {
    process: Background,
    addresses: [String; 3],
    dir: tempfile::TempDir,
}

impl SecuredNode {
    fn start(dir: tempfile::TempDir) -> Self {
        let addresses = [(); 3].map(|()| free_address());
        let [node, http, etcd] = &addresses;
        let args = format!(
            "node --id n1 --data-dir data --json --listen {node} --certs node \
             --http {http} --http-certs node --http-token-file tokens \
             --etcd {etcd} --etcd-certs node --etcd-users users"
        );
        let mut command = program();
        command.args(args.split_whitespace());
        let process = Background::start(command, dir.path());
        let is_up = poll(|| process.shows("node_started").then_some(())).is_some();
        assert!(is_up, "{}", process.output());
        // A local client would move to the node's socket, where it needs no certificate.
        fs::remove_file(dir.path().join("data/node.sock")).unwrap();
        Self { process, addresses, dir }
    }

    fn address(&self, port: Port) -> &str {
        &self.addresses[port as usize]
    }

    fn tenure(&self, args: &str) {
        let url = format!("tenure://{}", self.address(Port::Node));
        tenure(args).url(&url).env("TENURE_CERTS", self.dir.path().join("valid")).ok();
    }

    /// Makes a change that every stream reports.
    fn publish(&self, value: &str) {
        self.tenure(&format!("config set key {value}"));
        self.tenure(&format!("lock demo --id {value} -- sleep 0.2"));
    }

    fn curl(&self, port: Port, path: &str) -> Command {
        let mut curl = Command::new("curl");
        curl.current_dir(self.dir.path()).args(["-sSN", "--cacert", "valid/ca.crt"]);
        curl.arg(format!("https://{}{path}", self.address(port)));
        curl
    }

    fn open_stream(&self, port: Port, credential: Credential) -> Background {
        let mut command = match port {
            Port::Node => program(),
            Port::Http => self.curl(port, "/v1/events"),
            Port::Etcd => self.curl(port, "/v3/watch"),
        };
        match port {
            Port::Node => {
                command.args(["watch", "demo", "--json", "--url"]);
                command.arg(format!("tenure://{}", self.address(port)))
            }
            // A request for this name needs a credential even on loopback.
            Port::Http => command.args(["-H", "Host: tenure.example"]),
            Port::Etcd => command
                .arg("-d")
                .arg(json!({ "create_request": { "key": base64("key") } }).to_string()),
        };
        match (port, credential) {
            (Port::Node, Credential::Certificate(dir)) => command.args(["--certs", dir]),
            (_, Credential::Certificate(dir)) => command.args([
                "--cert",
                &format!("{dir}/tls.crt"),
                "--key",
                &format!("{dir}/tls.key"),
            ]),
            (_, Credential::Token(token)) => command.args(["--oauth2-bearer", token]),
            (_, Credential::User(name)) => {
                let login = json!({ "name": name, "password": "secret" }).to_string();
                let response =
                    self.curl(port, "/v3/auth/authenticate").args(["-d", &login]).output();
                let response: serde_json::Value =
                    serde_json::from_slice(&response.unwrap().stdout).unwrap();
                let token = response["token"].as_str().unwrap_or("refused");
                command.args(["-H", &format!("Authorization: {token}")])
            }
        };
        Background::start(command, self.dir.path())
    }

    /// Connects twice with this option of `openssl s_client`, and offers the first session again.
    fn resumes_sessions(&self, port: Port, version: &str) -> bool {
        let connect = format!(
            "printf 'GET /livez HTTP/1.0\\r\\n\\r\\n' | openssl s_client -ign_eof {version} \
             -connect {} -cert valid/tls.crt -key valid/tls.key",
            self.address(port)
        );
        let script = format!("rm -f saved; {connect} -sess_out saved; {connect} -sess_in saved; :");
        let (_, output) = crate::etcd::security::bash(self.dir.path(), &script);
        assert!(output.contains("New, TLS"), "{port:?} {version}: {output}");
        output.contains("Reused, TLS")
    }
}

#[test]
fn every_port_ends_access_with_its_credential() {
    use Credential::{Certificate, Token, User};
    let dir = tempfile::tempdir().unwrap();
    let (new_ca, old_ca) = (Ca::new("new"), Ca::new("old"));
    let both = new_ca.0.pem() + &old_ca.0.pem();
    let root = dir.path().to_owned();
    let write = |name: &str, text: &str| fs::write(root.join(name), text).unwrap();
    new_ca.issue(&root.join("node"), "tenure:node:n1", DAY, &both);
    new_ca.issue(&root.join("valid"), "tenure:client:a", DAY, &both);
    old_ca.issue(&root.join("of-removed-ca"), "tenure:client:b", DAY, &both);
    write("tokens", &format!("{KEPT_TOKEN}\n{REMOVED_TOKEN}\n"));
    write("users", "kept:secret\nremoved:secret\nchanged:secret\n");
    let node = SecuredNode::start(dir);
    node.publish("started");
    new_ca.issue(&root.join("expiring"), "tenure:client:c", SHORT_LIFETIME, &both);

    let mut table = vec![
        (Port::Http, Token(KEPT_TOKEN), true),
        (Port::Http, Token(REMOVED_TOKEN), false),
        (Port::Etcd, User("kept"), true),
        (Port::Etcd, User("removed"), false),
        (Port::Etcd, User("changed"), false),
    ];
    for port in [Port::Node, Port::Http, Port::Etcd] {
        table.push((port, Certificate("valid"), true));
        table.push((port, Certificate("expiring"), false));
        table.push((port, Certificate("of-removed-ca"), false));
    }
    let open = |&(port, credential, _): &_| node.open_stream(port, credential);
    let mut streams: Vec<_> = table.iter().map(open).collect();
    for (row, stream) in table.iter().zip(&streams) {
        let is_open = || ["demo", "created"].iter().any(|word| stream.shows(word)).then_some(());
        assert!(poll(is_open).is_some(), "{row:?}: {}", stream.output());
    }

    // The CA's file keeps an old time, as after `cp -p`.
    write("node/ca.crt", &new_ca.0.pem());
    let ca_file = File::options().write(true).open(root.join("node/ca.crt")).unwrap();
    ca_file.set_modified(SystemTime::UNIX_EPOCH).unwrap();
    write("tokens", KEPT_TOKEN);
    write("users", "kept:secret\nchanged:another\n");
    // The node's own port reads its files only twice a minute, unless somebody connects.
    node.tenure("cluster status");
    for (row, stream) in table.iter().zip(&mut streams).filter(|((.., lasts), _)| !lasts) {
        let is_cut_off = poll(|| stream.is_cut_off().then_some(())).is_some();
        assert!(is_cut_off, "{row:?} is still open: {}", stream.output());
        let mut another = open(row);
        assert!(poll(|| another.is_cut_off().then_some(())).is_some(), "{row:?} connects again");
    }
    node.publish("afterwards");
    for (row, stream) in table.iter().zip(&streams).filter(|((.., lasts), _)| *lasts) {
        let is_told = poll(|| stream.shows("afterwards").then_some(())).is_some();
        assert!(is_told, "{row:?} has ended: {}", stream.output());
    }
    for (row, stream) in table.iter().zip(&streams) {
        assert_eq!(stream.shows("afterwards"), row.2, "{row:?}: {}", stream.output());
    }
    for (port, version) in
        [(Port::Http, "-tls1_3"), (Port::Etcd, "-tls1_3"), (Port::Etcd, "-tls1_2")]
    {
        assert!(!node.resumes_sessions(port, version), "{port:?} {version}");
    }
    let log = node.process.output();
    assert!(log.contains("TLS handshake failed") && log.contains("expired"), "{log}");
}

/// Regression: the etcd port admitted everybody once `ca.crt` was missing at a reload.
#[test]
fn etcd_port_keeps_asking_for_certificates_when_its_ca_file_is_unusable() {
    let dir = tempfile::tempdir().unwrap();
    let (ca, certs) = (Ca::new("ca"), dir.path().join("port"));
    ca.issue(&certs, "tenure:node:n1", DAY, &ca.0.pem());
    ca.issue(&dir.path().join("client"), "tenure:client:a", DAY, &ca.0.pem());
    let flags = format!("--etcd=127.0.0.1:0 --etcd-certs={}", certs.display());
    let cluster = ClusterSpec::new(1).without_candidates().with_args(&flags).start();
    let address = crate::support::etcd::etcd_addr(&cluster, "n1");
    let is_admitted = |args: &str| {
        let curl = format!("curl -sf --cacert client/ca.crt {args} https://{address}/version");
        crate::etcd::security::bash(dir.path(), &curl).0
    };
    for ca_file in [Some(""), Some("garbage"), None] {
        ca.issue(&certs, "tenure:node:n1", DAY, ca_file.unwrap_or_default());
        if ca_file.is_none() {
            fs::remove_file(certs.join("ca.crt")).unwrap();
        }
        assert!(is_admitted("--cert client/tls.crt --key client/tls.key"), "{ca_file:?}");
        assert!(!is_admitted(""), "{ca_file:?}");
    }
}

/// Discards what has arrived, and returns whether the port has closed the connection.
fn is_closed(stream: &mut TcpStream) -> bool {
    stream.set_nonblocking(true).unwrap();
    match stream.read_to_end(&mut Vec::new()) {
        Ok(_) => true,
        Err(error) => error.kind() != std::io::ErrorKind::WouldBlock,
    }
}

#[test]
fn candidate_lasts_while_its_checks_have_a_valid_token() {
    let dir = tempfile::tempdir().unwrap();
    let tokens = dir.path().join("tokens");
    fs::write(&tokens, format!("{KEPT_TOKEN}\n{REMOVED_TOKEN}\n")).unwrap();
    let flags = format!("--http=127.0.0.1:0 --http-token-file={}", tokens.display());
    let cluster = ClusterSpec::new(1).without_candidates().with_args(&flags).start();
    let web = HttpClient::of(&cluster, "n1");
    let headers =
        |token| format!("Authorization: Bearer {token}\r\nContent-Type: application/json\r\n");
    let path = |election| format!("/v1/elections/{election}/candidates/a");
    let contend = |election, query| {
        web.send(&format!("PUT {}?{query}", path(election)), &headers(REMOVED_TOKEN), "")
    };
    let check = |election, token| {
        web.request(&format!("POST {}/check", path(election)), &headers(token), "")
    };
    let mut rotated = contend("rotated", "checks=true&ttl_ms=5000");
    let mut outdated = contend("outdated", "checks=true&ttl_ms=5000");
    // Its work blocks the process throughout the rotation, which its hang timeout allows.
    let mut busy = contend("busy", "checks=true&ttl_ms=5000&ends=process&hang_ms=3600000");
    let mut unchecked = contend("unchecked", "ttl_ms=5000");
    let leads = |election| check(election, KEPT_TOKEN).json()["leads"] == true;
    let elections = ["rotated", "outdated", "busy", "unchecked"];
    assert!(poll(|| elections.into_iter().all(leads).then_some(())).is_some());
    check("busy", REMOVED_TOKEN).ok();
    let token = check("rotated", KEPT_TOKEN).ok()["token"].clone();

    fs::write(&tokens, KEPT_TOKEN).unwrap();
    let others_have_ended = poll(|| {
        assert_eq!(check("rotated", KEPT_TOKEN).ok()["token"], token);
        assert_eq!(check("outdated", REMOVED_TOKEN).status, 401);
        (is_closed(&mut outdated) && is_closed(&mut unchecked)).then_some(())
    });
    assert!(others_have_ended.is_some());
    assert!(!is_closed(&mut rotated) && !is_closed(&mut busy));
    assert_eq!(check("rotated", KEPT_TOKEN).ok()["token"], token);
}

/// Regression: a client that may hang for an hour was elected long after its token had been removed.
#[test]
fn nobody_is_elected_with_a_removed_token() {
    let dir = tempfile::tempdir().unwrap();
    let tokens = dir.path().join("tokens");
    fs::write(&tokens, format!("{KEPT_TOKEN}\n{REMOVED_TOKEN}\n")).unwrap();
    let flags = format!("--http=127.0.0.1:0 --http-token-file={}", tokens.display());
    let cluster = ClusterSpec::new(1).without_candidates().with_args(&flags).start();
    let web = HttpClient::of(&cluster, "n1");
    let headers =
        |token| format!("Authorization: Bearer {token}\r\nContent-Type: application/json\r\n");
    let check = |(election, id), token| {
        let request = format!("POST /v1/elections/{election}/candidates/{id}/check");
        web.request(&request, &headers(token), "")
    };
    let contend = |(election, id), token| {
        let query = "checks=true&ttl_ms=5000&ends=process&hang_ms=3600000";
        let request = format!("PUT /v1/elections/{election}/candidates/{id}?{query}");
        let stream = web.send(&request, &headers(token), "");
        stream.peek(&mut [0]).unwrap();
        stream
    };
    let mut evicted = contend(("e", "evicted"), REMOVED_TOKEN);
    let mut outdated = contend(("e", "outdated"), REMOVED_TOKEN);
    let mut rotated = contend(("e", "rotated"), REMOVED_TOKEN);
    let _leader = contend(("held", "leader"), KEPT_TOKEN);
    let mut never_elected = contend(("held", "standby"), REMOVED_TOKEN);

    check(("e", "rotated"), KEPT_TOKEN).ok();
    fs::write(&tokens, KEPT_TOKEN).unwrap();
    cluster.tenure("evict e --yes").ok();
    // Any request would make the node read the file.
    assert!(poll(|| is_closed(&mut outdated).then_some(())).is_some());
    let leads = || check(("e", "rotated"), KEPT_TOKEN).ok()["leads"] == true;
    assert!(poll(|| leads().then_some(())).is_some());
    assert!(!is_closed(&mut rotated));

    let have_left =
        tenure_test_support::poll(Duration::from_mins(1), Duration::from_secs(1), || {
            (is_closed(&mut evicted) && is_closed(&mut never_elected)).then_some(())
        });
    assert!(have_left.is_some());
}

/// Regression: a rotation recorded every run as lost that had outlasted its lock.
#[test]
fn run_is_lost_when_its_client_disconnects_but_not_when_its_token_is_removed() {
    let dir = tempfile::tempdir().unwrap();
    let tokens = dir.path().join("tokens");
    fs::write(&tokens, format!("{KEPT_TOKEN}\n{REMOVED_TOKEN}\n")).unwrap();
    let flags = format!("--http=127.0.0.1:0 --http-token-file={}", tokens.display());
    let cluster = ClusterSpec::new(1).without_candidates().with_args(&flags).start();
    let web = HttpClient::of(&cluster, "n1");
    let watch = |job, access_token| {
        let token = cluster.tenure(&format!("lock {job} -- printenv TENURE_TOKEN")).ok().out;
        let path = format!("/v1/elections/{job}/candidates/a/result?token={}", token.trim());
        let headers =
            format!("Authorization: Bearer {access_token}\r\nContent-Type: application/json\r\n");
        let stream = web.send(&format!("PUT {path}"), &headers, "");
        assert!(read_head(&mut BufReader::new(&stream)).unwrap().contains(" 200 "));
        stream
    };
    let (mut rotated, crashed) = (watch("rotated", REMOVED_TOKEN), watch("crashed", KEPT_TOKEN));

    fs::write(&tokens, KEPT_TOKEN).unwrap();
    assert!(poll(|| is_closed(&mut rotated).then_some(())).is_some());
    drop(crashed);
    let jobs = poll(|| Some(cluster.tenure("jobs").run().out).filter(|it| it.contains("crashed")));
    let jobs = jobs.expect("the loss is recorded");
    assert!(jobs.contains("lost") && !jobs.contains("rotated"), "{jobs}");
}

#[test]
fn dashboard_asks_to_log_in_again_when_its_token_is_removed() {
    let dir = tempfile::tempdir().unwrap();
    let tokens = dir.path().join("tokens");
    fs::write(&tokens, REMOVED_TOKEN).unwrap();
    let flags = format!("--http=127.0.0.1:0 --http-token-file={}", tokens.display());
    let cluster = ClusterSpec::new(1).with_args(&flags).start();
    let mut browser = Browser::open("about:blank");
    let headers = json!({ "headers": { "Authorization": format!("Bearer {REMOVED_TOKEN}") } });
    browser.call("Network.enable", &json!({}));
    browser.call("Network.setExtraHTTPHeaders", &headers);
    browser.call("Page.navigate", &json!({ "url": HttpClient::of(&cluster, "n1").url("/") }));
    browser.wait_for_text("● connected");
    fs::write(&tokens, KEPT_TOKEN).unwrap();
    browser.wait_for_text("Log in again");
    browser.wait_for_text("○ not connected");
}
