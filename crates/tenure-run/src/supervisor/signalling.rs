//! Signals and job control: what the front process passes on, and what the command is sent.

use rustix::process::Signal;
use signal_hook::low_level::signal_name;
use tenure_command::output::time;
use tenure_core::Moment;
use tenure_quorum::clock;

use super::Supervisor;
use crate::{
    ipc::{Message, RecvResult},
    machine::{Input, STOP_SIGNALS, StopCause, recipients::Recipients},
    process::signals::{CANCEL_SIGNAL, SIGINT, SIGTSTP, is_terminal_access},
    report::Event,
};

impl Supervisor {
    pub(super) fn poll_front(&mut self) {
        loop {
            match self.workload.front.try_recv() {
                RecvResult::Message(Message::Signal { number, .. }, _)
                    if number == CANCEL_SIGNAL.as_raw() && self.settings.options.tick.is_some() =>
                {
                    self.tick.is_cancelled = true;
                }
                RecvResult::Message(Message::Signal { number, from_terminal }, _) => {
                    self.on_signal(number, from_terminal);
                }
                RecvResult::Message(Message::Ping, _) => self.workload.front.send(&Message::Pong),
                RecvResult::Message(Message::Interrupted, _) => self.handle(Input::Interrupted),
                RecvResult::Message(Message::ForceStop, _) => self.handle(Input::ForceStop(SIGINT)),
                RecvResult::Message(..) => {}
                RecvResult::Empty => break,
                RecvResult::Closed => break self.handle(Input::FrontGone),
            }
        }
    }

    fn on_signal(&mut self, signal: i32, from_terminal: bool) {
        self.workload.children.signal_from_terminal = from_terminal;
        // The parent of a partition or a tick logs why it sends the signal.
        let is_child = self.settings.partition.is_some() || self.event_log.tick.is_some();
        if STOP_SIGNALS.contains(&signal) && !is_child {
            tracing::info!(reason = signal_name(signal), "shutting down");
        }
        self.handle(Input::Signal(signal));
        // Suspend only for job control. Deploy tools also send SIGTSTP (Sidekiq's "quiet"), and a
        // suspended standby could not handle their SIGTERM.
        let children = &self.workload.children;
        let is_job_control = from_terminal || children.is_on_terminal();
        if signal == SIGTSTP && is_job_control && children.command_pid().is_none() {
            self.workload.front.send(&Message::NothingToSuspend);
        }
    }

    /// Gives a suspended command the terminal that it needs, or else suspends the front process too.
    pub(super) fn on_suspended(&mut self, pid: u32, signal: i32) {
        let children = &self.workload.children;
        if children.command_pid() != Some(pid) || !children.has_job_control() {
            return;
        }
        // In a shared group, the terminal has told the front process itself.
        let needs_terminal = is_terminal_access(signal) && children.has_own_group();
        if needs_terminal && self.lend_terminal(true) {
            self.workload.children.signal_command_group(Signal::CONT.as_raw());
        } else if needs_terminal || signal == SIGTSTP {
            self.workload.front.send(&Message::Stopped(signal));
        }
    }

    fn lend_terminal(&mut self, is_needed: bool) -> bool {
        let children = &mut self.workload.children;
        let had_terminal = children.has_terminal();
        let is_lent = children.lend_terminal(is_needed);
        if let Some(command_pid) = children.command_pid().filter(|_| is_lent && !had_terminal) {
            self.workload.front.send(&Message::Foreground { command_pid });
        }
        is_lent
    }

    pub(super) fn forward(&mut self, signal: i32) {
        // The signal was meant for the command. It would kill the background work of a run that counts as a success.
        let is_job_control = signal == SIGTSTP || signal == Signal::CONT.as_raw();
        if self.deferred_exit.is_some() && !self.is_service() && !is_job_control {
            return;
        }
        if signal == Signal::CONT.as_raw() {
            self.lend_terminal(false);
        }
        self.workload.children.forward(signal, self.next_step_at());
        self.report_kill_denied(self.workload.children.unkillable());
    }

    pub(super) fn soft_stop(&mut self, to: Recipients, signal: i32) {
        let (token, cause) = (self.tenure.token, self.machine.cause());
        if let (Some(StopCause::AtRisk), Some(token)) = (cause, token) {
            let remaining = self.workload.lease.deadline().map(|at| at.since(clock::moment()));
            let remaining_ms = time::millis(remaining.unwrap_or_default());
            self.event_log.emit(&Event::AtRisk { token, remaining_ms });
        }
        self.event_log.emit(&Event::Demoting { token, reason: cause.unwrap_or(StopCause::Exited) });
        let deadline = self.next_step_at();
        let children = &mut self.workload.children;
        let (to, signal) = match to {
            // A script's background processes ignore SIGINT and SIGQUIT.
            Recipients::Main(_) if self.deferred_exit.is_some() => {
                (to, self.settings.options.child.stop_signal)
            }
            Recipients::Main(_) if cause == Some(StopCause::Signal(signal)) => {
                (children.forwarding_recipients(), signal)
            }
            _ => (to, signal),
        };
        let has_hooks = children.is_running(|_| true);
        let processes = children.begin_stop(to, signal, deadline);
        if cause == Some(StopCause::Exited) && !has_hooks && !processes.is_empty() {
            self.tenure.had_leftovers = true;
            let is_job = self.tenure.run.is_some();
            self.event_log.emit(&Event::LeftBehind { token, processes, is_job });
        }
        self.report_kill_denied(self.workload.children.unkillable());
    }

    pub(super) fn stop_leftovers(&mut self) {
        let child = &self.settings.options.child;
        let to = Recipients::Main(child.signal_scope.unwrap_or_default());
        self.workload.children.stop(to, child.stop_signal, self.next_step_at());
    }

    pub(super) fn stop_workers(&mut self) {
        let signal = self.settings.options.child.stop_signal;
        let processes = self.workload.children.stop(Recipients::All, signal, self.next_step_at());
        if !processes.is_empty() && self.machine.cause().is_some_and(StopCause::is_orderly) {
            tracing::warn!(
                processes = processes.join(", "),
                "command has not stopped yet, signalling its other processes; see --drain-timeout and --signal-scope"
            );
        }
    }

    /// Sending signals must be over by this time.
    pub(super) fn next_step_at(&self) -> Option<Moment> {
        if self.machine.is_killing() { Some(clock::moment()) } else { self.machine.next_deadline() }
    }
}
