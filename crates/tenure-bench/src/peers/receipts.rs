//! The news that watchers are told, and how many have heard them.

use std::io;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use tenure_testkit::PATIENCE;
use tokio::sync::Notify;
use tokio::time::timeout;

use crate::process::now;

/// Length of what is told: the value that a leader publishes about itself.
pub(super) const LENGTH: usize = 100;

/// What the watchers of one store have heard.
#[derive(Debug)]
pub(super) struct Receipts {
    /// News with a higher number than this count.
    above: AtomicU64,
    told: AtomicUsize,
    latest: AtomicU64,
    all: usize,
    woken: Notify,
}

impl Receipts {
    /// Nothing counts before a round has begun: what a watcher is told when it connects is no news.
    pub(super) fn by(all: usize) -> Self {
        Self {
            above: AtomicU64::new(u64::MAX),
            told: AtomicUsize::new(0),
            latest: AtomicU64::new(0),
            all,
            woken: Notify::new(),
        }
    }

    /// A watcher was told of this number; `last` is the number it was told before.
    pub(super) fn note(&self, number: u64, last: &mut u64) {
        let above = self.above.load(Ordering::SeqCst);
        if number <= above || *last > above {
            return;
        }
        *last = number;
        self.latest.fetch_max(now(), Ordering::SeqCst);
        if self.told.fetch_add(1, Ordering::SeqCst) + 1 == self.all {
            self.woken.notify_one();
        }
    }

    /// News above this number are what is waited for now.
    pub(super) fn begin(&self, above: u64) {
        self.told.store(0, Ordering::SeqCst);
        self.latest.store(0, Ordering::SeqCst);
        self.above.store(above, Ordering::SeqCst);
    }

    pub(super) async fn everybody(&self, what: &str) -> io::Result<u64> {
        if timeout(PATIENCE, self.woken.notified()).await.is_err() {
            let (told, all) = (self.told.load(Ordering::SeqCst), self.all);
            return Err(io::Error::other(format!("{what}: only {told} of {all} were told")));
        }
        Ok(self.latest.load(Ordering::SeqCst))
    }
}

/// What is told in this round: its number, and as many bytes as a leader says about itself.
pub(super) fn news(number: u64) -> String {
    format!("{number:0>LENGTH$}")
}

/// The number in what was told.
pub(super) fn number(news: &[u8]) -> Option<u64> {
    std::str::from_utf8(news).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn news_have_a_length_and_a_number() {
        assert_eq!(news(42).len(), LENGTH);
        assert_eq!(number(news(42).as_bytes()), Some(42));
        assert_eq!(number(b"x"), None);
    }

    #[tokio::test]
    async fn a_watcher_counts_once_and_only_for_news() {
        let heard = Receipts::by(2);
        let (mut one, mut other) = (0, 0);
        heard.note(4, &mut one);
        heard.note(4, &mut other);
        heard.begin(4);
        heard.note(4, &mut one);
        heard.note(5, &mut one);
        heard.note(6, &mut one);
        assert_eq!(heard.told.load(Ordering::SeqCst), 1);
        heard.note(6, &mut other);
        assert!(heard.everybody("test").await.unwrap() > 0);
    }
}
