//! How a connection to the primary is made.

use std::{fmt, sync::Arc};

use core::{
    sync::atomic::{AtomicU64, Ordering},
    time::Duration,
};
use futures_util::{StreamExt, stream::FuturesUnordered};
use redis::{Client, aio::MultiplexedConnection};
use tokio::{
    net::{TcpStream, lookup_host},
    time::timeout,
};

use crate::{
    cluster::Cluster,
    door::Door,
    health::Health,
    keys::Keys,
    location::{Address, Deployment, Location, Login},
    scripts::Scripts,
    sentinel::Sentinels,
    trouble::{Kind, Trouble, understood},
};

/// Between two knocks at a server that does not answer.
const KNOCK: Duration = Duration::from_millis(200);
/// After so long the name of the server is looked up again.
const KNOCKING: Duration = Duration::from_secs(5);

/// A connection to one start of one primary.
pub(crate) struct Connection {
    /// Counts the connections of this process.
    pub(crate) number: u64,
    pub(crate) address: Address,
    /// Which start of the server it is, by its own word.
    pub(crate) server: String,
    pub(crate) connection: MultiplexedConnection,
    pub(crate) client: Client,
    pub(crate) health: Health,
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { number, address, server, .. } = self;
        write!(f, "Live({number}, {address}, {server})")
    }
}

#[derive(Debug)]
pub(crate) struct Dialer {
    location: Location,
    keys: Keys,
    scripts: Scripts,
    door: Arc<Door>,
    pub(crate) sentinels: Option<Arc<Sentinels>>,
    /// Absent under Sentinel, and with the application's client, which has a fixed address.
    cluster: Option<Cluster>,
    /// Longest wait for one answer.
    pub(crate) patience: Duration,
    connections: AtomicU64,
}

impl Dialer {
    /// Reads the certificates.
    pub(crate) fn new(
        location: Location,
        client: Option<Client>,
        keys: Keys,
        scripts: Scripts,
        patience: Duration,
    ) -> Result<Self, Trouble> {
        let nodes = match &location.deployment {
            Deployment::Server(address) if client.is_none() => Some(core::slice::from_ref(address)),
            Deployment::Cluster(nodes) => Some(nodes.as_slice()),
            _ => None,
        };
        let door = Arc::new(Door::new(location.tls.as_ref(), client, patience)?);
        let cluster = nodes.map(|nodes| {
            Cluster::new(nodes, Arc::clone(&door), location.login.clone(), keys.witness(), patience)
        });
        let sentinels = match &location.deployment {
            Deployment::Server(_) | Deployment::Cluster(_) => None,
            Deployment::Sentinels { at, name } => {
                let logins = (location.sentinel_login.clone(), location.login.clone());
                Some(Arc::new(Sentinels::new(
                    at.clone(),
                    name,
                    Arc::clone(&door),
                    logins,
                    patience,
                )))
            }
        };
        let connections = AtomicU64::new(0);
        Ok(Self { location, keys, scripts, door, sentinels, cluster, patience, connections })
    }

    /// Connects to the primary of this moment.
    pub(crate) async fn dial(&self) -> Result<Connection, Trouble> {
        if let Deployment::Server(address) = &self.location.deployment {
            match self.dial_at(address.clone()).await {
                Err(trouble) if trouble.kind == Kind::Redirected && self.cluster.is_some() => {}
                result => return result,
            }
        }
        let address = match (&self.sentinels, &self.cluster) {
            (Some(sentinels), _) => sentinels.primary().await?,
            (_, Some(cluster)) => cluster.owner().await?,
            (None, None) => return Err(Trouble::unusable("the URL names no server")),
        };
        self.dial_at(address).await
    }

    /// Whether the next attempt to connect begins at this address, whatever has happened.
    pub(crate) fn is_fixed(&self, address: &Address) -> bool {
        matches!(&self.location.deployment, Deployment::Server(fixed) if fixed == address)
    }

    /// Checks that a majority of the sentinels or Cluster nodes still names this server.
    pub(crate) async fn confirm(&self, live: &Connection) -> Result<(), Trouble> {
        match (&self.sentinels, &self.cluster) {
            (Some(sentinels), _) => sentinels.confirm(&live.address).await,
            (_, Some(cluster)) => cluster.confirm(&live.address, live.health.run_id()).await,
            (None, None) => Ok(()),
        }
    }

    /// Returns when anything comes back from this server; false when nothing has for a while. The kernel repeats a
    /// lost packet later and later, and would find out seconds after a network is back. Cancel safe.
    pub(crate) async fn knock(address: &Address) -> bool {
        if address.is_socket() {
            return true;
        }
        let knocking = async {
            let found = lookup_host((address.host.as_str(), address.port)).await;
            let places: Vec<_> = found.into_iter().flatten().collect();
            let mut knocks = FuturesUnordered::new();
            loop {
                knocks.extend(places.iter().copied().map(TcpStream::connect));
                if timeout(KNOCK, knocks.next()).await.is_ok() {
                    return;
                }
            }
        };
        timeout(KNOCKING, knocking).await.is_ok()
    }

    /// Connects to the primary at this address.
    pub(crate) async fn dial_at(&self, address: Address) -> Result<Connection, Trouble> {
        // One limit for all the round trips of the greeting.
        let greeting = timeout(self.patience * 2, self.greet(address.clone())).await;
        let greeting = greeting.unwrap_or_else(|_| Err(Trouble::silent("no answer in time")));
        greeting
            .map_err(|trouble| Trouble { why: format!("{address}: {}", trouble.why), ..trouble })
    }

    async fn greet(&self, address: Address) -> Result<Connection, Trouble> {
        let trouble = |error| understood(&error).0;
        let logins = Login::attempts(self.location.login.as_ref());
        let entered = self.door.enter(&address, &logins, self.location.database).await;
        let (client, mut connection) = entered.map_err(|error| {
            let mut trouble = trouble(error);
            if self.location.tls.is_some() && trouble.why.contains("in time") {
                // A port without TLS waits for the rest of what it takes for a command.
                trouble
                    .why
                    .push_str("; if that port has no TLS, use redis:// instead of rediss://");
            }
            trouble
        })?;
        let info: String =
            redis::cmd("INFO").query_async(&mut connection).await.map_err(trouble)?;
        let health = Health::read(&info);
        health.check()?;
        // Before the hello, which starts the wait for the leases of the former owner.
        if let Some(cluster) = &self.cluster {
            cluster.confirm(&address, health.run_id()).await?;
        }
        let mut hello = self.scripts.hello.prepare_invoke();
        hello.key(self.keys.witness());
        let said: Vec<String> = hello.invoke_async(&mut connection).await.map_err(trouble)?;
        let mut said = said.into_iter();
        let server = said.next().unwrap_or_default();
        if server.is_empty() {
            return Err(Trouble::unusable(crate::trouble::NAMELESS));
        }
        if let Some(why) = said.next() {
            tracing::warn!(%address, %why, "Redis takes no writes");
        }
        let number = self.connections.fetch_add(1, Ordering::Relaxed);
        Ok(Connection { number, address, server, connection, client, health })
    }
}
