//! A real systemd sees `tenure run` as it would see the command, on a leader and on a standby.

use super::{machines::Machines, page::Recipe, postgres_or_redis::START_POSTGRES};

const HOST: &str = "host1";
const RUN: &str = "/usr/lib/tenure-under-test run --url file:///var/lib/elections";

/// Speaks sd_notify(3), and exits after `/run/exit-once` appears, as a daemon does at a fatal error.
const DAEMON: &str = r#"# /srv/daemon.py
import os, socket, time
manager = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
manager.connect(os.environ["NOTIFY_SOCKET"].replace("@", "\0", 1))
assert os.environ["WATCHDOG_PID"] == str(os.getpid())
manager.send(b"READY=1")
while not os.path.exists("/run/exit-once"):
    if not os.path.exists("/run/hang"):
        manager.send(b"WATCHDOG=1")
    time.sleep(int(os.environ["WATCHDOG_USEC"]) / 1e7)
os.remove("/run/exit-once")
manager.send(b"STOPPING=1")
time.sleep(0.2)
"#;

/// Accepts one connection as sd_listen_fds(3) describes.
const SOCKET_ACTIVATED: &str = r#"# /srv/activated.py
import os, socket
is_mine = os.environ["LISTEN_PID"] == str(os.getpid())
socket.socket(fileno=3).accept()[0].send(b"served" if is_mine else b"not mine")
"#;

fn install_service(machines: &Machines, name: &str, settings: &str, arguments: &str) {
    let unit = format!(
        "# /etc/systemd/system/{name}.service\n[Service]\nType=notify\n{settings}\n\
         ExecStart={RUN} {arguments}\n"
    );
    machines.save(HOST, &unit);
}

fn show(machines: &Machines, property: &str, unit: &str) -> String {
    machines.run_lines(HOST, &format!("systemctl show -P {property} {unit}")).trim().to_owned()
}

fn stop_is_not_a_failure(machines: &Machines) {
    for name in ["leader", "standby"] {
        install_service(machines, name, "", "plain --forever -- sleep 1000");
    }
    machines.run_lines(HOST, "systemctl start leader");
    machines.wait_until("a leader", || {
        show(machines, "StatusText", "leader").contains("leader of").then_some(())
    });
    machines.run_lines(HOST, "systemctl start standby");
    for name in ["standby", "leader"] {
        machines.run_lines(HOST, &format!("systemctl stop {name}"));
        assert_eq!(show(machines, "Result", name), "success", "{name}");
    }
}

fn socket_reaches_the_command(machines: &Machines) {
    machines.save(HOST, SOCKET_ACTIVATED);
    install_service(machines, "activated", "", "activated -- /usr/bin/python3 /srv/activated.py");
    let socket = "# /etc/systemd/system/activated.socket\n[Socket]\nListenStream=127.0.0.1:8123\n";
    machines.save(HOST, socket);
    let response =
        machines.run_lines(HOST, "systemctl start activated.socket; cat </dev/tcp/127.0.0.1/8123");
    assert_eq!(response, "served");
}

fn watchdog_follows_the_command_and_spares_a_standby(machines: &Machines) {
    machines.save(HOST, DAEMON);
    let settings = "WatchdogSec=4s\nKillMode=mixed\nTimeoutStartSec=30s";
    for name in ["first", "second"] {
        let arguments = "daemon --forever --notify pass -- /usr/bin/python3 /srv/daemon.py";
        install_service(machines, name, settings, arguments);
        machines.run_lines(HOST, &format!("systemctl start {name}"));
    }
    install_service(machines, "shares", settings, "shares --partitions 2 -- sleep 1000");
    machines.run_lines(HOST, "systemctl start shares; touch /run/exit-once");
    // Nothing may happen for longer than the watchdog's interval.
    machines.run_lines(HOST, "sleep 6; test ! -e /run/exit-once");
    for name in ["first", "second", "shares"] {
        assert_eq!(show(machines, "ActiveState", name), "active", "{name}");
    }
    machines.run_lines(HOST, "touch /run/hang");
    machines.wait_until("the watchdog", || {
        (show(machines, "Result", "first") == "watchdog").then_some(())
    });
}

