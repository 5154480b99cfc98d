//! Authentication methods, and credentials that expire while a leader uses them.

use std::{fs, os::unix::fs::PermissionsExt, process::Command, time::Duration};

use serde_json::{Value, json};
use tenure::Elector;
use tenure_testkit::servers::Kubernetes;

use super::{assert_keeps_leading, candidate, wait_until};

fn shell(server: &Kubernetes, script: &str) -> String {
    let output =
        Command::new("sh").args(["-ec", script]).current_dir(server.dir()).output().unwrap();
    assert!(output.status.success(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

fn plugin(server: &Kubernetes, name: &str, script: &str) -> Value {
    let path = server.dir().join(name);
    fs::write(&path, format!("#!/bin/sh -e\ncd \"${{0%/*}}\"\n{script}\n")).unwrap();
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).unwrap();
    json!({"exec": {
        "apiVersion": "client.authentication.k8s.io/v1",
        "command": format!("./{name}"),
        "args": ["one two"],
        "env": [{"name": "GREETING", "value": "hello"}],
        "provideClusterInfo": true,
    }})
}

/// Lists Leases as this user. Returns the error message on failure.
#[tokio::main(flavor = "current_thread")]
async fn try_list(server: &Kubernetes, cluster: &Value, user: &Value) -> Result<(), String> {
    let mut cluster = cluster.clone();
    cluster["server"] = json!(format!("https://127.0.0.1:{}", server.port()));
    let url = server.write_kubeconfig_with_cluster("tried", &cluster, user).unwrap();
    let elector = Elector::connect(&url).await.map_err(|error| error.to_string())?;
    elector.elections("").await.map(drop).map_err(|error| error.to_string())
}

#[test]
fn logins_at_an_api_server() {
    let server = Kubernetes::start().unwrap();
    each_auth_method_succeeds_or_explains_failure(&server);
    a_leader_outlives_its_token(&server);
    p521_keys_and_certificates_are_accepted(&server);
}

/// Replaces the server's certificate, so this must be the last scenario.
fn p521_keys_and_certificates_are_accepted(server: &Kubernetes) {
    // The chain is signed with SHA-256 and SHA-384, and the handshake with SHA-512.
    shell(
        server,
        "new() { name=$1; shift; openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-521 \
             -nodes -keyout $name.key -out $name.crt \"$@\"; }
         new root -subj /CN=root
         new impostor -subj /CN=root
         new middle -subj /CN=middle -CA root.crt -CAkey root.key -sha256
         new leaf -subj /CN=leaf -CA middle.crt -CAkey middle.key -sha384 \
             -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE
         new pkcs8 -subj /O=system:masters/CN=me -CA issuer.crt -CAkey issuer.key
         openssl ec -in pkcs8.key -out sec1.key
         cat leaf.key >certs/apiserver.key
         cat leaf.crt middle.crt >certs/apiserver.crt",
    );
    let trusted = json!({"certificate-authority": "root.crt"});
    let admin = json!({"token": Kubernetes::ADMIN});
    wait_until("the new certificate", || try_list(server, &trusted, &admin).is_ok());
    for key in ["pkcs8.key", "sec1.key"] {
        let user = json!({"client-certificate": "pkcs8.crt", "client-key": key});
        assert_eq!(try_list(server, &trusted, &user), Ok(()), "{key}");
    }
    let impostor = json!({"certificate-authority": "impostor.crt"});
    let error = try_list(server, &impostor, &admin).unwrap_err();
    assert!(error.contains("BadSignature"), "{error}");
}

fn each_auth_method_succeeds_or_explains_failure(server: &Kubernetes) {
    // Create a client certificate as the Kubernetes documentation does.
    shell(
        server,
        "openssl req -newkey rsa:2048 -nodes -keyout me.key -subj /O=system:masters/CN=me |
         openssl x509 -req -CA issuer.crt -CAkey issuer.key -set_serial 1 -out me.crt",
    );
    // The server's own certificate, without that of its issuer.
    shell(server, "openssl x509 -in certs/apiserver.crt -out own.crt");
    let data = |file: &str| shell(server, &format!("base64 {file}"));
    let text = |file: &str| fs::read_to_string(server.dir().join(file)).unwrap();
    let printed = json!({"status": {"clientCertificateData": text("me.crt"), "clientKeyData": text("me.key"), "token": ""}});
    fs::write(server.dir().join("printed"), printed.to_string()).unwrap();
    fs::write(server.dir().join("saved"), format!("\u{feff}{}\r\n", Kubernetes::ADMIN)).unwrap();
    let checks =
        r#"[ "$1 $GREETING" = "one two hello" ]; echo "$KUBERNETES_EXEC_INFO" | grep -q 127.0.0.1"#;
    let trusted = json!({"certificate-authority": "certs/apiserver.crt"});
    let admin = json!({"token": Kubernetes::ADMIN});
    for (cluster, user) in [
        (&trusted, json!({"client-certificate": "me.crt", "client-key": "me.key"})),
        (
            &json!({"certificate-authority-data": data("certs/apiserver.crt"), "tls-server-name": "kubernetes"}),
            json!({"client-certificate-data": data("me.crt"), "client-key-data": data("me.key")}),
        ),
        (
            &json!({"certificate-authority": "own.crt"}),
            json!({"tokenFile": "gone", "token": Kubernetes::ADMIN}),
        ),
        (&json!({"insecure-skip-tls-verify": "yes"}), admin.clone()),
        (&json!({"insecure-skip-tls-verify": true}), json!({"tokenFile": "saved"})),
        (&trusted, plugin(server, "certificate", &format!("{checks}; cat printed"))),
    ] {
        assert_eq!(try_list(server, cluster, &user), Ok(()), "{user}");
    }
    let missing = json!({"exec": {"apiVersion": "v1", "command": "no-such-plugin", "installHint": "ask Ann"}});
    for (cluster, user, expected) in [
        (&json!({"certificate-authority": "issuer.crt"}), &admin, "fix certificate-authority"),
        (
            &json!({"certificate-authority": "certs/apiserver.crt", "tls-server-name": "x"}),
            &admin,
            "tls-server-name",
        ),
        (&trusted, &json!({"token": "secret-that-is-wrong"}), "does not accept the context"),
        (&trusted, &json!({"token": Kubernetes::NOBODY}), "a Role must allow list"),
        (&trusted, &json!({"tokenFile": "gone"}), "gone cannot be read"),
        (&trusted, &plugin(server, "fails", "echo secret-of-plugin; exit 3"), "exit status: 3"),
        (&trusted, &plugin(server, "babbles", "echo secret-of-plugin"), "printed no credentials"),
        (&trusted, &missing, "ask Ann"),
    ] {
        let error = try_list(server, cluster, user).unwrap_err();
        assert!(error.contains(expected) && !error.contains("secret-"), "{user}: {error}");
    }
}

fn a_leader_outlives_its_token(server: &Kubernetes) {
    let binding =
        "create rolebinding all --clusterrole=cluster-admin --group=system:serviceaccounts";
    server.kubectl(binding, "").unwrap();
    let rotate = |account: &str| {
        server.kubectl(&format!("create serviceaccount {account}"), "").unwrap();
        let token = server.kubectl(&format!("create token {account}"), "").unwrap();
        fs::write(server.dir().join("next"), &token).unwrap();
        fs::rename(server.dir().join("next"), server.dir().join("token")).unwrap();
        token
    };
    let old = rotate("old");
    let prints = r#"printf '{"status": {"token": "%s"%s}}' "$(cat token)" "$end""#;
    let ends =
        r#"echo >>calls; end=", \"expirationTimestamp\": \"$(date -u +%FT%TZ -d '4 seconds')\"""#;
    let users = [
        ("file", json!({"tokenFile": "token"})),
        ("rejected", plugin(server, "endless", prints)),
        ("expiring", plugin(server, "ending", &format!("{ends}; {prints}"))),
    ];
    let leaders = users.map(|(name, user)| {
        let url = server.write_kubeconfig(name, server.port(), &user).unwrap();
        let leader = candidate(&url, name, "leader", Duration::from_secs(8));
        leader.wait_for("elected");
        (name, leader)
    });
    wait_until("a call before the token is rejected", || {
        fs::read(server.dir().join("calls")).unwrap().len() > 1
    });
    rotate("new");
    server.kubectl("delete serviceaccount old", "").unwrap();
    wait_until("the old token is rejected", || {
        let response = server.curl(&old, "/api").output().unwrap().stdout;
        String::from_utf8_lossy(&response).contains("Unauthorized")
    });
    leaders.iter().for_each(|(name, leader)| assert_keeps_leading(server, name, leader));
}
