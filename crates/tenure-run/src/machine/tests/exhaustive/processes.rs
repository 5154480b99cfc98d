//! The single processes of a command: a script that runs a master, which has a worker.

use super::model::{TICK, require};
use crate::machine::{
    Config, Effect, Input, SIGINT,
    recipients::{Process, ProcessTree, Recipients, SignalScope, Signalled},
};

pub(super) const SIGNALLED_TWICE: &str = "a process is signalled twice";
pub(super) const KILL_POSTPONED: &str = "the kill comes after the drain timeout";

/// The drain timeout that the configuration must have. Its last tick is for the worker.
pub(super) const DRAIN_TICKS: u32 = 5;
const SUPERVISOR: u32 = 0;
const SCRIPT: u32 = 1;
const MASTER: u32 = 2;
const WORKER: u32 = 3;
const CLEAN_UP: u32 = 4;

#[derive(Clone, Hash)]
pub(super) struct Processes {
    tree: ProcessTree,
    signalled: Signalled,
    /// Which PIDs have really received a request to stop.
    has_signal: [bool; 5],
    /// The ticks since the first signal, until the kill.
    stop_age: Option<u32>,
    is_killed: bool,
    scope: SignalScope,
    stop_signal: i32,
    forgets_signals: bool,
}

impl Processes {
    pub(super) fn new(config: &Config, forgets_signals: bool) -> Self {
        assert_eq!(config.budget.drain_timeout, TICK * DRAIN_TICKS);
        Self::empty(config.signal_scope, config.stop_signal, forgets_signals)
    }

    fn empty(scope: SignalScope, stop_signal: i32, forgets_signals: bool) -> Self {
        Self {
            tree: ProcessTree { group: Some(SCRIPT), ..ProcessTree::default() },
            signalled: Signalled::new(stop_signal),
            has_signal: [false; 5],
            stop_age: None,
            is_killed: false,
            scope,
            stop_signal,
            forgets_signals,
        }
    }

    fn is_alive(&self, pid: u32) -> bool {
        self.tree.processes.iter().any(|process| process.pid == pid)
    }

    fn start(&mut self, pid: u32, parent: u32) {
        let is_shell = pid == SCRIPT;
        self.tree.processes.push(Process {
            pid,
            parent,
            group: SCRIPT,
            is_shell,
            ..Process::default()
        });
    }

    fn exit(&mut self, pid: u32) {
        self.tree.command.take_if(|command| *command == pid);
        self.tree.processes.retain(|process| process.pid != pid);
        for child in self.tree.processes.iter_mut().filter(|process| process.parent == pid) {
            child.parent = SUPERVISOR;
        }
    }

    pub(super) fn may_clean_up(&self) -> bool {
        self.stop_age.is_some() && self.is_alive(SCRIPT) && !self.is_alive(CLEAN_UP)
    }

    pub(super) fn clean_up(&mut self) {
        self.start(CLEAN_UP, SCRIPT);
    }

    pub(super) fn elapse(&mut self) {
        self.stop_age = self.stop_age.map(|age| DRAIN_TICKS.min(age + 1));
    }

    pub(super) fn observe(&mut self, input: Input) {
        match input {
            Input::ChildExited(_) | Input::StartFailed(_) => self.exit(SCRIPT),
            // The supervisor sees the master exit only if it has adopted it.
            Input::ChildrenAdopted
                if self.has_signal[MASTER as usize] && !self.is_alive(SCRIPT) =>
            {
                self.exit(MASTER);
            }
            Input::TreeEmpty => {
                *self = Self::empty(self.scope, self.stop_signal, self.forgets_signals);
            }
            _ => {}
        }
    }

    pub(super) fn execute(&mut self, effect: Effect, is_lease_ending: bool) -> Result<(), String> {
        let (recipients, signal) = match effect {
            Effect::Start => {
                self.tree.command = Some(SCRIPT);
                [SCRIPT, MASTER, WORKER].into_iter().for_each(|pid| self.start(pid, pid - 1));
                return Ok(());
            }
            Effect::HardKill => {
                (self.stop_age, self.is_killed) = (None, true);
                return Ok(());
            }
            Effect::SoftStop { to, signal } if !self.tree.processes.is_empty() => {
                require(self.stop_age.replace(0).is_none(), "a stop begins twice")?;
                (to, signal)
            }
            Effect::StopLeftovers => (Recipients::Main(self.scope), self.stop_signal),
            Effect::StopWorkers => (Recipients::All, self.stop_signal),
            _ => return Ok(()),
        };
        if recipients == Recipients::Delivered {
            require(signal == SIGINT, "only Ctrl-C reaches the command by itself")?;
            self.tree.processes.iter().for_each(|it| self.has_signal[it.pid as usize] = true);
        }
        if self.forgets_signals {
            self.signalled = Signalled::new(self.stop_signal);
        }
        let is_early = recipients != Recipients::All && !is_lease_ending;
        for Process { pid, parent, .. } in self.signalled.add(&self.tree, recipients, signal) {
            let had_signal = std::mem::replace(&mut self.has_signal[pid as usize], true);
            require(!had_signal, SIGNALLED_TWICE)?;
            let is_spared = match pid {
                WORKER => self.scope != SignalScope::Group,
                _ => pid == CLEAN_UP,
            };
            require(
                !(is_early && is_spared && parent != SUPERVISOR),
                "work in flight is signalled",
            )?;
        }
        Ok(())
    }

    /// Call when no timer is due.
    pub(super) fn check_deadlines(&self) -> Result<(), String> {
        let Some(age) = self.stop_age.filter(|_| !self.is_killed) else { return Ok(()) };
        require(age < DRAIN_TICKS, KILL_POSTPONED)?;
        let is_warned = self.has_signal[WORKER as usize];
        require(age < DRAIN_TICKS - 1 || is_warned, "a worker is killed without a signal")
    }
}
