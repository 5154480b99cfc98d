//! Runs `--ready-check` for `--partitions`.
//!
//! An instance takes a partition only while the check passes for it, and keeps those that it runs.
//! Each partition's process runs the check too, but that is too late: the other instances have
//! already left the partition to this one.

mod answers;
pub(super) mod channel;

use std::{collections::BTreeSet, sync::Arc};

use tenure::{Elector, internal::ElectorExt};
use tenure_core::CandidateId;
use tokio::{
    task::JoinSet,
    time::{Instant, sleep_until, timeout_at},
};

use super::checks::run_check;
use crate::{
    checks::check_error,
    machine::End,
    report::{Event, EventLog},
    settings::{Settings, hooks::Hook},
};
use answers::Answers;
pub(super) use answers::Usage;
use channel::Channel;

/// Repeats the check in rounds, one in each `--check-interval`.
pub(super) struct ReadyCheck {
    /// `None` without a `--ready-check`.
    checker: Option<Arc<Checker>>,
    /// The partitions' processes report their own failed checks here.
    channel: Option<Channel>,
    /// The partitions whose process has reported a failed check since their last answer.
    reported: BTreeSet<u32>,
    answers: Answers,
    next_round_at: Instant,
    /// A round logs only its first new failure and its first recovery.
    has_logged_failure: bool,
    has_logged_recovery: bool,
    /// One check at most, because several would slow each other down until all time out. It returns
    /// its partition and its error, and is killed if this is dropped.
    running: JoinSet<(u32, Option<String>)>,
}

impl ReadyCheck {
    pub(super) fn new(
        settings: &Settings,
        id: &CandidateId,
        elector: &Elector,
        partitions: u32,
    ) -> Self {
        let checker = settings.hooks.ready_check.clone().map(|hook| {
            Arc::new(Checker {
                settings: settings.clone(),
                id: id.clone(),
                elector: elector.clone(),
                hook,
            })
        });
        let name = checker.as_ref().and_then(|_| super::random_id(std::process::id()).ok());
        Self {
            channel: name.and_then(|name| Channel::open(format!("tenure/ready/{name}")).ok()),
            reported: BTreeSet::new(),
            checker,
            answers: Answers::new(partitions),
            next_round_at: Instant::now(),
            has_logged_failure: false,
            has_logged_recovery: false,
            running: JoinSet::new(),
        }
    }

    pub(super) fn channel_name(&self) -> Option<String> {
        self.channel.as_ref().map(|channel| channel.name.clone())
    }

    /// Whether the partition's process has reported a failed check, or cannot report one.
    pub(super) fn may_have_failed(&self, partition: u32) -> bool {
        self.channel.is_none() || self.reported.contains(&partition)
    }

    /// `usage` has an entry for each partition.
    pub(super) fn passes(&self, partition: u32, usage: &[Usage]) -> bool {
        self.checker.is_none() || self.answers.is_ready(partition, usage)
    }

    /// Whether [`Self::passes`] is true for a partition that may well fail again.
    pub(super) fn is_guessing(&self, usage: &[Usage]) -> bool {
        self.answers.is_guessing(usage)
    }

    /// Waits until the check passes for any partition.
    pub(super) async fn wait_until_ready(&mut self, partitions: u32, event_log: &mut EventLog) {
        let usage = vec![Usage::Vacant; partitions as usize];
        while !(0..partitions).any(|partition| self.passes(partition, &usage)) {
            self.check_next(&usage, event_log).await;
        }
    }

    /// Starts a check if one is due, and handles the next event. Never returns without a `--ready-check`.
    ///
    /// Cancel safety: safe.
    pub(super) async fn check_next(&mut self, usage: &[Usage], event_log: &mut EventLog) {
        let Some(checker) = &self.checker else { return std::future::pending().await };
        self.reported.retain(|partition| usage[*partition as usize] == Usage::Contending);
        if self.running.is_empty() {
            if self.next_round_at <= Instant::now() {
                self.next_round_at =
                    Instant::now() + checker.settings.options.health.check_interval;
                (self.has_logged_failure, self.has_logged_recovery) = (false, false);
                self.answers.start_round(usage);
            }
            if let Some(partition) = self.answers.next_to_check(usage) {
                let may_run = self.answers.is_ready(partition, usage);
                let check = Arc::clone(checker).check(partition, may_run);
                let guard = self.channel.as_ref().map(|channel| channel.begin_check(partition));
                self.running.spawn(async move {
                    let _guard = guard;
                    check.await
                });
            }
        }
        let failure = async { self.channel.as_ref()?.next_failure().await.ok() };
        tokio::select! {
            () = sleep_until(self.next_round_at), if self.running.is_empty() => {}
            Some(result) = self.running.join_next() => {
                if let Ok((partition, error)) = result {
                    // The partition has started here during the check, and may itself have made it fail.
                    let error = error.filter(|_| usage[partition as usize] != Usage::Running);
                    self.record(partition, error, event_log);
                }
            }
            Some(partition) = failure => {
                if let Some(Usage::Waiting | Usage::Starting) = usage.get(partition as usize) {
                    self.reported.insert(partition);
                    self.answers.sample(partition);
                }
            }
        }
    }

    fn record(&mut self, partition: u32, error: Option<String>, event_log: &mut EventLog) {
        self.reported.remove(&partition);
        let has_changed = self.answers.record(partition, error.is_none());
        match error {
            Some(error) if has_changed && !self.has_logged_failure => {
                self.has_logged_failure = true;
                let reason = format!("--ready-check {error} for partition {partition}");
                event_log.emit(&Event::Refused { reason });
            }
            None if has_changed && !self.has_logged_recovery => {
                self.has_logged_recovery = true;
                tracing::info!(partition, "--ready-check passed");
            }
            _ => {}
        }
    }
}

struct Checker {
    settings: Settings,
    id: CandidateId,
    elector: Elector,
    hook: Hook,
}

impl Checker {
    /// Returns the partition and the check's error. `may_run` means that the partition counted as ready,
    /// so it may start here during the check.
    async fn check(self: Arc<Self>, partition: u32, may_run: bool) -> (u32, Option<String>) {
        let settings = match self.settings.clone().for_partition(partition) {
            Ok(settings) => settings,
            Err(failure) => return (partition, Some(failure.message)),
        };
        let deadline = Instant::now() + settings.options.health.check_interval;
        let exit = timeout_at(deadline, run_check(&settings, &self.id, &self.hook)).await;
        let exit = exit.unwrap_or(Ok((End::Signal(9), String::new())));
        let error = check_error(exit, Instant::now() >= deadline);
        // A check for a free port fails as soon as the command runs here, so `check_next` ignores a
        // failure for a running partition. But on a store without notifications, it learns of the start
        // only seconds later. So ask the store as well.
        let runs_here = error.is_some() && may_run && self.leads(&settings).await;
        (partition, error.filter(|_| !runs_here))
    }

    /// Whether an external store shows this instance as the leader. Tenure's nodes always notify, and are
    /// not asked.
    async fn leads(&self, settings: &Settings) -> bool {
        let names = vec![settings.election.clone()];
        let read = self.elector.with_backend(|store| async move { store.look(names).await });
        let states = tokio::time::timeout(settings.request_timeout, read).await;
        let holder = states.ok().and_then(|states| states.ok()?.pop()?.holder);
        holder.is_some_and(|(_, leader)| leader.id == self.id)
    }
}
