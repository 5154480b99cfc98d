//! Detects an unresponsive node by an idle timeout.

use std::time::Duration;

use tokio::time::Instant;

const MAX_DOUBLINGS: u32 = 3;
/// A connection is stable once it has been active for this many base timeouts.
const STABLE_AFTER_TIMEOUTS: u32 = 16;

/// What to do about an idle connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum IdleAction {
    /// Half of the timeout has passed.
    Ping,
    /// The node has sent nothing for this long.
    Disconnect(Duration),
}

/// Consecutive idle nodes suggest an overloaded cluster, and a thousand clients reconnecting every
/// second would keep it overloaded. So the timeout doubles with each one.
#[derive(Debug)]
pub(super) struct IdleTracker {
    pub(super) base_timeout: Duration,
    /// False for a relay: the timer would be its main source of idle wakeups, and its late
    /// keepalives already reveal a dead node.
    pub(super) uses_timer: bool,
    /// A leader is waiting, and its lease would not survive more than the base timeout.
    pub(super) is_urgent: bool,
    connected_at: Instant,
    last_received: Instant,
    /// When the ping was sent, and how many bytes of the next frame had arrived by then.
    ping: Option<(Instant, usize)>,
    /// Consecutive connections that timed out before becoming stable.
    consecutive_timeouts: u32,
}

impl IdleTracker {
    pub(super) fn new(base_timeout: Duration, uses_timer: bool) -> Self {
        let now = Instant::now();
        Self {
            base_timeout,
            uses_timer,
            is_urgent: false,
            connected_at: now,
            last_received: now,
            ping: None,
            consecutive_timeouts: 0,
        }
    }

    pub(super) fn connected(&mut self, now: Instant) {
        self.connected_at = now;
        self.received(now);
    }

    pub(super) fn received(&mut self, now: Instant) {
        (self.last_received, self.ping) = (now, None);
    }

    fn timeout(&self) -> Duration {
        let doublings =
            if self.is_urgent || self.is_stable() { 0 } else { self.consecutive_timeouts };
        self.base_timeout * (1 << doublings.min(MAX_DOUBLINGS))
    }

    fn is_stable(&self) -> bool {
        self.last_received >= self.connected_at + self.base_timeout * STABLE_AFTER_TIMEOUTS
    }

    /// When [`IdleTracker::poll`] next has something to do.
    pub(super) fn next_deadline(&self) -> Instant {
        self.ping.map_or(self.last_received, |(sent_at, _)| sent_at) + self.timeout() / 2
    }

    /// Returns the action that is due. `buffered` is the number of bytes received of the next
    /// frame.
    pub(super) fn poll(&mut self, buffered: usize, now: Instant) -> Option<IdleAction> {
        if now < self.next_deadline() {
            return None;
        }
        match self.ping.replace((now, buffered)) {
            None => Some(IdleAction::Ping),
            // The pong is queued behind a large frame that is still arriving.
            Some((_, buffered_at_ping)) if buffered > buffered_at_ping => None,
            Some(_) => {
                let timeout = self.timeout();
                self.consecutive_timeouts =
                    if self.is_stable() { 0 } else { self.consecutive_timeouts + 1 };
                Some(IdleAction::Disconnect(timeout))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Simulates a node that responds for `uptime` and then goes idle.
    fn run_until_timeout(idle: &mut IdleTracker, uptime: Duration) -> Option<IdleAction> {
        let now = Instant::now();
        idle.connected(now);
        idle.received(now + uptime);
        assert_eq!(idle.poll(0, now + uptime), None);
        assert_eq!(idle.poll(0, idle.next_deadline()), Some(IdleAction::Ping));
        idle.poll(0, idle.next_deadline())
    }

    #[test]
    fn idle_timeout_doubles_until_connection_is_stable() {
        let mut idle = IdleTracker::new(SECOND, true);
        for (uptime, is_urgent, timeout) in [
            (0, false, 1),
            (0, false, 2),
            (0, false, 4),
            (0, false, 8),
            (15, false, 8),
            (0, true, 1),
            (16, false, 1),
            (0, false, 1),
        ] {
            idle.is_urgent = is_urgent;
            let action = run_until_timeout(&mut idle, SECOND * uptime);
            assert_eq!(
                action,
                Some(IdleAction::Disconnect(SECOND * timeout)),
                "{uptime} {is_urgent}"
            );
        }
    }
}
