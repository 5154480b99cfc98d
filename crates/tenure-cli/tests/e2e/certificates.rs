//! A cluster with certificates: elections, the change of a CA, and clients with none or the wrong
//! one.

use std::{fs, sync::Arc};

use tenure_testkit::assert_safe;

use crate::support::{
    Cluster, DEMO,
    cluster::Plan,
    command::{explains, tenure},
    gate::Permit,
    journal::Journal,
    ports::free_address,
    wrapper::{FAST, MEEK, Witness, Wrapper},
};

fn plain_url(cluster: &Cluster) -> String {
    cluster.url().split('?').next().unwrap_or_default().to_owned()
}

/// A new connection makes a node look at its files again.
fn everybody_looks(cluster: &Cluster) {
    for name in cluster.live() {
        cluster.tenure_at(&name, &format!("leader {DEMO}")).ok();
    }
}

#[test]
fn nodes_with_certificates_elect_and_outlive_a_leader_and_a_ca() {
    let mut cluster = Plan::new(3).with_certificates().start();
    let first = cluster.leader();
    cluster.everybody_says(&first);
    cluster.kill(&first.id);
    let second = cluster.leader_after(first.token);
    cluster.start_node(&first.id);
    cluster.contends(&first.id);

    // Another CA takes over while everything runs: trusted first, then used, then alone.
    let mark = cluster.journal.mark();
    let authority = cluster.path().join("certs/ca.crt");
    let old = fs::read_to_string(&authority).unwrap();
    fs::create_dir(cluster.path().join("kept")).unwrap();
    for file in ["ca.crt", "tls.crt", "tls.key"] {
        let from = cluster.certificates("ops").join(file);
        fs::copy(from, cluster.path().join("kept").join(file)).unwrap();
    }
    cluster.certs("init", "--renew").ok();
    let both = fs::read_to_string(&authority).unwrap();
    assert!(both.ends_with(&old) && both.len() > old.len());
    let everybody = ["n1", "n2", "n3", "ops"];
    let trust = |text: &str| {
        for name in everybody {
            fs::write(cluster.certificates(name).join("ca.crt"), text).unwrap();
        }
    };
    trust(&both);
    everybody_looks(&cluster);
    cluster.certs("issue", "--renew n1 n2 n3").ok();
    cluster.certs("issue", "--renew --client ops").ok();
    everybody_looks(&cluster);
    trust(both.strip_suffix(&old).unwrap());
    everybody_looks(&cluster);
    cluster.everybody_says(&second);
    let lines = cluster.journal.lines();
    let lost = lines[mark..].iter().find(|line| line.event == "lost");
    assert!(lost.is_none(), "{lost:?}");

    // What the old CA issued is of no more use.
    let kept = format!("leader {DEMO} --certs {}", cluster.path().join("kept").display());
    let refused = tenure(&kept).url(&plain_url(&cluster)).run().expect(5);
    refused.explains(&["CA", "--certs"]);
    let third = cluster.move_leader(&cluster.another(&[&second.id]));
    assert_safe!(third > second.token);
}

#[test]
fn whoever_has_no_certificate_or_another_one_is_refused_and_told_why() {
    let cluster = Plan::new(1).with_certificates().start();
    let url = plain_url(&cluster);
    let leader = format!("leader {DEMO}");
    tenure(&leader).url(&url).run().expect(5).explains(&["encrypted", "--certs"]);
    let ops = cluster.certificates("ops");
    tenure(&leader).url(&url).env("TENURE_CERTS", &ops).ok();
    let missing = tenure(&leader).url(&url).env("TENURE_CERTS", "/nonexistent").run();
    missing.expect(5).explains(&["ca.crt", "cannot be read"]);
    // A command is told nothing of certificates, whichever way they were given.
    let run = "run another --wait 20s -- env";
    for call in [cluster.tenure(run), tenure(run).url(&url).env("TENURE_CERTS", &ops)] {
        let said = call.ok();
        assert!(said.out.contains("TENURE_URL=tenure://"), "{said:#?}");
        let place = ops.display().to_string();
        assert!(!said.out.contains(&place) && !said.out.contains("TENURE_CERTS"), "{said:#?}");
    }

    let node = |certificates: &str| {
        let join = url.trim_start_matches("tenure://");
        let data = cluster.data_dir("n2");
        let words = format!("node --id n2 --listen 127.0.0.1:0 --join {join} --data-dir");
        let call = tenure(&words).arg(data);
        match certificates {
            "" => call.run(),
            name => call.arg("--certs").arg(cluster.certificates(name)).run(),
        }
    };
    node("").expect(5).explains(&["encrypted", "--certs"]);
    node("ops").expect(5).explains(&["client ops, not of node n2", "tenure certs issue"]);
    node("n1").expect(5).explains(&["node n1, not of node n2"]);
}

