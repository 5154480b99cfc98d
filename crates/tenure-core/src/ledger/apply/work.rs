//! Applies leaders' reports about job runs and service states.

use super::{Applier, CommandResult, limit_refusal};
use crate::{
    ElectionName, Token,
    ledger::{Ledger, MAX_RUNS, Outcome, Refusal, Versions},
    work::{FailureReason, Job, JobUpdate, MergeRules, Run, Work, WorkReport},
};

impl Applier<'_> {
    /// Accepts a report from the current tenure or a recent one: the result of a run is still true
    /// after its lease was lost. No event is emitted, because older watchers could not decode it.
    pub(super) fn report(
        &mut self,
        name: &ElectionName,
        token: Token,
        report: WorkReport,
    ) -> CommandResult {
        if matches!(report, WorkReport::Update(JobUpdate::Declare { .. }))
            && !self.ledger.elections.contains(name)
        {
            self.make_room(name)?;
            // Observers have seen this revision for every name that the ledger lacks.
            self.ledger.elections.get_or_default(name).revision = self.ledger.forgotten;
            self.update_idle(name);
        }
        let version = self.ledger.version();
        let election = self.election(name)?;
        if let WorkReport::Update(_) = report {
            self.ledger.update_work(name, |work| work.apply(report, Job::MAX_RUNS));
            return Ok(Outcome::Done);
        }
        let current_token = election.token();
        let latest_token = current_token.or(election.history().next_back().map(|past| past.token));
        let ended_at = election.past_tenure(token).map(|past| past.ended);
        if current_token != Some(token) && ended_at.is_none() {
            return Err(Refusal::NotLeader {
                election: name.clone(),
                given: token,
                current: current_token,
            });
        }
        if !report.is_valid_for(token) {
            return Err(limit_refusal(
                "bytes in the slot or host of the tenure's run",
                Run::MAX_TEXT_LEN,
            ));
        }
        if let WorkReport::ServiceFailure(failure) = &report
            && failure.reason == FailureReason::Vanished
            && current_token == Some(token)
        {
            let (joined, ended) = (election.leader_joined(version), self.ledger.revision.get());
            self.ledger.update_work(name, |work| {
                work.failures.record_vanished(failure.clone(), joined, ended);
            });
            return Ok(Outcome::Done);
        }
        let rules = self.ledger.merge_rules();
        let (now, records_causes) = (self.ledger.now, version >= Versions::END_CAUSES);
        self.ledger.update_work(name, |work| {
            if records_causes && let WorkReport::Service(status) = &report {
                work.track_restarts(status, now);
            }
            let was_lock = work.is_lock;
            work.merge(report, Job::MAX_RUNS, rules);
            if rules != MergeRules::Version4 && latest_token != Some(token) {
                work.is_lock = was_lock;
            }
            if let (Some(job), Some(ended_at)) = (&mut work.job, ended_at) {
                job.end_tenure(token, Some(ended_at));
            }
        });
        self.ledger.trim_runs(MAX_RUNS);
        Ok(Outcome::Done)
    }
}

impl Ledger {
    pub(super) fn merge_rules(&self) -> MergeRules {
        match self.version() {
            ..Versions::JOB_RUNS => MergeRules::Version4,
            Versions::JOB_RUNS..Versions::FAILED_RUNS => MergeRules::Version5,
            Versions::FAILED_RUNS..Versions::DECLARED_JOBS => MergeRules::Version7,
            Versions::DECLARED_JOBS.. => MergeRules::Current,
        }
    }

    fn update_work(&mut self, name: &ElectionName, update: impl FnOnce(&mut Work)) {
        let Some(election) = self.elections.get_mut(name) else { return };
        let work = election.work.get_or_insert_default();
        self.runs.remove(name, work.job.as_ref());
        update(work);
        self.runs.insert(name, work.job.as_ref());
    }

