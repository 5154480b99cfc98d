//! Establishes, validates and drives one connection.

mod exchange;
mod hang;
mod transaction;

use std::{
    collections::BTreeMap,
    future::poll_fn,
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicBool, AtomicI32, AtomicUsize, Ordering},
    },
    task::Poll,
    time::{Duration, Instant},
};

use futures_util::{StreamExt, stream::FuturesUnordered};
use parking_lot::Mutex;
use tenure_core::{
    ElectionName, Span,
    backend::{ConnectError, Hints, StoreError},
};
use tenure_tls::{TlsClient, dns};
use tokio::{
    io::{AsyncRead, AsyncWrite},
    runtime::Handle,
    sync::Notify,
    time::timeout,
};
use tokio_postgres::{
    AsyncMessage, Client, Config, Connection, NoTls,
    config::SslMode,
    types::{ToSql, Type},
};

pub(crate) use self::{exchange::Closer, transaction::ServerTimeouts};
use self::{
    exchange::in_transaction,
    transaction::{Usage, query_unprepared},
};
use crate::{
    address::{ConnectionSettings, Endpoint, is_balanced},
    error::{self, DialError, QueryError},
    row::{Row, RowError},
    sql::Statements,
    timeouts::Timeouts,
    tls,
};

/// The oldest `server_version_num` that supports our statements.
const MIN_SERVER_VERSION: i32 = 120_000;

/// Maximum additional parallel attempts to connect to an unresponsive server.
const MAX_EXTRA_ATTEMPTS: usize = 3;

/// Whether `NOTIFY` works, as probed at connection time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum NotifySupport {
    Working,
    NotDelivered,
    Disabled,
    /// Not probed until a candidate has to wait.
    Deferred,
    /// The probe could not be sent, usually because the server is full.
    Unknown,
}

pub(crate) type SqlParam<'a> = (&'a (dyn ToSql + Sync), Type);

/// Opens connections.
#[derive(Debug)]
pub(crate) struct Dialer {
    pub(crate) settings: ConnectionSettings,
    /// Index of the endpoint that last accepted a connection.
    pub(crate) last_endpoint: AtomicUsize,
    pub(crate) tls: Option<TlsClient>,
    pub(crate) sql: Arc<Statements>,
    pub(crate) hints: Arc<Subscribers>,
    /// The payload of the test notification. It is not a valid election name, so it cannot be
    /// mistaken for a change.
    pub(crate) probe_payload: String,
    pub(crate) label: String,
    /// Connect timeout.
    pub(crate) timeout: Duration,
    pub(crate) timeouts: Timeouts,
    /// The store is only observed, and never used to campaign.
    pub(crate) read_only: bool,
    /// Drives the connections, whichever thread asks for one.
    pub(crate) runtime: Handle,
    /// Several electors use the connections.
    pub(crate) is_shared: bool,
    /// The result of the last probe. `None` means that the next request must probe first.
    pub(crate) notify_support: Mutex<Option<NotifySupport>>,
    /// The pooler has rejected `BEGIN`, so statements must do without a `statement_timeout`.
    pub(crate) is_statement_pool: AtomicBool,
    /// When a statement first missed a table or the lineage row, since the last repair.
    pub(crate) damaged_at: Mutex<Option<Instant>>,
    /// Whether the other of the schemas `public` and `tenure` had tables at the first connection.
    pub(crate) had_other_schema: OnceLock<bool>,
}

/// The pending change notifications of each elector that uses a connection.
#[derive(Debug, Default)]
pub(crate) struct Subscribers(Mutex<Vec<Weak<Mutex<Hints>>>>);

impl Subscribers {
    pub(crate) fn subscribe(&self) -> Arc<Mutex<Hints>> {
        let hints = Arc::default();
        let mut subscribers = self.0.lock();
        subscribers.retain(|hints| hints.strong_count() > 0);
        subscribers.push(Arc::downgrade(&hints));
        hints
    }

    pub(crate) fn notify(&self, update: impl Fn(&mut Hints)) {
        self.0.lock().iter().filter_map(Weak::upgrade).for_each(|hints| update(&mut hints.lock()));
    }
}

/// What a connection shares with the task that drives it.
#[derive(Debug, Default)]
pub(crate) struct ServerProcess {
    /// The process that ran the first statement. Behind a pooler, others may run the next ones.
    pub(crate) pid: AtomicI32,
    /// Signalled when the test notification arrives on this connection.
    pub(crate) probe_received: Notify,
}

