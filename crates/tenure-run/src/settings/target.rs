//! Selects the store: a URL, a local cluster, a quorum with an embedded node, or this user's files
//! on this host.

use std::{path::PathBuf, time::Duration};

use tenure::{Elector, ElectorBuilder, Error};
use tenure_command::{
    client_env,
    cluster::Cluster,
    dirs,
    error::{CliResult, Exit, Failure},
    global::GlobalArgs,
    node::{EtcdArgs, RaftTiming, local_peer, require_loopback},
    realtime::ThreadHook,
    service, store,
    targets::{self, Target},
    web,
};
use tenure_core::{
    NodeName, Zone,
    backend::{StoreProfile, StoreUrl},
    timing::{Drift, Ttl, adaptive::TtlRange},
};
use tenure_quorum::{
    client::Endpoint,
    node::{Node, NodeConfig, NodeError, Start},
    tls::Files,
};
use tenure_serve::http::StoreAccess;

use crate::settings::node_flags::MemberArgs;

/// The store that holds the election.
#[derive(Debug, Clone)]
pub(crate) enum StoreTarget {
    /// A store URL, with default certificates that the URL may override.
    Url(StoreUrl, Option<Files>),
    /// A cluster on this machine, by the endpoints of its nodes.
    Local(Vec<Endpoint>),
    /// In files, for this user on this machine.
    Files(StoreUrl),
    /// A quorum of which this process is a member.
    Quorum(Box<EmbeddedNodeConfig>),
}

/// The configuration of the embedded node.
#[derive(Debug, Clone)]
pub(crate) struct EmbeddedNodeConfig {
    name: NodeName,
    pub(crate) data_dir: PathBuf,
    listen: String,
    advertise: String,
    peers: Vec<(NodeName, String)>,
    /// `--join`: a new node joins the existing cluster instead of founding one.
    is_joining: bool,
    zone: Option<Zone>,
    certificates: Option<Files>,
    etcd: EtcdArgs,
}

/// Selects the store from the command line.
pub(crate) fn find(member: &MemberArgs, global: &GlobalArgs) -> CliResult<StoreTarget> {
    if !member.peers.is_empty() {
        return embedded_node_config(member, global.certificates())
            .map(|member| StoreTarget::Quorum(Box::new(member)));
    }
    Ok(match targets::for_job(global)? {
        Target::Store(url) if targets::is_explicit(global) => {
            StoreTarget::Url(url, global.certificates())
        }
        Target::Store(url) => StoreTarget::Files(url),
        Target::Cluster(cluster) => StoreTarget::Local(cluster.endpoints),
    })
}

impl StoreTarget {
    /// A short description, without secrets.
    pub(crate) fn describe(&self) -> String {
        match self {
            Self::Url(url, _) => url.to_string(),
            Self::Local(endpoints) => format!("the local cluster, {} endpoints", endpoints.len()),
            Self::Files(url) => format!("{url} (this machine only)"),
            Self::Quorum(member) => format!(
                "a quorum of {} processes, of which this is {}",
                member.peers.len(),
                member.name
            ),
        }
    }

    /// Describes what must be reachable before a leader can be elected.
    pub(crate) fn describe_requirements(&self) -> String {
        match self {
            Self::Quorum(member) if member.peers.len() > 1 => {
                let peer_list: Vec<_> = member
                    .other_peers()
                    .map(|(peer, address)| format!("{peer}={address}"))
                    .collect();
                let name = &member.name;
                let peer_list = peer_list.join(", ");
                let total = member.peers.len();
                // Bootstrapping needs every founder to confirm that it is new.
                let bootstrap_note = if member.is_joining {
                    String::new()
                } else {
                    format!(", and all {total} the first time")
                };
                format!(
                    "a quorum: {} of its {total} peers must run{bootstrap_note}; this is {name}, others are {peer_list}",
                    total / 2 + 1
                )
            }
            _ => self.describe(),
        }
    }

    /// The number of voters, if this process is one.
    pub(crate) fn voter_count(&self) -> Option<usize> {
        match self {
            Self::Quorum(member) => Some(member.peers.len()),
            _ => None,
        }
    }

