//! How an elector is set up, and which store it connects to.

use std::sync::Arc;

use core::{ops::RangeInclusive, time::Duration};
#[cfg(has = "client")]
use tenure_core::{ClusterId, Incarnation};
use tenure_core::{
    backend::{Backend, Connect, ConnectError, StoreUrl},
    candidate::Ticket,
    timing::{Drift, Ttl, adaptive::TtlRange},
};
#[cfg(has = "client")]
use tenure_quorum::{
    client::{Address, ClientError, ClientOptions, Endpoint},
    tls::{Credentials, Files},
};

use crate::{
    Elector, Error,
    keeper::{self, Reach, Running, Setting},
    stores::Opener,
    system, testing,
};

/// How an elector is set up.
#[derive(Debug, Clone)]
pub struct ElectorBuilder {
    /// None: the usual one.
    ttl: Option<RangeInclusive<Duration>>,
    time_to_stop: Duration,
    drift: Drift,
    timeout: Duration,
    local_proof: bool,
    pub(super) only_looks: bool,
    on_thread_start: Option<fn() -> std::io::Result<()>>,
    resumes: Option<Ticket>,
    #[cfg(has = "client")]
    certificates: Option<Files>,
    #[cfg(has = "client")]
    pub(super) cluster: Option<ClusterId>,
    #[cfg(has = "client")]
    pub(super) clusters: Option<std::path::PathBuf>,
}

impl Default for ElectorBuilder {
    fn default() -> Self {
        Self {
            ttl: None,
            time_to_stop: Duration::ZERO,
            drift: Drift::default(),
            timeout: Duration::from_secs(5),
            local_proof: true,
            only_looks: false,
            on_thread_start: None,
            resumes: None,
            #[cfg(has = "client")]
            certificates: None,
            #[cfg(has = "client")]
            cluster: None,
            #[cfg(has = "client")]
            clusters: None,
        }
    }
}

/// A node that says nothing for half a ttl is given up, with these bounds.
#[cfg(has = "client")]
const SILENCE: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(1));

