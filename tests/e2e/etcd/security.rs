//! Certificate and password authentication on the etcd port, tested with `etcdctl`.

use std::{os::unix::process::CommandExt, path::Path, process::Command};

use serde_json::{Value, json};

use crate::support::{
    cluster::ClusterSpec,
    etcd::{base64, etcd_addr, post, post_ok, post_request, send_raw_request},
    web::HttpClient,
};

/// Generates etcd-style certificates, with an IP address as the subject alternative name.
pub(crate) const GENERATE_CERTS_SCRIPT: &str = r#"
new() { openssl req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj "/CN=$1" -keyout "$1.key" "${@:2}"; }
new ca -x509 -out ca.crt -days 2
for name in server client; do
    new $name -out $name.csr
    openssl x509 -req -in $name.csr -CA ca.crt -CAkey ca.key -CAcreateserial -days 2 -out $name.crt \
        -extfile <(echo "subjectAltName=IP:127.0.0.1")
done
mkdir port; cp ca.crt port; cp server.crt port/tls.crt; cp server.key port/tls.key
printf '# who may come in\nroot:secret\n' > users
"#;

pub(crate) fn bash(dir: &Path, script: &str) -> (bool, String) {
    let mut bash = Command::new("bash");
    bash.args(["-euc", script]).current_dir(dir).env("ETCDCTL_API", "3");
    let output = bash.output().unwrap();
    let printed = [output.stdout, output.stderr].concat();
    (output.status.success(), String::from_utf8_lossy(&printed).into_owned())
}

#[test]
fn client_authenticates_with_certificate_or_password() {
    let dir = tempfile::tempdir().unwrap();
    let (succeeded, printed) = bash(dir.path(), GENERATE_CERTS_SCRIPT);
    assert!(succeeded, "{printed}");
    let certs = format!("--etcd=127.0.0.1:0 --etcd-certs={}", dir.path().join("port").display());
    let spec = ClusterSpec::new(1).without_candidates();
    let cluster = spec.clone().with_args(&certs).start();
    let etcdctl = |endpoint: &str, args: &str| {
        let command = format!(
            "etcdctl --dial-timeout=5s --command-timeout=5s --endpoints https://{endpoint} {args}"
        );
        bash(dir.path(), &command)
    };
    let endpoint = etcd_addr(&cluster, "n1");
    let (succeeded, printed) =
        etcdctl(&endpoint, "--cacert ca.crt --cert client.crt --key client.key put a 1");
    assert!(succeeded, "{printed}");
    let (succeeded, printed) = etcdctl(&endpoint, "--cacert ca.crt put a 1");
    assert!(!succeeded, "without a certificate: {printed}");
    drop(cluster);

    let users = format!("{certs} --etcd-users={}", dir.path().join("users").display());
    let cluster = spec.with_args(&users).start();
    let endpoint = etcd_addr(&cluster, "n1");
    let (succeeded, printed) = etcdctl(&endpoint, "--cacert ca.crt --user root:secret put a 2");
    assert!(succeeded, "{printed}");
    let (succeeded, printed) =
        etcdctl(&endpoint, "--cacert ca.crt --cert client.crt --key client.key put a 3");
    assert!(succeeded, "a certificate needs no password: {printed}");
    for (args, expected) in
        [("--user root:wrong", "authentication failed"), ("", "user name is empty")]
    {
        let (succeeded, printed) = etcdctl(&endpoint, &format!("--cacert ca.crt {args} get a"));
        assert!(!succeeded && printed.contains(expected), "{args}: {printed}");
    }
}

