//! Sends requests, and keeps a pooler from giving their responses to another client.
//!
//! When a client disconnects, PgBouncer before 1.22.1 reuses its server connection if the last message
//! was a `ReadyForQuery` outside a transaction, even if more responses are due. A process can end at
//! any moment, so a connection that may be pooled never has two transactions in flight: it sends the
//! next one only after that `ReadyForQuery`, and closes if it cannot wait for it.

use std::{
    future::poll_fn,
    pin::pin,
    sync::{Arc, atomic::Ordering},
};

use futures_util::{Stream, StreamExt, TryStreamExt, future::join3};
use parking_lot::Mutex;
use tenure_core::backend::Hints;
use tokio::{sync::MutexGuard, task::AbortHandle};
use tokio_postgres::{Client, Error};

use super::{PgConnection, Subscribers};

/// Closes one connection.
#[derive(Debug)]
pub(crate) struct Closer {
    /// The driver holds this lock while it reads and writes, so it sends nothing after `close`.
    pub(super) is_closed: Arc<Mutex<bool>>,
    pub(super) driver: AbortHandle,
    pub(super) hints: Arc<Subscribers>,
    /// The store's name in errors.
    pub(crate) store: String,
}

impl Closer {
    pub(crate) fn close(&self) {
        *self.is_closed.lock() = true;
        self.driver.abort();
        self.hints.notify(Hints::mark_all_changed);
    }
}

pub(super) struct Response<T> {
    pub(super) result: Result<T, Error>,
    /// Its `ReadyForQuery` has arrived.
    pub(super) is_complete: bool,
}

/// Reads a response to its end. The server sends an error before it has rolled back, and the client's
/// own methods return there. If a statement fails before it runs, there is no stream to read on from.
pub(super) async fn read_response<T>(
    request: impl Future<Output = Result<impl Stream<Item = Result<T, Error>>, Error>>,
) -> Response<Vec<T>> {
    let mut stream = pin!(match request.await {
        Ok(stream) => stream,
        Err(error) => return Response { result: Err(error), is_complete: false },
    });
    let result: Result<Vec<T>, Error> = stream.as_mut().try_collect().await;
    let is_complete = match &result {
        Ok(_) => true,
        Err(error) => error.as_db_error().is_some() && stream.next().await.is_none(),
    };
    Response { result, is_complete }
}

/// Runs several statements and discards their results.
pub(super) async fn batch(client: &Client, statements: &str) -> Response<()> {
    let Response { result, is_complete } = read_response(client.simple_query_raw(statements)).await;
    Response { result: result.map(drop), is_complete }
}

/// Runs a query between `begin`, if any, and `COMMIT`, in one round trip. The first poll queues all
/// three requests, so a cancellation leaves no transaction open. A pooler keeps them together,
/// because only the last response reports an idle session.
pub(super) async fn in_transaction<T>(
    client: &Client,
    comment: &str,
    begin: Option<&str>,
    query: impl Future<Output = Response<T>>,
) -> Response<T> {
    let Some(begin) = begin else { return query.await };
    let (begin, commit) = (format!("{comment}{begin}"), format!("{comment}COMMIT"));
    let (begun, rows, committed) =
        join3(batch(client, &begin), query, batch(client, &commit)).await;
    let result = begun.result.and(rows.result).and_then(|rows| committed.result.map(|()| rows));
    Response { result, is_complete: committed.is_complete }
}

/// The exclusive use of a connection. Unless the response was complete, dropping it closes the
/// connection before the next caller gets its turn.
struct Turn<'a> {
    connection: &'a PgConnection,
    is_complete: bool,
    _guard: MutexGuard<'a, ()>,
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        if !self.is_complete {
            self.connection.close();
        }
    }
}

impl PgConnection {
    /// Sends the requests of one transaction. Every request on an established connection goes through here.
    pub(super) async fn exchange<T>(
        &self,
        requests: impl Future<Output = Response<T>>,
    ) -> Result<T, Error> {
        let mut turn = None;
        if !self.is_direct.load(Ordering::Relaxed) {
            turn =
                Some(Turn { connection: self, is_complete: false, _guard: self.turn.lock().await });
        }
        let mut requests = pin!(requests);
        // Poll under the lock, so that another thread cannot queue a request between our `BEGIN` and
        // `COMMIT`.
        let response = poll_fn(|cx| {
            let _guard = self.send_lock.lock();
            requests.as_mut().poll(cx)
        })
        .await;
        if let Some(turn) = &mut turn {
            turn.is_complete = response.is_complete;
        }
        response.result
    }
}
