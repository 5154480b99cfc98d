//! Runs a task for each partition that a participant leads.

use std::collections::BTreeMap;

use core::convert::Infallible;
use tenure_core::{CandidateId, partitions::Action};
use tokio::{
    sync::oneshot,
    task::{AbortHandle, JoinError, JoinSet},
};

use super::{Participant, Shares};
use crate::{Campaign, Error, Lead, Leadership, campaign::WITHDRAW_TIMEOUT};

impl Participant {
    /// Participates for as long as this future lives, and runs the work of each partition that it
    /// leads in a separate task.
    ///
    /// | event | effect on the partition's work | next step |
    /// |---|---|---|
    /// | the work returns an error | finished | all partitions are released, and the error is returned |
    /// | it returns `Ok` | finished | the partition is released, and reacquired after a delay |
    /// | leadership is lost | its future is dropped | depends on the assignment |
    /// | the partition is reassigned | it is dropped after [`Participant::grace`] | the partition is handed over |
    ///
    /// # Errors
    /// The work's error. Also, converted to that type: [`Error::Name`] for an invalid value, and
    /// [`Error::Closed`] if the elector is closed.
    ///
    /// # Cancel safety
    /// All work is dropped, and the partitions and the seat are released without any successors
    /// queued. Use [`Participant::run_until`] for a graceful handover.
    pub async fn run<E, F, W>(self, work: F) -> Result<Infallible, E>
    where
        F: FnMut(u32, Lead) -> W,
        W: Future<Output = Result<(), E>> + Send + 'static,
        E: From<Error> + Send + 'static,
    {
        self.run_until(core::future::pending(), work).await
    }

    /// Like [`Participant::run`], but shuts down when `stop` completes: it releases the seat, lets
    /// other participants queue up, and hands each partition to its new owner. Returns the output
    /// of `stop`.
    ///
    /// # Errors
    /// As [`Participant::run`].
    ///
    /// # Cancel safety
    /// As [`Participant::run`].
    pub async fn run_until<T, E, F, W>(self, stop: impl Future<Output = T>, work: F) -> Result<T, E>
    where
        F: FnMut(u32, Lead) -> W,
        W: Future<Output = Result<(), E>> + Send + 'static,
        E: From<Error> + Send + 'static,
    {
        self.validate()?;
        let mut stop = core::pin::pin!(stop);
        let mut runner = PartitionRunner {
            shares: self.shares(),
            work,
            tasks: JoinSet::new(),
            partitions: BTreeMap::new(),
            campaign_counter: 0,
        };
        let stopped = loop {
            tokio::select! {
                stopped = &mut stop => break stopped,
                result = runner.step() => result?,
            }
        };
        runner.shares.leave();
        while !runner.partitions.is_empty() {
            runner.step().await?;
        }
        runner.shares.close().await;
        Ok(stopped)
    }
}

/// The result of a partition's task.
enum TaskResult<E> {
    Granted(u64, Campaign, Leadership),
    /// The work has ended, or was cancelled if there is no result. The release was confirmed or at
    /// least sent.
    Ended(Option<Result<(), E>>),
    Refused(u64, Error),
}

/// The state of a running participant.
struct PartitionRunner<E, F> {
    shares: Shares,
    work: F,
    tasks: JoinSet<(u32, TaskResult<E>)>,
    partitions: BTreeMap<u32, PartitionState>,
    /// Source of campaign ids. A campaign may be granted just as it is cancelled, and that grant
    /// must not be mistaken for the next campaign's.
    campaign_counter: u64,
}

/// The state of one partition.
enum PartitionState {
    Contending(u64, AbortHandle),
    Leading(Option<oneshot::Sender<Option<CandidateId>>>),
}

