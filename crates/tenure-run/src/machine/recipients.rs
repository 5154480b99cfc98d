//! Decides which processes a signal goes to, without I/O.
//!
//! A program with workers expects signals at its master only, which then lets the workers finish. A
//! shell passes nothing on, so the program behind it must be signalled directly. The *main
//! processes* are therefore the command and, if it is a shell, its children, through further shells.
//!
//! **Invariant:** one stop signals no process twice. Many programs abort at a second signal.

use std::collections::{BTreeMap, BTreeSet};

use clap::ValueEnum;

/// Which processes count as main processes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, ValueEnum)]
pub(crate) enum SignalScope {
    /// The command and, if it is a shell, the programs that it runs.
    #[default]
    Main,
    /// The command alone: for a script that passes signals on.
    Command,
    /// The command's process group: for a parent that is no shell and passes nothing on.
    Group,
}

/// Who gets a signal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Recipients {
    /// The main processes.
    Main(SignalScope),
    /// Every descendant.
    All,
    /// Nobody, because the command's process group has already received it.
    Delivered,
}

/// One entry of the process table.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub(crate) struct Process {
    pub(crate) pid: u32,
    pub(crate) parent: u32,
    pub(crate) group: u32,
    pub(crate) session: u32,
    /// Exited, but not yet reaped.
    pub(crate) is_zombie: bool,
    pub(crate) is_shell: bool,
    /// In ticks since boot. Distinguishes processes that reuse a PID.
    pub(crate) start_time: u64,
    /// Bit N - 1 is set if signal N is ignored.
    pub(crate) ignored_signals: u64,
    /// Bit N - 1 is set if signal N has a handler.
    pub(crate) caught_signals: u64,
}

/// The descendants of a supervisor.
#[derive(Debug, Clone, Default, Hash)]
pub(crate) struct ProcessTree {
    /// Parents come before their children. So a shell gets a signal before it sees its child exit,
    /// and does not go on to its next command.
    pub(crate) processes: Vec<Process>,
    /// The command's PID, until it has exited.
    pub(crate) command: Option<u32>,
    /// The command's process group.
    pub(crate) group: Option<u32>,
}

impl ProcessTree {
    /// The processes that `recipients` names, among those that the filter `is_open` accepts. If it rejects
    /// a process, that process's children do not count as main processes either.
    pub(crate) fn select(
        &self,
        recipients: Recipients,
        is_open: impl Fn(&Process) -> bool,
    ) -> Vec<Process> {
        let pids: BTreeSet<_> = self.processes.iter().map(|process| process.pid).collect();
        let mut selected = BTreeMap::new();
        let mut is_selected = |process: &&Process| {
            let is_named = match recipients {
                Recipients::All => true,
                Recipients::Delivered => Some(process.group) == self.group,
                Recipients::Main(scope) if pids.contains(&process.parent) => selected
                    .get(&process.parent)
                    .is_some_and(|parent| self.is_main_child(process, parent, scope)),
                Recipients::Main(scope) => self.is_main_root(process, scope),
            };
            is_named && is_open(process) && selected.insert(process.pid, **process).is_none()
        };
        self.processes.iter().filter(|process| is_selected(process)).copied().collect()
    }

    /// A hook or an adopted process, such as a sidecar, may still be serving the command, so it has
    /// to wait until that has exited.
    fn is_main_root(&self, process: &Process, scope: SignalScope) -> bool {
        self.command.is_none_or(|command| command == process.pid)
            || (scope == SignalScope::Group && Some(process.group) == self.group)
    }

    /// The processes beside the command, while that runs.
    fn sidecars(&self) -> impl Iterator<Item = &Process> {
        let pids: BTreeSet<_> = self.processes.iter().map(|process| process.pid).collect();
        self.processes.iter().filter(move |process| {
            self.command.is_some_and(|pid| pid != process.pid) && !pids.contains(&process.parent)
        })
    }

    fn is_main_child(&self, process: &Process, parent: &Process, scope: SignalScope) -> bool {
        match scope {
            SignalScope::Main => parent.is_shell,
            SignalScope::Command => false,
            SignalScope::Group => self.command.is_none() || Some(process.group) == self.group,
        }
    }
}

/// Whether a shell has a trap for `signal`, and one of its children gets that signal as well.
pub(crate) fn bypasses_trap(selected: &[Process], signal: i32) -> bool {
    let has_trap =
        |shell: &&Process| shell.is_shell && shell.caught_signals & (1 << (signal - 1)) != 0;
    selected.iter().filter(has_trap).any(|shell| selected.iter().any(|it| it.parent == shell.pid))
}

/// The processes that one stop has signalled so far.
#[derive(Debug, Clone, Hash)]
pub(crate) struct Signalled {
    stop_signal: i32,
    processes: BTreeSet<(u32, u64)>,
    /// What ran beside the command when the stop began. Like `processes`, it holds PIDs with start times.
    sidecars: BTreeSet<(u32, u64)>,
}

