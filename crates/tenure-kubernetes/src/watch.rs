//! Watches on Leases, which deliver each renewal as it happens.
//!
//! Watches affect only latency, not safety. So a watch is never resumed: each starts from the
//! current state, which avoids errors about a `resourceVersion` that is too old or too new.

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
    namespace_wide: Option<Watch>,
}

impl Watches {
    pub(crate) fn add(&mut self, leases: &Arc<Leases>, entry: &LeaseEntry) {
        if self.by_name.len() < MAX_NAMED_WATCHES {
            let selector = format!("&fieldSelector=metadata.name%3D{}", entry.name);
            self.by_name
                .entry(entry.election.clone())
                .or_insert_with(|| Watch::start(leases, &selector));
        } else if self.namespace_wide.is_none() {
            self.namespace_wide = Some(Watch::start(leases, ""));
        }
    }

    pub(crate) fn remove(&mut self, election: &ElectionName, was_last: bool) {
        self.by_name.remove(election);
        self.namespace_wide.take_if(|_| was_last);
    }

    /// Whether an open watch covers this election.
    pub(crate) fn covers(&self, election: &ElectionName) -> bool {
        self.by_name
            .get(election)
            .into_iter()
            .chain(&self.namespace_wide)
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
        let open_flag = Arc::clone(&is_open);
        let path = format!("{}?watch=true{selector}", leases.path());
        let task = tokio::spawn(async move {
            let mut backoff = leases.poll_interval();
            loop {
                let ended = run_watch(&leases, &path, &open_flag).await;
                tracing::debug!(?ended, "a watch of Leases has ended");
                open_flag.store(false, Relaxed);
                // Roles written for client-go often do not allow `watch`, so back off after a refusal. Reopen
                // a watch quickly if it has ended for any other reason.
                backoff = match ended {
                    Err(StoreError::Refused { .. }) => (backoff * 2).min(MAX_BACKOFF),
                    _ => leases.poll_interval().min(Duration::from_millis(500)),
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
    let date = api::parse_date(&head.headers);
    let mut line_buffer = Vec::new();
    // A dead connection cannot be told apart from a Lease with no events, so reconnect after a
    // while.
    while let Ok(Some(frame)) = timeout(leases.ttl.get() * 2, body.frame()).await {
        let Ok(data) = frame.map_err(|error| unavailable(&error))?.into_data() else { continue };
        for piece in data.split_inclusive(|byte| *byte == b'\n') {
            line_buffer.extend_from_slice(piece);
            if line_buffer.len() > MAX_RESPONSE_BYTES {
                return Err(unavailable(&"a watch event is too large"));
            }
            if !piece.ends_with(b"\n") {
                continue;
            }
            let mut event: Json =
                serde_json::from_slice(&line_buffer).map_err(|error| unavailable(&error))?;
            line_buffer.clear();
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
