//! Distributes the leadership of many partitions over the live participants.
//!
//! A *family* is the set of partitions. Each participant announces its membership by holding an
//! extra election, its *seat*. Its *share* is the set of partitions that is assigned to it.

mod checks;
mod claim;
mod drain;
pub(crate) mod forms;
mod run;
mod shares;

use core::time::Duration;
use std::sync::Arc;

use tenure_core::{
    CandidateId, ElectionName, Value,
    partitions::{Capacity, MAX_PARTITIONS, count_name, partition_name, seat_name},
};

use crate::{Candidate, Election, Elector, Error, Observer};
use checks::EligibleCheck;

pub use shares::Shares;
pub use tenure_core::partitions::Action as ShareAction;

/// How long an assignment must be stable before a led partition moves.
const DEFAULT_SETTLE_TIME: Duration = Duration::from_secs(1);
const MIN_CHECK_INTERVAL: Duration = Duration::from_millis(1);
const MAX_CHECK_INTERVAL: Duration = Duration::from_secs(24 * 3600);

impl Elector {
    /// Creates a family of `count` elections, `NAME/0` to `NAME/(count-1)`, that are distributed
    /// over its participants. The count is 1 to 4096, and all participants must agree on it. A
    /// participant with a different count logs a warning and waits until all the others have left,
    /// because two counts at once would give some work two leaders.
    ///
    /// ```no_run
    /// # use tenure::{Elector, Error, Lead, Token};
    /// # async fn handle_next_order(_partition: u32, _token: Token) {}
    /// async fn consume(partition: u32, lead: Lead) -> Result<(), Error> {
    ///     loop {
    ///         handle_next_order(partition, lead.check()?).await;
    ///     }
    /// }
    ///
    /// # async fn consumer(elector: Elector) -> Result<(), Box<dyn std::error::Error>> {
    /// let consumer = elector.partitions("orders", 16)?.participant("host-a")?;
    /// consumer.run_until(tokio::signal::ctrl_c(), consume).await??;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Error::Name`] for an invalid name, [`Error::Partitions`] for an invalid count.
    pub fn partitions(&self, name: &str, count: u32) -> Result<Family, Error> {
        if !(1..=MAX_PARTITIONS).contains(&count) {
            return Err(Error::Partitions { given: count, most: MAX_PARTITIONS });
        }
        ElectionName::new(name)?;
        seat_name(name, MAX_PARTITIONS)?;
        Ok(Family { elector: self.clone(), name: name.to_owned(), count })
    }
}

/// A set of numbered elections that are distributed over the live participants.
#[derive(Debug, Clone)]
#[must_use = "this value does nothing unless it is used"]
pub struct Family {
    elector: Elector,
    name: String,
    count: u32,
}

impl Family {
    /// Creates a participant with a unique id. Two processes with the same id share one seat: the
    /// later one waits until the earlier one has left.
    ///
    /// # Errors
    /// [`Error::Name`] for an invalid id.
    pub fn participant(&self, id: impl Into<String>) -> Result<Participant, Error> {
        let id = CandidateId::new(id.into())?;
        Ok(Participant {
            family: self.clone(),
            id,
            value: String::new(),
            capacity: Capacity::default(),
            settle_time: DEFAULT_SETTLE_TIME,
            grace: Duration::ZERO,
            eligible_check: None,
        })
    }

    /// The number of partitions.
    #[must_use]
    pub fn count(&self) -> u32 {
        self.count
    }

    /// Returns a partition's election, for example to find its leader, or `None` if the number is
    /// out of range.
    #[must_use]
    pub fn election(&self, partition: u32) -> Option<Election> {
        let name = partition_name(&self.name, partition).ok().filter(|_| partition < self.count)?;
        Some(self.elector.election(name))
    }

    /// Follows all partitions without participating. Returns one observer per partition, in order.
    /// Together with [`Participant::value`], this forms a routing table.
    ///
    /// ```
    /// # use tenure::{Elector, Error};
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Error> {
    /// # let elector = Elector::connect("mem://routes").await?;
    /// let orders = elector.partitions("orders", 16)?;
    /// let consumer = orders.participant("host-a")?.value("10.0.0.1:8080");
    /// tokio::spawn(consumer.run(|_, _| std::future::pending::<Result<(), Error>>()));
    ///
    /// let mut routes = orders.observe().await?;
    /// # while routes[7].changed().await.unwrap().view.leader().is_none() {}
    /// let address = routes[7].latest().view.leader().map(|leader| leader.value.to_string());
    /// assert_eq!(address.as_deref(), Some("10.0.0.1:8080"));
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`Election::observe`].
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn observe(&self) -> Result<Vec<Observer>, Error> {
        let mut observers = Vec::new();
        for partition in 0..self.count {
            observers
                .push(self.elector.start_observer(partition_name(&self.name, partition)?).await?);
        }
        Ok(observers)
    }
}

