//! The version of a cluster: what its log may hold.
//!
//! Every node applies every entry, so an entry that one of them cannot read in full would make
//! their states differ. What came after the first release therefore needs a later version, and the
//! cluster gets it by an entry of its own, once all its nodes speak it.

use alloc::format;
use serde::{Deserialize, Serialize};

use super::{Command, MemberChange, Refusal};

/// The versions of a cluster that a program can work with.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Versions {
    /// The lowest.
    pub least: u16,
    /// The highest.
    pub most: u16,
}

impl Versions {
    /// What a program speaks if it does not say so, and what every new cluster begins with.
    pub const FIRST: Self = Self { least: 1, most: 1 };
    /// What this build speaks.
    pub const HERE: Self = Self { least: 1, most: 4 };
    /// From this version on, the ledger keeps the runs of jobs and the state of services.
    pub const WORK_REPORTS: u16 = 4;
    /// From this version on, a client of etcd contends also by a key that names its lease with a sign.
    pub(super) const SIGNED: u16 = 3;
    /// From this version on, elections whose work is remembered are the last to be forgotten.
    pub(super) const REMEMBERS: u16 = 3;

    /// Whether a program that speaks these can be part of a cluster of that version.
    #[must_use]
    pub fn includes(self, version: u16) -> bool {
        (self.least..=self.most).contains(&version)
    }
}

impl Default for Versions {
    fn default() -> Self {
        Self::FIRST
    }
}

impl Command {
    /// The lowest version of the cluster whose log may hold this: every field and every kind of
    /// command that an older program would not read needs a later one.
    #[must_use]
    pub fn needs(&self) -> u16 {
        match self {
            Self::Member(MemberChange::Raise { version, .. }) => *version,
            Self::Transact(_) | Self::LimitRecords(_) => 2,
            Self::Report { .. } | Self::RecordOutage(_) => Versions::WORK_REPORTS,
            // A lease's leadership is a record, and its number may be taken again: an older program
            // knows neither.
            Self::OpenSession { session, .. } if session.is_lease() => 2,
            _ => Versions::FIRST.least,
        }
    }

    /// Whether a cluster of that version can take this.
    ///
    /// # Errors
    /// [`Refusal::Later`], which says what is missing.
    pub fn check_version(&self, version: u16) -> Result<(), Refusal> {
        let needed = self.needs();
        if needed <= version {
            return Ok(());
        }
        let why = format!(
            "this needs version {needed} of the cluster, which has version {version}: it is raised as \
             soon as all nodes run a program that speaks it (tenure cluster status)"
        );
        Err(Refusal::Later { why })
    }
}

#[cfg(test)]
mod tests {
    use alloc::{string::String, vec::Vec};

    use super::*;
    use crate::{
        Incarnation, NodeName, SessionId, WallTime,
        ledger::{EventKind, Ledger, Members, Outcome},
        timing::Ttl,
    };

    fn raise(ledger: &mut Ledger, change: MemberChange) -> (Outcome, Vec<EventKind>) {
        let applied = ledger.apply(None, WallTime::default(), Command::Member(change));
        (applied.outcome, applied.events.into_iter().map(|event| event.kind).collect())
    }

    #[test]
    fn a_version_is_raised_once_never_lowered_and_not_past_a_node_that_was_not_asked() {
        let name = |name: &str| NodeName::new(name).expect("a name of letters");
        let founders = [(name("a"), String::from("a:1")), (name("b"), String::from("b:1"))];
        let mut ledger = Ledger::new(Members::founding(founders));
        assert_eq!(ledger.version(), 1);
        // Data of the first version says nothing of it.
        let written = serde_json::to_value(ledger.members()).expect("it can be written");
        assert!(written.get("version").is_none(), "{written}");

        let asked = ledger.members().raise_to(2);
        let (id, name, address) = (ledger.members().next_id(), name("c"), String::from("c:1"));
        let role = crate::ledger::Role::Learner;
        let add = MemberChange::Add { id, name, address, directory: 3, role, zone: None };
        raise(&mut ledger, add);
        assert!(
            matches!(raise(&mut ledger, asked), (Outcome::Refused(_), events) if events.is_empty())
        );
        assert_eq!(ledger.version(), 1);

        let asked = ledger.members().raise_to(2);
        let raised = [EventKind::VersionRaised { version: 2 }];
        assert_eq!(raise(&mut ledger, asked.clone()), (Outcome::Done, raised.to_vec()));
        assert_eq!(raise(&mut ledger, asked), (Outcome::Done, Vec::new()));
        let lower = ledger.members().raise_to(1);
        assert_eq!(raise(&mut ledger, lower), (Outcome::Done, Vec::new()));
        assert_eq!(ledger.version(), 2);
    }

    #[test]
    fn what_the_log_must_not_hold_yet_is_refused_with_what_is_missing() {
        let ttl = Ttl::new(core::time::Duration::from_secs(1)).expect("a length");
        let open = |session| Command::OpenSession { session, ttl, supersedes: None };
        for later in [
            Command::Member(MemberChange::Raise { version: 2, highest: 0 }),
            open(SessionId::lease(7)),
        ] {
            assert_eq!(later.check_version(2), Ok(()));
            let Err(Refusal::Later { why }) = later.check_version(1) else { panic!("not refused") };
            assert!(why.contains("needs version 2") && why.contains("has version 1"), "{why}");
        }
        let process = Incarnation::from_random(7);
        assert_eq!(open(SessionId { process, number: 1 }).check_version(1), Ok(()));
    }
}
