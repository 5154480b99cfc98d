//! Decides which of a crontab's unnamed entries one replica runs, while replicas have different versions.
//!
//! An edit renames an unnamed entry, so no lease keeps its old and its new job from running the same tick.
//! Instead, one version is *in force*: its replicas lead the election [`version_name`], as in [`Agreement`]. A
//! version is identified by the names of its jobs.
//!
//! An unnamed entry is *open* on a replica, and so scheduled there, while its record says that the version
//! in force has it. That needs no lease, so an entry that both versions have never waits. The version in force opens its
//! other entries in a *takeover*, which first retires the jobs that it lacks.
//!
//! **Invariant:** an entry is opened only after the ticks that the retired jobs have taken, and those take no
//! further one: see [`SlotRequest::unless_removed`](crate::job::SlotRequest::unless_removed).

mod inheritance;
mod takeover;

use alloc::{
    boxed::Box,
    collections::{BTreeMap, BTreeSet, VecDeque},
    format,
};
use core::time::Duration;

use super::{CronJob, JobView, Past};
use crate::{
    Agreement, ElectionName, Moment, NameError, Value, View, WallTime,
    backend::StoreError,
    hash::fnv1a,
    work::{Deadline, Job, JobUpdate},
};
use inheritance::{Additions, Inheritance};
use takeover::Takeover;

/// How long the replicas of the previous version get to fill a vacancy. Behind a pooler they poll for it.
const TAKEOVER_DELAY: Duration = Duration::from_secs(3);
/// A version that has waited for this long is not part of a deploy any more, and raises an alert.
pub const MAX_WAIT: Duration = Duration::from_secs(600);
/// A shorter wait is part of every edit, and is not logged.
const QUIET_WAIT: Duration = Duration::from_secs(5);
/// How often a version that waits lists the jobs, to learn which the version in force has.
const LIST_INTERVAL: Duration = Duration::from_secs(30);
const RETRY_DELAY: Duration = Duration::from_millis(500);

const VERSION_SUFFIX: &str = "/crontab/version";
const WAITING_SUFFIX: &str = "/crontab/waiting";

/// The election whose value is the version in force: `shop/crontab/version`.
///
/// # Errors
/// If the resulting name is too long.
pub fn version_name(app: &ElectionName) -> Result<ElectionName, NameError> {
    ElectionName::new(format!("{app}{VERSION_SUFFIX}"))
}

/// The election that a replica leads once it has waited for [`MAX_WAIT`], so that monitoring sees it.
///
/// # Errors
/// If the resulting name is too long.
pub fn waiting_name(app: &ElectionName) -> Result<ElectionName, NameError> {
    ElectionName::new(format!("{app}{WAITING_SUFFIX}"))
}

/// Whether this is a [`version_name`].
#[must_use]
pub fn is_version_name(name: &ElectionName) -> bool {
    name.as_str().ends_with(VERSION_SUFFIX)
}

/// Whether this is a [`waiting_name`].
#[must_use]
pub fn is_waiting_name(name: &ElectionName) -> bool {
    name.as_str().ends_with(WAITING_SUFFIX)
}

/// The run records of the jobs whose names begin with `APP/`.
pub type Jobs = BTreeMap<ElectionName, Job>;

/// A request to the store. It must show every write that was acknowledged before it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    /// Respond with [`Response::Jobs`].
    List,
    /// Respond with [`Response::View`].
    Read(ElectionName),
    /// Respond with [`Response::Updated`].
    Update(ElectionName, JobUpdate),
}

/// The result of a [`Request`].
#[derive(Debug, Clone)]
pub enum Response {
    /// The application's jobs.
    Jobs(Jobs),
    /// One job.
    View(Box<JobView>),
    /// The update was written.
    Updated,
}

/// What the caller must do.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Send this request, and respond with this id. The response to an earlier one is no longer needed.
    Send(u64, Request),
    /// Pass this entry to [`Scheduler::insert_after`](super::Scheduler::insert_after).
    Open(CronJob, Past),
    /// Remove this entry from the scheduler.
    Close(ElectionName),
    /// Log that this job was marked as removed.
    Retired(ElectionName),
    /// This version is in force, and all its entries are open. Retire the remaining jobs that it lacks.
    TookOver,
    /// Log that this version waits, with this many of its entries.
    Waiting(usize),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Gate {
    Closed,
    /// A list has shown that the entry was declared. A list is no snapshot, so only the next one is certain to
    /// show what the retired jobs did before that.
    Listed,
    Open,
}

