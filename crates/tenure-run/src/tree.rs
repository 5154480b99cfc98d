//! The descendants of a process: who they are, and their end.
//!
//! A supervisor is a *subreaper*: a process that loses its parent below it becomes its child, also
//! after `setsid` and a double fork. So whatever was started is among the descendants until it is
//! dead, and no child left (`ECHILD`) is the kernel's proof that nothing is.

use std::{fs, io};

use rustix::{
    io::Errno,
    process::{
        Pid, PidfdFlags, Signal, WaitOptions, WaitStatus, kill_process, pidfd_open,
        pidfd_send_signal, test_kill_process, test_kill_process_group, wait,
    },
};
use tenure_command::process::{number_of, pid_of};

use crate::machine::End;

/// So many are named when something was left behind.
const MOST_NAMES: usize = 8;

/// One line of the process table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Entry {
    pid: u32,
    parent: u32,
    /// Ended, and not looked at by its parent yet.
    ended: bool,
    /// In ticks since the machine started: tells two processes with one number apart.
    began: u64,
}

impl Entry {
    fn read(pid: u32) -> Option<Self> {
        Self::parse(pid, &fs::read_to_string(format!("/proc/{pid}/stat")).ok()?)
    }

    fn parse(pid: u32, stat: &str) -> Option<Self> {
        // The name is in brackets and may hold anything, also brackets.
        let (_, rest) = stat.rsplit_once(')')?;
        let mut fields = rest.split_ascii_whitespace();
        let ended = matches!(fields.next()?, "Z" | "X");
        let parent = fields.next()?.parse().ok()?;
        // The 22nd field of the line, the 20th after the name.
        let began = fields.nth(17)?.parse().ok()?;
        Some(Self { pid, parent, ended, began })
    }
}

/// The descendants of a process that have not ended, but not the `spared` themselves.
fn living(root: u32, spared: &[u32]) -> io::Result<Vec<Entry>> {
    let mut all = Vec::new();
    for entry in fs::read_dir("/proc")? {
        let name = entry?.file_name();
        if let Some(pid) = name.to_str().and_then(|name| name.parse().ok()) {
            // The process may have ended since the directory was read.
            all.extend(Entry::read(pid));
        }
    }
    let mut found = below(root, &all);
    found.retain(|entry| !entry.ended && !spared.contains(&entry.pid));
    Ok(found)
}

fn below(root: u32, all: &[Entry]) -> Vec<Entry> {
    let mut parents = vec![root];
    let mut found = Vec::new();
    while let Some(parent) = parents.pop() {
        for entry in all.iter().filter(|entry| entry.parent == parent && entry.pid != root) {
            parents.push(entry.pid);
            found.push(*entry);
        }
    }
    found
}

/// The living descendants by name and number, a few of them.
pub(crate) fn names(root: u32) -> Vec<String> {
    describe(&living(root, &[]).unwrap_or_default())
}

/// Like [`names`], for the descendants that this process is not permitted to signal.
pub(crate) fn protected(root: u32) -> Vec<String> {
    let mut living = living(root, &[]).unwrap_or_default();
    living.retain(|entry| pid_of(entry.pid).map(test_kill_process) == Some(Err(Errno::PERM)));
    describe(&living)
}

fn describe(living: &[Entry]) -> Vec<String> {
    let name = |entry: &Entry| {
        let name = fs::read_to_string(format!("/proc/{}/comm", entry.pid)).ok()?;
        Some(format!("{} ({})", name.trim_end(), entry.pid))
    };
    living.iter().filter_map(name).take(MOST_NAMES).collect()
}

/// Whether a process descends from another one, or is it; none when it has ended.
pub(crate) fn descends(pid: u32, root: u32) -> Option<bool> {
    let mut at = pid;
    // A process that ends on the way makes its children those of a subreaper further up.
    while at != root {
        match Entry::read(at) {
            Some(entry) if entry.parent > 0 => at = entry.parent,
            Some(_) => return Some(false),
            None => return None,
        }
    }
    Some(true)
}

/// The process group of a process; none when that has no number here, as in a container whose first
/// process belongs to a group outside.
pub(crate) fn group_of(pid: u32) -> Option<u32> {
    let pid = i32::try_from(pid).ok().map(nix::unistd::Pid::from_raw)?;
    let group = nix::unistd::getpgid(Some(pid)).ok()?;
    u32::try_from(group.as_raw()).ok().filter(|group| *group > 0)
}

