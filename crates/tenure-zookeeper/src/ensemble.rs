//! Connections to ZooKeeper: one per Tenure session, and a shared one for everything else.

use core::{fmt, future::Future, pin::Pin, time::Duration};
use std::{collections::BTreeMap, sync::Arc};

use futures_util::future::join_all;
use parking_lot::Mutex;
use tenure_core::{
    SessionId, Span,
    backend::{Hints, StoreError},
};
use tenure_tls::dns;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use zookeeper_client::{Client, Error, SessionInfo, StateWatcher};

use crate::{
    forwarder::Forwarder,
    handshake::{HandshakeError, is_standalone},
};

/// Delay before retrying an operation whose connection broke. The client library reconnects by
/// itself in the meantime.
const RETRY_DELAY: Duration = Duration::from_millis(20);
/// `EPHEMERALONLOCALSESSION`, for which the client library has no name.
const EPHEMERAL_ON_LOCAL_SESSION: i32 = -120;
/// A name that takes longer to resolve must not delay the connection to the other servers.
const LOOKUP_TIMEOUT: Duration = dns::SLOW_LOOKUP.saturating_add(Duration::from_millis(50));

/// Lists each server, followed by all addresses of its name but the first.
///
/// A connection attempt to a name has one timeout for all addresses, so it never gets past a first
/// address that drops packets. The name stays in the list, because its addresses may change during
/// a session. But the client library does its own lookups, so a name whose lookups are slow or fail
/// is replaced by its last addresses.
pub(crate) async fn with_alternate_addresses(servers: &[String]) -> Vec<String> {
    let lookups = servers.iter().map(|server| async move {
        let Ok(Ok(addresses)) = timeout(LOOKUP_TIMEOUT, dns::resolve(server)).await else {
            return vec![server.clone()];
        };
        let mut addresses: Vec<_> = addresses.iter().map(ToString::to_string).collect();
        if !dns::is_degraded(server) {
            addresses[0].clone_from(server);
        }
        addresses
    });
    let lists: Vec<Vec<String>> = join_all(lookups).await;
    lists.concat()
}

/// How to reach the servers.
#[derive(Clone)]
pub(crate) struct Connector {
    /// In the order in which this process tries them.
    pub(crate) servers: Vec<String>,
    pub(crate) login: Option<String>,
    /// The server was standalone when this process first connected.
    pub(crate) was_standalone: bool,
}

impl fmt::Debug for Connector {
    /// Omits the password, because this is part of an elector's `Debug` output.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connector").field("servers", &self.servers).finish_non_exhaustive()
    }
}

type Sessions = BTreeMap<SessionId, OpenSession>;

/// The ZooKeeper session that backs a Tenure session.
#[derive(Debug)]
struct OpenSession {
    client: Client,
    /// When a renewal was last requested.
    last_renewal_at: Instant,
    /// The server is known to be standalone, so a renewal need not wait for a follower's report. False
    /// until that has been checked, and again during each recheck.
    standalone: bool,
}

/// The ZooKeeper ensemble and this process's sessions on it.
#[derive(Debug)]
pub(crate) struct Ensemble {
    connector: Connector,
    /// Timeout for one operation, including retries.
    operation_timeout: Duration,
    /// Maximum time for a follower to report a session's activity to the leader.
    report_delay: Duration,
    sessions: Arc<Mutex<Sessions>>,
    /// The connection for requests that belong to no Tenure session.
    shared_client: tokio::sync::Mutex<Option<Client>>,
    shared_session_timeout: Duration,
    pub(crate) hints: Arc<Mutex<Hints>>,
}

impl Connector {
    fn options(&self, session_timeout: Duration) -> zookeeper_client::Connector {
        let options = Client::connector()
            .with_session_timeout(session_timeout)
            .with_connection_timeout(connection_timeout(session_timeout));
        match &self.login {
            Some(login) => options.with_auth("digest", login.as_bytes()),
            None => options,
        }
    }

    /// Opens a session that holds no lease, or resumes one in order to close it.
    async fn connect(
        &self,
        session_timeout: Duration,
        existing: Option<SessionInfo>,
    ) -> Result<Client, Error> {
        let mut options = self.options(session_timeout);
        if let Some(session) = existing {
            options = options.with_session(session);
        }
        connect_to(options, with_alternate_addresses(&self.servers).await.join(",")).await
    }