/// Most clients log in once and then balance their requests across all nodes.
#[test]
fn auth_token_from_one_node_is_valid_on_all_nodes() {
    let dir = tempfile::tempdir().unwrap();
    let users = dir.path().join("users");
    std::fs::write(&users, "root:secret\n").unwrap();
    let spec = ClusterSpec::new(3).without_candidates().with_args("--etcd=127.0.0.1:0");
    let cluster = spec.with_args(&format!("--etcd-users={}", users.display())).start();
    let ports: Vec<_> = cluster.names().iter().map(|name| etcd_addr(&cluster, name)).collect();
    let login = json!({ "name": "root", "password": "secret" });
    let (_, response) = post(&ports[0], "auth/authenticate", &login);
    let token = response["token"].as_str().unwrap();
    let put = post_request("kv/put", &json!({ "key": base64("a") }));
    for endpoint in &ports {
        for (token, status) in [(token, 200), ("another", 401)] {
            let head = format!("Host: x\r\nAuthorization: {token}");
            let response = send_raw_request(endpoint, &put.replacen("Host: x", &head, 1)).unwrap();
            assert_eq!(response.0, status, "{endpoint}: {response:?}");
        }
    }
}

/// Metrics contain no keys but reveal the cluster's load. A kubelet cannot send a password.
#[test]
fn metrics_require_password_but_probes_do_not() {
    let dir = tempfile::tempdir().unwrap();
    let users = dir.path().join("users");
    std::fs::write(&users, "root:secret\n").unwrap();
    let users = format!("--etcd=127.0.0.1:0 --etcd-users={}", users.display());
    let cluster = ClusterSpec::new(1).without_candidates().with_args(&users).start();
    let endpoint = HttpClient::at(&etcd_addr(&cluster, "n1"));
    let basic_auth = |user: &str| format!("Authorization: Basic {}\r\n", base64(user));
    for (headers, status) in
        [(String::new(), 401), (basic_auth("root:another"), 401), (basic_auth("root:secret"), 200)]
    {
        let response = endpoint.request("GET /metrics", &headers, "");
        assert_eq!(response.status, status, "{response:?}");
        assert_eq!(response.text.contains("etcd_server_has_leader"), status == 200, "{response:?}");
    }
    for path in ["/livez", "/readyz", "/health", "/version"] {
        assert_eq!(endpoint.get(path).status, 200, "{path}");
    }
}

/// Regression: another user could write settings, and take locks and elections.
#[test]
fn other_local_user_only_reads_unless_the_node_listens_insecurely() {
    if !rustix::process::geteuid().is_root() {
        return crate::support::skip_test("only root can send requests as another user");
    }
    for (flags, write_status) in [("", "403"), ("--insecure-listen", "200")] {
        let spec = ClusterSpec::new(1).without_candidates().with_args("--etcd=127.0.0.1:0");
        let cluster = spec.with_args(flags).start();
        let endpoint = etcd_addr(&cluster, "n1");
        let post_as_other_user = |path: &str, body: &Value| {
            let mut curl = Command::new("curl");
            curl.args(["-s", "-w", "%{http_code}", "-d", &body.to_string()]);
            let output = curl.arg(format!("http://{endpoint}/v3/{path}")).uid(12_345).output();
            String::from_utf8(output.unwrap().stdout).unwrap()
        };
        post_ok(&endpoint, "lease/grant", &json!({ "TTL": 100, "ID": 77 }));
        let campaign = json!({ "name": base64("jobs"), "lease": 77 });
        let leader = post_ok(&endpoint, "election/campaign", &campaign)["leader"].clone();
        let (key, lease) = (json!({ "key": base64("key") }), json!({ "ID": 77 }));
        let nested =
            |operation| json!({ "failure": [{ "request_txn": { "success": [operation] } }] });
        for (path, body) in [
            ("kv/range", &key),
            ("kv/txn", &nested(json!({ "request_range": key }))),
            ("lease/timetolive", &lease),
            ("election/leader", &campaign),
            ("cluster/member/list", &json!({})),
        ] {
            let response = post_as_other_user(path, body);
            assert!(response.ends_with("200"), "{path}: {response}");
        }
        for (path, body) in [
            ("kv/put", &key),
            ("kv/deleterange", &key),
            ("kv/txn", &nested(json!({ "request_put": key }))),
            ("kv/txn", &nested(json!({ "request_delete_range": key }))),
            ("lease/grant", &json!({ "TTL": 100 })),
            ("lease/keepalive", &lease),
            ("lock/lock", &json!({ "name": base64("lock") })),
            ("election/campaign", &campaign),
            ("election/proclaim", &json!({ "leader": leader })),
            ("election/resign", &json!({ "leader": leader })),
            ("lock/unlock", &json!({ "key": leader["key"] })),
            ("lease/revoke", &lease),
        ] {
            let response = post_as_other_user(path, body);
            assert!(response.ends_with(write_status), "{flags} {path}: {response}");
            assert_eq!(response.contains("--etcd-users"), write_status == "403", "{response}");
        }
    }
}