#[derive(Debug)]
struct Entry {
    job: CronJob,
    deadline: Deadline,
    /// Since when this replica has had the entry.
    loaded_at: WallTime,
    gate: Gate,
}

#[derive(Debug)]
enum Phase {
    Idle,
    Listing,
    TakingOver(Takeover),
}

/// Which version leads the election, as last observed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Leader {
    /// It is vacant, or its leader is unknown.
    None,
    Own,
    Other,
}

/// One replica's part in the changes of its crontab's version. After each input, and at
/// [`Rollout::next_deadline`], call [`Rollout::poll`] until it returns `None`.
#[derive(Debug)]
pub struct Rollout {
    app: ElectionName,
    /// False if the store cannot mark a job as removed. Its records then do not show which version has a job.
    has_removals: bool,
    /// The last observation, for the agreement of the next version.
    view: View,
    agreement: Agreement,
    /// The last version that was seen in force. A vacancy does not change it.
    last_leader: Leader,
    has_taken_over: bool,
    /// The names of all entries.
    names: BTreeSet<ElectionName>,
    unnamed: BTreeMap<ElectionName, Entry>,
    phase: Phase,
    /// When the phase's next request is due. `None` while one is under way, or none is needed.
    send_at: Option<Moment>,
    last_id: u64,
    waiting_since: Option<Moment>,
    is_wait_logged: bool,
    steps: VecDeque<Step>,
}

impl Rollout {
    /// A replica of the crontab with this `--name`. Call [`Self::load`] next.
    #[must_use]
    pub fn new(app: ElectionName, has_removals: bool) -> Self {
        Self {
            app,
            has_removals,
            view: View::Unknown,
            agreement: Agreement::new(Value::default(), TAKEOVER_DELAY),
            last_leader: Leader::None,
            has_taken_over: false,
            names: BTreeSet::new(),
            unnamed: BTreeMap::new(),
            phase: Phase::Idle,
            send_at: None,
            last_id: 0,
            waiting_since: None,
            is_wait_logged: false,
            steps: VecDeque::new(),
        }
    }

    /// Switches to these entries, each with its `--expect-every`. Those that were open stay so.
    pub fn load(&mut self, entries: &[(CronJob, Deadline)], now: Moment, wall: WallTime) {
        let previous = core::mem::take(&mut self.unnamed);
        for (job, deadline) in entries.iter().filter(|(job, _)| job.is_unnamed).cloned() {
            let (loaded_at, gate) = match previous.get(&job.name) {
                Some(entry) => (entry.loaded_at, entry.gate),
                // It has only lost its `# tenure:` comment.
                None if self.names.contains(&job.name) => (wall, Gate::Open),
                None => (wall, Gate::Closed),
            };
            self.unnamed.insert(job.name.clone(), Entry { job, deadline, loaded_at, gate });
        }
        self.names = entries.iter().map(|(job, _)| job.name.clone()).collect();
        let text = self.names.iter().flat_map(|name| name.as_str().bytes().chain(*b"\n"));
        // Always valid: only letters and digits.
        let version = Value::new(format!("{:016x}", fnv1a(text))).unwrap_or_default();
        if version != *self.agreement.value() {
            self.agreement = Agreement::new(version, TAKEOVER_DELAY);
            self.last_leader = Leader::None;
            self.observe(self.view.clone(), now);
        }
        self.has_taken_over = false;
        self.list_at(now);
    }

    /// Handles an observation of the election [`version_name`].
    pub fn observe(&mut self, view: View, now: Moment) {
        let previous = self.leader();
        if view != View::Unknown {
            self.agreement.observe(view.leader().map(|leader| &leader.value), now);
        }
        self.view = view;
        let leader = self.leader();
        if leader != Leader::None {
            self.last_leader = leader;
        }
        self.has_taken_over &= leader != Leader::Other;
        let is_taking_over = matches!(self.phase, Phase::TakingOver(_));
        if leader != previous && (leader != Leader::None || is_taking_over) {
            self.list_at(now);
        }
    }

