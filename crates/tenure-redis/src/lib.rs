//! The Redis backend, for a single server, Sentinel or Cluster. See `docs/stores/redis.md` for its
//! guarantees and `internals/stores.md` for the data layout.
//!
//! Each state transition is one Lua script (`scripts/`). Commands share one multiplexed connection,
//! and change notifications use a second connection.
//!
//! This is an inner crate of Tenure. Only what the `tenure` crate re-exports is stable.

mod capabilities;
mod cluster;
mod connector;
mod dial;
mod error;
mod health;
mod hints;
mod keys;
mod manager;
mod reply;
mod scripts;
mod sentinel;
mod store;
mod url;

use std::sync::{Arc, Once};

use parking_lot::Mutex;
pub use redis::Client;
use redis::ConnectionAddr;
use tenure_core::backend::{Backend, Connect, ConnectError};

use dial::Dialer;
use hints::HintStream;
use keys::Keys;
use manager::ConnectionManager;
use scripts::Scripts;
use store::{LocalState, RedisStore};
use url::{Address, Deployment, RedisConfig};

/// Connecting takes several round trips, however short the lease is.
const MIN_RESPONSE_TIMEOUT: core::time::Duration = core::time::Duration::from_millis(100);

/// Connects to Redis, and checks that it can hold leases.
///
/// URLs: `redis://user:password@host:port/database`, `rediss://...` for TLS,
/// `redis+sentinel://host:port,host:port/name/database`, `redis+unix:///run/redis.sock`. Query
/// parameters: `prefix=` for the keys (default `tenure`), `longest=` for the maximum lease of any
/// candidate (default `10s`), and the TLS files `ca=`, `cert=` and `key=`.
///
/// # Errors
/// [`ConnectError`], with a suggested fix, if the URL is invalid, the server does not respond, or
/// it cannot hold leases.
pub async fn connect(connect: &Connect) -> Result<Arc<dyn Backend>, ConnectError> {
    open(connect, RedisConfig::parse(&connect.url)?, None).await
}

/// Like [`connect`], but uses a client that is already configured with the server, database,
/// credentials and certificates. Only the query parameters of the URL apply.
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
    let deployment = Deployment::Server(Address { host, port });
    let database = info.redis_settings().db();
    open(
        connect,
        RedisConfig { deployment, database, ..RedisConfig::parse(&connect.url)? },
        Some(client),
    )
    .await
}

async fn open(
    connect: &Connect,
    config: RedisConfig,
    client: Option<Client>,
) -> Result<Arc<dyn Backend>, ConnectError> {
    let store = connect.url.redact(&config.deployment.to_string());
    let ttl = connect.ttl.get();
    let max_ttl = config.max_ttl;
    if ttl > max_ttl && !connect.only_looks {
        let why = format!(
            "a lease of {ttl:?} exceeds the configured maximum ({max_ttl:?}). After a possible \
             loss of data, Redis elects no leader until every forgotten lease has run out, so it \
             must know the longest one: add longest={}ms to the URL of every candidate, or use a \
             shorter ttl",
            ttl.as_millis()
        );
        return Err(ConnectError::Unusable { store, why });
    }
    let keys = Keys::new(&config.prefix, config.database);
    let scripts = Scripts::new();
    // A slower response would arrive too late to keep the lease.
    let response_timeout =
        (connect.timeout.min(connect.ttl.get()) * 3 / 4).max(MIN_RESPONSE_TIMEOUT);
    let deployment = config.deployment.clone();
    if client.is_none() {
        if config.verification == tenure_tls::Verification::Disabled {
            static WARNING: Once = Once::new();
            WARNING.call_once(|| {
                tracing::warn!(%store, "not verifying the server's certificate (ssl_cert_reqs=none), so an impostor could get the password; prefer ca=FILE");
            });
        }
        let servers = match &deployment {
            Deployment::Server(address) => core::slice::from_ref(address),
            Deployment::Cluster(addresses) | Deployment::Sentinels { addresses, .. } => addresses,
        };
        dial::prefetch(servers, connect.timeout)
            .await
            .map_err(|error| error.to_connect_error(&store))?;
    }
    let dialer = Dialer::new(
        config,
        client,
        keys.clone(),
        scripts.clone(),
        response_timeout,
        connect.only_looks,
    );
    let connected = match dialer {
        Ok(dialer) => ConnectionManager::new(dialer).await,
        Err(error) => Err(error),
    };
    let (manager, connection) = connected.map_err(|error| error.to_connect_error(&store))?;
    let manager = Arc::new(manager);
    tracing::debug!(%store, version = connection.server_info.version(), "connected");
    let probe =
        manager.run_script(&connection, &scripts.probe_pubsub.arg(keys.unused_channel())).await;
    // A probe that fails counts as support: only an explicit 0 means that pub/sub cannot be used.
    let has_pubsub = probe != Ok(redis::Value::Int(0));
    Ok(Arc::new(RedisStore {
        hints: HintStream::new(Arc::clone(&manager), keys.clone()),
        manager,
        keys,
        scripts,
        capabilities: capabilities::for_deployment(&deployment, max_ttl, has_pubsub),
        max_ttl,
        servers_in_url: if let Deployment::Cluster(nodes) = &deployment { nodes.len() } else { 1 },
        local_state: Mutex::new(LocalState::default()),
    }))
}