/// The server's durability settings, and how it is reached.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ServerInfo {
    pub(crate) fsync: bool,
    pub(crate) full_page_writes: bool,
    pub(crate) has_synchronous_standbys: bool,
    /// Also true in a session pool, which the probe cannot tell from a direct connection.
    pub(crate) is_pooled: bool,
}

/// The task that drives a connection. Dropping it closes the connection.
#[derive(Debug)]
struct ConnectionTask(Arc<Closer>);

#[derive(Debug)]
pub(crate) struct PgConnection {
    client: Client,
    driver: ConnectionTask,
    last_response_at: Mutex<Instant>,
    /// Keeps the requests of one transaction together.
    send_lock: Mutex<()>,
    /// Held from a request to the end of its response, unless the connection is direct.
    turn: tokio::sync::Mutex<()>,
    /// How long the server waits for `COMMIT`. `None` in a statement pool.
    commit_timeout: Option<Duration>,
    /// The server supports `client_connection_check_interval`.
    can_check_client: bool,
    /// The server has refused to report its timeline, as Aurora does.
    hides_timeline: AtomicBool,
    pub(crate) server: ServerInfo,
    pub(crate) process: Arc<ServerProcess>,
    /// There is no pooler, so transactions may be pipelined.
    pub(crate) is_direct: AtomicBool,
    frequent_statements: Mutex<BTreeMap<String, Usage>>,
}

/// The endpoint's `HOST:PORT`, unless it needs no lookup.
fn name_to_resolve(endpoint: &Endpoint) -> Option<String> {
    let host =
        endpoint.host.as_ref().filter(|_| endpoint.address.is_none() && !endpoint.is_socket());
    host.map(|host| dns::join_host_port(host, endpoint.port))
}

impl Dialer {
    /// Waits for the first lookup, if every endpoint needs one.
    pub(crate) async fn prefetch(&self) -> Result<(), ConnectError> {
        let names: Option<Vec<_>> = self.settings.endpoints.iter().map(name_to_resolve).collect();
        let resolved = dns::prefetch(names.unwrap_or_default(), self.timeout).await;
        resolved.map_err(|why| ConnectError::Unavailable { store: self.label.clone(), why })
    }

    /// Connects within the timeout to a server that can hold elections.
    pub(crate) async fn dial(&self) -> Result<PgConnection, ConnectError> {
        let unavailable = |why| ConnectError::Unavailable { store: self.label.clone(), why };
        let timed_out = || {
            unavailable(format!(
                "no connection within {}; check the host and port",
                Span(self.timeout)
            ))
        };
        // A pooler has a pool for each user.
        let server = format!("{} {}", self.settings.user(), self.label);
        let _turn =
            timeout(self.timeout, hang::wait_for_turn(&server)).await.map_err(|_| timed_out())?;
        // Counts the attempts that have logged in and wait for their first response. A timeout while there is
        // one is recorded as a hang.
        let logins = &AtomicUsize::new(0);
        // A statement pool rejects the `BEGIN` of our first query. Then connect again, without transactions.
        let connect = async {
            match self.connect(logins).await {
                Err(DialError::Failed(error)) if error::is_statement_pool(&error) => {
                    self.is_statement_pool.store(true, Ordering::Relaxed);
                    self.connect(logins).await
                }
                result => result,
            }
        };
        let result = timeout(self.timeout, connect).await;
        hang::record(&server, result.is_err() && logins.load(Ordering::Relaxed) > 0);
        result.map_err(|_| timed_out())?.map_err(|error| match error {
            DialError::Failed(error) => error,
            DialError::Standby => unavailable(String::from(error::STANDBY_HINT)),
        })
    }

    /// Connects to the first server that can grant leases. If no server responds, the first server
    /// is retried in parallel, because the kernel retransmits a lost packet only after a second.
    ///
    /// An attempt that has logged in is not repeated. It may be in PgBouncer's queue, where a
    /// connection counts towards `max_client_conn` even after we have closed it.
    async fn connect(&self, logins: &AtomicUsize) -> Result<PgConnection, DialError> {
        let endpoints = &self.settings.endpoints;
        let first_index = if is_balanced(&self.settings.config) {
            std::process::id().try_into().unwrap_or(0)
        } else {
            self.last_endpoint.load(Ordering::Relaxed)
        };
        let attempt = |offset: usize| async move {
            let index = (first_index + offset) % endpoints.len();
            let connection = self.connect_to_host(&endpoints[index], logins).await?;
            self.last_endpoint.store(index, Ordering::Relaxed);
            Ok(connection)
        };
        let may_repeat = |pending| {
            pending < endpoints.len() + MAX_EXTRA_ATTEMPTS && logins.load(Ordering::Relaxed) == 0
        };
        self.race(endpoints.len(), may_repeat, attempt).await
    }

