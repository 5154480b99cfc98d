//! Computes the actions that keep a participant's share (the partitions that it leads) in line with
//! the assignment.
//!
//! Each participant announces its membership by holding an extra election, its *seat*. One more
//! election publishes the partition count.

use core::time::Duration;
use tenure_core::{
    CandidateId, ElectionName, Leader, Moment, Sighting, Value, View,
    partitions::{Action, Capacity, PartitionBalancer, seats},
};
use tokio::{
    sync::{mpsc, watch},
    task::JoinSet,
};

use super::{Participant, drain};
use crate::{Campaign, Elector, Error, Leadership, system};

/// How long a leaving participant waits for others to queue for its partitions.
const HANDOVER_DELAY: Duration = Duration::from_millis(250);
/// How long to wait for the store to confirm a withdrawal.
const WITHDRAW_TIMEOUT: Duration = Duration::from_secs(1);
/// Delay before retrying a claim that was refused, or replaced by another participant of the same
/// elector.
const CLAIM_BACKOFF: Duration = Duration::from_secs(1);
/// Delay before retrying a failed subscription to an election.
const OBSERVE_RETRY_DELAY: Duration = Duration::from_millis(200);

/// An update from one of the family's elections.
#[derive(Debug)]
enum FamilyUpdate {
    Seat(u32, Sighting),
    Partition(u32, Sighting),
    Count(Sighting),
}

/// Holds a participant's seat, and derives its share from all occupied seats. Dropping it releases
/// the seat.
///
/// The caller executes the actions returned by [`Shares::next`], and reports their results.
#[derive(Debug)]
pub struct Shares {
    pub(super) participant: Participant,
    sharing: PartitionBalancer,
    seat_claim: ElectionClaim,
    /// The claim on the election that publishes the partition count.
    count_claim: ElectionClaim,
    /// Whether some participant publishes the count.
    count_has_leader: bool,
    /// Whether this participant's count is known to be published. Work starts only then.
    pub(super) is_count_published: watch::Sender<bool>,
    /// The largest count seen so far.
    max_known_count: u32,
    updates: mpsc::UnboundedReceiver<FamilyUpdate>,
    /// One task for each followed election.
    _watch_tasks: JoinSet<()>,
    /// When to hand this participant's partitions to the queued successors.
    leave_at: Option<Moment>,
}

impl Shares {
    pub(super) fn start(participant: Participant) -> Self {
        let (updates_tx, updates) = mpsc::unbounded_channel();
        let mut watch_tasks = JoinSet::new();
        let elector = &participant.family.elector;
        let count = participant.family.count;
        let partitions =
            (0..count).map(|number| (participant.partition_election(number), number, false));
        let seats =
            (0..seats(count)).map(|number| (participant.seat_election(number), number, true));
        for (election, number, is_seat) in partitions.chain(seats) {
            // The longest of these names was validated when the family was created.
            let Ok(election) = election else { continue };
            let event = if is_seat { FamilyUpdate::Seat } else { FamilyUpdate::Partition };
            let to_update = move |sighting| event(number, sighting);
            watch_tasks.spawn(follow(elector.clone(), election, updates_tx.clone(), to_update));
        }
        if let Ok(election) = participant.count_election() {
            watch_tasks.spawn(follow(elector.clone(), election, updates_tx, FamilyUpdate::Count));
        }
        Self {
            sharing: PartitionBalancer::new(participant.id.clone(), count, participant.settle_time),
            seat_claim: ElectionClaim::None,
            count_claim: ElectionClaim::None,
            count_has_leader: false,
            is_count_published: watch::Sender::new(false),
            max_known_count: count,
            updates,
            _watch_tasks: watch_tasks,
            leave_at: None,
            participant,
        }
    }

