//! A virtual IP address that follows the leader across simulated hosts.

use std::{collections::BTreeMap, path::Path, process::Command, sync::Arc, time::Duration};

use rustix::process::Signal;
use tenure_testkit::assert_safe;

use crate::support::{
    finally,
    journal::{Entry, Journal},
    lan::{Lan, SWITCH},
    process::{PidFd, Process, children},
    prometheus::poll_until,
    skip_test, tenure,
};

const ADDRESSES: [&str; 2] = ["10.77.0.9", "fd77::9"];
const TTL: &str = "--ttl 4s --stop-timeout 200ms --kill-margin 200ms";
/// The port on which the address holder responds.
const PORT: &str = "7777";

/// Starts a single-node quorum that all hosts can reach.
fn start_quorum(hosts: &Lan, journal: &Journal, dir: &Path) -> Process {
    let data = dir.join("n1");
    let node = format!(
        "node --id n1 --data-dir {} --peers n1=10.77.0.1:7400 --insecure-listen --json",
        data.display()
    );
    let node = hosts.tenure(SWITCH, &node);
    journal.wait(0, "a quorum", |line| line.event == "quorum_leader");
    node
}

/// Starts a candidate on a host and waits until it has joined the election.
fn start_candidate(hosts: &Lan, journal: &Journal, host: &str) -> Process {
    let args = format!(
        "address web {}/24@eth0 {}/64@eth0 --id {host} --url tenure://10.77.0.1:7400 {TTL} \
         --events-fd 1",
        ADDRESSES[0], ADDRESSES[1]
    );
    let process = hosts.tenure(host, &args);
    let pid = process.pid();
    journal.wait(0, &format!("candidacy of {host}: {}", process.stderr()), |line| {
        line.pid == pid && ["standby", "elected"].contains(&line.event.as_str())
    });
    process
}

/// All processes of a candidate, starting with the one that the test spawned.
fn process_tree(journal: &Journal, process: &Process) -> Vec<u32> {
    let pid = process.pid();
    let is_child_start = |line: &&Entry| line.pid == pid && line.event == "child_started";
    let child =
        journal.lines().iter().rev().find(is_child_start).map(|line| line.number("child")).unwrap();
    let all = descendants(pid);
    assert!(all.contains(&u32::try_from(child).unwrap()) && all.len() >= 4, "{all:?}");
    all
}

/// A process and all its descendants.
fn descendants(root_pid: u32) -> Vec<u32> {
    let mut all = vec![root_pid];
    let mut next = 0;
    while let Some(&pid) = all.get(next) {
        all.extend(children(pid));
        next += 1;
    }
    all
}

/// Replays the kernel's address events and asserts that no two hosts held an address at once.
/// Returns the number of moves.
fn check_exclusive(journal: &Journal) -> usize {
    let mut holders = BTreeMap::new();
    let mut moves = 0;
    for line in journal.lines().iter().filter(|line| line.node == "kernel") {
        let text = line.text("text");
        let Some((namespace, rest)) = text.split_once(']') else { continue };
        let Some(address) = ADDRESSES.iter().find(|addr| rest.contains(&format!(" {addr}/")))
        else {
            continue;
        };
        if rest.starts_with("Deleted") {
            assert_eq!(holders.remove(address).as_deref(), Some(namespace), "{text}");
        } else if let Some(holder) = holders.insert(*address, namespace.to_owned()) {
            assert_safe!(holder == namespace, "two hosts have the address: {}", journal.tail(60));
        } else {
            moves += 1;
        }
    }
    moves
}

/// Starts a probe server or client (`who.py`).
fn start_probe(hosts: &Lan, host: &str, args: &[&str]) -> Process {
    let mut command = Command::new("python3");
    command.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/e2e/clients/who.py")).args(args);
    hosts.start(host, &command)
}

/// Asserts that polling clients saw the responding host change exactly as the address moved, with
/// no flapping. Returns the longest gap between responses.
fn check_responders(journal: &Journal, kind: &str, moves: &[&str]) -> Duration {
    let lines = journal.lines();
    let responses = lines.iter().filter(|line| line.event == "answer" && line.text("kind") == kind);
    let mut responses: Vec<_> = responses.collect();
    responses.sort_by_key(|line| line.number("asked_ns"));
    let mut hosts: Vec<_> = responses.iter().map(|line| line.text("host")).collect();
    hosts.dedup();
    assert_eq!(hosts, moves, "responding hosts on {kind} connections");
    let gaps = responses.windows(2).map(|pair| pair[1].mono_ns - pair[0].mono_ns);
    Duration::from_nanos(gaps.max().unwrap_or_default())
}