    /// Call this when the scheduler has found an open entry marked as removed.
    pub fn on_removed(&mut self, now: Moment) {
        if matches!(self.phase, Phase::Idle) {
            self.list_at(now);
        }
    }

    /// The value to campaign with, if this replica should contend for the election [`version_name`].
    #[must_use]
    pub fn claim(&self, now: Moment) -> Option<&Value> {
        self.agreement.contends(true, now).then(|| self.agreement.value())
    }

    /// Whether this replica should lead the election [`waiting_name`].
    #[must_use]
    pub fn has_waited_too_long(&self, now: Moment) -> bool {
        self.waiting_since.is_some_and(|since| now >= since + MAX_WAIT)
    }

    /// Whether this version has taken over, and no other one has been seen in force since.
    #[must_use]
    pub fn has_taken_over(&self) -> bool {
        self.has_taken_over
    }

    /// Whether this replica may declare its unnamed entries again, as after the store has lost its data.
    #[must_use]
    pub fn may_declare(&self) -> bool {
        self.has_taken_over && self.leader() == Leader::Own
    }

    /// Whether this entry of the crontab is to be scheduled.
    #[must_use]
    pub fn is_open(&self, name: &ElectionName) -> bool {
        self.unnamed.get(name).is_none_or(|entry| entry.gate == Gate::Open)
    }

    /// When something is due without a further input.
    #[must_use]
    pub fn next_deadline(&self, now: Moment) -> Option<Moment> {
        let waits = [QUIET_WAIT, MAX_WAIT].map(|wait| Some(self.waiting_since? + wait));
        let waits = waits.into_iter().flatten().filter(|at| *at > now);
        waits.chain(self.send_at).chain(self.agreement.next_deadline(now)).min()
    }

    /// Returns the next step.
    pub fn poll(&mut self, now: Moment) -> Option<Step> {
        if self.send_at.take_if(|at| *at <= now).is_some() {
            let request = match &self.phase {
                Phase::TakingOver(takeover) => takeover.request(),
                Phase::Idle | Phase::Listing => None,
            };
            if request.is_none() {
                self.phase = Phase::Listing;
            }
            self.last_id += 1;
            self.steps.push_back(Step::Send(self.last_id, request.unwrap_or(Request::List)));
        }
        if !self.is_waiting() {
            (self.waiting_since, self.is_wait_logged) = (None, false);
        } else if self.waiting_since.is_some_and(|since| now >= since + QUIET_WAIT)
            && !core::mem::replace(&mut self.is_wait_logged, true)
        {
            self.steps.push_back(Step::Waiting(self.closed_count()));
        }
        self.steps.pop_front()
    }

    /// Handles the response to [`Step::Send`].
    pub fn on_response(
        &mut self,
        id: u64,
        response: Result<Response, StoreError>,
        now: Moment,
        wall: WallTime,
    ) {
        if id != self.last_id {
            return;
        }
        let response = match response {
            Err(StoreError::Unavailable { .. }) => return self.send_at = Some(now + RETRY_DELAY),
            // A store that refuses a request would do so again, and the entries must still run.
            response => response.ok(),
        };
        self.send_at = Some(now);
        match (&mut self.phase, response) {
            (Phase::TakingOver(takeover), response) => {
                if !takeover.on_response(response, wall, &mut self.steps) {
                    self.send_at = Some(now + RETRY_DELAY);
                }
            }
            (_, Some(Response::Jobs(jobs))) => self.on_listed(jobs, now, wall),
            _ => self.on_listed(Jobs::new(), now, wall),
        }
        if let Phase::TakingOver(takeover) = &mut self.phase {
            takeover.advance(&self.app, &self.names, &mut self.unnamed, wall, &mut self.steps);
            if takeover.request().is_none() {
                self.finish_takeover();
            }
        }
        if self.is_waiting() {
            self.waiting_since.get_or_insert(now);
        }
    }

