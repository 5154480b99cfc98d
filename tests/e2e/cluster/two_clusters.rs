//! Two separate clusters, either behind one URL or successively at the same address.

use std::fs;

use tenure::{Elector, Error};
use tenure_testkit::assert_safe;

use crate::support::{Cluster, DEMO, cluster::ClusterSpec, command::tenure, wrapper::FAST_TIMINGS};

#[test]
fn url_spanning_two_clusters_is_rejected() {
    let start_single_node = || ClusterSpec::new(1).without_candidates().start();
    let one = start_single_node();
    let other = start_single_node();
    let cluster_id = |cluster: &Cluster| {
        let status = cluster.tenure("cluster status --json").ok().json();
        assert_eq!(status["alone"], true);
        status["cluster"].as_str().unwrap().to_owned()
    };
    let first = cluster_id(&one);
    let second = cluster_id(&other);
    let started = one.journal.wait(0, "the first line", |line| line.event == "node_started");
    assert!(started.body["alone"] == true && started.text("cluster") == first);
    assert!(one.tenure("cluster status").ok().out.contains("no other node has joined"));

    let run = format!("run {DEMO} {FAST_TIMINGS} --wait 5s -- echo leads");
    for url in [[&one, &other], [&other, &one]] {
        let url = format!("tenure://{}", url.map(|cluster| cluster.address("n1")).join(","));
        for args in [run.as_str(), "doctor", "leader demo"] {
            let result = tenure(args).url(&url).run();
            assert!(
                result.code != Some(0) && !result.out.contains("acquired leadership"),
                "{result:?}"
            );
            result.assert_error(&[&first, &second, "?cluster="]);
        }
        // The URL works once it names one of the clusters.
        let pinned = format!("{url}?cluster={second}");
        assert_eq!(tenure(&run).url(&pinned).ok().out, "leads\n");
    }
    assert_eq!(other.tenure(&format!("history {DEMO} --json")).ok().json_lines().len(), 2);
}

/// Regression: a node that lost its disk became a new cluster, and the next job ran there
/// concurrently with the old one.
#[test]
fn new_cluster_at_known_address_is_refused_unless_named_or_restored() {
    let mut cluster = ClusterSpec::new(1).without_candidates().start();
    let cluster_id = |target: &Cluster| {
        target.tenure("cluster status --json").ok().json()["cluster"].as_str().unwrap().to_owned()
    };
    let loopback_url = format!("tenure://{}", cluster.address("n1"));
    // This URL reaches the same node, but is treated as the hostname of another host.
    let url = loopback_url.replace("127.0.0.1", "127.1");
    let state = cluster.path().join("state");
    let run_at = |url: &str, args: &str| tenure(args).url(url).env("XDG_STATE_HOME", &state).run();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let connect_library =
        |url: &str| runtime.block_on(Elector::connect(url)).map(|elector| elector.close());
    let job = format!("run {DEMO} -- echo leads");
    let assert_runs = |url: &str| assert_eq!(run_at(url, &job).expect(0).out, "leads\n");
    assert_runs(&url);
    assert_runs(&loopback_url);
    connect_library(&url).unwrap();

    let first = cluster_id(&cluster);
    cluster.kill("n1");
    fs::remove_dir_all(cluster.data_dir("n1")).unwrap();
    cluster.start_node("n1");
    let second = cluster_id(&cluster);
    for (args, code) in [
        (job.clone(), 125),
        (format!("lock {DEMO} -- echo leads"), 125),
        (format!("run {DEMO} --partitions 2 -- echo leads"), 125),
        (format!("campaign {DEMO}"), 5),
    ] {
        let refused = run_at(&url, &args);
        assert_safe!(refused.out != "leads\n", "the job ran on the new cluster");
        let refused = refused.expect(code);
        refused.assert_error(&[&first, &format!("?cluster={second}"), "--join"]);
        assert_eq!(refused.out, "");
    }
    assert!(matches!(connect_library(&url), Err(Error::OtherCluster { .. })));
    // Read-only commands are not refused, and neither is a test cluster on loopback.
    run_at(&url, "cluster status").expect(0);
    assert_runs(&loopback_url);

    let pinned_url = format!("{url}?cluster={second}");
    for url in [&pinned_url, &url] {
        assert_runs(url);
        connect_library(url).unwrap();
    }

    // By restoring, an operator declares that the new cluster replaces this one.
    cluster.kill("n1");
    let dir = cluster.data_dir("n1");
    let backup = cluster.path().join("backup");
    tenure("cluster backup --data-dir").arg(&dir).arg(&backup).ok();
    fs::remove_dir_all(&dir).unwrap();
    tenure("cluster restore --yes --id n1 --longest-lease 100ms --data-dir")
        .arg(&dir)
        .arg(&backup)
        .ok();
    cluster.start_node("n1");
    assert_ne!(cluster_id(&cluster), second);
    assert_runs(&url);
    connect_library(&url).unwrap();
}

