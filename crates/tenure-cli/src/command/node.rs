//! `tenure node`: a member of the quorum.

mod address;

use std::{
    env, fs, io,
    path::{Path, PathBuf},
    time::Duration,
};

use clap::{ArgMatches, Args, error::ErrorKind, parser::ValueSource};
use rustix::process::Signal;
use tenure_command::{
    args,
    dirs::{default_data_dir, unnamed_node_file},
    error::{CliResult, Exit, Failure},
    global::GlobalArgs,
    help::{client_exits, epilogue},
    log,
    name::host_name,
    node::{EtcdArgs, RaftTiming, local_peer, require_loopback},
    output::Output,
    process, realtime, sanitize,
    web::HttpArgs,
};
use tenure_core::{
    ElectionName, NodeName, Zone,
    backend::{StoreProfile, StoreUrl},
    timing::{Drift, Ttl, adaptive::TtlRange},
};
use tenure_quorum::{
    node::{NodeConfig, Start},
    storage::{Addresses, identity},
    tls::Files,
};

use crate::{
    dev::PRIORITY_VAR,
    limits,
    serve::{self, CandidateConfig, ServeConfig},
};

/// Run a node of a cluster that holds elections
///
/// Give every node the same --peers, in any order, and its own --id: the nodes form the cluster
/// once all of them run. A later node joins with --join, at first without a vote. A node that has
/// run before finds its cluster in its data directory.
#[derive(Debug, Args)]
#[command(after_help = epilogue(
    &[
        ("tenure node", "a cluster of one, on this machine"),
        ("tenure node --id n1 --peers n1=127.0.0.1:7401,n2=127.0.0.1:7402,n3=127.0.0.1:7403", ""),
        ("tenure node --id n4 --listen 127.0.0.1:7404 --join 127.0.0.1:7401", ""),
        ("tenure node --id n1 --campaign billing --json", "it also contends, as candidate n1"),
    ],
    &client_exits(&[
        (Exit::Success, "stopped by SIGTERM"),
        (Exit::Conflict, "the port or the data directory is in use, or belongs to others"),
        (Exit::Denied, "no permission for the data directory or the address"),
        (Exit::NoCluster, "the node is in no cluster, and a restart would not change that"),
        (Exit::Interrupted, "interrupted"),
    ]),
))]
pub(crate) struct NodeArgs {
    /// Name of this node, unique in the cluster [default: the name stored in its data directory,
    /// else the host name]
    #[arg(long, env = "TENURE_ID", value_name = "NAME")]
    id: Option<NodeName>,
    /// Directory for the node's log [default: ~/.local/state/tenure/nodes/NAME]
    #[arg(long, env = "TENURE_DATA_DIR", value_name = "DIR", value_parser = sanitize::data_dir())]
    data_dir: Option<PathBuf>,
    /// Address to listen on [default: the node's entry in --peers, else its last address, else port
    /// 7400 on the interface that routes to --join, or on 127.0.0.1]
    #[arg(long, env = "TENURE_LISTEN", value_name = "HOST:PORT", value_parser = args::host_port)]
    listen: Option<String>,
    /// Address at which others reach this node, if it differs from --listen
    #[arg(
        long,
        env = "TENURE_ADVERTISE",
        value_name = "HOST:PORT",
        value_parser = args::host_port
    )]
    advertise: Option<String>,
    /// Let other machines and other local users do everything without certificates, unencrypted
    /// and unauthenticated
    #[arg(long)]
    insecure_listen: bool,
    /// The founding nodes, this one included: n1=HOST:PORT,n2=HOST:PORT,... Only a new data
    /// directory uses them
    #[arg(
        long,
        env = "TENURE_PEERS",
        value_name = "LIST",
        value_delimiter = ',',
        value_parser = args::named_address
    )]
    peers: Vec<(NodeName, String)>,
    /// Join the running cluster of these nodes: HOST:PORT,HOST:PORT,...
    #[arg(
        long,
        env = "TENURE_JOIN",
        value_name = "LIST",
        value_delimiter = ',',
        value_parser = args::contact
    )]
    join: Vec<String>,
    /// The rack, room or data centre of this node. The cluster spreads its voters over zones, so
    /// that it survives the loss of one
    #[arg(long, env = "TENURE_ZONE", value_name = "NAME")]
    zone: Option<Zone>,
    /// A name that tells clusters with the same --peers apart
    #[arg(long, env = "TENURE_CLUSTER", value_name = "NAME")]
    cluster: Option<String>,
    /// Found the cluster even though the other founders are permanently gone or have lost their
    /// data; they can join later with --join. Tokens continue above any that the same --peers can
    /// have issued
    #[arg(long, requires = "peers", conflicts_with = "join")]
    founders_missing: bool,
    /// Contend for this election under the node's name; can be repeated
    #[arg(long, value_name = "ELECTION")]
    campaign: Vec<ElectionName>,
    /// Text that observers see beside this node's candidate [default: the node's name]
    #[arg(long, value_name = "TEXT", requires = "campaign")]
    value: Option<tenure_core::Value>,
    /// Length of the lease for --campaign; a range like 1s..5s adapts [default: 4800ms]
    #[arg(long, env = "TENURE_TTL", value_name = "DUR[..DUR]", value_parser = args::lease)]
    ttl: Option<TtlRange>,
    /// Time between the quorum leader's heartbeats [default: a quarter of the election timeout]
    #[arg(long, value_name = "DUR", value_parser = args::positive_duration)]
    heartbeat: Option<Duration>,
    /// How long a node waits for a silent quorum leader before it asks for votes. A range like
    /// 50ms..500ms adapts, and the heartbeat with it [default: 250ms..500ms, or a quarter of --ttl,
    /// at most 500ms]
    #[arg(long, value_name = "DUR[..DUR]", value_parser = args::duration_range)]
    election_timeout: Option<(Duration, Duration)>,
    /// How much faster or slower than true time each clock may run; the same on all nodes
    #[arg(long, value_name = "SHARE", default_value = "1%", value_parser = args::drift)]
    drift: Drift,
    /// Give joining nodes a vote until there are this many voters. The quorum leader's value
    /// counts, so use the same on all nodes [default: 5]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=7))]
    voters: Option<u8>,
    /// Vote, but leave leading the quorum to others: a third vote for two machines, on any small
    /// Linux box
    #[arg(long, conflicts_with = "campaign")]
    witness: bool,
    /// Replace a voter that is unreachable for this long, if a non-voting node can take its place
    /// [default: 30s]
    #[arg(long, value_name = "DUR", value_parser = args::positive_duration, conflicts_with = "no_replace")]
    replace_after: Option<Duration>,
    /// Never replace an unreachable voter
    #[arg(long)]
    no_replace: bool,
    #[command(flatten)]
    etcd: EtcdArgs,
    /// Give real-time priority to the node's threads
    #[arg(long)]
    realtime: bool,
    /// Watch processes on this machine by pidfd, to notice their death at once
    #[arg(long, value_enum, value_name = "WHEN", default_value_t = Switch::On)]
    local_proof: Switch,
    /// Reach a node at another address than it advertises: n2=HOST:PORT; repeatable
    #[arg(long, value_name = "NAME=HOST:PORT", value_parser = args::named_address)]
    dial: Vec<(NodeName, String)>,
    /// Exit when this process exits; it must be the parent
    #[arg(long, value_name = "PID")]
    die_with_parent: Option<u32>,
    /// Also print each renewal of this node's lease
    #[arg(long, hide = true)]
    lease_events: bool,
    #[command(flatten)]
    web: HttpArgs,
}

