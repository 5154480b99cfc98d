//! `tenure-sim scale`: runs healthy clusters of increasing size and reports how each metric grows.

use std::{process::ExitCode, time::Duration};

use rustix::time::{ClockId, clock_gettime};
use serde_json::json;
use tenure_sim::{PhaseStats, ResourceMeter, ScaleConfig, ScaleResult, run_scale};

use crate::args::{USAGE, parse_value};

/// Name of the phase in which clients only renew.
const IDLE_PHASE: &str = "at rest";

struct ScaleArgs {
    sessions: Vec<u32>,
    /// If empty, one election per two sessions.
    elections: Vec<u32>,
    members: u32,
    ttl: Duration,
    idle_duration: Duration,
    json: bool,
}

/// Runs all sizes and prints the results.
pub(crate) fn run(argv: impl Iterator<Item = String>) -> ExitCode {
    let options = match parse(argv) {
        Ok(options) => options,
        Err(error) => {
            eprintln!("error: {error}\n{USAGE}");
            return ExitCode::from(2);
        }
    };
    let mut results = Vec::new();
    let sizes_for = |sessions: &u32| match options.elections.as_slice() {
        [] => vec![(*sessions, sessions / 2)],
        counts => counts.iter().map(|elections| (*sessions, *elections)).collect(),
    };
    for (sessions, elections) in options.sessions.iter().flat_map(sizes_for) {
        // A member without a session would add no load.
        let members = options.members.min(sessions);
        eprintln!("simulated: {elections} elections on {sessions} sessions of {members} members");
        let size = ScaleConfig {
            sessions,
            elections,
            members,
            ttl: options.ttl,
            idle_duration: options.idle_duration,
        };
        match run_scale(size, ResourceMeter { cpu: thread_cpu_time, resident_bytes }) {
            Ok(result) => results.push(result),
            Err(error) => {
                eprintln!("error: {sessions} sessions: {error}");
                return ExitCode::FAILURE;
            }
        }
    }
    println!("{}", if options.json { format_json(&results) } else { format_text(&results) });
    ExitCode::SUCCESS
}

fn parse(mut argv: impl Iterator<Item = String>) -> Result<ScaleArgs, String> {
    let seconds = Duration::from_secs;
    let millis = Duration::from_millis;
    let mut options = ScaleArgs {
        sessions: vec![1000, 10_000, 100_000],
        elections: Vec::new(),
        members: 1000,
        ttl: millis(2000),
        idle_duration: seconds(10),
        json: false,
    };
    while let Some(arg) = argv.next() {
        match arg.as_str() {
            "--sessions" => options.sessions = parse_list(&arg, argv.next())?,
            "--elections" => options.elections = parse_list(&arg, argv.next())?,
            "--members" => options.members = parse_value(&arg, argv.next())?,
            "--ttl" => options.ttl = millis(parse_value(&arg, argv.next())?),
            "--rest" => options.idle_duration = seconds(parse_value(&arg, argv.next())?),
            "--json" => options.json = true,
            _ => return Err(format!("unknown argument {arg}")),
        }
    }
    // Require ten members, so that a tenth of them is at least one.
    let too_few = |sessions: &u32| *sessions < 20;
    if options.members < 10 || options.sessions.iter().any(too_few) {
        Err(String::from("at least 10 members and 20 sessions are needed"))
    } else {
        Ok(options)
    }
}

fn parse_list(option: &str, argv: Option<String>) -> Result<Vec<u32>, String> {
    let parse_one = |text: &str| parse_value(option, Some(text.to_owned()));
    argv.unwrap_or_default().split(',').map(parse_one).collect()
}

fn thread_cpu_time() -> Duration {
    let time = clock_gettime(ClockId::ThreadCPUTime);
    let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
    Duration::from_secs(seconds) + Duration::from_nanos(u64::try_from(time.tv_nsec).unwrap_or(0))
}

/// Resident set size from `/proc`, or zero if unavailable.
fn resident_bytes() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).unwrap_or_default();
    let kib = line.split_whitespace().next().and_then(|kib| kib.parse::<u64>().ok());
    kib.unwrap_or(0) * 1024
}

