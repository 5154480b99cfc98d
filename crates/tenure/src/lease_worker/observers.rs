//! The observers of elections at an external store.

use std::collections::BTreeMap;

use tenure_core::{ElectionName, Observation};
use tokio::sync::watch;

/// One watch channel for each observed election.
#[derive(Debug, Default)]
pub(super) struct Observers(BTreeMap<ElectionName, watch::Sender<Option<Observation>>>);

impl Observers {
    pub(super) fn add(&mut self, election: ElectionName) -> watch::Receiver<Option<Observation>> {
        let sender = self.0.entry(election).or_insert_with(|| watch::channel(None).0);
        sender.subscribe()
    }

    /// Returns whether the election still has observers, and removes it otherwise.
    pub(super) fn retain_if_observed(&mut self, election: &ElectionName) -> bool {
        let is_observed = self.0.get(election).is_some_and(|sender| sender.receiver_count() > 0);
        if !is_observed {
            self.0.remove(election);
        }
        is_observed
    }

    /// Publishes an election's state, unless it is unchanged. The store adapter orders the states.
    pub(super) fn notify(&self, election: &ElectionName, state: &Observation) {
        let Some(sender) = self.0.get(election) else { return };
        sender.send_if_modified(|current| {
            let changed = current.as_ref() != Some(state);
            if changed {
                *current = Some(state.clone());
            }
            changed
        });
    }
}