const DEFAULT_VOTERS: u8 = 5;
/// Default for `--replace-after`: long enough for a restart.
const DEFAULT_REPLACE_AFTER: Duration = Duration::from_secs(30);

/// On or off.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Switch {
    /// Yes.
    On,
    /// No.
    Off,
}

impl NodeArgs {
    /// Founding and joining are mutually exclusive. Explicit flags override the environment; if the
    /// environment sets both, joining wins.
    pub(crate) fn resolve_join_conflict(
        &mut self,
        matches: &ArgMatches,
    ) -> Result<(), clap::Error> {
        let is_explicit = |name: &str| matches.value_source(name) == Some(ValueSource::CommandLine);
        let founding_flag = ["peers", "cluster"].into_iter().find(|name| is_explicit(name));
        match founding_flag {
            Some(flag) if is_explicit("join") => {
                let text = format!(
                    "--join cannot be used with --{flag}\n--join joins an existing cluster, --{flag} \
                     founds a new one"
                );
                return Err(clap::Error::raw(ErrorKind::ArgumentConflict, text));
            }
            Some(_) => self.join.clear(),
            None => {}
        }
        Ok(())
    }
}

pub(crate) fn run(args: NodeArgs, global: &GlobalArgs, output: Output) -> CliResult {
    if let Some(parent) = args.die_with_parent {
        exit_with_parent(parent)?;
    }
    limits::raise_open_files();

    let store = global.url.as_ref().filter(|url| StoreProfile::of(url).kind.is_some());
    if let Some(store) = store.filter(|_| args.web.http.is_some()) {
        return Err(second_store_error(store));
    }
    let config = build_config(args, global.certificates())?;
    log::set_context(&[("node", config.config.name.as_str())]);
    if let Some(store) = store {
        tracing::warn!(%store, "ignoring --url or TENURE_URL: a node holds its own elections; to serve that store, run tenure agent");
    }
    tenure_command::runtime::block_on(serve::run(config, output))
}

