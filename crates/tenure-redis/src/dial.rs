//! Connects to the primary.

use std::{fmt, sync::Arc};

use core::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};
use futures_util::{StreamExt, stream::FuturesUnordered};
use redis::{Client, RedisError};
use tenure_tls::dns;
use tokio::{net::TcpStream, time::timeout};

use crate::{
    cluster::Cluster,
    connector::{CommandConnection, Connector, ServerClient},
    error::{Failure, classify, is_name_mismatch},
    health::ServerInfo,
    keys::Keys,
    scripts::Scripts,
    sentinel::Sentinels,
    url::{Address, Deployment, Login, RedisConfig},
};

/// Interval between TCP probes of an unresponsive server.
const PROBE_INTERVAL: Duration = Duration::from_millis(200);
/// How long to probe before resolving the server's name again.
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// A connection to one primary. It is tied to one run of the server, that is, it does not survive a
/// restart.
pub(crate) struct Connection {
    /// Sequence number of the connection within this process.
    pub(crate) id: u64,
    pub(crate) address: Address,
    /// Identifies the server's current run, as reported by the handshake script `hello.lua`.
    pub(crate) server_id: String,
    pub(crate) connection: CommandConnection,
    pub(crate) client: ServerClient,
    pub(crate) server_info: ServerInfo,
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { id, address, server_id, .. } = self;
        write!(f, "Connection({id}, {address}, {server_id})")
    }
}

enum Handshake {
    Connected(Box<Connection>),
    Redirected(Address),
}

#[derive(Debug)]
pub(crate) struct Dialer {
    config: RedisConfig,
    keys: Keys,
    scripts: Scripts,
    connector: Arc<Connector>,
    pub(crate) sentinels: Option<Arc<Sentinels>>,
    /// Also set for a URL with a single server, which may turn out to be a node of a Redis Cluster. Absent
    /// under Sentinel, and with the application's client, which has a fixed address.
    cluster: Option<Cluster>,
    /// Timeout for one response.
    pub(crate) response_timeout: Duration,
    read_only: bool,
    next_connection_id: AtomicU64,
}

/// Waits for the first lookup of these servers' names.
pub(crate) async fn prefetch(servers: &[Address], timeout: Duration) -> Result<(), Failure> {
    let servers = servers.iter().filter(|server| !server.is_socket());
    let names = servers.map(|server| dns::join_host_port(&server.host, server.port)).collect();
    dns::prefetch(names, timeout).await.map_err(Failure::no_response)
}

impl Dialer {
    /// Creates a dialer, and reads the TLS certificates.
    pub(crate) fn new(
        config: RedisConfig,
        client: Option<Client>,
        keys: Keys,
        scripts: Scripts,
        response_timeout: Duration,
        read_only: bool,
    ) -> Result<Self, Failure> {
        let nodes = match &config.deployment {
            Deployment::Server(address) if client.is_none() => Some(core::slice::from_ref(address)),
            Deployment::Cluster(nodes) => Some(nodes.as_slice()),
            _ => None,
        };
        let connector = Arc::new(Connector::new(
            config.tls.as_ref(),
            config.verification,
            client,
            response_timeout,
        )?);
        let cluster = nodes.map(|nodes| {
            Cluster::new(
                nodes,
                Arc::clone(&connector),
                config.login.clone(),
                keys.server_run(),
                response_timeout,
            )
        });
        let sentinels = match &config.deployment {
            Deployment::Server(_) | Deployment::Cluster(_) => None,
            Deployment::Sentinels { addresses, name } => {
                let logins = (config.sentinel_login.clone(), config.login.clone());
                Some(Arc::new(Sentinels::new(
                    addresses.clone(),
                    name,
                    Arc::clone(&connector),
                    logins,
                    response_timeout,
                )))
            }
        };
        let next_connection_id = AtomicU64::new(0);
        Ok(Self {
            config,
            keys,
            scripts,
            connector,
            sentinels,
            cluster,
            response_timeout,
            read_only,
            next_connection_id,
        })
    }

    /// Connects to the current primary.
    pub(crate) async fn dial(&self) -> Result<Connection, Failure> {
        if let Deployment::Server(address) = &self.config.deployment {
            return self.dial_at(address.clone()).await;
        }
        let address = match (&self.sentinels, &self.cluster) {
            (Some(sentinels), _) => sentinels.primary().await?,
            (_, Some(cluster)) => cluster.find_owner().await?,
            (None, None) => return Err(Failure::unusable("the URL names no server")),
        };
        prefetch(core::slice::from_ref(&address), self.response_timeout).await?;
        self.dial_at(address).await
    }

    /// Whether every connection attempt starts at this address.
    pub(crate) fn is_fixed_address(&self, address: &Address) -> bool {
        matches!(&self.config.deployment, Deployment::Server(fixed) if fixed == address)
    }

    /// Checks that a majority of the sentinels or Cluster nodes still reports this server as the
    /// primary.
    pub(crate) async fn confirm(&self, connection: &Connection) -> Result<(), Failure> {
        match (&self.sentinels, &self.cluster) {
            (Some(sentinels), _) => sentinels.confirm(&connection.address).await,
            (_, Some(cluster)) => {
                cluster.confirm(&connection.address, connection.server_info.run_id()).await
            }
            (None, None) => Ok(()),
        }
    }