    /// Connects to one host, at whichever of its addresses can grant leases.
    async fn connect_to_host(
        &self,
        endpoint: &Endpoint,
        logins: &AtomicUsize,
    ) -> Result<PgConnection, DialError> {
        let mut resolved_endpoints = Vec::new();
        if let Some(name) = name_to_resolve(endpoint) {
            let addresses =
                dns::resolve(&name).await.map_err(|error| ConnectError::Unavailable {
                    store: self.label.clone(),
                    why: format!("{name}: {error}"),
                })?;
            resolved_endpoints.extend(
                addresses
                    .iter()
                    .map(|address| Endpoint { address: Some(address.ip()), ..endpoint.clone() }),
            );
        }
        if resolved_endpoints.is_empty() {
            return self.connect_to(endpoint, logins).await;
        }
        let attempt = |index: usize| self.connect_to(&resolved_endpoints[index], logins);
        self.race(resolved_endpoints.len(), |_| false, attempt).await
    }

    /// Starts attempts `0..count` in order, each when an earlier attempt fails or after
    /// `attempt_delay`, then repeats attempt 0 while `may_repeat` accepts the number of pending
    /// attempts. The first success wins.
    async fn race<F>(
        &self,
        count: usize,
        may_repeat: impl Fn(usize) -> bool,
        attempt: impl Fn(usize) -> F,
    ) -> Result<PgConnection, DialError>
    where
        F: Future<Output = Result<PgConnection, DialError>>,
    {
        let mut untried_indices = 0..count;
        let mut pending_attempts: FuturesUnordered<_> =
            untried_indices.next().map(&attempt).into_iter().collect();
        let mut failures = Vec::new();
        while !pending_attempts.is_empty() {
            tokio::select! {
                Some(result) = pending_attempts.next() => match result {
                    Ok(connection) => return Ok(connection),
                    Err(error) => {
                        failures.push(error);
                        pending_attempts.extend(untried_indices.next().map(&attempt));
                    }
                },
                () = tokio::time::sleep(self.timeouts.attempt_delay) => {
                    let repeat = may_repeat(pending_attempts.len()).then_some(0);
                    pending_attempts.extend(untried_indices.next().or(repeat).map(&attempt));
                }
            }
        }
        let failure = failures.into_iter().min_by_key(DialError::rank);
        Err(failure.unwrap_or_else(|| self.unusable_error(String::from("no host")).into()))
    }

    /// Connects to one server, trying each TLS mode that `sslmode` allows in order. `logins`
    /// counts the attempts that have logged in and wait for their first response.
    async fn connect_to(
        &self,
        endpoint: &Endpoint,
        logins: &AtomicUsize,
    ) -> Result<PgConnection, DialError> {
        let mut configs = self.settings.configs(endpoint).into_iter().peekable();
        let process = Arc::default();
        let mut first_failure = None;
        loop {
            let Some(config) = configs.next() else {
                return Err(self.unusable_error(String::from("no sslmode is left to try")).into());
            };
            match self.open(&config, &process).await {
                Ok((client, driver)) => {
                    logins.fetch_add(1, Ordering::Relaxed);
                    let result = self.initialize(client, driver, process).await;
                    logins.fetch_sub(1, Ordering::Relaxed);
                    return result;
                }
                Err(error) if configs.peek().is_some() && error::is_encryption_mismatch(&error) => {
                    first_failure =
                        Some((config.get_ssl_mode(), error::format_with_causes(&error)));
                }
                Err(error) if error::format_with_causes(&error).contains("password missing") => {
                    let passfile_error =
                        self.settings.stored_password(endpoint).err().unwrap_or_default();
                    return Err(self.unusable_error(format!(
                        "it requires a password, but neither the URL nor PGPASSWORD has one, and {passfile_error}"
                    )).into());
                }
                Err(error) => {
                    let mut failure = error::connect_error(&error, self.label.clone());
                    if let ConnectError::Unusable { why, .. } = &mut failure
                        && (error.code().is_none() || error::is_encryption_mismatch(&error))
                    {
                        let names = ["sslmode", "sslrootcert", "sslcert", "channel_binding"];
                        *why += &self.settings.variable_notes(&names);
                        if let Some((mode, cause)) = first_failure
                            && cause != error::format_with_causes(&error)
                        {
                            let with = if mode == SslMode::Disable { "without" } else { "with" };
                            *why +=
                                &format!("; the first attempt, {with} TLS, failed too: {cause}");
                        }
                    }
                    return Err(failure.into());
                }
            }
        }
    }