/// A configured participant of a [`Family`] that has not started yet.
#[derive(Debug, Clone)]
#[must_use = "call `run` to start the participant"]
pub struct Participant {
    family: Family,
    id: CandidateId,
    value: String,
    capacity: Capacity,
    settle_time: Duration,
    grace: Duration,
    eligible_check: Option<EligibleCheck>,
}

impl Participant {
    /// Sets the value that observers of its partitions see, such as an address. See
    /// [`Candidate::value`]. Empty by default.
    pub fn value(mut self, value: impl Into<String>) -> Self {
        self.value = value.into();
        self
    }

    /// The participant's share is proportional to its weight. Default 1; with 0 it leads nothing.
    pub fn weight(mut self, weight: u16) -> Self {
        self.capacity.weight = weight;
        self
    }

    /// Limits the number of partitions that this participant leads, whatever its share. Default: no
    /// limit.
    pub fn max(mut self, max: u32) -> Self {
        self.capacity.max = Some(max);
        self
    }

    /// Sets how long an assignment must be stable before a led partition moves. This reduces churn
    /// when participants join in quick succession. Vacant partitions are taken immediately. Default
    /// 1 s.
    pub fn settle(mut self, settle: Duration) -> Self {
        self.settle_time = settle;
        self
    }

    /// Sets how long the work of a moving partition has to finish while still leading.
    /// [`Lead::stop_asked`](crate::Lead::stop_asked) signals the start of that period. Default
    /// zero.
    pub fn grace(mut self, grace: Duration) -> Self {
        self.grace = grace;
        self
    }

    /// Leads only partitions for which `check` returns true, such as those with an in-sync copy on
    /// this host.
    ///
    /// The check is repeated every `interval` (1 ms to a day) for each partition that this
    /// participant does not lead, and [`Participant::run`] asks once more after the grant. It never
    /// stops running work, and must pass while the partition's leader is dead. At most eight checks
    /// run at once. One that takes longer than `interval` is dropped, and has failed.
    ///
    /// ```no_run
    /// # use std::time::Duration;
    /// # use tenure::{Elector, Error, Lead};
    /// # async fn lag_of(_partition: u32) -> u64 { 0 }
    /// # async fn serve(_partition: u32, _lead: Lead) -> Result<(), Error> { Ok(()) }
    /// # async fn broker(elector: Elector) -> Result<(), Error> {
    /// let is_in_sync = |partition| async move { lag_of(partition).await < 1024 };
    /// let broker = elector.partitions("orders", 12)?.participant("host-a")?;
    /// broker.eligible_check(Duration::from_secs(2), is_in_sync).run(serve).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn eligible_check<F, C>(mut self, interval: Duration, check: F) -> Self
    where
        F: Fn(u32) -> C + Send + Sync + 'static,
        C: Future<Output = bool> + Send + 'static,
    {
        self.eligible_check = Some(EligibleCheck::new(
            interval.clamp(MIN_CHECK_INTERVAL, MAX_CHECK_INTERVAL),
            Arc::new(move |partition| Box::pin(check(partition))),
        ));
        self
    }

    /// Starts participating, and leaves it to the caller to execute the resulting actions. Most
    /// callers want [`Participant::run`].
    ///
    /// # Panics
    /// Outside a Tokio runtime, because it spawns tasks to follow the elections.
    pub fn shares(self) -> Shares {
        Shares::start(self)
    }

    fn candidate(&self, election: &ElectionName) -> Candidate {
        self.family.elector.candidate(election.as_str(), self.id.as_str()).value(&self.value)
    }

    fn validate(&self) -> Result<(), Error> {
        Value::new(&self.value)?;
        Ok(())
    }

    fn partition_election(&self, number: u32) -> Result<ElectionName, Error> {
        Ok(partition_name(&self.family.name, number)?)
    }

    fn seat_election(&self, number: u32) -> Result<ElectionName, Error> {
        Ok(seat_name(&self.family.name, number)?)
    }

    fn count_election(&self) -> Result<ElectionName, Error> {
        Ok(count_name(&self.family.name)?)
    }
}
