//! The cluster version, which determines the commands that the log may contain.
//!
//! Every node applies every entry, so states would diverge if one node could not fully decode an
//! entry. Everything added after the first release therefore requires a later version. A log entry
//! raises the version once all nodes support it.

use alloc::format;
use serde::{Deserialize, Serialize};

use super::{Command, MemberChange, Refusal};
use crate::work::{FailureReason, JobUpdate, Run, WorkReport};

/// The range of cluster versions that a build supports.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Versions {
    /// The minimum.
    #[serde(rename = "least")]
    pub min: u16,
    /// The maximum.
    #[serde(rename = "most")]
    pub max: u16,
}

impl Versions {
    /// Assumed for a peer that advertises no range. Every new cluster starts at this version.
    pub const FIRST: Self = Self { min: 1, max: 1 };
    /// The versions that this build supports.
    pub const SUPPORTED: Self = Self { min: 1, max: 10 };
    /// Nodes refuse a node or client that supports no version from this one on. Lower versions remain
    /// [supported](Self::SUPPORTED), because old logs must replay.
    pub const MIN_PEER: u16 = 10;
    /// From this version on, the ledger keeps the runs of jobs and the state of services.
    pub const WORK_REPORTS: u16 = 4;
    /// From this version on, runs have reasons and may be backfills, a job keeps its deadline, idle
    /// jobs are dropped last, and a lock report describes only its own tenure.
    pub const JOB_RUNS: u16 = 5;
    /// From this version on, runs name their schedule, and jobs keep their missed ticks.
    pub const SCHEDULES: u16 = 6;
    /// From this version on, a gap includes the outage that caused it, and its cause is kept.
    pub(super) const END_CAUSES: u16 = 6;
    /// From this version on, a job counts the failed runs that it drops from its record.
    pub(super) const FAILED_RUNS: u16 = 7;
    /// From this version on, a job records its retry and its crontab, and can be acknowledged or removed.
    pub const FOLLOW_UPS: u16 = 8;
    /// From this version on, a job can exist before its first run, a lost run can be marked as
    /// reported, and a service's leader that vanishes counts as a failure. Only a run of the same slot is a retry.
    pub const DECLARED_JOBS: u16 = 9;
    /// From this version on, a service's leader that vanishes counts as a failure only once a candidate that
    /// joined after it has vanished too. So a deploy does not look like a crash loop.
    pub(super) const VANISHED_SERIES: u16 = 10;
    /// From this version on, stopped services are dropped last, like jobs.
    pub(super) const KEEPS_SERVICES: u16 = 10;
    /// From this version on, a campaign key may contain a negative lease id with a sign.
    pub(super) const SIGNED_LEASE_IDS: u16 = 3;
    /// From this version on, idle elections with a claimed slot are dropped last.
    pub(super) const KEEPS_SLOTS: u16 = 3;

    /// Whether the range includes this version.
    #[must_use]
    pub fn includes(self, version: u16) -> bool {
        (self.min..=self.max).contains(&version)
    }
}

impl Default for Versions {
    fn default() -> Self {
        Self::FIRST
    }
}

impl WorkReport {
    /// The lowest cluster version whose nodes can all decode the whole report.
    #[doc(hidden)]
    #[must_use]
    pub fn min_version(&self) -> u16 {
        match self {
            Self::Service(_) | Self::Lock => Versions::WORK_REPORTS,
            Self::Run { run, expect_every: _ } => min_version_of(run),
            Self::JobRun { run, deadline: _ } => min_version_of(run).max(Versions::JOB_RUNS),
            Self::ServiceFailure(failure) if failure.series_start.is_some() => {
                Versions::VANISHED_SERIES
            }
            Self::ServiceFailure(failure) if failure.reason == FailureReason::Vanished => {
                Versions::DECLARED_JOBS
            }
            Self::ServiceFailure(_) => Versions::JOB_RUNS,
            Self::Gap(_) => Versions::SCHEDULES,
            Self::Update(JobUpdate::Declare { .. } | JobUpdate::Reported { .. }) => {
                Versions::DECLARED_JOBS
            }
            Self::Update(_) => Versions::FOLLOW_UPS,
        }
    }
}

