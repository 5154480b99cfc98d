//! `docs/three-machines.md` from top to bottom, with the real dpkg, systemd, scp, cron and
//! Prometheus.

use std::{collections::BTreeSet, path::Path, process::Command};

use serde_json::Value;
use tenure_testkit::assert_safe;

use super::{
    machines::Machines,
    page::{Recipe, titles},
};

const PAGE: &str = include_str!("../../../../../docs/three-machines.md");
const HOSTS: [&str; 3] = ["host1", "host2", "host3"];
const NODE_SETTINGS: &str = "/etc/default/tenure-node";

const CERTIFICATES: &str = "1. Make certificates";
const INSTALL: &str = "2. Install";
const NODES: &str = "3. Start the nodes";
const SERVICE: &str = "4. Run a service";
const JOB: &str = "5. Run a nightly job";
const METRICS: &str = "6. Get metrics and alerts";
const REPLACE: &str = "Replace a machine";
const RENEW: &str = "Renew the certificates";
const UPGRADE: &str = "Upgrade";

/// Packs the shipped scripts, settings and units as `cargo xtask dist` does. The program is a link
/// to the one under test, which is too large to copy to five machines.
const PACK: &str = r#"set -e; umask 022
stage=$(mktemp -d -p .); chmod 755 $stage
install -D -t $stage/DEBIAN "$0"/debian/postinst "$0"/debian/prerm "$0"/debian/postrm
sed "s/@VERSION@/$1/; s/@ARCH@/all/; s/@SIZE@/1/" "$0"/debian/control >$stage/DEBIAN/control
echo /etc/default/tenure-node >$stage/DEBIAN/conffiles
install -D -m 644 "$0"/debian/tenure-node.default $stage/etc/default/tenure-node
install -D -m 644 -t $stage/usr/lib/systemd/system "$0"/systemd/*
mkdir -p $stage/usr/bin $stage/etc/tenure/run
ln -s /usr/lib/tenure-under-test $stage/usr/bin/tenure
dpkg-deb --root-owner-group --build $stage tenure_$1_amd64.deb >/dev/null"#;

/// The reader's own programs, and a mailer for cron.
const PROGRAMS: &str = r#"cd /usr/local/bin
printf '#!/bin/sh\nwhile echo "serves $TENURE_TOKEN $(hostname)"; do sleep 0.2; done\n' >serve
printf '#!/bin/sh\nsleep 1; echo "nightly ran" >>/srv/log\n' >nightly
rm -f /usr/sbin/sendmail
printf '#!/bin/sh\nsed "s/^/mail: /" >>/srv/log\n' >/usr/sbin/sendmail
chmod 755 serve nightly /usr/sbin/sendmail"#;

/// Starts cron just before three o'clock, with a second job that tells when that has come.
const NIGHT: &str = r#"echo '0 3 * * * root touch /run/three' >/etc/cron.d/three
echo "LD_PRELOAD=$(ls /usr/lib/*/faketime/libfaketime.so.1)" >>/etc/default/cron
echo 'FAKETIME=@2026-01-01 02:59:57' >>/etc/default/cron
systemctl start cron"#;

fn step(title: &'static str) -> Recipe {
    Recipe::on(PAGE, title)
}

/// Builds a package, and gives its path on the machines.
fn package(machines: &Machines, version: &str) -> String {
    let packaging = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../packaging");
    let mut pack = Command::new("sh");
    pack.args(["-c", PACK]).arg(packaging).arg(version).current_dir(machines.shared());
    assert!(pack.status().unwrap().success());
    format!("/srv/tenure_{version}_amd64.deb")
}

/// Token and host of each line that the service has printed.
fn served(machines: &Machines) -> Vec<(u64, String)> {
    let read = |line: &str| {
        let (token, host) = line.strip_prefix("serves ")?.split_once(' ')?;
        Some((token.parse().ok()?, host.to_owned()))
    };
    machines.log().lines().filter_map(read).collect()
}

#[track_caller]
fn serves_after(machines: &Machines, token: u64) -> (u64, String) {
    machines.until(&format!("service after token {token}"), || {
        served(machines).pop().filter(|last| last.0 > token)
    })
}

#[track_caller]
fn three_vote(machines: &Machines, asked: &str) {
    machines.until("three voters", || {
        let status = machines.sh(asked, "tenure cluster status --json").ok()?;
        let status: Value = serde_json::from_str(&status).ok()?;
        let votes = |node: &&Value| node["role"] == "voter" && node["reachable"] == true;
        let voters = status["members"].as_array()?.iter().filter(votes);
        let voters: BTreeSet<_> = voters.filter_map(|node| node["node"].as_str()).collect();
        (voters == HOSTS.into()).then_some(())
    });
}

