//! Where an election is kept: a URL, a local cluster, a quorum of which this process is a
//! member, or files of this user on this machine.

use std::path::PathBuf;

use tenure::{Elector, ElectorBuilder, Error};
use tenure_command::{
    cluster::Cluster,
    dirs,
    error::{Exit, Failure, Outcome},
    global::Global,
    node::{EtcdArgs, Timing, peer_here, refuse_open},
    place::{self, Place},
    realtime::ThreadHook,
    service, store, web,
};
use tenure_core::{
    NodeName, Zone,
    backend::StoreUrl,
    timing::{Drift, Ttl},
};
use tenure_quorum::{
    client::Endpoint,
    node::{Node, NodeConfig, NodeError, Start},
    tls::Files,
};
use tenure_serve::http::Reach;

use crate::{member::Member, own_node};

/// Where an election is kept.
#[derive(Debug, Clone)]
pub(crate) enum Store {
    /// Wherever this URL says, with these certificates unless it names others.
    Url(StoreUrl, Option<Files>),
    /// A cluster on this machine, by its directory.
    Local(Vec<Endpoint>),
    /// In files, for this user on this machine.
    Files(StoreUrl),
    /// A quorum of which this process is a member.
    Quorum(Box<Membership>),
}

/// This process as a member of a quorum.
#[derive(Debug, Clone)]
pub(crate) struct Membership {
    name: NodeName,
    pub(crate) data_dir: PathBuf,
    listen: String,
    advertise: String,
    peers: Vec<(NodeName, String)>,
    /// The others take it in, if it is new.
    joins: bool,
    zone: Option<Zone>,
    certificates: Option<Files>,
    etcd: EtcdArgs,
}

/// Finds out what the command line means.
pub(crate) fn find(member: &Member, global: &Global) -> Outcome<Store> {
    if !member.peers.is_empty() {
        return membership(member, global.certificates())
            .map(|member| Store::Quorum(Box::new(member)));
    }
    Ok(match place::of_job(global)? {
        Place::Store(url) if place::is_named(global) => Store::Url(url, global.certificates()),
        Place::Store(url) => Store::Files(url),
        Place::Cluster(cluster) => Store::Local(cluster.endpoints),
    })
}

impl Store {
    /// In a few words, without secrets.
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

    /// What has to answer before anybody can be elected.
    pub(crate) fn awaited(&self) -> String {
        match self {
            Self::Quorum(member) if member.peers.len() > 1 => {
                let others: Vec<_> =
                    member.others().map(|(peer, at)| format!("{peer}={at}")).collect();
                let (name, others, all) = (&member.name, others.join(", "), member.peers.len());
                // Founders decide nothing before each of them has said that it is new.
                let first = match member.joins {
                    true => String::new(),
                    false => format!(", and all {all} the first time"),
                };
                format!(
                    "a quorum: {} of its {all} peers must run{first}; this is {name}, others are {others}",
                    all / 2 + 1
                )
            }
            _ => self.describe(),
        }
    }

    /// How many processes have a vote, when this is one of them.
    pub(crate) fn voters(&self) -> Option<usize> {
        match self {
            Self::Quorum(member) => Some(member.peers.len()),
            _ => None,
        }
    }

    /// The processes among which one leads, when nobody has said where the election is kept: on
    /// several hosts that would be several leaders.
    pub(crate) fn among(&self) -> Option<&'static str> {
        matches!(self, Self::Files(_)).then_some("this user's processes on this machine")
    }

    /// When the store lets nobody lead for a while, in words.
    pub(crate) fn rests(&self) -> Option<&'static str> {
        match self {
            Self::Url(url, _) => store::rests(url),
            _ => None,
        }
    }

    /// How much later than others the store ends a lease, in words.
    pub(crate) fn is_late(&self) -> Option<&'static str> {
        match self {
            Self::Url(url, _) => store::is_late(url),
            _ => None,
        }
    }

    /// For the environment of the command.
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

    /// Connects; a member of a quorum starts its node, which must be kept, and fits this lease if it
    /// was chosen.
    pub(crate) async fn connect(
        &self,
        how: ElectorBuilder,
        ttl: Option<Ttl>,
        drift: Drift,
        realtime: Option<ThreadHook>,
    ) -> Outcome<(Elector, Option<Node>)> {
        let elector = match self {
            Self::Url(url, Some(files)) => {
                how.certificates(files.clone()).connect(url.expose()).await
            }
            Self::Url(url, None) => how.connect(url.expose()).await,
            Self::Files(url) => how.connect(url.expose()).await,
            Self::Local(endpoints) => how.reach(endpoints.clone()).await,
            Self::Quorum(member) => {
                let timing = Timing::choose(ttl, None, None)?;
                let node = Node::start(member.config(timing, drift, realtime));
                let node = node.await.map_err(|error| no_node(&error))?;
                let others = member.others().map(|(_, address)| Endpoint::Tcp(address.clone()));
                let how = match &member.certificates {
                    Some(files) => how.certificates(files.clone()),
                    None => how,
                };
                let elector = how.on_node_or(&node, others.collect()).await;
                let elector = elector.map_err(|error| self.failed(&error))?;
                // Last: it stays open, and what fails before it is tried again.
                member.etcd.clone().open(&node, &member.name)?;
                return Ok((elector, Some(node)));
            }
        };
        Ok((elector.map_err(|error| self.failed(&error))?, None))
    }

    /// How others are shown what is kept there; none while the node is missing that this process is
    /// to run.
    pub(crate) fn reach(&self, node: Option<&Node>) -> Option<Reach> {
        Some(match self {
            Self::Quorum(member) => {
                let node = node?;
                let socket = node.socket().map(|path| Endpoint::Unix(path.into()));
                let endpoint = socket.unwrap_or_else(|| Endpoint::Tcp(member.listen.clone()));
                let (certificates, cluster) = (member.certificates.clone(), node.cluster());
                let end = node.local_end();
                Reach::Node { end, endpoint, certificates, cluster, is_kept: true }
            }
            Self::Local(endpoints) => {
                web::reach(Place::Cluster(Cluster::at(endpoints.clone(), None)))
            }
            Self::Url(url, usual) if url.expose().starts_with("tenure") => {
                web::reach(Place::Cluster(Cluster::parse(url, usual.clone()).ok()?))
            }
            Self::Url(url, _) | Self::Files(url) => web::reach(Place::Store(service::without(url))),
        })
    }

    /// The failure for an error that keeps this process from contending at the store.
    pub(crate) fn failed(&self, error: &Error) -> Failure {
        match error {
            Error::Refused(_) | Error::Client(_) | Error::OtherCluster { .. } => {
                store::failed(error)
            }
            _ => Failure::new(
                // An instance that waits tries again what may pass by itself.
                if error.is_retryable() { Exit::Unavailable } else { Exit::Tool },
                format!("cannot contend through {}", self.describe()),
                error,
                "check --url, or give --peers",
            ),
        }
    }
}

