//! Messages that advise giving up data, recovering, forgetting or evicting. Each test provokes the
//! message, does what it says, and checks that no acknowledged write is lost and no token falls.
//!
//! | situation | advice | test |
//! |---|---|---|
//! | damaged log; identity missing or unreadable | move aside and restart | `unusable_directory` |
//! | removed node; founder that is not listed | move aside, `--join` | `removed_node` |
//! | cluster founded by mistake; `--founders-missing` beside a quorum | move aside, `--join`; drop the flag | `mistaken_founder` |
//! | diverged log; `recover` beside the reverted nodes | keep it, stop all, `recover` | `diverged_node`, `forgotten_member` |
//! | no quorum; wiped majority | `recover` | `wiped_majority` |
//! | another survivor knows more, also in `--founders-missing`; replaced cluster | `recover` there; move aside, `--join` | `stale_survivor` |
//! | a handover times out | `evict` | `frozen_leader` |
//! | a slot of another kind blocks a job | `forget` | `blocked_job` |
//!
//! `recovery.rs` follows the advice for an interrupted recovery and for moved nodes. A voter that
//! has lost part of its log gets the same advice as one with a damaged log (`REJOIN_ADVICE`).

use std::{fs, os::unix::fs::FileExt, path::Path, process::Command};

use rustix::process::Signal;
use tenure_test_support::assert_safe;

use super::data_dirs::{log_file, run_failing_node};
use crate::support::{
    Cluster, DEMO,
    cluster::ClusterSpec,
    command::{CliOutput, tenure},
    journal::Entry,
};

/// Evidence of acknowledged changes: a setting, a finished slot and a token.
struct Acknowledged(u64);

impl Acknowledged {
    const JOB: &str = "run report --once-per v1 --ttl 5s -- echo ran";

    fn write(cluster: &Cluster) -> Self {
        cluster.tenure("config set key value").ok();
        assert_eq!(cluster.tenure(Self::JOB).ok().out, "ran\n");
        Self(next_token(cluster))
    }

    #[track_caller]
    fn assert_kept(&self, cluster: &Cluster) {
        cluster.wait_until_whole();
        let token = next_token(cluster);
        assert_safe!(token > self.0, "token {token} after {}", self.0);
        cluster.tenure("config get key").run().assert_value("value");
        cluster.tenure(Self::JOB).run().assert_not_run().expect(0);
    }
}

fn next_token(cluster: &Cluster) -> u64 {
    cluster
        .tenure("lock counter --ttl 5s -- printenv TENURE_TOKEN")
        .ok()
        .out
        .trim()
        .parse()
        .unwrap()
}

fn three_nodes() -> Cluster {
    let cluster = ClusterSpec::new(3).without_candidates().start();
    cluster.wait_until_whole();
    cluster
}

#[track_caller]
fn assert_start_fails(cluster: &Cluster, name: &str, code: i32, fragments: &[&str]) {
    run_failing_node(cluster, name, |_| {}).expect(code).assert_error(fragments);
}

fn found_alone(cluster: &Cluster, name: &str) -> CliOutput {
    run_failing_node(cluster, name, |args| args.push(String::from("--founders-missing")))
}

fn recover(cluster: &Cluster, name: &str) -> CliOutput {
    tenure("cluster recover --longest-lease 100ms --yes --data-dir")
        .arg(cluster.data_dir(name))
        .run()
}

fn join(cluster: &mut Cluster, name: &str) {
    cluster.add_node(name);
    cluster.start_node(name);
}

/// Makes sure that every running node has applied the writes so far.
fn settle(cluster: &Cluster) {
    for name in cluster.live() {
        cluster.tenure_at(&name, "config set settled yes").ok();
    }
}

/// Damages a data directory, given its log file.
type Damage = fn(&Path);

#[test]
fn unusable_directory() {
    let mut cluster = three_nodes();
    let acknowledged = Acknowledged::write(&cluster);
    let damages: [(&str, Damage); 3] = [
        ("is damaged", |log| {
            fs::File::options().write(true).open(log).unwrap().write_all_at(b"damage", 30).unwrap();
        }),
        ("is gone", |log| fs::remove_file(log.with_file_name("identity.json")).unwrap()),
        ("cannot be parsed", |log| {
            fs::write(log.with_file_name("identity.json"), "{}").unwrap();
        }),
    ];
    for (name, (problem, damage)) in cluster.names().iter().zip(damages) {
        cluster.kill(name);
        damage(&log_file(&cluster, name));
        assert_start_fails(&cluster, name, 125, &[problem, "aside and start it again"]);
        cluster.move_aside(name);
        cluster.start_node(name);
        acknowledged.assert_kept(&cluster);
    }
}

