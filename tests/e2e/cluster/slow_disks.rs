//! The work continues while the disk of one node hangs or stays slow, and every view names it.

use std::{
    fs,
    path::Path,
    process::{Child, Command, Stdio},
    sync::Arc,
    thread::sleep,
    time::Duration,
};

use crate::support::{
    Cluster, DEMO,
    cluster::ClusterSpec,
    command::{CliCommand, tenure},
    journal::Journal,
    ports::free_address,
    prometheus::poll_until,
    skip_test,
    web::HttpClient,
    wrapper::{OverlapDetector, SLEEPER, Wrapper},
};

const TTL: Duration = Duration::from_secs(5);
const HUNG: &str = "1000s";

/// Delays every sync of a process until it is dropped. A preloaded library would miss the node's
/// raw system calls.
struct SlowDisk(Child);

impl SlowDisk {
    /// `None` if this user may not trace the process.
    fn start(pid: u32, delay: &str, dir: &Path) -> Option<Self> {
        let log = dir.join("strace.log");
        let mut strace = Command::new("strace");
        strace.args(["-f", "-o/dev/null", "-etrace=fsync,fdatasync", &format!("-p{pid}")]);
        strace.arg(format!("-einject=fsync,fdatasync:delay_enter={delay}"));
        strace.stdout(Stdio::null()).stderr(fs::File::create(&log).unwrap());
        let mut disk = Self(strace.spawn().unwrap());
        let is_attached = poll_until("strace attaches", || {
            let is_attached = fs::read_to_string(&log).unwrap().contains("attached");
            (is_attached || disk.0.try_wait().unwrap().is_some()).then_some(is_attached)
        });
        if !is_attached {
            skip_test("strace may not attach to a process");
        }
        is_attached.then_some(disk)
    }
}

impl Drop for SlowDisk {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn wait_for_check(check: impl Fn() -> CliCommand, code: i32, text: &str) {
    poll_until(text, || {
        let output = check().run();
        (output.code == Some(code) && output.out.contains(text)).then_some(())
    });
}

fn wait_for_log(cluster: &mut Cluster, node: &str, text: &str) {
    poll_until(text, || cluster.process(node).stderr().contains(text).then_some(()));
}

/// n1 leads the quorum, and its in-process candidate leads the election.
fn assert_token_is_kept(spec: ClusterSpec, delay: &str) {
    let mut cluster = spec.with_ttl(TTL).start();
    cluster.move_leader("n1");
    cluster.move_raft_leader("n1");
    let leader = cluster.leader();
    let pid = cluster.process("n1").pid();
    let Some(disk) = SlowDisk::start(pid, delay, cluster.path()) else { return };
    for _ in 0..6 {
        cluster.tenure_at("n2", "lock other -- true").ok();
        sleep(TTL / 4);
    }
    let status = cluster.tenure_at("n2", "cluster status --json").ok().json();
    assert_ne!(status["quorum_leader"], "n1");
    drop(disk);
    wait_for_log(&mut cluster, "n1", "back to normal");
    // The candidate now renews at its own node again.
    sleep(TTL);
    assert_eq!(cluster.leader(), leader);
}

#[test]
fn leader_keeps_its_token_when_its_disk_hangs() {
    assert_token_is_kept(ClusterSpec::new(3).with_certificates(), HUNG);
}

#[test]
fn leader_keeps_its_token_when_its_disk_is_slow() {
    assert_token_is_kept(ClusterSpec::new(3), "2500ms");
}

/// Regression: the standby held the election, and never learned of it.
#[test]
fn standby_with_peers_and_a_hung_disk_works_when_elected() {
    let dir = tempfile::Builder::new().prefix("tnr").tempdir().unwrap();
    let journal = Arc::<Journal>::default();
    let detector = OverlapDetector::new(dir.path());
    let [a, b, c] = [(); 3].map(|()| free_address());
    let wrappers = ["a", "b", "c"].map(|name| {
        let args = format!("--forever --peers a={a},b={b},c={c} --node-id {name}");
        Wrapper::spawn(dir.path(), &journal, name, DEMO, &args, &detector.script(SLEEPER))
    });
    let first = journal.wait(0, "the first start", |line| line.text("text") == "runs");
    let command = |args: &str| tenure(args).url(&format!("tenure://{a},{b},{c}"));
    wait_for_check(|| command(&format!("check {DEMO} --standbys 2")), 0, "OK");
    poll_until("the founding id", || {
        command("cluster status --json").run().json()["founding"].is_string().then_some(())
    });
    let standby = wrappers.iter().find(|wrapper| wrapper.process.pid() != first.pid).unwrap();
    let Some(_disk) = SlowDisk::start(standby.supervisor_pid(), HUNG, dir.path()) else { return };
    command(&format!("transfer {DEMO} --to {}", standby.process.name)).ok();
    standby.wait_for_output("runs");
}

#[test]
fn hung_disk_is_named_although_the_log_is_idle() {
    let spec = ClusterSpec::new(3).without_candidates().with_ttl(TTL);
    let mut cluster = spec.with_args("--http=127.0.0.1:0").start();
    poll_until("the founding id", || {
        cluster.tenure_at("n3", "cluster status --json").run().json()["founding"]
            .is_string()
            .then_some(())
    });
    let pid = cluster.process("n3").pid();
    let Some(disk) = SlowDisk::start(pid, HUNG, cluster.path()) else { return };
    let fault = "the disk of n3 is slow or hung";
    for (node, is_slow) in [("n1", 0), ("n3", 1)] {
        wait_for_check(|| cluster.tenure_at(node, "check"), 1, fault);
        assert!(cluster.tenure_at(node, "cluster status").ok().out.contains(fault));
        let expected =
            ["tenure_quorum_failure_tolerance 0", &format!("tenure_disk_slow {is_slow}")];
        poll_until("the metrics", || {
            let metrics = HttpClient::of(&cluster, node).get("/metrics").text;
            expected.iter().all(|line| metrics.contains(line)).then_some(())
        });
    }
    assert!(cluster.tenure_at("n1", "cluster status --wait 1s").run().err.contains(fault));
    drop(disk);
    wait_for_check(|| cluster.tenure("check"), 0, "failure tolerance 1");
}

#[test]
fn broken_link_is_named_and_a_lost_quorum_is_logged() {
    let mut cluster = ClusterSpec::new(3).with_ttl(TTL).with_links().start();
    cluster.links.as_ref().unwrap().cut("n1", "n2");
    wait_for_check(|| cluster.tenure_at("n3", "check"), 1, "the link between n1 and n2 is broken");
    wait_for_check(|| cluster.tenure_at("n1", "check"), 1, "one failure from losing the quorum");
    cluster.kill("n3");
    wait_for_log(&mut cluster, "n1", "quorum lost");
    cluster.links.as_ref().unwrap().heal();
    wait_for_log(&mut cluster, "n1", "quorum restored");
}