impl Membership {
    /// Where its node listens.
    pub(crate) fn ports(&self) -> impl Iterator<Item = &String> {
        [Some(&self.listen), self.etcd.etcd.as_ref()].into_iter().flatten()
    }

    fn others(&self) -> impl Iterator<Item = &(NodeName, String)> {
        self.peers.iter().filter(|(peer, _)| *peer != self.name)
    }

    /// What its node is started with.
    pub(super) fn config(
        &self,
        timing: Timing,
        drift: Drift,
        realtime: Option<ThreadHook>,
    ) -> NodeConfig {
        let start = match self.joins {
            true => Start::Join { contacts: self.others().map(|(_, at)| at.clone()).collect() },
            false => Start::Found { peers: self.peers.clone(), cluster: None },
        };
        let (name, dir, listen) = (self.name.clone(), self.data_dir.clone(), self.listen.clone());
        NodeConfig {
            advertise: Some(self.advertise.clone()),
            heartbeat: timing.heartbeat,
            election_timeout: timing.election_timeout,
            election_timeout_least: timing.election_timeout_least,
            drift,
            on_thread_start: realtime,
            voters: self.peers.len().clamp(1, 7),
            zone: self.zone.clone(),
            certificates: self.certificates.clone(),
            ..NodeConfig::new(name, dir, listen, start)
        }
    }
}

fn membership(member: &Member, certificates: Option<Files>) -> Outcome<Membership> {
    let name = match &member.node_id {
        Some(name) => name.clone(),
        None => peer_here(&member.peers, "--node-id")?,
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
        [&listen, advertise].into_iter().try_for_each(|address| refuse_open(address, &name))?;
    }
    let data_dir = member.data_dir.clone().unwrap_or_else(|| dirs::default_data_dir(&name));
    let (advertise, peers) = (advertise.clone(), member.peers.clone());
    let (zone, joins) = (member.zone.clone(), member.join);
    let (open_to_all, is_kept) = (member.insecure_listen, true);
    let etcd = EtcdArgs { open_to_all, is_kept, ..member.etcd.clone() };
    Ok(Membership { name, data_dir, listen, advertise, peers, joins, zone, certificates, etcd })
}

fn no_node(error: &NodeError) -> Failure {
    if let NodeError::Certificates { .. } | NodeError::Bearer { .. } = error {
        return tenure_command::node::cannot_start(error);
    }
    Failure::new(
        Exit::Tool,
        "the member of the quorum in this process cannot start",
        own_node::advice(&error.to_string()),
        "check --peers, --node-id and --data-dir; tenure node --help says what they mean",
    )
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct Line {
        #[command(flatten)]
        member: Member,
    }

    #[test]
    fn a_quorum_is_founded_by_all_and_goes_on_with_most() {
        let awaited = |more: &str| {
            let words = "run --node-id a --peers a=127.0.0.1:1,b=127.0.0.1:2,c=127.0.0.1:3";
            let words = words.split(' ').chain(more.split_whitespace());
            let Line { member } = Line::parse_from(words);
            Store::Quorum(Box::new(membership(&member, None).unwrap())).awaited()
        };
        assert_eq!(
            awaited(""),
            "a quorum: 2 of its 3 peers must run, and all 3 the first time; this is a, others are \
             b=127.0.0.1:2, c=127.0.0.1:3"
        );
        // The cluster was founded before.
        assert!(awaited("--join").starts_with("a quorum: 2 of its 3 peers must run; this is a"));
    }
}
