//! A node logs each operator action once, with its caller.

use crate::support::{cluster::ClusterSpec, web::HttpClient};

#[test]
fn operator_actions_are_logged_with_their_caller() {
    let user = format!("caller=\"user {} at ", rustix::process::geteuid().as_raw());
    let with_certificates = ClusterSpec::new(1).with_certificates();
    for (spec, caller) in [(ClusterSpec::new(1), &*user), (with_certificates, "caller=\"client ")] {
        let mut cluster = spec.with_args("--http=127.0.0.1:0").start();
        cluster.leader();
        // A local client would switch to the socket file, where it presents no certificate.
        std::fs::remove_file(cluster.data_dir("n1").join("node.sock")).unwrap();
        for args in ["lock old -- true", "pause demo", "forget old --yes", "config set key secret"]
        {
            let mut command = crate::support::process::program();
            let output = command.env("TENURE_URL", cluster.url()).args(args.split(' ')).output();
            assert!(output.as_ref().unwrap().status.success(), "{output:?}");
        }
        HttpClient::of(&cluster, "n1").post("/v1/elections/demo/resume", "{}").ok();

        let log = cluster.process("n1").stderr();
        let lines: Vec<_> = log.lines().filter(|line| line.contains("operator action")).collect();
        let expected = [
            format!(r#"action="pause" subject="demo" {caller}"#),
            format!(r#"action="forget" subject="old" {caller}"#),
            format!(r#"action="config set" subject="key" {caller}"#),
            format!(r#"action="resume" subject="demo" {user}"#),
        ];
        assert_eq!(lines.len(), expected.len(), "{log}");
        assert!(lines.iter().zip(expected).all(|(line, text)| line.contains(&text)), "{log}");
        assert!(!log.contains("secret"), "{log}");
    }
}
