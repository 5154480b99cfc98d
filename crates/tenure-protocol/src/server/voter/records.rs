//! Record reads, and long polls for record changes.

use core::time::Duration;
use tenure_core::{
    Moment,
    ledger::records::{ChangeCursor, KeyRange},
};

use crate::server::LocalReplica;
use crate::wire::{MAX_RESPONSE_BYTES, RecordsReply, RecordsRequest, RecordsResult, Reply};

/// A long poll always completes after this time, and the client polls again. This keeps abandoned
/// polls from accumulating.
const LONG_POLL_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_LONG_POLLS: usize = 4096;

/// A request that waits for changes.
#[derive(Debug, Clone)]
struct LongPoll {
    client: u64,
    number: u64,
    since: ChangeCursor,
    keys: Option<KeyRange>,
    deadline: Moment,
}

/// The pending long polls.
#[derive(Debug, Clone, Default)]
pub(super) struct LongPolls {
    /// Polls that have not been checked yet.
    incoming: Vec<LongPoll>,
    /// Polls with no changes so far, in arrival order.
    waiting: Vec<LongPoll>,
    /// The next change number and the term, as of the last check.
    last_checked: (u64, u64),
}

impl LongPolls {
    pub(super) fn add(
        &mut self,
        (client, number): (u64, u64),
        since: ChangeCursor,
        keys: Option<KeyRange>,
        now: Moment,
    ) {
        self.incoming.push(LongPoll {
            client,
            number,
            since,
            keys,
            deadline: now + LONG_POLL_TIMEOUT,
        });
    }

    pub(super) fn remove_client(&mut self, client: u64) {
        self.incoming.retain(|poll| poll.client != client);
        self.waiting.retain(|poll| poll.client != client);
    }

    pub(super) fn next_deadline(&self) -> Option<Moment> {
        self.waiting.first().map(|poll| poll.deadline)
    }

    /// Returns the responses to polls that have changes or have timed out.
    pub(super) fn take_due(
        &mut self,
        replica: &dyn LocalReplica,
        now: Moment,
    ) -> Vec<(u64, u64, Reply)> {
        // How many waiting polls to check: all of them after a new term or a change to the records, and
        // otherwise only those that have timed out.
        let state = (replica.ledger().records().next_change(), replica.position().term);
        let due_count = match std::mem::replace(&mut self.last_checked, state) {
            // Report a new term too: etcd clients check that it does not go backwards.
            previous if previous.1 != state.1 => {
                self.waiting.iter_mut().for_each(|poll| poll.deadline = now);
                self.waiting.len()
            }
            previous if previous != state => self.waiting.len(),
            _ => self.waiting.iter().take_while(|poll| poll.deadline <= now).count(),
        };
        let due: Vec<_> = self.waiting.drain(..due_count).chain(self.incoming.drain(..)).collect();
        due.into_iter().filter_map(|poll| self.try_respond(replica, poll, now)).collect()
    }

    /// Responds with the changes, or queues the poll if there are none yet.
    fn try_respond(
        &mut self,
        replica: &dyn LocalReplica,
        mut poll: LongPoll,
        now: Moment,
    ) -> Option<(u64, u64, Reply)> {
        let is_due = poll.deadline <= now || self.waiting.len() >= MAX_LONG_POLLS;
        let records = replica.ledger().records();
        let reply = match records.since_within(poll.since, poll.keys.as_ref(), MAX_RESPONSE_BYTES) {
            Err(gap) => Reply::Records(reply_with(replica, RecordsResult::Forgotten(gap))),
            Ok((changed, _)) if changed.changes.is_empty() && !is_due => {
                poll.since = ChangeCursor::Number(changed.next);
                self.waiting.push(poll);
                return None;
            }
            Ok((changed, has_more)) => {
                let reply = reply_with(replica, RecordsResult::Changed(changed));
                if has_more { Reply::Part(reply) } else { Reply::Records(reply) }
            }
        };
        Some((poll.client, poll.number, reply))
    }
}

/// Serves a read from the local ledger.
pub(super) fn read(replica: &dyn LocalReplica, request: &RecordsRequest) -> Reply {
    let ledger = replica.ledger();
    Reply::Records(reply_with(
        replica,
        match request {
            RecordsRequest::Find { query, .. } => {
                let result = ledger.records().find(query);
                let bytes = result.bytes();
                if bytes > MAX_RESPONSE_BYTES {
                    let reason = format!(
                        "the response would have {bytes} bytes, at most {MAX_RESPONSE_BYTES} are \
                         allowed: ask for fewer records at once"
                    );
                    return Reply::Denied { why: reason };
                }
                RecordsResult::Found(result)
            }
            RecordsRequest::Session { session, without_keys } => RecordsResult::Session {
                ttl: ledger.session(*session).map(|session| session.ttl()),
                keys: if *without_keys {
                    Vec::new()
                } else {
                    ledger.records().bound_to(*session).cloned().collect()
                },
            },
            // `Follow` never gets here: `Voter::dispatch` turns it into a long poll.
            RecordsRequest::Leases | RecordsRequest::Follow { .. } => {
                let all = ledger.sessions().map(|(id, _)| id);
                RecordsResult::Leases(all.filter(|id| id.is_lease()).collect())
            }
        },
    ))
}

fn reply_with(replica: &dyn LocalReplica, result: RecordsResult) -> Box<RecordsReply> {
    let ledger = replica.ledger();
    Box::new(RecordsReply {
        revision: ledger.revision(),
        changed: ledger.records().latest_change(),
        next: ledger.records().next_change(),
        bytes: ledger.records().bytes(),
        limits: ledger.records().limits(),
        term: replica.position().term,
        answer: result,
    })
}