    /// The scope of the election if no store was configured. Several hosts would each have their
    /// own leader.
    pub(crate) fn local_scope(&self) -> Option<&'static str> {
        matches!(self, Self::Files(_)).then_some("this user's processes on this machine")
    }

    pub(crate) fn is_quorum(&self) -> bool {
        match self {
            Self::Url(url, _) => url.scheme().starts_with("tenure"),
            Self::Local(_) | Self::Quorum(_) => true,
            Self::Files(_) => false,
        }
    }

    /// Describes when the store temporarily elects no leader.
    pub(crate) fn idle_reason(&self) -> Option<&'static str> {
        match self {
            Self::Url(url, _) => StoreProfile::of(url).grace_period_note,
            _ => None,
        }
    }

    /// The same, for the log of a candidate that waits.
    pub(crate) fn waiting_note(&self) -> Option<&'static str> {
        let Self::Url(url, _) = self else { return None };
        StoreProfile::of(url).waiting_note()
    }

    /// Describes how much later than other stores this one expires a lease.
    pub(crate) fn expiry_lag_note(&self) -> Option<&'static str> {
        match self {
            Self::Url(url, _) => StoreProfile::of(url).expiry_delay_note,
            _ => None,
        }
    }

    /// How long the store may elect no leader although nobody leads.
    pub(crate) fn grace_period(&self, ttl: Ttl) -> Duration {
        match self {
            Self::Url(url, _) => store::grace_period(url, ttl),
            _ => Duration::ZERO,
        }
    }

    /// Rejects a `--ttl` that the store is known to refuse.
    pub(crate) fn check_ttl(&self, ttl: Option<TtlRange>) -> CliResult<()> {
        let (Self::Url(url, _), Some(ttl)) = (self, ttl) else { return Ok(()) };
        let ttl = ttl.max_ttl().get();
        let Some(max) = StoreProfile::of(url).max_ttl.filter(|max| ttl > *max) else {
            return Ok(());
        };
        Err(Failure::usage(
            format!("a lease of {ttl:?} exceeds the store's maximum of {max:?}"),
            "after a loss of data, Redis waits only that long for the leases that it has forgotten",
            format!(
                "shorten --ttl or TENURE_TTL, or add longest={}ms to the URL of every candidate",
                ttl.as_millis()
            ),
        ))
    }

    /// The value of `TENURE_URL` for the command.
    pub(crate) fn url(&self) -> Option<String> {
        match self {
            Self::Url(url, _) => Some(url.without_secrets()),
            Self::Files(url) => Some(url.expose().to_owned()),
            Self::Local(endpoints) => endpoints.iter().find_map(|endpoint| match endpoint {
                Endpoint::Tcp(address) => Some(format!("tenure://{address}")),
                Endpoint::Unix(_) => None,
            }),
            Self::Quorum(member) => Some(format!("tenure://{}", member.advertise)),
        }
    }

    /// Connects. A quorum member also starts its node, with timing that suits `ttl` if given; the
    /// caller must keep the node.
    pub(crate) async fn connect(
        &self,
        builder: ElectorBuilder,
        ttl: Option<Ttl>,
        drift: Drift,
        realtime: Option<ThreadHook>,
    ) -> CliResult<(Elector, Option<Node>)> {
        let elector = match self {
            Self::Url(url, Some(files)) => {
                builder.certificates(files.clone()).connect(url.expose()).await
            }
            Self::Url(url, None) => builder.connect(url.expose()).await,
            Self::Files(url) => builder.connect(url.expose()).await,
            Self::Local(endpoints) => builder.reach(endpoints.clone()).await,
            Self::Quorum(member) => {
                let timing = RaftTiming::choose(ttl, None, None)?;
                let node = Node::start(member.config(timing, drift, realtime));
                let node = node.await.map_err(|error| node_failure(&error))?;
                let fallback_endpoints =
                    member.other_peers().map(|(_, address)| Endpoint::Tcp(address.clone()));
                let builder = match &member.certificates {
                    Some(files) => builder.certificates(files.clone()),
                    None => builder,
                };
                let elector = builder.on_node_or(&node, fallback_endpoints.collect()).await;
                let elector = elector.map_err(|error| self.to_failure(&error))?;
                // Open the etcd port last: it stays open, and a failure in an earlier step is
                // retried.
                member.etcd.clone().open(&node, &member.name)?;
                return Ok((elector, Some(node)));
            }
        };
        Ok((elector.map_err(|error| self.to_failure(&error))?, None))
    }

    /// How the HTTP server reaches the store. `None` until the embedded node has started.
    pub(crate) fn store_access(&self, node: Option<&Node>) -> Option<StoreAccess> {
        Some(match self {
            Self::Quorum(member) => {
                let node = node?;
                let socket = node.socket().map(|path| Endpoint::Unix(path.into()));
                let endpoint = socket.unwrap_or_else(|| Endpoint::Tcp(member.listen.clone()));
                let certificates = member.certificates.clone();
                let cluster = node.cluster();
                let end = node.local_end();
                StoreAccess::Node { end, endpoint, certificates, cluster, is_kept: true }
            }
            Self::Local(endpoints) => {
                web::store_access(Target::Cluster(Cluster::new(endpoints.clone(), None)))
            }
            Self::Url(url, default_certificates) if url.expose().starts_with("tenure") => {
                web::store_access(Target::Cluster(
                    Cluster::parse(url, default_certificates.clone()).ok()?,
                ))
            }
            Self::Url(url, _) | Self::Files(url) => {
                web::store_access(Target::Store(service::strip_params(url)))
            }
        })
    }

    /// Converts an error that prevents campaigning into a failure.
    pub(crate) fn to_failure(&self, error: &Error) -> Failure {
        match error {
            Error::Refused(_) | Error::Client(_) | Error::OtherCluster { .. } => {
                store::to_failure(error)
            }
            _ => Failure::new(
                // A waiting instance retries transient errors.
                if error.is_retryable() { Exit::Unavailable } else { Exit::Internal },
                format!("cannot campaign on {}", self.describe()),
                error,
                match client_env::applied() {
                    Some(file) => format!("check {}, which names this store", file.path.display()),
                    None => String::from(
                        "check --url or TENURE_URL, and the login and files that it names",
                    ),
                },
            ),
        }
    }
}

