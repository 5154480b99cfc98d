//! A leader's resources on this host: processes, addresses, and the safeguards that remove both in
//! time.
//!
//! **Invariant:** the safeguards are armed first, then the addresses are assigned, then a process
//! starts.

use std::io;

use tenure_command::error::Failure;
use tenure_core::{Moment, Token};
use tenure_quorum::clock;

use super::{front::FrontHandle, safeguards::Safeguards};
use crate::{
    address::{Addresses, is_device_unavailable},
    children::{ChildKind, Children, environment::HookContext},
    ipc::Message,
    machine::{FAILED, Input, LOST, StateMachine},
    report::{Event, EventLog},
    store::SharedLease,
};

/// The resources of a leader. A method that fails returns the input to pass to the state machine.
pub(super) struct Workload {
    pub(super) lease: SharedLease,
    pub(super) children: Children,
    pub(super) addresses: Addresses,
    pub(super) front: FrontHandle,
    pub(super) safeguards: Safeguards,
    /// The error that prevented a start.
    pub(super) failure: Option<Failure>,
}

impl Workload {
    pub(super) fn arm(&mut self, machine: &StateMachine, token: Option<Token>) {
        self.safeguards.arm(machine, &self.front, token, self.children.lock.as_ref());
    }

    pub(super) fn start_command(
        &mut self,
        machine: &StateMachine,
        context: &HookContext,
        event_log: &mut EventLog,
    ) -> Result<(), Input> {
        // The lease may have just been lost; that event follows.
        let deadline = self.lease.deadline().ok_or(Input::StartFailed(LOST))?;
        let token = context.token;
        self.arm(machine, token);
        debug_assert!(
            self.safeguards.is_armed(),
            "the safeguards are armed before a process starts"
        );
        self.assign_addresses(deadline, token, event_log)?;
        event_log.emit_all(token.map(|token| Event::Promoted { token }));
        self.safeguards.shm.set_killed(false);
        let command_pid = self.children.start(context, deadline).map_err(|error| {
            self.failure = Some(Failure::io("cannot start the command", &error, "try again"));
            Input::StartFailed(FAILED)
        })?;
        self.safeguards.set_group(self.children.has_own_group().then_some(command_pid));
        if self.children.has_terminal() {
            self.front.send(&Message::Foreground { command_pid });
        }
        event_log.emit_all(token.map(|token| Event::ChildStarted { token, child: command_pid }));
        self.front.send(&Message::Running(true));
        self.front.notify(&format!("STATUS=leader of {}", context.election));
        Ok(())
    }

    /// Starts one of the two hooks around the command.
    pub(super) fn start_hook(
        &mut self,
        kind: ChildKind,
        machine: &StateMachine,
        context: &HookContext,
        event_log: &mut EventLog,
    ) -> Result<(), Input> {
        self.arm(machine, context.token);
        if let Some(deadline) = self.lease.deadline().filter(|_| kind == ChildKind::Promote) {
            self.assign_addresses(deadline, context.token, event_log)?;
        }
        let Some(Err(error)) = self.children.start_hook(kind, context, None) else {
            return Ok(());
        };
        if kind == ChildKind::Promote {
            self.failure = Some(Failure::io("cannot start a hook", &error, "try again"));
        }
        event_log.emit(&Event::HookSkipped { hook: kind.event(), reason: "cannot be started" });
        Err(Input::HookDone { succeeded: false })
    }

    /// Cleans up after all processes have exited, before leadership is released.
    pub(super) fn clear(&mut self, machine: &StateMachine, token: Option<Token>) {
        debug_assert!(
            self.children.command_pid().is_none(),
            "the command is dead before a release"
        );
        // Do this while the kill timer is still armed.
        self.addresses.release();
        self.arm(machine, token);
        self.children.reclaim_terminal();
        // Later children must not inherit this tenure's lock.
        self.children.lock = None;
    }

    fn assign_addresses(
        &mut self,
        deadline: Moment,
        token: Option<Token>,
        event_log: &mut EventLog,
    ) -> Result<(), Input> {
        let now = clock::moment();
        let is_too_late = self.addresses.is_too_late(deadline, now);
        match self.addresses.assign(deadline, now) {
            Ok(newly_assigned) => {
                if let Some(token) = token.filter(|_| newly_assigned) {
                    event_log.emit(&Event::AddressTaken {
                        token,
                        addresses: self.addresses.to_strings(),
                    });
                }
                Ok(())
            }
            Err(_) if is_too_late => Err(Input::StartFailed(LOST)),
            Err(error) if is_device_unavailable(&error) => Err(self.lose_addresses(&error)),
            Err(error) => {
                let advice = "check the device (ip address), then start it again";
                let summary = "cannot assign the leader's address";
                self.failure = Some(Failure::io(summary, &error, advice));
                Err(Input::StartFailed(FAILED))
            }
        }
    }

    /// Extends the addresses with the lease, except during a hard kill, when the kill timer is
    /// disarmed.
    pub(super) fn renew_addresses(&mut self, machine: &StateMachine) -> Result<(), Input> {
        let is_timer_armed = !machine.is_killing() && self.safeguards.is_armed();
        let Some(deadline) = self.lease.deadline().filter(|_| is_timer_armed) else {
            return Ok(());
        };
        let result = self.addresses.renew(deadline, clock::moment());
        result.map(drop).map_err(|error| self.lose_addresses(&error))
    }

    fn lose_addresses(&mut self, error: &io::Error) -> Input {
        tracing::error!(%error, "cannot keep the leader's address");
        self.addresses.release();
        Input::AddressLost
    }
}