#[test]
fn no_two_hosts_hold_the_address_under_any_leader_failure() {
    let dir = tempfile::tempdir().unwrap();
    let journal = Arc::new(Journal::default());
    let Some(hosts) = Lan::new(&["a", "b", "clients"], &journal, dir.path().join("log")) else {
        return;
    };
    let _node = start_quorum(&hosts, &journal, dir.path());
    let _watch = hosts.monitor_addresses();
    let _check = finally(|| _ = check_exclusive(&journal));
    let mac = |host: &str| {
        let link = hosts.ip(host, "-o link show eth0");
        link.split_whitespace()
            .skip_while(|address| *address != "link/ether")
            .nth(1)
            .unwrap()
            .to_owned()
    };
    // Plant a wrong neighbour entry: the new holder must correct it without being asked.
    let poison_neighbours = || {
        for address in ADDRESSES {
            let other = "lladdr 02:00:00:00:00:77 dev br0 nud stale";
            hosts.ip(SWITCH, &format!("neigh replace {address} {other}"));
        }
    };
    let wait_for_move = |from: usize, host: &str| {
        let mac = mac(host);
        for address in ADDRESSES {
            journal.wait(from, &format!("{address} at {host}"), |line| {
                let text = line.text("text");
                line.node == "kernel"
                    && text.contains(&mac)
                    && text.contains(&format!("{address} "))
            });
        }
        for kind in ["new", "kept"] {
            journal.wait(from, &format!("an answer of {host} over {kind} connections"), |line| {
                line.text("kind") == kind && line.text("host") == host
            });
        }
    };

    let _servers = ["a", "b"].map(|host| start_probe(&hosts, host, &["answer", PORT, host]));
    let _clients = ["new", "kept"].map(|kind| {
        let address = ADDRESSES[usize::from(kind == "kept")];
        start_probe(&hosts, "clients", &["ask", address, PORT, kind])
    });

    poison_neighbours();
    let mut a = start_candidate(&hosts, &journal, "a");
    wait_for_move(0, "a");
    let b = start_candidate(&hosts, &journal, "b");

    // On a graceful stop, the successor takes the address immediately.
    poison_neighbours();
    let from = journal.position();
    a.request_stop(Signal::TERM);
    wait_for_move(from, "b");
    a.wait();

    // Kill one, two or all of the leader's processes. In the last case none is left to remove the
    // address.
    let mut leader = b;
    for (count, next) in [(1, "a"), (2, "b"), (usize::MAX, "a")] {
        let standby = start_candidate(&hosts, &journal, next);
        poison_neighbours();
        let from = journal.position();
        let all = process_tree(&journal, &leader).into_iter().map(PidFd::new);
        let victims: Vec<_> = all.take(count).collect();
        victims.iter().for_each(|process| process.signal(Signal::KILL));
        leader.wait();
        wait_for_move(from, next);
        leader = standby;
    }
    let mut a = leader;

    // Pause all of the leader's processes, and resume them once another candidate leads.
    let b = start_candidate(&hosts, &journal, "b");
    poison_neighbours();
    let from = journal.position();
    let all: Vec<_> = process_tree(&journal, &a).into_iter().map(PidFd::new).collect();
    all.iter().for_each(|process| process.signal(Signal::STOP));
    wait_for_move(from, "b");
    all.iter()
        .filter(|process| process.is_running())
        .for_each(|process| process.signal(Signal::CONT));
    // The front process of `a` has started a new supervisor, which is on standby.
    let pid = a.pid();
    journal.wait(from, "a again", |line| line.pid == pid && line.event == "standby");

    // The leader's host is cut off.
    poison_neighbours();
    let from = journal.position();
    hosts.ip(SWITCH, "link set to-b down");
    wait_for_move(from, "a");
    assert_safe!(hosts.ip("b", "-o address show").lines().all(|line| !line.contains(ADDRESSES[0])));

    for kind in ["new", "kept"] {
        let gap = check_responders(&journal, kind, &["a", "b", "a", "b", "a", "b", "a"]);
        println!("longest gap between responses, {kind} connections: {gap:?}");
        assert!(gap < Duration::from_secs(7), "{gap:?} with leases of 4 s");
    }
    a.request_stop(Signal::TERM);
    a.wait();
    drop(b);
    assert!(check_exclusive(&journal) >= 2 * 7, "{}", journal.tail(80));
}

