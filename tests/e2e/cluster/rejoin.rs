//! Nodes that restart without their data, or meet a cluster with the same `--peers`.

use std::{fs, path::PathBuf, thread};

use crate::support::{Cluster, cluster::ClusterSpec, command::tenure, prometheus::poll_until};

impl Cluster {
    /// Moves a stopped node's data directory aside, and returns its new path.
    pub(super) fn move_aside(&self, name: &str) -> PathBuf {
        let aside = tempfile::tempdir_in(self.path()).unwrap().keep();
        fs::rename(self.data_dir(name), &aside).unwrap();
        aside
    }

    #[track_caller]
    pub(super) fn wait_for_log(&mut self, name: &str, text: &str) {
        let process = self.process(name);
        poll_until(text, || process.stderr().contains(text).then_some(()));
    }

    /// Waits until every running node has applied the founding id, and sees all voters.
    #[track_caller]
    pub(super) fn wait_until_whole(&self) {
        for name in self.live() {
            poll_until("all nodes to vote", || {
                let output = self.tenure_at(&name, "cluster status --json").run();
                let status = (output.code == Some(0)).then(|| output.json())?;
                let members = status["members"].as_array()?;
                let all_vote =
                    members.iter().all(|node| node["role"] == "voter" && node["reachable"] == true);
                (all_vote && members.len() == self.live().len() && status["founding"].is_string())
                    .then_some(())
            });
        }
    }
}

#[test]
fn wiped_node_that_starts_before_its_peers_waits_and_then_rejoins() {
    let mut cluster = ClusterSpec::new(3).with_certificates().start();
    cluster.wait_until_whole();
    let token = cluster.leader().token;
    cluster.kill_all(&cluster.names());
    cluster.move_aside("n3");
    cluster.start_node("n3");
    cluster.start_node("n1");
    cluster.wait_for_log("n3", "no majority of --peers");
    // The two would be a majority, if the wiped node voted.
    cluster.tenure("config set key value --timeout 1s").run().assert_rejected().expect(3);
    cluster.start_node("n2");
    cluster.wait_until_whole();
    cluster.leader_after(token);
    cluster.wait_for_candidate("n3");
}

/// Regression: the healthy majority exited, and asked for its data to be deleted.
#[test]
fn twin_cluster_neither_stops_nor_adopts_a_node() {
    let mut cluster = ClusterSpec::new(3).without_candidates().start();
    let names = cluster.names();
    cluster.wait_until_whole();
    cluster.kill_all(&names);
    let [_, _, twin_dir] = ["n1", "n2", "n3"].map(|name| cluster.move_aside(name));
    for name in &names {
        cluster.start_node(name);
    }
    cluster.wait_until_whole();
    let founding_id = cluster.founding_id();

    cluster.kill("n3");
    let own_dir = cluster.move_aside("n3");
    fs::rename(twin_dir, cluster.data_dir("n3")).unwrap();
    cluster.start_node("n3");
    for name in &names {
        cluster.wait_for_log(name, "wrong cluster");
    }
    cluster.tenure_at("n1", "config set key value").ok();

    cluster.kill("n2");
    cluster.move_aside("n2");
    cluster.start_node("n2");
    cluster.wait_for_log("n2", "lead to different clusters");
    cluster.kill("n3");
    cluster.move_aside("n3");
    fs::rename(own_dir, cluster.data_dir("n3")).unwrap();
    cluster.start_node("n3");
    cluster.wait_until_whole();
    assert_eq!(cluster.founding_id(), founding_id);
    cluster.tenure_at("n2", "config get key").run().assert_value("value");
}

/// Regression: the relay rejected its own cluster's founding id as "wrong cluster".
#[test]
fn client_with_founding_id_waits_for_a_restarted_relay() {
    let mut cluster = ClusterSpec::new(1).without_candidates().with_args("--voters=1").start();
    let founding_id = cluster.founding_id();
    cluster.add_node("n2");
    cluster.start_node("n2");
    cluster.kill_all(&cluster.names());
    // An earlier release did not write this file.
    fs::remove_file(cluster.data_dir("n2").join("founding.json")).unwrap();
    cluster.start_node("n2");
    let url = format!("tenure://{}?cluster={founding_id}", cluster.address("n2"));
    // A client probes a host name, such as `127.1`, before it connects.
    let urls = [url.replace("127.0.0.1", "127.1"), url];
    let writers = urls.map(|url| {
        tenure("config set key value --timeout 500ms").url(&url).run().expect(3);
        thread::spawn(move || tenure("config set key value --timeout 30s").url(&url).ok())
    });
    cluster.start_node("n1");
    for writer in writers {
        writer.join().unwrap();
    }
}