#[track_caller]
fn prometheus_sees(machines: &Machines, nodes: usize) {
    machines.until(&format!("{nodes} nodes in Prometheus"), || {
        let ask = "curl -fs localhost:9090/api/v1/query -d 'query=sum(up{job=\"tenure\"})'";
        let answer: Value = serde_json::from_str(&machines.sh("prometheus", ask).ok()?).ok()?;
        (answer["data"]["result"][0]["value"][1].as_str()?.parse() == Ok(nodes)).then_some(())
    });
}

/// Steps 2 to 5. Gives the lines that look at the service and move it.
fn set_up(machines: &Machines, hosts: &[&str], other_settings: Option<&str>) -> &'static str {
    let type_on_each = |lines| hosts.iter().for_each(|host| _ = machines.typed(host, lines));
    let save_on_each = |file| hosts.iter().for_each(|host| machines.save(host, file));
    type_on_each(PROGRAMS);
    type_on_each(step(INSTALL).typed());

    let mut nodes = step(NODES);
    let settings = nodes.file(NODE_SETTINGS);
    save_on_each(other_settings.unwrap_or(settings));
    type_on_each(nodes.typed());
    type_on_each(nodes.typed());
    three_vote(machines, hosts[0]);

    let mut service = step(SERVICE);
    save_on_each(service.file("/etc/tenure/run/web"));
    type_on_each(service.typed());
    let mut job = step(JOB);
    save_on_each(job.file("/etc/cron.d/nightly"));
    // Its command is typed after the night.
    job.typed();
    service.typed()
}

fn one_host_does_the_nightly_job_and_none_sends_mail(machines: &Machines) {
    for host in HOSTS {
        machines.typed(host, NIGHT);
    }
    for host in HOSTS {
        let ended = "test -e /run/three; ! pgrep -P $(systemctl show -P MainPID cron)";
        machines.until("end of the night", || machines.sh(host, ended).ok());
        machines.typed(host, "systemctl stop cron");
    }
    let log = machines.log();
    let night = |line: &&str| line.starts_with("nightly ") || line.starts_with("mail: ");
    assert_safe!(log.matches("nightly ran").count() <= 1, "the job ran twice: {log}");
    assert_eq!(log.lines().filter(night).collect::<Vec<_>>(), ["nightly ran"]);
    let mut job = step(JOB);
    job.file("/etc/cron.d/nightly");
    let runs = machines.typed("host2", job.typed());
    assert!(runs.contains("succeeded") && runs.contains("host"), "{runs}");
}

fn prometheus_has_metrics_and_alerts(machines: &Machines) {
    let mut metrics = step(METRICS);
    machines.typed("desk", "scp http-token root@prometheus:");
    machines.typed("prometheus", metrics.typed());
    machines.save("prometheus", metrics.file("/etc/prometheus/prometheus.yml"));
    machines.typed("prometheus", metrics.typed());
    prometheus_sees(machines, 3);
    let rules = machines.typed("prometheus", "curl -fs localhost:9090/api/v1/rules");
    for alert in ["ElectionLeaderless", "JobFailed", "JobOverdue"] {
        assert!(rules.contains(alert), "{rules}");
    }
    assert!(machines.sh("prometheus", "curl -fs http://10.0.0.1:7480/metrics").is_err());
}

fn host3_loses_its_data_and_then_is_replaced(machines: &mut Machines, resign: &str) {
    let mut replace = step(REPLACE);
    let (copy, settings) = (replace.typed(), replace.file(NODE_SETTINGS));

    // The unit starts the node with TENURE_PEERS before anybody has read the page.
    machines.typed("host3", "systemctl stop tenure-node; rm -rf /var/lib/tenure/node");
    machines.typed("host3", "systemctl start --no-block tenure-node");
    machines.until("refusal", || machines.sh("host3", "systemctl is-failed tenure-node").ok());
    machines.save("host3", settings);
    machines.typed("host3", replace.typed());
    machines.typed("host3", "tenure cluster status --wait 1m --url tenure://10.0.0.3:7400");
    three_vote(machines, "host3");

    let mut leader = serves_after(machines, 0);
    while leader.1 != "host3" {
        machines.typed("host1", resign);
        leader = serves_after(machines, leader.0);
    }
    machines.lose("host3");
    serves_after(machines, leader.0);
    prometheus_sees(machines, 2);

    machines.boot("host3");
    machines.typed("desk", copy);
    set_up(machines, &["host3"], Some(settings));
    prometheus_sees(machines, 3);
}

