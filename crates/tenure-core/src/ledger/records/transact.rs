//! Executes a transaction: evaluates the conditions, validates every operation, then applies them.

use alloc::{boxed::Box, collections::BTreeMap, collections::BTreeSet, string::String, vec::Vec};

use super::{
    Blob, Condition, Entry, KeyRange, MAX_KEY_LEN, MAX_RECORDS, MAX_STEPS,
    MAX_TRANSACTION_IO_BYTES, Operation, OperationResult, Put, QueryResult, Record, RecordRefusal,
    Records, SessionBinding, Transaction, TransactionResponse, TransactionResult, record_size,
};
use crate::{
    ByName, Revision, SessionId,
    ledger::{Election, Outcome, Session, copy_on_write::CopyOnWrite},
};

/// The other ledger state that transactions read.
pub(in crate::ledger) struct LedgerContext<'a> {
    pub(in crate::ledger) sessions: &'a BTreeMap<SessionId, CopyOnWrite<Session>>,
    pub(in crate::ledger) elections: &'a ByName<Election>,
}

/// A transaction whose conditions have been evaluated.
struct Plan {
    succeeded: bool,
    operations: Vec<PlannedOp>,
}

enum PlannedOp {
    Single(Operation),
    Nested(Plan),
}

/// The accumulated effects of a plan, for checking limits.
#[derive(Default)]
struct Usage {
    operation_count: usize,
    written_keys: BTreeSet<Blob>,
    deleted_ranges: Vec<KeyRange>,
    /// Bytes returned in the response.
    read_bytes: usize,
    written_bytes: usize,
    /// An upper bound on the growth of the total size.
    growth_bytes: u64,
    new_records: usize,
}

impl Records {
    /// Executes a transaction, whose changes get the revision `revision`. Also returns the number of
    /// changed records.
    pub(in crate::ledger) fn transact(
        &mut self,
        transaction: Transaction,
        revision: Revision,
        context: &LedgerContext<'_>,
    ) -> Result<(TransactionResult, u32), RecordRefusal> {
        let plan = self.plan(transaction, context);
        self.check(&plan, &mut Usage::default(), context)?;
        let first_sequence = self.changes.next_sequence();
        let result = self.execute(plan, revision);
        let change_count = self.changes.next_sequence() - first_sequence;
        self.changes.compact();
        Ok((result, u32::try_from(change_count).unwrap_or(u32::MAX)))
    }

    fn plan(&self, transaction: Transaction, context: &LedgerContext<'_>) -> Plan {
        let Transaction { conditions, then, otherwise } = transaction;
        let succeeded = conditions.iter().all(|condition| self.evaluate(condition, context));
        let steps = if succeeded { then } else { otherwise };
        let steps = steps.into_iter().map(|operation| match operation {
            Operation::Within(transaction) => PlannedOp::Nested(self.plan(transaction, context)),
            operation => PlannedOp::Single(operation),
        });
        Plan { succeeded, operations: steps.collect() }
    }

    fn evaluate(&self, condition: &Condition, context: &LedgerContext<'_>) -> bool {
        match condition {
            Condition::Leads { election, token } => {
                context.elections.get(election).and_then(Election::token) == Some(*token)
            }
            Condition::Record { keys, target, result: relation } => {
                let mut records = keys.select(&self.by_key).peekable();
                if records.peek().is_none() {
                    return target.matches(None, *relation);
                }
                records.all(|(_, record)| target.matches(Some(record), *relation))
            }
        }
    }

    fn check(
        &self,
        plan: &Plan,
        usage: &mut Usage,
        context: &LedgerContext<'_>,
    ) -> Result<(), RecordRefusal> {
        for step in &plan.operations {
            usage.operation_count += 1;
            if usage.operation_count > MAX_STEPS {
                return Err(RecordRefusal::TooManySteps { max: MAX_STEPS as u64 });
            }
            match step {
                PlannedOp::Nested(plan) => self.check(plan, usage, context)?,
                PlannedOp::Single(Operation::Put(put)) => self.check_put(put, usage, context)?,
                PlannedOp::Single(Operation::Delete { keys, prev_kv }) => {
                    for (key, record) in keys.select(&self.by_key) {
                        if record.leads {
                            return Err(RecordRefusal::Leads { key: key.clone() });
                        }
                        usage.read_bytes +=
                            if *prev_kv { record_size(key, &record.value) } else { 0 };
                    }
                    usage.deleted_ranges.push(keys.clone());
                }
                PlannedOp::Single(Operation::Read(query)) => {
                    usage.read_bytes += self.find(query).bytes();
                }
                PlannedOp::Single(Operation::Within(_)) => {
                    debug_assert!(false, "nested transactions were resolved into plans");
                }
            }
            for (what, length) in
                [("what it reads", usage.read_bytes), ("what it writes", usage.written_bytes)]
            {
                check_length(what, length, MAX_TRANSACTION_IO_BYTES)?;
            }
        }
        // Reject a put and a delete of the same key in either order: the result must not depend on
        // it.
        let conflict = usage
            .written_keys
            .iter()
            .find(|key| usage.deleted_ranges.iter().any(|keys| keys.contains(key)));
        match conflict {
            Some(key) => Err(RecordRefusal::Twice { key: key.clone() }),
            None => Ok(()),
        }
    }