/// Programs at `--http` name no store. If two hosts each start a node in the belief that they share that
/// database, each elects its own leader.
fn second_store_error(store: &StoreUrl) -> Failure {
    Failure::usage(
        format!("a node cannot serve {store}"),
        "it holds its own elections, so programs at --http would lead beside those that use --url or TENURE_URL",
        "to serve that store, run tenure agent instead; to start a node all the same: env -u TENURE_URL tenure node ...",
    )
}

fn exit_with_parent(parent: u32) -> CliResult<()> {
    let advice = "start the node without --die-with-parent";
    process::die_with_parent(parent, Signal::KILL).map_err(|error| match error.kind() {
        io::ErrorKind::NotFound => Failure::new(
            Exit::Conflict,
            "the parent process has exited",
            format!("--die-with-parent names process {parent}, which is not the parent"),
            advice,
        ),
        _ => Failure::io("--die-with-parent is not supported here", &error, advice),
    })
}

/// The name of a node without `--id`. A stored name wins, because the host may have been renamed.
fn default_name(data_dir: Option<&Path>, peers: &[(NodeName, String)]) -> CliResult<NodeName> {
    if let Some(identity) = data_dir.and_then(|dir| identity(dir).ok()) {
        return Ok(identity.name);
    }
    if !peers.is_empty() {
        return local_peer(peers, "--id");
    }
    NodeName::new(host_name()).map_err(|error| {
        Failure::usage(
            "the name of this host is not a valid node name",
            error,
            "give one with --id NAME",
        )
    })
}

/// The name of a single node that has neither `--id` nor `--data-dir`. The name selects the data
/// directory, so it is stored: a renamed host must not start a new cluster with lower tokens.
fn unnamed_node() -> CliResult<NodeName> {
    let file = unnamed_node_file();
    let stored = fs::read_to_string(&file).ok().and_then(|text| NodeName::new(text.trim()).ok());
    if let Some(name) = stored {
        return Ok(name);
    }
    let name = default_name(None, &[])?;
    let directory = file.parent().map_or(Ok(()), fs::create_dir_all);
    directory.and_then(|()| fs::write(&file, format!("{name}\n"))).map_err(|error| {
        let message = format!("cannot write {}", file.display());
        Failure::io(message, &error, "give the node a directory with --data-dir DIR")
    })?;
    Ok(name)
}

