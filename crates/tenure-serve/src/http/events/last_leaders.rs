//! Remembers who led, because neither a store nor a node says so during an outage.

use parking_lot::Mutex;
use serde_json::{Value, json};
use tenure_core::{ByName, CandidateId, ElectionName, Token, View, WallTime};
use tenure_quorum::clock;

use crate::json::rfc3339;

/// An agent only samples an external store, and may never see the end of a lock. So entries can pile up. The table is emptied at this size,
/// which limits it to a few megabytes. That only loses a hint for the next outage.
const MAX_ELECTIONS: usize = 1 << 16;

#[derive(Debug)]
struct LastLeader {
    id: CandidateId,
    token: Token,
    since: WallTime,
    /// When this process last saw it lead.
    seen: WallTime,
}

/// The leader of each election that had one when this process last knew its state.
#[derive(Debug, Default)]
pub(crate) struct LastLeaders(Mutex<ByName<LastLeader>>);

impl LastLeaders {
    pub(super) fn record(&self, election: &ElectionName, view: &View) {
        let mut leaders = self.0.lock();
        if leaders.len() >= MAX_ELECTIONS {
            *leaders = ByName::default();
        }
        if let Some(leader) = view.leader() {
            let (id, seen) = (leader.id.clone(), clock::wall_time());
            let last = LastLeader { id, token: leader.token, since: leader.since, seen };
            leaders.insert(election.clone(), last);
        } else if *view == View::Vacant {
            leaders.remove(election);
        }
    }

    /// Notes that the recorded leader still led at this time.
    pub(super) fn confirm(&self, election: &ElectionName, at: WallTime) {
        if let Some(last) = self.0.lock().get_mut(election) {
            last.seen = last.seen.max(at);
        }
    }

    /// `confirmed_at` is the node's last contact with a quorum. A node reports every change, so the leader
    /// still led at that time, even if this process saw it last before then.
    pub(crate) fn to_json(&self, election: &ElectionName, confirmed_at: Option<WallTime>) -> Value {
        let last = self.0.lock().get(election).map(|LastLeader { id, token, since, seen }| {
            let seen = confirmed_at.map_or(*seen, |at| at.max(*seen));
            json!({ "id": id, "token": token, "since": rfc3339(*since), "seen": rfc3339(seen) })
        });
        json!({ "last_known_leader": last })
    }
}
