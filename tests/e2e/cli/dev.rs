//! `tenure dev`: a local cluster, and other terminals that use it.

use rustix::process::Signal;
use serde_json::Value;
use tenure_testkit::assert_safe;

use crate::support::{
    dev::DevCluster,
    process::{PidFd, program, wait_timeout},
    prometheus::poll_until,
    tenure,
    web::HttpClient,
};

/// Runs a `dev` command that changes the leader, validates its output and returns the new leader.
fn next_leader(dev: &DevCluster, args: &str, before: &(String, u64)) -> (String, u64) {
    let response = dev.tenure(&format!("{args} --json")).ok().json();
    let leader = &response["leader"];
    let after = (leader["id"].as_str().unwrap().to_owned(), leader["token"].as_u64().unwrap());
    assert_ne!(after.0, before.0, "{response}");
    assert_safe!(after.1 > before.1, "{response}");
    let took_ms = response["took_ms"].as_f64().unwrap();
    let all_ms = response["all_ms"].as_f64().unwrap();
    assert!(0.0 < took_ms && took_ms <= all_ms, "{response}");
    assert_eq!(dev.leader(), after);
    after
}

fn state_of(status: &Value, name: &str) -> String {
    let nodes = status["nodes"].as_array().unwrap();
    let node = nodes.iter().find(|node| node["node"] == name);
    node.and_then(|node| node["state"].as_str()).unwrap_or("gone").to_owned()
}

#[test]
fn all_dev_subcommands_work_in_one_session() {
    // The leader must keep its lease while the quorum leader is replaced, also on a busy machine.
    let mut dev = DevCluster::start("--ttl 4s");
    let status = dev.status();
    assert_eq!((&status["election"], &status["ttl_ms"]), (&"demo".into(), &4000.into()));
    assert_eq!(status["nodes"].as_array().unwrap().len(), 5);
    assert_eq!(status["pid"], dev.process.pid());
    // As `ps` shows it.
    let name = std::fs::read_to_string(format!("/proc/{}/comm", dev.pid_of("n1"))).unwrap();
    assert_eq!(name, "tenure\n");

    // From another terminal, without an address.
    let leader = dev.leader();
    let response = dev.tenure("leader demo --all --json").ok().json();
    let views = response.as_array().unwrap();
    assert_eq!(views.len(), 5, "{response}");
    assert!(views.iter().all(|view| view["leader"]["token"] == leader.1), "{response}");
    assert_eq!(dev.tenure("leader demo -q").ok().out.trim(), leader.0);

    // And in a browser, at the HTTP address that it prints.
    let ready = dev.journal.wait(0, "ready event", |line| line.event == "ready");
    let client = HttpClient::at(ready.text("http"));
    assert!(client.get("/").text.contains("<title>Tenure</title>"));
    assert_eq!(client.get("/v1/elections/demo").ok()["leader"]["id"], leader.0);

    dev.record_kill(&leader.0);
    let killed = leader.0.clone();
    let leader = next_leader(&dev, "dev kill leader", &leader);
    assert_eq!(state_of(&dev.status(), &killed), "down");
    dev.tenure(&format!("dev kill {killed}")).run().expect(4).assert_error(&["is not running"]);
    let restarted = dev.tenure("dev restart --json").ok().json();
    assert_eq!(restarted["note"], format!("{killed} is running again"), "{restarted}");
    assert_eq!(state_of(&dev.status(), &killed), "running");
    dev.tenure("dev restart").run().expect(4).assert_error(&["no node is down"]);

    let quorum_leader = dev.quorum_leader();
    dev.record_kill(&quorum_leader);
    let response = dev.tenure("dev kill quorum-leader --json").ok().json();
    assert_eq!(response["node"], quorum_leader.as_str(), "{response}");
    assert!(response["quorum_ms"].as_f64().unwrap() > 0.0, "{response}");
    assert_ne!(dev.quorum_leader(), quorum_leader);
    let leader = if quorum_leader == leader.0 { dev.leader() } else { leader };
    assert_eq!(dev.leader(), leader);
    dev.tenure(&format!("dev restart {quorum_leader}")).ok();

    dev.record_kill(&leader.0);
    let paused = leader.0.clone();
    let leader = next_leader(&dev, "dev pause leader", &leader);
    assert_eq!(state_of(&dev.status(), &paused), "paused");
    dev.tenure(&format!("dev resume {paused}")).ok();
    assert_eq!(state_of(&dev.status(), &paused), "running");

    let leader = next_leader(&dev, "dev resign", &leader);
    let target = dev.pids().into_iter().find(|(name, _)| *name != leader.0).unwrap().0;
    let leader = next_leader(&dev, &format!("dev transfer --to {target}"), &leader);
    assert_eq!(leader.0, target);

    let added = dev.tenure("dev add --json").ok().json();
    assert_eq!(added["node"], "n6", "{added}");
    assert_eq!(dev.tenure("leader demo --all --json").ok().json().as_array().unwrap().len(), 6);

    let removed_process = PidFd::new(dev.pid_of(&leader.0));
    let removed = leader.0.clone();
    let leader = next_leader(&dev, &format!("dev remove {removed}"), &leader);
    removed_process.wait_for_exit();
    assert_eq!(state_of(&dev.status(), &removed), "gone");
    dev.tenure(&format!("dev kill {removed}")).run().expect(6).assert_error(&[&removed]);
    assert_eq!(dev.leader(), leader);

    let nodes: Vec<_> = dev.pids().into_iter().map(|(_, pid)| PidFd::new(pid)).collect();
    assert_eq!(nodes.len(), 5);
    dev.tenure("dev down").ok();
    assert_eq!(dev.process.exit_code(), 0);
    assert!(nodes.iter().all(|node| !node.is_running()), "a node survives `down`");
    dev.tenure("dev status").run().expect(6).assert_error(&["tenure dev"]);
    dev.tenure("leader demo").run().expect(3).assert_error(&["not running", "tenure dev"]);
}

