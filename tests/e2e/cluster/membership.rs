//! Membership changes while elections are running.

use rustix::process::Signal;
use tenure_testkit::assert_safe;

use crate::support::{Cluster, DEMO, FailoverTimes, cluster::ClusterSpec};

/// Asserts that since journal position `journal_pos` the leader did not change and no node saw the
/// election as vacant.
fn assert_leadership_undisturbed(cluster: &Cluster, journal_pos: usize) {
    let lines = cluster.journal.lines();
    let disruption = lines[journal_pos..].iter().find(|line| {
        line.is("lost", DEMO) || line.is("elected", DEMO) || line.text("view") == "vacant"
    });
    assert!(disruption.is_none(), "{disruption:?}");
}

fn remove(cluster: &Cluster, name: &str) {
    cluster.tenure(&format!("cluster remove {name} --yes")).ok();
}

/// Asserts that a removed node exits by itself and reports the reason.
fn assert_exits_as_removed(cluster: &mut Cluster, name: &str) {
    let (code, stderr) = cluster.wait_for_exit(name);
    assert_eq!(code, 7, "{stderr}");
    let message = &stderr[stderr.rfind("{\"").unwrap_or(0)..];
    let directory = cluster.data_dir(name).display().to_string();
    assert_eq!(stderr.matches("removed from the cluster").count(), 1, "{stderr}");
    for word in [name, "removed from the cluster", "--join", &directory] {
        assert!(message.contains(word), "{word:?} is not in {message:?}");
    }
    assert!(!cluster.members().contains_key(name));
}

#[test]
fn nodes_join_as_learners_and_become_voters() {
    let mut cluster = ClusterSpec::new(3).start();
    let leader = cluster.leader();
    let journal_pos = cluster.journal.position();
    for name in ["n4", "n5", "n6"] {
        cluster.add_node(name);
        cluster.start_node(name);
        assert_eq!(cluster.leader(), leader, "the new node shows the leader");
    }
    let joined = cluster
        .journal
        .wait(journal_pos, "first role of n4", |line| line.node == "n4" && line.event == "role");
    assert_eq!(joined.text("role"), "learner", "no vote before it has caught up");
    cluster.wait_for_role("n4", "voter");
    cluster.wait_for_role("n5", "voter");
    // Five voters are enough, so the sixth node is a relay (`member` in JSON).
    assert_eq!(cluster.members()["n6"], "member");
    assert_leadership_undisturbed(&cluster, journal_pos);
    cluster.assert_all_report(&leader);
    // The new voters count towards the quorum, and the new candidate can be elected.
    let dead: Vec<_> = ["n1", "n2", "n3"].iter().map(|name| (*name).to_owned()).collect();
    let (last, dead) = dead.split_last().unwrap();
    cluster.kill_all(dead);
    cluster.wait_for_candidate("n6");
    let token = cluster.move_leader("n6");
    cluster.assert_all_report(&crate::support::Leader { id: String::from("n6"), token });
    cluster.kill(last);
    cluster.wait_for_view("unknown");
}

#[test]
fn relay_replaces_removed_voter() {
    let mut cluster = ClusterSpec::new(3).with_args("--voters=3").start();
    cluster.add_node("n4");
    cluster.start_node("n4");
    let leader = cluster.leader();
    assert_eq!(cluster.members()["n4"], "member");
    let voter = cluster.other_live_node(&[&leader.id, &cluster.raft_leader(), "n4"]);
    let journal_pos = cluster.journal.position();
    remove(&cluster, &voter);
    assert_exits_as_removed(&mut cluster, &voter);
    cluster.wait_for_role("n4", "voter");
    assert_leadership_undisturbed(&cluster, journal_pos);
    cluster.assert_all_report(&leader);
}

#[test]
fn node_of_election_leader_can_be_removed() {
    let mut cluster = ClusterSpec::new(5).start();
    let leader = cluster.leader();
    let other = cluster.other_live_node(&[&leader.id]);
    cluster.move_raft_leader(&other);
    cluster.mark_removed(&leader.id);
    remove(&cluster, &leader.id);
    assert_exits_as_removed(&mut cluster, &leader.id);
    let next = cluster.leader_after(leader.token);
    assert_ne!(next.id, leader.id);
    let lost = cluster.journal.wait(0, "lost event of the removed leader", |line| {
        line.is("lost", DEMO) && line.number("token") == leader.token
    });
    // The removed leader can no longer resign, but its process exits, which is proof of death.
    let elected_at = cluster.elected(next.token).mono_ns;
    FailoverTimes::assert_before_expiry(cluster.ttl(), lost.mono_ns, elected_at);
    cluster.assert_all_report(&next);
    assert_eq!(cluster.members().len(), 4);
}

#[test]
fn quorum_leader_can_be_removed() {
    let mut cluster = ClusterSpec::new(5).start();
    let leader = cluster.leader();
    let quorum_leader = cluster.other_live_node(&[&leader.id]);
    cluster.move_raft_leader(&quorum_leader);
    let journal_pos = cluster.journal.position();
    cluster.mark_removed(&quorum_leader);
    remove(&cluster, &quorum_leader);
    assert_exits_as_removed(&mut cluster, &quorum_leader);
    assert_ne!(cluster.raft_leader(), quorum_leader);
    assert_leadership_undisturbed(&cluster, journal_pos);
    cluster.assert_all_report(&leader);
}

