//! Computes the actions that keep a participant's share (the partitions that it leads) in line with
//! the assignment.
//!
//! Each participant announces its membership by holding an extra election, its *seat*. One more
//! election publishes the partition count. The pure [`Membership`] makes the decisions.

use core::time::Duration;
use tenure_core::{
    ElectionName, Leader, Observation, View,
    partitions::{Action, Membership, PartitionBalancer},
};
use tokio::{
    sync::{mpsc, watch},
    task::JoinSet,
};

use super::{Family, Participant, checks::CheckRunner, claim::Claims, forms};
use crate::{
    Elector, Error,
    internal::{ElectorExt, SharesExt},
    system,
};

/// Delay before retrying a failed subscription to an election.
const OBSERVE_RETRY_DELAY: Duration = Duration::from_millis(200);
/// How often to ask whether vacant partitions are paused. Observations do not say so.
const PAUSE_POLL_INTERVAL: Duration = Duration::from_secs(2);

/// An update from one of the family's elections.
#[derive(Debug)]
enum FamilyUpdate {
    Seat(u32, Observation),
    Partition(u32, Observation),
    Count(Observation),
    Paused(u32, bool),
}

/// Holds a participant's seat, and derives its share from all occupied seats. Dropping it releases
/// the seat.
///
/// The caller executes the actions returned by [`Shares::next`], and reports their results.
#[derive(Debug)]
pub struct Shares {
    pub(super) participant: Participant,
    membership: Membership,
    claims: Claims,
    pub(super) checks: Option<CheckRunner>,
    /// Whether this participant's count is known to be published. Work starts only then.
    pub(super) is_count_published: watch::Sender<bool>,
    /// The largest partition count seen so far. On a store that cannot list its elections, `drain.rs` checks
    /// this many partitions for the leaders under an earlier count.
    max_known_count: u32,
    updates: mpsc::UnboundedReceiver<FamilyUpdate>,
    /// Only the tasks that follow elections hold strong senders. They end when the elector closes, and so
    /// `updates` closes too.
    updates_tx: mpsc::WeakUnboundedSender<FamilyUpdate>,
    /// One task for each followed election.
    watch_tasks: JoinSet<()>,
    followed_seats: u32,
    /// The partitions without a leader, for `follow_pauses`.
    vacant: watch::Sender<Vec<u32>>,
}