    async fn open(
        &self,
        config: &Config,
        process: &Arc<ServerProcess>,
    ) -> Result<(Client, ConnectionTask), tokio_postgres::Error> {
        match &self.tls {
            Some(tls) if config.get_ssl_mode() != SslMode::Disable => {
                let connector = tls::connector(tls, &self.settings).await;
                let (client, connection) = config.connect(connector).await?;
                Ok((client, self.drive(connection, process)))
            }
            _ => {
                let (client, connection) = config.connect(NoTls).await?;
                Ok((client, self.drive(connection, process)))
            }
        }
    }

    /// Verifies that the server can grant leases.
    async fn initialize(
        &self,
        client: Client,
        driver: ConnectionTask,
        process: Arc<ServerProcess>,
    ) -> Result<PgConnection, DialError> {
        let to_connect_error = |error| error::connect_error(&error, self.label.clone());
        let has_transactions = !self.is_statement_pool.load(Ordering::Relaxed);
        let query = Box::pin(query_unprepared(&client, &self.sql.server_info, &[]));
        // The transaction only serves to expose a statement pool.
        let rows = in_transaction(&client, "", has_transactions.then_some("BEGIN"), query).await;
        let row = rows.result.map_err(to_connect_error)?.pop();
        let row = Row::new(row.ok_or_else(|| RowError::close(&driver.0, "no row"))?, &driver.0);
        let server = self.check_server(&row)?;
        process.pid.store(row.get("pid")?, Ordering::Relaxed);
        let connection = PgConnection {
            hides_timeline: AtomicBool::new(false),
            client,
            driver,
            last_response_at: Mutex::new(Instant::now()),
            send_lock: Mutex::default(),
            turn: tokio::sync::Mutex::default(),
            commit_timeout: has_transactions.then_some(self.timeout),
            can_check_client: row.get("can_check_client")?,
            server,
            process,
            is_direct: AtomicBool::new(false),
            frequent_statements: Mutex::default(),
        };
        if row.get("may_subscribe")? {
            self.refuse_subscriber(
                connection.query_optional(&self.sql.subscription, self.timeout).await,
            )?;
        }
        Ok(connection)
    }

    /// A logical subscriber counts as a standby: its rows are a copy, and a write of ours would
    /// conflict with the next one that arrives, and stop the application's replication. A role
    /// that may not read `pg_subscription` cannot tell.
    pub(crate) fn refuse_subscriber(
        &self,
        subscriptions: Result<Vec<Row>, QueryError>,
    ) -> Result<(), ConnectError> {
        let rows = error::ignore_denial(subscriptions);
        let Some(row) = rows.map_err(|error| self.to_connect_error(error))?.pop() else {
            return Ok(());
        };
        let why = format!(
            "this database is a standby: the subscription {} copies {} from another one. Use the \
             publisher's URL until that subscription is disabled or dropped",
            row.get::<&str>("subname")?,
            self.sql.leases_table
        );
        Err(ConnectError::Unavailable { store: self.label.clone(), why })
    }

    /// Ends [`NotifySupport::Deferred`], because a candidate now has to wait. Marking all elections as
    /// changed makes the elector send another request, and the client probes and listens before that one.
    pub(crate) fn start_listening(&self) {
        if self.notify_support.lock().take_if(|it| *it == NotifySupport::Deferred).is_some() {
            self.hints.notify(Hints::mark_all_changed);
        }
    }

    /// Notes that a table or the lineage row is missing, so that the heartbeat repairs it.
    pub(crate) fn report_damage(&self) {
        self.damaged_at.lock().get_or_insert_with(Instant::now);
    }