#[test]
fn cluster_keeps_its_state_across_restarts() {
    let mut dev = DevCluster::start("--nodes 3 --ttl 1s");
    let before = dev.leader();
    let nodes = dev.record_shutdown();
    dev.process.request_stop(Signal::INT);
    assert_eq!(dev.process.exit_code(), 130);
    assert!(nodes.iter().all(|node| !node.is_running()), "a node survives ctrl-C");
    dev.restart("");
    dev.assert_new_tenure(&before);
    let history = dev.tenure("history demo --json").ok().json_lines();
    assert!(history.iter().any(|past| past["token"] == before.1), "{history:?}");
    assert_eq!(dev.pids().len(), 3);
}

/// Regression: the next start failed with "already running" while the old cluster was still
/// shutting down.
#[test]
fn a_cluster_that_is_down_can_be_started_at_once() {
    let mut dev = DevCluster::start("--nodes 1 --ttl 1s");
    let before = dev.leader();
    dev.record_shutdown();
    dev.tenure("dev down").ok();
    assert!(!dev.process.is_running(), "`dev down` returned before the exit");
    dev.restart("");
    dev.assert_new_tenure(&before);
}

/// Regression: `--voters` was capped at five.
#[test]
fn sixth_node_votes_if_voters_allows_it() {
    let dev = DevCluster::start("--nodes 5 --voters 6 --ttl 5s");
    dev.tenure("dev add").ok();
    poll_until("six voters", || {
        let output = dev.tenure("cluster status --json").run();
        let status = (output.code == Some(0)).then(|| output.json())?;
        let members = status["members"].as_array().unwrap();
        (members.iter().filter(|member| member["role"] == "voter").count() == 6).then_some(())
    });
}

#[test]
fn no_node_survives_the_death_of_its_supervisor() {
    let mut dev = DevCluster::start("--nodes 3 --ttl 1s");
    let before = dev.leader();
    let nodes = dev.record_shutdown();
    // A paused node cannot exit on its own.
    let (paused, _) = dev.pids().into_iter().find(|(name, _)| *name != before.0).unwrap();
    dev.tenure(&format!("dev pause {paused}")).ok();
    dev.process.kill();
    nodes.iter().for_each(PidFd::wait_for_exit);
    dev.restart("");
    dev.assert_new_tenure(&before);
}

/// Regression: the next start bootstrapped a second cluster on top of the data that the first nodes
/// had written.
#[test]
fn partial_start_persists_the_cluster_config() {
    let dir = tempfile::Builder::new().prefix("tnr").tempdir().unwrap();
    // Make n2's log file unwritable.
    std::fs::create_dir_all(dir.path().join("logs/n2.log")).unwrap();
    let start = tenure("dev --nodes 3 --dir").arg(dir.path());
    start.run().expect(125).assert_error(&["cannot start n2"]);
    assert!(dir.path().join("cluster.json").exists());
}

#[test]
fn one_supervisor_per_directory() {
    let dev = DevCluster::start("--nodes 1 --ttl 1s");
    let pid = dev.process.pid().to_string();
    let second = dev.tenure("dev --json").run().expect(4);
    let error: Value = serde_json::from_str(second.err.trim()).unwrap();
    assert!(error["why"].as_str().unwrap().contains(&pid), "{error}");
    let second = dev.tenure("dev").run().expect(4);
    second.assert_error(&["is already running", &pid, "tenure dev --dir", " status"]);
    dev.tenure("dev status").ok();
    dev.tenure("leader demo").ok();
}

