//! Elector configuration and store selection.

use std::{env::VarError, sync::Arc};

use core::{ops::RangeInclusive, time::Duration};
#[cfg(has = "client")]
use tenure_core::{ClusterId, Incarnation};
use tenure_core::{
    backend::{Backend, Connect, ConnectError, ConnectMode, StoreProfile, StoreUrl},
    candidate::Ticket,
    timing::{Drift, Ttl, adaptive::TtlRange},
};
#[cfg(has = "client")]
use tenure_quorum::{
    client::{ClientError, ClientOptions, Endpoint, QuorumUrl},
    tls::{Credentials, Files},
};

use crate::{
    Elector, Error, ErrorKind,
    internal::ElectorBuilderExt,
    lease_worker::{self, ConnectTarget, WorkerConfig, WorkerHandle},
    storage::StoreOpener,
    system,
};

/// Configures and connects an elector.
#[derive(Debug, Clone)]
pub struct ElectorBuilder {
    /// `None` selects the store's default.
    ttl: Option<RangeInclusive<Duration>>,
    time_to_stop: Duration,
    drift: Drift,
    timeout: Duration,
    wait_for_store: bool,
    mode: ConnectMode,
    pub(super) local_proof: bool,
    pub(super) read_only: bool,
    on_thread_start: Option<fn() -> std::io::Result<()>>,
    resume_ticket: Option<Ticket>,
    #[cfg(has = "client")]
    certificates: Option<Files>,
    #[cfg(has = "client")]
    pub(super) cluster: Option<ClusterId>,
    #[cfg(has = "client")]
    pub(super) cluster_cache_dir: Option<std::path::PathBuf>,
}

impl Default for ElectorBuilder {
    fn default() -> Self {
        Self {
            ttl: None,
            time_to_stop: Duration::ZERO,
            drift: Drift::default(),
            timeout: Duration::from_secs(5),
            wait_for_store: false,
            mode: ConnectMode::Normal,
            local_proof: true,
            read_only: false,
            on_thread_start: None,
            resume_ticket: None,
            #[cfg(has = "client")]
            certificates: None,
            #[cfg(has = "client")]
            cluster: None,
            #[cfg(has = "client")]
            cluster_cache_dir: None,
        }
    }
}

/// The delay between attempts to connect, with [`ElectorBuilder::wait_for_store`].
pub(super) const CONNECT_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Bounds for the idle timeout of a node connection, which is half the TTL.
#[cfg(has = "client")]
const IDLE_TIMEOUT_BOUNDS: (Duration, Duration) =
    (Duration::from_millis(100), Duration::from_secs(1));