/// Whether nobody is left in a process group.
pub(crate) fn is_gone(group: Pid) -> bool {
    test_kill_process_group(group) == Err(Errno::SRCH)
}

/// Whether `/proc` shows the processes that this one sees.
pub(crate) fn is_own() -> bool {
    let own = fs::read_link("/proc/self");
    own.is_ok_and(|own| own.as_os_str() == std::process::id().to_string().as_str())
}

/// Sends a signal to each living descendant; gives how many there were.
pub(crate) fn signal_all(root: u32, spared: &[u32], signal: Signal) -> io::Result<usize> {
    let living = living(root, spared)?;
    for entry in &living {
        send(entry, signal);
    }
    Ok(living.len())
}

/// Kills every descendant that can be found, until a look finds none or the rounds are used
/// up: a process that forks while it is looked for shows up in the next round.
pub(crate) fn kill_all(root: u32, spared: &[u32]) -> io::Result<bool> {
    for _ in 0..8 {
        if signal_all(root, spared, Signal::KILL)? == 0 {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Sends a signal to a process and to no other that got its number meanwhile.
fn send(entry: &Entry, signal: Signal) {
    let Some(pid) = pid_of(entry.pid) else { return };
    let handle = match pidfd_open(pid, PidfdFlags::empty()) {
        Ok(handle) => Some(handle),
        // Some container engines forbid pidfds, and older kernels do not have them.
        Err(Errno::PERM | Errno::NOSYS) => None,
        Err(_) => return,
    };
    if Entry::read(entry.pid).is_some_and(|now| now.began == entry.began) {
        // The process may have ended, or belong to another user; the next look tells.
        let _ = match handle {
            Some(handle) => pidfd_send_signal(&handle, signal),
            None => kill_process(pid, signal),
        };
    }
}

/// What became of a child.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Change {
    /// The child ended.
    Ended(u32, End),
    /// A signal stopped the child.
    Stopped(u32, i32),
    /// Nothing new, but there are children.
    Nothing,
    /// There is no child, so there is no descendant.
    Empty,
}

/// The next change among the children; does not wait.
pub(crate) fn next_change() -> Change {
    match wait(WaitOptions::NOHANG | WaitOptions::UNTRACED) {
        Ok(Some((pid, status))) => {
            let pid = number_of(pid);
            change(pid, status)
        }
        Ok(None) => Change::Nothing,
        Err(_) => Change::Empty,
    }
}

fn change(pid: u32, status: WaitStatus) -> Change {
    let byte = |number: i32| u8::try_from(number).unwrap_or(u8::MAX);
    if let Some(signal) = status.stopping_signal() {
        return Change::Stopped(pid, signal);
    }
    match (status.exit_status(), status.terminating_signal()) {
        (Some(code), _) => Change::Ended(pid, End::Code(byte(code))),
        (None, Some(signal)) => Change::Ended(pid, End::Signal(byte(signal))),
        (None, None) => Change::Nothing,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_of_the_process_table_is_read_also_with_a_nasty_name() {
        let stat = "7 (a) Z 1 (b) S 3 7 7 0 -1 4194560 1 0 0 0 0 0 0 0 20 0 1 0 991 1 1";
        let entry = Entry::parse(7, stat).unwrap();
        assert_eq!(entry, Entry { pid: 7, parent: 3, ended: false, began: 991 });
        assert_eq!(Entry::parse(7, "7 (x"), None);
        assert!(Entry::read(std::process::id()).is_some() && is_own());
    }

    #[test]
    fn descendants_are_found_through_the_dead() {
        let entry = |pid, parent, ended| Entry { pid, parent, ended, began: 0 };
        let all = [
            entry(1, 0, false),
            entry(5, 1, false),
            entry(6, 5, true),
            entry(7, 6, false),
            entry(8, 1, false),
        ];
        let mut pids: Vec<_> = below(5, &all).iter().map(|entry| entry.pid).collect();
        pids.sort_unstable();
        assert_eq!(pids, [6, 7]);
        assert_eq!(below(8, &all), []);
    }
}
