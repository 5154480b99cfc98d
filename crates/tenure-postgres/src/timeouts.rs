//! Derives the time limits of a connection from the lease and from the caller's timeout.

use core::time::Duration;

use tenure_core::{backend::Connect, timing::Ttl};

/// After this long, a connection is more probably dead than slow.
pub(crate) const SLOW_RESPONSE: Duration = Duration::from_millis(7500);

/// A wait for a locked row holds up every elector on a shared connection, so it must be short.
const SHARED_LOCK_TIMEOUT: Duration = Duration::from_millis(250);

#[derive(Debug, Clone, Copy)]
pub(crate) struct Timeouts {
    /// The client closes a connection that does not respond for this long.
    pub(crate) idle: Duration,
    /// The server's `statement_timeout`.
    pub(crate) statement: Duration,
    /// The server's `lock_timeout`.
    pub(crate) lock: Duration,
    /// How long to wait for one server before also trying the next.
    pub(crate) attempt_delay: Duration,
}

impl Timeouts {
    pub(crate) fn new(connect: &Connect, is_shared: bool) -> Self {
        // One elector's lease must not set the timeouts for all others. So an agent's connections, and
        // the reads of `tenure cron`, time out after 2.5 s even with a longer `--timeout`.
        let ttl = if is_shared { Ttl::DEFAULT } else { connect.ttl };
        // Half a lease tolerates a slow disk, and still leaves time to replace a dead connection and
        // save the lease, which is renewed every quarter.
        let idle = (ttl.get() / 2).max(Duration::from_millis(30)).min(connect.timeout);
        // The server must abort a blocked statement before the client drops the connection, and within
        // a renewal interval, because a full server has no spare connection for the renewal.
        let response_limit = idle.min(SLOW_RESPONSE);
        let mut statement = response_limit * 9 / 10;
        if !connect.only_looks {
            let renew_interval = ttl.for_intervals(true).renew_interval();
            statement = statement.min(renew_interval.max(response_limit / 2));
        }
        let lock = if is_shared { SHARED_LOCK_TIMEOUT } else { statement * 9 / 10 };
        // Long enough for a distant server, short enough to fail over within a lease: 0.6 s by default.
        let attempt_delay =
            (connect.timeout.min(connect.ttl.get()) / 8).max(Duration::from_millis(20));
        Self { idle, statement, lock, attempt_delay }
    }
}