/// Regression: a lock or a job sent `READY=1` and `STOPPING=1`, so systemd stopped the application.
fn only_a_service_reports_from_inside_a_script(machines: &Machines) {
    let tenure = "/usr/lib/tenure-under-test";
    let ready = "touch /run/%n; systemd-notify --ready; exec sleep 1000";
    for (name, script) in [
        ("lock", format!("{tenure} lock migrate -- sleep 1; {ready}")),
        ("job", format!("{tenure} run seed --once-per v1 -- sleep 1; {ready}")),
        ("scheduler", format!("timeout 2 {tenure} cron /srv/crontab --name app; {ready}")),
        ("wrapped", format!("touch /run/%n; {tenure} run wrapped --forever -- sleep 1000; true")),
        ("step", format!("touch /run/%n; {tenure} run step -- true; exec sleep 1000")),
    ] {
        let unit = format!(
            "# /etc/systemd/system/{name}.service\n[Service]\nType=notify\nNotifyAccess=all\n\
             Environment=TENURE_URL=file:///var/lib/elections\nExecStart=sh -c '{script}'\n\
             ExecReload={tenure} lock reload -- true\n"
        );
        machines.save(HOST, &unit);
        machines.run_lines(HOST, &format!("systemctl start {name}; test -e /run/{name}.service"));
        machines.run_lines(HOST, &format!("systemctl reload {name}; sleep 1"));
        assert_eq!(show(machines, "SubState", name), "running", "{name}");
    }
}

/// `ExecStartPre=` looks like the main process, so the lock reports a stop unless it has
/// `--notify off`. An application's own `READY=1` cancels that report.
fn lock_before_the_main_process_does_not_stop_the_unit(machines: &Machines) {
    for (kind, flags, application) in [
        ("simple", "--notify off", "sleep 1000"),
        ("notify", "", "sh -c 'systemd-notify --ready; exec sleep 1000'"),
    ] {
        let unit = format!(
            "# /etc/systemd/system/{kind}.service\n[Service]\nType={kind}\nNotifyAccess=all\n\
             TimeoutStopSec=5s\nExecStartPre={RUN} prepare --no-wait {flags} -- true\n\
             ExecStart={application}\n"
        );
        machines.save(HOST, &unit);
        machines.run_lines(HOST, &format!("systemctl start {kind}"));
        assert_eq!(show(machines, "SubState", kind), "running", "{kind}");
    }
}

/// Without `STOPPING=1`, systemd runs `ExecStop=` after the exit. That fails, and `Restart=` would
/// then repeat the work.
fn lock_as_the_main_process_reports_its_stop(machines: &Machines) {
    let settings = "ExecStop=sh -c 'kill $MAINPID'";
    install_service(machines, "once", settings, "once --no-wait -- sleep 1");
    machines.run_lines(HOST, "systemctl start once");
    machines.wait_until("the unit's end", || {
        matches!(&*show(machines, "ActiveState", "once"), "inactive" | "failed").then_some(())
    });
    assert_eq!(show(machines, "Result", "once"), "success");
}

/// Like `PrivatePIDs=yes`, which the machine's systemd may lack.
fn lock_in_its_own_pid_namespace_is_the_main_process(machines: &Machines) {
    let unit = format!(
        "# /etc/systemd/system/private.service\n[Service]\nType=notify\nNotifyAccess=all\n\
         TimeoutStartSec=30s\n\
         ExecStart=unshare --pid --fork --mount-proc {RUN} private --no-wait -- sleep 1000\n"
    );
    machines.save(HOST, &unit);
    machines.run_lines(HOST, "systemctl start private");
    assert_eq!(show(machines, "SubState", "private"), "running");
}

