//! The Leases of one namespace: executes the reads and writes that `tenure-core` decides on.

mod operator;
mod records;

use core::time::Duration;
use std::{collections::BTreeMap, sync::Arc};

use hyper::{Method, StatusCode};
use jiff::Timestamp;
use parking_lot::Mutex;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value as Json;
use tenure_core::{
    ElectionName, Token,
    backend::{
        Hints, StoreError,
        expiry_tracker::{
            CasAction, CasOperation, CasOutcome, CasResponse, ExpiryTracker, Lease, LeaseEdit,
            LeaseRequest,
        },
    },
    timing::Ttl,
};
use tokio::sync::watch;

use crate::{
    api::{Api, ApiResponse},
    clock,
    dial::unavailable,
    names,
    object::{self, Document},
};

/// How often a read-modify-write is tried before its conflicts are reported.
pub(crate) const MAX_ATTEMPTS: usize = 5;

/// One election, and what this process knows of its Lease.
#[derive(Debug)]
pub(crate) struct LeaseEntry {
    pub(crate) election: ElectionName,
    full_name: String,
    /// The name of the Lease.
    pub(crate) name: String,
    pub(crate) expiry: Mutex<ExpiryTracker<Document>>,
    /// The version that the latest successful renewal wrote.
    renewed_version: watch::Sender<Option<u64>>,
    /// The last run record seen, to restore it if the Lease is deleted or overwritten.
    run_record: Mutex<Option<String>>,
    /// While this process holds the Lease: its token, and the service record for its next write.
    service_record: Mutex<Option<(Token, Option<String>)>>,
    /// The tenure whose holder was last asked to resign.
    pub(crate) handover_token: Mutex<Option<Token>>,
}

#[derive(Debug)]
pub(crate) struct Leases {
    pub(crate) api: Api,
    pub(crate) namespace: String,
    prefix: String,
    pub(crate) ttl: Ttl,
    /// The elections that this process watches, by their names with the prefix.
    followed: Mutex<BTreeMap<String, Arc<LeaseEntry>>>,
    /// The elections that may have changed, for `Backend::changed`.
    pub(crate) hints: Mutex<Hints>,
    /// Counts the writes in flight that acquire a Lease. Each holds a receiver, so `closed` waits for all of
    /// them.
    pub(crate) acquisitions: watch::Sender<()>,
}

impl Leases {
    pub(crate) fn new(api: Api, namespace: String, prefix: String, ttl: Ttl) -> Self {
        Self {
            api,
            namespace,
            prefix,
            ttl,
            followed: Mutex::default(),
            hints: Mutex::default(),
            acquisitions: watch::Sender::default(),
        }
    }

    pub(crate) fn path(&self) -> String {
        format!("/apis/coordination.k8s.io/v1/namespaces/{}/leases", self.namespace)
    }

    /// The cached entry of a followed election, or a temporary one.
    pub(crate) fn entry(&self, election: &ElectionName) -> Arc<LeaseEntry> {
        let full_name = names::full_name(&self.prefix, election);
        let followed = self.followed.lock().get(&full_name).cloned();
        followed.unwrap_or_else(|| {
            let name = names::lease_name(&full_name);
            let expiry = Mutex::new(ExpiryTracker::new(self.ttl));
            Arc::new(LeaseEntry {
                election: election.clone(),
                full_name,
                name,
                expiry,
                renewed_version: watch::Sender::default(),
                run_record: Mutex::default(),
                service_record: Mutex::default(),
                handover_token: Mutex::default(),
            })
        })
    }

    pub(crate) fn follow(&self, election: &ElectionName) -> Arc<LeaseEntry> {
        let entry = self.entry(election);
        self.followed.lock().insert(entry.full_name.clone(), Arc::clone(&entry));
        entry
    }

    pub(crate) fn unfollow(&self, election: &ElectionName) {
        self.followed.lock().remove(&names::full_name(&self.prefix, election));
    }

    pub(crate) fn any_followed(&self) -> Option<Arc<LeaseEntry>> {
        self.followed.lock().values().next().cloned()
    }

    /// How often to poll a Lease that has no watch: about as often as a waiting client-go candidate
    /// does.
    pub(crate) fn poll_interval(&self) -> Duration {
        self.ttl.get() / 4
    }