/// Regression: the store was reachable by another route, so the leader kept an unreachable address.
#[test]
fn host_releases_the_address_while_its_link_is_down() {
    let dir = tempfile::tempdir().unwrap();
    let journal = Arc::new(Journal::default());
    let Some(hosts) = Lan::new(&["a", "b"], &journal, dir.path().join("log")) else { return };
    let _node = start_quorum(&hosts, &journal, dir.path());
    let start = |host: &str| {
        let args = format!(
            "address web {}/24@eth0 --id {host} {TTL} --events-fd 1 --url tenure+unix://{}/n1/node.sock",
            ADDRESSES[0],
            dir.path().display()
        );
        hosts.tenure(host, &args)
    };
    let wait_for = |process: &Process, from: usize, event: &str| {
        let pid = process.pid();
        let description = format!("{event}: {}", process.stderr());
        journal.wait(from, &description, |line| line.pid == pid && line.event == event)
    };
    let a = start("a");
    wait_for(&a, 0, "address_taken");
    let b = start("b");
    wait_for(&b, 0, "standby");
    hosts.ip(SWITCH, "link set to-a down");
    wait_for(&b, 0, "address_taken");
    assert_safe!(!hosts.ip("a", "-o address show").contains(ADDRESSES[0]));
    assert!(wait_for(&a, 0, "refused").text("reason").contains("eth0 has no link"));
    let from = journal.position();
    hosts.ip(SWITCH, "link set to-a up");
    wait_for(&a, from, "standby");
}

/// Regression: the address was looked up by device name, so it stayed for seconds after the next
/// host had taken it.
#[test]
fn address_is_removed_after_its_device_is_renamed() {
    let dir = tempfile::tempdir().unwrap();
    let journal = Arc::new(Journal::default());
    let Some(hosts) = Lan::new(&["a", "b"], &journal, dir.path().join("log")) else { return };
    let _node = start_quorum(&hosts, &journal, dir.path());
    let wait_for_address = |process: &Process| {
        let pid = process.pid();
        journal.wait(0, "a host with the address", |line| {
            line.pid == pid && line.event == "address_taken"
        });
    };
    let mut a = start_candidate(&hosts, &journal, "a");
    wait_for_address(&a);
    let mut rename = Command::new("ip");
    rename.args(["link", "set", "eth0", "name", "lan0"]);
    if !hosts.command_on("a", &rename).status().unwrap().success() {
        return skip_test("this kernel cannot rename a device that is up");
    }
    let b = start_candidate(&hosts, &journal, "b");
    a.request_stop(Signal::TERM);
    wait_for_address(&b);
    let remaining = hosts.ip("a", "-o address show");
    assert_safe!(ADDRESSES.iter().all(|address| !remaining.contains(address)), "{remaining}");
    a.wait();
}

/// Hosts that reach their node through a socket file, whatever happens to their devices.
struct Site {
    _node: Process,
    hosts: Lan,
    journal: Arc<Journal>,
    dir: tempfile::TempDir,
}

impl Site {
    fn new() -> Option<Self> {
        let dir = tempfile::tempdir().unwrap();
        let journal = Arc::new(Journal::default());
        let hosts = Lan::new(&["a", "b"], &journal, dir.path().join("log"))?;
        Some(Self { _node: start_quorum(&hosts, &journal, dir.path()), hosts, journal, dir })
    }

    /// Starts `tenure SUBCOMMAND web ARGS`, and waits for the event.
    fn start(&self, host: &str, subcommand: &str, args: &str, event: &str) -> Process {
        let url = format!("tenure+unix://{}/n1/node.sock", self.dir.path().display());
        let args = format!("{subcommand} web {TTL} --events-fd 1 --url {url} {args}");
        let process = self.hosts.tenure(host, &args);
        self.wait_for(&process, 0, event);
        process
    }

    fn start_address(&self, host: &str, event: &str) -> Process {
        self.start(host, "address", "10.77.0.9/24@eth0", event)
    }

    #[track_caller]
    fn wait_for(&self, process: &Process, from: usize, event: &str) -> Entry {
        let pid = process.pid();
        self.journal.wait(from, event, |line| line.pid == pid && line.event == event)
    }

    /// Kills the supervisor that reported `event`, and waits for the next one to report `next`.
    fn kill_supervisor(&self, process: &Process, event: &str, next: &str) {
        let supervisor = self.wait_for(process, 0, event).number("warden");
        let from = self.journal.position();
        PidFd::new(u32::try_from(supervisor).unwrap()).signal(Signal::KILL);
        self.wait_for(process, from, next);
    }

    fn has(&self, host: &str, address: &str) -> bool {
        self.hosts.ip(host, "-o address show").contains(&format!(" {address}/"))
    }
}

