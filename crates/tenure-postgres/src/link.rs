//! One connection: made, looked at, and driven until it breaks.

use std::{
    future::poll_fn,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use futures_util::{StreamExt, stream::FuturesUnordered};
use tenure_core::{
    ElectionName, Span,
    backend::{ConnectError, Hints, StoreError},
};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::lookup_host,
    sync::Notify,
    task::AbortHandle,
};
use tokio_postgres::{
    AsyncMessage, Client, Config, Connection, NoTls, Row,
    config::SslMode,
    types::{ToSql, Type},
};
use tokio_postgres_rustls::MakeRustlsConnect;

use crate::{
    address::{Address, Endpoint, is_balanced},
    sql::Sql,
    trouble,
};

/// Oldest server that understands the statements.
const OLDEST: i32 = 120_000;

/// Attempts to connect with a silent server, beside the first.
const AGAIN: usize = 3;

/// A parameter of a statement.
pub(crate) type Param<'a> = (&'a (dyn ToSql + Sync), Type);

pub(crate) fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// How connections are made.
#[derive(Debug)]
pub(crate) struct Dialer {
    pub(crate) address: Address,
    /// The endpoint that answered last.
    pub(crate) last: AtomicUsize,
    pub(crate) tls: Encryption,
    pub(crate) sql: Arc<Sql>,
    pub(crate) hints: Arc<Mutex<Hints>>,
    pub(crate) probe: Arc<Probe>,
    pub(crate) label: String,
    /// Longest wait for a connection.
    pub(crate) timeout: Duration,
    /// Nobody is to be elected through it.
    pub(crate) only_looks: bool,
    /// After so much silence of one server the next one is tried, too.
    pub(crate) share: Duration,
}

/// Asks whether what is told on the channel arrives.
#[derive(Debug)]
pub(crate) struct Probe {
    /// No election has such a name.
    pub(crate) word: String,
    pub(crate) heard: Notify,
}

/// How it is encrypted.
#[derive(Clone)]
pub(crate) struct Encryption(pub(crate) Option<MakeRustlsConnect>);

impl core::fmt::Debug for Encryption {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str(if self.0.is_some() { "rustls" } else { "plain" })
    }
}

/// What a server says about itself.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Server {
    pub(crate) fsync: bool,
    pub(crate) full_pages: bool,
    pub(crate) synchronous: bool,
}

/// The task that reads a connection; without it the connection is closed.
#[derive(Debug)]
struct Driver(AbortHandle);

/// A connection that works, until it says otherwise.
#[derive(Debug)]
pub(crate) struct Link {
    client: Client,
    driver: Driver,
    hints: Arc<Mutex<Hints>>,
    cut: AtomicBool,
    answered: Mutex<Instant>,
    pub(crate) server: Server,
}

impl Dialer {
    /// Connects, and makes sure that this server can hold elections.
    pub(crate) async fn link(&self, listen: bool) -> Result<Link, ConnectError> {
        match tokio::time::timeout(self.timeout, self.connect(listen)).await {
            Ok(link) => link,
            Err(_) => Err(ConnectError::Unavailable {
                store: self.label.clone(),
                why: format!("no connection within {}; look at host and port", Span(self.timeout)),
            }),
        }
    }

    /// Connects to the first server that can grant. When all are silent, the first is tried again in
    /// parallel: the kernel resends a lost packet only after a second.
    async fn connect(&self, listen: bool) -> Result<Link, ConnectError> {
        let endpoints = &self.address.endpoints;
        let first = if is_balanced(&self.address.config) {
            std::process::id().try_into().unwrap_or(0)
        } else {
            self.last.load(Ordering::Relaxed)
        };
        let attempt = |offset: usize| async move {
            let at = (first + offset) % endpoints.len();
            let link = self.connect_to_host(&endpoints[at], listen).await?;
            self.last.store(at, Ordering::Relaxed);
            Ok(link)
        };
        self.race(endpoints.len(), AGAIN, attempt).await
    }

    /// Connects to one host, at whichever of its addresses can grant.
    async fn connect_to_host(
        &self,
        endpoint: &Endpoint,
        listen: bool,
    ) -> Result<Link, ConnectError> {
        let mut resolved = Vec::new();
        if let (Some(name), None, false) = (&endpoint.host, endpoint.address, endpoint.is_socket())
        {
            let addresses = lookup_host((name.as_str(), endpoint.port)).await.map_err(|error| {
                ConnectError::Unavailable {
                    store: self.label.clone(),
                    why: format!("{name}: {error}"),
                }
            })?;
            resolved.extend(
                addresses
                    .map(|address| Endpoint { address: Some(address.ip()), ..endpoint.clone() }),
            );
        }
        if resolved.is_empty() {
            return self.connect_to(endpoint, listen).await;
        }
        self.race(resolved.len(), 0, |at| self.connect_to(&resolved[at], listen)).await
    }

