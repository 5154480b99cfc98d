//! The ZooKeeper backend. See `docs/stores/zookeeper.md` for its guarantees and
//! `internals/stores.md` for the data layout.
//!
//! This is an inner crate of Tenure. Only what the `tenure` crate re-exports is stable.

mod claims;
mod ensemble;
mod forwarder;
mod handshake;
mod nodes;
mod parents;
mod queue;
mod records;
mod slots;
mod store;
mod url;
mod watches;

use core::time::Duration;
use std::sync::Arc;

use futures_util::{StreamExt, stream::FuturesUnordered};
use tenure_core::{
    Span,
    backend::{
        Backend, Capabilities, Connect, ConnectError, ConnectMode, Guarantee, StoreError, StoreUrl,
    },
};
use zookeeper_client::{Acls, Client, CreateMode, Error};

use ensemble::{Connector, Ensemble, with_alternate_addresses, with_retries};
use handshake::{HandshakeError, SessionLimits, describe_short_sessions};
use nodes::Paths;
use store::ZooKeeper;
use url::ZooKeeperConfig;

/// Connects to ZooKeeper and probes its session timeout limits.
///
/// # Errors
/// [`ConnectError`], with a suggested fix, if the URL is invalid, no server responds, there is no
/// quorum, a permission is missing, the server is not ZooKeeper, or the TTL or timeout does not fit
/// its session limits.
pub async fn connect(
    connect: &Connect,
    mode: ConnectMode,
) -> Result<Arc<dyn Backend>, ConnectError> {
    let is_dry_run = mode == ConnectMode::DryRun;
    let config = ZooKeeperConfig::parse(&connect.url)?;
    let unusable = |reason: String| ConnectError::Unusable { store: config.label(), why: reason };
    let limits = probe_limits(&config, connect.timeout).await?;
    let tick = config.tick.unwrap_or_else(|| limits.tick());
    let ttl = connect.ttl.get();
    if ttl > limits.max_timeout && !connect.only_looks {
        return Err(unusable(describe_short_sessions(limits.max_timeout, ttl)));
    }
    // Slightly below the caller's timeout, so that the caller sees the cause instead of a bare
    // timeout.
    let operation_timeout = connect.timeout.min(ttl.max(limits.min_timeout)) * 9 / 10;
    // Only the ensemble's leader expires sessions, and a follower reports activity to it every half
    // tick. A renewal waits for that report, with a margin. So an operation must be allowed more than
    // a whole tick (4/3 of that wait). A standalone server has no followers to wait for.
    let report_delay = tick * 3 / 4;
    if !connect.only_looks && !limits.standalone && operation_timeout <= report_delay * 4 / 3 {
        return Err(unusable(describe_long_tick(connect, &config, &limits)));
    }
    // Spread processes over the servers: each starts at one that depends on its random id.
    let rotation = usize::try_from(connect.process.get() % 1024).unwrap_or(0);
    let mut servers = config.servers.clone();
    servers.rotate_left(rotation % config.servers.len().max(1));
    let shared_session_timeout = ttl.min(limits.max_timeout).max(limits.min_timeout);
    let connector =
        Connector { servers, login: config.login.clone(), was_standalone: limits.standalone };
    let ensemble =
        Ensemble::new(connector, operation_timeout, report_delay, shared_session_timeout);
    let store =
        ZooKeeper::new(ensemble, Paths::new(config.base.clone()), capabilities(&limits, tick));
    let result =
        tokio::time::timeout(connect.timeout, prepare(&store, connect.only_looks, is_dry_run))
            .await;
    match result {
        Ok(Ok(())) => {
            warn_of_ignored_server(&config, &connect.url);
            Ok(Arc::new(store))
        }
        Ok(Err(StoreError::Refused { why: reason })) => Err(unusable(reason)),
        Ok(Err(error)) => {
            let reason = error.to_string();
            Err(ConnectError::Unavailable { store: config.label(), why: reason })
        }
        Err(_) => Err(ConnectError::Unavailable {
            store: config.label(),
            why: format!(
                "no response within {}; does it have a quorum, and is this address below its \
                 maxClientCnxns?",
                Span(connect.timeout)
            ),
        }),
    }
}

/// Says why a renewal would outlast its timeout on this ensemble, and what to change.
fn describe_long_tick(
    connect: &Connect,
    config: &ZooKeeperConfig,
    limits: &SessionLimits,
) -> String {
    let tick = config.tick.unwrap_or_else(|| limits.tick());
    // An operation gets 9/10 of the timeout or the ttl, whichever is shorter.
    let needed = tick * 10 / 9;
    let is_ttl_short = connect.ttl.get().max(limits.min_timeout) <= needed;
    let setting = match (is_ttl_short, connect.timeout <= needed) {
        (true, true) => "a ttl and a timeout",
        (true, false) => "a ttl",
        (false, _) => "a timeout",
    };
    let remedy = format!("use {setting} above {}", Span(needed));
    if config.tick.is_none() && !limits.has_default_ratio() {
        return format!(
            "its session limits of {} and {} do not show its tickTime, which may be as long as {}; add \
             the tickTime to the URL, for example ?tick=2000ms, or {remedy}",
            Span(limits.min_timeout),
            Span(limits.max_timeout),
            Span(tick)
        );
    }
    format!(
        "a renewal takes {} with its ticks of {}; {remedy}, or lower its tickTime and keep its \
         maxSessionTimeout",
        Span(tick * 3 / 4),
        Span(tick)
    )
}

