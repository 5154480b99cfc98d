//! An address that follows the leader, between hosts of their own.

use std::{collections::BTreeMap, path::Path, process::Command, sync::Arc, time::Duration};

use rustix::process::Signal;
use tenure_testkit::assert_safe;

use crate::support::{
    cannot,
    journal::{Journal, Line},
    lan::{Hosts, SWITCH},
    process::{Other, Process, children},
    tenure,
};

const ADDRESSES: [&str; 2] = ["10.77.0.9", "fd77::9"];
const TTL: &str = "--ttl 4s --stop-timeout 200ms --kill-margin 200ms";
/// The host that has the address answers there.
const PORT: &str = "7777";

/// Starts the one node of a quorum, where all hosts reach it.
fn quorum(hosts: &Hosts, journal: &Journal, dir: &Path) -> Process {
    let data = dir.join("n1");
    let node = format!(
        "node --id n1 --data-dir {} --peers n1=10.77.0.1:7400 --insecure-listen --json",
        data.display()
    );
    let node = hosts.tenure(SWITCH, &node);
    journal.wait(0, "a quorum", |line| line.event == "quorum_leader");
    node
}

/// Starts a candidate on a host, and waits until the store knows it.
fn candidate(hosts: &Hosts, journal: &Journal, host: &str) -> Process {
    let words = format!(
        "address web {}/24@eth0 {}/64@eth0 --id {host} --url tenure://10.77.0.1:7400 {TTL} \
         --events-fd 1",
        ADDRESSES[0], ADDRESSES[1]
    );
    let process = hosts.tenure(host, &words);
    let run = process.pid();
    journal.wait(0, &format!("a place for {host}: {}", process.stderr()), |line| {
        line.run == run && ["standby", "elected"].contains(&line.event.as_str())
    });
    process
}

/// All processes of a candidate, the one that the test started first.
fn family(journal: &Journal, process: &Process) -> Vec<u32> {
    let run = process.pid();
    let found = |line: &&Line| line.run == run && line.event == "child_started";
    let child = journal.lines().iter().rev().find(found).map(|line| line.number("child")).unwrap();
    let all = descendants(run);
    assert!(all.contains(&u32::try_from(child).unwrap()) && all.len() >= 4, "{all:?}");
    all
}

/// A process and all below it.
fn descendants(first: u32) -> Vec<u32> {
    let mut all = vec![first];
    let mut next = 0;
    while let Some(&pid) = all.get(next) {
        all.extend(children(pid));
        next += 1;
    }
    all
}

/// Where the kernel says that each address is, change after change; nobody else may have it then.
fn judge(journal: &Journal) -> usize {
    let mut holders = BTreeMap::new();
    let mut moves = 0;
    for line in journal.lines().iter().filter(|line| line.node == "kernel") {
        let text = line.text("text");
        let Some((namespace, rest)) = text.split_once(']') else { continue };
        let Some(address) = ADDRESSES.iter().find(|it| rest.contains(&format!(" {it}/"))) else {
            continue;
        };
        if rest.starts_with("Deleted") {
            assert_eq!(holders.remove(address).as_deref(), Some(namespace), "{text}");
        } else if let Some(holder) = holders.insert(*address, namespace.to_owned()) {
            assert_safe!(holder == namespace, "two hosts have it: {}", journal.tail(60));
        } else {
            moves += 1;
        }
    }
    moves
}

/// Starts what answers at the address, or asks there.
fn who(hosts: &Hosts, host: &str, words: &[&str]) -> Process {
    let mut command = Command::new("python3");
    command.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/clients/who.py")).args(words);
    hosts.start(host, &command)
}