fn renewed_certificates_reach_every_host(machines: &Machines) {
    let installed =
        |host| machines.typed(host, "cat /etc/tenure/certs/tls.crt /etc/tenure/client/tls.crt");
    let before = HOSTS.map(installed);
    machines.typed("desk", step(RENEW).typed());
    for (host, before) in HOSTS.into_iter().zip(before) {
        let issued = machines.typed("desk", &format!("cat certs/{host}/tls.crt certs/app/tls.crt"));
        assert_ne!(issued, before);
        assert_eq!(installed(host), issued);
    }
}

/// The restarts also show that the services can read the renewed certificates.
fn an_upgrade_restarts_every_process(machines: &Machines) {
    let (next, upgrade) = (package(machines, "0.2.0"), step(UPGRADE).typed());
    let (token, _) = serves_after(machines, 0);
    for host in HOSTS {
        let processes =
            || machines.typed(host, "systemctl show -P MainPID tenure-node tenure-run@web");
        let before = processes();
        machines.typed(host, &format!("cp {next} .\n{upgrade}"));
        let now = processes();
        let is_old = |id| id == "0" || before.split_whitespace().any(|old| old == id);
        assert!(!now.split_whitespace().any(is_old), "{before} {now}");
    }
    serves_after(machines, token);
    three_vote(machines, "host3");
}

/// The rest of the year (`../year`) that needs the real units.
fn the_units_bear_a_new_name_a_broken_program_and_a_removal(machines: &Machines) {
    let restart = "systemctl restart tenure-node";
    let is_whole = |wait| format!("tenure cluster status --wait {wait}");
    machines.typed("host2", &format!("hostname web-2\n{restart}\n{}", is_whole("1m")));
    let status = machines.typed("host2", "systemctl show -P StatusText tenure-node");
    assert_eq!(status, "follows a quorum\n");

    // Each of the two commands stops a script at the first node. The former program brings that node back.
    machines.typed("host1", "ln -sf /bin/false /usr/bin/tenure");
    assert!(machines.sh("host1", restart).is_err());
    let said = machines.sh("host2", &is_whole("300ms")).unwrap_err();
    assert!(said.contains("not all voters are heard"), "{said}");
    machines.typed("host1", "ln -sf /usr/lib/tenure-under-test /usr/bin/tenure");
    machines.typed("host2", &is_whole("1m"));

    assert_eq!(machines.typed("host1", "tenure cluster backup -q backup 2>&1"), "");

    // Nobody disables the unit of a removed node, and it stays down all the same.
    machines.typed("host1", "tenure cluster remove host3 --yes");
    machines
        .until("end of the unit", || machines.sh("host3", "systemctl is-failed tenure-node").ok());
    assert_eq!(machines.typed("host3", "systemctl show -P ExecMainStatus tenure-node"), "7\n");
}

#[test]
fn three_machines_work_as_the_page_says() {
    let all = [CERTIFICATES, INSTALL, NODES, SERVICE, JOB, METRICS, REPLACE, RENEW, UPGRADE];
    assert_eq!(titles(PAGE).collect::<Vec<_>>(), all);
    assert!(!PAGE.split("\n## ").next().unwrap().contains("```"), "lines before the first step");
    let Some(mut machines) = Machines::new() else { return };
    let package = package(&machines, env!("CARGO_PKG_VERSION"));
    let desk = format!("ln -sf /usr/lib/tenure-under-test /usr/local/bin/tenure; cp {package} .");
    machines.typed("desk", &desk);
    machines.typed("desk", step(CERTIFICATES).typed());

    let resign = set_up(&machines, &HOSTS, None);
    let first = serves_after(&machines, 0);
    assert!(machines.typed("host2", resign).contains(&first.1), "the status names the leader");
    assert_ne!(serves_after(&machines, first.0).1, first.1);

    one_host_does_the_nightly_job_and_none_sends_mail(&machines);
    prometheus_has_metrics_and_alerts(&machines);
    host3_loses_its_data_and_then_is_replaced(&mut machines, resign);
    renewed_certificates_reach_every_host(&machines);
    an_upgrade_restarts_every_process(&machines);
    the_units_bear_a_new_name_a_broken_program_and_a_removal(&machines);

    assert_safe!(served(&machines).is_sorted_by_key(|line| line.0), "two served at once");
}
