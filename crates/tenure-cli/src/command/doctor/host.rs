//! Host checks that matter for leases: clocks, stalls, throttling, pressure, proof of death and
//! disk.

use std::{
    fs::{self, File},
    io::{self, Write},
    path::Path,
    process::{Command, Stdio},
    time::{Duration, Instant},
};

use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    process::{Pid, PidfdFlags, pidfd_open},
    time::{ClockId, clock_gettime},
};
use tenure_command::{output::time::span, realtime};
use tenure_core::timing::Ttl;

use super::{Diagnostic, is_risky};

/// Number of 1 ms sleeps used to measure scheduling stalls.
const STALL_SAMPLES: u32 = 700;
/// Number of timed writes.
const WRITE_SAMPLES: usize = 30;
/// The sysfs file that names the current clock source.
const CLOCKSOURCE_PATH: &str = "/sys/devices/system/clocksource/clocksource0/current_clocksource";
/// Clock sources that need no hypercall and do not jump.
const GOOD_CLOCKS: [&str; 6] = [
    "tsc",
    "kvm-clock",
    "arch_sys_counter",
    "hyperv_clocksource_tsc_page",
    "xen",
    "riscv_clocksource",
];

pub(super) fn checks(ttl: Ttl, data_dir: Option<&Path>) -> Vec<Diagnostic> {
    let mut checks = vec![check_pidfd()];
    checks.extend(clock_source(CLOCKSOURCE_PATH));
    checks.extend([check_suspend(), check_realtime(), check_stalls(ttl)]);
    checks.extend(check_throttling());
    checks.extend(["cpu", "io", "memory"].into_iter().filter_map(check_pressure));
    checks.extend(data_dir.map(|dir| check_disk(dir, ttl)));
    checks
}

/// Checks that a pidfd reports a process's death promptly.
fn check_pidfd() -> Diagnostic {
    let name = "exit detection";
    let advice = "leases still expire one ttl after a crash; Linux 5.3 or later is needed, \
                  and a sandbox must allow pidfd_open";
    match measure_death_detection() {
        Ok(latency) => Diagnostic::ok(name, format!("process exit detected in {}", span(latency))),
        Err(error) => Diagnostic::warn_if(true, name, format!("unavailable: {error}"), advice),
    }
}

/// Never a warning: leases work without real-time priority too.
fn check_realtime() -> Diagnostic {
    let finding = match realtime::check_allowed() {
        Ok(()) => String::from("--realtime is allowed"),
        Err(error) => format!("--realtime is not allowed ({error}): {}", realtime::PERMISSION_HINT),
    };
    Diagnostic::ok("real time", finding)
}

fn measure_death_detection() -> io::Result<Duration> {
    // `cat` exists on every system and runs until it is killed.
    let mut child = Command::new("cat").stdin(Stdio::piped()).stdout(Stdio::null()).spawn()?;
    let result = (|| {
        let pid = Pid::from_child(&child);
        let pidfd = pidfd_open(pid, PidfdFlags::empty())?;
        let started_at = Instant::now();
        rustix::process::kill_process(pid, rustix::process::Signal::KILL)?;
        let timeout = Timespec { tv_sec: 2, tv_nsec: 0 };
        match poll(&mut [PollFd::new(&pidfd, PollFlags::IN)], Some(&timeout))? {
            0 => Err(io::Error::new(io::ErrorKind::TimedOut, "the pidfd did not become readable")),
            _ => Ok(started_at.elapsed()),
        }
    })();
    // Kill the child in case the test failed before doing so.
    let _ = child.kill();
    child.wait()?;
    result
}

/// Returns `None` if the clock source cannot be read, rather than reporting it as good.
fn clock_source(path: &str) -> Option<Diagnostic> {
    let source = fs::read_to_string(path).ok()?;
    let source = source.trim();
    let is_problem = !GOOD_CLOCKS.contains(&source);
    let advice =
        "this clock source is slow or a fallback; leases tolerate 1 % of drift, see --drift";
    Some(Diagnostic::warn_if(is_problem, "clock", format!("clock source {source}"), advice))
}

/// Reports the time spent in suspend. Leases use `CLOCK_BOOTTIME`, which includes it.
fn check_suspend() -> Diagnostic {
    let read_clock = |clock| {
        let time = clock_gettime(clock);
        let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
        Duration::new(seconds, u32::try_from(time.tv_nsec).unwrap_or(0))
    };
    let suspend_time = read_clock(ClockId::Boottime).saturating_sub(read_clock(ClockId::Monotonic));
    if suspend_time < Duration::from_secs(1) {
        return Diagnostic::ok("suspend", "not suspended since boot");
    }
    // Not a problem: a suspended holder has lost its lease and finds out before it acts.
    Diagnostic::ok(
        "suspend",
        format!("suspended for {} since boot; leases count that time", span(suspend_time)),
    )
}

/// Measures how long a runnable process waits to be scheduled.
fn check_stalls(ttl: Ttl) -> Diagnostic {
    let step = Duration::from_millis(1);
    let mut max_stall = Duration::ZERO;
    for _ in 0..STALL_SAMPLES {
        let started_at = Instant::now();
        std::thread::sleep(step);
        max_stall = max_stall.max(started_at.elapsed().saturating_sub(step));
    }
    let advice = format!(
        "the machine is overloaded, or its hypervisor is: a lease of {ttl} may expire between two \
         renewals; add CPUs, or use a longer --ttl"
    );
    let finding = format!("maximum delay in {} ms: {}", STALL_SAMPLES, span(max_stall));
    Diagnostic::warn_if(is_risky(max_stall, ttl), "stalls", finding, advice)
}

