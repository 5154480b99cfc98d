//! The Leases of one namespace: carries out what their judges decide.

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
    ElectionName,
    backend::{
        Hints, StoreError,
        judge::{Edit, Errand, Judge, Lease, Move, Reply, Verdict, Wish},
    },
    timing::Ttl,
};
use tokio::{
    sync::watch,
    time::{Instant, timeout_at},
};

use crate::{
    api::{Answer, Api, lock},
    clock, names,
    object::{self, Document},
};

/// One election, and what this process knows of its Lease.
#[derive(Debug)]
pub(crate) struct Case {
    pub(crate) election: ElectionName,
    full_name: String,
    /// Of the Lease.
    pub(crate) name: String,
    pub(crate) judge: Mutex<Judge<Document>>,
    /// When the latest renewal was sent, until one has a response.
    renewing: watch::Sender<Option<Instant>>,
    /// The version that the latest renewal wrote and when that was sent, if it succeeded.
    renewed: watch::Sender<Option<(u64, Instant)>>,
}

#[derive(Debug)]
pub(crate) struct Leases {
    pub(crate) api: Api,
    pub(crate) namespace: String,
    prefix: String,
    pub(crate) ttl: Ttl,
    /// By their full names.
    followed: Mutex<BTreeMap<String, Arc<Case>>>,
    pub(crate) hints: Mutex<Hints>,
    /// Each write that is to make this process the holder has a receiver while it is under way.
    pub(crate) bids: watch::Sender<()>,
}

impl Leases {
    pub(crate) fn new(api: Api, namespace: String, prefix: String, ttl: Ttl) -> Self {
        let (followed, hints, bids) = Default::default();
        Self { api, namespace, prefix, ttl, followed, hints, bids }
    }

    pub(crate) fn path(&self) -> String {
        format!("/apis/coordination.k8s.io/v1/namespaces/{}/leases", self.namespace)
    }

    /// Of an election that is not followed nothing is remembered.
    pub(crate) fn case(&self, election: &ElectionName) -> Arc<Case> {
        let full_name = names::full(&self.prefix, election);
        let followed = lock(&self.followed).get(&full_name).cloned();
        followed.unwrap_or_else(|| {
            let (name, judge) = (names::lease(&full_name), Mutex::new(Judge::new(self.ttl)));
            Arc::new(Case {
                election: election.clone(),
                full_name,
                name,
                judge,
                renewing: watch::Sender::default(),
                renewed: watch::Sender::default(),
            })
        })
    }

    pub(crate) fn follow(&self, election: &ElectionName) -> Arc<Case> {
        let case = self.case(election);
        lock(&self.followed).insert(case.full_name.clone(), Arc::clone(&case));
        case
    }

    pub(crate) fn unfollow(&self, election: &ElectionName) {
        lock(&self.followed).remove(&names::full(&self.prefix, election));
    }

    pub(crate) fn any_followed(&self) -> Option<Arc<Case>> {
        lock(&self.followed).values().next().cloned()
    }

    /// How often to read a Lease that has no watch: about as often as a waiter of client-go.
    pub(crate) fn poll(&self) -> Duration {
        self.ttl.get() / 4
    }

    pub(crate) async fn run(&self, case: &Case, wish: Wish) -> Result<Verdict, StoreError> {
        let contends = matches!(wish, Wish::Acquire(_));
        let renews = matches!(wish, Wish::Renew(..));
        let mut errand = Errand::from(wish);
        let begun = Instant::now();
        loop {
            if renews {
                case.wait_for_renewal(begun, self.ttl.get() / 6).await;
            }
            let sent = Instant::now();
            let next = errand.next(&lock(&case.judge), clock::moment());
            let reply = match next {
                Move::End(verdict) => return verdict,
                Move::Read => self.read(case).await?,
                Move::Create(estate) => {
                    let new = object::new(&case.full_name, &estate, clock::stamp());
                    self.write(case, Method::POST, &self.path(), &new).await?
                }
                Move::Write(before, edit) if renews => {
                    case.renewing.send_replace(Some(sent));
                    tokio::select! {
                        biased;
                        reply = self.change(case, &before, &edit) => {
                            reply.inspect_err(|_| _ = case.renewing.send_replace(None))?
                        }
                        () = case.superseded(&before) => continue,
                    }
                }
                Move::Write(before, edit) => {
                    let _bid = contends.then(|| self.bids.subscribe());
                    self.change(case, &before, &edit).await?
                }
            };
            let (mut judge, now) = (lock(&case.judge), clock::moment());
            let before = judge.holding(now).revision;
            let written = match &reply {
                Reply::Written(lease) => Some((lease.version, sent)),
                Reply::Read(_) | Reply::Conflict => None,
            };
            errand.heard(&mut judge, reply, now);
            if renews {
                case.renewing.send_replace(None);
                case.renewed.send_replace(written);
            }
            // What an answer has shown first is no news when the watch brings it, and not every
            // verdict reaches the registrar.
            if !contends && judge.holding(now).revision != before {
                lock(&self.hints).changed(case.election.clone());
            }
        }
    }

