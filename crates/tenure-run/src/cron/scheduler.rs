//! The loop of `tenure cron`: starts ticks, reaps their processes, and handles signals.

use std::{
    collections::BTreeMap, os::unix::process::CommandExt, path::Path, process::Stdio,
    time::Duration,
};

use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    process::{Signal, kill_process},
};
use tenure_command::{
    error::{CliResult, Exit, Failure},
    global::GlobalArgs,
    output::{Output, human, queue},
    process::to_pid,
    runtime,
    store::candidate_builder,
};
use tenure_core::{ElectionName, Moment, WallTime, timing::Drift};
use tenure_quorum::clock;

use super::{
    crontab::{Crontab, Entry},
    start::{Reason, Start, Tick},
};
use crate::{
    machine::{End, LEADER_UNKNOWN, SIGNAL_DEBOUNCE, STOP_SIGNALS},
    process_tree::{self, WaitResult},
    signals::{CANCEL_SIGNAL, SignalReader},
    store::StoreTarget,
};

/// The wall clock may jump, so it is read at least this often.
const MAX_SLEEP: Duration = Duration::from_secs(1);
/// Many jobs that start at once would starve each other's renewals. After a burst, they start one
/// at a time.
const START_INTERVAL: Duration = Duration::from_millis(25);
const START_BURST: u32 = 8;
/// The delay before a tick is started again, after its process could not reach the store.
const RETRY_DELAY: Duration = Duration::from_secs(1);
const STORE_CHECK_TIMEOUT: Duration = Duration::from_secs(2);

/// Where one entry is in its schedule.
#[derive(Debug, Clone, Copy)]
struct Timer {
    latest: Tick,
    next: WallTime,
    /// When to start the latest tick; `None` once it has a process.
    start_at: Option<Moment>,
}

impl Timer {
    fn new(entry: &Entry, now: WallTime, is_catch_up: bool) -> Self {
        let latest = Tick { at: entry.schedule.latest(now), is_catch_up };
        Self { latest, next: entry.schedule.next(now), start_at: Some(Moment::default()) }
    }
}

/// The process of one start.
struct Child {
    name: ElectionName,
    /// `None` once it has been told to stop.
    drain_timeout: Option<Duration>,
    is_cancelled: bool,
}

struct Scheduler<'a> {
    global: &'a GlobalArgs,
    signals: SignalReader,
    crontab: Crontab,
    /// One for each entry.
    timers: Vec<Timer>,
    children: BTreeMap<u32, Child>,
    next_start_at: Moment,
}

/// Runs until a signal stops it, and its jobs have ended.
pub(super) fn run(file: &Path, store: &StoreTarget, global: &GlobalArgs) -> CliResult<u8> {
    let signals = SignalReader::install()
        .and_then(SignalReader::with_sighup)
        .map_err(|error| Failure::out_of_resources("cannot handle signals", error))?;
    queue::enable();
    let mut scheduler = Scheduler {
        global,
        signals,
        crontab: Crontab::default(),
        timers: Vec::new(),
        children: BTreeMap::new(),
        next_start_at: Moment::default(),
    };
    scheduler.load(file)?;
    runtime::block_on(check_store(store, global.output()))?;
    loop {
        while let Some((signal, _)) = scheduler.signals.next() {
            if STOP_SIGNALS.contains(&signal) {
                scheduler.drain();
                return Ok(Exit::Success.code());
            }
            if signal == Signal::HUP.as_raw()
                && let Err(failure) = scheduler.load(file)
            {
                let message = format!("{}, so the previous jobs stay", failure.message);
                global.output().failure(&Failure { message, ..failure });
            }
        }
        scheduler.reap();
        let until_tick = scheduler.advance_timers();
        let until_start = scheduler.start_next();
        scheduler.sleep(until_tick.min(until_start));
    }
}

/// A wrong URL or login must fail the deploy, and not the first tick. An outage may be over by then.
async fn check_store(store: &StoreTarget, output: Output) -> CliResult<()> {
    let connecting = store.connect(candidate_builder(), None, Drift::default(), None);
    match tokio::time::timeout(STORE_CHECK_TIMEOUT, connecting).await {
        Ok(Ok(_)) => {}
        Ok(Err(failure)) if failure.exit != Exit::Unavailable => {
            return Err(Failure { exit: Exit::Usage, ..failure });
        }
        _ => output.info(&format!("tenure: no response yet from {}", store.describe())),
    }
    Ok(())
}

