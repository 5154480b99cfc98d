//! Sends signals to the processes that [`crate::machine::recipients`] selects.
//!
//! Each function takes the time of the supervisor's next step, and gives up its search for processes
//! by then. Under a CPU quota, that search could otherwise delay the kill by seconds.

use rustix::process::{Signal, kill_process, test_kill_process};
use tenure_command::process::{from_pid, to_pid};
use tenure_core::{
    Moment,
    backend::{StoreKind, StoreProfile},
};
use tenure_quorum::clock;

use super::{Children, signal_group};
use crate::{
    machine::recipients::{Process, ProcessTree, Recipients, SignalScope, bypasses_trap},
    process::tree,
    settings::target::StoreTarget,
};

impl Children {
    /// Who gets a signal that was sent to the front process, and is passed on unchanged.
    pub(crate) fn forwarding_recipients(&self) -> Recipients {
        let scope = self.settings.options.child.signal_scope.unwrap_or_default();
        match (self.signal_from_terminal, self.has_own_group(), scope) {
            // A terminal signals a whole group, but the command is in another one. Do the same there.
            (true, true, _) => Recipients::Main(SignalScope::Group),
            // The command shares the front process's group, so the terminal has signalled it too.
            (true, false, _) => Recipients::Delivered,
            (false, false, SignalScope::Group) => Recipients::Main(SignalScope::Command),
            (false, _, scope) => Recipients::Main(scope),
        }
    }

    /// Forwards a signal that is not a request to stop.
    pub(crate) fn forward(&self, signal: i32, deadline: Option<Moment>) {
        let recipients = match self.forwarding_recipients() {
            Recipients::Delivered => return,
            // Ctrl-Z suspends the workers too.
            _ if signal == Signal::CONT.as_raw() => Recipients::Main(SignalScope::Group),
            recipients => recipients,
        };
        let tree = self.tree(deadline);
        let is_hook = |pid| self.running.contains_key(&pid) && Some(pid) != tree.command;
        self.send(&tree.select(recipients, |process| !is_hook(process.pid)), &[signal], deadline);
    }

    /// Sends `signal` to those of `recipients` that this stop has not signalled, and returns their
    /// names.
    pub(crate) fn stop(
        &mut self,
        recipients: Recipients,
        signal: i32,
        deadline: Option<Moment>,
    ) -> Vec<String> {
        let mut tree = self.tree(deadline);
        if tree.command.is_none() {
            self.kill_plugin_processes(&mut tree, deadline);
        }
        // If a signal to the command's group reaches every descendant, a later kill can skip the
        // search for processes. A list that the deadline cut short does not show that.
        let is_listed = deadline.is_none_or(|deadline| clock::moment() < deadline);
        self.is_group_complete = is_listed
            && tree.processes.iter().all(|process| {
                Some(process.group) == tree.group
                    && to_pid(process.pid).map(test_kill_process) == Some(Ok(()))
            });
        let is_first = self.signalled.is_empty();
        let processes = self.signalled.add(&tree, recipients, signal);
        let names = tree::describe(&processes);
        // A suspended process cannot exit, so SIGCONT follows the signal.
        self.send(&processes, &[signal, Signal::CONT.as_raw()], deadline);
        // A script's trap may pass the signal on, so that its program gets it twice. Point that out
        // once per stop. Skip SIGINT: shells catch it even without a trap.
        if is_first
            && recipients == Recipients::Main(SignalScope::Main)
            && self.settings.options.child.signal_scope.is_none()
            && signal != Signal::INT.as_raw()
            && bypasses_trap(&processes, signal)
        {
            tracing::info!(
                "signalled both a script with a trap and its program; if the script passes the signal on or finishes its step, use --signal-scope command"
            );
        }
        names
    }

    /// The supervisor also adopts what a Kubernetes credential plugin leaves in the background, and
    /// cannot release leadership while it has any child. Such a process is not the command's, and
    /// may have inherited a blocked stop signal. So it is killed at once, and taken out of `tree`.
    fn kill_plugin_processes(&self, tree: &mut ProcessTree, deadline: Option<Moment>) {
        let has_marker = |process: &mut Process| {
            deadline.is_none_or(|deadline| clock::moment() < deadline)
                && self.is_from_plugin(process)
        };
        let processes: Vec<_> = tree.processes.extract_if(.., has_marker).collect();
        if !processes.is_empty() {
            tracing::warn!(
                processes = tree::describe(&processes).join(", "),
                "killing the background processes of the Kubernetes credential plugin; to keep them, start them before tenure"
            );
            self.send(&processes, &[Signal::KILL.as_raw()], deadline);
        }
    }

    /// Whether a Kubernetes credential plugin has started this process.
    pub(super) fn is_from_plugin(&self, process: &Process) -> bool {
        let StoreTarget::Url(url, _) = &self.settings.store else { return false };
        let marker = || format!("TENURE_PLUGIN_PARENT={}", std::process::id()).into_bytes();
        StoreProfile::of(url).kind == Some(StoreKind::Kubernetes)
            && std::fs::read(format!("/proc/{}/environ", process.pid))
                .is_ok_and(|environ| environ.split(|byte| *byte == 0).any(|it| it == marker()))
    }

    /// Like [`Self::stop`], for the first signal of a stop.
    pub(crate) fn begin_stop(
        &mut self,
        recipients: Recipients,
        signal: i32,
        deadline: Option<Moment>,
    ) -> Vec<String> {
        // A search for processes is slow while the command keeps the CPU busy, so signal its group
        // first, with one system call. No process may get the signal twice: `Delivered` only records
        // the group's members as signalled, and the second `stop` signals the remaining processes.
        if recipients == Recipients::All && self.signal_command_group(signal) {
            self.stop(Recipients::Delivered, signal, deadline);
        }
        let names = self.stop(recipients, signal, deadline);
        // Resume suspended workers, or their master process would wait for them until it is killed.
        self.signal_command_group(Signal::CONT.as_raw());
        names
    }

    /// Returns false if the command has exited, or has no group of its own.
    pub(crate) fn signal_command_group(&self, signal: i32) -> bool {
        let command = self.command_pid().filter(|_| self.has_own_group());
        let target = command.zip(Signal::from_named_raw(signal));
        target.map(|(pid, signal)| signal_group(pid, signal)).is_some()
    }

    fn tree(&self, deadline: Option<Moment>) -> ProcessTree {
        let group =
            if self.has_own_group() { self.command_group } else { self.inherited.front_group };
        // `/proc` shows a group outside this PID namespace as 0.
        let group = group.map_or(0, from_pid);
        let command = self.command_pid();
        let mut processes = tree::list_descendants(deadline);
        if let Some(pid) = command {
            match processes.iter_mut().find(|process| process.pid == pid) {
                // A process is identified by PID and start time, and the start time is unknown if a listing
                // misses the command. Always use 0 for it, or it would look new and be signalled twice.
                Some(process) => process.start_time = 0,
                // With `hidepid`, `/proc` does not show a program that has capabilities.
                None => processes.insert(0, Process { pid, group, ..Process::default() }),
            }
        }
        ProcessTree { processes, command, group: Some(group) }
    }

    fn send(&self, processes: &[Process], signals: &[i32], deadline: Option<Moment>) {
        let command = self.command_pid();
        for process in processes {
            for signal in signals.iter().copied().filter_map(Signal::from_named_raw) {
                if Some(process.pid) == command {
                    let _ = to_pid(process.pid).map(|pid| kill_process(pid, signal));
                } else if deadline.is_none_or(|deadline| clock::moment() < deadline) {
                    tree::send(process, signal);
                }
            }
        }
    }
}
