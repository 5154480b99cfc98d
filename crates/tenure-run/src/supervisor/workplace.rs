//! What a leader has on this host: processes, addresses, and the safeguards that end both in time.
//!
//! **Invariant:** the safeguards are armed first, then the addresses are taken, then something starts.

use std::io;

use tenure_command::error::Failure;
use tenure_core::{Moment, Token};
use tenure_quorum::clock;

use super::{front::Front, safeguards::Safeguards};
use crate::{
    address::Addresses,
    children::{Children, Kind},
    contest::Lease,
    environment::Occasion,
    link::Message,
    machine::{FAILED, Input, LOST, Machine},
    report::{Event, Report},
};

/// What does not start here gives the input that tells the machine of it.
pub(super) struct Workplace {
    pub(super) lease: Lease,
    pub(super) children: Children,
    pub(super) addresses: Addresses,
    pub(super) front: Front,
    pub(super) safeguards: Safeguards,
    /// Why something could not be started.
    pub(super) failure: Option<Failure>,
}

impl Workplace {
    pub(super) fn arm(&mut self, machine: &Machine, token: Option<Token>) {
        self.safeguards.arm(machine, &self.front, token, self.children.lock.as_ref());
    }

    pub(super) fn start_command(
        &mut self,
        machine: &Machine,
        occasion: &Occasion,
        report: &mut Report,
    ) -> Result<(), Input> {
        // The lease may have been lost in this very moment; the news is on its way.
        let deadline = self.lease.deadline().ok_or(Input::StartFailed(LOST))?;
        let token = occasion.token;
        self.arm(machine, token);
        self.take_addresses(deadline, token, report)?;
        report.tell_each(token.map(|token| Event::Promoted { token }));
        let child = self.children.start(occasion, deadline).map_err(|error| {
            self.failure = Some(Failure::io("cannot start the command", &error, "try again"));
            Input::StartFailed(FAILED)
        })?;
        self.safeguards.backstop.names(Some(child).filter(|_| self.children.has_own_group()));
        if self.children.has_terminal() {
            self.front.say(&Message::Runs { command: child });
        }
        report.tell_each(token.map(|token| Event::ChildStarted { token, child }));
        self.front.say(&Message::Running(true));
        self.front.notify(&format!("STATUS=leads {}", occasion.election));
        Ok(())
    }

    /// Starts one of the two hooks around the command.
    pub(super) fn start_hook(
        &mut self,
        kind: Kind,
        machine: &Machine,
        occasion: &Occasion,
        report: &mut Report,
    ) -> Result<(), Input> {
        self.arm(machine, occasion.token);
        if let Some(deadline) = self.lease.deadline().filter(|_| kind == Kind::Promote) {
            self.take_addresses(deadline, occasion.token, report)?;
        }
        let Some(Err(error)) = self.children.start_hook(kind, occasion, None) else {
            return Ok(());
        };
        if kind == Kind::Promote {
            self.failure = Some(Failure::io("cannot start a hook", &error, "try again"));
        }
        report.tell(&Event::HookSkipped { hook: kind.event(), reason: "cannot be started" });
        Err(Input::HookDone { ok: false })
    }

    /// Nothing runs any more, and leadership is about to go.
    pub(super) fn clear(&mut self, machine: &Machine, token: Option<Token>) {
        // While the fuse still burns.
        self.addresses.give_up();
        self.arm(machine, token);
        self.children.take_terminal_back();
        // What is started from now on is no part of this tenure.
        self.children.lock = None;
    }

    fn take_addresses(
        &mut self,
        deadline: Moment,
        token: Option<Token>,
        report: &mut Report,
    ) -> Result<(), Input> {
        let now = clock::moment();
        let late = self.addresses.come_too_late(deadline, now);
        match self.addresses.take(deadline, now) {
            Ok(taken) => {
                if let Some(token) = token.filter(|_| taken) {
                    report.tell(&Event::AddressTaken { token, addresses: self.addresses.shown() });
                }
                Ok(())
            }
            Err(_) if late => Err(Input::StartFailed(LOST)),
            Err(error) if error.kind() == io::ErrorKind::NetworkDown => {
                Err(self.lose_addresses(&error))
            }
            Err(error) => {
                let next = "look at the device (ip link), then start it again";
                let what = "this host cannot have the address of the leader";
                self.failure = Some(Failure::io(what, &error, next));
                Err(Input::StartFailed(FAILED))
            }
        }
    }

    /// Addresses last as long as the lease. Not while everything is killed: the fuse does not burn then.
    pub(super) fn renew_addresses(&mut self, machine: &Machine) -> Result<(), Input> {
        let is_watched = !machine.kills() && self.safeguards.is_armed();
        let Some(deadline) = self.lease.deadline().filter(|_| is_watched) else { return Ok(()) };
        let renewed = self.addresses.renew(deadline, clock::moment());
        renewed.map(drop).map_err(|error| self.lose_addresses(&error))
    }

    fn lose_addresses(&mut self, error: &io::Error) -> Input {
        tracing::error!(%error, "this host cannot keep the address of the leader");
        self.addresses.give_up();
        Input::AddressLost
    }
}