#[test]
fn a_cluster_shrinks_to_one_and_grows_again() {
    let mut cluster = ClusterSpec::new(3).start();
    let mut token = cluster.leader().token;
    for name in ["n1", "n2"] {
        let before = cluster.leader();
        cluster.mark_removed(name);
        remove(&cluster, name);
        assert_exits_as_removed(&mut cluster, name);
        let leader =
            if before.id == name { cluster.leader_after(before.token) } else { cluster.leader() };
        assert_safe!(leader.token >= token);
        token = leader.token;
        cluster.assert_all_report(&leader);
    }
    let last = cluster.tenure("cluster remove n3 --yes").run().expect(4);
    last.assert_error(&["n3", "last"]);
    for name in ["n4", "n5"] {
        cluster.add_node(name);
        cluster.start_node(name);
        cluster.wait_for_role(name, "voter");
    }
    cluster.wait_for_candidate("n5");
    assert_safe!(cluster.move_leader("n5") > token);
    let killed = cluster.raft_leader();
    cluster.kill(&killed);
    cluster.tenure(&format!("pause {DEMO}")).ok();
}

/// A cluster that lost its quorum by removing a voter could only be restored from a backup.
#[test]
fn removing_live_voter_is_refused_if_quorum_would_be_lost() {
    let mut cluster = ClusterSpec::new(3).start();
    let leader = cluster.leader();
    let dead = cluster.other_live_node(&[&leader.id]);
    let other = cluster.other_live_node(&[&leader.id, &dead]);
    cluster.kill(&dead);
    let refused = cluster.tenure(&format!("cluster remove {other} --yes")).run().expect(4);
    refused.assert_error(&["no quorum", &format!("No response from {dead}"), "remove it first"]);
    assert_eq!(cluster.members().len(), 3);
    remove(&cluster, &dead);
    cluster.mark_removed(&other);
    remove(&cluster, &other);
    assert_exits_as_removed(&mut cluster, &other);
    cluster.assert_all_report(&cluster.leader());
    cluster.tenure(&format!("pause {DEMO}")).ok();
}

/// The node is restarted with only `--id` and `--data-dir`.
#[test]
fn restarted_node_listens_on_its_registered_address() {
    let mut cluster = ClusterSpec::new(3).start();
    cluster.add_node("n4");
    cluster.start_node("n4");
    cluster.wait_for_role("n4", "voter");
    for name in ["n3", "n4"] {
        cluster.terminate(name, Signal::TERM);
        let address = cluster.address(name).to_owned();
        let dir = cluster.data_dir(name).display().to_string();
        let args = format!("node --id {name} --data-dir {dir}");
        // The node listens on the wildcard address and a new port, so it has no address to
        // advertise.
        let port = crate::support::ports::free_address().replace("127.0.0.1", "0.0.0.0");
        let moved_args = format!("{args} --insecure-listen --listen {port}");
        crate::support::tenure(&moved_args).run().expect(4).assert_error(&[
            &address,
            &port,
            "--advertise",
        ]);
        let mut command = crate::support::process::program();
        command.args(args.split_whitespace()).arg("--json");
        let log = cluster.path().join("again.log");
        let journal_pos = cluster.journal.position();
        let node = crate::support::process::Process::start(name, command, &log, &cluster.journal);
        let started =
            cluster.journal.wait(journal_pos, "start", |line| line.event == "node_started");
        assert_eq!(started.text("addr"), address);
        cluster.journal.wait(journal_pos, "a quorum leader", |line| {
            line.pid == node.pid() && line.event == "role" && line.body["leader"].is_u64()
        });
    }
}

/// Regression: nothing warned, and `cluster status` at that node blamed missing initial peers.
#[test]
fn joined_node_with_a_wrong_address_names_it() {
    let mut cluster = ClusterSpec::new(1).start();
    cluster.add_node("n2");
    let wrong_address = crate::support::ports::free_address();
    let mut command = crate::support::process::program();
    command.args(cluster.node_args("n2")).args(["--json", "--advertise", &wrong_address]);
    let log = cluster.path().join("wrong.log");
    let mut node = crate::support::process::Process::start("n2", command, &log, &cluster.journal);
    tenure_test_support::wait_until("the warning", || {
        let log = node.stderr();
        log.lines().any(|line| line.contains("--advertise") && line.contains(&wrong_address))
    });
    let status = cluster.tenure_at("n2", "cluster status").run().expect(3);
    assert!(status.err.contains("--advertise"), "{status:?}");
    assert!(!cluster.process("n1").stderr().contains("--advertise"));

    node.kill();
    let mut command = crate::support::process::program();
    command.args(cluster.node_args("n2")).args(["--json", "--advertise", cluster.address("n2")]);
    let _node = crate::support::process::Process::start("n2", command, &log, &cluster.journal);
    tenure_test_support::wait_until("the quorum leader's contact", || {
        cluster.tenure_at("n2", "cluster status").run().code == Some(0)
    });
}