    /// Executes one request: `CasOperation` (compare-and-swap) chooses each read or write, until it has an
    /// outcome.
    ///
    /// Two renewals can be in flight with the same version of the Lease. Once one has succeeded, the other is
    /// *superseded*: its write can only conflict, so it stops waiting for that and sends nothing more.
    pub(crate) async fn run(
        &self,
        entry: &LeaseEntry,
        request: LeaseRequest,
    ) -> Result<CasOutcome, StoreError> {
        let is_acquire = matches!(request, LeaseRequest::Acquire(_));
        let is_renewal = matches!(request, LeaseRequest::Renew(..));
        let mut operation = CasOperation::from(request);
        let mut is_superseded = false;
        loop {
            let action = operation.next(&entry.expiry.lock(), tenure_clock::now());
            let response = match action {
                CasAction::End(outcome) => return outcome,
                // The deadline counts from when the contender requested the renewal. Retrying this
                // one would only delay a new request, which extends the lease further.
                _ if is_superseded => {
                    return Err(unavailable(&"an earlier renewal was still in flight"));
                }
                CasAction::Read => self.read(entry).await?,
                CasAction::Create(carried_over) => {
                    let mut new_lease =
                        object::new(&entry.full_name, &carried_over, clock::lease_timestamp());
                    entry.restore_runs(&mut new_lease);
                    self.write(entry, Method::POST, &self.path(), &new_lease).await?
                }
                // Do not wait for a renewal in flight: its connection may be dead.
                CasAction::Write(current, edit) if is_renewal => tokio::select! {
                    biased;
                    () = entry.wait_until_superseded(&current) => {
                        is_superseded = true;
                        continue;
                    }
                    response = self.update(entry, &current, &edit) => response?,
                },
                CasAction::Write(current, edit) => {
                    let _in_flight = is_acquire.then(|| self.acquisitions.subscribe());
                    self.update(entry, &current, &edit).await?
                }
            };
            let mut expiry = entry.expiry.lock();
            let now = tenure_clock::now();
            let previous_revision = expiry.election_state(now).revision;
            if is_renewal && let CasResponse::Written(lease) = &response {
                entry.renewed_version.send_replace(Some(lease.version));
            }
            operation.on_response(&mut expiry, response, now);
            // Notify now: the watch event for this version will not count as a change, and not
            // every result reaches the caller.
            if !is_acquire && expiry.election_state(now).revision != previous_revision {
                self.hints.lock().changed(entry.election.clone());
            }
        }
    }

    /// Whether a read that starts now shows this tenure as the holder.
    pub(crate) async fn is_current(
        &self,
        election: &ElectionName,
        token: Token,
    ) -> Result<bool, StoreError> {
        let state = self.run(&self.entry(election), LeaseRequest::Look).await?.state;
        Ok(state.holder.is_some_and(|(_, leader)| leader.token == token))
    }

    /// Parses a version of the Lease, and updates the entry from it: remembers the run record, drops our
    /// service record if a later tenure has begun, and reports a new request to resign as a change.
    fn decode(
        &self,
        entry: &LeaseEntry,
        object: Json,
        date: Option<Timestamp>,
    ) -> Result<Lease<Document>, StoreError> {
        let lease = entry.parse(object, date)?;
        if let Some(runs) = object::annotation(&lease.document, object::RUNS) {
            *entry.run_record.lock() = Some(runs.to_owned());
        }
        entry.service_record.lock().take_if(|(token, _)| *token < lease.token);
        let resign_token = object::annotation(&lease.document, object::RESIGN);
        if resign_token.and_then(|token| token.parse().ok()) == Some(lease.token.get())
            && entry.handover_token.lock().replace(lease.token) != Some(lease.token)
        {
            self.hints.lock().changed(entry.election.clone());
        }
        Ok(lease)
    }

    async fn read(&self, entry: &LeaseEntry) -> Result<CasResponse<Document>, StoreError> {
        // Without a resourceVersion, the read bypasses the API server's cache.
        let response = self.api.get(&format!("{}/{}", self.path(), entry.name)).await?;
        match response.status {
            StatusCode::OK => {
                Ok(CasResponse::Read(Some(self.decode(entry, response.body, response.date)?)))
            }
            // A proxy in front of the API server may return 404 for other reasons.
            StatusCode::NOT_FOUND if response.body["reason"] == "NotFound" => {
                Ok(CasResponse::Read(None))
            }
            _ => Err(self.to_store_error(entry, &response)),
        }
    }

    /// Writes `current` with the edit applied. The holder's service record is saved with each renewal and
    /// with the release. `service_record` is set from the grant until the release.
    async fn update(
        &self,
        entry: &LeaseEntry,
        current: &Json,
        edit: &LeaseEdit,
    ) -> Result<CasResponse<Document>, StoreError> {
        let updated = object::apply_edit(current, &entry.full_name, edit, clock::lease_timestamp());
        let mut updated = updated.map_err(|reason| StoreError::Refused { why: reason })?;
        if matches!(edit, LeaseEdit::Restore(_)) {
            entry.restore_runs(&mut updated);
        }
        if let (LeaseEdit::Renew | LeaseEdit::Release(_), Some((_, record))) =
            (edit, &*entry.service_record.lock())
        {
            object::annotate(&mut updated, object::SERVICE, record.clone());
        }
        let path = format!("{}/{}", self.path(), entry.name);
        let response = self.write(entry, Method::PUT, &path, &updated).await?;
        match (edit, &response) {
            (LeaseEdit::Grant(..) | LeaseEdit::Renew, CasResponse::Written(lease)) => {
                let stored = object::annotation(&updated, object::SERVICE).map(String::from);
                entry.service_record.lock().get_or_insert((lease.token, stored));
            }
            (LeaseEdit::Release(_), CasResponse::Written(_)) => *entry.service_record.lock() = None,
            _ => {}
        }
        Ok(response)
    }

