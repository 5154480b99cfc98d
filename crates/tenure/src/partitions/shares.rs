//! Computes the actions that keep a participant's share (the partitions that it leads) in line with
//! the assignment.
//!
//! Each participant announces its membership by holding an extra election, its *seat*. One more
//! election publishes the partition count.

use core::time::Duration;
use tenure_core::{
    ElectionName, Leader, Moment, Sighting, Value, View,
    partitions::{Action, PartitionBalancer, seats},
};
use tokio::{
    sync::{mpsc, watch},
    task::JoinSet,
};

use super::{Participant, checks::CheckRunner, claim::ElectionClaim, drain};
use crate::{Elector, Error, system};

/// How long a leaving participant waits for others to queue for its partitions.
const HANDOVER_DELAY: Duration = Duration::from_millis(250);
/// How long to wait for the store to confirm a withdrawal.
const WITHDRAW_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the results of eligibility checks are collected before they are published together.
const PUBLISH_DELAY: Duration = Duration::from_millis(250);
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
    /// The value for the seat. With an eligibility check, there is none until a check has passed.
    seat_value: Option<Value>,
    /// Most stores cannot change a leader's value, so a new value takes another seat. The old one
    /// is kept until then: otherwise the others would contend for this participant's partitions.
    previous_seat: ElectionClaim,
    /// When to publish the changed results of the checks.
    publish_at: Option<Moment>,
    pub(super) checks: Option<CheckRunner>,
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
        let checks = participant.eligible_check.clone().map(|check| CheckRunner::new(check, count));
        Self {
            sharing: PartitionBalancer::new(participant.id.clone(), count, participant.settle_time),
            seat_claim: ElectionClaim::None,
            seat_value: checks.is_none().then(|| participant.capacity.to_value()),
            previous_seat: ElectionClaim::None,
            publish_at: None,
            checks,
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
            self.publish_eligibility();
            self.reconcile_claims()?;
            self.release_previous_seat();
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
            let wake_at = wake_at.chain(retries).chain(self.publish_at).min();
            let wait = async {
                match wake_at {
                    Some(deadline) => tokio::time::sleep(deadline.since(now)).await,
                    None => core::future::pending().await,
                }
            };
            let Self { checks, sharing, .. } = self;
            // Most results change nothing, and must not cost a new plan.
            let eligibility_changed = async {
                let Some(checks) = checks else { return core::future::pending().await };
                loop {
                    let (partition, passed) = checks.next(|it| sharing.is_leading(it)).await;
                    if sharing.set_eligible(partition, passed) {
                        return;
                    }
                }
            };
            tokio::select! {
                () = eligibility_changed => self.schedule_publication(),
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

    /// Like [`Shares::ended`], when the eligibility check has failed after the grant. That is no
    /// failure of the work: the participant contends again once its check passes.
    pub fn ineligible(&mut self, partition: u32) {
        self.ended(partition, true);
        if self.checks.is_some() && self.sharing.set_eligible(partition, false) {
            self.schedule_publication();
        }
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

    fn schedule_publication(&mut self) {
        self.publish_at.get_or_insert(system::moment() + PUBLISH_DELAY);
    }

    /// Gives up a seat with an outdated value, for [`Self::reconcile_claims`] to take another.
    fn publish_eligibility(&mut self) {
        if self.publish_at.take_if(|at| *at <= system::moment()).is_none() {
            return;
        }
        let value = Some(self.sharing.seat_value(self.participant.capacity));
        if core::mem::replace(&mut self.seat_value, value) == self.seat_value {
            return;
        }
        match core::mem::replace(&mut self.seat_claim, ElectionClaim::None) {
            held @ ElectionClaim::Held(..) => self.previous_seat = held,
            ElectionClaim::Pending(..) => {}
            other => self.seat_claim = other,
        }
    }

    /// Keeps the previous seat only while the claim for another one is pending.
    fn release_previous_seat(&mut self) {
        let claims = (&self.previous_seat, &self.seat_claim);
        if !matches!(claims, (ElectionClaim::Held(old, ..), ElectionClaim::Pending(new, _)) if old != new)
        {
            // Without a free seat, this participant gives up its only one.
            if matches!(claims, (ElectionClaim::Held(..), _)) {
                self.sharing.set_seated(matches!(self.seat_claim, ElectionClaim::Held(..)));
            }
            self.previous_seat = ElectionClaim::None;
        }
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
                "all partitions are failing on this instance, leaving them to others for at least ten \
                 minutes"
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
        let needs_seat = self.sharing.division().is_joined()
            && !is_suspended
            && matches!(self.seat_claim, ElectionClaim::None);
        let value = self.seat_value.as_ref().filter(|_| needs_seat);
        let seat = value.and_then(|_| self.sharing.free_seat());
        let waits_for_seat = value.is_some() && seat.is_none();
        self.sharing.set_unseated_capacity(waits_for_seat.then_some(participant.capacity));
        if let Some((seat, value)) = seat.zip(value) {
            let election = participant.seat_election(seat)?;
            self.seat_claim = ElectionClaim::start(seat, participant, &election, value)?;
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
                    let holder = leader.map(|leader| (leader.id, leader.value));
                    self.sharing.observe_seat_value(number, holder);
                }
            }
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
