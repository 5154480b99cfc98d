//! The candidates of this port, by election and id. An id has one holder at a time, so that a check or
//! a release finds exactly one candidate.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tenure::{Obstacle, internal::Ticket};
use tenure_core::ElectionName;
use tokio::{
    sync::watch,
    time::{Instant, sleep},
};

use super::{
    error::CandidateError, registration::Registration, request::CandidateKey, timing::POLL_INTERVAL,
};
use crate::own_tenure::OwnTenure;

/// How long a newcomer waits for a holder of its id that is leaving. That holder may have to record
/// its result before it withdraws, so this is three times the timeout of a withdrawal.
const LEAVING_HOLDER_WAIT: Duration = Duration::from_secs(3);
/// How long it waits for any other holder. A client that reconnects may arrive just before this port
/// sees its old connection close.
const ACTIVE_HOLDER_WAIT: Duration = Duration::from_millis(20);

#[derive(Debug, Default)]
pub(crate) struct Registry {
    registrations: Mutex<BTreeMap<CandidateKey, Arc<Registration>>>,
    /// Set when the port shuts down.
    is_closed: watch::Sender<bool>,
}

/// Holds an id until it is dropped.
#[derive(Debug)]
pub(super) struct IdGuard {
    registry: Arc<Registry>,
    pub(super) registration: Arc<Registration>,
}

impl Drop for IdGuard {
    fn drop(&mut self) {
        self.registry.registrations.lock().remove(&self.registration.key);
        self.registration.update(|status| status.flags.has_left = true);
    }
}

impl Registry {
    pub(crate) fn find(&self, key: &CandidateKey) -> Result<Arc<Registration>, CandidateError> {
        let found = self.registrations.lock().get(key).cloned();
        found.ok_or_else(|| CandidateError::NotFound(key.clone()))
    }

    /// Takes an id. If it is in use, waits briefly for its holder to leave.
    pub(super) async fn register(
        self: &Arc<Self>,
        key: &CandidateKey,
        ticket: Option<Ticket>,
    ) -> Result<IdGuard, CandidateError> {
        let started_at = Instant::now();
        loop {
            self.ensure_open()?;
            let is_holder_leaving = {
                let mut registrations = self.registrations.lock();
                let Some(holder) = registrations.get(key) else {
                    let registration = Arc::new(Registration::new(key.clone(), ticket));
                    registrations.insert(key.clone(), Arc::clone(&registration));
                    return Ok(IdGuard { registry: Arc::clone(self), registration });
                };
                // A client that resumes its tenure on a new connection ends its old one.
                let is_same_client = ticket.is_some() && holder.status().ticket == ticket;
                if is_same_client {
                    holder.update(|status| status.flags.has_reconnected = true);
                }
                is_same_client || holder.status().is_released_or_leaving()
            };
            let limit = if is_holder_leaving { LEAVING_HOLDER_WAIT } else { ACTIVE_HOLDER_WAIT };
            if started_at.elapsed() >= limit {
                return Err(CandidateError::IdInUse(key.clone(), None));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until no candidate has this id, or the port shuts down.
    pub(super) async fn wait_until_free(&self, key: &CandidateKey) {
        let mut is_closed = self.is_closed.subscribe();
        while let Ok(holder) = self.find(key) {
            tokio::select! {
                () = holder.wait_until_left() => {}
                _ = is_closed.wait_for(|is_closed| *is_closed) => return,
            }
        }
    }

    /// What the store has last answered to this port's candidates for the election of this one.
    pub(super) fn obstacle(&self, key: &CandidateKey) -> Obstacle {
        let registrations = self.registrations.lock();
        let is_rival = |(other, _): &(&CandidateKey, _)| other.election == key.election;
        let before = registrations.range(..key).rev().take_while(is_rival);
        let candidates = registrations.range(key..).take_while(is_rival).chain(before);
        let mut obstacles = candidates.map(|(_, it)| it.status().obstacle_for_others());
        obstacles.find(|it| *it != Obstacle::NoResponse).unwrap_or_default()
    }

    /// The error for a lock or job that is stopped while it waits: by a shutdown, or because its client has
    /// given up or died.
    pub(super) fn stop_error(&self, key: &CandidateKey) -> CandidateError {
        let not_elected = || CandidateError::NotElected(key.clone(), Obstacle::Held);
        self.ensure_open().err().unwrap_or_else(not_elected)
    }

    /// Refuses all further candidates.
    pub(super) fn close(&self) {
        self.is_closed.send_replace(true);
    }

    pub(crate) fn ensure_open(&self) -> Result<(), CandidateError> {
        if *self.is_closed.borrow() { Err(CandidateError::ShuttingDown) } else { Ok(()) }
    }

    pub(crate) fn count(&self) -> usize {
        self.registrations.lock().len()
    }

    pub(super) fn all(&self) -> Vec<Arc<Registration>> {
        self.registrations.lock().values().cloned().collect()
    }

    /// The election and id of each candidate.
    pub(crate) fn names(&self) -> Vec<(ElectionName, String)> {
        let registrations = self.registrations.lock();
        registrations.keys().map(|key| (key.election.clone(), key.id.to_string())).collect()
    }

    /// The tenures of connected clients.
    pub(crate) fn held_tenures(&self) -> Vec<OwnTenure> {
        let registrations = self.registrations.lock();
        let tenure =
            |it: &Registration| OwnTenure::of(it.key.id.as_str(), it.status().active_lead()?);
        registrations.values().filter_map(|registration| tenure(registration)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn register_waits_for_an_id_that_is_being_released() {
        let (registry, key) =
            (Arc::<Registry>::default(), CandidateKey::parse("jobs", "a").unwrap());
        let previous = registry.register(&key, None).await.unwrap();
        assert!(matches!(registry.register(&key, None).await, Err(CandidateError::IdInUse(..))));
        previous.registration.release(None, None).unwrap();
        let leaves = async {
            sleep(Duration::from_secs(1)).await;
            drop(previous);
        };
        let (next, ()) = tokio::join!(registry.register(&key, None), leaves);
        assert!(!next.unwrap().registration.flags().is_released);
    }
}