    /// Opens a session that lasts at least `ttl` after each request, also after a reconnect.
    async fn connect_for_lease(&self, ttl: Duration) -> Result<Client, StoreError> {
        let servers = with_alternate_addresses(&self.servers).await;
        let forwarder = Forwarder::start(servers, ttl, connection_timeout(ttl)).await;
        let forwarder = forwarder.map_err(|error| StoreError::Unavailable {
            why: format!("cannot listen on 127.0.0.1 for the session's connections: {error}"),
        })?;
        // Try each server once, so that the caller sees the cause instead of its own timeout.
        let options = self.options(ttl).with_fail_eagerly();
        let client =
            connect_to(options, forwarder.connect_string()).await.map_err(|error| {
                match (&error, forwarder.last_error()) {
                    (_, Some(cause @ HandshakeError::SessionTooShort { .. })) => {
                        StoreError::Refused { why: cause.to_string() }
                    }
                    (Error::NoHosts | Error::Timeout, Some(cause)) => {
                        StoreError::Unavailable { why: cause.to_string() }
                    }
                    _ => to_store_error(&error, None),
                }
            })?;
        forwarder.attach(&client);
        Ok(client)
    }

    /// Whether the server is still standalone. It may have been restarted as part of an ensemble,
    /// so assume an ensemble unless the server reports that it is standalone.
    async fn is_still_standalone(&self, probe_timeout: Duration) -> bool {
        let probe = async {
            let mut standalone = false;
            for server in &self.servers {
                match is_standalone(server).await {
                    Some(true) => standalone = true,
                    Some(false) => return false,
                    None => {}
                }
            }
            standalone
        };
        self.was_standalone && timeout(probe_timeout, probe).await.unwrap_or(false)
    }
}

/// Closes a session, retrying without a deadline.
///
/// The library closes a session when its last handle is dropped. If the connection breaks at that
/// point, it reconnects without resending the close and keeps the session alive forever. So a
/// session that does not close in time is resumed on a new connection and closed there.
async fn close(connector: Connector, mut client: Client) {
    let session = client.session().clone();
    let session_timeout = client.session_timeout();
    loop {
        let mut state_watcher = client.state_watcher();
        drop(client);
        let closed = async { while !state_watcher.changed().await.is_terminated() {} };
        if timeout(session_timeout / 4, closed).await.is_ok() {
            return;
        }
        client = loop {
            match connector.connect(session_timeout, Some(session.clone())).await {
                Ok(client) => break client,
                Err(Error::SessionExpired) => return,
                Err(error) => tracing::debug!(%error, "a session cannot be closed yet"),
            }
            sleep(RETRY_DELAY).await;
        };
    }
}

type ConnectFuture = Pin<Box<dyn Future<Output = Result<Client, Error>> + Send>>;

/// The return type is explicit because the compiler cannot infer that the future is `Send`.
fn connect_to(options: zookeeper_client::Connector, servers: String) -> ConnectFuture {
    Box::pin(async move { options.connect(&servers).await })
}

/// A quarter leaves time for two more servers before the session is lost.
fn connection_timeout(session_timeout: Duration) -> Duration {
    session_timeout / 4
}

/// Whether this client's session has ended, so that a retry needs a new client.
fn is_session_over(error: &Error) -> bool {
    matches!(error, Error::SessionExpired | Error::SessionMoved | Error::ClientClosed)
}

/// Converts the error of a request. `session` is `None` for the shared connection, which is
/// replaced when its session ends.
pub(crate) fn to_store_error(error: &Error, session: Option<SessionId>) -> StoreError {
    match (error, session) {
        (_, Some(session)) if is_session_over(error) => StoreError::NoSession { session },
        // A digest login never fails: a wrong password only makes it another user.
        (Error::AuthFailed, _) => StoreError::Refused {
            why: String::from(
                "it requires another kind of login (sessionRequireClientSASLAuth or \
                 enforce.auth.schemes); Tenure does not support SASL, only digest with user:password@ \
                 in the URL",
            ),
        },
        (Error::UnexpectedErrorCode(EPHEMERAL_ON_LOCAL_SESSION), _) => StoreError::Refused {
            why: String::from(
                "its local sessions cannot create ephemeral nodes; set \
                 localSessionsUpgradingEnabled=true on every server",
            ),
        },
        (Error::NoAuth, _) => StoreError::Refused {
            why: String::from(
                "this user has no access there; check the user and the password in the URL, and \
                 the ACLs of the nodes (getAcl in zkCli)",
            ),
        },
        (Error::QuotaExceeded, _) => StoreError::Refused {
            why: String::from("the quota of the nodes is exceeded (listquota in zkCli)"),
        },
        (Error::Unimplemented | Error::UnmarshalError { .. }, _) => {
            StoreError::Refused { why: format!("{error}; it needs ZooKeeper 3.5 or later") }
        }
        _ => StoreError::Unavailable { why: error.to_string() },
    }
}

