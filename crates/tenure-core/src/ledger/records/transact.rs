//! Executes a transaction: evaluates the conditions, validates every operation, then applies them.

use alloc::{boxed::Box, collections::BTreeMap, collections::BTreeSet, string::String, vec::Vec};

use super::{
    Blob, Condition, Entry, KeyRange, MAX_KEY_LEN, MAX_RECORDS, MAX_STEPS,
    MAX_TRANSACTION_IO_BYTES, Operation, OperationResult, Put, QueryResult, Record, RecordRefusal,
    Records, SessionBinding, Transacted, Transaction, TransactionResult, record_size,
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
    held: bool,
    steps: Vec<PlannedOp>,
}

enum PlannedOp {
    Do(Operation),
    Within(Plan),
}

/// The accumulated effects of a plan, for checking limits.
#[derive(Default)]
struct Usage {
    steps: usize,
    written: BTreeSet<Blob>,
    deleted: Vec<KeyRange>,
    /// Bytes returned in the response.
    read_bytes: usize,
    written_bytes: usize,
    /// An upper bound on the growth of the total size.
    growth_bytes: u64,
    new_records: usize,
}

impl Records {
    /// Executes a transaction, whose changes get the revision `next`. Also returns the number of
    /// changed records.
    pub(in crate::ledger) fn transact(
        &mut self,
        transaction: Transaction,
        next: Revision,
        context: &LedgerContext<'_>,
    ) -> Result<(TransactionResult, u32), RecordRefusal> {
        let plan = self.compare(transaction, context);
        self.check(&plan, &mut Usage::default(), context)?;
        let before = self.changes.next();
        let done = self.execute(plan, next);
        let changed = self.changes.next() - before;
        self.changes.compact();
        Ok((done, u32::try_from(changed).unwrap_or(u32::MAX)))
    }

    fn compare(&self, transaction: Transaction, context: &LedgerContext<'_>) -> Plan {
        let Transaction { conditions, then, otherwise } = transaction;
        let held = conditions.iter().all(|condition| self.holds(condition, context));
        let steps = if held { then } else { otherwise };
        let steps = steps.into_iter().map(|operation| match operation {
            Operation::Within(transaction) => PlannedOp::Within(self.compare(transaction, context)),
            operation => PlannedOp::Do(operation),
        });
        Plan { held, steps: steps.collect() }
    }

    fn holds(&self, condition: &Condition, context: &LedgerContext<'_>) -> bool {
        match condition {
            Condition::Leads { election, token } => {
                context.elections.get(election).and_then(Election::token) == Some(*token)
            }
            Condition::Record { keys, with, is } => {
                let mut records = keys.select(&self.by_key).peekable();
                if records.peek().is_none() {
                    return with.compares(None, *is);
                }
                records.all(|(_, record)| with.compares(Some(record), *is))
            }
        }
    }

