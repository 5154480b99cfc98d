//! For how long a node may say nothing before its client gives it up.

use std::time::Duration;

use tokio::time::Instant;

/// The usual time doubles at most this often.
const DOUBLINGS: u32 = 3;
/// A node that falls silent before so many times the usual time are over has never served well.
const SOON: u32 = 16;

/// What to do about a node's silence.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Remedy {
    /// Half of the time is over: ask whether the node is there.
    Ping,
    /// The node has said nothing for this long.
    GiveUp(Duration),
}

/// When one node after the other falls silent, they have too much to do. If each of a thousand
/// clients took another connection for that every second, it would stay so: each further silent node
/// is allowed twice the time.
#[derive(Debug)]
pub(super) struct Silence {
    pub(super) usual: Duration,
    /// Whether a timer watches the node. A relay at rest would wake for that more often than for
    /// anything else, and hears of silence from its own late keepalives.
    pub(super) is_timed: bool,
    /// A leader waits here, whose lease would not last for longer than the usual time.
    pub(super) hurries: bool,
    /// When the present node was connected, and last heard.
    since: Instant,
    heard: Instant,
    /// When the node was pinged, and how many bytes of its next message had come by then.
    ping: Option<(Instant, usize)>,
    /// Nodes in a row that fell silent soon.
    silent: u32,
}

impl Silence {
    pub(super) fn new(usual: Duration, is_timed: bool) -> Self {
        let now = Instant::now();
        Self { usual, is_timed, hurries: false, since: now, heard: now, ping: None, silent: 0 }
    }

    pub(super) fn connected(&mut self, now: Instant) {
        self.since = now;
        self.heard(now);
    }

    pub(super) fn heard(&mut self, now: Instant) {
        (self.heard, self.ping) = (now, None);
    }

    fn allowed(&self) -> Duration {
        let doublings = if self.hurries || self.has_served() { 0 } else { self.silent };
        self.usual * (1 << doublings.min(DOUBLINGS))
    }

    fn has_served(&self) -> bool {
        self.heard >= self.since + self.usual * SOON
    }

    /// From when on [`Silence::remedy`] has one.
    pub(super) fn next_deadline(&self) -> Instant {
        self.ping.map_or(self.heard, |(at, _)| at) + self.allowed() / 2
    }

    /// What to do now, when so many bytes of the node's next message have `arrived`.
    pub(super) fn remedy(&mut self, arrived: usize, now: Instant) -> Option<Remedy> {
        if now < self.next_deadline() {
            return None;
        }
        match self.ping.replace((now, arrived)) {
            None => Some(Remedy::Ping),
            // The answer waits behind a long message, which is on its way.
            Some((_, before)) if arrived > before => None,
            Some(_) => {
                let allowed = self.allowed();
                self.silent = if self.has_served() { 0 } else { self.silent + 1 };
                Some(Remedy::GiveUp(allowed))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// After how long a node is given up that has answered for so long.
    fn given_up(silence: &mut Silence, served: Duration) -> Option<Remedy> {
        let now = Instant::now();
        silence.connected(now);
        silence.heard(now + served);
        assert_eq!(silence.remedy(0, now + served), None);
        assert_eq!(silence.remedy(0, silence.next_deadline()), Some(Remedy::Ping));
        silence.remedy(0, silence.next_deadline())
    }

    #[test]
    fn one_silent_node_after_the_other_is_allowed_more_until_one_serves_well() {
        let mut silence = Silence::new(SECOND, true);
        for (served, hurries, allowed) in [
            (0, false, 1),
            (0, false, 2),
            (0, false, 4),
            (0, false, 8),
            (15, false, 8),
            (0, true, 1),
            (16, false, 1),
            (0, false, 1),
        ] {
            silence.hurries = hurries;
            let remedy = given_up(&mut silence, SECOND * served);
            assert_eq!(remedy, Some(Remedy::GiveUp(SECOND * allowed)), "{served} {hurries}");
        }
    }
}