#[test]
fn a_node_joins_with_a_certificate_of_its_own_and_serves_without_a_vote() {
    let mut cluster = Plan::new(3).with_certificates().with("--voters=3").start();
    cluster.certs("issue", "n4").ok();
    cluster.plan_node("n4");
    cluster.start_node("n4");
    cluster.becomes("n4", "member");
    let leader = cluster.leader();
    cluster.everybody_says(&leader);
    // The relay asks another voter, encrypted as before, when its own one dies.
    cluster.kill(&leader.id);
    cluster.leader_after(leader.token);
}

#[test]
fn processes_that_are_a_quorum_of_their_own_show_certificates_too() {
    let _permit = Permit::take();
    let dir = tempfile::Builder::new().prefix("tnr").tempdir().unwrap();
    let (journal, witness) = (Arc::<Journal>::default(), Witness::new(dir.path()));
    let place = dir.path().join("certs");
    for words in ["init", "issue a b"] {
        tenure(&format!("certs {words} --dir {}", place.display())).ok();
    }
    let peers: Vec<_> = ["a", "b"].map(|name| format!("{name}={}", free_address())).into();
    let start = |name: &str| {
        let certificates = place.join(name);
        let more = format!(
            "{FAST} --peers {} --node-id {name} --certs {}",
            peers.join(","),
            certificates.display()
        );
        Wrapper::spawn(dir.path(), &journal, name, DEMO, &more, &witness.script(MEEK))
    };
    let all = ["a", "b"].map(start);
    // Two of two have agreed, so they have talked.
    journal.wait(0, "a start", |line| line.text("text") == "runs");
    drop(all);
}

#[test]
fn an_open_address_needs_certificates() {
    let dir = tempfile::tempdir().unwrap();
    let node = format!("node --id n1 --listen 0.0.0.0:0 --data-dir {}", dir.path().display());
    let refused = tenure(&node).run().expect(2);
    refused.explains(&["other machines", "tenure certs issue n1", "--insecure-listen"]);
}

#[test]
fn certificates_are_made_shown_and_never_replaced_by_mistake() {
    use std::os::unix::fs::PermissionsExt;
    let dir = tempfile::tempdir().unwrap();
    let place = dir.path().join("ca");
    let certs = |words: &str| tenure(&format!("certs {words} --dir {}", place.display()));
    let show = |json: &str| tenure(&format!("certs show {} {json}", place.display()));
    certs("issue n1").run().expect(6).explains(&["no CA", "tenure certs init"]);
    show("").run().expect(6);
    let made = certs("init --json").ok().json();
    assert!(made["ca"].as_str().unwrap().ends_with("ca/ca.crt"), "{made}");
    certs("init").run().expect(4).explains(&["already", "--renew"]);
    certs("issue n1 n2").ok();
    certs("issue n3 n1").run().expect(4).explains(&["n1", "--renew"]);
    assert!(!place.join("n3").exists(), "nothing is issued when one is there already");
    for key in ["ca.key", "n1/tls.key"] {
        let mode = fs::metadata(place.join(key)).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600, "{key}");
    }
    let all = show("--json").ok().json();
    let whom: Vec<_> = all.as_array().unwrap().iter().map(|one| one["for"].as_str()).collect();
    assert_eq!(whom, [None, Some("node n1"), Some("node n2")]);

    // As PowerShell saves them.
    for file in ["ca.crt", "ca.key"].map(|name| place.join(name)) {
        let text = format!("\u{feff}{}", fs::read_to_string(&file).unwrap());
        fs::write(file, text.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>())
            .unwrap();
    }
    certs("issue --client short --valid 1s").ok();
    let own = place.join("short/tls.crt");
    let looked = |code| tenure(&format!("certs show {}", own.display())).run().code == Some(code);
    // The client's certificate ends soon, and then has ended.
    while !looked(1) {}
    let doctor = tenure("doctor --json --certs").arg(place.join("n1")).run().json();
    let certificate =
        doctor["machine"].as_array().unwrap().iter().find(|it| it["check"] == "certificate");
    assert_eq!(certificate.unwrap()["good"], true, "{doctor}");
    explains(&certs("issue ../n1").run().err, &["directory"]);
}