fn min_version_of(run: &Run) -> u16 {
    // Without `..`, a new field does not compile until it has a version.
    let Run {
        slot: _,
        attempt: _,
        host: _,
        token: _,
        started: _,
        ended: _,
        result: _,
        reason,
        is_backfill,
        schedule,
        follow_up,
    } = run;
    match (schedule, reason, is_backfill) {
        _ if follow_up.is_some() => Versions::FOLLOW_UPS,
        (Some(_), _, _) => Versions::SCHEDULES,
        (None, None, false) => Versions::WORK_REPORTS,
        (None, _, _) => Versions::JOB_RUNS,
    }
}

impl Command {
    /// The minimum cluster version for this command. Every command or field that an older build
    /// cannot decode requires a later version.
    #[must_use]
    pub fn min_version(&self) -> u16 {
        match self {
            Self::Member(MemberChange::Raise { version, .. }) => *version,
            Self::Transact(_) | Self::LimitRecords(_) => 2,
            Self::Report { report, .. } => report.min_version(),
            Self::RecordOutage(_) => Versions::WORK_REPORTS,
            // Older builds support neither leader records for leases nor reusing a lease's number.
            Self::OpenSession { session, .. } if session.is_lease() => 2,
            _ => Versions::FIRST.min,
        }
    }

    /// Checks that a cluster of this version accepts the command.
    ///
    /// # Errors
    /// [`Refusal::Later`] with the required version.
    pub fn check_version(&self, version: u16) -> Result<(), Refusal> {
        let required = self.min_version();
        if required <= version {
            return Ok(());
        }
        let reason = format!(
            "this needs version {required} of the cluster, which has version {version}: the version \
             is raised as soon as all nodes run a build that supports it (tenure cluster status)"
        );
        Err(Refusal::Later { why: reason })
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
    fn version_only_increases_and_requires_unchanged_membership() {
        let name = |name: &str| NodeName::new(name).expect("a valid name");
        let founders = [(name("a"), String::from("a:1")), (name("b"), String::from("b:1"))];
        let mut ledger = Ledger::new(Members::founding(founders));
        assert_eq!(ledger.version(), 1);
        // Version 1 is not serialized.
        let json = serde_json::to_value(ledger.members()).expect("serializes");
        assert!(json.get("version").is_none(), "{json}");

        let proposal = ledger.members().raise_to(2);
        let id = ledger.members().next_id();
        let name = name("c");
        let address = String::from("c:1");
        let role = crate::ledger::Role::Learner;
        let add = MemberChange::Add { id, name, address, directory: 3, role, zone: None };
        raise(&mut ledger, add);
        assert!(
            matches!(raise(&mut ledger, proposal), (Outcome::Refused(_), events) if events.is_empty())
        );
        assert_eq!(ledger.version(), 1);

        let proposal = ledger.members().raise_to(2);
        let raised = [EventKind::VersionRaised { version: 2 }];
        assert_eq!(raise(&mut ledger, proposal.clone()), (Outcome::Done, raised.to_vec()));
        assert_eq!(raise(&mut ledger, proposal), (Outcome::Done, Vec::new()));
        let lower = ledger.members().raise_to(1);
        assert_eq!(raise(&mut ledger, lower), (Outcome::Done, Vec::new()));
        assert_eq!(ledger.version(), 2);
    }

    #[test]
    fn too_new_command_is_refused_with_the_required_version() {
        let ttl = Ttl::new(core::time::Duration::from_secs(1)).expect("a valid ttl");
        let open = |session| Command::OpenSession { session, ttl, supersedes: None };
        for command in [
            Command::Member(MemberChange::Raise { version: 2, highest: 0 }),
            open(SessionId::lease(7)),
        ] {
            assert_eq!(command.check_version(2), Ok(()));
            let Err(Refusal::Later { why: reason }) = command.check_version(1) else {
                panic!("not refused")
            };
            assert!(
                reason.contains("needs version 2") && reason.contains("has version 1"),
                "{reason}"
            );
        }
        let process = Incarnation::from_random(7);
        assert_eq!(open(SessionId { process, number: 1 }).check_version(1), Ok(()));
    }
}