/// Any web page can make a browser send requests to loopback without a preflight.
#[test]
fn rejects_cross_origin_requests_and_unimplemented_calls() {
    let cluster = ClusterSpec::new(1).without_candidates().with_args("--etcd=127.0.0.1:0").start();
    let endpoint = etcd_addr(&cluster, "n1");
    let put = post_request("kv/put", &json!({ "key": base64("a") }));
    let cross_origin = put.replacen("Host: x", "Host: x\r\nOrigin: http://site.example", 1);
    assert_eq!(send_raw_request(&endpoint, &cross_origin).unwrap().0, 403);
    let (_, found) = post(&endpoint, "kv/range", &json!({ "key": base64("a") }));
    assert_eq!(found.get("kvs"), None, "{found}");
    for (host, status) in [("site.example", 421), ("localhost:2379", 200)] {
        let request = format!("GET /metrics HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n");
        assert_eq!(send_raw_request(&endpoint, &request).unwrap().0, status, "{host}");
    }
    let (status, refused) = post(&endpoint, "maintenance/snapshot", &json!({}));
    assert_eq!((status, refused["code"].as_u64()), (501, Some(12)), "{refused}");
    assert!(refused["message"].as_str().unwrap().contains("maintenance/snapshot"), "{refused}");
}

/// Regression: over HTTP/2, curl lost half of the responses that arrived while it was still
/// sending.
#[test]
fn invalid_requests_get_descriptive_errors() {
    let cluster = ClusterSpec::new(1).without_candidates().with_args("--etcd=127.0.0.1:0").start();
    let endpoint = etcd_addr(&cluster, "n1");
    post_ok(&endpoint, "kv/range", &json!({ "key": base64("a") }));
    let curl = "curl -s --http2-prior-knowledge -d '{}'";
    for _ in 0..20 {
        let command = format!("{curl} http://{endpoint}/v3/maintenance/snapshot");
        let (succeeded, printed) = bash(cluster.path(), &command);
        assert!(succeeded && printed.contains("tenure cluster backup"), "{printed}");
    }
    // Load balancers use the first two methods.
    for (request, status) in [("HEAD /health", 200), ("OPTIONS /health", 200), ("GET /v3/kv", 404)]
    {
        let request = format!("{request} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
        assert_eq!(send_raw_request(&endpoint, &request).unwrap().0, status, "{request}");
    }
    // Common mistakes: a call without its body, or a body where none is expected.
    for (args, methods) in [("/v3/kv/range", "POST"), ("/health -d '{}'", "GET, HEAD")] {
        let (_, printed) = bash(cluster.path(), &format!("curl -si http://{endpoint}{args}"));
        let allowed = format!("\nAllow: {methods}\r\n");
        assert!(printed.starts_with("HTTP/1.1 405") && printed.contains(&allowed), "{printed}");
        assert!(!printed.contains("content-length"), "some clients match the case: {printed}");
    }
}

/// Regression: the error gave the wrong reason, that any host could take over every election.
#[test]
fn passwords_on_non_loopback_address_require_tls() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("users"), "root:secret\n").unwrap();
    let args =
        "node --id n --listen 127.0.0.1:0 --data-dir DIR/n --etcd 0.0.0.0:0 --etcd-users DIR/users";
    let refused = crate::support::tenure(&args.replace("DIR", dir.path().to_str().unwrap())).run();
    refused.expect(2).assert_error(&["passwords", "--etcd-certs"]);
}