fn build_config(mut args: NodeArgs, certificates: Option<Files>) -> CliResult<ServeConfig> {
    let listeners = [&mut args.listen, &mut args.web.http, &mut args.web.http_probes];
    listeners.into_iter().flatten().for_each(address::fall_back_to_ipv4);
    let id = match args.id {
        Some(id) => id,
        None if args.data_dir.is_none() && args.peers.is_empty() && args.join.is_empty() => {
            unnamed_node()?
        }
        None => default_name(args.data_dir.as_deref(), &args.peers)?,
    };
    let data_dir = args.data_dir.unwrap_or_else(|| default_data_dir(&id));
    let web = args.web.bind()?;
    let realtime = realtime::hook_if_enabled(args.realtime)?;
    let ttl = args.ttl.map(TtlRange::min_ttl);
    let timing = RaftTiming::choose(ttl, args.election_timeout, args.heartbeat)?;
    // The default TTL must be long enough for the chosen election timeout.
    let min_ttl = Ttl::new(timing.election_timeout * RaftTiming::TIMEOUTS_PER_LEASE);
    let default_ttl = min_ttl.unwrap_or(Ttl::DEFAULT).max(Ttl::DEFAULT);
    let peer_address = args.peers.iter().find(|(name, _)| *name == id);
    let peer_address = peer_address.map(|(_, address)| address.clone());
    let previous_addresses = Addresses::load(&data_dir);
    let sources = address::AddressSources {
        listen: args.listen,
        advertise: args.advertise,
        peer_address,
        previous: previous_addresses,
    };
    let (listen, advertise) = address::choose(sources, || address::outbound_ip(&args.join));
    if !args.insecure_listen && certificates.is_none() {
        for address in [Some(&listen), advertise.as_ref()].into_iter().flatten() {
            require_loopback(address, &id)?;
        }
    }
    if args.peers.is_empty() && args.join.is_empty() && !data_dir.join("identity.json").exists() {
        refuse_accidental_bootstrap(advertise.as_ref().unwrap_or(&listen), &id)?;
    }
    // A node that has run before needs neither --peers nor --join: it joins, with no contacts, the cluster
    // in its data directory.
    let knows_its_cluster = args.cluster.is_none() && data_dir.join("identity.json").exists();
    let is_joining = !args.join.is_empty() || (args.peers.is_empty() && knows_its_cluster);
    // `tenure dev`, which passes --die-with-parent, gives all its nodes the same --voters.
    if let Some(voters) = args.voters.filter(|_| is_joining && args.die_with_parent.is_none()) {
        tracing::warn!(
            "--voters {voters} takes effect once this node leads the quorum; until then the \
             current quorum leader's value applies, so use the same value on all nodes"
        );
    }
    let start = if is_joining {
        Start::Join { contacts: args.join }
    } else {
        let own_entry = (id.clone(), advertise.clone().unwrap_or_else(|| listen.clone()));
        let peers = if args.peers.is_empty() { vec![own_entry] } else { args.peers };
        Start::Found { peers, cluster: args.cluster }
    };
    let config = NodeConfig {
        advertise,
        founders_missing: args.founders_missing,
        heartbeat: timing.heartbeat,
        election_timeout: timing.election_timeout,
        election_timeout_least: timing.min_election_timeout,
        drift: args.drift,
        voters: usize::from(args.voters.unwrap_or(DEFAULT_VOTERS)),
        witness: args.witness,
        replace_after: (!args.no_replace)
            .then(|| args.replace_after.unwrap_or(DEFAULT_REPLACE_AFTER)),
        zone: args.zone,
        dial: args.dial.into_iter().collect(),
        local_proof: args.local_proof == Switch::On,
        certificates,
        admits_other_users: args.insecure_listen,
        on_thread_start: realtime,
        ..NodeConfig::new(id.clone(), data_dir, listen, start)
    };
    let value = args.value.map_or_else(|| id.to_string(), String::from);
    let candidate_config = CandidateConfig {
        elections: args.campaign,
        candidate: id.to_string(),
        value,
        priority: env::var(PRIORITY_VAR).ok().and_then(|text| text.parse().ok()).unwrap_or(0),
        ttl: args.ttl.unwrap_or(default_ttl.into()),
        drift: args.drift,
        lease_events: args.lease_events,
    };
    let etcd = EtcdArgs { open_to_all: args.insecure_listen, ..args.etcd };
    Ok(ServeConfig { config, candidate_config, web, etcd })
}

/// Refuses to found a cluster implicitly, from an empty directory without `--peers` or `--join`. A
/// node that other hosts can reach may be a member of an existing cluster that has lost its disk. A
/// node on loopback is allowed, because it forms a test cluster.
fn refuse_accidental_bootstrap(address: &str, name: &NodeName) -> CliResult<()> {
    if tenure_quorum::client::is_loopback(address) {
        return Ok(());
    }
    Err(Failure::new(
        Exit::NoCluster,
        format!("{name} is in no cluster, and has neither --peers nor --join"),
        "its data directory is empty. If its data was lost, a new cluster at the same address would elect \
         duplicate leaders",
        format!(
            "to join a cluster, again or for the first time: tenure node --id {name} --listen {address} --join \
             HOST:PORT of one of its nodes\n\
             to found one: --peers {name}={address}, listing all other founders, too"
        ),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn implicit_bootstrap_is_allowed_only_on_loopback() {
        let name = NodeName::new("n1").unwrap();
        assert!(refuse_accidental_bootstrap("127.0.0.1:7400", &name).is_ok());
        let failure = refuse_accidental_bootstrap("10.0.0.1:7400", &name).unwrap_err();
        assert_eq!(failure.exit, Exit::NoCluster);
        for hint in ["--join HOST:PORT", "--peers n1=10.0.0.1:7400"] {
            assert!(failure.advice.contains(hint), "{}", failure.advice);
        }
    }
}
