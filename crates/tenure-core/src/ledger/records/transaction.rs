//! Transactions and their results.

use alloc::vec::Vec;
use core::cmp::Ordering;
use serde::{Deserialize, Serialize};

use super::{
    Blob, Entry, KeyRange, MAX_REQUEST_BYTES, MAX_STEPS, Query, QueryResult, Record,
    transact::check_length,
};
use crate::{ElectionName, Revision, SessionId, Token};

/// An atomic if-then-else over records, like etcd's `Txn`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Transaction {
    /// The conditions (etcd's `compare`), evaluated before any operation.
    #[serde(default)]
    pub conditions: Vec<Condition>,
    /// Executed if all conditions hold (etcd's `success`).
    #[serde(default)]
    pub then: Vec<Operation>,
    /// Executed if any condition fails (etcd's `failure`).
    #[serde(default)]
    pub otherwise: Vec<Operation>,
}

impl Transaction {
    /// Checks that the nesting is shallow enough for every node to decode. Each nested transaction
    /// counts as an operation, so a deeper one could never be executed anyway.
    ///
    /// # Errors
    /// [`RecordRefusal::TooManySteps`] if it is nested more than [`MAX_STEPS`] levels deep.
    pub fn check_depth(&self) -> Result<(), RecordRefusal> {
        if self.is_deeper_than(MAX_STEPS) {
            Err(RecordRefusal::TooManySteps { max: MAX_STEPS as u64 })
        } else {
            Ok(())
        }
    }

    /// Limits the number of conditions, since every node evaluates them and each may cover all
    /// records. Check the depth first.
    ///
    /// # Errors
    /// [`RecordRefusal::TooManySteps`] if there are more than [`MAX_STEPS`] conditions, including
    /// nested ones.
    pub fn check_conditions(&self) -> Result<(), RecordRefusal> {
        if self.condition_count() > MAX_STEPS {
            Err(RecordRefusal::TooManySteps { max: MAX_STEPS as u64 })
        } else {
            Ok(())
        }
    }

    fn condition_count(&self) -> usize {
        let steps = self.then.iter().chain(&self.otherwise);
        let nested = steps.map(|step| match step {
            Operation::Within(transaction) => transaction.condition_count(),
            _ => 0,
        });
        self.conditions.len() + nested.sum::<usize>()
    }

    /// Checks that the transaction is small enough to replicate. An oversized one would block all
    /// other traffic, and is never executed. Check the depth first.
    ///
    /// # Errors
    /// [`RecordRefusal::TooLong`] when all its keys and values have more than [`MAX_REQUEST_BYTES`] bytes.
    pub fn check_length(&self) -> Result<(), RecordRefusal> {
        check_length("the transaction", self.bytes(), MAX_REQUEST_BYTES)
    }

    /// The total size of its keys and values. Check the depth first.
    #[must_use]
    pub fn bytes(&self) -> usize {
        let conditions = self.conditions.iter().map(|condition| match condition {
            Condition::Record { keys, target: Property::Value(value), .. } => {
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

    fn is_deeper_than(&self, max_depth: usize) -> bool {
        let mut steps = self.then.iter().chain(&self.otherwise);
        steps.any(|step| match (step, max_depth.checked_sub(1)) {
            (Operation::Within(transaction), Some(max_depth)) => {
                transaction.is_deeper_than(max_depth)
            }
            (Operation::Within(_), None) => true,
            _ => false,
        })
    }
}

/// A condition of a transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Condition {
    /// The comparison holds for every record in the range.
    Record {
        /// The key range. A missing record has revision and version 0 and no session; every
        /// comparison of its value fails.
        keys: KeyRange,
        /// The comparison target: the property to compare and the value to compare it with.
        #[serde(rename = "with")]
        target: Property,
        /// The comparison operator, with the record's property on the left.
        #[serde(rename = "is")]
        result: Relation,
    },
    /// A fencing check: this token is the election's current one.
    Leads {
        /// The election.
        election: ElectionName,
        /// The fencing token.
        token: Token,
    },
}

/// A record property and a value to compare it with (etcd's `Compare.target`).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Property {
    /// The number of writes since the record was created.
    Version(u64),
    /// The revision at which the record was created (etcd's `create_revision`).
    Created(Revision),
    /// The revision at which the record was last written (etcd's `mod_revision`).
    Changed(Revision),
    /// The record's value.
    Value(Blob),
    /// The session that the record is bound to (etcd's `lease`).
    Session(Option<SessionId>),
}

/// A comparison operator.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Relation {
    /// Equal (`==`).
    Equal,
    /// Not equal (`!=`).
    Different,
    /// Greater than (`>`).
    Greater,
    /// Less than (`<`).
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
    /// Compares a record, which may be missing, with this value.
    pub(super) fn matches(&self, record: Option<&Record>, relation: Relation) -> bool {
        let zero = Revision::default();
        let order = match self {
            Self::Version(version) => record.map_or(0, |existing| existing.version).cmp(version),
            Self::Created(revision) => {
                record.map_or(zero, |existing| existing.created).cmp(revision)
            }
            Self::Changed(revision) => {
                record.map_or(zero, |existing| existing.changed).cmp(revision)
            }
            Self::Value(value) => match record {
                Some(record) => record.value.cmp(value),
                None => return false,
            },
            Self::Session(session) => record.and_then(|existing| existing.session).cmp(session),
        };
        relation.holds(order)
    }
}

/// One operation of a transaction.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Operation {
    /// Reads records.
    Read(Query),
    /// Writes one record.
    Put(Put),
    /// Deletes records.
    Delete {
        /// The key range.
        keys: KeyRange,
        /// Whether to return the deleted records (etcd's `prev_kv`).
        #[serde(rename = "tell", default)]
        prev_kv: bool,
    },
    /// A nested transaction. Its conditions see the state before the outermost transaction.
    Within(Transaction),
}