/// Warns of a URL like `host1/path,host2/path`, in which the second server is taken for part of the path.
/// It is not an error, because such URLs have always worked, using just the first server.
fn warn_of_ignored_server(config: &ZooKeeperConfig, url: &StoreUrl) {
    if let Some(server) = config.ignored_server() {
        tracing::warn!(
            server = url.redact(server),
            node = %url.redact(&config.base),
            "the path must appear once, after the last server: this server is ignored, and \
             candidates that write the URL differently elect a separate leader"
        );
    }
}

/// Returns the session limits of the first server that responds.
///
/// A silent server must not use up the whole timeout. So each round of the loop starts one more
/// probe, and waits for one server's share of the time. Earlier probes keep running meanwhile. The
/// loop ends at the latest when every probe has failed or timed out.
async fn probe_limits(
    config: &ZooKeeperConfig,
    timeout: Duration,
) -> Result<SessionLimits, ConnectError> {
    let resolved = tenure_tls::dns::prefetch(config.servers.clone(), timeout).await;
    resolved.map_err(|why| ConnectError::Unavailable { store: config.label(), why })?;
    let servers = with_alternate_addresses(&config.servers).await;
    let per_server_timeout = timeout / u32::try_from(servers.len()).unwrap_or(1).max(1);
    let mut errors = Vec::new();
    let mut untried_servers = servers.iter();
    let mut probes = FuturesUnordered::new();
    let mut time_left = timeout;
    loop {
        probes.extend(untried_servers.next().map(|server| handshake::probe(server, time_left)));
        time_left = time_left.saturating_sub(per_server_timeout);
        let Ok(result) = tokio::time::timeout(per_server_timeout, probes.next()).await else {
            continue;
        };
        let Some(result) = result else { break };
        match result {
            Ok(limits) => return Ok(limits),
            Err(HandshakeError::NotZooKeeper(reason)) => {
                let reason = format!("{reason}; is the port right?");
                return Err(ConnectError::Unusable { store: config.label(), why: reason });
            }
            Err(error) => errors.push(error.to_string()),
        }
    }
    let reason = format!("{}; is it running, and is the port right?", errors.join("; "));
    Err(ConnectError::Unavailable { store: config.label(), why: reason })
}

/// Creates the parent nodes, and checks that this user may write under them. A read-only client
/// only checks that it may read. A dry run creates nothing, and tests the closest node that exists.
async fn prepare(store: &ZooKeeper, read_only: bool, is_dry_run: bool) -> Result<(), StoreError> {
    let client = store.ensemble.shared_client().await?;
    if read_only {
        return with_retries!(store.ensemble, None, async {
            store::ignore_missing(client.get_data(&store.paths.elections()).await.map(drop))
        });
    }
    if !is_dry_run {
        with_retries!(store.ensemble, None, store.ensure_parents(&client))?;
    }
    let acl = with_retries!(store.ensemble, None, store.new_node_acl(&client))?;
    for mut path in [store.paths.elections(), store.paths.sessions()] {
        while is_dry_run
            && let Some(parent_len) = path.rfind('/')
            && with_retries!(store.ensemble, None, is_missing(&client, &path))?
        {
            path.truncate(parent_len);
        }
        let probe = format!("{path}/{}", store::PROBE_PREFIX);
        let ephemeral = CreateMode::EphemeralSequential.with_acls(Acls::new(&acl));
        with_retries!(store.ensemble, None, async {
            let (_, sequence) = client.create(&probe, &[], &ephemeral).await?;
            store::ignore_missing(client.delete(&format!("{probe}{sequence}"), None).await)
        })?;
    }
    Ok(())
}

async fn is_missing(client: &Client, path: &str) -> Result<bool, Error> {
    match client.check_stat(path).await {
        // Only a node that exists has an ACL. It may still allow children to be created.
        Err(Error::NoAuth) => Ok(false),
        result => Ok(result?.is_none()),
    }
}

fn capabilities(limits: &SessionLimits, tick: Duration) -> Capabilities {
    let leader_clock = "the clock of the ensemble's leader";
    let standalone_clock = "the clock of the only server";
    Capabilities {
        store: String::from("zookeeper"),
        shortest_ttl: limits.min_timeout,
        ttl_step: Duration::from_millis(1),
        expired_by: String::from(if limits.standalone { standalone_clock } else { leader_clock }),
        one_holder: if limits.standalone {
            Guarantee::If(String::from("no nodes are deleted manually"))
        } else {
            Guarantee::If(String::from(
                "followers report to their leader every half tick, as designed, and no nodes are \
                 deleted manually",
            ))
        },
        monotonic_token: Guarantee::If(String::from(
            "ZooKeeper is not restored from a backup, and no majority loses its disks",
        )),
        pushed: Guarantee::If(String::from(
            "the observing process is not itself a candidate: a candidate watches only its \
             predecessor, and polls for other changes twice per ttl",
        )),
        queue: true,
        transfer: false,
        pads_leases: false,
        // Sessions expire at the next tick boundary, and followers report up to half a tick late.
        expiry_delay: tick * 2,
    }
}
