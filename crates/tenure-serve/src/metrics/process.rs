//! The standard Prometheus process metrics.

use std::{fs, sync::OnceLock};

use prometheus_client::metrics::counter::ConstCounter;
use rustix::process::{Resource, getrlimit};

use super::registry::Scrape;

/// Clock ticks per second in `/proc`, the same on every host.
const USER_HZ: f64 = 100.0;

/// Adds the metrics of this process.
pub(super) fn add(scrape: &mut Scrape) {
    let (cpu_time, start_since_boot) = cpu_and_start_time().unwrap_or_default();
    let help = "Processor time that this process has used";
    scrape.add("process_cpu_seconds", help, Some(ConstCounter::new(cpu_time)));
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let kilobytes = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kilobytes = kilobytes.and_then(|text| text.trim().trim_end_matches(" kB").parse().ok());
    let help = "Memory of this process that is in use";
    scrape.gauge("process_resident_memory_bytes", help, Some(kilobytes.unwrap_or(0.0) * 1024.0));
    #[allow(clippy::cast_precision_loss)] // descriptor counts are small
    let count = |fds: u64| fds as f64;
    // Exclude the descriptor of the directory itself.
    let open = count(fs::read_dir("/proc/self/fd").map_or(1, Iterator::count) as u64 - 1);
    scrape.gauge("process_open_fds", "Files and connections that are open", Some(open));
    let limit = getrlimit(Resource::Nofile).current.map_or(f64::INFINITY, count);
    scrape.gauge("process_max_fds", "Limit of open files and connections", Some(limit));
    let help = "When this process was started, by the clock of its machine";
    let started = boot_time().unwrap_or_default() + start_since_boot;
    scrape.gauge("process_start_time_seconds", help, Some(started));
}

/// The CPU time used, and the start time since boot, in seconds.
fn cpu_and_start_time() -> Option<(f64, f64)> {
    let text = fs::read_to_string("/proc/self/stat").ok()?;
    // Skip the command name, which may contain anything.
    let fields: Vec<_> = text.rsplit_once(')')?.1.split_ascii_whitespace().collect();
    let field = |index: usize| fields.get(index)?.parse::<f64>().ok();
    // These are `utime`, `stime` and `starttime` in proc(5).
    Some(((field(11)? + field(12)?) / USER_HZ, field(19)? / USER_HZ))
}

/// The host's boot time, in seconds since the epoch.
fn boot_time() -> Option<f64> {
    static BOOT_TIME: OnceLock<Option<f64>> = OnceLock::new();
    *BOOT_TIME.get_or_init(|| {
        let text = fs::read_to_string("/proc/stat").ok()?;
        text.lines().find_map(|line| line.strip_prefix("btime "))?.trim().parse().ok()
    })
}
