//! `docs/three-machines.md` from top to bottom, with the real dpkg, systemd, scp, cron and
//! Prometheus.

use std::{collections::BTreeSet, path::Path, process::Command};

use serde_json::Value;
use tenure_testkit::assert_safe;

use super::{
    machines::Machines,
    page::{Recipe, titles},
};
use crate::support::finally;

const PAGE: &str = include_str!("../../../../docs/three-machines.md");
const HOSTS: [&str; 3] = ["host1", "host2", "host3"];
const NODE_SETTINGS: &str = "/etc/default/tenure-node";

const CERTIFICATES: &str = "1. Make certificates";
const INSTALL: &str = "2. Install";
const NODES: &str = "3. Start the nodes";
const SERVICE: &str = "4. Run a service";
const JOB: &str = "5. Run a nightly job";
const METRICS: &str = "6. Get metrics and alerts";
const USER: &str = "Run the service as another user";
const REPLACE: &str = "Replace a machine";
const RENEW: &str = "Renew the certificates";
const UPGRADE: &str = "Upgrade";

/// Packages the shipped scripts, settings and units like `cargo xtask dist`. The binary is a
/// symlink to the one under test, which is too large to copy to five hosts.
const BUILD_PACKAGE: &str = r#"set -e; umask 022
stage=$(mktemp -d -p .); chmod 755 $stage
install -D -t $stage/DEBIAN "$0"/debian/postinst "$0"/debian/prerm "$0"/debian/postrm
sed "s/@VERSION@/$1/; s/@ARCH@/all/; s/@SIZE@/1/" "$0"/debian/control >$stage/DEBIAN/control
echo /etc/default/tenure-node >$stage/DEBIAN/conffiles
install -D -m 644 "$0"/debian/tenure-node.default $stage/etc/default/tenure-node
install -D -m 644 -t $stage/usr/lib/systemd/system "$0"/systemd/*
mkdir -p $stage/usr/bin $stage/etc/tenure/run
ln -s /usr/lib/tenure-under-test $stage/usr/bin/tenure
dpkg-deb --root-owner-group --build $stage tenure_$1_amd64.deb >/dev/null"#;

/// Stand-ins for the user's programs, and a mailer for cron.
const PROGRAMS: &str = r#"cd /usr/local/bin
printf '#!/bin/sh\nwhile echo "serves $TENURE_TOKEN $(hostname)"; do sleep 0.2; done\n' >serve
printf '#!/bin/sh\nsleep 1; echo "nightly ran" >>/srv/log\n' >nightly
rm -f /usr/sbin/sendmail
printf '#!/bin/sh\nsed "s/^/mail: /" >>/srv/log\n' >/usr/sbin/sendmail
chmod 755 serve nightly /usr/sbin/sendmail"#;

/// Starts cron just before 03:00, with a second job that signals when that time is reached.
const START_CRON: &str = r#"echo '0 3 * * * root touch /run/three' >/etc/cron.d/three
echo "LD_PRELOAD=$(ls /usr/lib/*/faketime/libfaketime.so.1)" >>/etc/default/cron
echo 'FAKETIME=@2026-01-01 02:59:57' >>/etc/default/cron
systemctl start cron"#;

fn step(title: &'static str) -> Recipe {
    Recipe::from_page(PAGE, title)
}

/// Builds a package and returns its path on the hosts.
fn package(machines: &Machines, version: &str) -> String {
    let packaging = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../packaging");
    let mut pack = Command::new("sh");
    pack.args(["-c", BUILD_PACKAGE]).arg(packaging).arg(version).current_dir(machines.shared());
    assert!(pack.status().unwrap().success());
    format!("/srv/tenure_{version}_amd64.deb")
}

/// Token and host of each line that the service has printed.
fn service_records(log: &str) -> Vec<(u64, String)> {
    let read = |line: &str| {
        let (token, host) = line.strip_prefix("serves ")?.split_once(' ')?;
        Some((token.parse().ok()?, host.to_owned()))
    };
    log.lines().filter_map(read).collect()
}

#[track_caller]
fn wait_for_service(machines: &Machines, token: u64) -> (u64, String) {
    machines.wait_until(&format!("service after token {token}"), || {
        service_records(&machines.log()).pop().filter(|last| last.0 > token)
    })
}

#[track_caller]
fn wait_for_voters(machines: &Machines, host: &str) {
    machines.wait_until("three voters", || {
        let status = machines.sh(host, "tenure cluster status --json").ok()?;
        let status: Value = serde_json::from_str(&status).ok()?;
        let is_voter = |node: &&Value| node["role"] == "voter" && node["reachable"] == true;
        let voters = status["members"].as_array()?.iter().filter(is_voter);
        let voters: BTreeSet<_> = voters.filter_map(|node| node["node"].as_str()).collect();
        (voters == HOSTS.into()).then_some(())
    });
}

