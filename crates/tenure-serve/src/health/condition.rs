//! The kinds and conditions of work, and their names in JSON, metrics and text.

use super::Coverage;

/// What a name is used for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// Work that runs continuously. Each partition is one, too.
    Service,
    /// Work that runs to completion.
    Job,
    /// Mutual exclusion only.
    Lock,
    /// A service with partitions, as a whole.
    Partitioned(Coverage),
    /// A seat of such a service, its count, or a partition that it no longer has.
    Internal,
    /// Its leaders have reported nothing.
    Election,
}

impl Kind {
    /// One lower-case word.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Service => "service",
            Self::Job => "job",
            Self::Lock => "lock",
            Self::Partitioned(_) => "partitioned",
            Self::Internal => "internal",
            Self::Election => "election",
        }
    }

    /// The numbers of partitions, if it has any.
    pub fn coverage(self) -> Option<Coverage> {
        if let Self::Partitioned(coverage) = self { Some(coverage) } else { None }
    }
}

/// The states of a Nagios plugin, the worst last.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// Nothing to do.
    Ok,
    /// It works, but may not survive another failure.
    Warning,
    /// Nobody can tell whether it works.
    Unknown,
    /// It does not work.
    Critical,
}

impl Severity {
    /// One lower-case word.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Warning => "warning",
            Self::Unknown => "unknown",
            Self::Critical => "critical",
        }
    }
}

/// How the work is doing. The variants are ordered from harmless to worst: if several apply, the later one
/// counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Condition {
    /// It has no candidates, and no record says that it should.
    Idle,
    /// A lock that nobody holds.
    Free,
    /// It has a leader, which does not report that its work is running.
    Led,
    /// The job was removed from its crontab.
    Removed,
    /// The job is in a crontab, and has not run yet.
    Scheduled,
    /// An operator has acknowledged the job's failure.
    Acknowledged,
    /// The job's last run succeeded.
    Succeeded,
    /// The service's command or the job is running.
    Running,
    /// The job's last run failed, and another attempt is due.
    Retrying,
    /// An operator paused it, and no service waits.
    Paused,
    /// It is paused, so its leader would not be replaced.
    NoFailover,
    /// The service has failed three times without recovering in between.
    Unstable,
    /// The service is running again after a single crash.
    Restarted,
    /// A version of a crontab has waited for ten minutes to take over.
    CrontabWaiting,
    /// The name runs both with and without partitions.
    RunsTwice,
    /// A paused service has lost its leader.
    PausedWithoutLeader,
    /// The store has never seen the name, or has forgotten it.
    NeverRun,
    /// No quorum or store confirms who leads.
    Unknown,
    /// The job's record is damaged, or the reader may not read it.
    Unreadable,
    /// Candidates wait, and none leads.
    Leaderless,
    /// A service has no instance.
    Stopped,
    /// The job has not succeeded in time.
    Overdue,
    /// The job's last run failed, timed out or was lost.
    Failed,
    /// The service waits for a restart, or keeps crashing.
    Restarting,
}

impl Condition {
    /// The name in JSON and metrics.
    pub fn as_str(self) -> &'static str {
        self.properties().0
    }

    /// At most three words, for people.
    pub fn label(self) -> &'static str {
        self.properties().1
    }

    /// How urgent it is.
    pub fn severity(self) -> Severity {
        self.properties().2
    }

    /// Whether it has a leader, or should have one. Tables list the others last.
    pub fn is_in_use(self) -> bool {
        let has_ended = matches!(self, Self::Removed | Self::Acknowledged | Self::Succeeded);
        !has_ended && !matches!(self, Self::Idle | Self::Free | Self::Scheduled)
    }

    fn properties(self) -> (&'static str, &'static str, Severity) {
        use Severity::{Critical, Ok, Unknown, Warning};
        match self {
            Self::Idle => ("idle", "idle", Ok),
            Self::Free => ("free", "free", Ok),
            Self::Led => ("led", "led", Ok),
            Self::Removed => ("removed", "removed", Ok),
            Self::Scheduled => ("scheduled", "scheduled", Ok),
            Self::Acknowledged => ("acknowledged", "acknowledged", Ok),
            Self::Succeeded => ("succeeded", "succeeded", Ok),
            Self::Running => ("running", "running", Ok),
            Self::Retrying => ("retrying", "retrying", Ok),
            Self::Paused => ("paused", "paused", Ok),
            Self::NoFailover => ("no_failover", "no failover", Warning),
            Self::Unstable => ("unstable", "repeated failures", Warning),
            Self::Restarted => ("restarted", "running again", Warning),
            Self::CrontabWaiting => ("crontab_waiting", "crontab waits", Warning),
            Self::RunsTwice => ("runs_twice", "runs twice", Warning),
            Self::PausedWithoutLeader => ("paused_without_leader", "paused, no leader", Warning),
            Self::NeverRun => ("never_run", "never run", Unknown),
            Self::Unknown => ("unknown", "unknown", Unknown),
            Self::Unreadable => ("unreadable", "unreadable run record", Critical),
            Self::Leaderless => ("leaderless", "no leader", Critical),
            Self::Stopped => ("stopped", "stopped", Critical),
            Self::Overdue => ("overdue", "overdue", Critical),
            Self::Failed => ("failed", "failed", Critical),
            Self::Restarting => ("restarting", "restarting", Critical),
        }
    }
}