    /// Waits for the next actions, which the caller must execute immediately.
    ///
    /// # Errors
    /// [`Error::Closed`] when the elector was closed.
    ///
    /// # Cancel safety
    /// Safe: the next call returns any pending actions.
    pub async fn next(&mut self) -> Result<Vec<Action>, Error> {
        loop {
            self.reconcile_claims()?;
            let now = system::moment();
            if self.leave_at.take_if(|deadline| *deadline <= now).is_some() {
                self.sharing.leave();
            }
            let actions = self.sharing.decide(now);
            if !actions.is_empty() {
                return Ok(actions);
            }
            let retries = self.retry_times().into_iter().flatten();
            let wake_at = self.sharing.next_deadline(now).into_iter().chain(self.leave_at);
            let wake_at = wake_at.chain(retries).min();
            let wait = async {
                match wake_at {
                    Some(deadline) => tokio::time::sleep(deadline.since(now)).await,
                    None => core::future::pending().await,
                }
            };
            tokio::select! {
                event = self.updates.recv() => self.on_update(event.ok_or(Error::Closed)?),
                holds_seat = self.seat_claim.changed() => self.sharing.set_seated(holds_seat?),
                result = self.count_claim.changed() => {
                    result?;
                }
                () = wait => {}
            }
            // Process all pending updates together, so that the assignment changes less often.
            while let Ok(event) = self.updates.try_recv() {
                self.on_update(event);
            }
        }
    }

    /// Reports that this participant now leads the partition. Returns false if the assignment has
    /// changed and the partition must be released immediately.
    pub fn granted(&mut self, partition: u32) -> bool {
        self.sharing.granted(partition)
    }

    /// Reports that this participant no longer leads or contends for the partition. With `pause`,
    /// it waits for a while before contending for it again.
    pub fn ended(&mut self, partition: u32, pause: bool) {
        let retry_at = pause.then(|| system::moment() + self.participant.settle_time);
        self.sharing.ended(partition, retry_at);
    }

    /// Like [`Shares::ended`], but for failed work, which is retried after a delay. If all of this
    /// participant's partitions fail for 30 seconds while most others keep running, the other
    /// participants take over its share for ten minutes, doubled at each relapse. If only some fail,
    /// those move.
    pub fn failed(&mut self, partition: u32) {
        let now = system::moment();
        self.sharing.failed(partition, now + self.participant.settle_time, now);
    }

    /// Like [`Shares::failed`], for work that has already failed repeatedly: another participant
    /// may take over this partition within seconds.
    pub fn step_aside(&mut self, partition: u32) {
        self.failed(partition);
        self.sharing.step_aside(partition, system::moment());
    }

    /// Releases the seat. Other participants queue for this one's partitions, and shortly
    /// afterwards [`Shares::next`] returns the handovers.
    pub fn leave(&mut self) {
        self.seat_claim = ElectionClaim::Released;
        self.sharing.set_seated(false);
        self.leave_at = Some(system::moment() + HANDOVER_DELAY.min(self.participant.settle_time));
    }

    /// Releases the remaining claims, and briefly waits for the store to confirm, so that
    /// participants with a different partition count are unblocked immediately. All of this
    /// participant's tenures must have ended.
    ///
    /// # Cancel safety
    /// The claims are released even if the future is dropped.
    pub async fn close(self) {
        let campaign = match self.count_claim {
            ElectionClaim::Held(_, campaign, leadership) => {
                drop(leadership);
                campaign
            }
            ElectionClaim::Pending(_, campaign) => campaign,
            _ => return,
        };
        campaign.withdraw(WITHDRAW_TIMEOUT).await;
    }

    /// When to retry the seat and count claims, if they were refused or replaced. The count is not
    /// retried while another participant holds it.
    fn retry_times(&self) -> [Option<Moment>; 2] {
        [self.seat_claim.retry_at(), self.count_claim.retry_at().filter(|_| !self.count_has_leader)]
    }

