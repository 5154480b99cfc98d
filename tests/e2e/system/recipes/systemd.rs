//! A real systemd sees `tenure run` as it would see the command, on a leader and on a standby.

use super::machines::Machines;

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

#[test]
fn systemd_sees_the_wrapper_as_it_would_see_the_command() {
    let Some(machines) = Machines::only(&[HOST]) else { return };
    stop_is_not_a_failure(&machines);
    socket_reaches_the_command(&machines);
    watchdog_follows_the_command_and_spares_a_standby(&machines);
}
