//! The Leases of one namespace: executes the reads and writes that `tenure-core` decides on.

mod operator;
mod runs;

use core::time::Duration;
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};

use hyper::{Method, StatusCode};
use jiff::Timestamp;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value as Json;
use tenure_core::{
    ElectionName, Token,
    backend::{
        Hints, StoreError,
        judge::{
            CasAction, CasOperation, CasOutcome, CasResponse, ExpiryTracker, Lease, LeaseEdit,
            LeaseRequest,
        },
    },
    timing::Ttl,
};
use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};

use crate::{
    api::{Api, ApiResponse, lock},
    clock, names,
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
    pub(crate) judge: Mutex<ExpiryTracker<Document>>,
    /// When the latest renewal was sent, until one has a response.
    renewing: watch::Sender<Option<Instant>>,
    /// The version that the latest renewal wrote and when that was sent, if it succeeded.
    renewed: watch::Sender<Option<(u64, Instant)>>,
    /// The last run record seen, to restore it if the Lease is deleted or overwritten.
    runs: Mutex<Option<String>>,
    /// The tenure whose holder was last asked to resign.
    pub(crate) handover: Mutex<Option<Token>>,
}

#[derive(Debug)]
pub(crate) struct Leases {
    pub(crate) api: Api,
    pub(crate) namespace: String,
    prefix: String,
    pub(crate) ttl: Ttl,
    /// By their full names.
    followed: Mutex<BTreeMap<String, Arc<LeaseEntry>>>,
    pub(crate) hints: Mutex<Hints>,
    /// Each acquiring write holds a receiver while it is in flight.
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
        let full_name = names::full(&self.prefix, election);
        let followed = lock(&self.followed).get(&full_name).cloned();
        followed.unwrap_or_else(|| {
            let name = names::lease(&full_name);
            let judge = Mutex::new(ExpiryTracker::new(self.ttl));
            Arc::new(LeaseEntry {
                election: election.clone(),
                full_name,
                name,
                judge,
                renewing: watch::Sender::default(),
                renewed: watch::Sender::default(),
                runs: Mutex::default(),
                handover: Mutex::default(),
            })
        })
    }

    pub(crate) fn follow(&self, election: &ElectionName) -> Arc<LeaseEntry> {
        let entry = self.entry(election);
        lock(&self.followed).insert(entry.full_name.clone(), Arc::clone(&entry));
        entry
    }

    pub(crate) fn unfollow(&self, election: &ElectionName) {
        lock(&self.followed).remove(&names::full(&self.prefix, election));
    }

    pub(crate) fn any_followed(&self) -> Option<Arc<LeaseEntry>> {
        lock(&self.followed).values().next().cloned()
    }

    /// How often to read a Lease that has no watch: about as often as a waiter of client-go.
    pub(crate) fn poll(&self) -> Duration {
        self.ttl.get() / 4
    }

    pub(crate) async fn run(
        &self,
        entry: &LeaseEntry,
        request: LeaseRequest,
    ) -> Result<CasOutcome, StoreError> {
        let is_acquire = matches!(request, LeaseRequest::Acquire(_));
        let is_renewal = matches!(request, LeaseRequest::Renew(..));
        let mut operation = CasOperation::from(request);
        let started = Instant::now();
        loop {
            if is_renewal {
                entry.wait_for_renewal(started, self.ttl.get() / 6).await;
            }
            let sent = Instant::now();
            let next = operation.next(&lock(&entry.judge), clock::moment());
            let reply = match next {
                CasAction::End(verdict) => return verdict,
                CasAction::Read => self.read(entry).await?,
                CasAction::Create(carried_over) => {
                    let mut new = object::new(&entry.full_name, &carried_over, clock::stamp());
                    entry.restore_runs(&mut new);
                    self.write(entry, Method::POST, &self.path(), &new).await?
                }
                CasAction::Write(before, edit) if is_renewal => {
                    entry.renewing.send_replace(Some(sent));
                    tokio::select! {
                        biased;
                        reply = self.update(entry, &before, &edit) => {
                            reply.inspect_err(|_| _ = entry.renewing.send_replace(None))?
                        }
                        () = entry.superseded(&before) => continue,
                    }
                }
                CasAction::Write(before, edit) => {
                    let _bid = is_acquire.then(|| self.acquisitions.subscribe());
                    self.update(entry, &before, &edit).await?
                }
            };
            let mut judge = lock(&entry.judge);
            let now = clock::moment();
            let before = judge.holding(now).revision;
            let written = match &reply {
                CasResponse::Written(lease) => Some((lease.version, sent)),
                CasResponse::Read(_) | CasResponse::Conflict => None,
            };
            operation.on_response(&mut judge, reply, now);
            if is_renewal {
                entry.renewing.send_replace(None);
                entry.renewed.send_replace(written);
            }
            // Notify now: the watch event for this version will not count as a change, and not
            // every result reaches the caller.
            if !is_acquire && judge.holding(now).revision != before {
                lock(&self.hints).changed(entry.election.clone());
            }
        }
    }

    /// Whether a read that starts now shows this tenure as the holder.
    pub(crate) async fn is_current(
        &self,
        election: &ElectionName,
        token: Token,
    ) -> Result<bool, StoreError> {
        let holding = self.run(&self.entry(election), LeaseRequest::Look).await?.holding;
        Ok(holding.holder.is_some_and(|(_, leader)| leader.token == token))
    }

    /// Parses a version of the Lease, and notes the annotations that do not decide who holds it.
    fn decode(
        &self,
        entry: &LeaseEntry,
        object: Json,
        date: Option<Timestamp>,
    ) -> Result<Lease<Document>, StoreError> {
        let lease = entry.parse(object, date)?;
        if let Some(runs) = object::annotation(&lease.document, object::RUNS) {
            *lock(&entry.runs) = Some(runs.to_owned());
        }
        let requested = object::annotation(&lease.document, object::RESIGN);
        if requested.and_then(|token| token.parse().ok()) == Some(lease.token.get())
            && lock(&entry.handover).replace(lease.token) != Some(lease.token)
        {
            lock(&self.hints).changed(entry.election.clone());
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
            _ => Err(self.refusal(entry, &response)),
        }
    }

    async fn update(
        &self,
        entry: &LeaseEntry,
        before: &Json,
        edit: &LeaseEdit,
    ) -> Result<CasResponse<Document>, StoreError> {
        let after = object::edited(before, &entry.full_name, edit, clock::stamp());
        let mut after = after.map_err(|why| StoreError::Refused { why })?;
        if matches!(edit, LeaseEdit::Restore(_)) {
            entry.restore_runs(&mut after);
        }
        self.write(entry, Method::PUT, &format!("{}/{}", self.path(), entry.name), &after).await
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
                let why =
                    format!("there is no namespace {namespace}: create it, or name another one");
                Err(StoreError::Refused { why })
            }
            _ => Err(self.refusal(entry, &response)),
        }
    }

    fn refusal(&self, entry: &LeaseEntry, response: &ApiResponse) -> StoreError {
        let rights = format!("create on leases, and get, watch and update on {}", entry.name);
        self.api.refusal(response, &rights)
    }

    /// Handles a watch event.
    pub(crate) fn on_watch_event(&self, object: Json, is_deleted: bool, date: Option<Timestamp>) {
        let Some(entry) = lock(&self.followed).get(object::full_name(&object)).cloned() else {
            return;
        };
        self.api.note_contact();
        let has_changed = match self.decode(&entry, object, date) {
            Ok(lease) if !is_deleted => lock(&entry.judge).on_watch_event(lease, clock::moment()),
            _ => true,
        };
        if has_changed {
            lock(&self.hints).changed(entry.election.clone());
        }
    }

    /// The elections with the prefix; without one, also those of other electors.
    pub(crate) async fn list(&self) -> Result<Vec<ElectionName>, StoreError> {
        let mut all = Vec::new();
        let mut cursor = String::new();
        loop {
            let response =
                self.api.get(&format!("{}?limit=500&continue={cursor}", self.path())).await?;
            if response.status != StatusCode::OK {
                return Err(self.api.refusal(&response, "list and get on leases"));
            }
            let leases = response.body["items"].as_array().into_iter().flatten();
            all.extend(
                leases.filter_map(|lease| names::election(&self.prefix, object::full_name(lease))),
            );
            match response.body["metadata"]["continue"].as_str() {
                None | Some("") => return Ok(all),
                Some(next) => cursor = utf8_percent_encode(next, NON_ALPHANUMERIC).to_string(),
            }
        }
    }
}