impl ElectorBuilder {
    /// Sets the lease TTL, from 10 ms to one day. After a host failure there is no leader for about
    /// this long; during a store outage the leader continues for almost this long. Default 4.8 s
    /// ([`Ttl::DEFAULT`]), 8 s on a ZooKeeper ensemble, and 14 s on Kubernetes.
    #[must_use]
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = Some(ttl..=ttl);
        self
    }

    /// Adapts the lease TTL to renewal round-trip times, lost renewals, and the scheduling delay of
    /// the renewing thread. The TTL starts at 2 s, shrinks while conditions are stable, and grows
    /// as soon as the margin gets tight, always within these bounds. The upper bound limits the
    /// time without a leader after a host failure. [`Elector::ttl`] returns the current value.
    /// Requires a Tenure quorum; see [`tenure_core::timing::adaptive`] for the algorithm.
    #[must_use]
    pub fn adaptive_ttl(mut self, bounds: RangeInclusive<Duration>) -> Self {
        self.ttl = Some(bounds);
        self
    }

    /// Sets how long the work needs to stop, for applications that begin stopping before the lease
    /// expires rather than after a loss. An adaptive lease then leaves room for both late renewals
    /// and this duration. Default zero.
    #[must_use]
    pub fn time_to_stop(mut self, time_to_stop: Duration) -> Self {
        self.time_to_stop = time_to_stop;
        self
    }

    /// Sets the maximum clock drift. Default 1 %.
    #[must_use]
    pub fn drift(mut self, drift: Drift) -> Self {
        self.drift = drift;
        self
    }

    /// Sets the request timeout. Default 5 s.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Whether [`ElectorBuilder::connect`] retries for as long as the store is unavailable, and
    /// logs a warning for each failed attempt. Use it for a service that may start before its
    /// store. Other errors, such as an invalid URL or password, are still returned. Default false.
    #[must_use]
    pub fn wait_for_store(mut self, wait_for_store: bool) -> Self {
        self.wait_for_store = wait_for_store;
        self
    }

    /// Whether other processes on this host (a quorum node, or a candidate at the same store) may
    /// treat this process's death as proof that its work has stopped, so that the successor starts
    /// immediately. Default true. Set to false if the work runs in other processes that may outlive
    /// this one; the successor then waits for the lease to expire. Requires Linux 6.5 or later;
    /// `file://` always detects a death.
    #[must_use]
    pub fn local_proof(mut self, local_proof: bool) -> Self {
        self.local_proof = local_proof;
        self
    }

    /// Makes the elector read-only: it observes but never contends. Default false. It then creates
    /// nothing in the store: with `file://`, a missing directory is an error, and read permission
    /// is enough.
    #[must_use]
    pub fn only_looks(mut self, only_looks: bool) -> Self {
        self.read_only = only_looks;
        self
    }

    /// Sets a function that the renewing thread runs at startup, for example to request real-time
    /// scheduling or to set CPU affinity. Threads that it spawns inherit these settings, but never
    /// run application work. If the function fails, connecting fails with [`Error::Thread`].
    #[must_use]
    pub fn on_thread_start(mut self, init: fn() -> std::io::Result<()>) -> Self {
        self.on_thread_start = Some(init);
        self
    }

    /// Sets the certificates for a Tenure quorum; `?certs=DIR` in the URL takes precedence. TCP
    /// connections then use mutual TLS. Without the `tls` feature, connecting fails.
    #[cfg(has = "client")]
    #[must_use]
    pub fn certificates(mut self, files: Files) -> Self {
        self.certificates = Some(files);
        self
    }

    /// Accepts only the Tenure cluster with this id; `?cluster=ID` in the URL takes precedence.
    /// Without an id, all addresses must belong to one cluster, or no candidate is elected through
    /// them.
    #[cfg(has = "client")]
    #[must_use]
    pub fn cluster(mut self, cluster: ClusterId) -> Self {
        self.cluster = Some(cluster);
        self
    }

    /// Sets a directory that records which cluster was found at a quorum's addresses, so that later
    /// processes reject a different one ([`Error::OtherCluster`]). If it is unset or unwritable,
    /// only this process remembers the cluster.
    #[cfg(has = "client")]
    #[must_use]
    pub fn remember_clusters_in(mut self, directory: impl Into<std::path::PathBuf>) -> Self {
        self.cluster_cache_dir = Some(directory.into());
        self
    }

    /// Connects to the store that the URL names:
    ///
    /// | URL | store |
    /// |---|---|
    /// | `tenure://10.0.0.1:7001,10.0.0.2:7001` | a quorum of Tenure nodes |
    /// | `tenure://...?certs=/etc/tenure/certs` | the same, encrypted: `ca.crt`, `tls.crt` and `tls.key` are there; or `?ca=...&cert=...&key=...` |
    /// | `tenure://...?cluster=9c2e6a0f51d3b784` | the same, and no other cluster |
    /// | `tenure+unix:///run/tenure/node.sock` | the same, through the node on this host (Linux) |
    /// | `file:///var/lock/jobs` | a directory, for processes of this host (Linux) |
    /// | `mem://name` | this process |
    /// | `redis://10.0.0.1:6379`, `rediss://...`, `redis+unix:///run/redis.sock` | one Redis (feature `redis`) |
    /// | `redis+sentinel://10.0.0.1:26379,10.0.0.2:26379/mymaster`, `rediss+sentinel://...` | Redis under Sentinel (feature `redis`) |
    /// | `postgres://user@db1,db2/app?schema=tenure` | PostgreSQL, with the feature `postgres` |
    /// | `etcd://10.0.0.1:2379,10.0.0.2:2379` | etcd 3.4 or later (feature `etcd`) |
    /// | `zk://10.0.0.1:2181,10.0.0.2:2181/jobs` | ZooKeeper 3.5 or later (feature `zookeeper`) |
    /// | `k8s://`, `k8s://namespace/prefix` | Leases of Kubernetes, from a pod or by a kubeconfig (feature `kubernetes`) |
    ///
    /// Except on `tenure://`, `?require=push,queue` makes connecting fail unless the store offers
    /// those. `one-holder` and `monotonic-token` are met only by a store that offers them without
    /// conditions, which no external one does.
    ///
    /// Surrounding whitespace and quotes are trimmed from the URL. A password needs no escaping
    /// where that is unambiguous, and never appears in errors or logs.
    ///
    /// # Errors
    /// [`Error::Store`] or [`Error::Client`] if the URL is invalid or the store does not respond in
    /// time; [`Error::Ttl`], [`Error::TtlRange`], [`Error::TtlTooShort`] and [`Error::FixedTtl`]
    /// for an invalid or unsupported TTL; [`Error::Thread`] if a thread cannot be spawned;
    /// [`Error::OtherCluster`] if the addresses previously belonged to another cluster.
    ///
    /// # Cancel safety
    /// Safe: nothing is held, and the attempt is cancelled.
    pub async fn connect(self, url: &str) -> Result<Elector, Error> {
        loop {
            match self.clone().connect_once(url).await {
                Err(error) if self.wait_for_store && error.kind() == ErrorKind::Unavailable => {
                    tracing::warn!(%error, "store is unavailable, retrying");
                    system::real(system::Timers::default().sleep(CONNECT_RETRY_DELAY)).await;
                }
                result => return result,
            }
        }
    }

    /// Connects to the store in the environment variable `TENURE_URL`. As with the `tenure`
    /// command, `TENURE_CERTS` may name a directory with the certificates for a Tenure quorum.
    /// Certificates in the URL or from `ElectorBuilder::certificates` take precedence.
    ///
    /// # Errors
    /// [`Error::Store`] if `TENURE_URL` is not set, and as [`ElectorBuilder::connect`].
    ///
    /// # Cancel safety
    /// As [`ElectorBuilder::connect`].
    pub async fn connect_from_env(self) -> Result<Elector, Error> {
        let url = std::env::var("TENURE_URL").map_err(|error| ConnectError::Url {
            what: String::from("TENURE_URL"),
            why: match error {
                VarError::NotPresent => String::from("it is not set; set it to the URL of a store"),
                // Do not echo the value: it may contain secrets.
                VarError::NotUnicode(_) => String::from("it is not valid Unicode"),
            },
        })?;
        let builder = Self {
            #[cfg(has = "client")]
            certificates: self.certificates.clone().or_else(|| {
                let directory = std::env::var_os("TENURE_CERTS").filter(|dir| !dir.is_empty())?;
                Some(Files::within(directory.as_ref()))
            }),
            ..self
        };
        builder.connect(&url).await
    }

    async fn connect_once(self, url: &str) -> Result<Elector, Error> {
        let url = StoreUrl::from(url);
        url.check()?;
        #[cfg(has = "client")]
        if url.expose().starts_with("tenure") {
            let QuorumUrl { endpoints, certificates, cluster } = QuorumUrl::parse(url.expose())?;
            let certificates = certificates.or_else(|| self.certificates.clone());
            let cluster = cluster.or(self.cluster);
            return Self { certificates, cluster, ..self }.reach(endpoints).await;
        }
        self.start_with_store(url, None).await
    }

    /// Connects to a custom store, which may reuse any client that your program already has.
    /// [`store`](crate::store) describes the requirements and has an example.
    ///
    /// `open` and all calls to the store run on the elector's thread, so a connection created there
    /// makes progress however busy the application is. With a client from the application's
    /// runtime, the lease is only renewed while that runtime is not blocked.
    ///
    /// # Errors
    /// [`Error::Store`] with the error of `open`, and as [`ElectorBuilder::connect`].
    ///
    /// # Cancel safety
    /// As [`ElectorBuilder::connect`].
    pub async fn connect_with<B, F>(
        self,
        open: impl FnOnce(Connect) -> F + Send + 'static,
    ) -> Result<Elector, Error>
    where
        B: Backend + 'static,
        F: Future<Output = Result<B, ConnectError>> + Send + 'static,
    {
        let opener = StoreOpener(Box::new(|connect| {
            Box::pin(async { Ok(Arc::new(open(connect).await?) as Arc<dyn Backend>) })
        }));
        self.start_with_store(StoreUrl::from("own://"), Some(opener)).await
    }

    pub(super) async fn start_with_store(
        self,
        url: StoreUrl,
        opener: Option<StoreOpener>,
    ) -> Result<Elector, Error> {
        let process = system::random_incarnation().map_err(Error::Thread)?;
        let ttl_range = parse_ttl_range(self.ttl.as_ref().unwrap_or(&default_ttl(&url)))?;
        let ttl = ttl_range.max_ttl();
        let timeout = self.timeout;
        let only_looks = self.read_only;
        let connect = Connect { url, process, ttl, timeout, only_looks };
        let (mode, local_proof) = (self.mode, self.local_proof);
        self.start(ConnectTarget::Store { connect, mode, opener, local_proof }, ttl_range).await
    }

    /// Connects to one of these endpoints, preferring one on this host. Otherwise each elector
    /// picks its own preferred endpoint, which spreads many clients over the nodes.
    ///
    /// # Errors
    /// As [`ElectorBuilder::connect`].
    ///
    /// # Cancel safety
    /// As [`ElectorBuilder::connect`].
    #[cfg(has = "client")]
    pub async fn reach(self, endpoints: Vec<Endpoint>) -> Result<Elector, Error> {
        self.connect_known_cluster(endpoints).await
    }

    #[cfg(has = "client")]
    pub(super) async fn connect_any_cluster(
        self,
        endpoints: Vec<Endpoint>,
    ) -> Result<Elector, Error> {
        // Every elector numbers its own sessions, so each needs its own incarnation (a random
        // process id). Proof of the process's death covers all of its incarnations.
        let process = system::random_incarnation().map_err(Error::Thread)?;
        let client_options = self
            .client_options(self.resume_ticket.map_or(process, |ticket| ticket.session.process))?;
        self.start_with_quorum(ConnectTarget::Endpoints(endpoints, client_options)).await
    }

    #[cfg(has = "client")]
    pub(super) fn client_options(&self, process: Incarnation) -> Result<ClientOptions, Error> {
        // Abandon a hung node early enough to renew through another one.
        let idle_timeout = self.ttl_range()?.max_ttl().get() / 2;
        let idle_timeout = idle_timeout.clamp(IDLE_TIMEOUT_BOUNDS.0, IDLE_TIMEOUT_BOUNDS.1);
        let credentials = self.certificates.clone().map(Credentials::load).transpose();
        Ok(ClientOptions {
            cluster: self.cluster,
            credentials: credentials.map_err(ClientError::from)?,
            timeout: self.timeout,
            silence: idle_timeout,
            attempt: idle_timeout,
            process: Some(process),
            local_proof: self.local_proof,
            preference: Some(process.get()),
        })
    }

    #[cfg(has = "client")]
    pub(super) async fn start_with_quorum(self, target: ConnectTarget) -> Result<Elector, Error> {
        let ttl_range = self.ttl_range()?;
        self.start(target, ttl_range).await
    }

    #[cfg(has = "client")]
    fn ttl_range(&self) -> Result<TtlRange, Error> {
        self.ttl.as_ref().map_or(Ok(TtlRange::DEFAULT), parse_ttl_range)
    }

    async fn start(self, target: ConnectTarget, ttl: TtlRange) -> Result<Elector, Error> {
        let drift = self.drift;
        let time_to_stop = self.time_to_stop;
        let on_thread_start = self.on_thread_start;
        let resume = match self.resume_ticket {
            Some(ticket) => {
                Some((ticket, system::random_incarnation().map_err(Error::Thread)?.get()))
            }
            None => None,
        };
        let config = WorkerConfig { target, ttl, time_to_stop, drift, on_thread_start, resume };
        let worker = system::real(lease_worker::start(config)).await?;
        let WorkerHandle { store, commands, shared, runtime } = worker;
        let max_ttl = ttl.max_ttl().get();
        let (campaign_counter, lock_queues) = Default::default();
        Ok(Elector { store, commands, shared, runtime, max_ttl, campaign_counter, lock_queues })
    }
}

fn default_ttl(url: &StoreUrl) -> RangeInclusive<Duration> {
    let ttl = StoreProfile::of(url).default_ttl;
    ttl..=ttl
}

pub(super) fn parse_ttl_range(bounds: &RangeInclusive<Duration>) -> Result<TtlRange, Error> {
    Ok(TtlRange::new(Ttl::new(*bounds.start())?, Ttl::new(*bounds.end())?)?)
}

impl ElectorBuilderExt for ElectorBuilder {
    #[cfg(has = "client")]
    fn resume(self, ticket: Ticket) -> Self {
        Self { resume_ticket: Some(ticket), ..self.ttl(ticket.ttl.get()).local_proof(false) }
    }

    fn share_connections(self) -> Self {
        Self { mode: ConnectMode::Shared, ..self }
    }

    fn listen_lazily(self) -> Self {
        Self { mode: ConnectMode::Lazy, ..self }
    }

    fn one_shot(self) -> Self {
        Self { mode: ConnectMode::OneShot, ..self.only_looks(true) }
    }

    fn dry_run(self) -> Self {
        Self { mode: ConnectMode::DryRun, ..self }
    }
}