    /// Starts the attempts `0..count` in order, each when one has failed or has been silent for a
    /// while, and then attempt 0 up to `repeats` more times. The first success wins.
    async fn race<F>(
        &self,
        count: usize,
        repeats: usize,
        attempt: impl Fn(usize) -> F,
    ) -> Result<Link, ConnectError>
    where
        F: Future<Output = Result<Link, ConnectError>>,
    {
        let mut order = 0..count;
        let mut running: FuturesUnordered<_> = order.next().map(&attempt).into_iter().collect();
        let mut failures = Vec::new();
        while !running.is_empty() {
            tokio::select! {
                Some(result) = running.next() => match result {
                    Ok(link) => return Ok(link),
                    Err(error) => {
                        failures.push(error);
                        running.extend(order.next().map(&attempt));
                    }
                },
                () = tokio::time::sleep(self.share), if !order.is_empty() || (repeats > 0 && running.len() < count + repeats) => {
                    running.push(attempt(order.next().unwrap_or(0)));
                }
            }
        }
        Err(trouble::of_all(&failures).unwrap_or_else(|| self.unusable(String::from("no host"))))
    }

    /// Connects to one server: encrypted, plain, or first one and then the other.
    async fn connect_to(&self, endpoint: &Endpoint, listen: bool) -> Result<Link, ConnectError> {
        let mut ways = self.address.configs(endpoint).into_iter().peekable();
        let own = Arc::new(Mutex::new(0));
        loop {
            let Some(config) = ways.next() else {
                return Err(self.unusable(String::from("there is no way to connect")));
            };
            match self.enter(&config, &own).await {
                Ok((client, driver)) => return self.greet(client, driver, &own, listen).await,
                Err(error) if ways.peek().is_some() && trouble::is_about_encryption(&error) => {}
                Err(error) if trouble::chain(&error).contains("password missing") => {
                    let file = self.address.stored_password(endpoint).err().unwrap_or_default();
                    return Err(self.unusable(format!(
                        "it wants a password, but neither the URL nor PGPASSWORD has one, and {file}"
                    )));
                }
                Err(error) => return Err(trouble::of_connecting(&error, self.label.clone())),
            }
        }
    }

    async fn enter(
        &self,
        config: &Config,
        own: &Arc<Mutex<i32>>,
    ) -> Result<(Client, Driver), tokio_postgres::Error> {
        match &self.tls.0 {
            Some(tls) if config.get_ssl_mode() != SslMode::Disable => {
                let (client, connection) = config.connect(tls.clone()).await?;
                Ok((client, self.drive(connection, own)))
            }
            _ => {
                let (client, connection) = config.connect(NoTls).await?;
                Ok((client, self.drive(connection, own)))
            }
        }
    }

    /// Makes sure that this server can grant.
    async fn greet(
        &self,
        client: Client,
        driver: Driver,
        own: &Mutex<i32>,
        listen: bool,
    ) -> Result<Link, ConnectError> {
        let failed = |error| trouble::of_connecting(&error, self.label.clone());
        let said = client.query_typed_one(&self.sql.server, &[]).await.map_err(failed)?;
        let server = self.check_server(&said)?;
        *locked(own) = said.get("pid");
        if listen {
            let listen = format!("LISTEN \"{}\"", self.sql.channel);
            client.batch_execute(&listen).await.map_err(failed)?;
            // Whatever was told while nobody listened.
            locked(&self.hints).everything();
        }
        Ok(Link {
            client,
            driver,
            hints: Arc::clone(&self.hints),
            cut: AtomicBool::new(false),
            answered: Mutex::new(Instant::now()),
            server,
        })
    }

    pub(crate) fn unusable(&self, why: String) -> ConnectError {
        ConnectError::Unusable { store: self.label.clone(), why }
    }

