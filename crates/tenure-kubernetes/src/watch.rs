//! Watches, which deliver each renewal as it happens.
//!
//! They affect only latency, not safety. So none resumes: each starts from the current state, and
//! its version can be neither too old nor too new.

use core::time::Duration;
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use http_body_util::BodyExt;
use hyper::StatusCode;
use serde_json::Value as Json;
use tenure_core::{ElectionName, backend::StoreError};
use tokio::{
    task::AbortHandle,
    time::{sleep, timeout},
};

use crate::{
    api::{self, MAX_RESPONSE_BYTES},
    dial::unavailable,
    leases::{LeaseEntry, Leases},
};

/// How many Leases get their own watch and connection, which a Role can allow by name. Further ones
/// share a watch of the whole namespace.
const MAX_NAMED_WATCHES: usize = 4;
const MAX_BACKOFF: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(crate) struct Watches {
    by_name: BTreeMap<ElectionName, Watch>,
    of_namespace: Option<Watch>,
}

impl Watches {
    pub(crate) fn add(&mut self, leases: &Arc<Leases>, entry: &LeaseEntry) {
        if self.by_name.len() < MAX_NAMED_WATCHES {
            let selector = format!("&fieldSelector=metadata.name%3D{}", entry.name);
            self.by_name
                .entry(entry.election.clone())
                .or_insert_with(|| Watch::start(leases, &selector));
        } else if self.of_namespace.is_none() {
            self.of_namespace = Some(Watch::start(leases, ""));
        }
    }

    pub(crate) fn remove(&mut self, election: &ElectionName, was_last: bool) {
        self.by_name.remove(election);
        self.of_namespace.take_if(|_| was_last);
    }

    /// Whether an open watch covers this election.
    pub(crate) fn covers(&self, election: &ElectionName) -> bool {
        self.by_name
            .get(election)
            .into_iter()
            .chain(&self.of_namespace)
            .any(|watch| watch.is_open.load(Relaxed))
    }
}

#[derive(Debug)]
struct Watch {
    is_open: Arc<AtomicBool>,
    task: AbortHandle,
}

impl Watch {
    fn start(leases: &Arc<Leases>, selector: &str) -> Self {
        let is_open = Arc::new(AtomicBool::new(false));
        let leases = Arc::clone(leases);
        let open = Arc::clone(&is_open);
        let path = format!("{}?watch=true{selector}", leases.path());
        let task = tokio::spawn(async move {
            let mut backoff = leases.poll();
            loop {
                let ended = run_watch(&leases, &path, &open).await;
                tracing::debug!(?ended, "a watch of Leases has ended");
                open.store(false, Relaxed);
                // Many Roles for client-go allow no watch.
                backoff = match ended {
                    Err(StoreError::Refused { .. }) => (backoff * 2).min(MAX_BACKOFF),
                    _ => leases.poll().min(Duration::from_millis(500)),
                };
                sleep(backoff).await;
            }
        });
        Self { is_open, task: task.abort_handle() }
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn run_watch(leases: &Leases, path: &str, is_open: &AtomicBool) -> Result<(), StoreError> {
    let (head, mut body) = leases.api.stream(path).await?.into_parts();
    if head.status != StatusCode::OK {
        return Err(StoreError::Refused { why: head.status.to_string() });
    }
    is_open.store(true, Relaxed);
    let date = api::date(&head.headers);
    let mut pending = Vec::new();
    // A dead connection is as silent as a vacant Lease, so reconnect after a while.
    while let Ok(Some(frame)) = timeout(leases.ttl.get() * 2, body.frame()).await {
        let Ok(data) = frame.map_err(|error| unavailable(&error))?.into_data() else { continue };
        for piece in data.split_inclusive(|byte| *byte == b'\n') {
            pending.extend_from_slice(piece);
            if pending.len() > MAX_RESPONSE_BYTES {
                return Err(unavailable(&"a watch event is too large"));
            }
            if !piece.ends_with(b"\n") {
                continue;
            }
            let mut event: Json =
                serde_json::from_slice(&pending).map_err(|error| unavailable(&error))?;
            pending.clear();
            let is_deleted = match event["type"].as_str() {
                Some("ADDED" | "MODIFIED") => false,
                Some("DELETED") => true,
                _ => return Err(unavailable(&event["object"]["message"])),
            };
            leases.on_watch_event(event["object"].take(), is_deleted, date);
        }
    }
    Ok(())
}
