//! Reaps the supervisor's children, and reports their exits to the state machine.

use super::{Supervisor, messages};
use crate::{
    children::ChildKind,
    ipc::Message,
    machine::{End, Input, LOST, Phase, recipients::Recipients},
    process::{
        signals::SIGINT,
        tree::{self, WaitResult},
    },
    report::Event,
};

impl Supervisor {
    pub(super) fn reap_children(&mut self) {
        let mut has_exits = false;
        loop {
            match tree::try_wait() {
                WaitResult::Exited(pid, status) => {
                    has_exits = true;
                    self.on_child_exit(pid, status);
                }
                WaitResult::Stopped(pid, signal) => self.on_suspended(pid, signal),
                WaitResult::NoChange => break,
                WaitResult::NoChildren => return self.on_no_children(),
            }
        }
        if self.workload.children.command_pid().is_none() {
            self.workload.safeguards.clear_group_if_empty();
        }
        self.poll_background(has_exits);
        if has_exits {
            self.handle(Input::ChildrenAdopted);
        }
    }

    pub(super) fn on_child_exit(&mut self, pid: u32, status: End) {
        if let Some((kind, output)) = self.workload.children.on_exit(pid)
            && !(kind == ChildKind::Command && self.defer_exit(status))
        {
            self.on_exit_of(kind, status, output);
        }
    }

    pub(super) fn on_exit_of(&mut self, kind: ChildKind, status: End, output: String) {
        let (code, signal) = match status {
            End::Code(code) => (Some(code), None),
            End::Signal(signal) => (None, Some(signal)),
        };
        let succeeded = code == Some(0);
        match kind {
            ChildKind::Command => {
                self.workload.children.reclaim_terminal();
                self.workload.front.send(&Message::Running(false));
                self.workload.front.notify(&format!("STATUS=the command exited with {status}"));
                self.tenure.has_started = !self.workload.children.exec_failed();
                // A failed start uses up no attempt, so retrying it would never end.
                if !self.tenure.has_started && self.tenure.run.is_some() {
                    self.handle(Input::AttemptsLeft(false));
                }
                let (token, was_stopped) =
                    (self.tenure.token, self.machine.phase() != Phase::Running);
                self.event_log.emit(&Event::ChildExited { token, code, signal, was_stopped });
                if !self.tenure.has_started && code == Some(LOST) {
                    self.handle(Input::StartFailed(LOST));
                }
                // Ctrl-C can come before the process that listens for it has started.
                if signal.map(i32::from) == Some(SIGINT) && self.workload.children.has_terminal() {
                    // The program behind a shell has received it too, and may be cleaning up.
                    self.workload.children.stop(Recipients::Delivered, SIGINT, self.next_step_at());
                    if self.settings.may_restart() && !self.machine.is_exit_requested() {
                        self.handle(Input::Interrupted);
                    }
                }
                self.handle(Input::ChildExited(status));
            }
            ChildKind::Promote | ChildKind::Demote => {
                self.event_log.emit(&Event::HookEnded { hook: kind.event(), code, signal });
                if !succeeded && kind == ChildKind::Promote {
                    self.workload.failure = Some(messages::hook_failed(&self.settings, status));
                }
                self.handle(Input::HookDone { succeeded });
            }
            ChildKind::Background(hook) => {
                self.event_log.emit(&Event::HookEnded { hook, code, signal });
                self.workload.children.queue.on_ended(succeeded, self.machine.phase());
            }
            ChildKind::Check | ChildKind::ReadyCheck => {
                self.on_check_result(kind, Ok((status, output)));
            }
            ChildKind::EligibleCheck => self.on_eligible_check_result(Ok((status, output))),
        }
    }

    /// The kernel says that no child, and so no descendant, is left.
    fn on_no_children(&mut self) {
        self.workload.children.clear();
        // Even if this instance keeps leading without a command, the group id may now be reused.
        self.workload.safeguards.set_group(None);
        self.report_deferred_exit();
        self.finish_run();
        self.handle(Input::TreeEmpty);
        self.event_log.emit_all(self.tenure.restart_event(&self.machine));
    }
}
