//! Checks what the work has logged: no overlap, rising tokens, and each tick at most once.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::File,
    io::{BufRead, BufReader},
    ops::Range,
    path::Path,
    sync::{Arc, Mutex},
    thread,
};

use tenure_testkit::assert_safe;

use super::{now, sleep};
use crate::support::finally;

/// A shorter pause of the machine, in seconds, is within the margin for killing a command.
const MIN_STALL: f64 = 0.25;
/// The most seconds between a write and the work that follows it, on a slow network.
const START_DELAY: f64 = 3.0;

/// What one process did under one token.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Work {
    token: u64,
    replica: String,
    pid: u32,
    tick: Option<String>,
}

pub(super) struct History {
    log: BufReader<File>,
    partial_line: String,
    /// For each election, when each piece of work ran.
    elections: BTreeMap<String, BTreeMap<Work, Range<f64>>>,
    lost_writes: Vec<Range<f64>>,
    /// For a replica and the token of a run that its scheduler saw: when that scheduler was killed.
    seen_until: BTreeMap<(String, u64), f64>,
    /// When this machine did not run a thread that was due.
    stalls: Arc<Mutex<Vec<Range<f64>>>>,
}

impl History {
    pub(super) fn new(dir: &Path) -> Self {
        let stalls = Arc::<Mutex<Vec<_>>>::default();
        let weak_stalls = Arc::downgrade(&stalls);
        thread::spawn(move || {
            while let Some(stalls) = weak_stalls.upgrade() {
                let due = now() + 0.05;
                sleep(0.05);
                stalls.lock().unwrap().extend((now() > due + MIN_STALL).then(|| due..now()));
            }
        });
        Self {
            log: BufReader::new(File::create_new(dir.join("work.log")).unwrap()),
            partial_line: String::new(),
            elections: BTreeMap::new(),
            lost_writes: Vec::new(),
            seen_until: BTreeMap::new(),
            stalls,
        }
    }

    fn read(&mut self) {
        while self.log.read_line(&mut self.partial_line).unwrap() > 0
            && self.partial_line.ends_with('\n')
        {
            let line = std::mem::take(&mut self.partial_line);
            let fields: Vec<_> = line.split_whitespace().collect();
            let [election, token, replica, pid, tick, time] = fields[..] else { panic!("{line}") };
            let work = Work {
                token: token.parse().unwrap(),
                replica: replica.to_owned(),
                pid: pid.parse().unwrap(),
                tick: (tick != "-").then(|| tick.to_owned()),
            };
            let time = time.parse().unwrap();
            let election = self.elections.entry(election.to_owned()).or_default();
            election.entry(work).or_insert(time..time).end = time;
        }
    }

    fn latest(&mut self, election: &str) -> Option<(&Work, &Range<f64>)> {
        self.read();
        self.elections.get(election)?.last_key_value()
    }

    pub(super) fn last_started_at(&mut self, election: &str) -> f64 {
        self.latest(election).map_or(0.0, |(_, time)| time.start)
    }

    pub(super) fn last_worked_at(&mut self, election: &str) -> f64 {
        self.latest(election).map_or(0.0, |(_, time)| time.end)
    }

    /// The total length of the stalls that touch this interval.
    pub(super) fn stalled_time(&self, start: f64, end: f64) -> f64 {
        let stalls = self.stalls.lock().unwrap();
        stalls
            .iter()
            .filter(|it| it.start < end && start < it.end)
            .map(|it| it.end - it.start)
            .sum()
    }

    /// The store may have lost what was written between `since` and now.
    pub(super) fn on_lost_writes(&mut self, since: f64) {
        self.lost_writes.push(since..now() + START_DELAY);
    }

    /// This replica's scheduler has seen the job's latest run.
    pub(super) fn on_run_seen(&mut self, job: &str, replica: &str) {
        let token = self.latest(job).unwrap().0.token;
        self.seen_until.insert((replica.to_owned(), token), f64::INFINITY);
    }

    pub(super) fn on_restart(&mut self, replica: &str) {
        for (_, until) in self.seen_until.iter_mut().filter(|((name, _), _)| name == replica) {
            *until = until.min(now());
        }
    }

    /// Checks all work so far, and returns a summary with the cases that the manual allows.
    pub(super) fn check(&mut self) -> String {
        self.read();
        let (mut tenures, mut ticks, mut repeats, mut overlaps) = (0, 0, 0, 0);
        for (election, work) in &self.elections {
            tenures += BTreeSet::from_iter(work.keys().map(|it| it.token)).len();
            ticks += BTreeSet::from_iter(work.keys().filter_map(|it| it.tick.as_ref())).len();
            let mut work = Vec::from_iter(work);
            work.sort_by(|(_, a), (_, b)| a.start.total_cmp(&b.start));
            for (index, later) in work.iter().enumerate() {
                for earlier in &work[..index] {
                    overlaps += u32::from(self.check_exclusion(election, *earlier, *later));
                    repeats += u32::from(self.check_tick(election, *earlier, *later));
                }
            }
        }
        format!(
            "{tenures} tenures, {ticks} ticks, {repeats} repeated after lost writes, \
             {overlaps} overlaps during stalls"
        )
    }

    /// Returns whether the two overlap because the machine stalled before it could kill the first.
    fn check_exclusion(
        &self,
        election: &str,
        earlier @ (first, first_time): (&Work, &Range<f64>),
        later @ (second, second_time): (&Work, &Range<f64>),
    ) -> bool {
        // A restarted command keeps its token.
        let is_restart = (first.token, &first.replica) == (second.token, &second.replica);
        assert_safe!(
            first.token < second.token || is_restart,
            "token of {election}: {later:?} follows {earlier:?}"
        );
        let overlap = first_time.end - second_time.start;
        assert_safe!(
            overlap <= 0.0 || overlap < self.stalled_time(second_time.start - 1.0, first_time.end),
            "overlap of {overlap:.2} s in {election}: {earlier:?} and {later:?}"
        );
        overlap > 0.0
    }

    /// Returns whether the second repeats a tick that the store lost, and its scheduler may have missed.
    fn check_tick(
        &self,
        election: &str,
        earlier @ (first, first_time): (&Work, &Range<f64>),
        later @ (second, second_time): (&Work, &Range<f64>),
    ) -> bool {
        if first.tick.is_none() || first.tick != second.tick {
            return false;
        }
        let was_lost = self
            .lost_writes
            .iter()
            .any(|it| first_time.start < it.end && it.start < second_time.start);
        let seen_until = self.seen_until.get(&(second.replica.clone(), first.token));
        let was_seen = seen_until.is_some_and(|until| second_time.start < *until);
        assert_safe!(
            was_lost && !was_seen,
            "a tick of {election} ran twice: {earlier:?} and {later:?}"
        );
        true
    }
}

impl Drop for History {
    fn drop(&mut self) {
        drop(finally(|| _ = self.check()));
    }
}