/// Clients that ask all the time hear one host, then the next one, and never the first one again:
/// each change is one of the address. Gives the longest time without an answer.
fn one_at_a_time(journal: &Journal, kind: &str, moves: &[&str]) -> Duration {
    let lines = journal.lines();
    let answers = lines.iter().filter(|line| line.event == "answer" && line.text("kind") == kind);
    let mut answers: Vec<_> = answers.collect();
    answers.sort_by_key(|line| line.number("asked_ns"));
    let mut hosts: Vec<_> = answers.iter().map(|line| line.text("host")).collect();
    hosts.dedup();
    assert_eq!(hosts, moves, "who answered, over {kind} connections");
    let gaps = answers.windows(2).map(|pair| pair[1].mono_ns - pair[0].mono_ns);
    Duration::from_nanos(gaps.max().unwrap_or_default())
}

#[test]
fn no_two_hosts_ever_have_the_address_whatever_becomes_of_the_leader() {
    let dir = tempfile::tempdir().unwrap();
    let journal = Arc::new(Journal::default());
    let Some(hosts) = Hosts::make(&["a", "b", "clients"], &journal, dir.path().join("log")) else {
        return;
    };
    let _node = quorum(&hosts, &journal, dir.path());
    let _watch = hosts.watch();
    let mac = |host: &str| {
        let link = hosts.ip(host, "-o link show eth0");
        link.split_whitespace().skip_while(|it| *it != "link/ether").nth(1).unwrap().to_owned()
    };
    // Neighbours that know the address somewhere else learn where it is, and do not ask.
    let nowhere = || {
        for address in ADDRESSES {
            let other = "lladdr 02:00:00:00:00:77 dev br0 nud stale";
            hosts.ip(SWITCH, &format!("neigh replace {address} {other}"));
        }
    };
    let moves_to = |from: usize, host: &str| {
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

    let _answering = ["a", "b"].map(|host| who(&hosts, host, &["answer", PORT, host]));
    let _asking = ["new", "kept"].map(|kind| {
        let address = ADDRESSES[usize::from(kind == "kept")];
        who(&hosts, "clients", &["ask", address, PORT, kind])
    });

    nowhere();
    let mut a = candidate(&hosts, &journal, "a");
    moves_to(0, "a");
    let b = candidate(&hosts, &journal, "b");

    // Asked to stop: the next one has it at once.
    nowhere();
    let from = journal.mark();
    a.ask_to_stop(Signal::TERM);
    moves_to(from, "b");
    a.wait();

    // One of the leader's processes dies, or two, or all at once, and nobody is left to remove it.
    let mut leader = b;
    for (count, next) in [(1, "a"), (2, "b"), (usize::MAX, "a")] {
        let waits = candidate(&hosts, &journal, next);
        nowhere();
        let from = journal.mark();
        let all = family(&journal, &leader).into_iter().map(Other::new);
        let some: Vec<_> = all.take(count).collect();
        some.iter().for_each(|process| process.signal(Signal::KILL));
        leader.wait();
        moves_to(from, next);
        leader = waits;
    }
    let mut a = leader;

    // The leader's processes are all stopped, and go on when another candidate leads.
    let b = candidate(&hosts, &journal, "b");
    nowhere();
    let from = journal.mark();
    let all: Vec<_> = family(&journal, &a).into_iter().map(Other::new).collect();
    all.iter().for_each(|process| process.signal(Signal::STOP));
    moves_to(from, "b");
    all.iter().filter(|process| process.runs()).for_each(|process| process.signal(Signal::CONT));
    // The front of `a` has started another supervisor, which waits.
    let run = a.pid();
    journal.wait(from, "a again", |line| line.run == run && line.event == "standby");

    // The leader's host is cut off.
    nowhere();
    let from = journal.mark();
    hosts.ip(SWITCH, "link set to-b down");
    moves_to(from, "a");
    assert!(hosts.ip("b", "-o address show").lines().all(|line| !line.contains(ADDRESSES[0])));

    for kind in ["new", "kept"] {
        let gap = one_at_a_time(&journal, kind, &["a", "b", "a", "b", "a", "b", "a"]);
        println!("longest time without an answer, {kind} connections: {gap:?}");
        assert!(gap < Duration::from_secs(7), "{gap:?} with leases of 4 s");
    }
    a.ask_to_stop(Signal::TERM);
    a.wait();
    drop(b);
    assert!(judge(&journal) >= 2 * 7, "{}", journal.tail(80));
}

/// The store was reached another way, so the leader went on with an address that nobody found.
#[test]
fn a_host_without_a_link_gives_the_address_away_and_waits_for_its_cable() {
    let dir = tempfile::tempdir().unwrap();
    let journal = Arc::new(Journal::default());
    let Some(hosts) = Hosts::make(&["a", "b"], &journal, dir.path().join("log")) else { return };
    let _node = quorum(&hosts, &journal, dir.path());
    let start = |host: &str| {
        let words = format!(
            "address web {}/24@eth0 --id {host} {TTL} --events-fd 1 --url tenure+unix://{}/n1/node.sock",
            ADDRESSES[0],
            dir.path().display()
        );
        hosts.tenure(host, &words)
    };
    let says = |process: &Process, from: usize, event: &str| {
        let (run, what) = (process.pid(), format!("{event}: {}", process.stderr()));
        journal.wait(from, &what, |line| line.run == run && line.event == event)
    };
    let a = start("a");
    says(&a, 0, "address_taken");
    let b = start("b");
    says(&b, 0, "standby");
    hosts.ip(SWITCH, "link set to-a down");
    says(&b, 0, "address_taken");
    assert!(says(&a, 0, "refused").text("reason").contains("eth0 has no link"));
    assert!(!hosts.ip("a", "-o address show").contains(ADDRESSES[0]));
    let from = journal.mark();
    hosts.ip(SWITCH, "link set to-a up");
    says(&a, from, "standby");
}

/// Regression: the address was looked for by the name of its device, and stayed for seconds beside
/// the next host's.
#[test]
fn an_address_goes_also_when_its_device_has_another_name_by_now() {
    let dir = tempfile::tempdir().unwrap();
    let journal = Arc::new(Journal::default());
    let Some(hosts) = Hosts::make(&["a", "b"], &journal, dir.path().join("log")) else { return };
    let _node = quorum(&hosts, &journal, dir.path());
    let has_it = |process: &Process| {
        let run = process.pid();
        journal.wait(0, "a host with the address", |line| {
            line.run == run && line.event == "address_taken"
        });
    };
    let mut a = candidate(&hosts, &journal, "a");
    has_it(&a);
    let mut rename = Command::new("ip");
    rename.args(["link", "set", "eth0", "name", "lan0"]);
    if !hosts.on("a", &rename).status().unwrap().success() {
        return cannot("this kernel gives no other name to a device that is up");
    }
    let b = candidate(&hosts, &journal, "b");
    a.ask_to_stop(Signal::TERM);
    has_it(&b);
    let left = hosts.ip("a", "-o address show");
    assert!(ADDRESSES.iter().all(|address| !left.contains(address)), "{left}");
    a.wait();
}

/// The backstop went on naming the group of a command that had ended. Here a stranger is in that
/// group, as if its number had been given away.
#[test]
fn no_stranger_dies_for_the_number_of_a_command_that_has_ended() {
    let dir = tempfile::tempdir().unwrap();
    let (journal, log) = (Arc::new(Journal::default()), dir.path().join("log"));
    let Some(hosts) = Hosts::make(&["a"], &journal, log.clone()) else { return };
    let _node = quorum(&hosts, &journal, dir.path());
    let (script, end) = (dir.path().join("script"), dir.path().join("end"));
    let text = format!("until test -e {}; do sleep 0.02; done\n", end.display());
    std::fs::write(&script, text).unwrap();
    let words = format!(
        "run web --address {}/24@eth0 --url tenure://10.77.0.1:7400 {TTL} --events-fd 1 \
         --on-exit restart --backoff 60s..60s -- sh {}",
        ADDRESSES[0],
        script.display()
    );
    let front = hosts.tenure("a", &words);
    let run = front.pid();
    let says = |event: &str| journal.wait(0, event, |line| line.run == run && line.event == event);
    let group = i32::try_from(says("child_started").number("child")).unwrap();
    let mut stranger = Command::new("sleep");
    std::os::unix::process::CommandExt::process_group(&mut stranger, group).arg("1000");
    let mut stranger = Process::start("stranger", stranger, &log, &journal);
    std::fs::write(&end, "").unwrap();
    let supervisor = u32::try_from(says("restarts").number("warden")).unwrap();
    let is_backstop = |pid: &u32| {
        let words = std::fs::read(format!("/proc/{pid}/cmdline")).unwrap_or_default();
        String::from_utf8_lossy(&words).contains("__guard")
    };
    let backstop = Other::new(descendants(run).into_iter().find(is_backstop).unwrap());
    // The front would end the backstop before that has acted.
    front.signal(Signal::STOP);
    Other::new(supervisor).signal(Signal::KILL);
    backstop.ends();
    assert!(stranger.is_running());
}

/// Why an address needs an end: a process that sets one for good must live to take it away.
#[test]
fn keepalived_leaves_the_address_on_both_hosts() {
    if Command::new("keepalived").arg("--version").output().is_err() {
        return cannot("keepalived is not installed");
    }
    let dir = tempfile::tempdir().unwrap();
    let journal = Arc::new(Journal::default());
    let Some(hosts) = Hosts::make(&["a", "b"], &journal, dir.path().join("log")) else { return };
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
    let _watch = hosts.watch();
    let has = |host: &str| hosts.ip(host, "-o address show").contains(ADDRESSES[0]);
    let until = |host: &str| {
        journal.wait_until(&format!("the address at {host}"), |_| has(host).then_some(()));
    };
    let a = keepalived("a", 200);
    until("a");
    let _b = keepalived("b", 100);
    // None of them has time to take the address away when it hears that another one is dead.
    let all: Vec<_> = descendants(a.pid()).into_iter().map(Other::new).collect();
    for signal in [Signal::STOP, Signal::KILL] {
        all.iter().for_each(|process| process.signal(signal));
    }
    until("b");
    assert!(has("a"), "keepalived has learnt it: docs/address.md says otherwise");
}

#[test]
fn what_cannot_work_is_said_before_anybody_contends() {
    let url = "--url tenure://127.0.0.1:1";
    let refused = |words: &str| tenure(words).run().expect(125);
    let short = format!("address web 10.77.0.9/24@eth0 {url} --ttl 2s --stop-timeout 200ms");
    refused(&short).explains(&["too short for --address", "--ttl 3.5s"]);
    let local = "address web 10.77.0.9/24@eth0 --url file:///tmp/nobody";
    refused(local).explains(&["each host would have the address"]);
    refused(&format!("address web 10.77.0.9 {url}")).explains(&["names no network device"]);
    refused(&format!("run web --slots 2 --address 10.77.0.9/24@eth0 {url}"))
        .explains(&["cannot be used with"]);

    let journal = Arc::new(Journal::default());
    let dir = tempfile::tempdir().unwrap();
    let Some(hosts) = Hosts::make(&["a"], &journal, dir.path().join("log")) else { return };
    let said = |words: &str| {
        let mut process = hosts.tenure("a", &format!("address web {words} {url}"));
        assert_eq!(process.exit_code(), 125);
        process.stderr()
    };
    let missing = said("10.77.0.9/24@eth9");
    assert!(missing.contains("no network device eth9"), "{missing}");
    // The host's own, permanent address: like one that keepalived or a configuration left there.
    let fixed = said("10.77.0.11/24@eth0");
    assert!(fixed.contains("has 10.77.0.11 already"), "{fixed}");
}
