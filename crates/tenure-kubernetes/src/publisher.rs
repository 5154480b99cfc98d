//! Keeps an object that points to the leader's pod up to date, in the background.

use core::time::Duration;
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use tenure_core::{ElectionName, Token, backend::StoreError};
use tokio::{
    task::JoinSet,
    time::{Instant, timeout},
};

use crate::{label::PodLabel, service::EndpointSlice};

/// How long a release waits for the cleanup. The successor cleans up anyway.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(1);

/// A Kubernetes resource that identifies the leader's pod.
#[derive(Debug)]
pub(crate) enum LeaderResource {
    Slice(EndpointSlice),
    Label(PodLabel),
}

#[derive(Debug)]
pub(crate) struct Publisher {
    resource: Arc<LeaderResource>,
    resync_interval: Duration,
    election: OnceLock<ElectionName>,
    /// The update in flight.
    task: Mutex<JoinSet<()>>,
    state: Arc<Mutex<SyncState>>,
}

#[derive(Debug, Default)]
struct SyncState {
    /// The tenure for which the object was last up to date, and when.
    last_sync: Option<(Token, Instant)>,
    /// The tenure that ended last. A late renewal must not publish it again.
    ended_token: Option<Token>,
    last_warning: String,
}

impl LeaderResource {
    fn name(&self) -> String {
        match self {
            Self::Slice(slice) => format!("the service {}", slice.service()),
            Self::Label(label) => format!("the label {}", label.label()),
        }
    }
}

impl Publisher {
    pub(crate) fn new(resource: LeaderResource, resync_interval: Duration) -> Self {
        Self {
            resource: Arc::new(resource),
            resync_interval,
            election: OnceLock::new(),
            task: Mutex::default(),
            state: Arc::default(),
        }
    }

    /// Binds the object to the first election: tokens of two elections cannot fence one object.
    pub(crate) fn bind(&self, election: &ElectionName) -> Result<(), StoreError> {
        let bound_election = self.election.get_or_init(|| election.clone());
        if bound_election == election {
            return Ok(());
        }
        let name = self.resource.name();
        let reason = format!("{name} follows {bound_election}: connect without it for {election}");
        Err(StoreError::Refused { why: reason })
    }

    /// Called after a grant or a renewal. The object is checked again once per TTL, because another
    /// client may have changed it.
    pub(crate) fn publish(&self, token: Token) {
        let mut task = self.task.lock();
        while task.try_join_next().is_some() {}
        let state = self.state.lock();
        let is_fresh = state.last_sync.is_some_and(|(synced_token, synced_at)| {
            synced_token == token && synced_at.elapsed() < self.resync_interval
        });
        let is_due = task.is_empty() && !is_fresh && state.ended_token != Some(token);
        drop(state);
        let Some(election) = self.election.get().filter(|_| is_due).cloned() else { return };
        let resource = Arc::clone(&self.resource);
        let state = Arc::clone(&self.state);
        task.spawn(async move {
            let result = match &*resource {
                LeaderResource::Slice(slice) => slice.publish(&election, token).await,
                LeaderResource::Label(label) => label.publish(&election, token).await,
            };
            let name = resource.name();
            let mut state = state.lock();
            match result {
                Ok(()) => state.last_sync = Some((token, Instant::now())),
                Err(StoreError::Refused { why: reason }) if reason != state.last_warning => {
                    tracing::warn!(why = %reason, "{name} does not point to this pod");
                    state.last_warning = reason;
                }
                Err(error) => tracing::debug!(%error, "{name} does not point to this pod yet"),
            }
        });
    }

    /// Called when the tenure ends.
    pub(crate) async fn retract(&self, election: &ElectionName, token: Token) {
        if self.election.get() != Some(election) {
            return;
        }
        self.state.lock().ended_token = Some(token);
        self.task.lock().abort_all();
        let result = match &*self.resource {
            LeaderResource::Slice(slice) => {
                timeout(CLEANUP_TIMEOUT, slice.retract(election, token)).await
            }
            LeaderResource::Label(label) => {
                timeout(CLEANUP_TIMEOUT, label.retract(election, token)).await
            }
        };
        tracing::debug!(?result, "cleaned up {}", self.resource.name());
    }
}