#[test]
fn without_a_directory_all_commands_find_the_same_one() {
    let home = tempfile::Builder::new().prefix("tnr").tempdir().unwrap();
    let mut command = program();
    command.args(["dev", "--nodes", "1"]).env("XDG_RUNTIME_DIR", home.path());
    let mut child = command.stdout(std::process::Stdio::piped()).spawn().unwrap();
    let lines = std::io::BufReader::new(child.stdout.take().unwrap());
    let mut lines = std::io::BufRead::lines(lines).map_while(Result::ok);
    let ready = lines.find(|line| line.contains("cluster is ready leader=n1"));
    assert!(ready.is_some(), "no ready message was printed");
    let local_tenure = |args: &str| tenure(args).env("XDG_RUNTIME_DIR", home.path());
    local_tenure("leader demo").ok();
    local_tenure("dev status").ok();
    local_tenure("dev down").ok();
    drop(lines);
    let status = wait_timeout(&mut child, crate::support::TIMEOUT).expect("`tenure dev` exits");
    assert_eq!(status.code(), Some(0));
    tenure("leader demo").run().expect(3).assert_error(&[
        "no cluster found",
        "tenure dev",
        "--url",
    ]);
}

#[test]
fn quorum_loss_is_explained() {
    let dev = DevCluster::start("--nodes 3 --ttl 1s");
    let leader = dev.leader();
    let kill = |name: &str| {
        dev.record_kill(name);
        dev.tenure(&format!("dev kill {name} --json")).ok().json()
    };
    let followers: Vec<_> = dev.pids().into_iter().filter(|(name, _)| *name != leader.0).collect();
    let from = dev.journal.position();
    kill(&followers[0].0);
    kill(&followers[1].0);
    let status = dev.journal.wait(from, "view without a quorum", |line| {
        line.node == leader.0 && line.event == "view" && line.text("reason").contains("1 of 3")
    });
    assert_eq!(status.text("view"), "unknown");
    dev.tenure("leader demo --all").run().expect(3);
    let response = kill(&leader.0);
    assert!(
        response["note"].as_str().is_some_and(|note| note.contains("no new leader")),
        "{response}"
    );
    dev.tenure("dev kill leader").run().expect(1).assert_error(&["tenure dev --dir", " status"]);
    for (name, _) in &followers {
        dev.tenure(&format!("dev restart {name} --json")).run();
    }
    // Without a proof of death, a live node takes over only after the dead leader's lease expires.
    let elected = dev.journal.wait(from, "leader after the restart", |line| {
        line.event == "elected" && line.number("token") > leader.1
    });
    assert_ne!(elected.node, leader.0);
}

#[test]
fn usage_errors_are_explained_and_change_nothing() {
    let dev = DevCluster::start("--nodes 1 --ttl 1s");
    let before = dev.leader();
    dev.tenure("dev kill n9").run().expect(6).assert_error(&["n9", "n1"]);
    dev.tenure("dev kill n1 n1").run().expect(2);
    dev.tenure("dev kill n!").run().expect(2).assert_error(&["n!"]);
    dev.tenure("dev remove 1").run().expect(4).assert_error(&["n1"]);
    dev.tenure("dev --nodes 3 status")
        .run()
        .expect(2)
        .assert_error(&["--nodes", "tenure dev --dir"]);
    dev.tenure("dev frobnicate").run().expect(2).assert_error(&["frobnicate"]);
    dev.tenure("dev resign").run().expect(1).assert_error(&["another candidate"]);
    assert_eq!(dev.leader(), before);
}

/// Regression: all nodes of a large cluster had the long lease, so a hung leader stayed for 15 s.
#[test]
fn large_cluster_elects_nodes_with_a_short_lease_first() {
    let dev = DevCluster::start("--nodes 50");
    // This node then arrives in the queue after all those with a long lease.
    dev.record_kill("n7");
    dev.tenure("dev restart n7").ok();
    let status = poll_until("all candidates", || {
        let status = dev.tenure("status demo --json").run().json();
        (status["waiting"].as_array()?.len() == 49 && status["leader"].is_object())
            .then_some(status)
    });
    assert_eq!(status["leader"]["ttl_ms"], 2500, "{status}");
    let has_short_lease =
        |candidate: &Value| candidate["id"].as_str().unwrap()[1..].parse::<u8>().unwrap() <= 32;
    assert!(status["waiting"].as_array().unwrap()[..31].iter().all(has_short_lease), "{status}");

    dev.tenure("dev transfer --to n50").ok();
    assert_eq!(dev.tenure("status demo --json").ok().json()["leader"]["ttl_ms"], 3000);
}