impl Ensemble {
    pub(crate) fn new(
        connector: Connector,
        operation_timeout: Duration,
        report_delay: Duration,
        shared_session_timeout: Duration,
    ) -> Self {
        Self {
            connector,
            operation_timeout,
            report_delay,
            sessions: Arc::default(),
            shared_client: tokio::sync::Mutex::new(None),
            shared_session_timeout,
            hints: Arc::default(),
        }
    }

    pub(crate) fn has_login(&self) -> bool {
        self.connector.login.is_some()
    }

    /// Opens a connection for a session, unless there is one.
    pub(crate) async fn open(
        &self,
        session: SessionId,
        ttl: Duration,
    ) -> Result<Client, StoreError> {
        if let Ok(client) = self.client(session) {
            return Ok(client);
        }
        let client = self.connector.connect_for_lease(ttl).await?;
        let entry = OpenSession {
            client: client.clone(),
            last_renewal_at: Instant::now(),
            standalone: false,
        };
        self.sessions.lock().insert(session, entry);
        tokio::spawn(self.monitor_session(session, client.state_watcher(), ttl));
        Ok(client)
    }

    /// Notifies the store adapter (with a hint) when the session ends, and closes the session once
    /// renewals stop. The library would otherwise keep the session alive for the life of the
    /// process, which would hold a lost election forever. Also rechecks on each reconnect whether
    /// the server is standalone.
    fn monitor_session(
        &self,
        session: SessionId,
        mut state_watcher: StateWatcher,
        ttl: Duration,
    ) -> impl Future<Output = ()> + use<> {
        let sessions = Arc::clone(&self.sessions);
        let hints = Arc::clone(&self.hints);
        let connector = self.connector.clone();
        async move {
            let set_standalone = |standalone| {
                if let Some(entry) = sessions.lock().get_mut(&session) {
                    entry.standalone = standalone;
                }
            };
            set_standalone(connector.is_still_standalone(ttl / 4).await);
            loop {
                let last_renewal_at =
                    sessions.lock().get(&session).map(|entry| entry.last_renewal_at);
                // We closed the session ourselves, so no hint is needed.
                let Some(last_renewal_at) = last_renewal_at else { return };
                match timeout_at(last_renewal_at + ttl, state_watcher.changed()).await {
                    Ok(state) if state.is_terminated() => break,
                    // The connection broke or was re-established.
                    Ok(_) => {
                        set_standalone(false);
                        set_standalone(connector.is_still_standalone(ttl / 4).await);
                    }
                    Err(_) => {
                        let is_expired =
                            |entry: &OpenSession| entry.last_renewal_at + ttl <= Instant::now();
                        if sessions.lock().get(&session).is_some_and(is_expired) {
                            break;
                        }
                    }
                }
            }
            let entry = sessions.lock().remove(&session);
            hints.lock().session_ended(session);
            if let Some(OpenSession { client, .. }) = entry {
                close(connector, client).await;
            }
        }
    }

    /// The connection of a session that is open.
    pub(crate) fn client(&self, session: SessionId) -> Result<Client, StoreError> {
        let sessions = self.sessions.lock();
        let entry = sessions.get(&session).filter(|entry| is_alive(&entry.client));
        entry.map(|entry| entry.client.clone()).ok_or(StoreError::NoSession { session })
    }

    /// Like [`Self::client`], but also records that a renewal was requested.
    pub(crate) fn client_for_renewal(&self, session: SessionId) -> Result<Client, StoreError> {
        if let Some(entry) = self.sessions.lock().get_mut(&session) {
            entry.last_renewal_at = Instant::now();
        }
        self.client(session)
    }

