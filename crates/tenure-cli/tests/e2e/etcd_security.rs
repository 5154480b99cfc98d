//! The port for clients of etcd with certificates and passwords, as etcd's own tool uses them.

use std::{os::unix::process::CommandExt, path::Path, process::Command};

use serde_json::{Value, json};

use crate::support::{
    cluster::Plan,
    etcd::{ask, base64, exchange, port_of, post, post_request},
    web::Web,
};

/// Certificates as an etcd has them: those of a server name an address.
pub(crate) const CERTIFICATES: &str = r#"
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
    let said = [output.stdout, output.stderr].concat();
    (output.status.success(), String::from_utf8_lossy(&said).into_owned())
}

#[test]
fn a_certificate_or_a_password_opens_the_port() {
    let dir = tempfile::tempdir().unwrap();
    let (made, said) = bash(dir.path(), CERTIFICATES);
    assert!(made, "{said}");
    let certs = format!("--etcd=127.0.0.1:0 --etcd-certs={}", dir.path().join("port").display());
    let plan = Plan::new(1).without_candidates();
    let cluster = plan.clone().with(&certs).start();
    let ask = |port: &str, words: &str| {
        let command = format!(
            "etcdctl --dial-timeout=5s --command-timeout=5s --endpoints https://{port} {words}"
        );
        bash(dir.path(), &command)
    };
    let port = port_of(&cluster, "n1");
    let (done, said) = ask(&port, "--cacert ca.crt --cert client.crt --key client.key put a 1");
    assert!(done, "{said}");
    let (done, said) = ask(&port, "--cacert ca.crt put a 1");
    assert!(!done, "without a certificate: {said}");
    drop(cluster);

    let users = format!("{certs} --etcd-users={}", dir.path().join("users").display());
    let cluster = plan.with(&users).start();
    let port = port_of(&cluster, "n1");
    let (done, said) = ask(&port, "--cacert ca.crt --user root:secret put a 2");
    assert!(done, "{said}");
    for (words, why) in [("--user root:wrong", "authentication failed"), ("", "user name is empty")]
    {
        let (done, said) = ask(&port, &format!("--cacert ca.crt {words} get a"));
        assert!(!done && said.contains(why), "{words}: {said}");
    }
}

/// Most clients log in once, and spread their calls over all nodes.
#[test]
fn whoever_has_logged_in_at_one_node_is_known_at_all() {
    let dir = tempfile::tempdir().unwrap();
    let users = dir.path().join("users");
    std::fs::write(&users, "root:secret\n").unwrap();
    let plan = Plan::new(3).without_candidates().with("--etcd=127.0.0.1:0");
    let cluster = plan.with(&format!("--etcd-users={}", users.display())).start();
    let ports: Vec<_> = cluster.names().iter().map(|name| port_of(&cluster, name)).collect();
    let login = json!({ "name": "root", "password": "secret" });
    let (_, answer) = post(&ports[0], "auth/authenticate", &login);
    let token = answer["token"].as_str().unwrap();
    let put = post_request("kv/put", &json!({ "key": base64("a") }));
    for port in &ports {
        for (token, status) in [(token, 200), ("another", 401)] {
            let head = format!("Host: x\r\nAuthorization: {token}");
            let answer = exchange(port, &put.replacen("Host: x", &head, 1)).unwrap();
            assert_eq!(answer.0, status, "{port}: {answer:?}");
        }
    }
}

/// Metrics name no key, but tell how busy the cluster is. A kubelet has no password to show.
#[test]
fn numbers_take_a_password_and_probes_take_none() {
    let dir = tempfile::tempdir().unwrap();
    let users = dir.path().join("users");
    std::fs::write(&users, "root:secret\n").unwrap();
    let users = format!("--etcd=127.0.0.1:0 --etcd-users={}", users.display());
    let cluster = Plan::new(1).without_candidates().with(&users).start();
    let port = Web::at(&port_of(&cluster, "n1"));
    let shown = |user: &str| format!("Authorization: Basic {}\r\n", base64(user));
    for (headers, status) in
        [(String::new(), 401), (shown("root:another"), 401), (shown("root:secret"), 200)]
    {
        let page = port.ask("GET /metrics", &headers, "");
        assert_eq!(page.status, status, "{page:?}");
        assert_eq!(page.text.contains("etcd_server_has_leader"), status == 200, "{page:?}");
    }
    for path in ["/livez", "/readyz", "/health", "/version"] {
        assert_eq!(port.get(path).status, 200, "{path}");
    }
}