    fn check(
        &self,
        plan: &Plan,
        usage: &mut Usage,
        context: &LedgerContext<'_>,
    ) -> Result<(), RecordRefusal> {
        for step in &plan.steps {
            usage.steps += 1;
            if usage.steps > MAX_STEPS {
                return Err(RecordRefusal::TooManySteps { max: MAX_STEPS as u64 });
            }
            match step {
                PlannedOp::Within(plan) => self.check(plan, usage, context)?,
                PlannedOp::Do(Operation::Put(put)) => self.check_put(put, usage, context)?,
                PlannedOp::Do(Operation::Delete { keys, tell }) => {
                    for (key, record) in keys.select(&self.by_key) {
                        if record.leads {
                            return Err(RecordRefusal::Leads { key: key.clone() });
                        }
                        usage.read_bytes += if *tell { record_size(key, &record.value) } else { 0 };
                    }
                    usage.deleted.push(keys.clone());
                }
                PlannedOp::Do(Operation::Read(query)) => {
                    usage.read_bytes += self.find(query).bytes();
                }
                PlannedOp::Do(Operation::Within(_)) => {}
            }
            for (what, length) in
                [("what it reads", usage.read_bytes), ("what it writes", usage.written_bytes)]
            {
                check_length(what, length, MAX_TRANSACTION_IO_BYTES)?;
            }
        }
        // Reject a put and a delete of the same key in either order: the result must not depend on
        // it.
        let conflict =
            usage.written.iter().find(|key| usage.deleted.iter().any(|keys| keys.contain(key)));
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
        let Put { key, value, session, tell } = put;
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
        if !usage.written.insert(key.clone()) {
            return Err(RecordRefusal::Twice { key: key.clone() });
        }
        check_length("the key", key.len(), MAX_KEY_LEN)?;
        let max_value_len = usize::try_from(self.limits.value).unwrap_or(usize::MAX);
        check_length("the value", value.as_ref().map_or(0, |value| value.len()), max_value_len)?;
        let old = existing.map_or(0, |record| record_size(key, &record.value));
        let new = value.as_ref().map_or(old, |value| record_size(key, value));
        usage.read_bytes += if *tell { old } else { 0 };
        usage.written_bytes += new;
        usage.growth_bytes += new.saturating_sub(old) as u64;
        usage.new_records += usize::from(existing.is_none());
        if usage.new_records > 0 && self.by_key.len() + usage.new_records > MAX_RECORDS {
            return Err(full("records", MAX_RECORDS as u64));
        }
        if usage.growth_bytes > 0 && self.bytes + usage.growth_bytes > self.limits.together {
            return Err(full("bytes in all together", self.limits.together));
        }
        Ok(())
    }

    fn execute(&mut self, plan: Plan, now: Revision) -> TransactionResult {
        let steps = plan.steps.into_iter().map(|step| match step {
            PlannedOp::Within(plan) => OperationResult::Within(self.execute(plan, now)),
            PlannedOp::Do(Operation::Put(put)) => self.write(put, now),
            PlannedOp::Do(Operation::Delete { keys, tell }) => {
                let old: Vec<_> = keys.select(&self.by_key).map(|(key, _)| key.clone()).collect();
                let count = old.len() as u64;
                let mut before = Vec::new();
                for key in old {
                    if let Some(record) = self.by_key.get(&key).filter(|_| tell) {
                        before.push(Entry { key: key.clone(), record: record.clone() });
                    }
                    self.change(key, None, now);
                }
                OperationResult::Deleted { count, before }
            }
            PlannedOp::Do(Operation::Read(query)) => OperationResult::Read(self.find(&query)),
            // Unreachable: nested transactions were resolved into plans.
            PlannedOp::Do(Operation::Within(_)) => OperationResult::Read(QueryResult::default()),
        });
        let steps = steps.collect();
        TransactionResult { held: plan.held, steps }
    }

    fn write(&mut self, put: Put, now: Revision) -> OperationResult {
        let Put { key, value, session, tell } = put;
        let old = self.by_key.get(&key).cloned();
        let record = Record {
            value: value.or_else(|| Some(old.as_ref()?.value.clone())).unwrap_or_default(),
            created: old.as_ref().map_or(now, |old| old.created),
            changed: now,
            version: old.as_ref().map_or(0, |old| old.version) + 1,
            session: match session {
                SessionBinding::Nothing => None,
                SessionBinding::To(session) => Some(session),
                SessionBinding::AsBefore => old.as_ref().and_then(|old| old.session),
            },
            leads: false,
        };
        let before = old.filter(|_| tell).map(|record| Entry { key: key.clone(), record });
        self.change(key, Some(record), now);
        OperationResult::Put { before }
    }
}

impl Transacted {
    /// Wraps the result as a command outcome.
    pub(in crate::ledger) fn outcome(revision: Revision, done: TransactionResult) -> Outcome {
        Outcome::Transacted(Box::new(Self { revision, done: Some(done) }))
    }
}

fn full(what: &str, max: u64) -> RecordRefusal {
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
