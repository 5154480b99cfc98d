//! Watches, which show the judges each renewal as it happens.
//!
//! Nothing rests on them but speed. So none resumes: each begins with the Leases as they are, and
//! no version can be too old, or still to come.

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
    api::{self, LONGEST_ANSWER},
    dial::silent,
    leases::{Case, Leases},
};

/// Leases that get a watch and a connection each, which a Role can allow by name. Further ones
/// share a watch of the whole namespace.
const BY_NAME: usize = 4;
const LONGEST_PAUSE: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(crate) struct Watches {
    by_name: BTreeMap<ElectionName, Watch>,
    of_namespace: Option<Watch>,
}

impl Watches {
    pub(crate) fn add(&mut self, leases: &Arc<Leases>, case: &Case) {
        if self.by_name.len() < BY_NAME {
            let only = format!("&fieldSelector=metadata.name%3D{}", case.name);
            self.by_name
                .entry(case.election.clone())
                .or_insert_with(|| Watch::start(leases, &only));
        } else if self.of_namespace.is_none() {
            self.of_namespace = Some(Watch::start(leases, ""));
        }
    }

    pub(crate) fn remove(&mut self, election: &ElectionName, was_last: bool) {
        self.by_name.remove(election);
        self.of_namespace.take_if(|_| was_last);
    }

    /// Whether changes of this election are told.
    pub(crate) fn cover(&self, election: &ElectionName) -> bool {
        self.by_name
            .get(election)
            .into_iter()
            .chain(&self.of_namespace)
            .any(|it| it.is_open.load(Relaxed))
    }
}

#[derive(Debug)]
struct Watch {
    is_open: Arc<AtomicBool>,
    task: AbortHandle,
}

impl Watch {
    fn start(leases: &Arc<Leases>, only: &str) -> Self {
        let is_open = Arc::new(AtomicBool::new(false));
        let (leases, open) = (Arc::clone(leases), Arc::clone(&is_open));
        let path = format!("{}?watch=true{only}", leases.path());
        let task = tokio::spawn(async move {
            let mut pause = leases.poll();
            loop {
                let ended = listen(&leases, &path, &open).await;
                tracing::debug!(?ended, "a watch of Leases has ended");
                open.store(false, Relaxed);
                // Many Roles for client-go allow no watch.
                pause = match ended {
                    Err(StoreError::Refused { .. }) => (pause * 2).min(LONGEST_PAUSE),
                    _ => leases.poll().min(Duration::from_millis(500)),
                };
                sleep(pause).await;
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

async fn listen(leases: &Leases, path: &str, is_open: &AtomicBool) -> Result<(), StoreError> {
    let (head, mut body) = leases.api.stream(path).await?.into_parts();
    if head.status != StatusCode::OK {
        return Err(StoreError::Refused { why: head.status.to_string() });
    }
    is_open.store(true, Relaxed);
    let (date, mut pending) = (api::date(&head.headers), Vec::new());
    // A connection that has died looks like a Lease that nobody holds.
    while let Ok(Some(frame)) = timeout(leases.ttl.get() * 2, body.frame()).await {
        let Ok(data) = frame.map_err(|it| silent(&it))?.into_data() else { continue };
        for piece in data.split_inclusive(|byte| *byte == b'\n') {
            pending.extend_from_slice(piece);
            if pending.len() > LONGEST_ANSWER {
                return Err(silent(&"an event has no end"));
            }
            if !piece.ends_with(b"\n") {
                continue;
            }
            let mut event: Json = serde_json::from_slice(&pending).map_err(|it| silent(&it))?;
            pending.clear();
            let is_deleted = match event["type"].as_str() {
                Some("ADDED" | "MODIFIED") => false,
                Some("DELETED") => true,
                _ => return Err(silent(&event["object"]["message"])),
            };
            leases.told(event["object"].take(), is_deleted, date);
        }
    }
    Ok(())
}
