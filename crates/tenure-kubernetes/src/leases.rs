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
use tokio::{sync::watch, time::timeout};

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
    /// Held by the renewal that is under way.
    turn: tokio::sync::Mutex<()>,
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
                turn: Default::default(),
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

    /// How often an election is looked at whose changes nobody tells.
    pub(crate) fn poll(&self) -> Duration {
        self.ttl.get() / 8
    }

    pub(crate) async fn run(&self, case: &Case, wish: Wish) -> Result<Verdict, StoreError> {
        let contends = matches!(wish, Wish::Acquire(_));
        // Two renewals at once refute each other. But one that hangs must not cost the lease.
        let _turn = match wish {
            Wish::Renew(..) => timeout(self.ttl.get() / 6, case.turn.lock()).await.ok(),
            _ => None,
        };
        let mut errand = Errand::from(wish);
        loop {
            let next = errand.next(&lock(&case.judge), clock::moment());
            let reply = match next {
                Move::End(verdict) => return verdict,
                Move::Read => self.read(case).await?,
                Move::Create(estate) => {
                    let new = object::new(&case.full_name, &estate, clock::stamp());
                    self.write(case, Method::POST, &self.path(), &new).await?
                }
                Move::Write(before, edit) => {
                    let _bid = contends.then(|| self.bids.subscribe());
                    self.change(case, &before, &edit).await?
                }
            };
            let (mut judge, now) = (lock(&case.judge), clock::moment());
            let before = judge.holding(now).revision;
            errand.heard(&mut judge, reply, now);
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