/// The cluster id is a hash of `--peers`, so only the founding id differs between the two clusters.
#[test]
fn cluster_refounded_with_same_peers_is_detected_as_different() {
    let mut cluster = ClusterSpec::new(2).without_candidates().start();
    let names = cluster.names();
    // Loopback addresses are not remembered, but `127.1` is treated as a hostname.
    let url = cluster.url().replace("127.0.0.1", "127.1");
    let state = cluster.path().join("state");
    let job = format!("run {DEMO} -- echo leads");
    let run = |url: &str| tenure(&job).url(url).env("XDG_STATE_HOME", &state).run();
    let first = cluster.founding_id();
    run(&url).expect(0);
    let candidate = cluster.candidate("c1", &names, "--ttl 1s");
    candidate.wait_for("elected");

    cluster.kill_all(&names);
    let journal_pos = cluster.journal.position();
    for name in &names {
        fs::remove_dir_all(cluster.data_dir(name)).unwrap();
        cluster.start_node(name);
    }
    let second = cluster.founding_id();
    assert_ne!(first, second);
    run(&url).expect(125).assert_error(&[&first, &format!("?cluster={second}")]);
    run(&format!("{}?cluster={first}", cluster.url())).assert_not_run();
    for url in [&format!("{url}?cluster={second}"), &url] {
        assert_eq!(run(url).expect(0).out, "leads\n");
    }
    candidate.wait_for("lost");
    let lines = cluster.journal.lines();
    let elected = lines[journal_pos..].iter().find(|line| line.is("elected", DEMO));
    assert_safe!(elected.is_none(), "the candidate followed the new cluster: {elected:?}");
}

#[test]
fn a_backup_that_is_restored_twice_is_accepted_twice_with_higher_tokens() {
    let mut cluster = ClusterSpec::new(1).without_candidates().start();
    let url = cluster.url().replace("127.0.0.1", "127.1");
    let state = cluster.path().join("state");
    let token = || {
        let job = tenure(&format!("run {DEMO} -- printenv TENURE_TOKEN")).url(&url);
        job.env("XDG_STATE_HOME", &state).ok().out.trim().parse::<u64>().unwrap()
    };
    let mut last = token();
    let dir = cluster.data_dir("n1");
    let backup = cluster.path().join("backup");
    tenure("cluster backup --data-dir").arg(&dir).arg(&backup).ok();
    for _ in 0..2 {
        cluster.kill("n1");
        fs::remove_dir_all(&dir).unwrap();
        let restore = tenure("cluster restore --yes --id n1 --longest-lease 100ms --data-dir");
        restore.arg(&dir).arg(&backup).ok();
        cluster.start_node("n1");
        cluster.founding_id();
        let next = token();
        assert_safe!(next > last, "token {next} after {last}");
        last = next;
    }
}