impl EmbeddedNodeConfig {
    /// The addresses on which the node listens.
    pub(crate) fn ports(&self) -> impl Iterator<Item = &String> {
        [Some(&self.listen), self.etcd.etcd.as_ref()].into_iter().flatten()
    }

    fn other_peers(&self) -> impl Iterator<Item = &(NodeName, String)> {
        self.peers.iter().filter(|(peer, _)| *peer != self.name)
    }

    /// The node's configuration.
    pub(crate) fn config(
        &self,
        timing: RaftTiming,
        drift: Drift,
        realtime: Option<ThreadHook>,
    ) -> NodeConfig {
        let start = if self.is_joining {
            Start::Join {
                contacts: self.other_peers().map(|(_, address)| address.clone()).collect(),
            }
        } else {
            Start::Found { peers: self.peers.clone(), cluster: None }
        };
        let name = self.name.clone();
        let dir = self.data_dir.clone();
        let listen = self.listen.clone();
        NodeConfig {
            advertise: Some(self.advertise.clone()),
            heartbeat: timing.heartbeat,
            election_timeout: timing.election_timeout,
            election_timeout_least: timing.min_election_timeout,
            drift,
            on_thread_start: realtime,
            voters: self.peers.len().clamp(1, 7),
            zone: self.zone.clone(),
            certificates: self.certificates.clone(),
            admits_other_users: self.etcd.open_to_all,
            ..NodeConfig::new(name, dir, listen, start)
        }
    }
}

fn embedded_node_config(
    member: &MemberArgs,
    certificates: Option<Files>,
) -> CliResult<EmbeddedNodeConfig> {
    let name = match &member.node_id {
        Some(name) => name.clone(),
        None => local_peer(&member.peers, "--node-id")?,
    };
    let Some((_, advertise)) = member.peers.iter().find(|(peer, _)| *peer == name) else {
        return Err(Failure::usage(
            format!("{name} is not in --peers"),
            "every process must be in the --peers list that they all share",
            "give the name of one of the peers with --node-id",
        ));
    };
    let listen = member.node_listen.clone().unwrap_or_else(|| advertise.clone());
    if !member.insecure_listen && certificates.is_none() {
        [&listen, advertise]
            .into_iter()
            .try_for_each(|address| require_loopback(address, &name))?;
    }
    let data_dir = member.data_dir.clone().unwrap_or_else(|| dirs::default_data_dir(&name));
    let advertise = advertise.clone();
    let peers = member.peers.clone();
    let zone = member.zone.clone();
    let is_joining = member.join;
    let open_to_all = member.insecure_listen;
    let restarts_node = true;
    let etcd = EtcdArgs { open_to_all, restarts_node, ..member.etcd.clone() };
    Ok(EmbeddedNodeConfig {
        name,
        data_dir,
        listen,
        advertise,
        peers,
        is_joining,
        zone,
        certificates,
        etcd,
    })
}

fn node_failure(error: &NodeError) -> Failure {
    if let NodeError::Certificates { .. } | NodeError::Bearer { .. } = error {
        return tenure_command::node::start_failure(error);
    }
    Failure::new(
        Exit::Internal,
        "cannot start the embedded node",
        error.to_string(),
        "check --peers, --node-id and --data-dir; see tenure node --help",
    )
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Cli {
        #[command(flatten)]
        member: MemberArgs,
    }

    #[test]
    fn bootstrap_needs_all_peers_and_joining_a_majority() {
        let describe_requirements = |extra: &str| {
            let args = "run --node-id a --peers a=127.0.0.1:1,b=127.0.0.1:2,c=127.0.0.1:3";
            let args = args.split(' ').chain(extra.split_whitespace());
            let Cli { member } = Cli::parse_from(args);
            StoreTarget::Quorum(Box::new(embedded_node_config(&member, None).unwrap()))
                .describe_requirements()
        };
        assert_eq!(
            describe_requirements(""),
            "a quorum: 2 of its 3 peers must run, and all 3 the first time; this is a, others are \
             b=127.0.0.1:2, c=127.0.0.1:3"
        );
        // The cluster was founded before.
        assert!(
            describe_requirements("--join")
                .starts_with("a quorum: 2 of its 3 peers must run; this is a")
        );
    }
}
