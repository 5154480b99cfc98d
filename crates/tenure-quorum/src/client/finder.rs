//! Finds a client's node: runs the attempts that [`tenure_protocol::finder`] schedules, and checks
//! that the nodes belong to one cluster.

pub(super) mod attempt;
mod failures;
mod probe;

use std::{future::poll_fn, pin::Pin, task::Poll};

use tenure_core::{ClusterId, Moment};
pub(super) use tenure_protocol::finder::ClientKind;
use tenure_protocol::finder::{self as policy, FinderContext, Need};
use tokio::time::Instant;

use super::{ClientError, Endpoint, connection::NodeConnection};
use crate::{
    tls::Credentials,
    transport::{
        handshake::{DialError, DialOptions},
        refresh::RefreshDeadline,
    },
    wire::{Hello, Rejected},
};
use attempt::{Attempt, AttemptResult};
use failures::DialFailures;
use probe::{ClusterIds, ClusterMatch, ProbeResult};

pub(super) type Target = policy::Target<Endpoint>;

type Policy = policy::Finder<Endpoint>;
type AttemptFuture = Pin<Box<dyn Future<Output = AttemptResult> + Send>>;

impl policy::Address for Endpoint {
    fn is_local(&self) -> bool {
        self.is_on_this_host()
    }
}

#[derive(Debug)]
pub(super) enum FindResult {
    /// A connection that serves the attempt's purpose. [`Finder::on_connected`] makes it the current
    /// connection.
    Node(Box<NodeConnection>, Target),
    NotFound,
    /// The configured addresses belong to two clusters: the client must disconnect from its node.
    TwoClusters,
}

pub(super) struct Finder {
    policy: Policy,
    /// The origin of the policy's clock.
    epoch: Instant,
    cluster_ids: ClusterIds,
    failures: DialFailures,
    /// Names the only acceptable cluster, once that is known.
    hello: Hello,
    dial_options: DialOptions,
    /// With certificates: when to reconnect, and which generation of the files was presented.
    cert_refresh: Option<(RefreshDeadline, u64)>,
    /// At most two attempts, by id. Dropping one cancels it.
    running_attempts: Vec<(u64, AttemptFuture)>,
}

impl Finder {
    /// Nothing is dialled before [`Finder::advance`].
    pub(super) fn new(
        kind: ClientKind,
        configured_endpoints: Vec<Endpoint>,
        shuffle_seed: Option<u64>,
        hello: Hello,
        dial_options: DialOptions,
    ) -> Self {
        let seed = getrandom::u64().unwrap_or(hello.incarnation.get());
        let policy =
            Policy::new(kind, configured_endpoints, shuffle_seed, dial_options.timeout, seed);
        // A relay already knows its cluster id, so there is nothing to compare.
        let endpoints_to_compare = if kind == ClientKind::Relay { &[] } else { policy.given() };
        Self {
            cluster_ids: ClusterIds::new(endpoints_to_compare, hello.cluster),
            policy,
            epoch: Instant::now(),
            failures: DialFailures::default(),
            hello,
            dial_options,
            cert_refresh: None,
            running_attempts: Vec::new(),
        }
    }

    pub(super) fn credentials(&self) -> Option<&Credentials> {
        self.dial_options.credentials.as_ref()
    }

    pub(super) fn is_relay(&self) -> bool {
        self.policy.kind() == ClientKind::Relay
    }

    pub(super) fn has_several_addresses(&self) -> bool {
        self.policy.given().len() > 1
    }

    fn now(&self) -> Moment {
        Moment::default() + self.epoch.elapsed()
    }