    /// Opens and closes the entries by their records, and begins a takeover if that leaves any closed.
    fn on_listed(&mut self, jobs: Jobs, now: Moment, wall: WallTime) {
        let is_behind = self.last_leader == Leader::Other;
        let is_added = |it: &&CronJob| jobs.get(&it.name).is_some_and(Job::is_newly_declared);
        let additions = Additions::new(self.unnamed.values().map(|it| &it.job).filter(is_added));
        for (name, entry) in &mut self.unnamed {
            let record = jobs.get(name).filter(|_| self.has_removals);
            let gate = match (record, entry.gate) {
                (Some(job), Gate::Closed)
                    if job.is_in_force(&self.app) && job.is_newly_declared() =>
                {
                    Gate::Listed
                }
                (Some(job), _) if job.is_in_force(&self.app) => Gate::Open,
                // Only a removal stops an entry of the last version in force. The store may have lost its record.
                (job, Gate::Open) if !is_behind && job.and_then(Job::removed_at).is_none() => {
                    Gate::Open
                }
                _ => Gate::Closed,
            };
            match (core::mem::replace(&mut entry.gate, gate), gate) {
                (Gate::Open, Gate::Closed) => self.steps.push_back(Step::Close(name.clone())),
                (Gate::Closed | Gate::Listed, Gate::Open) => {
                    let retired = jobs.iter().filter(|(name, job)| {
                        !self.names.contains(*name)
                            && job.belongs_to(&self.app)
                            && job.removed_at().is_some()
                    });
                    let is_new = record.is_some_and(Job::is_newly_declared);
                    let retired = is_new.then_some(retired).into_iter().flatten();
                    let past = Inheritance::new(entry, retired, &additions, wall).past;
                    self.steps.push_back(Step::Open(entry.job.clone(), past));
                }
                _ => {}
            }
        }
        self.phase = Phase::Idle;
        if self.unnamed.values().any(|entry| entry.gate == Gate::Listed) {
            self.send_at = Some(now);
        } else if self.leader() != Leader::Own {
            self.send_at = self.is_waiting().then(|| now + LIST_INTERVAL);
        } else if self.closed_count() > 0 {
            self.phase = Phase::TakingOver(Takeover::new(&self.app, &self.names, jobs, wall));
        } else {
            self.finish_takeover();
        }
    }

    fn finish_takeover(&mut self) {
        (self.phase, self.send_at) = (Phase::Idle, None);
        if !core::mem::replace(&mut self.has_taken_over, true) {
            self.steps.push_back(Step::TookOver);
        }
    }

    /// Abandons the current phase and its request.
    fn list_at(&mut self, at: Moment) {
        (self.phase, self.send_at) = (Phase::Idle, Some(at));
        self.last_id += 1;
    }

    fn leader(&self) -> Leader {
        match self.view.leader() {
            None => Leader::None,
            Some(leader) if leader.value == *self.agreement.value() => Leader::Own,
            Some(_) => Leader::Other,
        }
    }

    fn closed_count(&self) -> usize {
        self.unnamed.values().filter(|entry| entry.gate != Gate::Open).count()
    }

    fn is_waiting(&self) -> bool {
        self.last_leader == Leader::Other || self.closed_count() > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Token, timing::Ttl};

    #[test]
    fn version_alerts_once_it_has_waited_for_ten_minutes_and_until_it_is_in_force() {
        let led_by = |value: &Value| {
            let (id, value) = ("a".parse().unwrap(), value.clone());
            let (token, since) = (Token::default(), WallTime::default());
            View::Led(crate::Leader { id, value, token, ttl: Ttl::DEFAULT, since })
        };
        let (start, wall) = (Moment::default(), WallTime::default());
        let mut rollout = Rollout::new("shop".parse().unwrap(), true);
        rollout.load(&[], start, wall);
        rollout.observe(led_by(&Value::default()), start);
        let Some(Step::Send(id, Request::List)) = rollout.poll(start) else { panic!() };
        rollout.on_response(id, Ok(Response::Jobs(Jobs::new())), start, wall);
        assert!(!rollout.has_waited_too_long(start + MAX_WAIT / 2));

        let late = start + MAX_WAIT;
        rollout.observe(View::Vacant, late);
        assert!(rollout.has_waited_too_long(late) && rollout.claim(late).is_none());
        let later = late + TAKEOVER_DELAY;
        rollout.observe(led_by(&rollout.claim(later).unwrap().clone()), later);
        rollout.poll(later);
        assert!(!rollout.has_waited_too_long(later));
    }
}