fn format_text(results: &[ScaleResult]) -> String {
    let mut text = String::from(
        "SIMULATED: five real replicas, a perfect network, no sockets, no system calls.\n\
         cpu: processor time of this host for the replicas' own code; in % of a core at rest\n",
    );
    for result in results {
        text += &format!(
            "\n{} sessions, {} elections, {} members: {:.1} MB a replica, snapshot {:.1} MB\n",
            result.sessions,
            result.elections,
            result.members,
            result.memory as f64 / 1e6,
            result.snapshot as f64 / 1e6,
        );
        for phase in &result.parts {
            text += &format_phase(phase);
        }
    }
    text += "\ngrowth with the number of elections (n^x; 0: constant, 1: linear)\n";
    for (name, slope) in slopes(results) {
        text += &format!("  {name:<44} x = {slope:.2}\n");
    }
    text
}

fn format_phase(phase: &PhaseStats) -> String {
    let work = format!(
        "  {:<24} {:>8} operations, {:>8.3} us of cpu each, {} entries; {:.1} virtual ms",
        phase.name,
        phase.operations,
        phase.cpu_us_per_op(),
        phase.entries,
        phase.virtual_ms,
    );
    let [leader, follower, encoding] =
        [phase.leader_cpu_ms, phase.follower_cpu_ms, phase.encoding_cpu_ms];
    // CPU utilisation is meaningful only in the idle phase: elsewhere virtual time consists only of
    // waits.
    if phase.name == IDLE_PHASE {
        let share = |ms: f64| ms / phase.virtual_ms * 100.0;
        let per_second = |number: u64| number as f64 / phase.virtual_ms * 1000.0;
        return format!(
            "{work}\n{:29}leader {:.2} %, a follower {:.2} %, encoding {:.2} %; {:.0} frames/s, \
             {:.0} kB/s\n",
            "",
            share(leader),
            share(follower),
            share(encoding),
            per_second(phase.frames),
            per_second(phase.bytes) / 1e3,
        );
    }
    format!(
        "{work}\n{:29}leader {leader:.1} ms, a follower {follower:.1} ms, encoding {encoding:.1} \
         ms; {} frames, {:.1} MB\n",
        "",
        phase.frames,
        phase.bytes as f64 / 1e6,
    )
}

/// Extracts one metric from the result of one size.
type Metric = fn(&ScaleResult) -> f64;

/// Growth exponents from a log-log least-squares fit. Requires at least three sizes.
fn slopes(results: &[ScaleResult]) -> Vec<(&'static str, f64)> {
    let metrics: [(&str, Metric); 8] = [
        ("memory of a replica", |run| run.memory as f64),
        ("at rest: cpu of the leader", |run| run.parts[1].leader_cpu_ms),
        ("at rest: cpu of a follower", |run| run.parts[1].follower_cpu_ms),
        ("at rest: frames", |run| run.parts[1].frames as f64),
        ("at rest: bytes", |run| run.parts[1].bytes as f64),
        ("cpu of one write (open, contend)", |run| run.parts[0].cpu_us_per_op()),
        ("a tenth dies, proved: cpu of all", |run| {
            run.parts[2].cpu_us_per_op() * run.parts[2].operations as f64
        }),
        ("a tenth dies, proved: virtual time", |run| run.parts[2].virtual_ms),
    ];
    let slope = |metric: Metric| {
        let points =
            results.iter().map(|run| (f64::from(run.elections).ln(), metric(run).max(1e-9).ln()));
        let points: Vec<(f64, f64)> = points.collect();
        let count = points.len() as f64;
        let x = points.iter().map(|point| point.0).sum::<f64>() / count;
        let y = points.iter().map(|point| point.1).sum::<f64>() / count;
        let covariance: f64 = points.iter().map(|(a, b)| (a - x) * (b - y)).sum();
        let variance: f64 = points.iter().map(|(a, _)| (a - x).powi(2)).sum();
        covariance / variance
    };
    if results.len() < 3 {
        return Vec::new();
    }
    metrics.into_iter().map(|(name, metric)| (name, slope(metric))).collect()
}

fn format_json(results: &[ScaleResult]) -> String {
    let slopes: Vec<_> = slopes(results)
        .into_iter()
        .map(|(name, exponent)| json!({ "name": name, "exponent": exponent }))
        .collect();
    json!({ "v": 1, "simulated": true, "sizes": results, "slopes": slopes }).to_string()
}
