//! The loop of `tenure cron`: executes the effects of the [`Scheduler`], and handles signals.
//!
//! It runs on the main thread, because a start's parent-death signal is tied to the thread that forked.

use std::{
    collections::BTreeMap,
    hash::{BuildHasher, RandomState},
    io,
    os::{fd::AsFd, unix::process::CommandExt},
    path::Path,
    time::Duration,
};

use rustix::process::{Signal, kill_process};
use tenure_command::{
    error::{CliResult, Exit, Failure},
    global::GlobalArgs,
    log,
    output::{human, queue},
    process::to_pid,
    runtime,
};
use tenure_core::{
    ElectionName,
    backend::StoreError,
    job::scheduler::{Action, Effect, JobView, Scheduler},
};
use tenure_quorum::clock;
use tokio::{
    io::unix::AsyncFd,
    task::{AbortHandle, JoinSet},
    time::{self, MissedTickBehavior},
};

use super::{
    crontab::Crontab,
    progress::ProgressPipe,
    reader::Reader,
    start::{Reason, Start, Tick},
    tick_log::TickLog,
};
use crate::{
    launch::NOT_FOUND,
    machine::{End, FAILED, SIGNAL_DEBOUNCE, STOP_SIGNALS},
    process_tree::{self, WaitResult},
    signals::{CANCEL_SIGNAL, SignalReader},
    store::StoreTarget,
};

const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(25);
/// A proxy may silently drop an idle connection, which would delay the next tick.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(25);

/// The process of one start.
struct Child {
    id: u64,
    /// `None` once it has been told to stop.
    drain_timeout: Option<Duration>,
}

struct Daemon<'a> {
    file: &'a Path,
    global: &'a GlobalArgs,
    signals: &'a SignalReader,
    crontab: Crontab,
    scheduler: Scheduler,
    reader: Reader,
    reads: JoinSet<(u64, Result<JobView, StoreError>)>,
    watches: JoinSet<ElectionName>,
    latest_watches: BTreeMap<ElectionName, AbortHandle>,
    children: BTreeMap<u32, Child>,
    progress: ProgressPipe,
    log: TickLog,
}

/// Runs until a signal stops it, and its jobs have ended.
pub(super) fn run(file: &Path, store: &StoreTarget, global: &GlobalArgs) -> CliResult<u8> {
    let failure = |error| Failure::out_of_resources("cannot start the scheduler", error);
    let signals = SignalReader::install().and_then(SignalReader::with_sighup).map_err(failure)?;
    queue::enable();
    log::init(global, log::WITHOUT_REFUSALS);
    let crontab = Crontab::load(file, global)?;
    let started_at = clock::wall_time();
    runtime::block_on(async {
        let mut daemon = Daemon {
            file,
            global,
            signals: &signals,
            crontab: Crontab::default(),
            scheduler: Scheduler::new(RandomState::new().hash_one(std::process::id())),
            reader: Reader::connect(store, global).await?,
            reads: JoinSet::new(),
            watches: JoinSet::new(),
            latest_watches: BTreeMap::new(),
            children: BTreeMap::new(),
            progress: ProgressPipe::new().map_err(failure)?,
            log: TickLog::start(store, global.output())?,
        };
        daemon.install(crontab, started_at);
        daemon.serve().await.map_err(failure)?;
        daemon.drain().await;
        Ok(Exit::Success.code())
    })
}