/// Regression: systemd waited in vain for the scheduler to start.
fn scheduler_serves_the_watchdog_until_it_hangs(machines: &Machines) {
    let unit = "# /etc/systemd/system/clock.service\n[Service]\nType=notify\nWatchdogSec=4s\n\
        TimeoutStartSec=30s\nExecStart=/usr/lib/tenure-under-test cron /srv/crontab --name app \
        --url file:///var/lib/elections\n";
    machines.save(HOST, unit);
    machines.run_lines(HOST, "systemctl start clock; sleep 6");
    assert_eq!(show(machines, "SubState", "clock"), "running");
    machines.run_lines(HOST, "kill -STOP $(systemctl show -P MainPID clock)");
    machines.wait_until("the watchdog", || {
        (show(machines, "Result", "clock") == "watchdog").then_some(())
    });
}

#[test]
fn systemd_hears_only_about_units_that_tenure_controls() {
    let Some(machines) = Machines::only(&[HOST]) else { return };
    machines.save(HOST, "# /srv/crontab\n@daily true\n");
    only_a_service_reports_from_inside_a_script(&machines);
    lock_before_the_main_process_does_not_stop_the_unit(&machines);
    lock_as_the_main_process_reports_its_stop(&machines);
    lock_in_its_own_pid_namespace_is_the_main_process(&machines);
    scheduler_serves_the_watchdog_until_it_hangs(&machines);
}

#[test]
fn systemd_sees_the_wrapper_as_it_would_see_the_command() {
    let Some(machines) = Machines::only(&[HOST]) else { return };
    stop_is_not_a_failure(&machines);
    socket_reaches_the_command(&machines);
    watchdog_follows_the_command_and_spares_a_standby(&machines);
}

/// Regression: the manual's unit named no store, so each machine elected its own leader.
#[test]
fn unit_in_the_manual_runs_on_one_machine_at_a_time() {
    // This host has the address of the manual's database.
    const DATABASE: &str = "prometheus";
    let Some(machines) = Machines::only(&[HOST, "host2", DATABASE]) else { return };
    machines.run_lines(DATABASE, &format!("cd /tmp; {START_POSTGRES} >log 2>&1 &"));
    let create = "psql postgres://app:secret@10.0.0.9/postgres -c 'CREATE DATABASE app'";
    machines.wait_until("PostgreSQL", || machines.sh(DATABASE, create).ok());
    let worker = "#!/bin/sh\necho works on $(hostname)\nexec sleep 1000";
    machines.run_lines(HOST, &format!("mkdir /srv/app; echo '{worker}' >/srv/app/worker"));
    machines.run_lines(HOST, "chmod 755 /srv /srv/app /srv/app/worker");

    let start = |host| {
        let mut step = Recipe::from_page(include_str!("../../../../docs/run.md"), "Under systemd");
        machines.run_lines(host, "id app || useradd --system app");
        machines.run_lines(host, "ln -sf /usr/lib/tenure-under-test /usr/local/bin/tenure");
        machines.save(host, step.take_file("/etc/billing.env"));
        machines.save(host, step.take_file("/etc/systemd/system/billing.service"));
        machines.run_lines(host, step.next_block());
    };
    let wait_for_log = |text| machines.wait_until(text, || machines.log().find(text));
    start(HOST);
    wait_for_log("works on host1");
    start("host2");
    let check = "env $(grep URL /etc/billing.env) tenure check billing --standbys 1";
    machines.wait_until("a standby", || machines.sh(HOST, check).ok());
    machines.run_lines(HOST, "systemctl stop billing");
    wait_for_log("works on host2");
    assert_eq!(show(&machines, "Result", "billing"), "success");

    let jobs = include_str!("../../../../docs/jobs.md");
    let settings = jobs.split("```").find_map(|block| block.strip_prefix("ini")).unwrap();
    let unit = "/etc/systemd/system/billing.service";
    machines.save(HOST, "# /srv/app/crontab\n@every 5s echo the job ran\n");
    machines.run_lines(HOST, &format!("sed -i '/^ExecStart=/d' {unit}"));
    machines.run_lines(HOST, &format!("echo '[Service]{settings}' >>{unit}"));
    machines.run_lines(HOST, "systemctl daemon-reload; systemctl start billing");
    wait_for_log("the job ran");
    assert_eq!(show(&machines, "OOMPolicy", "billing"), "continue");
}
