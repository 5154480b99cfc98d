//! A node logs each operator action once, with its caller and outcome.

use crate::support::{cluster::ClusterSpec, prometheus::poll_until, web::HttpClient};

#[test]
fn operator_actions_are_logged_with_their_caller() {
    let user = format!("caller=\"user {} at ", rustix::process::geteuid().as_raw());
    let with_certificates = ClusterSpec::new(1).with_certificates();
    for (spec, caller) in [(ClusterSpec::new(1), &*user), (with_certificates, "caller=\"client ")] {
        let mut cluster = spec.with_args("--http=127.0.0.1:0 -q").start();
        cluster.leader();
        // A local client would switch to the socket file, where it presents no certificate.
        std::fs::remove_file(cluster.data_dir("n1").join("node.sock")).unwrap();
        // Regression: a new cluster defers `config set`, and each retry was logged.
        for (args, code) in [
            ("lock old -- true", 0),
            ("pause demo", 0),
            ("forget old --yes", 0),
            ("forget demo --yes", 4),
            ("config set key secret", 0),
        ] {
            let mut command = crate::support::process::program();
            let output = command.env("TENURE_URL", cluster.url()).args(args.split(' ')).output();
            assert_eq!(output.as_ref().unwrap().status.code(), Some(code), "{output:?}");
        }
        HttpClient::of(&cluster, "n1").post("/v1/elections/demo/resume", "{}").ok();

        let log = poll_until("the last action in the log", || {
            Some(cluster.process("n1").stderr()).filter(|log| log.contains("over HTTP"))
        });
        let lines: Vec<_> = log.lines().filter(|line| line.contains("operator action")).collect();
        let expected = [
            format!("action=pause subject=demo {caller}"),
            format!("action=forget subject=old {caller}"),
            format!("action=forget subject=demo {caller}"),
            format!(r#"action="config set" subject=key {caller}"#),
            format!("action=resume subject=demo {user}"),
        ];
        assert_eq!(lines.len(), expected.len(), "{log}");
        assert!(lines.iter().zip(expected).all(|(line, text)| line.contains(&text)), "{log}");
        let outcomes: Vec<_> = lines.iter().filter_map(|line| line.rsplit('=').next()).collect();
        assert_eq!(outcomes, ["accepted", "accepted", "refused", "accepted", "accepted"]);
        assert!(!log.contains("secret"), "{log}");
    }
}

/// Regression: each retry had a line of its own.
#[test]
fn action_that_is_retried_during_an_outage_is_logged_once() {
    let mut cluster = ClusterSpec::new(2).without_candidates().start();
    super::work_views::wait_for_work_reports(&|args| cluster.tenure(args));
    cluster.kill("n2");
    // A node gives up on a write after a few seconds, and the client sends it again.
    cluster.tenure_at("n1", "config set first value --timeout 8s").run();
    cluster.tenure_at("n1", "config set second value --timeout 2s").run();
    let log = poll_until("the second action in the log", || {
        Some(cluster.process("n1").stderr()).filter(|log| log.contains("subject=second "))
    });
    assert_eq!(log.matches("subject=first ").count(), 1, "{log}");
}