    /// Starts the claims that this participant should have, and drops those that it should not.
    fn reconcile_claims(&mut self) -> Result<(), Error> {
        let now = system::moment();
        let is_suspended = self.sharing.stands_aside(now);
        if is_suspended
            && matches!(self.seat_claim, ElectionClaim::Pending(..) | ElectionClaim::Held(..))
        {
            tracing::warn!(
                family = self.participant.family.name,
                "all partitions fail here while most run elsewhere: other participants take over for \
                 ten minutes or more"
            );
            self.seat_claim = ElectionClaim::None;
            self.sharing.set_seated(false);
        }
        let should_retry =
            self.retry_times().map(|retry_at| retry_at.is_some_and(|retry_at| retry_at <= now));
        for (claim, should_retry) in
            [&mut self.seat_claim, &mut self.count_claim].into_iter().zip(should_retry)
        {
            if should_retry {
                *claim = ElectionClaim::None;
            }
        }
        let participant = &self.participant;
        let is_leaving = matches!(self.seat_claim, ElectionClaim::Released);
        if self.sharing.division().is_foreign() {
            self.count_claim = ElectionClaim::None;
            if !is_leaving {
                self.seat_claim = ElectionClaim::None;
            }
            self.sharing.set_seated(false);
            return Ok(());
        }
        let value = self.sharing.count_to_publish(now).filter(|_| !is_leaving);
        match (&self.count_claim, value, self.sharing.division().is_joined()) {
            (ElectionClaim::None, Some(_), false) => {
                let drained = drain::wait(participant.family.clone(), self.max_known_count);
                self.count_claim = ElectionClaim::Draining(JoinSet::from_iter([drained]));
            }
            (ElectionClaim::None | ElectionClaim::Draining(_), Some(value), true)
            | (ElectionClaim::Drained, Some(value), _) => {
                self.count_claim =
                    ElectionClaim::start(0, participant, &participant.count_election()?, value)?;
            }
            (ElectionClaim::Draining(_) | ElectionClaim::Drained, None, _) => {
                self.count_claim = ElectionClaim::None;
            }
            _ => {}
        }
        if self.sharing.division().is_joined()
            && !is_suspended
            && matches!(self.seat_claim, ElectionClaim::None)
            && let Some(seat) = self.sharing.free_seat()
        {
            let election = participant.seat_election(seat)?;
            self.seat_claim = ElectionClaim::start(
                seat,
                participant,
                &election,
                &participant.capacity.to_value(),
            )?;
        }
        Ok(())
    }

    fn on_update(&mut self, update: FamilyUpdate) {
        match update {
            FamilyUpdate::Count(sighting) => {
                let count =
                    sighting.view.leader().and_then(|leader| leader.value.as_str().parse().ok());
                self.is_count_published.send_replace(count == Some(self.participant.family.count));
                self.max_known_count = self.max_known_count.max(count.unwrap_or(0));
                if let Some(leader) = known_leader(sighting) {
                    self.count_has_leader = leader.is_some();
                    let value = leader.map(|leader| (leader.id, leader.value));
                    self.sharing.observe_count(value, system::moment());
                }
            }
            FamilyUpdate::Partition(number, sighting) => {
                if let Some(leader) = known_leader(sighting) {
                    let holder = leader.map(|leader| (leader.id, leader.token));
                    self.sharing.observe_leader(number, holder, system::moment());
                } else {
                    self.sharing.mark_leader_unknown(number);
                }
            }
            FamilyUpdate::Seat(number, sighting) => {
                self.seat_claim.on_seat_update(number, &sighting, &self.participant.id);
                if let Some(leader) = known_leader(sighting) {
                    let holder =
                        leader.map(|leader| (leader.id, Capacity::from_value(&leader.value)));
                    self.sharing.observe_seat(number, holder);
                }
            }
        }
    }
}

/// A campaign that publishes information to the family: a seat announces a participant, and the
/// count election announces the number of partitions.
#[derive(Debug)]
enum ElectionClaim {
    None,
    /// A new count waits for the partitions of the previous one.
    Draining(JoinSet<()>),
    Drained,
    Pending(u32, Campaign),
    Held(u32, Campaign, Leadership),
    /// The claim was refused, or replaced by another participant of the same elector. An elector
    /// has one campaign per election, so without a backoff the two would replace each other
    /// forever. Contains the time of the next attempt.
    Backoff(Moment),
    Released,
}

