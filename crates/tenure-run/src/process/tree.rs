//! Finds, signals and reaps the descendants of a process.
//!
//! A supervisor is a *subreaper*: orphans below it become its children, even after `setsid` and a
//! double fork. So every process that it started stays a descendant until it dies, and `ECHILD`
//! proves that none is left.
//!
//! There are two ways to find descendants. A *walk* follows the kernel's lists of children: it is
//! cheap, but may miss a process while the tree changes. A *scan* reads every process in `/proc`.

use std::{collections::BTreeSet, fs, io, path::PathBuf, sync::Once};

use rustix::{
    io::Errno,
    process::{
        Pid, PidfdFlags, Signal, WaitId, WaitIdOptions, WaitOptions, WaitStatus, kill_process,
        pidfd_open, pidfd_send_signal, test_kill_process, test_kill_process_group, wait, waitid,
    },
};
use tenure_command::process::{from_pid, to_pid};
use tenure_core::Moment;
use tenure_quorum::clock;

use crate::machine::{End, recipients::Process};

/// Maximum number of leftover processes to name in a message.
const MAX_NAMES: usize = 8;
/// For a tree with more processes, one scan of `/proc` is about as fast as repeated walks.
const MAX_WALKED: usize = 64;
/// How often a tree that keeps changing is walked, before all of `/proc` is scanned.
const MAX_WALKS: usize = 4;

/// The programs that are known to pass no signal on to their children.
const SHELLS: [&str; 15] = [
    "ash", "bash", "busybox", "csh", "dash", "fish", "ksh", "ksh93", "mksh", "posh", "rbash", "sh",
    "tcsh", "yash", "zsh",
];

fn read_stat(pid: u32) -> Option<Process> {
    // The name may be any bytes.
    parse_stat(pid, &String::from_utf8_lossy(&fs::read(format!("/proc/{pid}/stat")).ok()?))
}

/// Parses `/proc/PID/stat`, whose fields proc_pid_stat(5) numbers from 1.
fn parse_stat(pid: u32, stat: &str) -> Option<Process> {
    // The name is in parentheses, and may itself contain parentheses.
    let (_, rest) = stat.rsplit_once(')')?;
    let fields: Vec<_> = rest.split_ascii_whitespace().collect();
    let field = |number: usize| fields.get(number - 3).copied();
    Some(Process {
        pid,
        is_zombie: matches!(field(3)?, "Z" | "X"),
        parent: field(4)?.parse().ok()?,
        // A process that is being reaped has the group -1.
        group: field(5)?.parse().unwrap_or(0),
        session: field(6)?.parse().unwrap_or(0),
        start_time: field(22)?.parse().ok()?,
        ignored_signals: field(33)?.parse().ok()?,
        caught_signals: field(34)?.parse().ok()?,
        is_shell: false,
    })
}

fn read_table() -> io::Result<Vec<Process>> {
    let mut processes = Vec::new();
    for entry in fs::read_dir("/proc")? {
        let name = entry?.file_name();
        if let Some(pid) = name.to_str().and_then(|name| name.parse().ok()) {
            // The process may have exited since the directory was read.
            processes.extend(read_stat(pid));
        }
    }
    Ok(processes)
}

/// The descendants of this process, parents first, as far as they are found by `deadline`.
///
/// This walks the tree once, so the cost does not grow with the host's other processes. But the
/// kernel may omit a child from its list while a sibling exits. A kill must not miss one, so it uses
/// [`live_descendants`], which repeats the walk until the result is stable.
pub(crate) fn list_descendants(deadline: Option<Moment>) -> Vec<Process> {
    let root = std::process::id();
    let processes = walk(root, deadline, usize::MAX);
    mark_shells(processes.unwrap_or_else(|| live_descendants(root, &[]).unwrap_or_default()))
}

