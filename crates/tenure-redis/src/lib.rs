//! Elections on Redis, alone, under Sentinel or in a Cluster. `docs/stores/redis.md` says what holds, and
//! `internals/stores.md` what the store keeps.
//!
//! One Lua script for each transition (`scripts/`), one multiplexed connection, one connection
//! for hints.

mod capabilities;
mod cluster;
mod dial;
mod door;
mod health;
mod hints;
mod keys;
mod link;
mod location;
mod record;
mod scripts;
mod sentinel;
mod store;
mod trouble;

use std::sync::{Arc, Mutex};

pub use redis::Client;
use redis::ConnectionAddr;
use tenure_core::backend::{Backend, Connect, ConnectError};

use dial::Dialer;
use hints::Hints;
use keys::Keys;
use link::Link;
use location::{Address, Deployment, Location};
use scripts::Scripts;
use store::{Memory, Store};

/// Making a connection takes several round trips, whatever the lease.
const SHORTEST_PATIENCE: core::time::Duration = core::time::Duration::from_millis(100);

/// Connects to Redis, and checks that it can hold leases.
///
/// URLs: `redis://user:password@host:port/database`, `rediss://...` for TLS,
/// `redis+sentinel://host:port,host:port/name/database`, `redis+unix:///run/redis.sock`. Settings
/// behind a question mark: `prefix=` of the keys (default `tenure`), `longest=` lease of any
/// candidate (default `10s`), and for TLS the files `ca=`, `cert=` and `key=`.
///
/// # Errors
/// [`ConnectError`], with what to do about it: the URL is wrong, nobody answers, or the server
/// cannot hold leases.
pub async fn connect(connect: &Connect) -> Result<Arc<dyn Backend>, ConnectError> {
    open(connect, Location::parse(&connect.url)?, None).await
}

/// Like [`connect`], but with a client that knows the server, the database, the login and the
/// certificates. Of the URL only the settings count.
///
/// # Errors
/// As [`connect`].
pub async fn connect_by(
    client: Client,
    connect: &Connect,
) -> Result<Arc<dyn Backend>, ConnectError> {
    let info = client.get_connection_info();
    let (host, port) = match info.addr() {
        ConnectionAddr::Tcp(host, port) | ConnectionAddr::TcpTls { host, port, .. } => {
            (host.clone(), *port)
        }
        socket => (socket.to_string(), 0),
    };
    let (deployment, database) =
        (Deployment::Server(Address { host, port }), info.redis_settings().db());
    open(connect, Location { deployment, database, ..Location::parse(&connect.url)? }, Some(client))
        .await
}

async fn open(
    connect: &Connect,
    location: Location,
    client: Option<Client>,
) -> Result<Arc<dyn Backend>, ConnectError> {
    let store = location.deployment.to_string();
    let (ttl, longest) = (connect.ttl.get(), location.longest);
    if ttl > longest && !connect.only_looks {
        let why = format!(
            "a lease of {ttl:?} is longer than any may be there ({longest:?}). After a possible \
             loss of data, Redis elects no leader until every forgotten lease has run out, so it \
             must know the longest one: add longest={}ms to the URL of every candidate, or take a \
             shorter ttl",
            ttl.as_millis()
        );
        return Err(ConnectError::Unusable { store, why });
    }
    let (keys, scripts) = (Keys::new(&location.prefix, location.database), Scripts::new());
    // An answer that comes later than this is of no use to a lease.
    let patience = (connect.timeout.min(connect.ttl.get()) * 3 / 4).max(SHORTEST_PATIENCE);
    let deployment = location.deployment.clone();
    let dialer = Dialer::new(location, client, keys.clone(), scripts.clone(), patience);
    let linked = match dialer {
        Ok(dialer) => Link::new(dialer).await,
        Err(trouble) => Err(trouble),
    };
    let (link, live) = linked.map_err(|trouble| trouble.of_connect(&store))?;
    let link = Arc::new(link);
    tracing::debug!(%store, version = live.health.version(), "connected");
    let probe = link.call(&live, &scripts.pubsub.arg(keys.unused_channel())).await;
    let has_pubsub = probe != Ok(redis::Value::Int(0));
    Ok(Arc::new(Store {
        hints: Hints::new(Arc::clone(&link), keys.clone()),
        link,
        keys,
        scripts,
        capabilities: capabilities::of(&deployment, longest, has_pubsub),
        longest,
        memory: Mutex::new(Memory::default()),
    }))
}
