//! An application that shares Tenure's pool, and checks that it gets only its own responses.

use std::{
    io,
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicU64, Ordering},
    },
    thread,
    time::Duration,
};

use tenure_testkit::servers::PoolClient;

use super::{log, sleep};

const CONNECTIONS: usize = 2;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);
/// In seconds.
const QUERY_INTERVAL: f64 = 0.05;
const RECONNECT_DELAY: f64 = 0.2;

/// Its threads end when it is dropped.
#[derive(Default)]
pub(super) struct Application {
    queries: AtomicU64,
    own_responses: AtomicU64,
    foreign_response: OnceLock<String>,
}

impl Application {
    pub(super) fn start(pooler_port: u16) -> Arc<Self> {
        let application = Arc::default();
        for _ in 0..CONNECTIONS {
            let application = Arc::downgrade(&application);
            thread::spawn(move || {
                while application.strong_count() > 0 {
                    // Most faults end the connection.
                    _ = Self::run_connection(&application, pooler_port);
                    sleep(RECONNECT_DELAY);
                }
            });
        }
        application
    }

    fn run_connection(application: &Weak<Self>, pooler_port: u16) -> io::Result<()> {
        let mut client = PoolClient::connect(pooler_port, RESPONSE_TIMEOUT)?;
        while let Some(application) = application.upgrade() {
            client.send(application.queries.fetch_add(1, Ordering::Relaxed))?;
            match client.foreign_response()? {
                Some(response) => _ = application.foreign_response.set(response),
                None => _ = application.own_responses.fetch_add(1, Ordering::Relaxed),
            }
            sleep(QUERY_INTERVAL);
        }
        Ok(())
    }

    pub(super) fn assert_own_responses(&self) {
        let foreign = self.foreign_response.get();
        assert!(foreign.is_none(), "the application got another client's response: {foreign:?}");
        log(format!("  the application got {:?} responses, all its own", self.own_responses));
    }
}