/// A write of one record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Put {
    /// The record's key.
    pub key: Blob,
    /// The new value. `None` keeps the current value (etcd's `ignore_value`); the record must exist.
    pub value: Option<Blob>,
    /// The session to bind the record to.
    pub session: SessionBinding,
    /// Whether to return the previous record (etcd's `prev_kv`).
    #[serde(rename = "tell", default)]
    pub prev_kv: bool,
}

/// Binds a record's lifetime to a session.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SessionBinding {
    /// No session: the record stays until it is deleted.
    #[default]
    Nothing,
    /// The record is deleted when this session ends.
    To(SessionId),
    /// Keeps the current binding (etcd's `ignore_lease`). The record must exist.
    AsBefore,
}

/// The response to an applied transaction (etcd's `TxnResponse`).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransactionResponse {
    /// The ledger revision after the transaction.
    pub revision: Revision,
    /// The results. `None` for a retry whose original result was too large to cache.
    pub done: Option<TransactionResult>,
}

/// The results of a transaction's operations.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct TransactionResult {
    /// Whether all conditions held (etcd's `succeeded`).
    pub held: bool,
    /// One result per executed operation (etcd's `responses`).
    pub steps: Vec<OperationResult>,
}

/// The result of one operation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum OperationResult {
    /// The result of a read.
    Read(QueryResult),
    /// A record was written.
    Put {
        /// The previous record, if requested (etcd's `prev_kv`).
        before: Option<Entry>,
    },
    /// Records were deleted.
    Deleted {
        /// The number of deleted records.
        count: u64,
        /// The deleted records, if requested (etcd's `prev_kvs`).
        before: Vec<Entry>,
    },
    /// The result of a nested transaction.
    Within(TransactionResult),
}

impl TransactionResult {
    /// The approximate size in bytes.
    pub(super) fn bytes(&self) -> usize {
        let total = |entries: &[Entry]| entries.iter().map(Entry::bytes).sum::<usize>();
        let steps = self.steps.iter().map(|step| match step {
            OperationResult::Read(result) => result.bytes(),
            OperationResult::Put { before } => before.as_ref().map_or(0, Entry::bytes),
            OperationResult::Deleted { before, .. } => total(before),
            OperationResult::Within(nested) => nested.bytes(),
        });
        steps.map(|bytes| bytes + 8).sum()
    }
}

/// Why a transaction was rejected.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[serde(rename_all = "snake_case")]
pub enum RecordRefusal {
    /// A key or value is too long.
    #[error("{what} is too large: {length} bytes, at most {max} are allowed")]
    TooLong {
        /// The item that is too long.
        what: alloc::string::String,
        /// Bytes given.
        length: u64,
        /// Bytes allowed.
        max: u64,
    },
    /// The limit on the number or total size of records is reached.
    #[error("the record quota is exceeded ({what}, at most {max}); delete unused records")]
    Full {
        /// The limited resource.
        what: alloc::string::String,
        /// The limit.
        max: u64,
    },
    /// Key not found: a put that keeps the current value or session found no record.
    #[error("there is no record {key:?}")]
    Absent {
        /// The key of the missing record.
        key: Blob,
    },
    /// Duplicate key: two operations write the same record.
    #[error("the transaction writes {key:?} twice")]
    Twice {
        /// The key that is written twice.
        key: Blob,
    },
    /// The transaction has too many operations or conditions, or is nested too deeply.
    #[error("the transaction has more than {max} steps")]
    TooManySteps {
        /// Steps allowed.
        max: u64,
    },
    /// The session to bind a record to is not open.
    #[error("session {session} is not open (it expired, or was closed)")]
    NoSession {
        /// The session.
        session: SessionId,
    },
    /// The record is a leader record, which clients cannot change.
    #[error("{key:?} is an election's leader record: it is deleted when the leader resigns")]
    Leads {
        /// The record's key.
        key: Blob,
    },
    /// Stale request: it is older than the deduplication cache, so it may have been applied already.
    #[error(
        "this request was superseded by later requests from the same process: it may already have been applied"
    )]
    Overtaken,
}