impl LeaseEntry {
    fn restore_runs(&self, lease: &mut Json) {
        if object::annotation(lease, object::RUNS).is_none() {
            object::annotate(lease, object::RUNS, lock(&self.runs).clone());
        }
    }

    /// Waits for the renewal in flight, since a second write of the same version must conflict with
    /// it. But its connection may be dead, so after `hedge_delay` one more is sent all the same.
    /// A write that was sent after `asked` and has succeeded ends the wait: it serves the caller too.
    async fn wait_for_renewal(&self, asked: Instant, hedge_delay: Duration) {
        let mut renewing = self.renewing.subscribe();
        while self.renewed.borrow().is_none_or(|(_, sent)| sent <= asked) {
            let sent = *renewing.borrow_and_update();
            let Some(hedge_at) =
                sent.map(|sent| sent + hedge_delay).filter(|at| *at > Instant::now())
            else {
                return;
            };
            let _ = timeout_at(hedge_at, renewing.changed()).await;
        }
    }

    /// Returns when another renewal has succeeded on the version of `before`, or on a later one. A
    /// write of that version can then only conflict, however long a slow server takes to say so.
    async fn superseded(&self, before: &Json) {
        let base = object::version(before);
        let mut renewed = self.renewed.subscribe();
        // Only what comes from now on counts: after a restore of etcd, older versions are higher.
        while renewed.changed().await.is_ok()
            && renewed.borrow_and_update().map(|(version, _)| version) <= base
        {}
    }

    fn parse(&self, object: Json, date: Option<Timestamp>) -> Result<Lease<Document>, StoreError> {
        let name = &self.name;
        let stored = object::full_name(&object);
        // A Lease that was created in advance has no annotations yet.
        let is_other = stored != self.full_name
            && (stored != name || object::annotation(&object, object::TOKEN).is_some());
        let lease = if is_other {
            Err(format!("the Lease {name} holds the election {stored}: give this one another name"))
        } else {
            object::read(object, &self.election, date)
        };
        lease.map_err(|why| StoreError::Refused { why })
    }
}
