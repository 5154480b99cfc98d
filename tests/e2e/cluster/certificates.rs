//! A cluster with certificates: elections, CA rotation, and clients with a missing or wrong
//! certificate.

use std::{fs, sync::Arc};

use tenure_testkit::assert_safe;

use crate::support::{
    Cluster, DEMO,
    cluster::ClusterSpec,
    command::{assert_error, tenure},
    journal::Journal,
    ports::free_address,
    prometheus::poll_until,
    wrapper::{FAST_TIMINGS, OverlapDetector, SLEEPER, Wrapper},
};

fn plain_url(cluster: &Cluster) -> String {
    cluster.url().split('?').next().unwrap_or_default().to_owned()
}

/// A new connection makes a node reload its certificate files.
fn reload_certs(cluster: &Cluster) {
    for name in cluster.live() {
        cluster.tenure_at(&name, &format!("leader {DEMO}")).ok();
    }
}

#[test]
fn tls_cluster_survives_leader_death_and_ca_rotation() {
    let mut cluster = ClusterSpec::new(3).with_certificates().start();
    let first = cluster.leader();
    cluster.assert_all_report(&first);
    cluster.kill(&first.id);
    let second = cluster.leader_after(first.token);
    cluster.start_node(&first.id);
    cluster.wait_for_candidate(&first.id);

    // Rotate the CA without downtime: trust the new one, reissue from it, then drop the old one.
    let start = cluster.journal.position();
    let ca_file = cluster.path().join("certs/ca.crt");
    let old_ca = fs::read_to_string(&ca_file).unwrap();
    fs::create_dir(cluster.path().join("kept")).unwrap();
    for file in ["ca.crt", "tls.crt", "tls.key"] {
        let from = cluster.certificates("ops").join(file);
        fs::copy(from, cluster.path().join("kept").join(file)).unwrap();
    }
    cluster.certs("init", "--renew").ok();
    let ca_bundle = fs::read_to_string(&ca_file).unwrap();
    assert!(ca_bundle.ends_with(&old_ca) && ca_bundle.len() > old_ca.len());
    let names = ["n1", "n2", "n3", "ops"];
    let install_ca = |text: &str| {
        for name in names {
            fs::write(cluster.certificates(name).join("ca.crt"), text).unwrap();
        }
    };
    install_ca(&ca_bundle);
    reload_certs(&cluster);
    cluster.certs("issue", "--renew n1 n2 n3").ok();
    cluster.certs("issue", "--renew --client ops").ok();
    reload_certs(&cluster);
    install_ca(ca_bundle.strip_suffix(&old_ca).unwrap());
    reload_certs(&cluster);
    cluster.assert_all_report(&second);
    let lines = cluster.journal.lines();
    let lost = lines[start..].iter().find(|line| line.event == "lost");
    assert!(lost.is_none(), "{lost:?}");

    // Certificates from the old CA are now rejected.
    let old_cert_args = format!("leader {DEMO} --certs {}", cluster.path().join("kept").display());
    let refused = tenure(&old_cert_args).url(&plain_url(&cluster)).run().expect(5);
    refused.assert_error(&["CA", "--certs"]);
    let third = cluster.move_leader(&cluster.other_live_node(&[&second.id]));
    assert_safe!(third > second.token);
}

#[test]
fn missing_or_wrong_certificate_is_rejected_with_a_reason() {
    let cluster = ClusterSpec::new(1).with_certificates().start();
    let url = plain_url(&cluster);
    let leader = format!("leader {DEMO}");
    tenure(&leader).url(&url).run().expect(5).assert_error(&["encrypted", "--certs"]);
    let ops = cluster.certificates("ops");
    tenure(&leader).url(&url).env("TENURE_CERTS", &ops).ok();
    let missing = tenure(&leader).url(&url).env("TENURE_CERTS", "/nonexistent").run();
    missing.expect(5).assert_error(&["ca.crt", "cannot be read"]);
    // The command's environment never mentions the certificates, however they were configured.
    let run = "run another --wait 20s -- env";
    for call in [cluster.tenure(run), tenure(run).url(&url).env("TENURE_CERTS", &ops)] {
        let output = call.ok();
        assert!(output.out.contains("TENURE_URL=tenure://"), "{output:#?}");
        let cert_dir = ops.display().to_string();
        assert!(
            !output.out.contains(&cert_dir) && !output.out.contains("TENURE_CERTS"),
            "{output:#?}"
        );
    }

    let node = |certificates: &str| {
        let join = url.trim_start_matches("tenure://");
        let data = cluster.data_dir("n2");
        let args = format!("node --id n2 --listen 127.0.0.1:0 --join {join} --data-dir");
        let call = tenure(&args).arg(data);
        match certificates {
            "" => call.run(),
            name => call.arg("--certs").arg(cluster.certificates(name)).run(),
        }
    };
    node("").expect(5).assert_error(&["encrypted", "--certs"]);
    node("ops").expect(5).assert_error(&["client ops, not of node n2", "tenure certs issue"]);
    node("n1").expect(5).assert_error(&["node n1, not of node n2"]);
}