    /// Drops the oldest runs until at most `max` are left.
    fn trim_runs(&mut self, max: usize) {
        while let Some(name) = self.runs.next_to_trim(max) {
            let job = self.election(&name).and_then(|election| election.work()?.job.clone());
            let Some(mut job) = job else { continue };
            let count = job.runs().len();
            job.trim(count.saturating_sub(1), self.merge_rules());
            // A job with only protected runs stays out of the index until its next report.
            if job.runs().len() < count {
                self.update_work(&name, |work| work.job = Some(job));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use alloc::vec::Vec;
    use core::time::Duration;

    use super::*;
    use crate::{
        Incarnation, SessionId, Value, WallTime,
        ledger::{Command, Outage, Precedence, SessionEnd},
        timing::Ttl,
        work::{
            EndCause, ExitStatus, FailureReason, FollowUp, JobState, RunResult, ServiceFailure,
            ServiceState, ServiceStatus,
        },
    };

    const NOW: WallTime = WallTime::from_micros(1_000_000);

    fn name(text: &str) -> ElectionName {
        text.parse().expect("a valid name")
    }

    /// Elects a new session, and returns its run.
    fn elect(ledger: &mut Ledger, election: &str) -> (SessionId, Run) {
        let process = Incarnation::from_random(ledger.revision().get() + 1);
        let session = SessionId { process, number: 1 };
        let ttl = Ttl::new(Duration::from_secs(5)).expect("a valid ttl");
        ledger.apply(None, NOW, Command::OpenSession { session, ttl, supersedes: None });
        let campaign = Command::Campaign {
            session,
            election: name(election),
            candidate: "a".parse().expect("a valid id"),
            value: Value::default(),
            precedence: Precedence::default(),
        };
        let Outcome::Leading { token } = ledger.apply(None, NOW, campaign).outcome else {
            panic!("{election} is held");
        };
        (session, Run::start("slot", 1, "host", token, NOW))
    }

    fn report(ledger: &mut Ledger, election: &str, run: Run) -> Outcome {
        send(ledger, election, run.token, WorkReport::Run { run, expect_every: None })
    }

    fn send(ledger: &mut Ledger, election: &str, token: Token, report: WorkReport) -> Outcome {
        let command = Command::Report { election: name(election), token, report };
        let applied = ledger.apply(None, NOW, command);
        assert_eq!(applied.events, []);
        applied.outcome
    }

    fn expire(ledger: &mut Ledger, session: SessionId) {
        let reason = SessionEnd::Expired { silent: Duration::ZERO };
        ledger.apply(None, NOW, Command::CloseSession { session, reason });
    }

    fn results(ledger: &Ledger, election: &str) -> Vec<RunResult> {
        let work = ledger.election(&name(election)).and_then(|election| election.work());
        let runs = work.and_then(|work| work.job.as_ref()).map_or(&[][..], Job::runs);
        runs.iter().map(|run| run.result).collect()
    }

    fn ledger_at(version: u16) -> Ledger {
        let mut ledger = Ledger::default();
        ledger.apply(None, NOW, Command::Member(ledger.members().raise_to(version)));
        ledger
    }

    /// Starts and ends a tenure of "job", and returns its run without reporting it.
    fn past_run(ledger: &mut Ledger) -> Run {
        let (session, run) = elect(ledger, "job");
        expire(ledger, session);
        run
    }

    fn job(ledger: &Ledger) -> &Job {
        let election = ledger.election(&name("job"));
        election.and_then(|election| election.work()?.job.as_ref()).expect("a run was reported")
    }

    #[test]
    fn grant_that_is_given_straight_back_leaves_a_lock_a_lock() {
        for (held_secs, is_service, expects_leader) in
            [(0, false, false), (0, true, true), (9, false, true)]
        {
            let mut ledger = ledger_at(Versions::JOB_RUNS);
            let token = past_run(&mut ledger).token;
            send(&mut ledger, "job", token, WorkReport::Lock);
            let (session, run) = elect(&mut ledger, "job");
            if is_service {
                send(&mut ledger, "job", run.token, service(run.token));
            }
            let at = WallTime::from_micros(NOW.as_micros() + held_secs * 1_000_000);
            ledger.apply(
                None,
                at,
                Command::Resign { session, election: name("job"), token: run.token },
            );
            let election = ledger.election(&name("job")).expect("it was used");
            assert_eq!((election.token(), election.expects_leader()), (None, expects_leader));
        }
    }

    fn service(token: Token) -> WorkReport {
        let (state, since, last_exit) = (ServiceState::Running, NOW, None);
        WorkReport::Service(ServiceStatus {
            token,
            sequence: 1,
            state,
            since,
            restarts: 0,
            failures: 0,
            last_exit,
        })
    }

    fn second(count: u64) -> WallTime {
        WallTime::from_micros(count * 1_000_000)
    }

    /// Ends the tenure at this second, and elects another. Returns the recorded cause, the gap, and
    /// the downtime of all causes, in seconds.
    fn resign_at(
        ledger: &mut Ledger,
        (session, run): (SessionId, Run),
        at: u64,
    ) -> (Option<EndCause>, u64, u64) {
        let resign = Command::Resign { session, election: name("job"), token: run.token };
        ledger.apply(None, second(at), resign);
        elect(ledger, "job");
        let election = ledger.election(&name("job")).expect("it is led");
        let downtime = election.work().map(|work| work.downtime.clone()).unwrap_or_default();
        let gap = election.tenure().and_then(|tenure| tenure.gap).expect("it follows another");
        let total = EndCause::ALL.map(|cause| downtime.total(cause).as_secs()).iter().sum();
        (downtime.cause_of(run.token), gap.as_secs(), total)
    }

    /// Regression: a resignation that had waited for the quorum counted as a sign of life.
    #[test]
    fn gap_includes_the_outages_that_ended_a_tenure_from_version_6() {
        let outage = Some(EndCause::QuorumOutage);
        for (version, is_lock, resigned_at, expected) in [
            (6, false, 41, (outage, 31, 31)),
            (6, true, 41, (outage, 31, 0)),
            (6, false, 55, (None, 0, 0)),
            (5, false, 41, (None, 0, 0)),
        ] {
            let mut ledger = ledger_at(version);
            let tenure = elect(&mut ledger, "job");
            if is_lock {
                send(&mut ledger, "job", tenure.1.token, WorkReport::Lock);
            }
            // The tenure survives the first outage.
            for (since, until) in [(2, 4), (10, 19), (20, 40)] {
                let outage = Outage { since: second(since), until: second(until) };
                ledger.apply(None, outage.until, Command::RecordOutage(outage));
            }
            assert_eq!(resign_at(&mut ledger, tenure, resigned_at), expected);
        }
    }

    #[test]
    fn cause_is_the_failure_for_which_the_leader_resigned() {
        use {FailureReason as Reason, ServiceState as State};
        for (state, code, reason, cause) in [
            (State::Restarting, 1, Some(Reason::Crashed), Some(EndCause::CrashLoop)),
            (State::Restarting, 0, None, Some(EndCause::CrashLoop)),
            (State::Restarting, 0, Some(Reason::CheckFailed), Some(EndCause::CheckFailed)),
            (State::Stopping, 0, Some(Reason::PromoteFailed), Some(EndCause::PromoteFailed)),
            (State::Exited, 1, None, Some(EndCause::Crashed)),
            (State::Exited, 0, None, None),
            (State::Running, 1, Some(Reason::Crashed), None),
        ] {
            let mut ledger = ledger_at(6);
            let tenure = elect(&mut ledger, "job");
            let token = tenure.1.token;
            let WorkReport::Service(status) = service(token) else { unreachable!() };
            let status = ServiceStatus { state, last_exit: Some(ExitStatus::Code(code)), ..status };
            send(&mut ledger, "job", token, WorkReport::Service(status));
            if let Some(reason) = reason {
                let failure = ServiceFailure::new(token, 1, "a", NOW, reason);
                send(&mut ledger, "job", token, WorkReport::ServiceFailure(failure));
            }
            assert_eq!(resign_at(&mut ledger, tenure, 9).0, cause, "{state:?}, {reason:?}");
        }
    }

    /// Regression: the outage of a service whose standbys were all ineligible counted as idle.
    #[test]
    fn lost_service_without_a_standby_is_down() {
        let cause_of = |ledger: &Ledger, token| {
            ledger.election(&name("job"))?.work()?.downtime.cause_of(token)
        };
        let mut ledger = ledger_at(6);
        let unreported = past_run(&mut ledger).token;
        let (session, run) = elect(&mut ledger, "job");
        send(&mut ledger, "job", run.token, service(run.token));
        expire(&mut ledger, session);
        assert_eq!(cause_of(&ledger, unreported), None);
        assert_eq!(cause_of(&ledger, run.token), Some(EndCause::NoStandby));
        let passed_on = elect(&mut ledger, "job");
        assert_eq!(resign_at(&mut ledger, passed_on, 9).0, Some(EndCause::NoStandby));
    }

    #[test]
    fn gap_after_a_crash_loop_begins_when_the_command_last_worked() {
        let mut ledger = ledger_at(6);
        let tenure = elect(&mut ledger, "job");
        let token = tenure.1.token;
        let WorkReport::Service(status) = service(token) else { unreachable!() };
        // The command runs from 1 to 5, from 6 to 20, and then twice for a second.
        let states = [ServiceState::Running, ServiceState::Restarting].into_iter().cycle();
        for ((sequence, at), state) in (1..).zip([1, 5, 6, 20, 22, 23, 27, 28]).zip(states) {
            let status = ServiceStatus { sequence, state, since: second(at), ..status.clone() };
            let report = WorkReport::Service(status);
            ledger.apply(
                None,
                second(at),
                Command::Report { election: name("job"), token, report },
            );
        }
        assert_eq!(resign_at(&mut ledger, tenure, 28), (Some(EndCause::CrashLoop), 8, 8));
    }

    #[test]
    fn vanished_leader_is_a_failure_from_version_9_unless_something_explains_it() {
        for (version, event, count) in
            [(9, "", 1), (8, "", 0), (9, "deploy", 0), (9, "eviction", 0), (9, "outage", 0)]
        {
            let mut ledger = ledger_at(version);
            let (session, Run { token, .. }) = elect(&mut ledger, "job");
            let WorkReport::Service(mut status) = service(token) else { unreachable!() };
            let outage = Outage { since: second(2), until: second(20) };
            let eviction = Command::Evict { election: name("job"), if_token: None, ban: None };
            match event {
                "deploy" => status.state = ServiceState::Stopping,
                "eviction" => _ = ledger.apply(None, NOW, eviction),
                "outage" => _ = ledger.apply(None, outage.until, Command::RecordOutage(outage)),
                _ => {}
            }
            send(&mut ledger, "job", token, WorkReport::Service(status));
            expire(&mut ledger, session);
            let work = ledger.election(&name("job")).and_then(|it| it.work()).expect("a service");
            assert_eq!(work.failures.as_slice().len(), count, "{version} {event}");
        }
    }

    #[test]
    fn vanished_leader_waits_for_a_replacement_from_version_10() {
        for (version, expected) in [(9, [false; 3]), (10, [true, false, false])] {
            let mut ledger = ledger_at(version);
            for (count, is_excused) in (1..).zip(expected) {
                let (session, Run { token, .. }) = elect(&mut ledger, "job");
                send(&mut ledger, "job", token, service(token));
                expire(&mut ledger, session);
                let work =
                    ledger.election(&name("job")).and_then(|it| it.work()).expect("a service");
                assert_eq!(work.failures.as_slice()[0].series_start.is_some(), is_excused);
                assert_eq!(work.failures.is_failing(ledger.now), count == 3);
            }
        }
    }

    fn is_watched(ledger: &Ledger) -> bool {
        ledger.election(&name("job")).is_some_and(|election| election.importance().is_some())
    }

    #[test]
    fn deadline_and_last_attempt_survive_manual_runs_from_version_5() {
        for (version, survives) in [(4, false), (5, true)] {
            let mut ledger = ledger_at(version);
            let run = past_run(&mut ledger);
            let expect_every = Some(Duration::from_secs(60));
            send(&mut ledger, "job", run.token, WorkReport::Run { run, expect_every });
            for _ in 0..Job::MAX_RUNS {
                let run = Run { slot: Value::default(), ..past_run(&mut ledger) };
                report(&mut ledger, "job", run);
            }
            assert_eq!(job(&ledger).expect_every().is_some(), survives);
            assert_eq!(job(&ledger).runs()[0].took_slot(), survives);
            assert_eq!(job(&ledger).runs().len(), Job::MAX_RUNS);
        }
    }

    #[test]
    fn dropped_runs_are_counted_from_version_7() {
        for (version, expected) in [(6, Job::MAX_RUNS), (7, Job::MAX_RUNS + 3)] {
            let mut ledger = ledger_at(version);
            for _ in 0..Job::MAX_RUNS + 3 {
                let (session, run) = elect(&mut ledger, "job");
                report(&mut ledger, "job", run);
                expire(&mut ledger, session);
            }
            assert_eq!(job(&ledger).failed_runs().count, expected as u64);
        }
    }

    #[test]
    fn only_a_run_of_the_same_slot_is_a_retry_from_version_9() {
        let (same, later) = ("2026-12-17T13:00:00+01:00", "2026-12-18T12:00:00Z");
        for (version, slot, is_retry) in [(8, later, true), (9, later, false), (9, same, true)] {
            let mut ledger = ledger_at(version);
            for (slot, attempt) in [("2026-12-17T12:00:00Z", 1), (slot, 2)] {
                let run = Run::start(slot, attempt, "host", past_run(&mut ledger).token, NOW);
                let follow_up = FollowUp { retry_at: Some(NOW), ..FollowUp::default() };
                let run = run.finish(RunResult::Failed(None), NOW);
                report(&mut ledger, "job", Run { follow_up: Some(follow_up.into()), ..run });
            }
            let expected = if is_retry { JobState::Retrying } else { JobState::Failed };
            assert_eq!(job(&ledger).state(NOW), expected, "{version} {slot}");
        }
    }

    #[test]
    fn global_bound_spares_protected_runs() {
        let mut ledger = ledger_at(5);
        for (slot, is_backfill) in
            [("a", false), ("b", false), ("", false), ("c", true), ("d", true)]
        {
            let slot = Value::new(slot).expect("a valid value");
            let run = Run { slot, is_backfill, ..past_run(&mut ledger) };
            report(&mut ledger, "job", run);
        }
        ledger.trim_runs(0);
        let slots: Vec<_> = job(&ledger).runs().iter().map(|run| run.slot.as_str()).collect();
        assert_eq!(slots, ["b", "", "d"]);
        ledger.apply(None, NOW, Command::Forget { election: name("job") });
        assert!(ledger.runs.is_empty());
    }

    #[test]
    fn lock_report_describes_only_its_own_tenure_from_version_5() {
        for (version, is_current) in [(4, false), (5, true)] {
            let mut ledger = ledger_at(version);
            let first = past_run(&mut ledger).token;
            send(&mut ledger, "job", first, WorkReport::Lock);
            assert!(!is_watched(&ledger));
            let second = past_run(&mut ledger).token;
            assert_eq!(is_watched(&ledger), is_current);
            send(&mut ledger, "job", first, WorkReport::Lock);
            assert_eq!(is_watched(&ledger), is_current, "after a late lock report");
            let third = past_run(&mut ledger).token;
            send(&mut ledger, "job", third, WorkReport::Lock);
            send(&mut ledger, "job", second, service(second));
            assert_eq!(is_watched(&ledger), !is_current, "after a late service report");
        }
    }

    #[test]
    fn vacancy_after_a_service_is_watched_although_the_name_is_a_job() {
        let mut ledger = ledger_at(5);
        for _ in 0..2 {
            let (session, run) = elect(&mut ledger, "job");
            let (token, slot) = (run.token, run.slot.clone());
            ledger.apply(None, NOW, Command::Take { election: name("job"), token, slot });
            report(&mut ledger, "job", run);
            expire(&mut ledger, session);
            let token = past_run(&mut ledger).token;
            assert!(!is_watched(&ledger), "an instance that skips the slot reports nothing");
            send(&mut ledger, "job", token, service(token));
            assert!(is_watched(&ledger));
        }
    }

    #[test]
    fn run_is_lost_with_its_session_and_a_late_result_corrects_that() {
        let mut ledger = Ledger::default();
        let (session, run) = elect(&mut ledger, "job");
        report(&mut ledger, "job", run.clone());
        assert_eq!(results(&ledger, "job"), [RunResult::Running]);
        expire(&mut ledger, session);
        assert_eq!(results(&ledger, "job"), [RunResult::Lost]);
        report(&mut ledger, "job", run.clone());
        assert_eq!(results(&ledger, "job"), [RunResult::Lost]);
        report(&mut ledger, "job", run.finish(RunResult::Succeeded, NOW));
        assert_eq!(results(&ledger, "job"), [RunResult::Succeeded]);
    }

    #[test]
    fn run_reported_after_its_tenure_ended_is_marked_lost() {
        let mut ledger = Ledger::default();
        let (session, run) = elect(&mut ledger, "job");
        expire(&mut ledger, session);
        report(&mut ledger, "job", run);
        assert_eq!(results(&ledger, "job"), [RunResult::Lost]);
    }

    #[test]
    fn token_that_never_led_cannot_report() {
        let mut ledger = Ledger::default();
        elect(&mut ledger, "job");
        let outcome = report(&mut ledger, "job", Run::start("", 1, "", Token::new(999), NOW));
        assert!(matches!(outcome, Outcome::Refused(Refusal::NotLeader { .. })), "{outcome:?}");
        assert_eq!(results(&ledger, "job"), []);
    }

    #[test]
    fn oldest_runs_are_dropped_first_and_each_job_keeps_two() {
        let mut ledger = Ledger::default();
        for election in ["old"; 5].into_iter().chain(["new"; 5]) {
            let (session, run) = elect(&mut ledger, election);
            report(&mut ledger, election, run);
            expire(&mut ledger, session);
        }
        let counts = |ledger: &Ledger| ["old", "new"].map(|job| results(ledger, job).len());
        ledger.trim_runs(8);
        assert_eq!(counts(&ledger), [3, 5]);
        ledger.trim_runs(0);
        assert_eq!(counts(&ledger), [2, 2]);
        for election in ["old", "new"] {
            ledger.apply(None, NOW, Command::Forget { election: name(election) });
        }
        assert!(ledger.runs.is_empty());
    }
}
