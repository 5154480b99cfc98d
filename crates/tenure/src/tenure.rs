//! What the keeper and the application's handles know of one tenure.

use core::{
    sync::atomic::{AtomicBool, AtomicU64, Ordering},
    time::Duration,
};

use tenure_core::{CandidateId, ElectionName, Moment, SessionId, Token, candidate::Loss};
use tokio::sync::watch;

use crate::system;

/// What the keeper knows about a tenure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Hold {
    Leading,
    /// The leader is asked to hand over.
    Asked,
    /// What still runs must have stopped by then: another one may lead afterwards.
    Lost(Loss, Moment),
}

/// How a tenure stands.
#[derive(Debug, Clone, Copy)]
pub(crate) struct State {
    pub(crate) hold: Hold,
    /// The tenure's `Leadership` is gone.
    pub(crate) is_given_up: bool,
    /// The application itself wants the work to end.
    is_told_to_stop: bool,
    /// The keeper has ended the tenure, since the work gave no sign of life.
    pub(crate) is_stalled: bool,
}

impl State {
    pub(crate) fn is_to_stop(&self) -> bool {
        self.is_told_to_stop || self.hold == Hold::Asked
    }
}

/// One unbroken hold of an election.
#[derive(Debug)]
pub(crate) struct Tenure {
    pub(crate) election: ElectionName,
    pub(crate) candidate: CandidateId,
    pub(crate) token: Token,
    pub(crate) session: SessionId,
    state: watch::Sender<State>,
    /// How long the work may go without a check, and when it checked last.
    stall: Option<(Duration, AtomicU64)>,
    /// The work has heard that it is to stop.
    is_heeded: AtomicBool,
}

impl Tenure {
    pub(crate) fn new(
        election: ElectionName,
        candidate: CandidateId,
        (session, token): (SessionId, Token),
        stall_after: Option<Duration>,
    ) -> Self {
        let state = watch::Sender::new(State {
            hold: Hold::Leading,
            is_given_up: false,
            is_told_to_stop: false,
            is_stalled: false,
        });
        let stall = stall_after.map(|after| (after, AtomicU64::new(system::moment().as_nanos())));
        let is_heeded = AtomicBool::new(false);
        Self { election, candidate, token, session, state, stall, is_heeded }
    }

    pub(crate) fn state(&self) -> State {
        *self.state.borrow()
    }

    /// Waits until the state is so. Cancel safe.
    pub(crate) async fn until(&self, is_so: impl FnMut(&State) -> bool) {
        // The sender lives as long as `self`.
        let _ = self.state.subscribe().wait_for(is_so).await;
    }

    /// Takes the keeper's word in, and says whether it was news. The first loss is final.
    pub(crate) fn set(&self, hold: Hold) -> bool {
        self.state.send_if_modified(|state| {
            let is_news = !matches!(state.hold, Hold::Lost(..)) && state.hold != hold;
            if is_news {
                state.hold = hold;
            }
            is_news
        })
    }

    /// Ends a tenure whose work gives no sign of life, unless it is over already.
    pub(crate) fn stall(&self, until: Moment) -> bool {
        self.state.send_if_modified(|state| {
            let lasts = !state.is_given_up && !matches!(state.hold, Hold::Lost(..));
            if lasts {
                (state.hold, state.is_stalled) = (Hold::Lost(Loss::Expired, until), true);
            }
            lasts
        })
    }

    /// When the work counts as stalled unless it checks before.
    pub(crate) fn stalls_at(&self) -> Option<Moment> {
        let (after, checked) = self.stall.as_ref()?;
        Some(Moment::from_nanos(checked.load(Ordering::Relaxed)) + *after)
    }

    pub(crate) fn note_check(&self) {
        if let Some((_, checked)) = &self.stall {
            checked.fetch_max(system::moment().as_nanos(), Ordering::Relaxed);
        }
    }

    pub(crate) fn give_up(&self) {
        self.state.send_modify(|state| state.is_given_up = true);
    }

    pub(crate) fn tell_to_stop(&self) {
        self.state.send_modify(|state| state.is_told_to_stop = true);
    }

    pub(crate) fn note_heeded(&self) {
        self.is_heeded.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_heeded(&self) -> bool {
        self.is_heeded.load(Ordering::Relaxed)
    }
}