impl<E, F, W> PartitionRunner<E, F>
where
    F: FnMut(u32, Lead) -> W,
    W: Future<Output = Result<(), E>> + Send + 'static,
    E: From<Error> + Send + 'static,
{
    /// Waits for one event and handles it.
    async fn step(&mut self) -> Result<(), E> {
        tokio::select! {
            actions = self.shares.next() => {
                for action in actions? {
                    self.apply(action)?;
                }
            }
            Some(done) = self.tasks.join_next() => self.on_task_joined(done)?,
        }
        Ok(())
    }

    fn on_task_joined(&mut self, done: Result<(u32, TaskResult<E>), JoinError>) -> Result<(), E> {
        match done {
            Ok((partition, done)) => self.on_task_result(partition, done),
            // Ignore aborted tasks, and propagate a panic of the work to the caller.
            Err(error) => match error.try_into_panic() {
                Ok(panic) => std::panic::resume_unwind(panic),
                Err(_) => Ok(()),
            },
        }
    }

    fn apply(&mut self, action: Action) -> Result<(), Error> {
        match action {
            Action::Contend(partition) => self.contend(partition)?,
            Action::Leave(partition) => {
                if let Some(PartitionState::Contending(_, task)) =
                    self.partitions.remove(&partition)
                {
                    task.abort();
                }
            }
            Action::HandOver(partition, to) => {
                if let Some(PartitionState::Leading(stop)) = self.partitions.get_mut(&partition)
                    && let Some(stop) = stop.take()
                {
                    // If the task has already ended, it reports that itself.
                    let _ = stop.send(to);
                }
            }
            Action::Wait(other, count) => {
                let family = &self.shares.participant.family;
                tracing::warn!(
                    family = family.name,
                    "{other} divides it into {count} partitions, but this participant into {}: \
                     waiting until all the others have left",
                    family.count
                );
            }
        }
        Ok(())
    }

    fn contend(&mut self, partition: u32) -> Result<(), Error> {
        let candidate = self
            .shares
            .participant
            .candidate(&self.shares.participant.partition_election(partition)?);
        self.campaign_counter += 1;
        let campaign_id = self.campaign_counter;
        let task = self.tasks.spawn(async move {
            let done = match candidate.start() {
                Ok(mut campaign) => match campaign.elected().await {
                    Ok(leadership) => TaskResult::Granted(campaign_id, campaign, leadership),
                    Err(error) => TaskResult::Refused(campaign_id, error),
                },
                Err(error) => TaskResult::Refused(campaign_id, error),
            };
            (partition, done)
        });
        self.partitions.insert(partition, PartitionState::Contending(campaign_id, task));
        Ok(())
    }

    fn on_task_result(&mut self, partition: u32, done: TaskResult<E>) -> Result<(), E> {
        match done {
            TaskResult::Granted(campaign_id, campaign, leadership) => {
                // If the partition is no longer wanted, dropping both values releases it.
                if self.is_current_campaign(partition, campaign_id)
                    && self.shares.granted(partition)
                {
                    self.lead(partition, campaign, leadership);
                }
            }
            TaskResult::Ended(Some(Err(error))) => return Err(error),
            TaskResult::Ended(outcome) => {
                self.partitions.remove(&partition);
                self.shares.ended(partition, outcome.is_some());
            }
            TaskResult::Refused(_, Error::Closed) => return Err(Error::Closed.into()),
            TaskResult::Refused(campaign_id, _) => {
                if self.is_current_campaign(partition, campaign_id) {
                    self.partitions.remove(&partition);
                    self.shares.ended(partition, true);
                }
            }
        }
        Ok(())
    }

    /// Whether this is the partition's current campaign rather than an earlier one.
    fn is_current_campaign(&self, partition: u32, campaign_id: u64) -> bool {
        matches!(self.partitions.get(&partition), Some(PartitionState::Contending(current, _)) if *current == campaign_id)
    }

    fn lead(&mut self, partition: u32, campaign: Campaign, leadership: Leadership) {
        let (stop, stopped) = oneshot::channel();
        let work = (self.work)(partition, leadership.lead());
        let grace = self.shares.participant.grace;
        self.tasks.spawn(async move {
            let mut successor = None;
            let done = {
                let stop_requested = async {
                    match stopped.await {
                        Ok(to) => successor = to,
                        // The participant has gone.
                        Err(_) => return,
                    }
                    leadership.tenure.request_stop();
                    tokio::time::sleep(grace).await;
                };
                tokio::select! {
                    done = leadership.protect(work) => done.ok(),
                    () = stop_requested => None,
                }
            };
            // Work that returns because it was asked to stop has neither failed nor finished.
            let done = done.filter(|done| done.is_err() || !leadership.tenure.is_stop_observed());
            match successor {
                Some(to) => leadership.transfer(to),
                None => drop(leadership),
            }
            campaign.withdraw(WITHDRAW_TIMEOUT).await;
            (partition, TaskResult::Ended(done))
        });
        self.partitions.insert(partition, PartitionState::Leading(Some(stop)));
    }
}
