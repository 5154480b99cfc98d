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
    door::Door,
    health::Health,
    keys::Keys,
    location::{Address, Deployment, Location},
    scripts::Scripts,
    sentinel::Sentinels,
    trouble::{Trouble, understood},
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
        let door = Arc::new(Door::new(location.tls.as_ref(), client, patience)?);
        let sentinels = match &location.deployment {
            Deployment::Server(_) => None,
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
        Ok(Self { location, keys, scripts, door, sentinels, patience, connections })
    }

    /// Connects to the primary of this moment.
    pub(crate) async fn dial(&self) -> Result<Connection, Trouble> {
        let address = match (&self.location.deployment, &self.sentinels) {
            (Deployment::Server(address), _) => address.clone(),
            (_, Some(sentinels)) => sentinels.primary().await?,
            (_, None) => return Err(Trouble::unusable("no sentinels are known")),
        };
        self.dial_at(address).await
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
        let login = self.location.login.as_ref();
        // `redis://WORD@host`: redis-cli takes the word for a password, other clients for a user
        // without one.
        let ways = match login {
            Some(login) if login.is_one_word => vec![Some(login), None],
            login => vec![login],
        };
        let entered = self.door.enter(&address, &ways, self.location.database).await;
        let (client, mut connection) = entered.map_err(trouble)?;
        let info: String =
            redis::cmd("INFO").query_async(&mut connection).await.map_err(trouble)?;
        let health = Health::read(&info);
        health.check()?;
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