impl Shares {
    pub(super) fn start(participant: Participant) -> Self {
        let (updates_tx, updates) = mpsc::unbounded_channel();
        let mut watch_tasks = JoinSet::new();
        let elector = &participant.family.elector;
        let count = participant.family.count;
        for number in 0..count {
            // The longest of these names was validated when the family was created.
            let Ok(election) = participant.partition_election(number) else { continue };
            let to_update = move |observation| FamilyUpdate::Partition(number, observation);
            watch_tasks.spawn(follow(elector.clone(), election, updates_tx.clone(), to_update));
        }
        if let Ok(election) = participant.count_election() {
            watch_tasks.spawn(follow_count(
                participant.family.clone(),
                election,
                updates_tx.clone(),
            ));
        }
        let (vacant, vacant_rx) = watch::channel(Vec::new());
        watch_tasks.spawn(follow_pauses(participant.clone(), vacant_rx, updates_tx.downgrade()));
        let checks = participant.eligible_check.clone().map(|check| CheckRunner::new(check, count));
        let balancer =
            PartitionBalancer::new(participant.id.clone(), count, participant.settle_time);
        Self {
            membership: Membership::new(balancer, participant.capacity, checks.is_some()),
            claims: Claims::default(),
            checks,
            is_count_published: watch::Sender::new(false),
            max_known_count: count,
            updates,
            updates_tx: updates_tx.downgrade(),
            watch_tasks,
            followed_seats: 0,
            vacant,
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
            let now = system::moment();
            // Decide, and follow or claim the elections that the decision needs. If the caller has nothing to
            // do, wait for the next input and decide again.
            let actions = self.membership.decide(now);
            self.follow_new_seats()?;
            self.vacant.send_replace(self.vacant().collect());
            self.claims.reconcile(
                self.membership.claims(),
                &self.participant,
                self.max_known_count,
            )?;
            if !actions.is_empty() {
                return Ok(actions);
            }
            let wake_at = self.membership.next_deadline(now);
            let wait = async {
                match wake_at {
                    Some(deadline) => tokio::time::sleep(deadline.since(now)).await,
                    None => core::future::pending().await,
                }
            };
            let (checks, balancer) = (&mut self.checks, &mut self.membership.balancer);
            // Most results change nothing, and must not cost a new plan.
            let eligibility_changed = async {
                let Some(checks) = checks else { return core::future::pending().await };
                loop {
                    let (partition, passed) = checks.next(|it| balancer.is_leading(it)).await;
                    if balancer.set_eligible(partition, passed) {
                        return;
                    }
                }
            };
            tokio::select! {
                () = eligibility_changed => {}
                event = self.updates.recv() => self.on_update(event.ok_or(Error::Closed)?),
                (claim, result) = self.claims.changed() => match result {
                    Ok(is_held) => self.membership.set_held(&claim, is_held),
                    Err(Error::Closed) => return Err(Error::Closed),
                    Err(_) => self.membership.refused(&claim, system::moment()),
                },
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
        self.membership.balancer.granted(partition)
    }

    /// Reports that this participant no longer leads or contends for the partition. With `pause`,
    /// it waits for a while before contending for it again.
    pub fn ended(&mut self, partition: u32, pause: bool) {
        self.membership.ended(partition, pause, system::moment());
    }

    /// Like [`Shares::ended`], when the eligibility check has failed after the grant. That is no
    /// failure of the work: the participant contends again once its check passes.
    pub fn ineligible(&mut self, partition: u32) {
        self.ended(partition, true);
        if self.checks.is_some() {
            self.membership.balancer.set_eligible(partition, false);
        }
    }

    /// Like [`Shares::ended`], but for failed work, which is retried after a second. The third
    /// failure without ten minutes between two of them counts as [`Shares::step_aside`].
    pub fn failed(&mut self, partition: u32) {
        self.on_failure(partition, false);
    }

    /// Like [`Shares::failed`], for work that has already failed repeatedly. The partition moves to
    /// another participant. For ten minutes, doubled at each relapse, this one keeps its other
    /// partitions, but takes only those that would otherwise stay vacant.
    pub fn step_aside(&mut self, partition: u32) {
        self.on_failure(partition, true);
    }

    /// Sets whether this participant can start work, as it can by default. One that is not ready
    /// keeps its partitions, but is assigned no others.
    pub fn set_ready(&mut self, is_ready: bool) {
        self.membership.balancer.set_ready(is_ready);
    }

    /// Releases the seat. Other participants queue for this one's partitions, and shortly
    /// afterwards [`Shares::next`] returns the handovers.
    pub fn leave(&mut self) {
        self.membership.leave(system::moment());
        self.claims.release_seats();
    }

    /// Releases the remaining claims, and briefly waits for the store to confirm, so that
    /// participants with a different partition count are unblocked immediately. All of this
    /// participant's tenures must have ended.
    ///
    /// # Cancel safety
    /// The claims are released even if the future is dropped.
    pub async fn close(self) {
        self.claims.close().await;
    }

    fn on_failure(&mut self, partition: u32, is_repeated: bool) {
        if let Some(quarantine) = self.membership.failed(partition, is_repeated, system::moment()) {
            tracing::warn!(
                family = self.participant.family.name,
                partition,
                quarantine = %format_args!("{}m", quarantine.as_secs() / 60),
                "partition keeps failing, preferring other instances"
            );
        }
    }

    fn follow_new_seats(&mut self) -> Result<(), Error> {
        for number in self.followed_seats..self.membership.seat_count() {
            let elector = self.participant.family.elector.clone();
            let election = self.participant.seat_election(number)?;
            let updates_tx = self.updates_tx.upgrade().ok_or(Error::Closed)?;
            let to_update = move |observation| FamilyUpdate::Seat(number, observation);
            self.watch_tasks.spawn(follow(elector, election, updates_tx, to_update));
            self.followed_seats = number + 1;
        }
        Ok(())
    }

    fn on_update(&mut self, update: FamilyUpdate) {
        match update {
            FamilyUpdate::Count(observation) => {
                let count =
                    observation.view.leader().and_then(|leader| leader.value.as_str().parse().ok());
                self.is_count_published.send_replace(count == Some(self.participant.family.count));
                self.max_known_count = self.max_known_count.max(count.unwrap_or(0));
                if let Some(leader) = known_leader(observation) {
                    let value = leader.map(|leader| (leader.id, leader.value));
                    self.membership.balancer.observe_count(value, system::moment());
                }
            }
            FamilyUpdate::Partition(number, observation) => {
                if let Some(leader) = known_leader(observation) {
                    self.membership.balancer.set_leader(number, leader.map(|leader| leader.id));
                } else {
                    self.membership.balancer.mark_leader_unknown(number);
                }
            }
            FamilyUpdate::Paused(number, is_paused) => {
                self.membership.balancer.set_paused(number, is_paused);
            }
            FamilyUpdate::Seat(number, observation) => {
                if let Some(leader) = known_leader(observation) {
                    let holder = leader.map(|leader| (leader.id, leader.value));
                    self.membership.balancer.observe_seat_value(number, holder);
                }
            }
        }
    }
}

/// The leader, or `Some(None)` if vacant. `None` means unknown, in which case the caller keeps its
/// previous state.
fn known_leader(observation: Observation) -> Option<Option<Leader>> {
    match observation.view {
        View::Led(leader) => Some(Some(leader)),
        View::Vacant => Some(None),
        View::Unknown => None,
    }
}

/// Forwards an election's observations until the receiver is dropped.
async fn follow(
    elector: Elector,
    election: ElectionName,
    updates_tx: mpsc::UnboundedSender<FamilyUpdate>,
    to_update: impl Fn(Observation) -> FamilyUpdate,
) {
    loop {
        match elector.observe(election.as_str()).await {
            Ok(mut observer) => {
                while let Some(observation) = observer.changed().await {
                    if updates_tx.send(to_update(observation)).is_err() {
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

/// Like [`follow`], but reports a published count only once the service does not run without partitions.
async fn follow_count(
    family: Family,
    election: ElectionName,
    updates_tx: mpsc::UnboundedSender<FamilyUpdate>,
) {
    let (observations_tx, mut observations) = mpsc::unbounded_channel();
    let forward = async {
        while let Some(update) = observations.recv().await {
            let has_leader =
                matches!(&update, FamilyUpdate::Count(it) if it.view.leader().is_some());
            if has_leader {
                forms::wait_for_service(&family.elector, &family.name).await;
            }
            // The count may have changed meanwhile, and a new one needs a read of its own.
            if !has_leader || observations.is_empty() {
                _ = updates_tx.send(update);
            }
        }
    };
    tokio::join!(
        follow(family.elector.clone(), election, observations_tx, FamilyUpdate::Count),
        forward
    );
}

/// Reports whether the vacant partitions are paused. Sends no request while all have a leader.
async fn follow_pauses(
    participant: Participant,
    mut vacant: watch::Receiver<Vec<u32>>,
    updates_tx: mpsc::WeakUnboundedSender<FamilyUpdate>,
) {
    let prefix = format!("{}/", participant.family.name);
    let name = |number: &u32| participant.partition_election(*number).ok();
    while vacant.wait_for(|numbers| !numbers.is_empty()).await.is_ok() {
        tokio::time::sleep(PAUSE_POLL_INTERVAL).await;
        let numbers = vacant.borrow().clone();
        let read =
            participant.family.elector.paused(&prefix, numbers.iter().filter_map(name).collect());
        if !numbers.is_empty()
            && let Ok(paused) = read.await
            && let Some(updates_tx) = updates_tx.upgrade()
        {
            for number in numbers {
                let is_paused = name(&number).is_some_and(|name| paused.contains(&name));
                let _ = updates_tx.send(FamilyUpdate::Paused(number, is_paused));
            }
        }
    }
}

impl SharesExt for Shares {
    fn set_ready_for(&mut self, is_ready: impl Fn(u32) -> bool) {
        self.membership.balancer.set_ready_for(is_ready);
    }

    fn hold_handovers(&mut self, holds: bool) {
        self.membership.balancer.hold_handovers(holds);
    }

    fn is_leading(&self, partition: u32) -> bool {
        self.membership.balancer.is_leading(partition)
    }

    fn is_blocked(&self, partition: u32) -> bool {
        self.membership.balancer.is_blocked(partition)
    }

    fn vacant(&self) -> impl Iterator<Item = u32> {
        self.membership.balancer.vacant()
    }
}
