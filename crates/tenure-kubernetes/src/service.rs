//! A Service that follows the leader: its one EndpointSlice names the leader's pod.
//!
//! The slice is a fenced resource. It keeps the token of its last writer, nobody writes over a
//! higher one, and every write is conditional: a former leader cannot draw the traffic back.

use core::{net::IpAddr, time::Duration};
use std::sync::{Arc, Mutex, OnceLock};

use hyper::{Method, StatusCode};
use serde_json::{Value as Json, json};
use tenure_core::{ElectionName, Token, backend::StoreError};
use tokio::{
    task::JoinSet,
    time::{Instant, timeout},
};

use crate::{
    api::lock,
    dial::silent,
    leases::Leases,
    object::{TOKEN, annotate, annotation},
    url::Route,
};

/// For how long a release waits for the slice to be emptied. The successor writes it anyway.
const FAREWELL: Duration = Duration::from_secs(1);
/// The token whose tenure has ended: a write of that tenure that comes late must not count.
const ENDED: &str = "tenure/ended";

#[derive(Debug)]
pub(crate) struct Service {
    slice: Arc<Slice>,
    election: OnceLock<ElectionName>,
    /// The write that is under way.
    writing: Mutex<JoinSet<()>>,
}

#[derive(Debug)]
struct Slice {
    route: Route,
    address: IpAddr,
    leases: Arc<Leases>,
    /// The tenure for which it was last found right, and when.
    checked: Mutex<Option<(Token, Instant)>>,
    /// What was said last of a refusal.
    complaint: Mutex<String>,
}

impl Service {
    pub(crate) fn new(route: Route, leases: Arc<Leases>) -> Result<Self, String> {
        let address = std::env::var("POD_IP").ok().and_then(|address| address.trim().parse().ok());
        let address = address.ok_or(
            "a service needs the address of this pod in POD_IP: add env: [{name: POD_IP, valueFrom: \
             {fieldRef: {fieldPath: status.podIP}}}] to the container",
        )?;
        let (checked, complaint, election, writing) = Default::default();
        Ok(Self {
            slice: Arc::new(Slice { route, address, leases, checked, complaint }),
            election,
            writing,
        })
    }

    /// Tokens of two elections cannot fence one slice.
    pub(crate) fn serves(&self, election: &ElectionName) -> Result<(), StoreError> {
        let (first, service) =
            (self.election.get_or_init(|| election.clone()), &self.slice.route.service);
        let why =
            || format!("the service {service} follows {first}: connect without it for {election}");
        if first == election { Ok(()) } else { Err(StoreError::Refused { why: why() }) }
    }

    /// This process has just been granted or has renewed the tenure. Once in a lease the slice is
    /// looked at again, since anybody may have deleted it.
    pub(crate) fn lead(&self, token: Token) {
        let (slice, mut writing) = (Arc::clone(&self.slice), lock(&self.writing));
        while writing.try_join_next().is_some() {}
        let is_fresh =
            |(of, at): (Token, Instant)| of == token && at.elapsed() < slice.leases.ttl.get();
        if !writing.is_empty() || lock(&slice.checked).is_some_and(is_fresh) {
            return;
        }
        writing.spawn(async move {
            match slice.write(token, true).await {
                Ok(()) => *lock(&slice.checked) = Some((token, Instant::now())),
                Err(StoreError::Refused { why }) => {
                    if core::mem::replace(&mut *lock(&slice.complaint), why.clone()) != why {
                        tracing::warn!(%why, "the service does not lead to this process");
                    }
                }
                Err(error) => {
                    tracing::debug!(%error, "the service does not lead to this process yet");
                }
            }
        });
    }

    pub(crate) async fn leave(&self, election: &ElectionName, token: Token) {
        if self.election.get() == Some(election) {
            let left = timeout(FAREWELL, self.slice.write(token, false)).await;
            tracing::debug!(?left, "the service is left");
        }
    }
}

impl Slice {
    /// Makes the slice name this pod, or nobody, unless a later tenure has written it.
    async fn write(&self, token: Token, leads: bool) -> Result<(), StoreError> {
        let api = &self.leases.api;
        let name = format!("{}-leader", self.route.service);
        let all = format!(
            "/apis/discovery.k8s.io/v1/namespaces/{}/endpointslices",
            self.leases.namespace
        );
        let one = format!("{all}/{name}");
        let rights = format!("create on endpointslices, and get and update on {name}");
        for _ in 0..4 {
            let found = api.get(&one).await?;
            let (method, path, before) = match found.status {
                StatusCode::OK => (Method::PUT, &one, found.body),
                StatusCode::NOT_FOUND => (Method::POST, &all, json!({"metadata": {"name": name}})),
                _ => return Err(api.refusal(&found, &rights)),
            };
            let number =
                |name| annotation(&before, name).and_then(|it| it.parse().ok()).map(Token::new);
            if number(TOKEN) > Some(token) && leads {
                let why = format!(
                    "{name} has a later token than {token}: if this lasts, delete that EndpointSlice"
                );
                return Err(StoreError::Refused { why });
            }
            if number(TOKEN) > Some(token) || number(ENDED) == Some(token) {
                return Ok(());
            }
            let after = self.filled(before.clone(), token, leads);
            if after == before {
                return Ok(());
            }
            let answer = api.call(method, path, Some(&after)).await?;
            match answer.status {
                StatusCode::OK | StatusCode::CREATED => return Ok(()),
                StatusCode::CONFLICT => {}
                _ => return Err(api.refusal(&answer, &rights)),
            }
        }
        Err(silent(&"others change the EndpointSlice all the time"))
    }

    fn filled(&self, mut slice: Json, token: Token, leads: bool) -> Json {
        annotate(&mut slice, TOKEN, Some(token.to_string()));
        annotate(&mut slice, ENDED, (!leads).then(|| token.to_string()));
        let labels = &mut slice["metadata"]["labels"];
        labels["kubernetes.io/service-name"] = json!(self.route.service);
        labels["endpointslice.kubernetes.io/managed-by"] = json!("tenure");
        slice["addressType"] = json!(if self.address.is_ipv4() { "IPv4" } else { "IPv6" });
        let ports = self.route.ports.iter();
        slice["ports"] = ports
            .map(|(name, port)| json!({"name": name, "port": port, "protocol": "TCP"}))
            .collect();
        let endpoint =
            json!({"addresses": [self.address.to_string()], "conditions": {"ready": true}});
        slice["endpoints"] = leads.then_some(endpoint).into_iter().collect();
        slice
    }
}