    async fn read(&self, case: &Case) -> Result<Reply<Document>, StoreError> {
        // Without a resourceVersion, no API server answers from its cache.
        let answer = self.api.get(&format!("{}/{}", self.path(), case.name)).await?;
        match answer.status {
            StatusCode::OK => Ok(Reply::Read(Some(case.meaning(answer.body, answer.date)?))),
            // What stands before the API server may say 404 for reasons of its own.
            StatusCode::NOT_FOUND if answer.body["reason"] == "NotFound" => Ok(Reply::Read(None)),
            _ => Err(self.refusal(case, &answer)),
        }
    }

    async fn change(
        &self,
        case: &Case,
        before: &Json,
        edit: &Edit,
    ) -> Result<Reply<Document>, StoreError> {
        let after = object::edited(before, &case.full_name, edit, clock::stamp());
        let after = after.map_err(|why| StoreError::Refused { why })?;
        self.write(case, Method::PUT, &format!("{}/{}", self.path(), case.name), &after).await
    }

    async fn write(
        &self,
        case: &Case,
        method: Method,
        path: &str,
        object: &Json,
    ) -> Result<Reply<Document>, StoreError> {
        let is_new = method == Method::POST;
        let answer = self.api.call(method, path, Some(object)).await?;
        match answer.status {
            StatusCode::OK | StatusCode::CREATED => {
                Ok(Reply::Written(case.meaning(answer.body, answer.date)?))
            }
            StatusCode::CONFLICT => Ok(Reply::Conflict),
            // The Lease is gone, and perhaps its namespace: a read tells.
            StatusCode::NOT_FOUND if !is_new => Ok(Reply::Conflict),
            StatusCode::NOT_FOUND => {
                let namespace = &self.namespace;
                let why =
                    format!("there is no namespace {namespace}: make it, or name another one");
                Err(StoreError::Refused { why })
            }
            _ => Err(self.refusal(case, &answer)),
        }
    }

    fn refusal(&self, case: &Case, answer: &Answer) -> StoreError {
        let rights = format!("create on leases, and get, watch and update on {}", case.name);
        self.api.refusal(answer, &rights)
    }

    /// An event of a watch.
    pub(crate) fn told(&self, object: Json, is_deleted: bool, date: Option<Timestamp>) {
        let Some(case) = lock(&self.followed).get(object::full_name(&object)).cloned() else {
            return;
        };
        self.api.note_contact();
        let is_news = match case.meaning(object, date) {
            Ok(lease) if !is_deleted => lock(&case.judge).told(lease, clock::moment()),
            _ => true,
        };
        if is_news {
            lock(&self.hints).changed(case.election.clone());
        }
    }

    /// The elections behind the prefix; without one, also those of other electors.
    pub(crate) async fn list(&self) -> Result<Vec<ElectionName>, StoreError> {
        let (mut all, mut from) = (Vec::new(), String::new());
        loop {
            let answer =
                self.api.get(&format!("{}?limit=500&continue={from}", self.path())).await?;
            if answer.status != StatusCode::OK {
                return Err(self.api.refusal(&answer, "list and get on leases"));
            }
            let leases = answer.body["items"].as_array().into_iter().flatten();
            all.extend(
                leases.filter_map(|it| names::election(&self.prefix, object::full_name(it))),
            );
            match answer.body["metadata"]["continue"].as_str() {
                None | Some("") => return Ok(all),
                Some(next) => from = utf8_percent_encode(next, NON_ALPHANUMERIC).to_string(),
            }
        }
    }
}

impl Case {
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

    fn meaning(
        &self,
        object: Json,
        date: Option<Timestamp>,
    ) -> Result<Lease<Document>, StoreError> {
        let (name, its) = (&self.name, object::full_name(&object));
        // A Lease that somebody has made beforehand has no annotation yet.
        let is_other = its != self.full_name
            && (its != name || object::annotation(&object, object::TOKEN).is_some());
        let lease = match is_other {
            true => Err(format!(
                "the Lease {name} holds the election {its}: give this one another name"
            )),
            false => object::read(object, &self.election, date),
        };
        lease.map_err(|why| StoreError::Refused { why })
    }
}