impl Scheduler<'_> {
    /// An entry keeps its timer while its name and schedule stay the same. Any edit replaces its
    /// waiting start.
    fn load(&mut self, file: &Path) -> CliResult<()> {
        let previous = std::mem::replace(&mut self.crontab, Crontab::load(file, self.global)?);
        let outdated = previous.entries.iter().zip(std::mem::take(&mut self.timers));
        let mut outdated: BTreeMap<_, _> = outdated.map(|pair| (&pair.0.name, pair)).collect();
        for entry in &self.crontab.entries {
            let same_ticks =
                outdated.get(&entry.name).filter(|(old, _)| old.schedule == entry.schedule);
            self.timers.push(match same_ticks.copied() {
                Some((old, timer))
                    if old.text == entry.text
                        && previous.variables_of(old) == self.crontab.variables_of(entry) =>
                {
                    outdated.remove(&entry.name);
                    timer
                }
                Some((_, timer)) => Timer { start_at: Some(Moment::default()), ..timer },
                None => Timer::new(entry, clock::wall_time(), true),
            });
        }
        cancel(&mut self.children, |name| outdated.contains_key(name));
        let jobs = human::count(self.timers.len(), "job");
        self.global.output().info(&format!("tenure: {}: schedules {jobs}", file.display()));
        Ok(())
    }

    /// Notes the ticks that have come, and returns the time until the next.
    fn advance_timers(&mut self) -> Duration {
        let now = clock::wall_time();
        for (entry, timer) in self.crontab.entries.iter().zip(&mut self.timers) {
            if now >= timer.next {
                *timer = Timer::new(entry, now, false);
                cancel(&mut self.children, |name| *name == entry.name);
            } else if now < timer.latest.at {
                // The clock was set back. The slot record refuses the ticks that come again.
                *timer = Timer { start_at: None, ..Timer::new(entry, now, true) };
            }
            timer.start_at.take_if(|_| now >= timer.latest.at.after(entry.max_delay));
        }
        self.timers.iter().map(|timer| timer.next.since(now)).fold(MAX_SLEEP, Duration::min)
    }

    /// Starts the due tick that expires first, and returns the time until another may start.
    fn start_next(&mut self) -> Duration {
        let now = clock::moment();
        let timers = self.crontab.entries.iter().zip(&mut self.timers);
        let due = timers.filter(|(_, timer)| timer.start_at.is_some_and(|at| at <= now));
        let Some((entry, timer)) = due.min_by_key(|(_, timer)| timer.next) else {
            return MAX_SLEEP;
        };
        if now < self.next_start_at {
            return self.next_start_at.since(now);
        }
        self.next_start_at =
            self.next_start_at.max(now - START_INTERVAL * START_BURST) + START_INTERVAL;
        let (scheduler_pid, signal_mask) = (std::process::id(), self.signals.original_mask());
        let reason = Reason::Tick { tick: timer.latest, scheduler_pid, signal_mask };
        // Ctrl-C must reach only this process.
        let spawned = Start::new(&self.crontab, entry, reason)
            .command()
            .process_group(0)
            .stdin(Stdio::null())
            .spawn();
        timer.start_at = spawned.is_err().then_some(now + RETRY_DELAY);
        let (name, drain_timeout) = (entry.name.clone(), Some(entry.drain_timeout));
        match spawned {
            Ok(child) => {
                self.children
                    .insert(child.id(), Child { name, drain_timeout, is_cancelled: false });
            }
            Err(error) => {
                let tick = entry.schedule.format(timer.latest.at);
                let output = Output { quiet: false, ..self.global.output() };
                output.info(&format!("tenure: {name}: {tick}: cannot start a process: {error}"));
            }
        }
        Duration::ZERO
    }

    /// Also reaps orphans, as process 1 must.
    fn reap(&mut self) {
        loop {
            let (child, end) = match process_tree::try_wait() {
                WaitResult::Exited(pid, end) => (self.children.remove(&pid), end),
                WaitResult::Stopped(..) => continue,
                WaitResult::NoChange | WaitResult::NoChildren => return,
            };
            // If the code is the command's own, the next process finds the slot taken.
            if let Some(child) =
                child.filter(|child| !child.is_cancelled && end == End::Code(LEADER_UNKNOWN))
                && let Some(index) =
                    self.crontab.entries.iter().position(|entry| entry.name == child.name)
            {
                self.timers[index].start_at = Some(clock::moment() + RETRY_DELAY);
            }
        }
    }

    /// Lets each running job finish until its drain timeout, or until another signal.
    fn drain(&mut self) {
        self.global.output().info("tenure: stops once the running jobs have ended");
        let started_at = clock::moment();
        cancel(&mut self.children, |_| true);
        while !self.children.is_empty() {
            self.sleep(START_INTERVAL);
            let elapsed = clock::moment().since(started_at);
            let is_repeated = self.signals.next().is_some_and(|(signal, _)| {
                STOP_SIGNALS.contains(&signal) && elapsed >= SIGNAL_DEBOUNCE
            });
            self.reap();
            for (pid, child) in &mut self.children {
                if is_repeated || child.drain_timeout.is_some_and(|timeout| elapsed >= timeout) {
                    child.drain_timeout = None;
                    send(*pid, Signal::TERM);
                }
            }
        }
    }

    /// A signal ends the sleep.
    fn sleep(&self, timeout: Duration) {
        let timeout = Timespec::try_from(timeout).ok();
        let _ = poll(&mut [PollFd::new(&self.signals, PollFlags::IN)], timeout.as_ref());
    }
}

/// Ends the starts of these jobs that are waiting, now or after their current attempt.
fn cancel(children: &mut BTreeMap<u32, Child>, is_match: impl Fn(&ElectionName) -> bool) {
    for (pid, child) in
        children.iter_mut().filter(|(_, child)| !child.is_cancelled && is_match(&child.name))
    {
        child.is_cancelled = true;
        send(*pid, CANCEL_SIGNAL);
    }
}

/// The process is a child that has not been reaped, so its id is still its own.
fn send(pid: u32, signal: Signal) {
    let _ = to_pid(pid).map(|pid| kill_process(pid, signal));
}
