//! The observers of elections at an external store.

use std::collections::BTreeMap;

use tenure_core::{ElectionName, Observation, View};
use tokio::sync::{oneshot, watch};

#[derive(Debug, Default)]
pub(super) struct Observers(BTreeMap<ElectionName, Observed>);

#[derive(Debug, Default)]
struct Observed {
    state: watch::Sender<Option<Observation>>,
    /// These get the next state, even if it is unchanged.
    readers: Vec<oneshot::Sender<Observation>>,
}

impl Observers {
    pub(super) fn add(&mut self, election: ElectionName) -> watch::Receiver<Option<Observation>> {
        self.0.entry(election).or_default().state.subscribe()
    }

    /// Replies at once during an outage, since no further state may come until it ends.
    pub(super) fn reply_with_next(
        &mut self,
        election: &ElectionName,
        reply: oneshot::Sender<Observation>,
    ) {
        let Some(Observed { state, readers }) = self.0.get_mut(election) else { return };
        match state.borrow().as_ref().filter(|it| it.view == View::Unknown) {
            Some(unknown) => _ = reply.send(unknown.clone()),
            None => readers.push(reply),
        }
    }

    /// Returns whether the election still has observers, and removes it otherwise.
    pub(super) fn retain_if_observed(&mut self, election: &ElectionName) -> bool {
        let is_observed = self.0.get(election).is_some_and(|it| it.state.receiver_count() > 0);
        if !is_observed {
            self.0.remove(election);
        }
        is_observed
    }

    /// Publishes an election's state, unless it is unchanged. The store adapter orders the states.
    pub(super) fn notify(&mut self, election: &ElectionName, state: &Observation) {
        let Some(observed) = self.0.get_mut(election) else { return };
        observed.state.send_if_modified(|current| {
            let changed = current.as_ref() != Some(state);
            if changed {
                *current = Some(state.clone());
            }
            changed
        });
        for reader in observed.readers.drain(..) {
            let _ = reader.send(state.clone());
        }
    }
}