#[test]
fn node_joins_as_a_relay_with_its_own_certificate() {
    let mut cluster = ClusterSpec::new(3).with_certificates().with_args("--voters=3").start();
    cluster.certs("issue", "n4").ok();
    cluster.add_node("n4");
    cluster.start_node("n4");
    cluster.wait_for_role("n4", "member");
    let leader = cluster.leader();
    cluster.assert_all_report(&leader);
    // When its voter dies, the relay reconnects to another one, again over TLS.
    cluster.kill(&leader.id);
    cluster.leader_after(leader.token);
}

#[test]
fn embedded_quorum_uses_certificates() {
    let dir = tempfile::Builder::new().prefix("tnr").tempdir().unwrap();
    let journal = Arc::<Journal>::default();
    let detector = OverlapDetector::new(dir.path());
    let cert_dir = dir.path().join("certs");
    for args in ["init", "issue a b"] {
        tenure(&format!("certs {args} --dir {}", cert_dir.display())).ok();
    }
    let peers: Vec<_> = ["a", "b"].map(|name| format!("{name}={}", free_address())).into();
    let start = |name: &str| {
        let certificates = cert_dir.join(name);
        let extra_args = format!(
            "{FAST_TIMINGS} --peers {} --node-id {name} --certs {}",
            peers.join(","),
            certificates.display()
        );
        Wrapper::spawn(dir.path(), &journal, name, DEMO, &extra_args, &detector.script(SLEEPER))
    };
    let all = ["a", "b"].map(start);
    // A start needs both votes, so the two nodes have communicated.
    journal.wait(0, "a start", |line| line.text("text") == "runs");
    drop(all);
}

#[test]
fn public_listen_address_requires_certificates() {
    let dir = tempfile::tempdir().unwrap();
    let node = format!("node --id n1 --listen 0.0.0.0:0 --data-dir {}", dir.path().display());
    let refused = tenure(&node).run().expect(2);
    refused.assert_error(&["other machines", "tenure certs issue n1", "--insecure-listen"]);
}

#[test]
fn certificates_are_issued_shown_and_never_overwritten_by_accident() {
    use std::os::unix::fs::PermissionsExt;
    let dir = tempfile::tempdir().unwrap();
    let cert_dir = dir.path().join("ca");
    let certs = |args: &str| tenure(&format!("certs {args} --dir {}", cert_dir.display()));
    let show = |json: &str| tenure(&format!("certs show {} {json}", cert_dir.display()));
    certs("issue n1").run().expect(6).assert_error(&["no CA", "tenure certs init"]);
    show("").run().expect(6);
    let created = certs("init --json").ok().json();
    assert!(created["ca"].as_str().unwrap().ends_with("ca/ca.crt"), "{created}");
    certs("init").run().expect(4).assert_error(&["already", "--renew"]);
    certs("issue n1 n2").ok();
    certs("issue n3 n1").run().expect(4).assert_error(&["n1", "--renew"]);
    assert!(!cert_dir.join("n3").exists(), "a name conflict must abort the whole command");
    for key in ["ca.key", "n1/tls.key"] {
        let mode = fs::metadata(cert_dir.join(key)).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "{key}");
    }
    let all = show("--json").ok().json();
    let subjects: Vec<_> =
        all.as_array().unwrap().iter().map(|cert| cert["for"].as_str()).collect();
    assert_eq!(subjects, [None, Some("node n1"), Some("node n2")]);

    // UTF-16 with a BOM, as PowerShell saves files.
    for file in ["ca.crt", "ca.key"].map(|name| cert_dir.join(name)) {
        let text = format!("\u{feff}{}", fs::read_to_string(&file).unwrap());
        fs::write(file, text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>())
            .unwrap();
    }
    certs("issue --client short --valid 3s").ok();
    let client_cert = cert_dir.join("short/tls.crt");
    let exits_with =
        |code| tenure(&format!("certs show {}", client_cert.display())).run().code == Some(code);
    poll_until("the client's certificate expires", || exits_with(1).then_some(()));
    let doctor = tenure("doctor --json --certs").arg(cert_dir.join("n1")).run().json();
    let certificate =
        doctor["machine"].as_array().unwrap().iter().find(|check| check["check"] == "certificate");
    assert_eq!(certificate.unwrap()["good"], true, "{doctor}");
    assert_error(&certs("issue ../n1").run().err, &["directory"]);
}