impl Daemon<'_> {
    /// Returns at a stop signal.
    async fn serve(&mut self) -> io::Result<()> {
        // Its replacement is `unsafe`, and requires only what `BorrowedFd` guarantees.
        #[allow(deprecated)]
        let signals = AsyncFd::new(self.signals.as_fd())?;
        let mut keepalive = time::interval(KEEPALIVE_INTERVAL);
        keepalive.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            while let Some((signal, _)) = self.signals.next() {
                if STOP_SIGNALS.contains(&signal) {
                    return Ok(());
                } else if signal == Signal::HUP.as_raw() {
                    self.reload();
                }
            }
            self.reap();
            self.run_effects();
            tokio::select! {
                ready = signals.readable() => ready?.clear_ready(),
                () = self.progress.wait() => {}
                Some(read) = self.reads.join_next() => {
                    let (id, view) = read?;
                    self.scheduler.on_read(id, view, clock::moment(), clock::wall_time());
                }
                Some(watch) = self.watches.join_next() => {
                    if let Ok(name) = watch {
                        self.scheduler.on_change(&name);
                    }
                }
                _ = keepalive.tick() => {
                    if let Some(entry) = self.crontab.entries.first() {
                        tokio::spawn(self.reader.clone().read(entry.job.name.clone()));
                    }
                }
                () = time::sleep(self.scheduler.timeout(clock::moment(), clock::wall_time())) => {}
            }
        }
    }

    fn reload(&mut self) {
        match Crontab::load(self.file, self.global) {
            Ok(crontab) => {
                // The effects that are due belong to the previous entries.
                self.run_effects();
                self.install(crontab, clock::wall_time());
            }
            Err(failure) => {
                let message = format!("{}, so the previous jobs stay", failure.message);
                self.global.output().failure(&Failure { message, ..failure });
            }
        }
    }

    fn install(&mut self, crontab: Crontab, now: tenure_core::WallTime) {
        let previous = std::mem::replace(&mut self.crontab, crontab);
        let mut removed: BTreeMap<_, _> =
            previous.entries.iter().map(|entry| (&entry.job.name, entry)).collect();
        for entry in &self.crontab.entries {
            let is_unchanged = removed.remove(&entry.job.name).is_some_and(|old| {
                (&old.job, &old.text) == (&entry.job, &entry.text)
                    && previous.variables_of(old) == self.crontab.variables_of(entry)
            });
            if !is_unchanged {
                self.scheduler.insert(entry.job.clone(), now);
            }
        }
        for name in removed.into_keys() {
            self.scheduler.remove(name);
            self.latest_watches.remove(name).inspect(AbortHandle::abort);
        }
        let jobs = human::count(self.crontab.entries.len(), "job");
        self.global.output().info(&format!("tenure: {}: schedules {jobs}", self.file.display()));
    }

    fn run_effects(&mut self) {
        while let Some(effect) = self.scheduler.poll(clock::moment(), clock::wall_time()) {
            self.execute(effect);
        }
    }

    fn execute(&mut self, Effect { name, tick, action }: Effect) {
        let reader = self.reader.clone();
        match (action, self.crontab.entry(name.as_str())) {
            (Action::Read(id), _) => {
                _ = self.reads.spawn(async move { (id, reader.read(name).await) })
            }
            (Action::Cancel(id), _) => {
                if let Some((pid, _)) = self.children.iter().find(|(_, child)| child.id == id) {
                    send(*pid, CANCEL_SIGNAL);
                }
            }
            (_, None) => {}
            (Action::Watch(token), Some(entry)) => {
                let watch = self.watches.spawn(async move {
                    reader.watch(&name, token).await;
                    name
                });
                self.latest_watches
                    .insert(entry.job.name.clone(), watch)
                    .inspect(AbortHandle::abort);
            }
            (Action::Start { id, is_catch_up, stays_queued }, Some(entry)) => {
                let reason = Reason::Tick(Tick {
                    id,
                    at: tick,
                    is_catch_up,
                    stays_queued,
                    scheduler_pid: std::process::id(),
                    signal_mask: self.signals.original_mask(),
                    addresses: tenure_tls::dns::known_addresses(),
                });
                let mut command = Start::new(&self.crontab, entry, reason).command();
                // Ctrl-C must reach only this process.
                match self
                    .progress
                    .stdin()
                    .and_then(|pipe| command.process_group(0).stdin(pipe).spawn())
                {
                    Ok(child) => {
                        let drain_timeout = Some(entry.drain_timeout);
                        self.children.insert(child.id(), Child { id, drain_timeout });
                    }
                    Err(error) => {
                        self.log.spawn_failed(&entry.job, tick, &error);
                        self.scheduler.on_exit(id, false, clock::moment());
                    }
                }
            }
            (Action::Delay(cause), Some(entry)) => self.log.delayed(&entry.job, tick, cause),
            (Action::GiveUp(cause), Some(entry)) => self.log.given_up(&entry.job, tick, &cause),
        }
    }

    /// Also reaps orphans, as process 1 must.
    fn reap(&mut self) {
        loop {
            let change = process_tree::try_wait();
            // A process's reports come before its exit.
            while let Some((id, progress)) = self.progress.next() {
                self.scheduler.on_progress(id, progress);
            }
            match change {
                WaitResult::Exited(pid, end) => {
                    if let Some(Child { id, .. }) = self.children.remove(&pid) {
                        let has_failed = matches!(end, End::Code(FAILED..=NOT_FOUND));
                        self.scheduler.on_exit(id, has_failed, clock::moment());
                    }
                }
                WaitResult::Stopped(..) => {}
                WaitResult::NoChange | WaitResult::NoChildren => return,
            }
        }
    }

    /// Lets each running job finish until its drain timeout, or until another signal.
    async fn drain(&mut self) {
        self.global.output().info("tenure: stops once the running jobs have ended");
        let started_at = clock::moment();
        self.reap();
        self.scheduler.stop();
        self.run_effects();
        while !self.children.is_empty() {
            time::sleep(DRAIN_POLL_INTERVAL).await;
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
        self.log.finish();
    }
}

/// The process is a child that has not been reaped, so its id is still its own.
fn send(pid: u32, signal: Signal) {
    let _ = to_pid(pid).map(|pid| kill_process(pid, signal));
}