#[test]
fn removed_node() {
    let mut cluster = three_nodes();
    let acknowledged = Acknowledged::write(&cluster);
    cluster.kill("n3");
    cluster.tenure("cluster remove n3 --yes").ok();
    assert_start_fails(&cluster, "n3", 7, &["was removed", "aside", "--join"]);
    cluster.move_aside("n3");
    // Its peer list does not undo the removal, and trying it does not spoil the directory.
    cluster.start_node("n3");
    cluster.wait_for_log("n3", "replace --peers with --join");
    cluster.wait_for_log("n3", "Give `tenure node` its own address as --listen");
    cluster.kill("n3");
    join(&mut cluster, "n3");
    acknowledged.assert_kept(&cluster);
}

#[test]
fn mistaken_founder() {
    let mut cluster = three_nodes();
    cluster.kill("n3");
    let acknowledged = Acknowledged::write(&cluster);
    cluster.move_aside("n3");
    found_alone(&cluster, "n3").expect(4).assert_error(&["without --founders-missing"]);
    cluster.start_node("n3");
    acknowledged.assert_kept(&cluster);

    cluster.kill("n3");
    cluster.move_aside("n3");
    let alone =
        run_failing_node(&cluster, "n3", |args| args.retain(|arg| !arg.starts_with("--peers")));
    alone.expect(7).assert_error(&["aside", "tenure node --id n3 --listen", "--join"]);
    cluster.move_aside("n3");
    join(&mut cluster, "n3");
    acknowledged.assert_kept(&cluster);
}

/// Only n1 and n2 have the last changes. Then n2's disk is reverted, and it forms a quorum with n3.
#[test]
fn diverged_node() {
    let mut cluster = three_nodes();
    cluster.move_raft_leader("n3");
    let dir = cluster.data_dir("n2");
    let snapshot = cluster.path().join("snapshot");
    cluster.kill("n2");
    assert!(Command::new("cp").arg("-a").arg(&dir).arg(&snapshot).status().unwrap().success());
    cluster.start_node("n2");
    cluster.kill("n3");
    let acknowledged = Acknowledged::write(&cluster);
    settle(&cluster);

    cluster.kill_all(&cluster.live());
    cluster.move_aside("n2");
    fs::rename(&snapshot, &dir).unwrap();
    let fork_pos = cluster.journal.position();
    cluster.start_node("n2");
    cluster.start_node("n3");
    settle(&cluster);
    // With a higher term, n1 would win an election, and the other two would exit instead.
    let max_term = |lines: &[Entry]| {
        lines.iter().filter(|line| line.event == "role").map(|line| line.number("term")).max()
    };
    let lost_term = max_term(&cluster.journal.lines()[..fork_pos]);
    while max_term(&cluster.journal.lines()[fork_pos..]) < lost_term {
        cluster.move_raft_leader(if cluster.raft_leader() == "n2" { "n3" } else { "n2" });
    }
    assert_start_fails(&cluster, "n1", 7, &["Keep this data directory", "tenure cluster recover"]);
    recover(&cluster, "n1").expect(4).assert_error(&["stop all other nodes"]);

    cluster.kill_all(&cluster.live());
    let advice = recover(&cluster, "n1").expect(0).err;
    assert!(advice.contains("aside, and start them with --join"), "{advice}");
    assert!(advice.contains("its own address as --listen"), "{advice}");
    assert!(advice.contains("`tenure run --peers` line, only add --join"), "{advice}");
    cluster.start_node("n1");
    for name in ["n2", "n3"] {
        cluster.move_aside(name);
        join(&mut cluster, name);
    }
    acknowledged.assert_kept(&cluster);
}

