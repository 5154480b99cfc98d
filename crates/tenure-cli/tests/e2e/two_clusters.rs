//! Two nodes that each founded a cluster of its own: behind one URL, or at one address one after the other.

use std::fs;

use tenure::{Elector, Error};
use tenure_testkit::assert_safe;

use crate::support::{Cluster, DEMO, cluster::Plan, command::tenure, wrapper::FAST};

#[test]
fn nobody_is_elected_by_two_clusters_behind_one_url() {
    let alone = || Plan::new(1).without_candidates().start();
    let (one, other) = (alone(), alone());
    let id = |of: &Cluster| {
        let status = of.tenure("cluster status --json").ok().json();
        assert_eq!(status["alone"], true);
        status["cluster"].as_str().unwrap().to_owned()
    };
    let (first, second) = (id(&one), id(&other));
    let started = one.journal.wait(0, "the first line", |line| line.event == "node_started");
    assert!(started.body["alone"] == true && started.text("cluster") == first);
    assert!(one.tenure("cluster status").ok().out.contains("no other node has joined"));

    let run = format!("run {DEMO} {FAST} --wait 5s -- echo leads");
    for url in [[&one, &other], [&other, &one]] {
        let url = format!("tenure://{}", url.map(|it| it.address("n1")).join(","));
        for words in [run.as_str(), "doctor", "leader demo"] {
            let done = tenure(words).url(&url).run();
            assert!(done.code != Some(0) && !done.out.contains("leads"), "{done:?}");
            done.explains(&[&first, &second, "?cluster="]);
        }
        // One of them is enough when it is said which.
        let one = format!("{url}?cluster={second}");
        assert_eq!(tenure(&run).url(&one).ok().out, "leads\n");
    }
    assert_eq!(other.tenure(&format!("history {DEMO} --json")).ok().json_lines().len(), 2);
}

/// A node that had lost its disk was made a cluster of its own, and the next job ran there beside its old self.
#[test]
fn another_cluster_at_a_known_address_is_refused_until_it_is_named_or_has_taken_its_place() {
    let mut cluster = Plan::new(1).without_candidates().start();
    let id = |of: &Cluster| {
        of.tenure("cluster status --json").ok().json()["cluster"].as_str().unwrap().to_owned()
    };
    let here = format!("tenure://{}", cluster.address("n1"));
    // This URL leads to the same node, under what is taken for the name of another machine.
    let url = here.replace("127.0.0.1", "127.1");
    let state = cluster.path().join("state");
    let at = |url: &str, words: &str| tenure(words).url(url).env("XDG_STATE_HOME", &state).run();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let library =
        |url: &str| runtime.block_on(Elector::connect(url)).map(|elector| elector.close());
    let job = format!("run {DEMO} -- echo leads");
    let runs = |url: &str| assert_eq!(at(url, &job).expect(0).out, "leads\n");
    runs(&url);
    runs(&here);
    library(&url).unwrap();

    let first = id(&cluster);
    cluster.kill("n1");
    fs::remove_dir_all(cluster.data_dir("n1")).unwrap();
    cluster.start_node("n1");
    let second = id(&cluster);
    for (words, code) in [
        (job.clone(), 125),
        (format!("lock {DEMO} -- echo leads"), 125),
        (format!("run {DEMO} --partitions 2 -- echo leads"), 125),
        (format!("campaign {DEMO}"), 5),
    ] {
        let refused = at(&url, &words).expect(code);
        refused.explains(&[&first, &format!("?cluster={second}"), "--join"]);
        assert_eq!(refused.out, "");
    }
    assert!(matches!(library(&url), Err(Error::OtherCluster { .. })));
    // Whoever looks is not refused, nor is a cluster that is tried out on this machine.
    at(&url, "cluster status").expect(0);
    runs(&here);

    let named = format!("{url}?cluster={second}");
    for url in [&named, &url] {
        runs(url);
        library(url).unwrap();
    }

    // An operator has said that a new cluster takes the place of this one.
    cluster.kill("n1");
    let (dir, backup) = (cluster.data_dir("n1"), cluster.path().join("backup"));
    tenure("cluster backup --data-dir").arg(&dir).arg(&backup).ok();
    fs::remove_dir_all(&dir).unwrap();
    tenure("cluster restore --yes --id n1 --longest-lease 100ms --data-dir")
        .arg(&dir)
        .arg(&backup)
        .ok();
    cluster.start_node("n1");
    assert_ne!(id(&cluster), second);
    runs(&url);
    library(&url).unwrap();
}

/// The cluster id is a hash of `--peers`, so it is the same both times.
#[test]
fn a_cluster_that_is_founded_again_with_the_same_peers_is_another_cluster() {
    let mut cluster = Plan::new(2).without_candidates().start();
    let names = cluster.names();
    // Loopback addresses are not remembered; this one is taken for a host name.
    let url = cluster.url().replace("127.0.0.1", "127.1");
    let state = cluster.path().join("state");
    let job = format!("run {DEMO} -- echo leads");
    let run = |url: &str| tenure(&job).url(url).env("XDG_STATE_HOME", &state).run();
    let first = cluster.founding();
    run(&url).expect(0);
    let candidate = cluster.candidate("c1", &names, "--ttl 1s");
    candidate.says("elected");

    cluster.kill_all(&names);
    let mark = cluster.journal.mark();
    for name in &names {
        fs::remove_dir_all(cluster.data_dir(name)).unwrap();
        cluster.start_node(name);
    }
    let second = cluster.founding();
    assert_ne!(first, second);
    run(&url).expect(125).explains(&[&first, &format!("?cluster={second}")]);
    assert_eq!(run(&format!("{}?cluster={first}", cluster.url())).out, "");
    for url in [&format!("{url}?cluster={second}"), &url] {
        assert_eq!(run(url).expect(0).out, "leads\n");
    }
    candidate.says("lost");
    let lines = cluster.journal.lines();
    let elected = lines[mark..].iter().find(|line| line.is("elected", DEMO));
    assert_safe!(elected.is_none(), "the candidate followed the new cluster: {elected:?}");
}

#[test]
fn a_backup_that_is_restored_twice_is_accepted_twice_with_higher_tokens() {
    let mut cluster = Plan::new(1).without_candidates().start();
    let url = cluster.url().replace("127.0.0.1", "127.1");
    let state = cluster.path().join("state");
    let token = || {
        let job = tenure(&format!("run {DEMO} -- printenv TENURE_TOKEN")).url(&url);
        job.env("XDG_STATE_HOME", &state).ok().out.trim().parse::<u64>().unwrap()
    };
    let mut last = token();
    let (dir, backup) = (cluster.data_dir("n1"), cluster.path().join("backup"));
    tenure("cluster backup --data-dir").arg(&dir).arg(&backup).ok();
    for _ in 0..2 {
        cluster.kill("n1");
        fs::remove_dir_all(&dir).unwrap();
        let restore = tenure("cluster restore --yes --id n1 --longest-lease 100ms --data-dir");
        restore.arg(&dir).arg(&backup).ok();
        cluster.start_node("n1");
        cluster.founding();
        let next = token();
        assert_safe!(next > last, "token {next} after {last}");
        last = next;
    }
}