    /// Converts the error of a query made while connecting.
    pub(crate) fn to_connect_error(&self, error: QueryError) -> ConnectError {
        match error.into_retryable() {
            StoreError::Unavailable { why } => {
                ConnectError::Unavailable { store: self.label.clone(), why }
            }
            error => self.unusable_error(error.to_string()),
        }
    }

    pub(crate) fn unusable_error(&self, why: String) -> ConnectError {
        ConnectError::Unusable { store: self.label.clone(), why }
    }

    fn check_server(&self, row: &Row) -> Result<ServerInfo, DialError> {
        let version: i32 = row.get("version")?;
        if version < MIN_SERVER_VERSION {
            return Err(self
                .unusable_error(format!(
                    "it is version {}, and at least {} is needed",
                    version / 10_000,
                    MIN_SERVER_VERSION / 10_000
                ))
                .into());
        }
        // During a switchover every server is a standby or read-only for a while. Readers leave such a
        // server too, and report the leader as unknown once they have had no primary for a lease.
        if row.get("is_standby")? {
            return Err(DialError::Standby);
        }
        if row.get::<bool>("read_only")? && !self.read_only {
            let why = format!(
                "this user is read-only (default_transaction_read_only), so it cannot hold leases{}",
                self.settings.variable_notes(&["options"])
            );
            return Err(self.unusable_error(why).into());
        }
        Ok(ServerInfo {
            fsync: row.get("fsync")?,
            full_page_writes: row.get("full_pages")?,
            has_synchronous_standbys: row.get("synchronous")?,
            is_pooled: row.get("pooled")?,
        })
    }

    /// Spawns a task that handles server messages until the connection ends.
    fn drive<S, T>(
        &self,
        mut connection: Connection<S, T>,
        process: &Arc<ServerProcess>,
    ) -> ConnectionTask
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
        T: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let hints = Arc::clone(&self.hints);
        let process = Arc::clone(process);
        let probe_payload = self.probe_payload.clone();
        let channel = self.sql.channel.clone();
        let is_shared = self.is_shared;
        let is_closed = Arc::new(Mutex::new(false));
        let must_stop = Arc::clone(&is_closed);
        let drive = async move {
            loop {
                let message = poll_fn(|cx| {
                    let must_stop = must_stop.lock();
                    if *must_stop { Poll::Ready(None) } else { connection.poll_message(cx) }
                });
                match message.await {
                    Some(Ok(AsyncMessage::Notification(notification))) => {
                        let is_own =
                            notification.process_id() == process.pid.load(Ordering::Relaxed);
                        // Electors that share the connection must hear of each other's changes.
                        if notification.channel() != channel || (is_own && !is_shared) {
                            continue;
                        }
                        match ElectionName::new(notification.payload()) {
                            Ok(election) => hints.notify(|hints| hints.changed(election.clone())),
                            Err(_) if !is_own && notification.payload() == probe_payload => {
                                process.probe_received.notify_waiters();
                            }
                            // Another process's probe, or a notification that is not Tenure's.
                            Err(_) => {}
                        }
                    }
                    // A commit whose wait for a synchronous standby is cancelled reports success
                    // after this warning, which has no SQLSTATE. That response must not count.
                    Some(Ok(AsyncMessage::Notice(notice)))
                        if notice.routine() == Some("SyncRepWaitForLSN") =>
                    {
                        break;
                    }
                    Some(Ok(message)) => tracing::debug!(?message, "message from the server"),
                    Some(Err(error)) => {
                        tracing::debug!(
                            error = error::format_with_causes(&error),
                            "connection lost"
                        );
                        break;
                    }
                    None => break,
                }
            }
            // Notifications may have been lost with the connection.
            hints.notify(Hints::mark_all_changed);
        };
        let driver = tokio::spawn(drive).abort_handle();
        let (hints, store) = (Arc::clone(&self.hints), self.label.clone());
        ConnectionTask(Arc::new(Closer { is_closed, driver, hints, store }))
    }
}

impl PgConnection {
    pub(crate) fn is_open(&self) -> bool {
        !*self.driver.0.is_closed.lock() && !self.client.is_closed()
    }

    /// Closes the connection, abandoning all in-flight statements.
    pub(crate) fn close(&self) {
        self.driver.0.close();
    }

    pub(crate) fn last_response_at(&self) -> Instant {
        *self.last_response_at.lock()
    }
}

impl Drop for ConnectionTask {
    fn drop(&mut self) {
        self.0.driver.abort();
    }
}