/// Follows the kernel's lists of children. `None` if there are more than `limit` processes, or the
/// kernel was built without `CONFIG_PROC_CHILDREN`.
fn walk(root: u32, deadline: Option<Moment>, limit: usize) -> Option<Vec<Process>> {
    fs::metadata(format!("/proc/{root}/task/{root}/children")).ok()?;
    let has_time = || deadline.is_none_or(|deadline| clock::moment() < deadline);
    // A signal to the group may kill a shell during the walk. Its children then move to the root's
    // list, which was already read. So read that list twice more: once for the orphans of a shell,
    // and once for those of a nested shell. `seen` skips the processes that were already found.
    let mut parents = vec![root; 3];
    let (mut processes, mut seen) = (Vec::new(), BTreeSet::new());
    while let Some(parent) = parents.pop() {
        let tasks = PathBuf::from(format!("/proc/{parent}/task"));
        // Tenure forks only on its main thread, which also adopts the orphans.
        let threads = if parent == std::process::id() {
            vec![tasks.join(parent.to_string())]
        } else {
            fs::read_dir(tasks).into_iter().flatten().flatten().map(|entry| entry.path()).collect()
        };
        for thread in threads.iter().take_while(|_| has_time()) {
            let list = fs::read_to_string(thread.join("children")).unwrap_or_default();
            let pids = list.split_ascii_whitespace().filter_map(|pid| pid.parse().ok());
            let new_pids = pids.take_while(|_| has_time()).filter(|pid| seen.insert(*pid));
            for child in new_pids.filter_map(read_stat) {
                parents.push(child.pid);
                processes.push(child);
                if processes.len() > limit {
                    return None;
                }
            }
        }
    }
    Some(processes)
}

/// The descendants on which two walks in a row agree. A walk misses a process only if the tree
/// changes meanwhile.
fn stable_descendants(root: u32) -> Option<Vec<Process>> {
    let edge = |process: &Process| (process.pid, process.parent);
    let mut previous = walk(root, None, MAX_WALKED)?;
    for _ in 1..MAX_WALKS {
        let current = walk(root, None, MAX_WALKED)?;
        if current.iter().map(edge).eq(previous.iter().map(edge)) {
            return Some(current);
        }
        previous = current;
    }
    None
}

/// The live members of these process groups, parents first.
pub(crate) fn list_groups(is_listed: impl Fn(u32) -> bool) -> Vec<Process> {
    let mut processes = read_table().unwrap_or_default();
    processes.retain(|process| !process.is_zombie && is_listed(process.group));
    processes.sort_by_key(|process| (process.start_time, process.pid));
    mark_shells(processes)
}

/// Uses `argv[0]`, because a script's process has the name of the script, and `/proc/PID/exe` of
/// another user is not readable in most containers.
fn mark_shells(mut processes: Vec<Process>) -> Vec<Process> {
    let parents: BTreeSet<_> = processes.iter().map(|process| process.parent).collect();
    for process in processes.iter_mut().filter(|process| parents.contains(&process.pid)) {
        let line = fs::read(format!("/proc/{}/cmdline", process.pid)).unwrap_or_default();
        process.is_shell = is_shell(&String::from_utf8_lossy(&line));
    }
    processes
}

/// Takes a path, or the content of `/proc/PID/cmdline`.
pub(crate) fn is_shell(command_line: &str) -> bool {
    let name = command_line.split('\0').next().and_then(|path| path.rsplit('/').next());
    // A login shell's name begins with a hyphen.
    name.is_some_and(|name| SHELLS.contains(&name.trim_start_matches('-')))
}

/// The live descendants of a process, except those in `excluded`.
///
/// In an outage, every supervisor of the host gets here at once. So this scans `/proc` only if the
/// tree is too large, keeps changing, or cannot be walked.
pub(crate) fn live_descendants(root: u32, excluded: &[u32]) -> io::Result<Vec<Process>> {
    // Without a child there is no descendant. `NOWAIT` checks that without reaping one.
    let peek = WaitIdOptions::EXITED | WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
    if root == std::process::id() && matches!(waitid(WaitId::All, peek), Err(Errno::CHILD)) {
        return Ok(Vec::new());
    }
    let mut result = match stable_descendants(root) {
        Some(processes) => processes,
        None => descendants(root, &read_table()?),
    };
    result.retain(|entry| !entry.is_zombie && !excluded.contains(&entry.pid));
    Ok(result)
}

fn descendants(root: u32, processes: &[Process]) -> Vec<Process> {
    let mut parents = vec![root];
    let mut result = Vec::new();
    while let Some(parent) = parents.pop() {
        for entry in processes.iter().filter(|entry| entry.parent == parent && entry.pid != root) {
            parents.push(entry.pid);
            result.push(*entry);
        }
    }
    result
}