#[test]
fn node_removed_while_offline_exits_with_reason() {
    let mut cluster = ClusterSpec::new(4).start();
    let offline = cluster.other_live_node(&[&cluster.leader().id]);
    cluster.terminate(&offline, Signal::TERM);
    remove(&cluster, &offline);
    cluster.spawn(&offline);
    assert_exits_as_removed(&mut cluster, &offline);
}

#[test]
fn a_second_process_with_the_name_of_a_member_is_refused() {
    let cluster = ClusterSpec::new(3).start();
    let leader = cluster.leader();
    let journal_pos = cluster.journal.position();
    // Start a second process on a copy of a running node's data directory.
    let copy = cluster.path().join("copy");
    std::fs::create_dir(&copy).unwrap();
    for file in std::fs::read_dir(cluster.data_dir("n3")).unwrap() {
        let file = file.unwrap();
        if file.file_type().unwrap().is_file() {
            std::fs::copy(file.path(), copy.join(file.file_name())).unwrap();
        }
    }
    let mut args = cluster.node_args("n3");
    args.retain(|word| !word.starts_with("--data-dir") && !word.starts_with("--listen"));
    args.push(format!("--data-dir={}", copy.display()));
    args.push(format!("--listen={}", crate::support::ports::free_address()));
    let mut command = crate::support::process::program();
    command.args(args).arg("--json");
    let log = cluster.path().join("copy.log");
    let duplicate =
        crate::support::process::Process::start("twin", command, &log, &cluster.journal);
    let refusal_count = || {
        let status = cluster.tenure_at("n1", "cluster status --json").ok().json();
        status["refused"]["duplicate_node"].as_u64().unwrap_or(0)
    };
    cluster.journal.wait_until("refusal of the duplicate", |_| (refusal_count() > 0).then_some(()));
    drop(duplicate);
    assert_leadership_undisturbed(&cluster, journal_pos);
    cluster.assert_all_report(&leader);
}

#[test]
fn a_name_or_an_address_that_is_taken_is_refused() {
    let mut cluster = ClusterSpec::new(3).start();
    let address = cluster.address("n2").to_owned();
    cluster.tenure(&format!("cluster add n2={address}")).run().expect(4).assert_error(&["n2"]);
    cluster.tenure("cluster add n9=127.0.0.1:1").ok();
    // Joining under a name that a live member has.
    let data_dir = cluster.path().join("taken");
    let args = format!("node --id n2 --data-dir {} --join {address}", data_dir.display());
    let refused = crate::support::tenure(&args)
        .arg(format!("--listen={}", crate::support::ports::free_address()))
        .run()
        .expect(4);
    refused.assert_error(&["n2", "tenure cluster status"]);
    let leader = cluster.leader();
    cluster.assert_all_report(&leader);
    let next = cluster.other_live_node(&[&leader.id]);
    cluster.process(&next).signal(Signal::TERM);
    assert_eq!(cluster.wait_for_exit(&next).0, 0);
}

/// For example, the IP address of its host changed.
#[test]
fn voter_restarted_on_new_address_keeps_voting() {
    let mut cluster = ClusterSpec::new(3).start();
    let leader = cluster.leader();
    let moved_node = cluster.other_live_node(&[&leader.id, &cluster.raft_leader()]);
    cluster.kill(&moved_node);
    cluster.move_node(&moved_node);
    cluster.start_node(&moved_node);
    assert_eq!(cluster.leader(), leader, "the moved node learns the leader");
    let address = cluster.address(&moved_node).to_owned();
    cluster.journal.wait_until("its address in the log of another node", |_| {
        let members = cluster.tenure_at(&leader.id, "cluster status --json").ok().json();
        let members = members["members"].as_array().unwrap();
        members
            .iter()
            .any(|member| member["node"] == moved_node && member["addr"] == address)
            .then_some(())
    });
    // After this kill, the quorum depends on the moved node's vote.
    cluster.kill(&leader.id);
    let next = cluster.leader_after(leader.token);
    cluster.assert_all_report(&next);
}

/// Regression: run too early, `cluster status` reported a quorum while a node was still missing.
#[test]
fn cluster_status_wait_requires_all_voters() {
    let mut cluster = ClusterSpec::new(3).without_candidates().start();
    cluster.kill("n3");
    let missing = cluster.tenure("cluster status --wait 300ms").run().expect(3);
    missing.assert_error(&["not all voters are reachable", "n3"]);
    // `cluster add` prints the command that restarts the node after a disk loss.
    let address = cluster.address("n3").to_owned();
    let line = cluster.tenure(&format!("cluster add n3={address}")).ok().out;
    assert!(line.contains(&format!("--listen {address} --join")), "{line}");
    cluster.start_node("n3");
    assert!(cluster.tenure("cluster status --wait 20s").ok().out.contains("n3"));
    cluster.tenure(&format!("cluster add n3={address}")).run().expect(4);
}
