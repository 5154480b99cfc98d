//! Password logins, and the auth token that they yield.
//!
//! etcd hashes the password with bcrypt for every login, and does so even if the client has given
//! up. Retries would therefore slow a slow etcd down further. So each member has at most one login
//! in flight, which all calls share and which outlives their timeouts.
//!
//! While etcd's authentication is off, a login succeeds without a token, as in etcd's own client. So an
//! operator can give every process its password first, and enable authentication afterwards.

use core::time::Duration;
use std::{collections::HashMap, sync::Arc};

use http::uri::PathAndQuery;
use parking_lot::Mutex;
use tenure_etcd_api::{AuthenticateRequest, AuthenticateResponse};
use tokio::{
    sync::watch,
    time::{Instant, timeout},
};
use tonic::{
    Request, Status,
    client::Grpc,
    metadata::{Ascii, MetadataValue},
    transport::Channel,
};
use tonic_prost::ProstCodec;

use crate::{path, url::Credentials};

/// Ends a login whose connection has no keepalive to detect a vanished member.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(30);
/// A call that times out triggers a new login. This limits how often, in case etcd is merely slow.
const MIN_REFRESH_INTERVAL: Duration = Duration::from_secs(10);

pub(crate) type AuthToken = MetadataValue<Ascii>;
/// Has no token if authentication is off.
type LoginResult = Result<Option<AuthToken>, Status>;
/// The result of a login, once it has one.
type PendingLogin = watch::Receiver<Option<LoginResult>>;

/// One user's logins at the members of a cluster.
pub(crate) struct Login {
    credentials: Credentials,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    /// The current auth token, which is valid at every member.
    token: Option<AuthToken>,
    /// The last login found that authentication is off, and no request has been denied since.
    is_auth_disabled: bool,
    logged_in_at: Option<Instant>,
    /// By the index of the member.
    in_flight: HashMap<usize, PendingLogin>,
}

impl State {
    fn is_complete(&self) -> bool {
        self.token.is_some() || self.is_auth_disabled
    }
}

impl Login {
    pub(crate) fn new(credentials: Credentials) -> Self {
        Self { credentials, state: Arc::default() }
    }

    /// Returns the cached token, or else waits for a login at this member.
    pub(crate) async fn token(&self, member: usize, channel: Channel) -> LoginResult {
        let mut pending = {
            let mut state = self.state.lock();
            if state.is_complete() {
                return Ok(state.token.clone());
            }
            self.join_or_start(&mut state, member, channel)
        };
        let result = pending.wait_for(Option::is_some).await.ok().and_then(|result| result.clone());
        result.unwrap_or_else(|| Err(Status::cancelled("the login was cancelled")))
    }

    pub(crate) fn has_token(&self) -> bool {
        self.state.lock().token.is_some()
    }

    /// Whether requests can be sent without waiting for a login.
    pub(crate) fn is_complete(&self) -> bool {
        self.state.lock().is_complete()
    }

    /// Logs in again in the background, unless the token is new. Calls use the token meanwhile.
    pub(crate) fn refresh(&self, member: usize, channel: Channel) {
        let mut state = self.state.lock();
        if state.logged_in_at.is_none_or(|at| at.elapsed() >= MIN_REFRESH_INTERVAL) {
            self.join_or_start(&mut state, member, channel);
        }
    }

    /// Forgets a token that etcd has rejected, unless a newer one has replaced it. `None` means that it has
    /// rejected a request without one.
    pub(crate) fn discard(&self, rejected: Option<&AuthToken>) {
        let mut state = self.state.lock();
        state.token.take_if(|token| Some(&*token) == rejected);
        state.is_auth_disabled &= rejected.is_some();
    }

    fn join_or_start(&self, state: &mut State, member: usize, channel: Channel) -> PendingLogin {
        // The sender is dropped when its task ends.
        let running = state.in_flight.get(&member).filter(|login| login.has_changed().is_ok());
        if let Some(pending) = running {
            return pending.clone();
        }
        let (sender, pending) = watch::channel(None);
        state.in_flight.insert(member, pending.clone());
        let Credentials { user, password } = &self.credentials;
        let request =
            AuthenticateRequest { name: user.clone(), password: password.expose().to_owned() };
        let state = Arc::clone(&self.state);
        tokio::spawn(async move {
            let result = timeout(LOGIN_TIMEOUT, authenticate(channel, request)).await;
            let result =
                result.unwrap_or_else(|_| Err(Status::unavailable("no response to the login")));
            if let Ok(token) = &result {
                let mut state = state.lock();
                state.token.clone_from(token);
                state.is_auth_disabled = token.is_none();
                state.logged_in_at = Some(Instant::now());
            }
            sender.send_replace(Some(result));
        });
        pending
    }
}

async fn authenticate(channel: Channel, request: AuthenticateRequest) -> LoginResult {
    let mut grpc = Grpc::new(channel);
    grpc.ready().await.map_err(|error| Status::from_error(error.into()))?;
    let path = PathAndQuery::from_static(path::AUTHENTICATE);
    let codec = ProstCodec::<AuthenticateRequest, AuthenticateResponse>::default();
    let response = match grpc.unary(Request::new(request), path, codec).await {
        Err(status) if status.message().contains("authentication is not enabled") => {
            return Ok(None);
        }
        result => result?.into_inner(),
    };
    response
        .token
        .parse()
        .map(Some)
        .map_err(|_| Status::internal("etcd returned a malformed token"))
}
