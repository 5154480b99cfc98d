//! What the application and the keeper say to each other.

use core::time::Duration;
use tenure_core::{
    CandidateId, ElectionName, Revision, Sighting, Token, Value,
    backend::{Slot, StoreError},
    candidate::Notice,
    ledger::{Standing, records::Blob},
    timing::adaptive::TtlRange,
    work::WorkReport,
};
use tokio::sync::{mpsc::UnboundedSender, oneshot, watch};

use crate::Leadership;

/// What the application orders.
#[derive(Debug)]
pub(crate) enum Order {
    Campaign(Entrant),
    /// The work of this tenure has stopped.
    Stopped {
        election: ElectionName,
        token: Token,
        /// The candidate that is to lead next.
        to: Option<CandidateId>,
    },
    /// Of this campaign, not of a later one for the same election.
    Withdraw {
        number: u64,
        election: ElectionName,
    },
    /// A slot of the election's work is to be taken.
    Take {
        slot: Slot,
        reply: oneshot::Sender<Result<Slot, StoreError>>,
    },
    /// A setting that only the leader may write.
    Publish {
        setting: Publication,
        reply: oneshot::Sender<Result<Revision, StoreError>>,
    },
    /// A report on the work of a tenure.
    Report {
        election: ElectionName,
        token: Token,
        report: WorkReport,
        reply: oneshot::Sender<Result<(), StoreError>>,
    },
    /// Other bounds for the lease. Only a quorum's adapts.
    #[cfg_attr(not(has = "client"), allow(dead_code))]
    SetTtl(TtlRange),
    Observe {
        election: ElectionName,
        reply: oneshot::Sender<watch::Receiver<Option<Sighting>>>,
    },
    /// An observer has gone.
    Unobserve {
        election: ElectionName,
    },
    /// The reply is dropped when the keeper has nothing left to do. For `mem://`.
    Settle(oneshot::Sender<()>),
    /// A test plays the loss of the lease. For `mem://`.
    LoseLease,
    Close,
}

/// A candidate that begins a campaign.
#[derive(Debug)]
pub(crate) struct Entrant {
    /// Tells the campaign from others of the same elector.
    pub(crate) number: u64,
    pub(crate) election: ElectionName,
    pub(crate) candidate: CandidateId,
    pub(crate) value: Value,
    pub(crate) standing: Standing,
    pub(crate) stall_after: Option<Duration>,
    pub(crate) tell: UnboundedSender<Box<CampaignNews>>,
}

/// What a leader writes for everybody. Only a quorum keeps it.
#[derive(Debug)]
#[cfg_attr(not(has = "client"), allow(dead_code))]
pub(crate) struct Publication {
    pub(crate) name: Blob,
    pub(crate) value: Blob,
    /// The tenure under which it is written.
    pub(crate) by: (ElectionName, Token),
}

/// What the application is told. Boxed on its way: a channel keeps room for thirty-two of what it
/// carries, and there may be a hundred thousand campaigns.
#[derive(Debug)]
pub(crate) enum CampaignNews {
    Elected(Leadership),
    Notice(Notice),
}
