//! Work that stops while its lease is healthy raises an alert in the real Prometheus.

use super::fleet::Fleet;
use crate::{cli::work_views::wait_for_work_reports, support::prometheus::Prometheus};

#[test]
fn work_that_does_not_run_raises_an_alert() {
    let fleet = Fleet::new(1, "");
    wait_for_work_reports(&|args| fleet.tenure(args));
    let run = |job: &str, args: &str, script: &str| {
        fleet.wrapper(job, job, args, script).process.exit_code()
    };
    let _healthy = fleet.service("mailer", "--forever");
    let _crash_loop = fleet.wrapper("web", "web", "--forever", "exit 7");
    assert_eq!(run("archive", "--once-per v1 --expect-every 26h", "true"), 0);
    assert_eq!(run("invoices", "--once-per v1", "exit 3"), 3);
    assert_eq!(run("reports", "--once-per v1 --expect-every 1s", "true"), 0);
    assert_eq!(run("backup", "--once-per v1 --time-limit 1s", "exec sleep 600"), 118);
    fleet.tenure("lock import -- true").ok();
    let prometheus = Prometheus::start(&[&fleet.machines["n1"].http], &[], fleet.path());

    prometheus.wait_for_alert("ServiceRestarting", r#"election="web""#);
    prometheus.wait_for_alert("ServiceFailing", r#"election="web""#);
    prometheus.wait_for_alert("JobFailed", r#"election="invoices", result="failed""#);
    prometheus.wait_for_alert("JobFailed", r#"election="backup", result="timed_out""#);
    prometheus.wait_for_alert("JobOverdue", r#"election="reports""#);

    assert_eq!(run("invoices", "--once-per v2", "true"), 0);
    assert_eq!(run("reports", "--once-per v2 --expect-every 26h", "true"), 0);
    prometheus.wait_until_resolved("JobFailed", r#"election="invoices""#);
    prometheus.wait_until_resolved("JobOverdue", "");
    let healthy = r#"max_over_time(ALERTS{election=~"mailer|archive|import"}[1h])"#;
    assert_eq!(prometheus.query(healthy), serde_json::json!([]));
}