impl ElectorBuilder {
    /// Length of the lease: after a host is lost, nobody leads for about this long; while the store
    /// is silent, leadership goes on for almost as long. 10 ms to a day. Default 4.8 s
    /// ([`Ttl::USUAL`]), 8 s at an ensemble of ZooKeeper, and 14 s on Kubernetes.
    #[must_use]
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = Some(ttl..=ttl);
        self
    }

    /// Lets the length of the lease follow what its renewals go through: their round trips, lost
    /// ones, and how late this process's own thread wakes. It begins with 2 s, comes down in calm,
    /// and grows as soon as the lease would get tight, always within these bounds: the upper one
    /// limits how long nobody leads after a host is lost. What is in force shows in
    /// [`Elector::ttl`]. For quorums of Tenure nodes; [`tenure_core::timing::adaptive`] has the
    /// rule.
    #[must_use]
    pub fn adaptive_ttl(mut self, bounds: RangeInclusive<Duration>) -> Self {
        self.ttl = Some(bounds);
        self
    }

    /// How long it takes to stop the work, when that is begun before the lease is over and not
    /// after a loss. A lease that adapts is then long enough for late renewals and for this.
    /// Default zero.
    #[must_use]
    pub fn time_to_stop(mut self, time_to_stop: Duration) -> Self {
        self.time_to_stop = time_to_stop;
        self
    }

    /// Bound on how wrong clock rates may be. Default 1 %.
    #[must_use]
    pub fn drift(mut self, drift: Drift) -> Self {
        self.drift = drift;
        self
    }

    /// Longest wait for one answer. Default 5 s.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Whether others on this machine (a quorum's node, or a candidate at the same store) may
    /// take this process's death for proof that its work has stopped, so that the next one leads
    /// at once. Default true. Say false when the work runs in other processes, which may live a
    /// little longer: then a death is waited out like any other silence. Nothing changes for a
    /// node in this process. Linux 6.5 or later; a directory (`file://`) always sees a death.
    #[must_use]
    pub fn local_proof(mut self, local_proof: bool) -> Self {
        self.local_proof = local_proof;
        self
    }

    /// This elector only looks and never contends. Default false. It makes nothing at the store
    /// then: with `file://` a directory that is not there is an error, and the right to read is
    /// enough.
    #[must_use]
    pub fn only_looks(mut self, only_looks: bool) -> Self {
        self.only_looks = only_looks;
        self
    }

    /// What the thread that renews the lease does first: ask the kernel to schedule it in real
    /// time, say, or keep it on one core. Whatever that thread starts inherits it, and that is
    /// never work of the application. When it fails, so does connecting, with [`Error::Thread`].
    #[must_use]
    pub fn on_thread_start(mut self, first: fn() -> std::io::Result<()>) -> Self {
        self.on_thread_start = Some(first);
        self
    }

    /// Certificates for connections with a quorum of Tenure nodes; what a URL says comes before
    /// them (`?certs=DIR`). Connections over TCP are encrypted then, and both ends show who they
    /// are. Without the feature `tls`, connecting then fails.
    #[cfg(has = "client")]
    #[must_use]
    pub fn certificates(mut self, files: Files) -> Self {
        self.certificates = Some(files);
        self
    }

    /// The only quorum of Tenure nodes that will do; what a URL says comes before it
    /// (`?cluster=ID`). Without it, the addresses must not belong to several: nobody is elected
    /// through them then.
    #[cfg(has = "client")]
    #[must_use]
    pub fn cluster(mut self, cluster: ClusterId) -> Self {
        self.cluster = Some(cluster);
        self
    }

    /// A directory in which later processes find which cluster was at the addresses of a quorum, so that they
    /// refuse another one there ([`Error::OtherCluster`]). Without it, or when nothing can be written there,
    /// this process alone remembers.
    #[cfg(has = "client")]
    #[must_use]
    pub fn remember_clusters_in(mut self, directory: impl Into<std::path::PathBuf>) -> Self {
        self.clusters = Some(directory.into());
        self
    }

    /// For Tenure's HTTP port: the elector's only campaign goes on with the tenure of this
    /// [`Lead::ticket`](crate::Lead::ticket), or ends with [`Error::Lost`]. At a quorum only.
    #[cfg(has = "client")]
    #[doc(hidden)]
    #[must_use]
    pub fn resume(self, ticket: Ticket) -> Self {
        Self { resumes: Some(ticket), ..self.ttl(ticket.ttl.get()).local_proof(false) }
    }

    /// Connects to whatever the URL names:
    ///
    /// | URL | store |
    /// |---|---|
    /// | `tenure://10.0.0.1:7001,10.0.0.2:7001` | a quorum of Tenure nodes |
    /// | `tenure://...?certs=/etc/tenure/certs` | the same, encrypted: `ca.crt`, `tls.crt` and `tls.key` are there; or `?ca=...&cert=...&key=...` |
    /// | `tenure://...?cluster=9c2e6a0f51d3b784` | the same, and no other cluster |
    /// | `tenure+unix:///run/tenure/node.sock` | the same, through the node on this machine |
    /// | `file:///var/lock/jobs` | a directory, for processes of this machine |
    /// | `mem://name` | this process; the only store on macOS and Windows |
    /// | `redis://10.0.0.1:6379`, `rediss://...`, `redis+unix:///run/redis.sock` | one Redis (feature `redis`) |
    /// | `redis+sentinel://10.0.0.1:26379,10.0.0.2:26379/mymaster`, `rediss+sentinel://...` | Redis under Sentinel (feature `redis`) |
    /// | `postgres://user@db1,db2/app` | PostgreSQL, with the feature `postgres` |
    /// | `etcd://10.0.0.1:2379,10.0.0.2:2379` | etcd 3.4 or later (feature `etcd`) |
    /// | `zk://10.0.0.1:2181,10.0.0.2:2181/jobs` | ZooKeeper 3.5 or later (feature `zookeeper`) |
    /// | `k8s://`, `k8s://namespace/prefix` | Leases of Kubernetes, from a pod or by a kubeconfig (feature `kubernetes`) |
    ///
    /// With `?require=one-holder,monotonic-token` the store is refused unless it promises that.
    ///
    /// Blanks, line ends and quotes around the URL are cut off. A password is read as it was typed
    /// where there is only one way to read it, and is in no error and no log.
    ///
    /// # Errors
    /// [`Error::Store`] or [`Error::Client`] when the URL cannot be used or nobody answers in
    /// time, [`Error::Ttl`], [`Error::TtlRange`], [`Error::TtlTooShort`] and [`Error::FixedTtl`]
    /// for an impossible lease,
    /// [`Error::Thread`] when no thread can be started; [`Error::OtherCluster`] when the addresses of a
    /// quorum were those of another one before.
    ///
    /// # Cancel safety
    /// Safe: nothing is held, and the attempt ends by itself.
    pub async fn connect(self, url: &str) -> Result<Elector, Error> {
        let url = StoreUrl::from(url);
        url.check()?;
        #[cfg(has = "client")]
        if url.expose().starts_with("tenure") {
            let Address { endpoints, certificates, cluster } = Address::parse(url.expose())?;
            let certificates = certificates.or_else(|| self.certificates.clone());
            let cluster = cluster.or(self.cluster);
            return Self { certificates, cluster, ..self }.reach(endpoints).await;
        }
        self.start_at_store(url, None).await
    }

    /// Connects to a store of your own, which may use any client that your program has already.
    /// [`store`](crate::store) says what it must do, and has an example.
    ///
    /// `open` runs on the elector's thread, and so does every call of the store. A connection
    /// that is made there is served however busy the application is. A client from the
    /// application's runtime renews the lease only while that runtime gets to work.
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
        let own = Opener(Box::new(|connect| {
            Box::pin(async { Ok(Arc::new(open(connect).await?) as Arc<dyn Backend>) })
        }));
        self.start_at_store(StoreUrl::from("own://"), Some(own)).await
    }

    pub(super) async fn start_at_store(
        self,
        url: StoreUrl,
        own: Option<Opener>,
    ) -> Result<Elector, Error> {
        let process = system::draw_incarnation().map_err(Error::Thread)?;
        let lease = range(self.ttl.as_ref().unwrap_or(&usual_at(&url)))?;
        let (ttl, timeout, only_looks) = (lease.longest(), self.timeout, self.only_looks);
        let connect = Connect { url, process, ttl, timeout, only_looks };
        let local_proof = self.local_proof;
        self.start(Reach::Store { connect, own, local_proof }, lease).await
    }

    /// Connects to one of these endpoints: one on this machine if there is any, else each elector
    /// prefers another one, so that a thousand of them spread over the nodes.
    ///
    /// # Errors
    /// As [`ElectorBuilder::connect`].
    ///
    /// # Cancel safety
    /// As [`ElectorBuilder::connect`].
    #[cfg(has = "client")]
    pub async fn reach(self, endpoints: Vec<Endpoint>) -> Result<Elector, Error> {
        self.reach_the_same(endpoints).await
    }

    #[cfg(has = "client")]
    pub(super) async fn reach_any(self, endpoints: Vec<Endpoint>) -> Result<Elector, Error> {
        // Every elector numbers its own sessions, so each speaks for a start of its own; the
        // death of the process is proved for all of them.
        let process = system::draw_incarnation().map_err(Error::Thread)?;
        let options = self.options(self.resumes.map_or(process, |it| it.session.process))?;
        self.start_at_quorum(Reach::Endpoints(endpoints, options)).await
    }

    #[cfg(has = "client")]
    pub(super) fn options(&self, process: Incarnation) -> Result<ClientOptions, Error> {
        // A node that is stopped must be given up in time to renew elsewhere.
        let silence = self.lease()?.longest().get() / 2;
        let silence = silence.clamp(SILENCE.0, SILENCE.1);
        let credentials = self.certificates.clone().map(Credentials::load).transpose();
        Ok(ClientOptions {
            cluster: self.cluster,
            credentials: credentials.map_err(ClientError::from)?,
            timeout: self.timeout,
            silence,
            attempt: silence,
            process: Some(process),
            local_proof: self.local_proof,
            preference: Some(process.get()),
        })
    }

    #[cfg(has = "client")]
    pub(super) async fn start_at_quorum(self, reach: Reach) -> Result<Elector, Error> {
        let lease = self.lease()?;
        self.start(reach, lease).await
    }

    /// The lease that was asked for, or the usual one.
    #[cfg(has = "client")]
    fn lease(&self) -> Result<TtlRange, Error> {
        self.ttl.as_ref().map_or(Ok(TtlRange::USUAL), range)
    }

    async fn start(self, reach: Reach, ttl: TtlRange) -> Result<Elector, Error> {
        let (drift, reserve, first) = (self.drift, self.time_to_stop, self.on_thread_start);
        let resumes = match self.resumes {
            Some(ticket) => {
                Some((ticket, system::draw_incarnation().map_err(Error::Thread)?.get()))
            }
            None => None,
        };
        let setting = Setting { reach, ttl, reserve, drift, first, resumes };
        let running = testing::real(keeper::start(setting)).await?;
        let Running { reached, orders, shared, runtime } = running;
        let (longest_ttl, campaigns) = (ttl.longest().get(), Arc::default());
        Ok(Elector { reached, orders, shared, runtime, longest_ttl, campaigns })
    }
}

/// The lease that outlasts three seconds of silence at this store. An ensemble of ZooKeeper confirms each renewal
/// three quarters of a tick late: the one that the silence cuts off, and the first one after it.
fn usual_at(url: &StoreUrl) -> RangeInclusive<Duration> {
    let length = match url.scheme() {
        "zk" | "zookeeper" if url.expose().contains(',') => Duration::from_secs(8),
        "k8s" | "kubernetes" => Ttl::ON_KUBERNETES.get(),
        _ => Ttl::USUAL.get(),
    };
    length..=length
}

pub(super) fn range(bounds: &RangeInclusive<Duration>) -> Result<TtlRange, Error> {
    Ok(TtlRange::new(Ttl::new(*bounds.start())?, Ttl::new(*bounds.end())?)?)
}