impl Signalled {
    pub(crate) fn new(stop_signal: i32) -> Self {
        Self { stop_signal, processes: BTreeSet::new(), sidecars: BTreeSet::new() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.processes.is_empty()
    }

    /// Returns the processes that must be sent `signal` now, and records them. What a signalled
    /// shell starts afterwards, such as a trap's clean-up, is reached only by [`Recipients::All`].
    pub(crate) fn add(
        &mut self,
        tree: &ProcessTree,
        recipients: Recipients,
        signal: i32,
    ) -> Vec<Process> {
        let id = |process: &Process| (process.pid, process.start_time);
        if self.processes.is_empty() {
            self.sidecars = tree.sidecars().map(id).collect();
        }
        let is_new = |process: &Process| !self.processes.contains(&id(process));
        let mut selected = tree.select(recipients, is_new);
        // Sidecars go last, because they may still serve the command. Leave them out while there is another
        // process to signal, or a signalled one is still alive.
        if matches!(recipients, Recipients::Main(SignalScope::Main | SignalScope::Command)) {
            let others =
                tree.select(recipients, |it| is_new(it) && !self.sidecars.contains(&id(it)));
            if !others.is_empty() || tree.processes.iter().any(|it| !is_new(it) && !it.is_zombie) {
                selected = others;
            }
        }
        // A script's background jobs ignore SIGINT and SIGQUIT, so they still need the stop signal.
        let has_effect = |process: &&Process| {
            signal == self.stop_signal || process.ignored_signals & (1 << (signal - 1)) == 0
        };
        self.processes.extend(selected.iter().filter(has_effect).map(id));
        if recipients == Recipients::Delivered { Vec::new() } else { selected }
    }
}

#[cfg(test)]
mod tests {
    use super::{Recipients::*, SignalScope::Group, *};

    const SUPERVISOR: u32 = 1;
    const INT: i32 = 2;
    const TERM: i32 = 15;
    const MAIN: Recipients = Main(SignalScope::Main);

    /// A script (10) runs a second script (11) with a master (12) and its worker (13). It has also
    /// left a background process (14), and a daemon (20) with a worker (21).
    fn tree() -> ProcessTree {
        let process = |(pid, parent)| {
            let (group, is_shell) = (pid / 10 * 10, pid < 12);
            Process { pid, parent, group, is_shell, ..Process::default() }
        };
        let parents = [SUPERVISOR, 10, 11, 12, SUPERVISOR, SUPERVISOR, 20];
        let processes = [10, 11, 12, 13, 14, 20, 21].into_iter().zip(parents).map(process);
        ProcessTree { processes: processes.collect(), command: Some(10), group: Some(10) }
    }

    fn exit(tree: &mut ProcessTree, pid: u32) {
        tree.command.take_if(|command| *command == pid);
        tree.processes.retain(|process| process.pid != pid);
        for child in tree.processes.iter_mut().filter(|process| process.parent == pid) {
            child.parent = SUPERVISOR;
        }
    }

    fn pids(processes: Vec<Process>) -> Vec<u32> {
        processes.into_iter().map(|process| process.pid).collect()
    }

    #[test]
    fn scope_chooses_the_main_processes() {
        let select = |recipients| pids(tree().select(recipients, |_| true));
        assert_eq!(select(MAIN), [10, 11, 12]);
        assert_eq!(select(Main(SignalScope::Command)), [10]);
        assert_eq!(select(Main(Group)), [10, 11, 12, 13, 14]);
        assert_eq!(select(All), [10, 11, 12, 13, 14, 20, 21]);
    }

    #[test]
    fn each_process_is_signalled_once_as_its_parents_exit() {
        let (mut tree, mut signalled) = (tree(), Signalled::new(TERM));
        assert_eq!(pids(signalled.add(&tree, MAIN, TERM)), [10, 11, 12]);
        let clean_up = Process { pid: 15, parent: 11, group: 10, ..Process::default() };
        tree.processes.push(clean_up);
        exit(&mut tree, 10);
        assert_eq!(signalled.add(&tree, MAIN, TERM), []);
        exit(&mut tree, 12);
        assert_eq!(pids(signalled.add(&tree, MAIN, TERM)), [13]);
        assert_eq!(pids(signalled.add(&tree, All, TERM)), [14, 20, 21, 15]);
        assert_eq!(signalled.add(&tree, All, TERM), []);
    }

    #[test]
    fn sidecars_are_signalled_last() {
        let (mut tree, mut signalled) = (tree(), Signalled::new(TERM));
        signalled.add(&tree, MAIN, TERM);
        for (exited, expected) in [(10, &[][..]), (11, &[]), (12, &[13]), (13, &[14, 20])] {
            exit(&mut tree, exited);
            assert_eq!(pids(signalled.add(&tree, MAIN, TERM)), expected, "{exited}");
        }
    }

    #[test]
    fn ctrl_c_counts_unless_it_is_ignored() {
        let (mut tree, mut signalled) = (tree(), Signalled::new(TERM));
        tree.processes[4].ignored_signals = 1 << (INT - 1);
        assert_eq!(signalled.add(&tree, Delivered, INT), []);
        assert_eq!(pids(signalled.add(&tree, All, TERM)), [14, 20, 21]);
    }
}