/// The names and PIDs of the first few live descendants.
pub(crate) fn descendant_names(root: u32) -> Vec<String> {
    describe(&live_descendants(root, &[]).unwrap_or_default())
}

/// Like [`descendant_names`], for the descendants that this process is not permitted to signal.
pub(crate) fn unkillable(root: u32) -> Vec<String> {
    let mut processes = live_descendants(root, &[]).unwrap_or_default();
    processes.retain(|entry| to_pid(entry.pid).map(test_kill_process) == Some(Err(Errno::PERM)));
    describe(&processes)
}

/// The names and PIDs of the first few of these processes that are alive.
pub(crate) fn describe(processes: &[Process]) -> Vec<String> {
    let name = |entry: &Process| {
        let name = fs::read_to_string(format!("/proc/{}/comm", entry.pid)).ok()?;
        Some(format!("{} ({})", name.trim_end(), entry.pid))
    };
    processes.iter().filter(|entry| !entry.is_zombie).filter_map(name).take(MAX_NAMES).collect()
}

/// Whether `pid` is `root` or its descendant. `None` if it has exited.
pub(crate) fn is_descendant(pid: u32, root: u32) -> Option<bool> {
    let mut current = pid;
    // If an ancestor exits meanwhile, its children are reparented to a subreaper further up.
    while current != root {
        match read_stat(current) {
            Some(entry) if entry.parent > 0 => current = entry.parent,
            Some(_) => return Some(false),
            None => return None,
        }
    }
    Some(true)
}

/// The process group of a process. `None` if it has no id in this namespace, as when a container's
/// first process belongs to a group outside.
pub(crate) fn group_of(pid: u32) -> Option<u32> {
    let pid = i32::try_from(pid).ok().map(nix::unistd::Pid::from_raw)?;
    let group = nix::unistd::getpgid(Some(pid)).ok()?;
    u32::try_from(group.as_raw()).ok().filter(|group| *group > 0)
}

/// This process's session. `/proc` shows one outside this PID namespace as 0.
pub(crate) fn own_session() -> Option<u32> {
    Some(read_stat(std::process::id())?.session)
}

/// This process's group. See [`group_of`].
pub(crate) fn own_group() -> Option<Pid> {
    group_of(std::process::id()).and_then(to_pid)
}

/// Whether a process group is empty.
pub(crate) fn is_group_empty(group: Pid) -> bool {
    test_kill_process_group(group) == Err(Errno::SRCH)
}

/// Whether `/proc` belongs to this process's PID namespace.
pub(crate) fn proc_matches_namespace() -> bool {
    let link = fs::read_link("/proc/self");
    link.is_ok_and(|link| link.as_os_str() == std::process::id().to_string().as_str())
}

/// Sends a signal to each live descendant, and returns their number.
pub(crate) fn signal_all(root: u32, excluded: &[u32], signal: Signal) -> io::Result<usize> {
    let processes = live_descendants(root, excluded)?;
    for entry in &processes {
        send(entry, signal);
    }
    Ok(processes.len())
}

/// Kills all descendants. One of them may fork meanwhile, so this repeats until a search finds no
/// process that it has not signalled yet, for at most 8 searches. It does not wait for them to exit.
///
/// Returns true if the last search found no live descendant. Only `ECHILD` proves that none is left.
pub(crate) fn kill_all(root: u32, excluded: &[u32]) -> io::Result<bool> {
    let mut killed = BTreeSet::new();
    for _ in 0..8 {
        let mut processes = live_descendants(root, excluded)?;
        let is_empty = processes.is_empty();
        // A killed process needs the processor to exit, so further searches would only delay it.
        processes.retain(|process| killed.insert((process.pid, process.start_time)));
        if processes.is_empty() {
            return Ok(is_empty);
        }
        for process in &processes {
            send(process, Signal::KILL);
        }
    }
    Ok(false)
}