    fn check_put(
        &self,
        put: &Put,
        usage: &mut Usage,
        context: &LedgerContext<'_>,
    ) -> Result<(), RecordRefusal> {
        let Put { key, value, session, prev_kv } = put;
        let existing = self.by_key.get(key);
        if existing.is_none() && (value.is_none() || *session == SessionBinding::AsBefore) {
            return Err(RecordRefusal::Absent { key: key.clone() });
        }
        if existing.is_some_and(|record| record.leads) {
            return Err(RecordRefusal::Leads { key: key.clone() });
        }
        if let SessionBinding::To(session) = *session
            && !context.sessions.contains_key(&session)
        {
            return Err(RecordRefusal::NoSession { session });
        }
        if !usage.written_keys.insert(key.clone()) {
            return Err(RecordRefusal::Twice { key: key.clone() });
        }
        check_length("the key", key.len(), MAX_KEY_LEN)?;
        let max_value_len = usize::try_from(self.limits.value).unwrap_or(usize::MAX);
        check_length("the value", value.as_ref().map_or(0, |value| value.len()), max_value_len)?;
        let old_size = existing.map_or(0, |record| record_size(key, &record.value));
        let new_size = value.as_ref().map_or(old_size, |value| record_size(key, value));
        usage.read_bytes += if *prev_kv { old_size } else { 0 };
        usage.written_bytes += new_size;
        usage.growth_bytes += new_size.saturating_sub(old_size) as u64;
        usage.new_records += usize::from(existing.is_none());
        if usage.new_records > 0 && self.by_key.len() + usage.new_records > MAX_RECORDS {
            return Err(full_refusal("records", MAX_RECORDS as u64));
        }
        if usage.growth_bytes > 0 && self.bytes + usage.growth_bytes > self.limits.together {
            return Err(full_refusal("bytes in all together", self.limits.together));
        }
        Ok(())
    }

    fn execute(&mut self, plan: Plan, revision: Revision) -> TransactionResult {
        let steps = plan.operations.into_iter().map(|step| match step {
            PlannedOp::Nested(plan) => OperationResult::Within(self.execute(plan, revision)),
            PlannedOp::Single(Operation::Put(put)) => self.write(put, revision),
            PlannedOp::Single(Operation::Delete { keys, prev_kv }) => {
                let matching_keys: Vec<_> =
                    keys.select(&self.by_key).map(|(key, _)| key.clone()).collect();
                let count = matching_keys.len() as u64;
                let mut previous = Vec::new();
                for key in matching_keys {
                    if let Some(record) = self.by_key.get(&key).filter(|_| prev_kv) {
                        previous.push(Entry { key: key.clone(), record: record.clone() });
                    }
                    self.apply_change(key, None, revision);
                }
                OperationResult::Deleted { count, before: previous }
            }
            PlannedOp::Single(Operation::Read(query)) => OperationResult::Read(self.find(&query)),
            PlannedOp::Single(Operation::Within(_)) => {
                debug_assert!(false, "nested transactions were resolved into plans");
                OperationResult::Read(QueryResult::default())
            }
        });
        let steps = steps.collect();
        TransactionResult { held: plan.succeeded, steps }
    }

    fn write(&mut self, put: Put, revision: Revision) -> OperationResult {
        let Put { key, value, session, prev_kv } = put;
        let old = self.by_key.get(&key).cloned();
        debug_assert!(value.is_some() || old.is_some(), "`check_put` found the value to keep");
        debug_assert!(
            old.as_ref().is_none_or(|old| !old.leads),
            "`check_put` protects leader records"
        );
        let record = Record {
            value: value.or_else(|| Some(old.as_ref()?.value.clone())).unwrap_or_default(),
            created: old.as_ref().map_or(revision, |old| old.created),
            changed: revision,
            version: old.as_ref().map_or(0, |old| old.version) + 1,
            session: match session {
                SessionBinding::Nothing => None,
                SessionBinding::To(session) => Some(session),
                SessionBinding::AsBefore => old.as_ref().and_then(|old| old.session),
            },
            leads: false,
        };
        let previous = old.filter(|_| prev_kv).map(|record| Entry { key: key.clone(), record });
        self.apply_change(key, Some(record), revision);
        OperationResult::Put { before: previous }
    }
}

impl TransactionResponse {
    /// Wraps the result as a command outcome.
    pub(in crate::ledger) fn outcome(revision: Revision, result: TransactionResult) -> Outcome {
        Outcome::Transacted(Box::new(Self { revision, done: Some(result) }))
    }
}

fn full_refusal(what: &str, max: u64) -> RecordRefusal {
    RecordRefusal::Full { what: String::from(what), max }
}

pub(super) fn check_length(what: &str, length: usize, max: usize) -> Result<(), RecordRefusal> {
    if length <= max {
        return Ok(());
    }
    let what = String::from(what);
    let length = length as u64;
    let max = max as u64;
    Err(RecordRefusal::TooLong { what, length, max })
}
