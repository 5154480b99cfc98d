//! One election, and its candidates.

use core::time::Duration;
use tenure_core::{
    CandidateId, ElectionName, Sighting, Token, Value,
    ledger::{Command, Outcome, Refusal, Standing},
};
use tokio::sync::mpsc;

use crate::{
    Campaign, Elector, Error, Observer,
    keeper::{Destination, Entrant, Order},
};

/// One election, by its name. Cheap to clone.
#[derive(Debug, Clone)]
#[must_use = "it does nothing by itself"]
pub struct Election {
    elector: Elector,
    name: String,
}

impl Election {
    pub(crate) fn new(elector: Elector, name: String) -> Self {
        Self { elector, name }
    }

    /// The election's name, as it was given.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Prepares to contend under an id. Two processes with one id are told apart: at a quorum of
    /// Tenure nodes the later one is refused, elsewhere it waits. A process that was killed has its
    /// id until its lease is over; [`Candidate::run`] waits for that.
    pub fn candidate(&self, id: impl Into<String>) -> Candidate {
        Candidate {
            elector: self.elector.clone(),
            election: self.name.clone(),
            id: id.into(),
            value: String::new(),
            standing: Standing::default(),
            grace: Duration::ZERO,
            stall_after: None,
        }
    }

    /// How it stands now: who leads, that nobody does, or that it is not known and why. Asks
    /// the store; to ask often, [`Election::observe`] is cheaper.
    ///
    /// # Errors
    /// As [`Election::observe`].
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn leader(&self) -> Result<Sighting, Error> {
        self.observe().await?.changed().await.ok_or(Error::Closed)
    }

    /// Follows it without contending.
    ///
    /// # Errors
    /// [`Error::Name`] for an impossible name; [`Error::Client`] when no node of a quorum
    /// answers in time; [`Error::Closed`] when the elector was closed.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn observe(&self) -> Result<Observer, Error> {
        self.elector.follow(ElectionName::new(self.name.as_str())?).await
    }

    /// Asks the leader to hand over, to this candidate or else to the next in line, as
    /// `tenure transfer` does. The leader goes on until its work has stopped. Gives its token.
    ///
    /// # Errors
    /// [`Error::Refused`] when nobody leads, when there is no such successor, and at stores other
    /// than a quorum and `mem://`. [`Error::Name`] for an impossible name. After any other error the
    /// leader may have been asked.
    ///
    /// # Cancel safety
    /// Dropping the future leaves it unknown whether the leader is asked.
    pub async fn ask_handover(&self, to: Option<&str>) -> Result<Token, Error> {
        let (election, to) = (self.name.parse()?, to.map(str::parse).transpose()?);
        self.operate("a hand-over by request", Command::Reserve { election, to, if_token: None })
            .await
    }

    /// Takes leadership from the leader, as `tenure evict` does: it loses with
    /// [`Loss::Evicted`](crate::Loss::Evicted), and may contend again. The next one leads when the
    /// work has stopped, or when the lease is over. Gives the token that was revoked.
    ///
    /// # Errors
    /// As [`Election::ask_handover`]; it needs no successor.
    ///
    /// # Cancel safety
    /// Dropping the future leaves it unknown whether the leader is evicted.
    pub async fn evict(&self) -> Result<Token, Error> {
        let election = self.name.parse()?;
        self.operate("an eviction", Command::Evict { election, if_token: None, ban: None }).await
    }

    async fn operate(&self, what: &str, command: Command) -> Result<Token, Error> {
        let outcome = match (self.elector.reached(), self.elector.shared().memory.get().cloned()) {
            #[cfg(has = "client")]
            (Destination::Quorum(client), _) => {
                let client = client.clone();
                self.elector.aside(async move { Ok(client.command(command).await?) }).await?
            }
            (Destination::Store(..), Some(memory)) => {
                // A test has just started the successor, and looks at the leader next.
                let played = async move {
                    memory.settled().await;
                    let outcome = memory.command(command);
                    memory.settled().await;
                    Ok(outcome)
                };
                self.elector.aside(played).await?
            }
            (Destination::Store(..), None) => {
                Outcome::Refused(Refusal::Unsupported { what: what.to_owned() })
            }
        };
        match outcome {
            Outcome::Asked { token } => Ok(token),
            Outcome::Refused(refusal) => Err(Error::Refused(refusal)),
            other => Err(Error::Refused(Refusal::Later { why: format!("it answered {other:?}") })),
        }
    }
}

/// A candidate for an election, with its settings. Nothing has begun yet.
#[derive(Debug, Clone)]
#[must_use = "a campaign begins with `start` or `run`"]
pub struct Candidate {
    pub(crate) elector: Elector,
    election: String,
    id: String,
    value: String,
    standing: Standing,
    pub(crate) grace: Duration,
    stall_after: Option<Duration>,
}

impl Candidate {
    /// What observers are told, for example an address; at most 4096 bytes
    /// without control characters. Default empty.
    pub fn value(mut self, value: impl Into<String>) -> Self {
        self.value = value.into();
        self
    }

    /// Higher is preferred as successor. Default 0. Stores without a queue of their own give
    /// the election to the first that asks.
    pub fn priority(mut self, priority: i32) -> Self {
        self.standing.priority = priority;
        self
    }

    /// Higher is preferred among equal priorities, for example a replication position. It counts as it
    /// was when the campaign began.
    pub fn rank(mut self, rank: u64) -> Self {
        self.standing.rank = rank;
        self
    }

    /// The longest that the work of [`Candidate::run`] may take to end by itself once
    /// [`Lead::stop_asked`](crate::Lead::stop_asked) is ready; then it is dropped. Default zero: it is
    /// dropped at once. The lease is renewed meanwhile. A loss gives no such time.
    pub fn grace(mut self, grace: Duration) -> Self {
        self.grace = grace;
        self
    }

    /// Gives leadership up when the work has not called [`Lead::check`](crate::Lead::check) for so
    /// long. By default, work that hangs leads for ever, since another thread renews the lease.
    ///
    /// The tenure is then lost with [`Loss::Expired`](crate::Loss::Expired). The next one leads when
    /// the work has stopped, and after one more lease at the latest. [`Candidate::run`] contends
    /// again when the work is back; a [`Campaign`] ends with [`Error::Left`].
    pub fn stall_after(mut self, limit: Duration) -> Self {
        self.stall_after = Some(limit);
        self
    }

    /// Begins to contend. Refusals of the store come out of [`Campaign::elected`].
    ///
    /// One elector has one campaign for an election: a later one takes the place of the former, as
    /// soon as whatever that one leads has ended.
    ///
    /// # Errors
    /// [`Error::Name`] for impossible names, [`Error::Closed`] when the elector was closed.
    pub fn start(self) -> Result<Campaign, Error> {
        let election = ElectionName::new(self.election)?;
        let candidate = CandidateId::new(self.id)?;
        let value = Value::new(self.value)?;
        let (tell, told) = mpsc::unbounded_channel();
        let number = self.elector.next_campaign();
        self.elector.order(Order::Campaign(Entrant {
            number,
            election: election.clone(),
            candidate,
            value,
            standing: self.standing,
            stall_after: self.stall_after,
            tell,
        }))?;
        Ok(Campaign::new(self.elector, number, election, told))
    }
}