/// Regression: the reverted quorum ignored n1, which then looked like the broken node.
#[test]
fn forgotten_member() {
    let mut cluster = three_nodes();
    cluster.kill_all(&cluster.live());
    let snapshots = ["n2", "n3"].map(|name| {
        let snapshot = cluster.move_aside(name);
        let copy = Command::new("cp").arg("-a").arg(&snapshot).arg(cluster.data_dir(name)).status();
        assert!(copy.unwrap().success());
        cluster.start_node(name);
        (name, snapshot)
    });
    cluster.move_aside("n1");
    cluster.start_node("n1");
    cluster.wait_until_whole();
    let acknowledged = Acknowledged::write(&cluster);
    settle(&cluster);

    cluster.kill_all(&cluster.live());
    for (name, snapshot) in snapshots {
        cluster.move_aside(name);
        fs::rename(snapshot, cluster.data_dir(name)).unwrap();
        cluster.start_node(name);
    }
    cluster.raft_leader();
    assert_start_fails(&cluster, "n1", 7, &["Keep this data directory"]);
    cluster.kill_all(&cluster.live());
    recover(&cluster, "n1").expect(0);
    cluster.start_node("n1");
    acknowledged.assert_kept(&cluster);
}

#[test]
fn wiped_majority() {
    let mut cluster = three_nodes();
    let acknowledged = Acknowledged::write(&cluster);
    settle(&cluster);
    let wiped = [String::from("n2"), String::from("n3")];
    cluster.kill_all(&wiped);
    for name in &wiped {
        cluster.move_aside(name);
        cluster.start_node(name);
        cluster.wait_for_log(name, "run `tenure cluster recover` there");
    }
    let read = cluster.tenure_at("n1", "leader demo --wait 1s").run();
    read.expect(3).assert_error(&["tenure cluster recover"]);

    // The waiting nodes do not count as a quorum.
    cluster.kill("n1");
    recover(&cluster, "n1").expect(0);
    cluster.start_node("n1");
    for name in &wiped {
        let (code, stderr) = cluster.wait_for_exit(name);
        assert!(code == 7 && stderr.contains("now runs as cluster"), "{stderr}");
    }
    for name in &wiped {
        join(&mut cluster, name);
    }
    acknowledged.assert_kept(&cluster);
}

#[test]
fn stale_survivor() {
    let mut cluster = ClusterSpec::new(5).without_candidates().start();
    cluster.wait_until_whole();
    cluster.kill("n2");
    let acknowledged = Acknowledged::write(&cluster);
    settle(&cluster);
    cluster.kill_all(&cluster.live());
    cluster.start_node("n1");
    cluster.move_aside("n3");
    found_alone(&cluster, "n3").expect(4).assert_error(&["recover` on the machine of n1"]);
    recover(&cluster, "n2").expect(4).assert_error(&["stop n1, and run this command there"]);

    cluster.kill("n1");
    recover(&cluster, "n1").expect(0);
    cluster.start_node("n1");
    assert_start_fails(&cluster, "n2", 7, &["now runs as cluster", "aside", "--join"]);
    recover(&cluster, "n2").expect(4).assert_error(&[
        "the cluster was already recovered",
        "aside",
        "--join",
    ]);
    cluster.move_aside("n2");
    join(&mut cluster, "n2");
    acknowledged.assert_kept(&cluster);
}

#[test]
fn frozen_leader() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    let acknowledged = Acknowledged::write(&cluster);
    let leader = cluster.candidate("c1", &cluster.names(), "--ttl 1m");
    let token = leader.wait_for("elected").number("token");
    let standby = cluster.candidate("c2", &cluster.names(), "");
    cluster.wait_for_candidate("c2");
    leader.process.signal(Signal::STOP);
    let transfer = cluster.tenure(&format!("transfer {DEMO} --to c2 --timeout 1s")).run();
    transfer.assert_error(&["tenure evict"]);
    let evict = cluster.tenure(&format!("evict {DEMO} --yes --timeout 1s")).run();
    evict.assert_error(&["the eviction remains in effect"]);
    leader.process.signal(Signal::CONT);
    assert_safe!(standby.wait_for("elected").number("token") > token);
    acknowledged.assert_kept(&cluster);
}

#[test]
fn blocked_job() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    let acknowledged = Acknowledged::write(&cluster);
    let run =
        |flags: &str| cluster.tenure(&format!("run job {flags} -- printenv TENURE_TOKEN")).run();
    let token = |output: CliOutput| output.expect(0).out.trim().parse::<u64>().unwrap();
    let before = token(run("--once-per v1"));
    let blocked = run("--once-per 1d --again");
    assert!(blocked.err.contains("run tenure forget"), "{blocked:?}");
    cluster.tenure("forget job --yes").ok();
    assert_safe!(token(run("--once-per 1d --again")) > before);
    acknowledged.assert_kept(&cluster);
}