/// Regression: the kernel deletes a subnet's later addresses together with its first.
#[test]
fn own_address_survives_the_removal_and_expiry_of_an_earlier_floating_one() {
    let Some(site) = Site::new() else { return };
    for (host, signal) in [("a", Signal::TERM), ("b", Signal::KILL)] {
        let mut reset = Command::new("sh");
        reset.args(["-c", "echo 0 | tee /proc/sys/net/ipv4/conf/*/promote_secondaries"]);
        assert!(site.hosts.command_on(host, &reset).output().unwrap().status.success());
        site.hosts.ip(host, "-4 address flush dev eth0");
        let holder = site.start_address(host, "child_started");
        site.hosts.ip(host, "address add 10.77.0.20/24 dev eth0");
        let all: Vec<_> = descendants(holder.pid()).into_iter().map(PidFd::new).collect();
        if signal == Signal::KILL {
            all.iter().for_each(|process| process.signal(Signal::STOP));
            all.iter().rev().for_each(|process| process.signal(signal));
        } else {
            holder.request_stop(signal);
        }
        poll_until("the address is gone", || (!site.has(host, ADDRESSES[0])).then_some(()));
        assert!(site.has(host, "10.77.0.20"), "{signal:?}");
    }
}

/// Regression: a standby removed the address when its supervisor died, and took over a permanent one.
#[test]
fn standby_leaves_an_address_that_it_did_not_add() {
    let Some(site) = Site::new() else { return };
    let a = site.start_address("a", "address_taken");
    let mut elected = site.start_address("b", "standby");
    let mut killed = site.start_address("b", "standby");
    site.hosts.ip("b", "address add 10.77.0.9/24 dev eth0");
    let supervisor = site.wait_for(&killed, 0, "standby").number("warden");
    PidFd::new(u32::try_from(supervisor).unwrap()).signal(Signal::KILL);
    poll_until("the next supervisor refuses", || (!killed.is_running()).then_some(()));
    a.request_stop(Signal::TERM);
    assert_eq!(elected.exit_code(), 125);
    assert!(site.hosts.ip("b", "-o address show permanent").contains(" 10.77.0.9/"));
}

/// Regression: it exited when it was elected, and when its supervisor was restarted.
#[test]
fn standby_waits_for_its_missing_device() {
    let Some(site) = Site::new() else { return };
    let a = site.start_address("a", "address_taken");
    let b = site.start_address("b", "standby");
    site.hosts.ip("b", "link delete eth0");
    a.request_stop(Signal::TERM);
    site.kill_supervisor(&b, "refused", "refused");
    site.hosts.ip("b", "link add eth0 up type veth peer name wire");
    site.hosts.ip("b", "link set wire up");
    site.wait_for(&b, 0, "address_taken");
}

/// Regression: the address displaced the service, and nothing said so.
#[test]
fn address_and_service_of_one_name_are_reported_on_a_host_that_has_both() {
    const CLASH: &str = "both a service and an address named web";
    let Some(site) = Site::new() else { return };
    let service = site.start("a", "run", "--forever -- sleep 1000", "child_started");
    drop([site.start_address("b", "standby"), site.start("a", "run", "-- true", "standby")]);
    // All processes share one log.
    assert!(!service.stderr().contains(CLASH), "{}", service.stderr());
    let address = site.start_address("a", "standby");
    poll_until("the report", || address.stderr().contains(CLASH).then_some(()));
}

/// Regression: the backstop, the helper process that cleans up if the supervisor dies, still
/// targeted the process group of a command that had exited. The test puts an unrelated process in
/// that group to simulate ID reuse.
#[test]
fn backstop_spares_the_process_group_of_an_exited_command() {
    let dir = tempfile::tempdir().unwrap();
    let journal = Arc::new(Journal::default());
    let log = dir.path().join("log");
    let Some(hosts) = Lan::new(&["a"], &journal, log.clone()) else { return };
    let _node = start_quorum(&hosts, &journal, dir.path());
    let script = dir.path().join("script");
    let end = dir.path().join("end");
    let text = format!("until test -e {}; do sleep 0.02; done\n", end.display());
    std::fs::write(&script, text).unwrap();
    let args = format!(
        "run web --address {}/24@eth0 --url tenure://10.77.0.1:7400 {TTL} --events-fd 1 \
         --on-exit restart --backoff 60s..60s -- sh {}",
        ADDRESSES[0],
        script.display()
    );
    let front = hosts.tenure("a", &args);
    let front_pid = front.pid();
    let wait_for =
        |event: &str| journal.wait(0, event, |line| line.pid == front_pid && line.event == event);
    let group = i32::try_from(wait_for("child_started").number("child")).unwrap();
    let mut bystander = Command::new("sleep");
    std::os::unix::process::CommandExt::process_group(&mut bystander, group).arg("1000");
    let mut bystander = Process::start("stranger", bystander, &log, &journal);
    std::fs::write(&end, "").unwrap();
    let supervisor = u32::try_from(wait_for("restarts").number("warden")).unwrap();
    let is_backstop = |pid: &u32| {
        let args = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        String::from_utf8_lossy(&args).contains("__guard")
    };
    let backstop = PidFd::new(descendants(front_pid).into_iter().find(is_backstop).unwrap());
    // Otherwise the front process would kill the backstop before it acts.
    front.signal(Signal::STOP);
    PidFd::new(supervisor).signal(Signal::KILL);
    backstop.wait_for_exit();
    assert!(bystander.is_running());
}

