//! Open sessions.

use alloc::collections::{BTreeSet, VecDeque};
use serde::{Deserialize, Serialize};

use super::{copy_on_write::CopyOnWrite, outcome_cache::OutcomeCache};
use crate::{ElectionName, Revision, SessionId, timing::Ttl};

/// An open session.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Session {
    pub(super) ttl: Ttl,
    /// The sequence number of the last ttl change. Missing in older data.
    #[serde(default)]
    pub(super) retimed: u32,
    pub(super) opened: Revision,
    /// The elections that the session leads or waits for.
    pub(super) elections: BTreeSet<ElectionName>,
    /// The cached outcomes of the session's recent requests.
    pub(super) answered: OutcomeCache,
}

impl Session {
    pub(super) fn new(ttl: Ttl, opened: Revision) -> Self {
        Self {
            ttl,
            retimed: 0,
            opened,
            elections: BTreeSet::new(),
            answered: OutcomeCache::default(),
        }
    }

    /// The session's ttl.
    #[must_use]
    pub fn ttl(&self) -> Ttl {
        self.ttl
    }

    /// Revision at which the session was opened.
    #[must_use]
    pub fn opened(&self) -> Revision {
        self.opened
    }

    /// The elections that the session leads or waits for.
    pub fn elections(&self) -> impl ExactSizeIterator<Item = &ElectionName> {
        self.elections.iter()
    }
}

/// The latest closed session of each recent process, oldest first. A delayed open request must not
/// revive a closed session. If an entry is dropped too early, the session comes back without any
/// tenures, and expires again.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct ClosedSessions(VecDeque<SessionId>);

impl ClosedSessions {
    const CAPACITY: usize = 1024;

    pub(super) fn push(&mut self, closed: SessionId) {
        if self.covers(closed) {
            return;
        }
        self.0.retain(|entry| entry.process != closed.process);
        if self.0.len() >= Self::CAPACITY {
            self.0.pop_front();
        }
        self.0.push_back(closed);
    }

    /// Whether this session, or a later one of its process, was closed.
    pub(super) fn covers(&self, session: SessionId) -> bool {
        let same_process = self.0.iter().rev().find(|entry| entry.process == session.process);
        same_process.is_some_and(|entry| entry.number >= session.number)
    }
}

/// Serializes sessions as a list: not every format supports maps with non-string keys.
pub(super) mod as_list {
    use alloc::{collections::BTreeMap, vec::Vec};
    use serde::{Deserialize, Deserializer, Serializer};

    use super::{CopyOnWrite, Session};
    use crate::SessionId;

    pub(in crate::ledger) fn serialize<S: Serializer>(
        sessions: &BTreeMap<SessionId, CopyOnWrite<Session>>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(sessions)
    }

    pub(in crate::ledger) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<BTreeMap<SessionId, CopyOnWrite<Session>>, D::Error> {
        Ok(Vec::<(SessionId, CopyOnWrite<Session>)>::deserialize(deserializer)?
            .into_iter()
            .collect())
    }
}
