//! Requests to the API server, and what its answers mean for all kinds of objects.
//!
//! Each request has a connection to itself, so one that hangs holds up no other. Requests may be
//! repeated here, because every write that is sent through this is conditional.

use core::time::Duration;
use std::{
    collections::HashMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use http_body_util::{BodyExt, Full, Limited};
use hyper::{
    Method, Request, Response, StatusCode,
    body::{Bytes, Incoming},
    header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, DATE, HOST, HeaderMap, RETRY_AFTER, USER_AGENT},
};
use jiff::{Timestamp, fmt::rfc2822::DateTimeParser};
use serde_json::Value as Json;
use tenure_core::{Span, backend::StoreError};
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use crate::{
    config::Access,
    dial::{Connection, Dialer, silent},
    login::Login,
};

/// For so long after its start an API server may forbid what is allowed: it listens before it has
/// read the roles.
pub(crate) const RESTART: Duration = Duration::from_secs(3);
/// Of an answer, and of one event of a watch.
pub(crate) const LONGEST_ANSWER: usize = 16 << 20;
/// In seconds. A proxy that asks for an hour must not stop the elections for that long.
const MAX_RETRY_AFTER: u64 = 60;
const MOST_IDLE: usize = 32;
/// When an answer takes longer, the idle connections may be dead, too, without anybody being told.
const SUSPICIOUS: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Answer {
    pub(crate) status: StatusCode,
    pub(crate) body: Json,
    /// The server's time of day.
    pub(crate) date: Option<Timestamp>,
    retry_after: Duration,
}

impl Answer {
    fn words(&self) -> String {
        match self.body["message"].as_str() {
            Some(message) => format!("{message:.500}").replace(char::is_control, " "),
            None => format!("it answers {}", self.status),
        }
    }
}

#[derive(Debug)]
pub(crate) struct Api {
    access: Arc<Access>,
    dialer: Dialer,
    login: Login,
    idle: Mutex<Vec<Connection>>,
    /// When the server was last found to be away.
    missed: Mutex<Option<Instant>>,
    /// When the server last sent a usable response or an event.
    contact: Mutex<Option<Instant>>,
    /// Until when `Retry-After` holds a request back. It applies to one method and path, because the
    /// server may have room for a renewal while it has none for a list or an event.
    throttled: Mutex<HashMap<(Method, String), Instant>>,
    read_timeout: Duration,
    write_timeout: Duration,
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(crate) fn date(headers: &HeaderMap) -> Option<Timestamp> {
    DateTimeParser::new().parse_timestamp(headers.get(DATE)?.as_bytes()).ok()
}

impl Api {
    pub(crate) async fn new(
        access: Access,
        read_timeout: Duration,
        write_timeout: Duration,
    ) -> Result<Self, String> {
        let (dialer, access) = (Dialer::new(&access)?, Arc::new(access));
        let login = Login::new(Arc::clone(&access)).await?;
        Ok(Self {
            access,
            dialer,
            login,
            idle: Mutex::default(),
            missed: Mutex::default(),
            contact: Mutex::default(),
            throttled: Mutex::default(),
            read_timeout,
            write_timeout,
        })
    }

    pub(crate) fn note_contact(&self) {
        *lock(&self.contact) = Some(Instant::now());
    }

    pub(crate) fn had_contact_within(&self, period: Duration) -> bool {
        lock(&self.contact).is_some_and(|at| at.elapsed() < period)
    }

    pub(crate) fn server(&self) -> String {
        self.access.server.to_string().trim_end_matches('/').to_owned()
    }

    pub(crate) async fn get(&self, path: &str) -> Result<Answer, StoreError> {
        self.call(Method::GET, path, None).await
    }

    /// An answer that says something about the request. What says only that the server cannot
    /// answer now is an error.
    pub(crate) async fn call(
        &self,
        method: Method,
        path: &str,
        body: Option<&Json>,
    ) -> Result<Answer, StoreError> {
        let body = body.map(|body| Bytes::from(body.to_string())).unwrap_or_default();
        let limit = if method == Method::GET { self.read_timeout } else { self.write_timeout };
        let end = Instant::now() + limit;
        let key = (method.clone(), path.to_owned());
        let mut has_new_login = false;
        loop {
            let throttled = lock(&self.throttled).get(&key).copied();
            if let Some(until) = throttled {
                if until >= end {
                    let next = "a FlowSchema can put these requests into the level leader-election";
                    return Err(silent(&format!("it has too many requests (429); {next}")));
                }
                sleep_until(until).await;
            }
            let answer = timeout_at(end, self.exchange(&method, path, &body)).await;
            let late = |_| Err(silent(&format!("nothing came within {}", Span(limit))));
            let answer = answer.unwrap_or_else(late).inspect_err(|_| self.miss())?;
            let is_starting = lock(&self.missed).is_some_and(|at| at.elapsed() < RESTART * 2);
            match answer.status {
                StatusCode::UNAUTHORIZED if !has_new_login => {
                    has_new_login = true;
                    // A connection keeps the certificate with which it was made.
                    lock(&self.idle).clear();
                    if timeout_at(end, self.login.refresh()).await.is_err() {
                        return Err(silent(
                            &"the login has run out, and the new one is not there yet",
                        ));
                    }
                }
                StatusCode::TOO_MANY_REQUESTS => {
                    let now = Instant::now();
                    let mut throttled = lock(&self.throttled);
                    throttled.retain(|_, until| *until > now);
                    throttled.insert(key.clone(), now + answer.retry_after);
                }
                StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN if is_starting => {
                    return Err(silent(&format!("it may be starting: {}", answer.words())));
                }
                status if status.is_server_error() || status == StatusCode::REQUEST_TIMEOUT => {
                    return Err(silent(&answer.words()));
                }
                _ => {
                    self.note_contact();
                    return Ok(answer);
                }
            }
        }
    }

