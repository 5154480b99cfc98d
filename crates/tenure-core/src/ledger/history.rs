//! An election's history, and the outages of the cluster.

use alloc::vec::Vec;
use core::time::Duration;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::{EndReason, HISTORY_LENGTH, PastTenure, copy_on_write::CopyOnWrite};
use crate::WallTime;

/// A period in which the cluster may have had no quorum, so leadership was not observed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outage {
    /// The last time at which a quorum is known to have worked.
    pub since: WallTime,
    /// When the next quorum leader took over.
    pub until: WallTime,
}

impl Outage {
    const MAX_GRACE: Duration = Duration::from_secs(30);

    /// Whether this tenure ended in the outage. Its leader was last heard from at `last_alive_at`.
    ///
    /// A leader that lost its lease in the outage resigns once it has reconnected, which looks like any
    /// other resignation. So an end shortly after the outage counts too: within half the outage's length, up
    /// to `MAX_GRACE`. After a longer outage, reconnecting may take longer, and the lease is less likely to
    /// have survived. A handover or an eviction gets no such allowance.
    #[must_use]
    pub fn has_ended(&self, tenure: &PastTenure, last_alive_at: WallTime) -> bool {
        let grace = match tenure.reason {
            EndReason::Transferred | EndReason::Evicted => Duration::ZERO,
            _ => (self.until.since(self.since) / 2).min(Self::MAX_GRACE),
        };
        (tenure.started..tenure.ended).contains(&self.since)
            && last_alive_at.since(self.until) <= grace
    }
}

/// The past tenures of one election, oldest first. Histories take up most of a large ledger.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct History(Option<CopyOnWrite<Vec<PastTenure>>>);

impl History {
    pub(super) fn as_slice(&self) -> &[PastTenure] {
        match &self.0 {
            Some(tenures) => tenures.as_slice(),
            None => &[],
        }
    }

    /// Appends a tenure, dropping the oldest if the history is full.
    pub(super) fn push(&mut self, past: PastTenure) {
        let tenures = self.0.get_or_insert_default();
        if tenures.len() >= HISTORY_LENGTH {
            tenures.remove(0);
        }
        tenures.push(past);
    }
}

impl Serialize for History {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.as_slice().serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for History {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let tenures = Vec::<PastTenure>::deserialize(deserializer)?;
        Ok(Self((!tenures.is_empty()).then(|| tenures.into())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{CandidateId, Token};

    #[test]
    fn clone_is_independent_and_serialization_round_trips() {
        let past = |token| PastTenure {
            candidate: CandidateId::new("a").expect("a valid name"),
            token: Token::new(token),
            started: WallTime::default(),
            ended: WallTime::default(),
            reason: EndReason::Resigned,
            gap: None,
        };
        let tokens = |history: &History| {
            history.as_slice().iter().map(|tenure| tenure.token.get()).collect::<Vec<_>>()
        };
        let length = HISTORY_LENGTH as u64;
        let mut history = History::default();
        (1..=length).for_each(|token| history.push(past(token)));
        let copy = history.clone();
        history.push(past(length + 1));
        assert_eq!(tokens(&copy), (1..=length).collect::<Vec<_>>());
        assert_eq!(tokens(&history), (2..=length + 1).collect::<Vec<_>>());
        for original in [History::default(), history] {
            let text = serde_json::to_string(&original).expect("serializes");
            assert_eq!(serde_json::from_str::<History>(&text).expect("deserializes"), original);
        }
    }
}
