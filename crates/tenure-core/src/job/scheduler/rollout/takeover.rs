//! The requests with which the version in force opens its new entries. Every step is safe to repeat, so all
//! replicas of that version take them.
//!
//! 1. Mark each job that this version lacks as removed. From then on it takes no tick.
//! 2. Wait until no process is about to start it, because that may have read its record earlier.
//! 3. Read which ticks it has taken.
//! 4. Declare the new entries, and restore those that were removed.

use alloc::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    vec::Vec,
};
use core::time::Duration;

use super::{Additions, Entry, Gate, Inheritance, Jobs, Request, Response, Step};
use crate::{
    ElectionName, WallTime,
    job::{
        crontab_id,
        scheduler::{JobView, Past},
    },
    work::JobUpdate,
};

/// A job that was removed this recently may be part of a takeover that another replica has not finished.
const RECENT_REMOVAL: Duration = Duration::from_secs(600);

#[derive(Debug)]
pub(super) struct Takeover {
    jobs: Jobs,
    /// The jobs that still need steps 1 to 3. The last one is the current one.
    retiring: Vec<ElectionName>,
    progress: Retirement,
    /// The updates of step 4, once they are known. The first one is the current one.
    declaring: Option<VecDeque<Declaration>>,
}

/// How far the current job has come.
#[derive(Debug, Default)]
struct Retirement {
    removal: Option<JobUpdate>,
    /// The store refuses to mark it as removed.
    is_refused: bool,
    /// After the removal, it had no holder, or one that had recorded its run.
    was_quiet: bool,
}

#[derive(Debug)]
struct Declaration {
    name: ElectionName,
    update: JobUpdate,
    past: Past,
    is_written: bool,
}

impl Takeover {
    pub(super) fn new(
        app: &ElectionName,
        names: &BTreeSet<ElectionName>,
        jobs: Jobs,
        wall: WallTime,
    ) -> Self {
        let retiring = jobs.iter().filter(|(name, job)| {
            !names.contains(*name)
                && job.belongs_to(app)
                && job.removed_at().is_none_or(|at| wall.since(at) < RECENT_REMOVAL)
        });
        let retiring = retiring.map(|(name, _)| name.clone()).collect();
        Self { jobs, retiring, progress: Retirement::default(), declaring: None }
    }

    /// The next request. `None` once the takeover is complete.
    pub(super) fn request(&self) -> Option<Request> {
        match (self.retiring.last().cloned(), self.progress.removal.clone()) {
            (Some(name), Some(removal)) => Some(Request::Update(name, removal)),
            (Some(name), None) => Some(Request::Read(name)),
            (None, _) => {
                let Declaration { name, update, .. } = self.declaring.as_ref()?.front()?;
                Some(Request::Update(name.clone(), update.clone()))
            }
        }
    }

    /// Handles a response, which is `None` if the store has refused. Returns false if the next request should
    /// wait a moment.
    pub(super) fn on_response(
        &mut self,
        response: Option<Response>,
        wall: WallTime,
        steps: &mut VecDeque<Step>,
    ) -> bool {
        let Some(name) = self.retiring.last().cloned() else {
            self.declaring.iter_mut().flatten().take(1).for_each(|it| it.is_written = true);
            return true;
        };
        if self.progress.removal.take().is_some() {
            self.progress.is_refused = response.is_none();
            steps.extend(response.map(|_| Step::Retired(name)));
            return true;
        }
        let JobView { job, holder, .. } = match response {
            Some(Response::View(view)) => *view,
            _ => JobView::default(),
        };
        match job {
            Some(job) if job.removed_at().is_none() && !self.progress.is_refused => {
                self.progress =
                    Retirement { removal: Some(job.removal(wall)), ..Retirement::default() };
            }
            // A view's holder is read after its records, so only the next view has that holder's run.
            Some(job) if !self.progress.was_quiet => {
                self.progress.was_quiet =
                    holder.is_none() || holder == job.last_run().map(|run| run.token);
                return self.progress.was_quiet;
            }
            job => {
                self.jobs.extend(job.map(|job| (name, job)));
                self.retiring.pop();
                self.progress = Retirement::default();
            }
        }
        true
    }

    /// Once all jobs are retired, opens each entry whose record no longer keeps it from running.
    pub(super) fn advance(
        &mut self,
        app: &ElectionName,
        names: &BTreeSet<ElectionName>,
        entries: &mut BTreeMap<ElectionName, Entry>,
        wall: WallTime,
        steps: &mut VecDeque<Step>,
    ) {
        if !self.retiring.is_empty() {
            return;
        }
        let mut open = |entry: &mut Entry, past| {
            if core::mem::replace(&mut entry.gate, Gate::Open) != Gate::Open {
                steps.push_back(Step::Open(entry.job.clone(), past));
            }
        };
        if let Some(declaring) = &mut self.declaring {
            if let Some(Declaration { name, past, .. }) = declaring.pop_front_if(|it| it.is_written)
                && let Some(entry) = entries.get_mut(&name)
            {
                open(entry, past);
            }
            return;
        }
        let retired =
            self.jobs.iter().filter(|(name, job)| !names.contains(*name) && job.belongs_to(app));
        let retired: Vec<_> = retired.collect();
        let closed = entries.values().filter(|entry| entry.gate != Gate::Open);
        let additions = Additions::new(closed.map(|entry| &entry.job));
        let declaring = self.declaring.insert(VecDeque::new());
        for (name, entry) in entries.iter_mut().filter(|(_, entry)| entry.gate != Gate::Open) {
            let Inheritance { past, first_tick } =
                Inheritance::new(entry, retired.iter().copied(), &additions, wall);
            let declaration =
                |update| Declaration { name: name.clone(), update, past, is_written: false };
            if let Some(job) = self.jobs.get(name) {
                let schedule = entry.job.schedule.fingerprint;
                let deadline = job.removed_at().and_then(|_| entry.job.next_deadline(job, wall));
                let crontab = Some(crontab_id::restored(app, past.done_until));
                let update = JobUpdate::Schedule { crontab, schedule, deadline };
                declaring.push_front(declaration(update));
                continue;
            }
            let mut update = entry.job.declaration(Some(app), entry.deadline, wall);
            if let Some(JobUpdate::Declare { follow_up, .. }) = &mut update {
                follow_up.next_tick = Some(first_tick);
            }
            declaring.extend(update.map(declaration));
            open(entry, past);
        }
    }
}
