//! Keeps an object that points to the leader's pod up to date, in the background.

use core::time::Duration;
use std::sync::{Arc, Mutex, OnceLock};

use tenure_core::{ElectionName, Token, backend::StoreError};
use tokio::{
    task::JoinSet,
    time::{Instant, timeout},
};

use crate::{api::lock, label::PodLabel, service::EndpointSlice};

/// How long a release waits for the cleanup. The successor cleans up anyway.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(1);

/// What points to the leader.
#[derive(Debug)]
pub(crate) enum Pointer {
    Slice(EndpointSlice),
    Label(PodLabel),
}

#[derive(Debug)]
pub(crate) struct Publisher {
    pointer: Arc<Pointer>,
    resync_interval: Duration,
    election: OnceLock<ElectionName>,
    /// The update in flight.
    task: Mutex<JoinSet<()>>,
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    /// The tenure for which the object was last up to date, and when.
    synced: Option<(Token, Instant)>,
    /// The tenure that ended last. A late renewal must not publish it again.
    ended: Option<Token>,
    last_warning: String,
}

impl Pointer {
    fn name(&self) -> String {
        match self {
            Self::Slice(slice) => format!("the service {}", slice.service()),
            Self::Label(label) => format!("the label {}", label.label()),
        }
    }
}

impl Publisher {
    pub(crate) fn new(pointer: Pointer, resync_interval: Duration) -> Self {
        Self {
            pointer: Arc::new(pointer),
            resync_interval,
            election: OnceLock::new(),
            task: Mutex::default(),
            state: Arc::default(),
        }
    }

    /// Binds the object to the first election: tokens of two elections cannot fence one object.
    pub(crate) fn bind(&self, election: &ElectionName) -> Result<(), StoreError> {
        let first = self.election.get_or_init(|| election.clone());
        if first == election {
            return Ok(());
        }
        let name = self.pointer.name();
        let why = format!("{name} follows {first}: connect without it for {election}");
        Err(StoreError::Refused { why })
    }

    /// Called after a grant or a renewal. The object is checked again once per lease, since anybody
    /// may have changed it.
    pub(crate) fn publish(&self, token: Token) {
        let mut task = lock(&self.task);
        while task.try_join_next().is_some() {}
        let state = lock(&self.state);
        let is_fresh = state
            .synced
            .is_some_and(|(synced, at)| synced == token && at.elapsed() < self.resync_interval);
        let is_due = task.is_empty() && !is_fresh && state.ended != Some(token);
        drop(state);
        let Some(election) = self.election.get().filter(|_| is_due).cloned() else { return };
        let pointer = Arc::clone(&self.pointer);
        let state = Arc::clone(&self.state);
        task.spawn(async move {
            let result = match &*pointer {
                Pointer::Slice(slice) => slice.publish(&election, token).await,
                Pointer::Label(label) => label.publish(&election, token).await,
            };
            let name = pointer.name();
            let mut state = lock(&state);
            match result {
                Ok(()) => state.synced = Some((token, Instant::now())),
                Err(StoreError::Refused { why }) if why != state.last_warning => {
                    tracing::warn!(%why, "{name} does not point to this pod");
                    state.last_warning = why;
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
        lock(&self.state).ended = Some(token);
        lock(&self.task).abort_all();
        let result = match &*self.pointer {
            Pointer::Slice(slice) => timeout(CLEANUP_TIMEOUT, slice.retract(election, token)).await,
            Pointer::Label(label) => timeout(CLEANUP_TIMEOUT, label.retract(election, token)).await,
        };
        tracing::debug!(?result, "cleaned up {}", self.pointer.name());
    }
}

/// A value from the downward API.
pub(crate) fn pod_variable(name: &str) -> Option<String> {
    let value = std::env::var(name).ok()?;
    Some(value.trim().to_owned()).filter(|value| !value.is_empty())
}
