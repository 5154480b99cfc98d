//! `cargo xtask bench outage`: what it costs to stop many partitions at once, when the store freezes.
//!
//! `TENURE_PROGRAM` names another binary, such as a release build.
#![allow(clippy::unwrap_used, clippy::print_stdout)]

use std::{
    collections::BTreeMap,
    env, fs,
    path::PathBuf,
    process::Command,
    thread::sleep,
    time::{Duration, Instant},
};

use rustix::process::Signal;
use tenure_testkit::servers::{Redis, Server};

const TTL: Duration = Duration::from_secs(5);
const START_TIMEOUT: Duration = Duration::from_secs(90);
/// It is idle, and has to be killed.
const WORKER: &str = "trap '' TERM; echo $$ >workers/$TENURE_PARTITION; exec sleep 1000";

/// Adds the processor time of each thread of this process and its descendants, in nanoseconds.
fn read_times(pid: &str, times: &mut BTreeMap<PathBuf, u64>) {
    for thread in fs::read_dir(format!("/proc/{pid}/task")).into_iter().flatten().flatten() {
        let read = |file| fs::read_to_string(thread.path().join(file)).unwrap_or_default();
        let time = read("schedstat").split(' ').next().and_then(|field| field.parse().ok());
        times.extend(time.map(|time| (thread.path(), time)));
        read("children").split_whitespace().for_each(|child| read_times(child, times));
    }
}

fn is_alive(pid: &str) -> bool {
    fs::read_to_string(format!("/proc/{}/stat", pid.trim()))
        .is_ok_and(|stat| stat.contains("(sleep) ") && !stat.contains(") Z "))
}

fn measure(partitions: u32) {
    let dir = tempfile::tempdir().unwrap();
    let (workers, log) = (dir.path().join("workers"), dir.path().join("tenure.log"));
    fs::create_dir(&workers).unwrap();
    let redis = Redis::start(dir.path(), &["save", ""]).unwrap();
    let mut command =
        Command::new(env::var("TENURE_PROGRAM").unwrap_or(env!("CARGO_BIN_EXE_tenure").into()));
    command
        .args(format!("run orders --forever --ttl {TTL:?} --partitions {partitions}").split(' '));
    command.args(["--url", &redis.url_for(TTL), "--", "sh", "-c", WORKER]).current_dir(dir.path());
    let instance = Server::start(&mut command, "tenure", &log).unwrap();
    let living = || {
        let pids =
            (0..partitions).filter_map(|it| fs::read_to_string(workers.join(it.to_string())).ok());
        pids.filter(|pid| is_alive(pid)).count()
    };
    let started_at = Instant::now();
    while living() < partitions as usize {
        assert!(started_at.elapsed() < START_TIMEOUT, "{}", instance.log_tail());
        sleep(TTL / 5);
    }
    sleep(TTL / 2);

    // A thread that exits keeps its earlier time, so a run with stalled supervisors counts too little.
    let mut times = BTreeMap::new();
    let mut total = || {
        read_times(&std::process::id().to_string(), &mut times);
        let own = format!("/proc/{}", std::process::id());
        times.iter().filter(|(path, _)| !path.starts_with(&own)).map(|(_, time)| time).sum::<u64>()
    };
    let before = total();
    redis.signal(Signal::STOP);
    sleep(TTL);
    let late = living();
    let used = Duration::from_nanos(total() - before);
    sleep(TTL);
    let log = fs::read_to_string(log).unwrap();
    let count = |text| log.matches(text).count();
    println!(
        "{partitions} partitions: {used:.2?} of processor time, {:.1?} each; {late} commands alive after \
         the ttl, {} safety alarms, {} stalled supervisors",
        used / partitions,
        count("may have overlapped") + count("SAFETY ALARM") + count("after its lease expired"),
        count("supervisor was killed"),
    );
    // Its holders exit by themselves, and must not slow down the next measurement.
    drop(instance);
    sleep(TTL);
}

fn main() {
    [32, 64, 128, 256].into_iter().for_each(measure);
}
