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

/// Tracks how long the connected node has been silent. Several unresponsive nodes in a row suggest
/// an overloaded cluster, and a thousand clients reconnecting every second would keep it
/// overloaded. So the timeout doubles with each such node.
#[derive(Debug)]
pub(super) struct IdleTracker {
    pub(super) base_timeout: Duration,
    /// False for a relay: the timer would be its main source of idle wakeups, and its late
    /// keepalives already reveal a dead node.
    pub(super) uses_timer: bool,
    /// Turns the doubling off: a leader is waiting, and its lease would not survive a longer timeout.
    pub(super) is_urgent: bool,
    connected_at: Instant,
    last_received_at: Instant,
    /// When the ping was sent, and how many bytes of the next frame had arrived by then.
    pending_ping: Option<(Instant, usize)>,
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
            last_received_at: now,
            pending_ping: None,
            consecutive_timeouts: 0,
        }
    }

    pub(super) fn on_connected(&mut self, now: Instant) {
        self.connected_at = now;
        self.on_frame_received(now);
    }

    pub(super) fn on_frame_received(&mut self, now: Instant) {
        (self.last_received_at, self.pending_ping) = (now, None);
    }

    fn timeout(&self) -> Duration {
        let doublings =
            if self.is_urgent || self.is_stable() { 0 } else { self.consecutive_timeouts };
        self.base_timeout * (1 << doublings.min(MAX_DOUBLINGS))
    }

    fn is_stable(&self) -> bool {
        self.last_received_at >= self.connected_at + self.base_timeout * STABLE_AFTER_TIMEOUTS
    }

    /// When [`IdleTracker::poll`] next has something to do.
    pub(super) fn next_deadline(&self) -> Instant {
        self.pending_ping.map_or(self.last_received_at, |(sent_at, _)| sent_at) + self.timeout() / 2
    }

    /// Returns the action that is due. `buffered_bytes` is the number of bytes received of the next
    /// frame.
    pub(super) fn poll(&mut self, buffered_bytes: usize, now: Instant) -> Option<IdleAction> {
        if now < self.next_deadline() {
            return None;
        }
        match self.pending_ping.replace((now, buffered_bytes)) {
            None => Some(IdleAction::Ping),
            // The pong is queued behind a large frame that is still arriving.
            Some((_, buffered_at_ping)) if buffered_bytes > buffered_at_ping => None,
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
        idle.on_connected(now);
        idle.on_frame_received(now + uptime);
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

    #[test]
    fn connection_is_kept_while_a_large_frame_is_arriving() {
        let mut idle = IdleTracker::new(SECOND, true);
        let actions = [1, 2, 3, 3].map(|bytes| idle.poll(bytes, idle.next_deadline()));
        assert_eq!(
            actions,
            [Some(IdleAction::Ping), None, None, Some(IdleAction::Disconnect(SECOND))]
        );
    }
}
