//! The loop of `tenure cron`: executes the effects of the [`Scheduler`], and handles signals.
//! A *start* is a child process that tries to run one tick of a job.
//!
//! It runs on the main thread, because a start's parent-death signal is tied to the thread that forked.

use std::{
    collections::BTreeMap,
    hash::{BuildHasher, RandomState},
    io,
    os::{fd::AsFd, unix::process::CommandExt},
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use rustix::process::{Signal, kill_process};
use tenure_command::{
    error::{CliResult, Exit, Failure},
    log::{VERSION, outage},
    output::{Output, human, queue},
    process::to_pid,
    runtime,
    web::{self, ServerSetup},
};
use tenure_core::{
    ElectionName, WallTime,
    backend::StoreError,
    job::scheduler::{
        Action, Cause, Effect, JobView, Scheduler,
        rollout::{Jobs, Step},
    },
    timing::Drift,
};
use tenure_quorum::clock;
use tenure_serve::http::Leads;
use tokio::{
    io::unix::AsyncFd,
    task::{AbortHandle, JoinSet},
    time::{self, MissedTickBehavior},
};

use super::{
    args::CronArgs,
    boot::{BootProcesses, BootStop},
    crontab::{Crontab, Source},
    file,
    file_watch::{self, Content, FileWatch},
    reader::Reader,
    reconciler::Reconciler,
    rollout::RolloutDriver,
    start::{Reason, Start, Tick},
    tick_log::{TickLog, notice},
};
use crate::{
    machine::{End, FAILED, SIGNAL_DEBOUNCE, STOP_SIGNALS},
    process::{
        launch::NOT_FOUND,
        notify::{Notify, ServiceManager},
        signals::{CANCEL_SIGNAL, SignalReader},
        systemd,
        tree::{self, WaitResult},
    },
    settings::{scheduled_tick::ProgressPipe, target::StoreTarget},
};

const DRAIN_POLL_INTERVAL: Duration = Duration::from_millis(25);
/// How long a shutdown waits to learn whether other replicas have its pending ticks.
const FINAL_READ_TIMEOUT: Duration = Duration::from_secs(1);

/// The process of one start.
struct Child {
    id: u64,
    tick: (ElectionName, WallTime),
    /// How long it may run on during a shutdown. `None` once it has been sent SIGTERM.
    drain_timeout: Option<Duration>,
}

struct Daemon<'a> {
    source: &'a Source<'a>,
    output: Output,
    file_watch: Option<FileWatch>,
    /// Tells the HTTP port which jobs to export.
    leads: Leads,
    /// The task that lists the store's jobs after a load or a takeover, until it has ended.
    listing: JoinSet<Jobs>,
    /// `None` without `--name`. Such a file has no unnamed entries, and retires nothing.
    rollout: Option<RolloutDriver>,
    /// The latest tick of each job that this replica could not start.
    failed_starts: BTreeMap<ElectionName, WallTime>,
    reconciler: Reconciler,
    /// The reconciler's tasks for the current file. A reload cancels them.
    reconciliations: JoinSet<()>,
    /// Those that retire jobs. They also end when another version takes over.
    retirements: JoinSet<()>,
    boot: BootProcesses,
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
    manager: ServiceManager,
}

/// Runs until a signal stops it, and its jobs have ended.
pub(super) fn run(args: &CronArgs, source: &Source<'_>, store: &StoreTarget) -> CliResult<u8> {
    let (global, output) = (source.global, source.global.output());
    let failure = |error| Failure::out_of_resources("cannot start the scheduler", error);
    let signals = SignalReader::install().and_then(SignalReader::with_sighup).map_err(failure)?;
    queue::enable();

    let content = file::read(source);
    let crontab = file::load(source, &content)?;
    let server = args.web.bind()?;
    notice(output, Ok(format!("starting version {VERSION} with store {}", store.describe())));
    for text in &crontab.quota_notices {
        notice(output, text.clone());
    }
    let started_at = clock::wall_time();
    runtime::block_on(async {
        let reader = Reader::connect(store, global).await?;
        let leads = Leads::default();
        leads.set_reload_result(true);
        if let Some(reach) = store.store_access(None).filter(|_| server.is_open()) {
            web::serve(
                server,
                ServerSetup {
                    reach,
                    drift: Drift::default(),
                    leads: leads.clone(),
                    contends: Vec::new(),
                },
            )?;
        }
        let app: Option<ElectionName> = source.app.as_ref().and_then(|app| app.parse().ok());
        let rollout = app.clone().map(|app| RolloutDriver::start(app, &reader, store, output));
        let mut daemon = Daemon {
            source,
            output,
            file_watch: args.watch.then(|| FileWatch::new(content)),
            leads,
            listing: JoinSet::new(),
            rollout: rollout.transpose()?,
            failed_starts: BTreeMap::new(),
            reconciler: Reconciler {
                reader: reader.clone(),
                crontab: app,
                may_declare: Arc::default(),
                output,
            },
            reconciliations: JoinSet::new(),
            retirements: JoinSet::new(),
            boot: BootProcesses::start(&crontab, signals.original_mask())?,
            signals: &signals,
            crontab: Crontab::default(),
            scheduler: Scheduler::new(RandomState::new().hash_one(std::process::id())),
            reader,
            reads: JoinSet::new(),
            watches: JoinSet::new(),
            latest_watches: BTreeMap::new(),
            children: BTreeMap::new(),
            progress: ProgressPipe::new().map_err(failure)?,
            log: TickLog::start(store, output)?,
            manager: service_manager(output),
        };
        daemon.install(crontab, started_at);
        daemon.manager.notify("READY=1");
        daemon.serve().await.map_err(failure)?;
        daemon.drain().await;
        daemon.log.finish();
        Ok(Exit::Success.code())
    })
}