    /// When [`Finder::advance`] must be called at the latest.
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.policy.next_deadline().map(|deadline| self.epoch + deadline.since(Moment::default()))
    }

    /// Starts the attempt that is due, and cancels those that are no longer needed.
    pub(super) fn advance(&mut self) {
        let generation = self.credentials().map(Credentials::generation);
        let context = FinderContext {
            cluster_unknown: !self.cluster_ids.is_settled(),
            has_silent_address: !self.cluster_ids.unresponsive().is_empty(),
            certificate_due: self.cert_refresh.map(|(refresh_at, used_generation)| {
                refresh_at.is_due() || Some(used_generation) != generation
            }),
        };
        if let Some(attempt) = self.policy.advance(context, self.now()) {
            self.running_attempts.push((attempt.id, self.start(attempt)));
        }
        self.running_attempts.retain(|(id, _)| self.policy.is_running(*id));
    }

    /// Builds an attempt, which has up to two parts. *Probing* only asks configured addresses for their
    /// cluster and distance. *Dialling* opens the connection that the client may then use. An attempt for
    /// `Need::Certificate` first waits until a certificate is about to expire, or has been replaced.
    fn start(&self, attempt: policy::Attempt<Endpoint>) -> AttemptFuture {
        let policy::Attempt { need, target, needs_quorum, .. } = attempt;
        let probe_endpoints = match need {
            Need::Cluster => self.policy.given().to_vec(),
            Need::Better => self.cluster_ids.unresponsive(),
            Need::Node | Need::Quorum | Need::Certificate => Vec::new(),
        };
        let hello = self.hello.clone();
        let attempt = Attempt {
            probe_endpoints,
            target,
            needs_quorum,
            hello,
            founding_id: self.policy.founding(),
            dial_options: self.dial_options.clone(),
        };
        let cert_refresh = self
            .cert_refresh
            .zip(self.credentials().cloned())
            .filter(|_| need == Need::Certificate);
        Box::pin(async move {
            if let Some(((refresh_at, used_generation), credentials)) = cert_refresh {
                tokio::select! {
                    () = refresh_at.wait() => {}
                    () = credentials.wait_for_reload(used_generation) => {}
                }
            }
            attempt.run().await
        })
    }

    // Results of attempts

    /// Waits until an attempt ends. Cancel safe.
    pub(super) async fn next(&mut self) -> FindResult {
        let (id, AttemptResult { probe_results, dial_result: dialled }) = poll_fn(|context| {
            let mut polled = self
                .running_attempts
                .iter_mut()
                .map(|(id, attempt)| attempt.as_mut().poll(context).map(|report| (*id, report)));
            polled.find(Poll::is_ready).unwrap_or(Poll::Pending)
        })
        .await;
        self.running_attempts.retain(|(running_id, _)| *running_id != id);
        let is_latest = self.policy.finished(id);
        let is_connected = self.policy.is_connected();
        // No connection may be used while the probes leave it open which cluster the addresses belong to.
        if !probe_results.is_empty() && !self.on_probe_results(probe_results) {
            return if is_connected { FindResult::TwoClusters } else { FindResult::NotFound };
        }
        let Some((target, connection)) = dialled else { return FindResult::NotFound };
        match connection.and_then(|connection| self.check_founding_id(connection)) {
            Ok(connection) => return FindResult::Node(Box::new(connection), target),
            Err(error) if is_latest && !is_connected => self.on_dial_failed(target.address, error),
            // A later attempt has replaced this one, or the client still has a node.
            Err(_) => {}
        }
        FindResult::NotFound
    }

    fn check_founding_id(&self, connection: NodeConnection) -> Result<NodeConnection, DialError> {
        if self.policy.accepts(connection.founding_id) {
            return Ok(connection);
        }
        Err(match connection.founding_id.zip(self.policy.founding()) {
            Some((ours, theirs)) => {
                DialError::Rejected(Rejected::Cluster { ours, theirs, replaced: false })
            }
            None => DialError::NoFoundingId,
        })
    }

    /// Records probe results. Returns whether the cluster of the configured addresses is now known.
    fn on_probe_results(&mut self, mut probe_results: Vec<ProbeResult>) -> bool {
        probe::disambiguate_by_founding_id(
            &mut probe_results,
            self.hello.cluster,
            self.policy.founding(),
        );
        if let ClusterMatch::Unique(cluster) =
            self.cluster_ids.add(&probe_results, self.hello.cluster)
        {
            self.hello.cluster = Some(cluster);
        }
        probe_results.into_iter().for_each(|probe_result| self.on_probe_result(probe_result));
        if !self.cluster_ids.is_settled() {
            self.policy.survey_failed(self.now());
        }
        self.cluster_ids.is_settled()
    }

    fn on_dial_failed(&mut self, endpoint: Endpoint, error: DialError) {
        tracing::debug!(%endpoint, "no connection: {error}");
        self.failures.add(endpoint, error);
        // A client that has never connected returns the same text as an error, so it needs no
        // warning.
        if self.hello.cluster.is_some()
            && let Some(warning) =
                self.failures.warning(self.policy.addresses(), self.cluster_ids.is_explicit())
        {
            tracing::warn!("{warning}");
        }
        self.policy.failed();
    }

    /// Records how far away the node at a configured address is, or why it cannot be used.
    fn on_probe_result(&mut self, ProbeResult { endpoint, address, result, .. }: ProbeResult) {
        match (result, self.hello.cluster) {
            (Ok((ours, _)), Some(theirs)) if ours != theirs => {
                let reason = Rejected::Cluster { ours, theirs, replaced: false };
                let previous = self.failures.add(endpoint, DialError::Rejected(reason));
                if !matches!(previous, Some(DialError::Rejected(Rejected::Cluster { .. }))) {
                    tracing::warn!(
                        "ignoring {address}: it belongs to cluster {ours}, not {theirs}"
                    );
                }
            }
            (Ok((_, distance)), _) => {
                self.failures.remove(&endpoint);
                self.policy.set_distance(endpoint, distance);
            }
            // Not a failure of the endpoint: one of its addresses has responded, now or earlier.
            (Err(_), _) if self.cluster_ids.has_responded(&endpoint) => {}
            (Err(error), _) => _ = self.failures.add(endpoint, error),
        }
    }

    /// The error that retrying would not fix, if there is one.
    pub(super) fn fatal_error(&self) -> Option<ClientError> {
        let Some(reason) = self.cluster_ids.conflict() else {
            return self.failures.fatal_error(self.policy.addresses(), self.is_relay());
        };
        let endpoints: Vec<_> = self.policy.given().iter().map(ToString::to_string).collect();
        Some(ClientError::Url {
            url: format!("tenure://{}", endpoints.join(",")),
            why: reason.to_owned(),
        })
    }

    /// Why no node was found.
    pub(super) fn failure_reason(&self) -> String {
        let conflict = self.cluster_ids.conflict().map(str::to_owned);
        conflict.into_iter().chain(self.failures.messages()).collect::<Vec<_>>().join("; ")
    }

    // Connection events; see the policy for their documentation.

    /// Makes this the current connection and pins its cluster. `target` is `None` for the
    /// in-process node.
    pub(super) fn on_connected(&mut self, connection: &NodeConnection, target: Option<Target>) {
        self.hello.cluster =
            self.hello.cluster.or(connection.node.as_ref().map(|node| node.cluster));
        self.failures = DialFailures::default();
        self.cert_refresh =
            connection.cert_refresh_at.zip(self.credentials().map(Credentials::generation));
        self.policy.connected(target, connection.distance, self.now());
        self.policy.set_clients(connection.client_count);
        self.advance();
    }

    pub(super) fn on_disconnected(&mut self, has_responded: bool) {
        self.cert_refresh = None;
        self.policy.on_disconnected(has_responded);
        self.advance();
    }

    pub(super) fn set_founding(&mut self, founding: ClusterId) {
        self.policy.set_founding(founding);
    }

    pub(super) fn set_clients(&mut self, clients: u32) {
        self.policy.set_clients(clients);
    }

    pub(super) fn set_voters(&mut self, voters: Vec<String>) {
        self.policy.set_voters(voters.into_iter().map(Endpoint::Tcp).collect());
    }

    pub(super) fn on_response_overdue(&mut self) {
        self.policy.on_response_overdue(self.now());
        self.advance();
    }

    pub(super) fn leave_in_process_node(&mut self) {
        self.policy.leave_in_process_node();
        self.advance();
    }

    pub(super) fn on_response(&mut self) {
        if self.policy.on_quorum_response() {
            self.advance();
        }
    }

    pub(super) fn set_has_quorum(&mut self, has_quorum: bool) {
        if self.policy.set_has_quorum(has_quorum, self.now()) {
            self.advance();
        }
    }

    pub(super) fn set_observing(&mut self, is_observing: bool) {
        self.policy.set_observing(is_observing);
        self.advance();
    }

    pub(super) fn reconnect_now(&mut self) {
        self.policy.skip_stagger(self.now());
        self.advance();
    }
}

/// Awaits the future, or stays pending forever if there is none.
pub(super) async fn or_pending<T>(future: Option<impl Future<Output = T>>) -> T {
    match future {
        Some(future) => future.await,
        None => std::future::pending().await,
    }
}
