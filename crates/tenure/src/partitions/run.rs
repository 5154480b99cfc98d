//! Runs a task for each partition that a participant leads.

use std::collections::BTreeMap;

use core::convert::Infallible;
use tenure_core::{CandidateId, partitions::Action};
use tokio::{
    sync::oneshot,
    task::{AbortHandle, JoinError, JoinSet},
};

use super::{Participant, Shares};
use crate::{
    Campaign, Error, Lead, Leadership,
    campaign::{WITHDRAW_TIMEOUT, partition_result},
};

impl Participant {
    /// Participates for as long as this future lives, and runs the work of each partition that it
    /// leads in a separate task.
    ///
    /// | event | effect on the partition's work | next step |
    /// |---|---|---|
    /// | the work returns an error while leading | finished | all partitions are released, and the error is returned |
    /// | it returns `Ok` | finished | the partition is released, and reacquired after a delay |
    /// | leadership is lost | its future is dropped | depends on the assignment |
    /// | the work returns an error after a loss | finished | the same; the error is dropped with a logged warning |
    /// | the partition is reassigned | it is dropped after [`Participant::grace`] | the partition is handed over |
    ///
    /// # Errors
    /// The work's error. Also, converted to that type: [`Error::Name`] for an invalid value, and
    /// [`Error::Closed`] if the elector is closed.
    ///
    /// # Cancel safety
    /// All work is dropped. The partitions and the participant's membership (its seat) are released
    /// without waiting for successors to queue. Use [`Participant::run_until`] for a graceful
    /// handover.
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
        let stop_value = loop {
            tokio::select! {
                stop_value = &mut stop => break stop_value,
                result = runner.step() => result?,
            }
        };
        runner.shares.leave();
        while !runner.partitions.is_empty() {
            runner.step().await?;
        }
        runner.shares.close().await;
        Ok(stop_value)
    }
}

/// The result of a partition's task. Each `u64` is the id of the campaign.
enum TaskResult<E> {
    Granted(u64, Campaign, Leadership),
    /// The work has ended, or was cancelled if there is no result. The release was confirmed or at
    /// least sent.
    Ended(Option<Result<(), E>>),
    Refused(u64, Error),
    /// The eligibility check has failed after the grant, which was passed on.
    Ineligible(u64),
}

struct PartitionRunner<E, F> {
    shares: Shares,
    work: F,
    tasks: JoinSet<(u32, TaskResult<E>)>,
    partitions: BTreeMap<u32, PartitionState>,
    /// Source of campaign ids. A campaign may be granted just as it is cancelled, and that grant
    /// must not be mistaken for the next campaign's.
    campaign_counter: u64,
}

enum PartitionState {
    Contending(u64, AbortHandle),
    /// The sender asks the work to stop, and may name a successor. It is `None` once it has been used.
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
            Some(join_result) = self.tasks.join_next() => self.on_task_joined(join_result)?,
        }
        Ok(())
    }

    fn on_task_joined(
        &mut self,
        join_result: Result<(u32, TaskResult<E>), JoinError>,
    ) -> Result<(), E> {
        match join_result {
            Ok((partition, task_result)) => self.on_task_result(partition, task_result),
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
                if let Some(PartitionState::Leading(stop_tx)) = self.partitions.get_mut(&partition)
                    && let Some(stop_tx) = stop_tx.take()
                {
                    // If the task has already ended, it reports that itself.
                    let _ = stop_tx.send(to);
                }
            }
            Action::Wait(other, count) => {
                let family = &self.shares.participant.family;
                tracing::warn!(
                    family = family.name,
                    "partition count mismatch: {other} has {count}, and this participant {}; waiting \
                     until the others have left",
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
        let mut is_count_published = self.shares.is_count_published.subscribe();
        let check = self.shares.checks.as_ref().map(|checks| checks.check(partition));
        let contend = async move {
            let mut campaign = candidate.start()?;
            let leadership = campaign.elected().await?;
            // After an outage, another count may be about to take over.
            is_count_published.wait_for(|it| *it).await.map_err(|_| Error::Closed)?;
            if let Some(check) = check
                && !check.await
            {
                drop(leadership);
                campaign.withdraw(WITHDRAW_TIMEOUT).await;
                return Ok(TaskResult::Ineligible(campaign_id));
            }
            Ok(TaskResult::Granted(campaign_id, campaign, leadership))
        };
        let task = self.tasks.spawn(async move {
            (
                partition,
                contend.await.unwrap_or_else(|error| TaskResult::Refused(campaign_id, error)),
            )
        });
        self.partitions.insert(partition, PartitionState::Contending(campaign_id, task));
        Ok(())
    }

    fn on_task_result(&mut self, partition: u32, task_result: TaskResult<E>) -> Result<(), E> {
        match task_result {
            TaskResult::Granted(campaign_id, campaign, leadership) => {
                // If the partition is no longer wanted, dropping both values releases it.
                if self.is_current_campaign(partition, campaign_id)
                    && self.shares.granted(partition)
                {
                    self.start_work(partition, campaign, leadership);
                }
            }
            TaskResult::Ended(Some(Err(error))) => return Err(error),
            TaskResult::Ended(outcome) => {
                self.partitions.remove(&partition);
                self.shares.ended(partition, outcome.is_some());
            }
            TaskResult::Ineligible(campaign_id) => {
                if self.is_current_campaign(partition, campaign_id) {
                    self.partitions.remove(&partition);
                    self.shares.ineligible(partition);
                }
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

    fn start_work(&mut self, partition: u32, campaign: Campaign, leadership: Leadership) {
        let (stop_tx, stop_rx) = oneshot::channel();
        let work = (self.work)(partition, leadership.lead());
        let grace = self.shares.participant.grace;
        self.tasks.spawn(async move {
            let mut successor = None;
            let work_result = {
                let stop_requested = async {
                    match stop_rx.await {
                        Ok(to) => successor = to,
                        // The participant was dropped.
                        Err(_) => return,
                    }
                    leadership.tenure.request_stop();
                    tokio::time::sleep(grace).await;
                };
                tokio::select! {
                    work_result = leadership.protect(work) => work_result.ok(),
                    () = stop_requested => None,
                }
            };
            let work_result = partition_result(&leadership, work_result);
            match successor {
                Some(to) => leadership.transfer(to),
                None => drop(leadership),
            }
            campaign.withdraw(WITHDRAW_TIMEOUT).await;
            (partition, TaskResult::Ended(work_result))
        });
        self.partitions.insert(partition, PartitionState::Leading(Some(stop_tx)));
    }
}