impl ElectionClaim {
    fn start(
        number: u32,
        participant: &Participant,
        election: &ElectionName,
        value: &Value,
    ) -> Result<Self, Error> {
        let campaign = participant.candidate(election).value(value.as_str()).start()?;
        Ok(Self::Pending(number, campaign))
    }

    /// Waits until the claim changes, and returns whether it is now held.
    ///
    /// Cancel safety: safe.
    async fn changed(&mut self) -> Result<bool, Error> {
        match self {
            Self::Pending(_, campaign) => {
                let elected = campaign.elected().await;
                *self = match (elected, std::mem::replace(self, Self::None)) {
                    (Ok(leadership), Self::Pending(number, campaign)) => {
                        Self::Held(number, campaign, leadership)
                    }
                    (Err(Error::Closed), _) => return Err(Error::Closed),
                    (Err(error), _) => Self::after_error(&error, system::moment()),
                    _ => Self::None,
                };
            }
            Self::Held(_, _, leadership) => {
                leadership.lost().await;
                if let Self::Held(number, campaign, _) = std::mem::replace(self, Self::None) {
                    // The campaign contends again by itself.
                    *self = Self::Pending(number, campaign);
                }
            }
            Self::Draining(task) => {
                task.join_next().await.and_then(Result::ok).ok_or(Error::Closed)?;
                *self = Self::Drained;
            }
            Self::None | Self::Drained | Self::Backoff(_) | Self::Released => {
                core::future::pending::<()>().await;
            }
        }
        Ok(matches!(self, Self::Held(..)))
    }

    /// The state after a failed campaign. Another seat might be available, but the same seat may be
    /// picked and refused again, so back off.
    fn after_error(error: &Error, now: Moment) -> Self {
        match error {
            Error::Left | Error::Refused(_) => Self::Backoff(now + CLAIM_BACKOFF),
            _ => Self::None,
        }
    }

    fn retry_at(&self) -> Option<Moment> {
        match self {
            Self::Backoff(retry_at) => Some(*retry_at),
            _ => None,
        }
    }

    /// Drops a pending claim if another participant has taken that seat.
    fn on_seat_update(&mut self, seat: u32, sighting: &Sighting, own_id: &CandidateId) {
        let taken_by_other = sighting.view.leader().is_some_and(|leader| leader.id != *own_id);
        if taken_by_other && matches!(self, Self::Pending(pending_seat, _) if *pending_seat == seat)
        {
            *self = Self::None;
        }
    }
}

/// The leader, or `Some(None)` if vacant. `None` means unknown, in which case the caller keeps its
/// previous state.
fn known_leader(sighting: Sighting) -> Option<Option<Leader>> {
    match sighting.view {
        View::Led(leader) => Some(Some(leader)),
        View::Vacant => Some(None),
        View::Unknown => None,
    }
}

/// Forwards an election's sightings until the receiver is dropped.
async fn follow(
    elector: Elector,
    election: ElectionName,
    updates_tx: mpsc::UnboundedSender<FamilyUpdate>,
    to_update: impl Fn(Sighting) -> FamilyUpdate,
) {
    loop {
        match elector.observe(election.as_str()).await {
            Ok(mut observer) => {
                while let Some(sighting) = observer.changed().await {
                    if updates_tx.send(to_update(sighting)).is_err() {
                        return;
                    }
                }
                // The elector was closed.
                return;
            }
            Err(Error::Closed) => return,
            Err(_) => tokio::time::sleep(OBSERVE_RETRY_DELAY).await,
        }
    }
}

#[cfg(test)]
mod tests {
    use tenure_core::ledger::Refusal;

    use super::*;

    /// Regression: a participant that was banned from its seat retried in a tight loop.
    #[test]
    fn refused_claim_is_retried_after_backoff() {
        let election = ElectionName::new("orders/seat/0").expect("a name");
        let candidate = CandidateId::new("host-a").expect("a name");
        let refused = Error::Refused(Refusal::Banned { election, candidate });
        let now = Moment::from_nanos(1);
        assert_eq!(ElectionClaim::after_error(&refused, now).retry_at(), Some(now + CLAIM_BACKOFF));
    }
}