/// Sends a signal to a process, unless its PID has been reused.
pub(crate) fn send(entry: &Process, signal: Signal) {
    let Some(pid) = to_pid(entry.pid) else { return };
    let pidfd = match pidfd_open(pid, PidfdFlags::empty()) {
        Ok(pidfd) => Some(pidfd),
        // Some container engines forbid pidfds, and older kernels do not have them.
        Err(Errno::PERM | Errno::NOSYS) => None,
        Err(_) => return,
    };
    if read_stat(entry.pid).is_some_and(|current| current.start_time == entry.start_time) {
        // The process may have exited, or belong to another user; the next scan shows that.
        let _ = match pidfd {
            Some(pidfd) => pidfd_send_signal(&pidfd, signal),
            None => kill_process(pid, signal),
        };
    }
}

/// The result of a non-blocking `wait`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WaitResult {
    /// The child exited.
    Exited(u32, End),
    /// A signal stopped the child.
    Stopped(u32, i32),
    /// No child has changed state, as far as is known. There may be children.
    NoChange,
    /// There is no child, so there is no descendant.
    NoChildren,
}

/// Reaps the next child that changed state, without blocking.
pub(crate) fn try_wait() -> WaitResult {
    decode_wait(wait(WaitOptions::NOHANG | WaitOptions::UNTRACED))
}

fn decode_wait(result: Result<Option<(Pid, WaitStatus)>, Errno>) -> WaitResult {
    match result {
        Ok(Some((pid, status))) => {
            let pid = from_pid(pid);
            decode_status(pid, status)
        }
        Ok(None) => WaitResult::NoChange,
        Err(Errno::CHILD) => WaitResult::NoChildren,
        // Any other error, for example from a seccomp filter, proves nothing. Reporting it as "no
        // children" would release leadership while the command runs.
        Err(error) => {
            static LOGGED: Once = Once::new();
            LOGGED.call_once(|| tracing::error!(%error, "cannot wait for child processes"));
            WaitResult::NoChange
        }
    }
}

fn decode_status(pid: u32, status: WaitStatus) -> WaitResult {
    let byte = |number: i32| u8::try_from(number).unwrap_or(u8::MAX);
    if let Some(signal) = status.stopping_signal() {
        return WaitResult::Stopped(pid, signal);
    }
    match (status.exit_status(), status.terminating_signal()) {
        (Some(code), _) => WaitResult::Exited(pid, End::Code(byte(code))),
        (None, Some(signal)) => WaitResult::Exited(pid, End::Signal(byte(signal))),
        (None, None) => WaitResult::NoChange,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_stat_with_parentheses_in_the_name() {
        let stat =
            "7 (a) Z 1 (b) S 3 5 7 0 -1 4 1 0 0 0 0 0 0 0 20 0 1 0 991 1 1 0 0 0 0 0 0 0 0 6 0";
        let entry = parse_stat(7, stat).unwrap();
        let expected = Process { pid: 7, parent: 3, group: 5, session: 7, ..Process::default() };
        assert_eq!(entry, Process { start_time: 991, ignored_signals: 6, ..expected });
        assert_eq!(parse_stat(7, "7 (x"), None);
        assert!(read_stat(std::process::id()).is_some() && proc_matches_namespace());
    }

    #[test]
    fn shell_is_recognised_by_its_first_argument() {
        assert!(["/bin/sh\0./run\0", "bash\0-c\0x\0", "-zsh\0"].into_iter().all(is_shell));
        assert!(!["ssh\0sh\0", "/opt/sh/app\0", "npm start\0", ""].into_iter().any(is_shell));
    }

    /// Regression: every error was taken as proof that no descendant is left.
    #[test]
    fn only_echild_proves_that_no_child_is_left() {
        assert_eq!(decode_wait(Err(Errno::CHILD)), WaitResult::NoChildren);
        for error in [Errno::INTR, Errno::INVAL, Errno::PERM, Errno::NOSYS] {
            assert_eq!(decode_wait(Err(error)), WaitResult::NoChange, "{error}");
        }
    }

    #[test]
    fn finds_descendants_of_zombies() {
        let entry =
            |pid, parent, is_zombie| Process { pid, parent, is_zombie, ..Process::default() };
        let processes = [
            entry(1, 0, false),
            entry(5, 1, false),
            entry(6, 5, true),
            entry(7, 6, false),
            entry(8, 1, false),
        ];
        let mut pids: Vec<_> = descendants(5, &processes).iter().map(|entry| entry.pid).collect();
        pids.sort_unstable();
        assert_eq!(pids, [6, 7]);
        assert_eq!(descendants(8, &processes), []);
    }
}