/// Shows why the address needs a lifetime: a permanent one stays if its process dies before
/// removing it.
#[test]
fn keepalived_leaves_the_address_on_both_hosts() {
    if Command::new("keepalived").arg("--version").output().is_err() {
        return skip_test("keepalived is not installed");
    }
    let dir = tempfile::tempdir().unwrap();
    let journal = Arc::new(Journal::default());
    let Some(hosts) = Lan::new(&["a", "b"], &journal, dir.path().join("log")) else { return };
    let keepalived = |host: &str, priority: u32| {
        let config = dir.path().join(host);
        let text = format!(
            "vrrp_instance web {{ state BACKUP\n version 3\n interface eth0\n virtual_router_id 7\n advert_int 0.2\n \
             priority {priority}\n virtual_ipaddress {{ {}/24 }} }}",
            ADDRESSES[0]
        );
        std::fs::write(&config, text).unwrap();
        let mut command = Command::new("keepalived");
        command.args(["--dont-fork", "--vrrp", "--log-console", "--use-file"]).arg(&config);
        for kind in ["pid", "vrrp_pid"] {
            command.arg(format!("--{kind}")).arg(config.with_extension(kind));
        }
        hosts.start(host, &command)
    };
    let _watch = hosts.monitor_addresses();
    let has_address = |host: &str| hosts.ip(host, "-o address show").contains(ADDRESSES[0]);
    let wait_for_address = |host: &str| {
        journal.wait_until(&format!("the address at {host}"), |_| has_address(host).then_some(()));
    };
    let a = keepalived("a", 200);
    wait_for_address("a");
    let _b = keepalived("b", 100);
    // Stop them all first, so that none removes the address when it sees another one die.
    let all: Vec<_> = descendants(a.pid()).into_iter().map(PidFd::new).collect();
    for signal in [Signal::STOP, Signal::KILL] {
        all.iter().for_each(|process| process.signal(signal));
    }
    wait_for_address("b");
    assert!(has_address("a"), "keepalived now removes the address: update docs/address.md");
}

#[test]
fn invalid_address_config_is_rejected_before_campaigning() {
    let url = "--url tenure://127.0.0.1:1";
    let refused = |args: &str| tenure(args).run().expect(125);
    let short_ttl_args =
        format!("address web 10.77.0.9/24@eth0 {url} --ttl 2s --stop-timeout 200ms");
    refused(&short_ttl_args).assert_error(&["too short for --address", "--ttl 3.5s"]);
    let local = "address web 10.77.0.9/24@eth0 --url file:///tmp/nobody";
    refused(local).assert_error(&["each host would have the address"]);
    refused(&format!("address web 10.77.0.9 {url}")).assert_error(&["has no network device"]);
    refused(&format!("run web --slots 2 --address 10.77.0.9/24@eth0 {url}"))
        .assert_error(&["cannot be used with"]);

    let journal = Arc::new(Journal::default());
    let dir = tempfile::tempdir().unwrap();
    let Some(hosts) = Lan::new(&["a"], &journal, dir.path().join("log")) else { return };
    let stderr_of = |args: &str| {
        let mut process = hosts.tenure("a", &format!("address web {args} {url}"));
        assert_eq!(process.exit_code(), 125);
        process.stderr()
    };
    let missing = stderr_of("10.77.0.9/24@eth9");
    assert!(missing.contains("device eth9 not found"), "{missing}");
    // The host's own permanent address stands in for one left by keepalived or static
    // configuration.
    let already_assigned = stderr_of("10.77.0.11/24@eth0");
    assert!(already_assigned.contains("already has 10.77.0.11"), "{already_assigned}");
}
