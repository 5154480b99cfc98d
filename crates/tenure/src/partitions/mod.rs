//! Leaders of many partitions, spread over the participants that are there.

mod run;
mod shares;

use core::time::Duration;
use tenure_core::{
    CandidateId, ElectionName, Value,
    partitions::{Appetite, MAX_PARTITIONS, count_name, partition_name, seat_name},
};

use crate::{Candidate, Election, Elector, Error, Observer};

pub use shares::Shares;
pub use tenure_core::partitions::Action as ShareAction;

/// How long a plan must be the same before something that is led moves.
const SETTLE: Duration = Duration::from_secs(1);

impl Elector {
    /// A family of `count` elections, `NAME/0` to `NAME/(count-1)`, that are spread over its
    /// participants: 1 to 4096. All must give the same count. A participant with another one waits
    /// until the last of the others has gone, and says so in the log: two counts at once would give
    /// one piece of work two leaders.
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
    /// [`Error::Name`] for an impossible name, [`Error::Partitions`] for an impossible count.
    pub fn partitions(&self, name: &str, count: u32) -> Result<Family, Error> {
        if !(1..=MAX_PARTITIONS).contains(&count) {
            return Err(Error::Partitions { given: count, most: MAX_PARTITIONS });
        }
        ElectionName::new(name)?;
        seat_name(name, MAX_PARTITIONS)?;
        Ok(Family { elector: self.clone(), name: name.to_owned(), count })
    }
}

/// Numbered elections that are spread over the participants that are there.
#[derive(Debug, Clone)]
#[must_use = "it does nothing by itself"]
pub struct Family {
    elector: Elector,
    name: String,
    count: u32,
}

impl Family {
    /// Prepares to take a share under an id of its own. Two processes with one id share one
    /// seat: the later one waits until the earlier one has gone.
    ///
    /// # Errors
    /// [`Error::Name`] for an impossible id.
    pub fn participant(&self, id: impl Into<String>) -> Result<Participant, Error> {
        let id = CandidateId::new(id.into())?;
        let (appetite, family) = (Appetite::default(), self.clone());
        let (value, grace) = (String::new(), Duration::ZERO);
        Ok(Participant { family, id, value, appetite, settle: SETTLE, grace })
    }

    /// How many partitions there are.
    #[must_use]
    pub fn count(&self) -> u32 {
        self.count
    }

    /// The election of one partition, to ask who leads it. None past the last one.
    #[must_use]
    pub fn election(&self, partition: u32) -> Option<Election> {
        let name = partition_name(&self.name, partition).ok().filter(|_| partition < self.count)?;
        Some(self.elector.election(name))
    }

    /// Follows all partitions without taking a share: one observer for each, in their order. With
    /// [`Participant::value`] that is a routing table.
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
            observers.push(self.elector.follow(partition_name(&self.name, partition)?).await?);
        }
        Ok(observers)
    }
}

/// A participant, which takes a share of a [`Family`]. Nothing has begun yet.
#[derive(Debug, Clone)]
#[must_use = "a participant takes its share with `run`"]
pub struct Participant {
    family: Family,
    id: CandidateId,
    value: String,
    appetite: Appetite,
    settle: Duration,
    grace: Duration,
}

impl Participant {
    /// What the observers of its partitions are told, for example an address: see
    /// [`Candidate::value`]. Default empty.
    pub fn value(mut self, value: impl Into<String>) -> Self {
        self.value = value.into();
        self
    }

    /// The participant's share is in proportion to this. Default 1; with 0 it leads nothing.
    pub fn weight(mut self, weight: u16) -> Self {
        self.appetite.weight = weight;
        self
    }

    /// The most partitions that the participant leads, whatever its share is. Default: no limit.
    pub fn max(mut self, max: u32) -> Self {
        self.appetite.max = Some(max);
        self
    }

    /// How long a plan must be the same before something that is led moves: participants that
    /// come one after the other move less. What nobody leads is taken at once. Default 1 s.
    pub fn settle(mut self, settle: Duration) -> Self {
        self.settle = settle;
        self
    }

    /// The longest that the work of a partition that moves may take to end by itself, still
    /// leading; [`Lead::stop_asked`](crate::Lead::stop_asked) tells it. Default zero.
    pub fn grace(mut self, grace: Duration) -> Self {
        self.grace = grace;
        self
    }

    /// Begins to take its share, and leaves what follows from it to the caller. Most want
    /// [`Participant::run`].
    ///
    /// # Panics
    /// Outside of a Tokio runtime: elections are followed by tasks.
    pub fn shares(self) -> Shares {
        Shares::start(self)
    }

    fn candidate(&self, election: &ElectionName) -> Candidate {
        self.family.elector.candidate(election.as_str(), self.id.as_str()).value(&self.value)
    }

    fn check(&self) -> Result<(), Error> {
        Value::new(&self.value)?;
        Ok(())
    }

    fn partition(&self, number: u32) -> Result<ElectionName, Error> {
        Ok(partition_name(&self.family.name, number)?)
    }

    fn seat(&self, number: u32) -> Result<ElectionName, Error> {
        Ok(seat_name(&self.family.name, number)?)
    }

    fn count(&self) -> Result<ElectionName, Error> {
        Ok(count_name(&self.family.name)?)
    }
}