impl Daemon<'_> {
    /// Returns at a stop signal.
    async fn serve(&mut self) -> io::Result<()> {
        // The replacement for `AsyncFd::new` is `unsafe`. It asks for nothing that a `BorrowedFd` does not
        // already guarantee.
        #[allow(deprecated)]
        let signals = AsyncFd::new(self.signals.as_fd())?;
        let mut file_poll = time::interval(file_watch::POLL_INTERVAL);
        file_poll.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            while let Some((signal, _)) = self.signals.next() {
                if STOP_SIGNALS.contains(&signal) {
                    return Ok(());
                } else if signal == Signal::HUP.as_raw() {
                    self.reload(file::read(self.source));
                }
            }
            self.reap();
            self.run_rollout();
            self.run_effects();
            self.manager.keep_alive();
            let watchdog = self.manager.time_to_ping();
            tokio::select! {
                () = time::sleep(watchdog.unwrap_or_default()), if watchdog.is_some() => {}
                ready = signals.readable() => ready?.clear_ready(),
                () = self.progress.wait() => {}
                Some(read) = self.reads.join_next() => {
                    let (id, view) = read?;
                    if view.is_ok() {
                        outage::end();
                    }
                    self.scheduler.on_read(id, view, clock::moment(), clock::wall_time());
                }
                () = wait_for_rollout(self.rollout.as_mut()) => {}
                Some(jobs) = self.listing.join_next() => self.on_listed(jobs?),
                Some(result) = self.retirements.join_next() => result?,
                Some(result) = self.reconciliations.join_next() => result?,
                Some(watch) = self.watches.join_next() => {
                    if let Ok(name) = watch {
                        self.scheduler.on_change(&name);
                    }
                }
                _ = file_poll.tick(), if self.file_watch.is_some() => {
                    let content = file::read(self.source);
                    if self.file_watch.as_mut().is_some_and(|watch| watch.is_due(&content)) {
                        self.reload(content);
                    }
                }
                () = time::sleep(self.scheduler.timeout(clock::moment(), clock::wall_time())) => {}
            }
        }
    }

    fn reload(&mut self, content: Content) {
        let crontab = file::load(self.source, &content);
        self.leads.set_reload_result(crontab.is_ok());
        match crontab {
            Ok(crontab) => {
                // Run the pending effects first, because they refer to the previous file's entries.
                self.run_effects();
                self.install(crontab, clock::wall_time());
            }
            Err(failure) => {
                let message = format!("{}, keeping the previous jobs", failure.message);
                self.output.failure(&Failure { message, ..failure });
            }
        }
        self.file_watch = self.file_watch.take().map(|_| FileWatch::new(content));
    }

    /// Switches to this crontab: schedules its new and changed jobs, drops the removed ones, and starts to list
    /// the store's jobs for `on_listed`.
    fn install(&mut self, crontab: Crontab, now: WallTime) {
        let previous = std::mem::replace(&mut self.crontab, crontab);
        let entries: Vec<_> =
            self.crontab.entries.iter().map(|entry| (entry.job.clone(), entry.deadline)).collect();
        let rollout = self.rollout.as_mut().map(|driver| &mut driver.rollout);
        rollout.into_iter().for_each(|rollout| rollout.load(&entries, clock::moment(), now));
        let mut removed: BTreeMap<_, _> =
            previous.entries.iter().map(|entry| (&entry.job.name, entry)).collect();
        for entry in &self.crontab.entries {
            let is_unchanged = removed.remove(&entry.job.name).is_some_and(|old| {
                (&old.job, &old.text) == (&entry.job, &entry.text)
                    && previous.variables_of(old) == self.crontab.variables_of(entry)
            });
            self.log.scheduled(entry);
            let is_open =
                self.rollout.as_ref().is_none_or(|it| it.rollout.is_open(&entry.job.name));
            if !is_unchanged && is_open {
                self.scheduler.insert(entry.job.clone(), now);
            }
        }
        for name in removed.into_keys() {
            if self.reconciler.crontab.is_none() {
                self.reconciler.advise_forget(name, "this crontab has no --name");
            }
            self.scheduler.remove(name);
            self.failed_starts.remove(name);
            self.latest_watches.remove(name).inspect(AbortHandle::abort);
        }
        let names: Vec<_> =
            self.crontab.entries.iter().map(|entry| entry.job.name.clone()).collect();
        let jobs = human::count(names.len(), "job");
        notice(self.output, Ok(format!("loaded {jobs} from {}", self.source.path.display())));
        self.leads.set_jobs(names);
        // Dropping the old sets cancels the previous file's tasks.
        self.reconciliations = JoinSet::from_iter([self.reconciler.clone().poll(entries)]);
        self.listing = JoinSet::from_iter([self.reader.clone().jobs()]);
    }

    /// Schedules the unnamed entries that this replica may run.
    fn run_rollout(&mut self) {
        let Some(driver) = &mut self.rollout else { return };
        while let Some(step) = driver.poll() {
            match step {
                Step::Open(job, past) => self.scheduler.insert_after(job, past, clock::wall_time()),
                Step::Close(name) => self.scheduler.remove(&name),
                _ => self.listing = JoinSet::from_iter([self.reader.clone().jobs()]),
            }
        }
        let may_declare = driver.rollout.may_declare();
        let could_declare = self.reconciler.may_declare.swap(may_declare, Ordering::Relaxed);
        // A store that has lost the version's lease may have lost the records too.
        if may_declare && !could_declare {
            let unnamed = self.crontab.entries.iter().filter(|entry| entry.job.is_unnamed);
            let entries = unnamed.map(|entry| (entry.job.clone(), entry.deadline)).collect();
            self.reconciliations.spawn(self.reconciler.clone().check_all(entries));
        }
        if !driver.rollout.has_taken_over() {
            self.retirements = JoinSet::new();
        }
        self.leads.set_crontab_waiting(driver.rollout.has_waited_too_long(clock::moment()));
    }

    /// Compares the store's jobs with the file's named entries. Declares those that are in both, and creates those
    /// that are only in the file. After a takeover, also retires this application's jobs that the file lacks.
    fn on_listed(&mut self, mut jobs: Jobs) {
        let view = |job| JobView { job: Some(job), ..JobView::default() };
        let (mut present, mut new) = (Vec::new(), Vec::new());
        for entry in &self.crontab.entries {
            match jobs.remove(&entry.job.name) {
                _ if entry.job.is_unnamed => {}
                Some(job) => present.push((entry.job.clone(), view(job))),
                None => new.push((entry.job.clone(), entry.deadline)),
            }
        }
        self.reconciliations.spawn(self.reconciler.clone().create_all(new));
        self.reconciliations.spawn(self.reconciler.clone().declare_all(present));
        if let Some(app) = &self.reconciler.crontab
            && self.rollout.as_ref().is_some_and(|driver| driver.rollout.has_taken_over())
        {
            let retire = |(name, job)| self.reconciler.clone().retire(name, view(job));
            jobs.retain(|_, job| job.belongs_to(app));
            self.retirements = jobs.into_iter().map(retire).collect();
        }
    }

    fn run_effects(&mut self) {
        while let Some(effect) = self.scheduler.poll(clock::moment(), clock::wall_time()) {
            self.execute(effect);
        }
    }

    /// Executes one effect. If a start ends without a process, this reports an exit in its place, because
    /// the scheduler waits for one.
    fn execute(&mut self, Effect { name, tick, action }: Effect) {
        let reader = self.reader.clone();
        match (action, self.crontab.entry(name.as_str())) {
            (Action::Read(id), _) => {
                _ = self.reads.spawn(async move { (id, reader.read(name).await) });
            }
            (Action::Cancel(id), _) => {
                if let Some((pid, _)) = self.children.iter().find(|(_, child)| child.id == id) {
                    send(*pid, CANCEL_SIGNAL);
                }
            }
            // The job is no longer in the file.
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
                    is_unnamed: entry.job.is_unnamed,
                    has_failed_to_start: self.failed_starts.get(&name) == Some(&tick),
                    final_attempt: self.scheduler.final_attempt(&name),
                    crontab: self.reconciler.crontab.clone(),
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
                        self.children
                            .insert(child.id(), Child { id, tick: (name, tick), drain_timeout });
                    }
                    Err(error) => {
                        self.log.spawn_failed(entry, tick, &error);
                        self.scheduler.on_exit(id, false, clock::moment());
                    }
                }
            }
            (Action::Delay(cause), Some(entry)) => {
                if cause == Cause::Paused {
                    let (reconciler, job, deadline) =
                        (self.reconciler.clone(), entry.job.clone(), entry.deadline);
                    self.reconciliations
                        .spawn(async move { _ = reconciler.check(&job, deadline).await });
                }
                self.log.delayed(entry, tick, cause);
            }
            (Action::GiveUp(cause), Some(entry)) => {
                if let Some(driver) = self.rollout.as_mut().filter(|_| cause == Cause::OtherVersion)
                {
                    driver.rollout.on_removed(clock::moment());
                }
                self.log.given_up(entry, tick, &cause);
            }
        }
    }

    /// Also reaps orphans, as process 1 must.
    fn reap(&mut self) {
        loop {
            let change = tree::try_wait();
            // Read the progress reports first, so that the scheduler sees them before the process's exit.
            while let Some((id, progress)) = self.progress.next() {
                self.scheduler.on_progress(id, progress);
            }
            match change {
                WaitResult::Exited(pid, end) => {
                    self.boot.on_exit(pid, end, self.output);
                    if let Some(Child { id, tick, .. }) = self.children.remove(&pid) {
                        let has_failed = matches!(end, End::Code(FAILED..=NOT_FOUND));
                        self.failed_starts.extend(has_failed.then_some(tick));
                        self.scheduler.on_exit(id, has_failed, clock::moment());
                    }
                }
                WaitResult::Stopped(..) => {}
                WaitResult::NoChange | WaitResult::NoChildren => return self.boot.forget_ended(),
            }
        }
    }

    /// Reports the ticks that no replica is known to have taken.
    async fn stop_scheduler(&mut self) {
        (self.reads, self.reconciliations) = (JoinSet::new(), JoinSet::new());
        self.retirements = JoinSet::new();
        self.scheduler.stop();
        self.run_effects();
        let deadline = time::Instant::now() + FINAL_READ_TIMEOUT;
        while let Ok(Some(Ok((id, view)))) =
            time::timeout_at(deadline, self.reads.join_next()).await
        {
            self.scheduler.on_read(id, view, clock::moment(), clock::wall_time());
        }
        self.scheduler.stop_without_reads();
        self.run_effects();
    }

    /// Lets each running job finish until its drain timeout, or until another signal.
    async fn drain(&mut self) {
        notice(self.output, Ok("shutting down, waiting for running jobs".into()));
        let started_at = clock::moment();
        self.reap();
        self.stop_scheduler().await;
        if let Some(rollout) = self.rollout.take() {
            rollout.close().await;
        }
        let mut boot_stop = BootStop::new(self.source.shared.clone());
        while !self.children.is_empty() || !self.boot.is_empty() {
            time::sleep(DRAIN_POLL_INTERVAL).await;
            self.manager.keep_alive();
            let elapsed = clock::moment().since(started_at);
            let is_repeated = self.signals.next().is_some_and(|(signal, _)| {
                STOP_SIGNALS.contains(&signal) && elapsed >= SIGNAL_DEBOUNCE
            });
            self.reap();
            boot_stop.advance(&mut self.boot, if is_repeated { Duration::MAX } else { elapsed });
            for (pid, child) in &mut self.children {
                if is_repeated || child.drain_timeout.is_some_and(|timeout| elapsed >= timeout) {
                    child.drain_timeout = None;
                    send(*pid, Signal::TERM);
                }
            }
        }
    }
}

/// A scheduler that runs beside a unit's application must not report that application as ready.
fn service_manager(output: Output) -> ServiceManager {
    let is_beside = systemd::has_other_main_process(std::process::id());
    let mode = if is_beside { Notify::Off } else { Notify::Auto };
    ServiceManager::from_env(mode).unwrap_or_else(|failure| {
        notice(output, Err(format!("{}: {}", failure.message, failure.reason)));
        ServiceManager::default()
    })
}

async fn wait_for_rollout(driver: Option<&mut RolloutDriver>) {
    match driver {
        Some(driver) => driver.changed().await,
        None => std::future::pending().await,
    }
}

/// The process is a child that has not been reaped, so its id is still its own.
fn send(pid: u32, signal: Signal) {
    let _ = to_pid(pid).map(|pid| kill_process(pid, signal));
}