#[track_caller]
fn wait_for_targets(machines: &Machines, nodes: usize) {
    machines.wait_until(&format!("{nodes} nodes in Prometheus"), || {
        let query = "curl -fs localhost:9090/api/v1/query -d 'query=sum(up{job=\"tenure\"})'";
        let response: Value = serde_json::from_str(&machines.sh("prometheus", query).ok()?).ok()?;
        (response["data"]["result"][0]["value"][1].as_str()?.parse() == Ok(nodes)).then_some(())
    });
}

/// Runs steps 2 to 5. Returns the lines that inspect the service and move its leadership.
fn set_up(machines: &Machines, hosts: &[&str]) -> &'static str {
    let run_on_each = |lines| hosts.iter().for_each(|host| _ = machines.run_lines(host, lines));
    let save_on_each = |file| hosts.iter().for_each(|host| machines.save(host, file));
    run_on_each(PROGRAMS);
    run_on_each(step(INSTALL).next_block());

    let mut nodes = step(NODES);
    let settings = nodes.take_file(NODE_SETTINGS);
    save_on_each(settings);
    save_on_each(nodes.take_file("/etc/tenure/client.env"));
    run_on_each(nodes.next_block());
    run_on_each(nodes.next_block());
    wait_for_voters(machines, hosts[0]);

    let mut service = step(SERVICE);
    save_on_each(service.take_file("/etc/tenure/run/web"));
    run_on_each(service.next_block());
    let mut job = step(JOB);
    save_on_each(job.take_file("/etc/cron.d/nightly"));
    // This block is run later, after the job.
    job.next_block();
    service.next_block()
}

fn one_host_runs_the_nightly_job_and_none_sends_mail(machines: &Machines) {
    for host in HOSTS {
        machines.run_lines(host, START_CRON);
    }
    for host in HOSTS {
        let cron_finished = "test -e /run/three; ! pgrep -P $(systemctl show -P MainPID cron)";
        machines.wait_until("end of the night", || machines.sh(host, cron_finished).ok());
        machines.run_lines(host, "systemctl stop cron");
    }
    let log = machines.log();
    let is_job_output = |line: &&str| line.starts_with("nightly ") || line.starts_with("mail: ");
    assert_safe!(log.matches("nightly ran").count() <= 1, "the job ran twice: {log}");
    assert_eq!(log.lines().filter(is_job_output).collect::<Vec<_>>(), ["nightly ran"]);
    let mut job = step(JOB);
    job.take_file("/etc/cron.d/nightly");
    let runs = machines.run_lines("host2", job.next_block());
    assert!(runs.contains("succeeded") && runs.contains("host"), "{runs}");
}

fn prometheus_has_metrics_and_alerts(machines: &Machines) {
    let mut metrics = step(METRICS);
    machines.run_lines("desk", "scp http-token root@prometheus:");
    machines.run_lines("prometheus", metrics.next_block());
    machines.save("prometheus", metrics.take_file("/etc/prometheus/prometheus.yml"));
    machines.run_lines("prometheus", metrics.next_block());
    wait_for_targets(machines, 3);
    let rules = machines.run_lines("prometheus", "curl -fs localhost:9090/api/v1/rules");
    for alert in ["ElectionLeaderless", "JobFailed", "JobOverdue"] {
        assert!(rules.contains(alert), "{rules}");
    }
    assert!(machines.sh("prometheus", "curl -fs http://10.0.0.1:7480/metrics").is_err());
}

/// Regression: systemd gave the node's data to the service's user.
fn service_changes_its_user_and_the_nodes_keep_their_data(machines: &Machines) {
    let mut user = step(USER);
    let drop_in = user.take_file("/etc/systemd/system/tenure-run@web.service.d/override.conf");
    let restart = user.next_block();
    let (token, _) = wait_for_service(machines, 0);
    for host in HOSTS {
        machines.run_lines(host, "id app || useradd --system --user-group app");
        machines.save(host, drop_in);
        machines.run_lines(host, &format!("systemctl daemon-reload\n{restart}"));
        assert_eq!(machines.run_lines(host, "find /var/lib/tenure ! -user tenure"), "");
    }
    wait_for_service(machines, token);
}

fn each_node_loses_its_data_and_the_service_keeps_its_token(machines: &Machines) {
    let before = wait_for_service(machines, 0);
    for host in HOSTS {
        machines.run_lines(host, "systemctl stop tenure-node; rm -r /var/lib/tenure/node");
        let started_at = std::time::Instant::now();
        machines.run_lines(host, "systemctl start tenure-node");
        wait_for_voters(machines, host);
        println!("{host} votes again after {:?}", started_at.elapsed());
    }
    let count = service_records(&machines.log()).len();
    let after =
        machines.wait_until("more work", || service_records(&machines.log()).get(count).cloned());
    assert_eq!(after, before);
}

fn host3_is_replaced(machines: &mut Machines, resign: &str) {
    let copy = step(REPLACE).next_block();
    let mut leader = wait_for_service(machines, 0);
    while leader.1 != "host3" {
        machines.run_lines("host1", resign);
        leader = wait_for_service(machines, leader.0);
    }
    machines.destroy("host3");
    wait_for_service(machines, leader.0);
    wait_for_targets(machines, 2);

    machines.boot("host3");
    machines.run_lines("desk", copy);
    set_up(machines, &["host3"]);
    wait_for_targets(machines, 3);
}