    fn check_server(&self, said: &Row) -> Result<Server, ConnectError> {
        let version: i32 = said.get("version");
        if version < OLDEST {
            return Err(self.unusable(format!(
                "it is version {}, and at least {} is needed",
                version / 10_000,
                OLDEST / 10_000
            )));
        }
        let is_read_only: bool = said.get("read_only");
        let is_user_setting: bool = said.get("user_reads");
        // During a switchover every server is a standby or read-only for a while.
        if said.get("recovering") || (is_read_only && !is_user_setting) {
            let why = String::from(trouble::STANDBY);
            return Err(ConnectError::Unavailable { store: self.label.clone(), why });
        }
        if is_read_only && !self.only_looks {
            return Err(self.unusable(String::from(
                "this user is read-only (default_transaction_read_only), so it cannot hold leases",
            )));
        }
        Ok(Server {
            fsync: said.get("fsync"),
            full_pages: said.get("full_pages"),
            synchronous: said.get("synchronous"),
        })
    }

    /// Reads what the server says, until the connection ends.
    fn drive<S, T>(&self, mut connection: Connection<S, T>, own: &Arc<Mutex<i32>>) -> Driver
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
        T: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let (hints, own) = (Arc::clone(&self.hints), Arc::clone(own));
        let probe = Arc::clone(&self.probe);
        let channel = self.sql.channel.clone();
        let drive = async move {
            loop {
                match poll_fn(|cx| connection.poll_message(cx)).await {
                    Some(Ok(AsyncMessage::Notification(told))) => {
                        let own = *locked(&own);
                        if told.channel() != channel || told.process_id() == own {
                            continue;
                        }
                        match ElectionName::new(told.payload()) {
                            Ok(election) => locked(&hints).changed(election),
                            Err(_) if told.payload() == probe.word => probe.heard.notify_one(),
                            // The probe of another process, or no word of ours at all.
                            Err(_) => {}
                        }
                    }
                    Some(Ok(message)) => tracing::debug!(?message, "the server says"),
                    Some(Err(error)) => {
                        tracing::debug!(error = trouble::chain(&error), "connection lost");
                        break;
                    }
                    None => break,
                }
            }
            // What was pushed on it may be missing.
            locked(&hints).everything();
        };
        Driver(tokio::spawn(drive).abort_handle())
    }
}

impl Link {
    pub(crate) fn is_up(&self) -> bool {
        !self.cut.load(Ordering::Relaxed) && !self.client.is_closed()
    }

    /// Gives the connection up, and with it every answer that is on its way.
    fn cut(&self) {
        self.cut.store(true, Ordering::Relaxed);
        self.driver.0.abort();
        locked(&self.hints).everything();
    }

    /// Asks one statement; several may be under way. When nothing at all is answered for
    /// `patience`, the connection is given up.
    ///
    /// Where transactions are serializable by default, those that come together are in each other's
    /// way: one of them is refused, has changed nothing, and is asked again.
    pub(crate) async fn ask(
        &self,
        statement: &str,
        params: &[Param<'_>],
        patience: Duration,
    ) -> Result<Vec<Row>, StoreError> {
        let begun = Instant::now();
        loop {
            match self.ask_once(statement, params, patience).await {
                Err((_, true)) if begun.elapsed() < patience => {
                    // Not all of them after the same time.
                    let rest = begun.elapsed().subsec_nanos() % 8_000;
                    tokio::time::sleep(Duration::from_micros(rest.into())).await;
                }
                answer => return answer.map_err(|(error, _)| error),
            }
        }
    }

    /// With an error comes whether the same statement may succeed at once.
    async fn ask_once(
        &self,
        statement: &str,
        params: &[Param<'_>],
        patience: Duration,
    ) -> Result<Vec<Row>, (StoreError, bool)> {
        let asked = Instant::now();
        let query = self.client.query_typed(statement, params);
        tokio::pin!(query);
        loop {
            // Statements wait for each other: as long as any is answered, this one is only late.
            let silent_from = self.answered().max(asked);
            let wait = (silent_from + patience).saturating_duration_since(Instant::now());
            match tokio::time::timeout(wait, &mut query).await {
                Ok(answer) => {
                    *locked(&self.answered) = Instant::now();
                    return answer.map_err(|error| {
                        if trouble::is_fatal(&error) {
                            self.cut();
                        }
                        (trouble::of_statement(&error), trouble::is_collision(&error))
                    });
                }
                Err(_) if self.answered() > silent_from => {}
                Err(_) => {
                    self.cut();
                    let patience = Span(patience);
                    let why = format!("it said nothing for {patience}; the connection is closed");
                    return Err((StoreError::Unavailable { why }, false));
                }
            }
        }
    }

    /// Several statements at once that need no answer.
    pub(crate) async fn batch(&self, statements: &str) -> Result<(), tokio_postgres::Error> {
        self.client.batch_execute(statements).await
    }

    fn answered(&self) -> Instant {
        *locked(&self.answered)
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        self.0.abort();
    }
}
