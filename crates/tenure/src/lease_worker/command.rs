//! Messages between the application and the lease worker.

use core::time::Duration;
use std::sync::Arc;
use tenure_core::{
    CandidateId, ElectionName, Observation, Revision, Token, Value,
    backend::{Queueing, Slot, StoreError},
    candidate::Notice,
    ledger::{Precedence, records::Blob},
    timing::adaptive::TtlRange,
    work::WorkReport,
};
use tokio::sync::{
    mpsc::{UnboundedReceiver, UnboundedSender, WeakUnboundedSender},
    oneshot, watch,
};

use crate::{
    storage::{IdleProbe, MemWorker},
    system,
    tenure::Tenure,
};

/// The lease worker's end of the command channel.
#[derive(Debug)]
pub(super) struct CommandReceiver(pub(super) UnboundedReceiver<WorkerCommand>);

impl Drop for CommandReceiver {
    /// Tokio keeps a command that is sent during the drop until the last sender is gone, so its caller
    /// would wait for the response forever. Close the channel and drain it first.
    fn drop(&mut self) {
        self.0.close();
        while system::wait(self.0.recv()).is_some() {}
    }
}

/// A command from the application to the lease worker.
#[derive(Debug)]
pub(crate) enum WorkerCommand {
    Campaign(CampaignRequest),
    /// The work of this tenure has stopped.
    WorkStopped {
        election: ElectionName,
        token: Token,
        /// The requested successor.
        successor: Option<CandidateId>,
    },
    /// Withdraws this campaign, but not a later one for the same election.
    Withdraw {
        id: u64,
        election: ElectionName,
    },
    /// Takes a slot of the election's work.
    TakeSlot {
        slot: Slot,
        reply: oneshot::Sender<Result<Slot, StoreError>>,
    },
    /// Writes a setting, conditional on leadership.
    Publish {
        setting: SettingWrite,
        reply: oneshot::Sender<Result<Revision, StoreError>>,
    },
    /// A report on the work of a tenure.
    Report {
        tenure: Arc<Tenure>,
        report: WorkReport,
        reply: oneshot::Sender<Result<(), StoreError>>,
    },
    /// Changes the TTL bounds. Requires a quorum.
    #[cfg_attr(not(has = "client"), allow(dead_code))]
    SetTtl(TtlRange),
    LimitPollInterval(Duration),
    Observe {
        election: ElectionName,
        reply: oneshot::Sender<watch::Receiver<Option<Observation>>>,
    },
    /// Reads an observed election of an external store, and replies with its next state.
    Refresh {
        election: ElectionName,
        reply: oneshot::Sender<Observation>,
    },
    /// Asks for the token of an observed election's last leader, so that its successor can report it
    /// as failed if it vanished. The reply is `None` if a store outage may have cost it the lease.
    TakePredecessor {
        election: ElectionName,
        reply: oneshot::Sender<Option<Token>>,
    },
    /// An observer was dropped.
    Unobserve {
        election: ElectionName,
    },
    /// Waits for the worker to become idle, which it signals by dropping the sender. Only used by
    /// `mem://`.
    WaitForIdle(oneshot::Sender<()>),
    /// Simulates a lost lease in a test. For `mem://`.
    LoseLease,
    Close,
}

impl MemWorker for WeakUnboundedSender<WorkerCommand> {
    fn idle_probe(&self) -> Option<IdleProbe> {
        let commands = self.upgrade()?;
        Some(Box::new(move |reply| _ = commands.send(WorkerCommand::WaitForIdle(reply))))
    }
}

#[derive(Debug)]
pub(crate) struct CampaignRequest {
    /// Unique among the campaigns of one elector.
    pub(crate) id: u64,
    pub(crate) election: ElectionName,
    pub(crate) candidate: CandidateId,
    pub(crate) value: Value,
    /// The candidate's sort key in the order of succession.
    pub(crate) precedence: Precedence,
    pub(crate) stall_after: Option<Duration>,
    pub(crate) queueing: Queueing,
    pub(crate) updates: UnboundedSender<Box<CampaignUpdate>>,
}

/// A setting that a leader writes. Requires a quorum.
#[derive(Debug)]
#[cfg_attr(not(has = "client"), allow(dead_code))]
pub(crate) struct SettingWrite {
    pub(crate) name: Blob,
    pub(crate) value: Blob,
    /// The tenure under which it is written.
    pub(crate) tenure: (ElectionName, Token),
}

/// An update for the application. Sent boxed, because a channel preallocates 32 slots and there may
/// be 100,000 campaigns.
#[derive(Debug)]
pub(crate) enum CampaignUpdate {
    /// A `Leadership` releases its tenure when dropped, but a channel may keep an unread message long
    /// after its receiver is gone. So this carries only the `Tenure`.
    Elected(Arc<Tenure>),
    Notice(Notice),
}