/// Checks whether this process's cgroup has been CPU-throttled.
fn check_throttling() -> Option<Diagnostic> {
    let cgroups = fs::read_to_string("/proc/self/cgroup").ok()?;
    let path = cgroups.lines().find_map(|line| line.strip_prefix("0::"))?;
    let group = Path::new("/sys/fs/cgroup").join(path.trim_start_matches('/'));
    let stat = fs::read_to_string(group.join("cpu.stat")).ok()?;
    let counter = |name: &str| {
        let value =
            stat.lines().find_map(|line| line.strip_prefix(name)?.trim().parse::<u64>().ok());
        value.unwrap_or(0)
    };
    let throttle_count = counter("nr_throttled ");
    let micros = counter("throttled_usec ");
    let limit = fs::read_to_string(group.join("cpu.max")).unwrap_or_default();
    let limit = match limit.split_whitespace().next() {
        None | Some("max") => String::from("no limit"),
        Some(_) => format!("limit {}", limit.trim()),
    };
    let finding = match throttle_count {
        0 => format!("{limit}, never throttled"),
        _ => format!(
            "{limit}, throttled {throttle_count} times, {} in total",
            span(Duration::from_micros(micros))
        ),
    };
    let advice = "a throttled process cannot renew: raise cpu.max (in Kubernetes the CPU limit, or \
        remove it)";
    Some(Diagnostic::warn_if(throttle_count > 0, "cpu limit", finding, advice))
}

/// Checks pressure stall information (PSI): the share of the last ten seconds in which some task
/// was stalled.
fn check_pressure(resource: &'static str) -> Option<Diagnostic> {
    let text = fs::read_to_string(format!("/proc/pressure/{resource}")).ok()?;
    let share = parse_some_avg10(&text)?;
    let name = match resource {
        "cpu" => "cpu pressure",
        "io" => "disk pressure",
        _ => "memory pressure",
    };
    let advice = match resource {
        "cpu" => "CPU contention can delay renewals",
        "io" => "the disk is busy: durable writes take longer, and so do elections",
        _ => "memory is low: page faults can delay renewals",
    };
    let finding = format!("tasks stalled for {share:.0} % of the last 10 s");
    Some(Diagnostic::warn_if(share > 40.0, name, finding, advice))
}

fn parse_some_avg10(text: &str) -> Option<f64> {
    let line = text.lines().find(|line| line.starts_with("some "))?;
    line.split_whitespace().find_map(|word| word.strip_prefix("avg10=")?.parse().ok())
}

/// Measures the latency of a small write with fsync.
fn check_disk(dir: &Path, ttl: Ttl) -> Diagnostic {
    let name = "disk";
    let advice = "every grant waits for an fsync on a quorum of nodes: use a dedicated local disk";
    match measure_fsync(dir) {
        Ok(latencies) => {
            let median = latencies[latencies.len() / 2];
            let worst = latencies[latencies.len() - 1];
            let finding = format!("fsync latency {}, max {}", span(median), span(worst));
            Diagnostic::warn_if(is_risky(worst, ttl), name, finding, advice)
        }
        Err(error) => {
            let finding = format!("cannot write to {}: {error}", dir.display());
            Diagnostic::warn_if(
                true,
                name,
                finding,
                "give a directory that exists and belongs to the user",
            )
        }
    }
}

/// Returns the latencies in ascending order, at least one. The file is unlinked first, so it never
/// stays behind.
fn measure_fsync(dir: &Path) -> io::Result<Vec<Duration>> {
    let path = dir.join(format!(".tenure-doctor-{}", std::process::id()));
    let mut file = File::options().write(true).create_new(true).open(&path)?;
    fs::remove_file(&path)?;
    let mut latencies = Vec::new();
    for _ in 0..WRITE_SAMPLES {
        let started_at = Instant::now();
        file.write_all(&[7; 512])?;
        file.sync_data()?;
        latencies.push(started_at.elapsed());
    }
    latencies.sort_unstable();
    Ok(latencies)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pidfd_detects_process_death() {
        let check = check_pidfd();
        assert_eq!(check.advice, None, "{check:?}");
    }

    #[test]
    fn unreadable_clock_source_is_not_reported() {
        assert_eq!(clock_source("/no/such/file"), None);
    }

    #[test]
    fn parses_the_kernel_psi_format() {
        let text =
            "some avg10=12.50 avg60=1.00 avg300=0.00 total=5\nfull avg10=0.00 avg60=0 total=1\n";
        assert_eq!(parse_some_avg10(text), Some(12.5));
        assert_eq!(parse_some_avg10("rubbish"), None);
    }

    #[test]
    fn disk_check_leaves_no_files() {
        let dir = std::env::temp_dir().join(format!("tenure-doctor-test-{}", std::process::id()));
        fs::create_dir(&dir).unwrap();
        let check = check_disk(&dir, Ttl::MAX);
        assert_eq!(check.advice, None, "{check:?}");
        // Fails unless the directory is empty.
        fs::remove_dir(&dir).unwrap();
        assert!(check_disk(&dir, Ttl::MAX).advice.is_some());
    }
}