    /// Maximum time for this session's server to report its activity to the leader.
    pub(crate) fn report_delay(&self, session: SessionId) -> Duration {
        let standalone = self.sessions.lock().get(&session).is_some_and(|entry| entry.standalone);
        if standalone { Duration::ZERO } else { self.report_delay }
    }

    /// Closes the session and waits for ZooKeeper to confirm. Keeps trying in the background after
    /// a timeout, because the nodes of an abandoned session block all other candidates.
    pub(crate) async fn close(&self, session: SessionId) -> Result<(), StoreError> {
        let Some(entry) = self.sessions.lock().remove(&session) else { return Ok(()) };
        let closed = tokio::spawn(close(self.connector.clone(), entry.client));
        match timeout(self.operation_timeout, closed).await {
            Ok(Ok(())) => Ok(()),
            _ => Err(StoreError::Unavailable {
                why: String::from("it did not confirm that the session was closed"),
            }),
        }
    }

    /// Closes the session if `error` says that it has ended, because it may still be alive in
    /// ZooKeeper. A frozen server that resumes may treat an older connection as the session's owner
    /// and reject requests on the current one ("session moved"), which still keeps the session
    /// alive. Its nodes would then block all other candidates.
    pub(crate) fn close_if_expired(&self, error: StoreError) -> StoreError {
        if let StoreError::NoSession { session } = error
            && let Some(entry) = self.sessions.lock().remove(&session)
        {
            tokio::spawn(close(self.connector.clone(), entry.client));
        }
        error
    }

    /// Returns the shared connection, reconnecting if its session has ended.
    pub(crate) async fn shared_client(&self) -> Result<Client, StoreError> {
        let mut cached_client = self.shared_client.lock().await;
        if let Some(client) = cached_client.as_ref().filter(|client| is_alive(client)) {
            return Ok(client.clone());
        }
        let client = self
            .connector
            .connect(self.shared_session_timeout, None)
            .await
            .map_err(|error| to_store_error(&error, None))?;
        *cached_client = Some(client.clone());
        Ok(client)
    }

    /// Starts the retry budget for one operation.
    pub(crate) fn retry_budget(&self, session: Option<SessionId>) -> RetryBudget {
        RetryBudget {
            session,
            operation_timeout: self.operation_timeout,
            deadline: Instant::now() + self.operation_timeout,
        }
    }
}

/// Retries an operation after connection errors until its deadline. Every operation in this crate
/// is safe to retry. This is a macro because the future of an async closure that borrows anything
/// is not `Send`.
macro_rules! with_retries {
    ($ensemble:expr, $session:expr, $work:expr) => {{
        let mut budget = $ensemble.retry_budget($session);
        loop {
            match budget.run_attempt($work).await {
                Ok(done) => break Ok(done),
                Err(error) => {
                    if let Err(error) = budget.wait_before_retry(error).await {
                        break Err($ensemble.close_if_expired(error));
                    }
                }
            }
        }
    }};
}
pub(crate) use with_retries;

/// The deadline of one operation, including retries.
pub(crate) struct RetryBudget {
    session: Option<SessionId>,
    operation_timeout: Duration,
    deadline: Instant,
}

impl RetryBudget {
    /// Runs one attempt within the deadline.
    pub(crate) async fn run_attempt<T>(
        &mut self,
        attempt: impl Future<Output = Result<T, Error>> + Send,
    ) -> Result<T, StoreError> {
        match timeout_at(self.deadline, attempt).await {
            Ok(result) => result.map_err(|error| {
                if is_session_over(&error) {
                    // No retry on this client can succeed.
                    self.deadline = Instant::now();
                }
                to_store_error(&error, self.session)
            }),
            Err(_) => {
                let reason = format!("no response within {}", Span(self.operation_timeout));
                Err(StoreError::Unavailable { why: reason })
            }
        }
    }

    /// Sleeps before the next attempt, or returns the error if there will be none.
    pub(crate) async fn wait_before_retry(&self, error: StoreError) -> Result<(), StoreError> {
        match error {
            StoreError::Unavailable { .. } if Instant::now() + RETRY_DELAY < self.deadline => {
                sleep(RETRY_DELAY).await;
                Ok(())
            }
            error => Err(error),
        }
    }
}

fn is_alive(client: &Client) -> bool {
    !client.state().is_terminated()
}