/// Regression: he listed the leases of all, revoked one, and its leader led no more.
#[test]
fn another_user_of_the_machine_contends_and_ends_nothing_of_others() {
    if !rustix::process::geteuid().is_root() {
        eprintln!("SKIPPED: only root can ask as another user");
        return;
    }
    let cluster = Plan::new(1).without_candidates().with("--etcd=127.0.0.1:0").start();
    let port = port_of(&cluster, "n1");
    let by_other = |path: &str, body: &Value| {
        let mut curl = Command::new("curl");
        curl.args(["-s", "-o", "/dev/null", "-w", "%{http_code}", "-d", &body.to_string()]);
        let answered = curl.arg(format!("http://{port}/v3/{path}")).uid(12_345).output().unwrap();
        String::from_utf8_lossy(&answered.stdout).into_owned()
    };
    ask(&port, "lease/grant", &json!({ "TTL": 100, "ID": 77 }));
    let campaign = |lease| json!({ "name": base64("jobs"), "lease": lease });
    let leader = ask(&port, "election/campaign", &campaign(77))["leader"].clone();
    let (key, plain) = (base64("others/4d"), base64("plain"));
    ask(&port, "kv/put", &json!({ "key": key, "lease": 77 }));
    let (put, lease) = (json!({ "key": key }), json!({ "ID": 77 }));
    let delete =
        json!({ "request_delete_range": { "key": base64("other"), "range_end": base64("z") } });
    for (path, body) in [
        ("lease/revoke", &lease),
        ("lease/keepalive", &lease),
        ("kv/put", &put),
        ("kv/put", &json!({ "key": plain, "lease": 77 })),
        ("kv/deleterange", &put),
        ("kv/txn", &json!({ "success": [{ "request_txn": { "success": [delete] } }] })),
        ("election/campaign", &campaign(77)),
        ("election/resign", &json!({ "leader": leader })),
        ("election/proclaim", &json!({ "leader": leader })),
        ("lock/unlock", &json!({ "key": leader["key"] })),
    ] {
        assert_eq!(by_other(path, body), "403", "{path} {body}");
    }
    // What is his, and what is nobody's.
    let mine = json!({ "ID": 78, "TTL": 100 });
    for (path, body) in [
        ("lease/grant", &mine),
        ("lease/keepalive", &mine),
        ("lock/lock", &json!({ "name": base64("his"), "lease": 78 })),
        ("lock/lock", &json!({ "name": base64("more") })),
        ("kv/put", &json!({ "key": base64("jobs/4e"), "lease": 78 })),
        ("kv/deleterange", &json!({ "key": base64("jobs/4e") })),
        ("kv/put", &json!({ "key": plain })),
        ("lease/revoke", &mine),
    ] {
        assert_eq!(by_other(path, body), "200", "{path} {body}");
    }
    assert_eq!(ask(&port, "election/leader", &campaign(0))["kv"]["create_revision"], leader["rev"]);
    ask(&port, "lease/revoke", &lease);
}

/// A browser sends what any page wants to the loopback, and asks nobody first.
#[test]
fn a_web_page_changes_nothing_and_what_is_not_offered_says_so() {
    let cluster = Plan::new(1).without_candidates().with("--etcd=127.0.0.1:0").start();
    let port = port_of(&cluster, "n1");
    let put = post_request("kv/put", &json!({ "key": base64("a") }));
    let by_page = put.replacen("Host: x", "Host: x\r\nOrigin: http://site.example", 1);
    assert_eq!(exchange(&port, &by_page).unwrap().0, 403);
    let (_, found) = post(&port, "kv/range", &json!({ "key": base64("a") }));
    assert_eq!(found.get("kvs"), None, "{found}");
    for (host, status) in [("site.example", 421), ("localhost:2379", 200)] {
        let look = format!("GET /metrics HTTP/1.1\r\nHost: {host}\r\nConnection: close\r\n\r\n");
        assert_eq!(exchange(&port, &look).unwrap().0, status, "{host}");
    }
    let (status, refused) = post(&port, "maintenance/snapshot", &json!({}));
    assert_eq!((status, refused["code"].as_u64()), (501, Some(12)), "{refused}");
    assert!(refused["message"].as_str().unwrap().contains("maintenance/snapshot"), "{refused}");
}

/// Over HTTP/2, curl lost every second answer that came while it still wrote.
#[test]
fn whoever_asks_in_the_wrong_way_hears_what_is_wrong() {
    let cluster = Plan::new(1).without_candidates().with("--etcd=127.0.0.1:0").start();
    let port = port_of(&cluster, "n1");
    ask(&port, "kv/range", &json!({ "key": base64("a") }));
    let curl = "curl -s --http2-prior-knowledge -d '{}'";
    for _ in 0..20 {
        let command = format!("{curl} http://{port}/v3/maintenance/snapshot");
        let (done, said) = bash(cluster.path(), &command);
        assert!(done && said.contains("tenure cluster backup"), "{said}");
    }
    // Load balancers ask with the first two.
    for (request, status) in [("HEAD /health", 200), ("OPTIONS /health", 200), ("GET /v3/kv", 404)]
    {
        let request = format!("{request} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
        assert_eq!(exchange(&port, &request).unwrap().0, status, "{request}");
    }
    // People forget the body of a call, or send one where there is nothing to say.
    for (words, methods) in [("/v3/kv/range", "POST"), ("/health -d '{}'", "GET, HEAD")] {
        let (_, said) = bash(cluster.path(), &format!("curl -si http://{port}{words}"));
        let allowed = format!("\nAllow: {methods}\r\n");
        assert!(said.starts_with("HTTP/1.1 405") && said.contains(&allowed), "{said}");
    }
}

/// The reason was that any machine could take over every election.
#[test]
fn passwords_do_not_cross_the_network_unencrypted() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("users"), "root:secret\n").unwrap();
    let words =
        "node --id n --listen 127.0.0.1:0 --data-dir DIR/n --etcd 0.0.0.0:0 --etcd-users DIR/users";
    let refused = crate::support::tenure(&words.replace("DIR", dir.path().to_str().unwrap())).run();
    refused.expect(2).explains(&["passwords", "--etcd-certs"]);
}
