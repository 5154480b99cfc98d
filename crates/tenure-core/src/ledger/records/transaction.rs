//! What a transaction asks, and what it is answered.

use alloc::vec::Vec;
use core::cmp::Ordering;
use serde::{Deserialize, Serialize};

use super::{Blob, Entry, Found, Keys, MAX_SENT, MAX_STEPS, Query, Record, transact::check_length};
use crate::{ElectionName, Revision, SessionId, Token};

/// Conditions, what is done if all of them hold, and what is done otherwise: all of it at once, as
/// one change.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transaction {
    /// What must hold before it.
    #[serde(default)]
    pub conditions: Vec<Condition>,
    /// Done when everything holds.
    #[serde(default)]
    pub then: Vec<Operation>,
    /// Done when something does not.
    #[serde(default)]
    pub otherwise: Vec<Operation>,
}

impl Transaction {
    /// Whether everybody can read it: others may lie within it, one inside of the other. Each is a
    /// step, so one that lies deeper is never carried out.
    ///
    /// # Errors
    /// [`RecordRefusal::TooManySteps`] when more than [`MAX_STEPS`] lie within each other.
    pub fn check_depth(&self) -> Result<(), RecordRefusal> {
        match self.is_deeper_than(MAX_STEPS) {
            true => Err(RecordRefusal::TooManySteps { max: MAX_STEPS as u64 }),
            false => Ok(()),
        }
    }

    /// Whether all nodes may be made to compare its conditions: each may be about every record. To
    /// be asked of one that is not too deep.
    ///
    /// # Errors
    /// [`RecordRefusal::TooManySteps`] when it has more than [`MAX_STEPS`] conditions, those of
    /// others within it included.
    pub fn check_conditions(&self) -> Result<(), RecordRefusal> {
        match self.conditions() > MAX_STEPS {
            true => Err(RecordRefusal::TooManySteps { max: MAX_STEPS as u64 }),
            false => Ok(()),
        }
    }

    fn conditions(&self) -> usize {
        let steps = self.then.iter().chain(&self.otherwise);
        let within = steps.map(|step| match step {
            Operation::Within(transaction) => transaction.conditions(),
            _ => 0,
        });
        self.conditions.len() + within.sum::<usize>()
    }

    /// Checks that the transaction may travel from node to node: one that is too long would hold up
    /// everything else, and is never carried out. Call this only on one that is not too deep.
    ///
    /// # Errors
    /// [`RecordRefusal::TooLong`] when all its keys and values have more than [`MAX_SENT`] bytes.
    pub fn check_length(&self) -> Result<(), RecordRefusal> {
        check_length("the transaction", self.bytes(), MAX_SENT)
    }

    /// How long all its keys and values are together. To be asked of one that is not too deep.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let conditions = self.conditions.iter().map(|condition| match condition {
            Condition::Record { keys, with: Property::Value(value), .. } => {
                keys.bytes() + value.len()
            }
            Condition::Record { keys, .. } => keys.bytes(),
            Condition::Leads { .. } => 0,
        });
        let steps = self.then.iter().chain(&self.otherwise).map(|step| match step {
            Operation::Read(Query { keys, .. }) | Operation::Delete { keys, .. } => keys.bytes(),
            Operation::Put(Put { key, value, .. }) => {
                key.len() + value.as_ref().map_or(0, |value| value.len())
            }
            Operation::Within(transaction) => transaction.bytes(),
        });
        conditions.chain(steps).sum()
    }

    fn is_deeper_than(&self, most: usize) -> bool {
        let mut steps = self.then.iter().chain(&self.otherwise);
        steps.any(|step| match (step, most.checked_sub(1)) {
            (Operation::Within(transaction), Some(most)) => transaction.is_deeper_than(most),
            (Operation::Within(_), None) => true,
            _ => false,
        })
    }
}

/// Something that may hold.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Condition {
    /// All records of these keys compare so.
    Record {
        /// Which records. One that does not exist is at revision and version 0 and has no session;
        /// nothing holds about its value.
        keys: Keys,
        /// What each record is compared with.
        with: Property,
        /// How the record's own property must stand to `with`.
        is: Relation,
    },
    /// This tenure of an election still lasts.
    Leads {
        /// The election.
        election: ElectionName,
        /// The tenure.
        token: Token,
    },
}

/// One property of a record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Property {
    /// How often the record was written since it was created.
    Version(u64),
    /// The revision at which the record was created.
    Created(Revision),
    /// The revision at which the record was last written.
    Changed(Revision),
    /// The record's value.
    Value(Blob),
    /// The session that the record ends with.
    Session(Option<SessionId>),
}

/// How one thing stands to another.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Relation {
    /// The first is equal to the second.
    Equal,
    /// The first differs from the second.
    Different,
    /// The first is greater than the second.
    Greater,
    /// The first is less than the second.
    Less,
}