    async fn write(
        &self,
        entry: &LeaseEntry,
        method: Method,
        path: &str,
        object: &Json,
    ) -> Result<CasResponse<Document>, StoreError> {
        let is_new = method == Method::POST;
        let response = self.api.call(method, path, Some(object)).await?;
        match response.status {
            StatusCode::OK | StatusCode::CREATED => {
                Ok(CasResponse::Written(self.decode(entry, response.body, response.date)?))
            }
            StatusCode::CONFLICT => Ok(CasResponse::Conflict),
            // The Lease was deleted, perhaps with its namespace. The next read shows which.
            StatusCode::NOT_FOUND if !is_new => Ok(CasResponse::Conflict),
            StatusCode::NOT_FOUND => {
                let namespace = &self.namespace;
                let reason =
                    format!("there is no namespace {namespace}: create it, or name another one");
                Err(StoreError::Refused { why: reason })
            }
            _ => Err(self.to_store_error(entry, &response)),
        }
    }

    fn to_store_error(&self, entry: &LeaseEntry, response: &ApiResponse) -> StoreError {
        let permissions = format!("create on leases, and get, watch and update on {}", entry.name);
        self.api.to_store_error(response, &permissions)
    }

    pub(crate) fn on_watch_event(&self, object: Json, is_deleted: bool, date: Option<Timestamp>) {
        let Some(entry) = self.followed.lock().get(object::full_name(&object)).cloned() else {
            return;
        };
        self.api.record_contact();
        let has_changed = match self.decode(&entry, object, date) {
            Ok(lease) if !is_deleted => {
                entry.expiry.lock().on_watch_event(lease, tenure_clock::now())
            }
            _ => true,
        };
        if has_changed {
            self.hints.lock().changed(entry.election.clone());
        }
    }

    /// Lists what `select` returns for each election whose name starts with `name_prefix`. If the
    /// configured prefix is empty, that includes the Leases of other election libraries.
    pub(crate) async fn list<T>(
        &self,
        name_prefix: String,
        select: impl Fn(ElectionName, &Json) -> Option<T>,
    ) -> Result<Vec<T>, StoreError> {
        let mut elections = Vec::new();
        let mut cursor = String::new();
        loop {
            let response =
                self.api.get(&format!("{}?limit=500&continue={cursor}", self.path())).await?;
            if response.status != StatusCode::OK {
                return Err(self.api.to_store_error(&response, "list and get on leases"));
            }
            let leases = response.body["items"].as_array().into_iter().flatten();
            elections.extend(leases.filter_map(|lease| {
                let name = names::parse_election(&self.prefix, object::full_name(lease));
                select(name.filter(|name| name.as_str().starts_with(&name_prefix))?, lease)
            }));
            match response.body["metadata"]["continue"].as_str() {
                None | Some("") => return Ok(elections),
                Some(token) => cursor = utf8_percent_encode(token, NON_ALPHANUMERIC).to_string(),
            }
        }
    }
}

impl LeaseEntry {
    fn restore_runs(&self, lease: &mut Json) {
        if object::annotation(lease, object::RUNS).is_none() {
            object::annotate(lease, object::RUNS, self.run_record.lock().clone());
        }
    }

    /// Returns when another renewal has succeeded on the version of `current`, or on a later
    /// version. A write of that version can then only conflict, so there is no need to wait for a
    /// slow server's response.
    async fn wait_until_superseded(&self, current: &Json) {
        let base_version = object::version(current);
        let mut renewed_version = self.renewed_version.subscribe();
        // Only future renewals count: after etcd is restored from a backup, earlier renewals have
        // higher versions.
        while renewed_version.changed().await.is_ok()
            && *renewed_version.borrow_and_update() <= base_version
        {}
    }

    fn parse(&self, object: Json, date: Option<Timestamp>) -> Result<Lease<Document>, StoreError> {
        let name = &self.name;
        let stored_name = object::full_name(&object);
        // A Lease that was created in advance has no annotations yet.
        let is_other_election = stored_name != self.full_name
            && (stored_name != name || object::annotation(&object, object::TOKEN).is_some());
        let lease = if is_other_election {
            Err(format!(
                "the Lease {name} holds the election {stored_name}: give this one another name"
            ))
        } else {
            object::parse_lease(object, &self.election, date)
        };
        lease.map_err(|reason| StoreError::Refused { why: reason })
    }
}
