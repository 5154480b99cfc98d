//! Three hosts start the same jobs from cron, and the host that runs them loses power.

use std::{fs, path::Path};

use serde_json::Value;
use tenure_testkit::assert_safe;

use super::{site::Deployment, stores::Store};
use crate::support::finally;

/// The first attempt runs until its host dies. Later attempts finish immediately.
const JOB: &str = r#"log=$(dirname "$0")/$TENURE_ELECTION
while [ "$TENURE_ATTEMPT" = 1 ]; do echo "$TENURE_ID works" >>"$log"; sleep 0.05; done
echo "$TENURE_ID finishes" >>"$log""#;

/// Starts the real cron just before three o'clock.
fn start_cron(site: &mut Deployment, dir: &Path, host: usize) {
    let line = |name, flags| {
        format!(
            "0 3 * * * root {} run {name} --id host{host} --url {} --ttl 3s --once-per v1 {flags} -q \
             -- sh {dir}/job; echo $? >{dir}/{name}.{host}\n",
            env!("CARGO_BIN_EXE_tenure"),
            site.url,
            dir = dir.display(),
        )
    };
    // Cron clears the environment, and the real home directory would remember an earlier cluster.
    let settings = format!("MAILTO=\"\"\nXDG_STATE_HOME={}/state{host}\n", dir.display());
    // The process that records the work of `retried` never ends by itself.
    let retried = line("retried", "--attempts 2 --stop-children");
    let table = [settings, retried, line("once", "")].concat();
    fs::write(dir.join(format!("crontab{host}")), table).unwrap();
    let script = format!(
        "for dir in /run /etc/cron.d /var/spool/cron/crontabs; do mount -t tmpfs none $dir; done\n\
         install -m 644 {}/crontab{host} /etc/cron.d/jobs\n\
         export LD_PRELOAD=$(ls /usr/lib/*/faketime/libfaketime.so.1) FAKETIME='@2026-01-01 02:59:55'\n\
         exec cron -f",
        dir.display()
    );
    site.hosts.start_program(host, "cron", Path::new("unshare"), "--mount sh -ec", Some(&script));
}

#[test]
fn another_host_finishes_the_slot_only_with_attempts() {
    let mut site = Deployment::empty(Store::Nodes, 3);
    let shared = tempfile::tempdir().unwrap();
    let dir = shared.path();
    // For one of the elections, also have `SimulatedHosts` check the token order.
    let record_work =
        format!("if [ $TENURE_ELECTION = retried ]; then ({}) & fi\n", site.hosts.work_script());
    fs::write(dir.join("job"), record_work + JOB).unwrap();
    let read = |name: &str| fs::read_to_string(dir.join(name)).unwrap_or_default();
    let after_host1 = |job| read(job).lines().skip_while(|line| *line == "host1 works").count();
    let _check = finally(|| {
        assert_safe!(after_host1("once") == 0, "the job ran twice");
        assert_safe!(after_host1("retried") <= 1, "attempts overlapped, or there was a third");
    });
    start_cron(&mut site, dir, 1);
    for job in ["retried", "once"] {
        site.hosts
            .wait_until("a run on host 1", || read(job).contains("host1 works").then_some(()));
    }
    [2, 3].into_iter().for_each(|host| start_cron(&mut site, dir, host));
    let query = |args: &str| {
        let response = site.hosts.try_tenure(2, &format!("{args} --json --url {}", site.url));
        serde_json::from_str::<Value>(&response).unwrap_or_default()
    };
    for job in ["retried", "once"] {
        let waiting = || query(&format!("status {job}"))["waiting"].as_array().map(Vec::len);
        site.hosts.wait_until("two waiting hosts", || (waiting() == Some(2)).then_some(()));
    }

    site.hosts.set_link(1, "down");
    // The host has its own PID namespace.
    site.hosts.sh(1, "kill -KILL -1");

    let exit_codes = |job| {
        let codes = || [2, 3].map(|host| read(&format!("{job}.{host}")).trim().parse::<u8>().ok());
        site.hosts.wait_until("both exit codes", || codes().into_iter().collect::<Option<Vec<_>>>())
    };
    assert_eq!(exit_codes("retried"), [0, 0]);
    assert_eq!(exit_codes("once"), [119, 119]);
    assert!(read("retried").ends_with("finishes\n"), "{}", read("retried"));
    let results = |job| {
        let job = query(&format!("jobs {job}"));
        job["runs"].as_array().unwrap().iter().map(|run| run["result"].clone()).collect::<Vec<_>>()
    };
    assert_eq!(results("retried"), ["lost", "succeeded"]);
    assert_eq!(results("once"), ["lost"]);
}