    /// The sentinels or Cluster nodes that do not respond.
    pub(crate) async fn unreachable_voters(&self) -> Vec<Address> {
        match (&self.sentinels, &self.cluster, &self.config.deployment) {
            (Some(sentinels), ..) => sentinels.unreachable().await,
            (_, Some(cluster), Deployment::Cluster(_)) => cluster.unreachable().await,
            _ => Vec::new(),
        }
    }

    /// Probes the server with new TCP connections until one is accepted or refused. Returns false
    /// on timeout. A single attempt would notice a restored network seconds late, because of the
    /// kernel's retransmission backoff. Cancel safe.
    pub(crate) async fn wait_reachable(address: &Address) -> bool {
        if address.is_socket() {
            return true;
        }
        let probing = async {
            let resolved = dns::resolve(&dns::join_host_port(&address.host, address.port)).await;
            let addresses: Vec<_> = resolved.into_iter().flatten().collect();
            let mut probes = FuturesUnordered::new();
            loop {
                probes.extend(addresses.iter().copied().map(TcpStream::connect));
                if timeout(PROBE_INTERVAL, probes.next()).await.is_ok() {
                    return;
                }
            }
        };
        timeout(PROBE_TIMEOUT, probing).await.is_ok()
    }

    /// Connects to the primary at this address. The only node in a URL may redirect to another.
    pub(crate) async fn dial_at(&self, mut address: Address) -> Result<Connection, Failure> {
        let mut may_redirect = self.is_fixed_address(&address);
        loop {
            // One timeout covers all round trips of the handshake.
            let handshake = self.handshake(address.clone(), core::mem::take(&mut may_redirect));
            let result = timeout(self.response_timeout * 2, handshake).await;
            match result.unwrap_or_else(|_| Err(Failure::no_response("the request timed out"))) {
                Ok(Handshake::Connected(connection)) => return Ok(*connection),
                Ok(Handshake::Redirected(owner)) => address = owner,
                Err(error) => {
                    return Err(Failure {
                        message: format!("{address}: {}", error.message),
                        ..error
                    });
                }
            }
        }
    }

    fn connect_failure(&self, address: &Address, error: &RedisError) -> Failure {
        let mut failure = classify(error).0;
        if self.config.tls.is_some() && error.is_timeout() {
            // A plaintext port treats the TLS hello as an incomplete command and waits for the rest.
            failure.message += "; if that port has no TLS, use redis:// instead of rediss://";
        } else if self.config.tls.is_none()
            && error.is_connection_dropped()
            && !error.is_connection_refusal()
            && !error.is_timeout()
        {
            failure.message += "; the server is stopping, or requires TLS (rediss://)";
        } else if !self.is_fixed_address(address) && is_name_mismatch(error) {
            failure.message += match self.sentinels {
                Some(_) => ", or set resolve-hostnames and announce-hostnames on the sentinels",
                None => {
                    ", or set cluster-announce-hostname and cluster-preferred-endpoint-type \
                     hostname on every node"
                }
            };
        }
        failure
    }

    async fn handshake(&self, address: Address, may_redirect: bool) -> Result<Handshake, Failure> {
        let classify_error = |error| classify(&error).0;
        let logins = Login::attempts(self.config.login.as_ref());
        let connected = self.connector.connect(&address, &logins, self.config.database).await;
        let (client, mut connection) =
            connected.map_err(|error| self.connect_failure(&address, &error))?;
        let info: String =
            redis::cmd("INFO").query_async(&mut connection).await.map_err(classify_error)?;
        let server_info = ServerInfo::parse(&info);
        // Ask on this connection: behind a load balancer, the next one may reach another node.
        if may_redirect
            && server_info.is_in_cluster()
            && let Some(cluster) = &self.cluster
            && let Some(owner) =
                cluster.redirect(&mut connection, &address).await.map_err(classify_error)?
        {
            return Ok(Handshake::Redirected(owner));
        }
        server_info.check()?;
        // Confirm before running `hello.lua`, which starts the grace period for the previous
        // primary's leases.
        if let Some(cluster) = &self.cluster {
            cluster.confirm(&address, server_info.run_id()).await?;
        }
        let mut hello = self.scripts.hello.prepare_invoke();
        hello.key(self.keys.server_run()).arg(self.read_only).arg(self.sentinels.is_some());
        let reply: Vec<String> =
            hello.invoke_async(&mut connection).await.map_err(classify_error)?;
        let mut reply = reply.into_iter();
        let server_id = reply.next().unwrap_or_default();
        if server_id.is_empty() {
            return Err(Failure::unusable(crate::error::NO_RUN_ID));
        }
        if let Some(why) = reply.next() {
            tracing::warn!(%address, %why, "Redis is rejecting writes");
        }
        let id = self.next_connection_id.fetch_add(1, Ordering::Relaxed);
        let connection = Connection { id, address, server_id, connection, client, server_info };
        Ok(Handshake::Connected(Box::new(connection)))
    }
}
