//! Decides which etcd events produce a hint, which makes this process read the election again.
//!
//! An election's candidates form a queue, and only its head leads. A candidate that joins, or
//! leaves from the middle, affects no one else. Without this filter, each such event in a queue of
//! 200 would trigger 200 reads.

use std::collections::BTreeMap;

use tenure_core::ElectionName;

/// Cached state of one election.
#[derive(Debug, Default)]
struct ElectionView {
    head: QueueHead,
    /// Revision of the latest event.
    last_event_revision: i64,
}

#[derive(Debug, Default, PartialEq, Eq)]
enum QueueHead {
    #[default]
    Unknown,
    Vacant {
        since_revision: i64,
    },
    Key(Vec<u8>),
}

/// The cached state of each election that this process watches.
#[derive(Debug, Default)]
pub(crate) struct WatchFilter(BTreeMap<ElectionName, ElectionView>);

impl WatchFilter {
    pub(crate) fn follow(&mut self, election: ElectionName) {
        self.0.entry(election).or_default();
    }

    pub(crate) fn unfollow(&mut self, election: &ElectionName) {
        self.0.remove(election);
    }

    /// Discards all cached state: events may have been missed, or a restore has lowered the revision.
    pub(crate) fn invalidate(&mut self) {
        self.0.values_mut().for_each(|view| *view = ElectionView::default());
    }

    /// Handles a put or delete. Returns whether it may change the leader.
    pub(crate) fn on_event(
        &mut self,
        election: &ElectionName,
        key: &[u8],
        deleted: bool,
        revision: i64,
    ) -> bool {
        let Some(view) = self.0.get_mut(election) else { return false };
        view.last_event_revision = view.last_event_revision.max(revision);
        let relevant = match &view.head {
            QueueHead::Unknown => true,
            QueueHead::Vacant { .. } => !deleted,
            QueueHead::Key(head) => head == key && deleted,
        };
        if relevant {
            view.head = QueueHead::Unknown;
        }
        relevant
    }

    /// Records the queue head that a read returned at `revision`. Returns the revision to report,
    /// and whether a newer event has already made the read stale.
    ///
    /// A vacancy keeps the revision at which it was first seen, so that unrelated writes to etcd do
    /// not make it look like a change.
    pub(crate) fn on_read(
        &mut self,
        election: &ElectionName,
        head: Option<(&[u8], i64)>,
        revision: i64,
    ) -> (i64, bool) {
        let create_revision = head.map(|(_, create_revision)| create_revision);
        let Some(view) = self.0.get_mut(election) else {
            return (create_revision.unwrap_or(revision), false);
        };
        if view.last_event_revision > revision {
            view.head = QueueHead::Unknown;
            return (create_revision.unwrap_or(revision), true);
        }
        match (head, &view.head) {
            (Some((key, create_revision)), _) => {
                view.head = QueueHead::Key(key.to_vec());
                (create_revision, false)
            }
            (None, QueueHead::Vacant { since_revision }) => (*since_revision, false),
            (None, _) => {
                view.head = QueueHead::Vacant { since_revision: revision };
                (revision, false)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn filter_with_election() -> (WatchFilter, ElectionName) {
        let mut watch_filter = WatchFilter::default();
        let election = ElectionName::new("e").unwrap();
        watch_filter.follow(election.clone());
        (watch_filter, election)
    }

    #[test]
    fn only_possible_leader_changes_produce_hints() {
        let (mut watch_filter, e) = filter_with_election();
        assert!(watch_filter.on_event(&e, b"a", false, 5), "nothing was known");
        assert_eq!(watch_filter.on_read(&e, Some((b"a", 5)), 5), (5, false));
        assert!(!watch_filter.on_event(&e, b"b", false, 6), "a candidate joined");
        assert!(!watch_filter.on_event(&e, b"b", true, 7), "and left");
        assert!(watch_filter.on_event(&e, b"a", true, 8), "the leader left");
        assert_eq!(watch_filter.on_read(&e, None, 8), (8, false));
        assert_eq!(watch_filter.on_read(&e, None, 20), (8, false), "still vacant");
        assert!(watch_filter.on_event(&e, b"c", false, 21));
        watch_filter.unfollow(&e);
        assert!(!watch_filter.on_event(&e, b"c", true, 22));
    }

    #[test]
    fn read_overtaken_by_an_event_is_stale() {
        let (mut watch_filter, e) = filter_with_election();
        watch_filter.on_read(&e, Some((b"a", 5)), 5);
        assert!(watch_filter.on_event(&e, b"a", true, 9));
        assert_eq!(watch_filter.on_read(&e, Some((b"a", 5)), 7), (5, true));
        assert!(watch_filter.on_event(&e, b"b", true, 10), "the stale answer is not cached");
        assert_eq!(watch_filter.on_read(&e, None, 10), (10, false));
    }

    #[test]
    fn tenure_between_reads_resets_the_vacancy_revision() {
        let (mut watch_filter, e) = filter_with_election();
        assert_eq!(watch_filter.on_read(&e, None, 3), (3, false));
        watch_filter.on_event(&e, b"a", false, 4);
        watch_filter.on_event(&e, b"a", true, 6);
        assert_eq!(watch_filter.on_read(&e, None, 8), (8, false));
        watch_filter.invalidate();
        assert_eq!(watch_filter.on_read(&e, None, 12), (12, false));
    }

    /// Regression: every read of a restored etcd was stale, and so caused the next read.
    #[test]
    fn read_after_a_restore_is_not_stale() {
        let (mut watch_filter, e) = filter_with_election();
        watch_filter.on_event(&e, b"a", false, 1000);
        watch_filter.invalidate();
        assert_eq!(watch_filter.on_read(&e, None, 100), (100, false));
    }
}