fn renewed_certificates_reach_every_host(machines: &Machines) {
    let installed =
        |host| machines.run_lines(host, "cat /etc/tenure/certs/tls.crt /etc/tenure/client/tls.crt");
    let before = HOSTS.map(installed);
    machines.run_lines("desk", step(RENEW).next_block());
    for (host, before) in HOSTS.into_iter().zip(before) {
        let issued =
            machines.run_lines("desk", &format!("cat certs/{host}/tls.crt certs/app/tls.crt"));
        assert_ne!(issued, before);
        assert_eq!(installed(host), issued);
    }
}

/// The restarts also show that the services can read the renewed certificates.
fn an_upgrade_restarts_every_process(machines: &Machines) {
    let (next, upgrade) = (package(machines, "0.2.0"), step(UPGRADE).next_block());
    let (token, _) = wait_for_service(machines, 0);
    for host in HOSTS {
        let processes =
            || machines.run_lines(host, "systemctl show -P MainPID tenure-node tenure-run@web");
        let before = processes();
        machines.run_lines(host, &format!("cp {next} .\n{upgrade}"));
        let now = processes();
        let is_old = |id| id == "0" || before.split_whitespace().any(|old| old == id);
        assert!(!now.split_whitespace().any(is_old), "{before} {now}");
    }
    wait_for_service(machines, token);
    wait_for_voters(machines, "host3");
}

/// The maintenance scenarios (see `../year`) that need the real systemd units.
fn units_survive_rename_broken_binary_and_removal(machines: &Machines) {
    let restart = "systemctl restart tenure-node";
    let status_command = |wait| format!("tenure cluster status --wait {wait}");
    machines.run_lines("host2", &format!("hostname web-2\n{restart}\n{}", status_command("1m")));
    let status = machines.run_lines("host2", "systemctl show -P StatusText tenure-node");
    assert_eq!(status, "connected to a quorum\n");

    // Both commands fail, so a rolling script stops at the first node. Restoring the binary brings
    // that node back.
    machines.run_lines("host1", "ln -sf /bin/false /usr/bin/tenure");
    assert!(machines.sh("host1", restart).is_err());
    let output = machines.sh("host2", &status_command("300ms")).unwrap_err();
    assert!(output.contains("not all voters are reachable"), "{output}");
    machines.run_lines("host1", "ln -sf /usr/lib/tenure-under-test /usr/bin/tenure");
    machines.run_lines("host2", &status_command("1m"));

    assert_eq!(machines.run_lines("host1", "tenure cluster backup -q backup 2>&1"), "");

    // A removed node stays down even if its unit is not disabled.
    machines.run_lines("host1", "tenure cluster remove host3 --yes");
    machines.wait_until("end of the unit", || {
        machines.sh("host3", "systemctl is-failed tenure-node").ok()
    });
    assert_eq!(machines.run_lines("host3", "systemctl show -P ExecMainStatus tenure-node"), "7\n");
}

#[test]
fn three_machines_guide_works_as_documented() {
    let all = [CERTIFICATES, INSTALL, NODES, SERVICE, JOB, METRICS, USER, REPLACE, RENEW, UPGRADE];
    assert_eq!(titles(PAGE).collect::<Vec<_>>(), all);
    assert!(!PAGE.split("\n## ").next().unwrap().contains("```"), "lines before the first step");
    let Some(mut machines) = Machines::new() else { return };
    let log = machines.shared().join("log");
    let _check = finally(|| {
        let records = service_records(&String::from_utf8_lossy(&std::fs::read(&log).unwrap()));
        assert_safe!(records.is_sorted_by_key(|record| record.0), "two served at once");
    });
    let package = package(&machines, env!("CARGO_PKG_VERSION"));
    let desk = format!("ln -sf /usr/lib/tenure-under-test /usr/local/bin/tenure; cp {package} .");
    machines.run_lines("desk", &desk);
    machines.run_lines("desk", step(CERTIFICATES).next_block());

    let resign = set_up(&machines, &HOSTS);
    let first = wait_for_service(&machines, 0);
    assert!(machines.run_lines("host2", resign).contains(&first.1), "the status names the leader");
    assert_ne!(wait_for_service(&machines, first.0).1, first.1);

    one_host_runs_the_nightly_job_and_none_sends_mail(&machines);
    prometheus_has_metrics_and_alerts(&machines);
    service_changes_its_user_and_the_nodes_keep_their_data(&machines);
    each_node_loses_its_data_and_the_service_keeps_its_token(&machines);
    host3_is_replaced(&mut machines, resign);
    renewed_certificates_reach_every_host(&machines);
    an_upgrade_restarts_every_process(&machines);
    units_survive_rename_broken_binary_and_removal(&machines);
}