    fn miss(&self) {
        *lock(&self.missed) = Some(Instant::now());
        lock(&self.idle).clear();
    }

    async fn exchange(
        &self,
        method: &Method,
        path: &str,
        body: &Bytes,
    ) -> Result<Answer, StoreError> {
        let idle = lock(&self.idle).pop();
        if let Some(connection) = idle {
            let mut answer = core::pin::pin!(self.over(connection, method, path, body));
            let answer = match timeout(SUSPICIOUS.min(self.read_timeout / 4), &mut answer).await {
                Ok(answer) => answer,
                Err(_) => {
                    lock(&self.idle).clear();
                    answer.await
                }
            };
            if answer.is_ok() {
                return answer;
            }
            // The server has closed it: because it was idle, or to restart.
            self.miss();
        }
        self.over(self.dialer.dial(self.login.current().tls).await?, method, path, body).await
    }

    async fn over(
        &self,
        mut connection: Connection,
        method: &Method,
        path: &str,
        body: &Bytes,
    ) -> Result<Answer, StoreError> {
        let (head, body) = self.send(&mut connection, method, path, body).await?.into_parts();
        let body = Limited::new(body, LONGEST_ANSWER).collect().await.map_err(|it| silent(&it))?;
        let mut idle = lock(&self.idle);
        if idle.len() < MOST_IDLE {
            idle.push(connection);
        }
        let seconds = head.headers.get(RETRY_AFTER).and_then(|it| it.to_str().ok()?.parse().ok());
        Ok(Answer {
            status: head.status,
            body: serde_json::from_slice(&body.to_bytes()).unwrap_or_default(),
            date: date(&head.headers),
            retry_after: Duration::from_secs(seconds.unwrap_or(1).clamp(1, MAX_RETRY_AFTER)),
        })
    }

    /// An answer that goes on and on, over a connection of its own.
    pub(crate) async fn stream(&self, path: &str) -> Result<Response<Incoming>, StoreError> {
        let opened = timeout(self.read_timeout, async {
            let mut connection = self.dialer.dial(self.login.current().tls).await?;
            self.send(&mut connection, &Method::GET, path, &Bytes::new()).await
        });
        opened.await.map_err(|it| silent(&it))?
    }

    async fn send(
        &self,
        connection: &mut Connection,
        method: &Method,
        path: &str,
        body: &Bytes,
    ) -> Result<Response<Incoming>, StoreError> {
        let server = &self.access.server;
        let mut request = Request::builder()
            .method(method)
            .uri(format!("{}{path}", server.path().trim_end_matches('/')))
            .header(HOST, server.authority().map_or("", |it| it.as_str()))
            .header(USER_AGENT, concat!("tenure/", env!("CARGO_PKG_VERSION")))
            .header(ACCEPT, "application/json")
            .header(CONTENT_TYPE, "application/json");
        if let Some(bearer) = self.login.current().bearer {
            request = request.header(AUTHORIZATION, bearer);
        }
        let request = request.body(Full::new(body.clone())).map_err(|it| silent(&it))?;
        connection.ready().await.map_err(|it| silent(&it))?;
        connection.send_request(request).await.map_err(|error| {
            match core::error::Error::source(&error) {
                Some(cause) => silent(&format!("{error}: {cause}")),
                None => silent(&error),
            }
        })
    }

    /// Why the server does not know who asks.
    pub(crate) fn not_logged_in(&self, answer: &Answer) -> String {
        let next = self.login.current().trouble;
        let next = next.as_deref().unwrap_or("see whether its token or certificate has run out");
        format!("it does not accept {} ({}); {next}", self.access.origin, answer.words())
    }

    /// What an answer means that the caller has no use for. `rights` is what a Role must allow.
    pub(crate) fn refusal(&self, answer: &Answer, rights: &str) -> StoreError {
        let why = match answer.status {
            StatusCode::UNAUTHORIZED => self.not_logged_in(answer),
            StatusCode::FORBIDDEN => format!("{}; a Role must allow {rights}", answer.words()),
            _ => answer.words(),
        };
        StoreError::Refused { why }
    }
}