impl Relation {
    fn holds(self, order: Ordering) -> bool {
        match self {
            Self::Equal => order.is_eq(),
            Self::Different => order.is_ne(),
            Self::Greater => order.is_gt(),
            Self::Less => order.is_lt(),
        }
    }
}

impl Property {
    /// Whether a record, or none, stands so to this.
    pub(super) fn compares(&self, record: Option<&Record>, relation: Relation) -> bool {
        let zero = Revision::default();
        let order = match self {
            Self::Version(version) => record.map_or(0, |it| it.version).cmp(version),
            Self::Created(at) => record.map_or(zero, |it| it.created).cmp(at),
            Self::Changed(at) => record.map_or(zero, |it| it.changed).cmp(at),
            Self::Value(value) => match record {
                Some(record) => record.value.cmp(value),
                None => return false,
            },
            Self::Session(session) => record.and_then(|it| it.session).cmp(session),
        };
        relation.holds(order)
    }
}

/// One step of a transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Operation {
    /// Reads.
    Read(Query),
    /// Writes one record.
    Put(Put),
    /// Deletes records.
    Delete {
        /// Which.
        keys: Keys,
        /// Whether the answer holds the deleted records.
        #[serde(default)]
        tell: bool,
    },
    /// Another transaction, whose conditions are compared with what was before the outermost one.
    Within(Transaction),
}

/// How one record is written.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Put {
    /// The record's key.
    pub key: Blob,
    /// The new value; none leaves the value as it is, and so requires that the record exists.
    pub value: Option<Blob>,
    /// The session that the record ends with from now on.
    pub session: Bound,
    /// Whether the answer holds the record as it was before.
    #[serde(default)]
    pub tell: bool,
}

/// With what a record ends.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Bound {
    /// The record stays until it is deleted.
    #[default]
    Nothing,
    /// The record ends with this session.
    To(SessionId),
    /// As before, which requires the record.
    AsBefore,
}

/// What a transaction did.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transacted {
    /// The last change that it saw: its own, if it changed something.
    pub revision: Revision,
    /// What its steps did. None when it was carried out some time ago and its answer was too long
    /// to be kept.
    pub done: Option<Done>,
}

/// What the steps of a transaction did.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Done {
    /// Whether all conditions held.
    pub held: bool,
    /// One for each step.
    pub steps: Vec<StepDone>,
}

/// What one step did.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StepDone {
    /// This was read.
    Read(Found),
    /// A record was written.
    Put {
        /// The record as it was before, if the step asked for that.
        before: Option<Entry>,
    },
    /// Records were deleted.
    Deleted {
        /// How many.
        count: u64,
        /// The deleted records, if the step asked for them.
        before: Vec<Entry>,
    },
    /// The transaction within did this.
    Within(Done),
}

impl Done {
    /// How long it is, in bytes, about.
    pub(super) fn bytes(&self) -> usize {
        let all = |entries: &[Entry]| entries.iter().map(Entry::bytes).sum::<usize>();
        let steps = self.steps.iter().map(|step| match step {
            StepDone::Read(found) => found.bytes(),
            StepDone::Put { before } => before.as_ref().map_or(0, Entry::bytes),
            StepDone::Deleted { before, .. } => all(before),
            StepDone::Within(done) => done.bytes(),
        });
        steps.map(|bytes| bytes + 8).sum()
    }
}

/// Why a transaction changed nothing.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum RecordRefusal {
    /// A key or value is too long.
    #[error(
        "{what} has {length} bytes, at most {max} are allowed: this is for coordination, not a database"
    )]
    TooLong {
        /// What.
        what: alloc::string::String,
        /// Bytes given.
        length: u64,
        /// Bytes allowed.
        max: u64,
    },
    /// There are too many records, or they are too long together.
    #[error(
        "there is no room for more records ({what}, at most {max}): this is for coordination, not a database; delete what is not needed"
    )]
    Full {
        /// What there is too much of.
        what: alloc::string::String,
        /// How much is allowed.
        max: u64,
    },
    /// A record was to keep something and does not exist.
    #[error("there is no record {key:?}")]
    Absent {
        /// The key of the missing record.
        key: Blob,
    },
    /// Two steps write one record.
    #[error("the transaction writes {key:?} twice")]
    Twice {
        /// The key that is written twice.
        key: Blob,
    },
    /// The transaction has too many steps.
    #[error("the transaction has more than {max} steps")]
    TooManySteps {
        /// Steps allowed.
        max: u64,
    },
    /// The session that a record is to end with is not open.
    #[error("session {session} is not open (it expired, or was closed)")]
    NoSession {
        /// The session.
        session: SessionId,
    },
    /// The record says who leads an election.
    #[error("{key:?} says who leads an election: it ends when the leader resigns")]
    Leads {
        /// The record's key.
        key: Blob,
    },
    /// This request may have come before, so long ago that nobody knows what became of it.
    #[error(
        "this request was overtaken by later ones of the same process: it may have been carried out long ago"
    )]
    Overtaken,
}
