//! The KV API: range, put, delete, transactions and compaction.

use tenure_core::{
    Revision,
    ledger::records::{
        ChangeCursor, Condition, Entry, KeyRange, MAX_STEPS, Operation, OperationResult, Property,
        Put, Query, QueryResult, RecordRefusal, Relation, SessionBinding, SortBy, Transaction,
        TransactionResult,
    },
};
use tenure_quorum::wire::{RecordsRequest, RecordsResult};

use super::{
    caller::Caller,
    keys::{key, key_value, parse_range, session_of, to_i64},
    messages::{
        CompactionRequest, Compare, DeleteRangeRequest, DeleteRangeResponse, Header,
        HeaderOnlyResponse, PutRequest, PutResponse, RangeRequest, RangeResponse, RequestOp,
        ResponseOp, TxnRequest, TxnResponse,
    },
    port::Port,
    status::{Code, Status},
};

/// Whether any branch of the transaction writes or deletes.
fn has_writes(transaction: &Transaction) -> bool {
    transaction.then.iter().chain(&transaction.otherwise).any(|operation| match operation {
        Operation::Put(_) | Operation::Delete { .. } => true,
        Operation::Within(inner) => has_writes(inner),
        Operation::Read(_) => false,
    })
}

impl Port {
    pub(super) async fn range(&self, request: RangeRequest) -> Result<RangeResponse, Status> {
        // 0 or less asks for the latest state.
        let past_revision = request.revision;
        let query = parse_query(&request)?;
        let find = |linearizable| RecordsRequest::Find { query: query.clone(), linearizable };
        let mut reply = self.request_records(find(!request.serializable)).await?;
        if past_revision > to_i64(reply.revision.get()) && request.serializable {
            // The client may have seen a revision on another node that this one has not applied
            // yet.
            reply = self.request_records(find(true)).await?;
        }
        if past_revision > to_i64(reply.revision.get()) {
            return Err(future_revision());
        }
        let header = self.header(reply.revision);
        // Only the current state is stored. A read at an older revision can use it if nothing has
        // changed since.
        let is_past = past_revision > 0 && past_revision < to_i64(reply.changed.get());
        let found = match reply.answer {
            _ if is_past
                && !self
                    .unchanged_since(&query.keys, revision_of(past_revision), reply.next)
                    .await =>
            {
                self.find_at_revision(&query, revision_of(past_revision)).await?
            }
            RecordsResult::Found(found) => found,
            _ => return Err(Status::new(Code::Unknown, "tenure: unexpected response")),
        };
        Ok(range_response(found, header))
    }

    /// Whether these keys are known to be unchanged from revision `past_revision` up to change number
    /// `next_sequence`.
    async fn unchanged_since(
        &self,
        keys: &KeyRange,
        past_revision: Revision,
        next_sequence: u64,
    ) -> bool {
        self.hub.wait_for_change(next_sequence).await;
        let since = ChangeCursor::Revision(Revision::new(past_revision.get() + 1));
        self.hub.read_backlog(since, keys).is_some_and(|batch| batch.changes.is_empty())
    }

    /// Runs a query at an earlier revision, by undoing the changes in the hub's backlog.
    async fn find_at_revision(
        &self,
        query: &Query,
        past_revision: Revision,
    ) -> Result<QueryResult, Status> {
        let whole_range = Query::of(query.keys.clone());
        let reply = self
            .request_records(RecordsRequest::Find { query: whole_range, linearizable: true })
            .await?;
        self.hub.wait_for_change(reply.next).await;
        let RecordsResult::Found(found) = reply.answer else {
            return Err(Status::new(Code::Unknown, "tenure: unexpected response"));
        };
        let records = found.records.into_iter().map(|Entry { key, record }| (key, record));
        let mut records = records.collect();
        if self.hub.rewind(&query.keys, past_revision, reply.next, &mut records) {
            Ok(query.execute(&records))
        } else {
            Err(Status::compacted())
        }
    }

    pub(super) async fn put(&self, request: PutRequest) -> Result<PutResponse, Status> {
        let (revision, op) = self.apply_one(parse_put(request)?).await?;
        match op {
            OperationResult::Put { before } => Ok(PutResponse {
                header: Some(self.header(revision)),
                prev_kv: before.map(key_value),
            }),
            _ => Err(Status::new(Code::Unknown, "tenure: unexpected response")),
        }
    }

    pub(super) async fn delete_range(
        &self,
        request: DeleteRangeRequest,
    ) -> Result<DeleteRangeResponse, Status> {
        let (revision, op) = self.apply_one(parse_delete(&request)?).await?;
        match op {
            OperationResult::Deleted { count, before } => Ok(DeleteRangeResponse {
                header: Some(self.header(revision)),
                deleted: to_i64(count),
                prev_kvs: before.into_iter().map(key_value).collect(),
            }),
            _ => Err(Status::new(Code::Unknown, "tenure: unexpected response")),
        }
    }

    async fn apply_one(&self, operation: Operation) -> Result<(Revision, OperationResult), Status> {
        let transaction = Transaction { then: vec![operation], ..Transaction::default() };
        let (revision, result) = self.transact(transaction).await?;
        let op = result.steps.into_iter().next();
        op.map(|op| (revision, op))
            .ok_or_else(|| Status::new(Code::Unknown, "tenure: unexpected response"))
    }

    pub(super) async fn txn(
        &self,
        caller: Caller,
        request: TxnRequest,
    ) -> Result<TxnResponse, Status> {
        if is_stale_read(&request) {
            return self.read_ranges(request.success).await;
        }
        // As in etcd, a read at a future revision is an error. `Leases` is requested only for the current
        // revision, which every reply carries.
        let max_revision = max_read_revision(&request);
        if max_revision > 0
            && max_revision
                > to_i64(self.request_records(RecordsRequest::Leases).await?.revision.get())
        {
            return Err(future_revision());
        }
        let transaction = parse_transaction(request, MAX_STEPS)?;
        if has_writes(&transaction) {
            caller.ensure_may_write()?;
        }
        let (revision, result) = self.transact(transaction).await?;
        Ok(txn_response(result, &self.header(revision), true))
    }

    /// Serves a read-only transaction without going through the log. The Go client's software
    /// transactional memory (STM) reads all later keys at the revision of its first read, and
    /// serializable reads need no quorum.
    async fn read_ranges(&self, ops: Vec<RequestOp>) -> Result<TxnResponse, Status> {
        let mut responses = Vec::new();
        let mut current_revision = 0;
        for mut range in ops.into_iter().filter_map(|op| op.request_range) {
            // All reads of the latest state must see the same revision.
            range.revision = if range.revision > 0 { range.revision } else { current_revision };
            let reads_latest = range.revision == 0;
            let mut response = self.range(*range).await?;
            response.header = response.header.as_ref().map(nested_header);
            if let Some(header) = response.header.as_ref().filter(|_| reads_latest) {
                current_revision = header.revision;
            }
            responses.push(ResponseOp { response_range: Some(response), ..ResponseOp::default() });
        }
        Ok(TxnResponse { header: Some(self.current_header()), succeeded: true, responses })
    }

    /// A no-op, because old revisions are not stored.
    pub(super) async fn compact(
        &self,
        request: CompactionRequest,
    ) -> Result<HeaderOnlyResponse, Status> {
        // Requested only for the current revision.
        let reply = self.request_records(RecordsRequest::Leases).await?;
        if request.revision > to_i64(reply.revision.get()) {
            return Err(future_revision());
        }
        Ok(HeaderOnlyResponse { header: Some(self.header(reply.revision)) })
    }
}

fn future_revision() -> Status {
    Status::new(Code::OutOfRange, "etcdserver: mvcc: required revision is a future revision")
}

/// The highest revision at which a transaction reads; 0 if it reads only the latest state.
fn max_read_revision(request: &TxnRequest) -> i64 {
    let read_revision = |op: &RequestOp| match op {
        RequestOp { request_range: Some(range), .. } => range.revision,
        RequestOp { request_txn: Some(nested), .. } => max_read_revision(nested),
        _ => 0,
    };
    request.success.iter().chain(&request.failure).map(read_revision).max().unwrap_or(0)
}

/// Whether a transaction consists only of historical or serializable reads.
fn is_stale_read(request: &TxnRequest) -> bool {
    let may_be_stale = |op: &RequestOp| {
        op.request_range.as_ref().is_some_and(|range| range.revision > 0 || range.serializable)
    };
    let TxnRequest { compare, success, .. } = request;
    compare.is_empty()
        && (1..=MAX_STEPS).contains(&success.len())
        && success.iter().all(may_be_stale)
}

fn parse_query(request: &RangeRequest) -> Result<Query, Status> {
    // A range with a limit sorts all its keys first, and is cut afterwards.
    let sort_by = match request.sort_target {
        0 => SortBy::Key,
        1 => SortBy::Version,
        2 => SortBy::Created,
        3 => SortBy::Changed,
        4 => SortBy::Value,
        _ => return Err(Status::invalid("etcdserver: invalid sort option")),
    };
    // etcd's sort orders are 0 for none, 1 for ascending and 2 for descending.
    if !(0..=2).contains(&request.sort_order) {
        return Err(Status::invalid("etcdserver: invalid sort option"));
    }
    let bound = |revision: i64| (revision > 0).then(|| revision_of(revision));
    Ok(Query {
        keys: parse_range(&request.key, &request.range_end)?,
        by: sort_by,
        descending: request.sort_order == 2,
        limit: u64::try_from(request.limit).ok().filter(|limit| *limit > 0),
        created: (bound(request.min_create_revision), bound(request.max_create_revision)),
        changed: (bound(request.min_mod_revision), bound(request.max_mod_revision)),
        keys_only: request.keys_only,
        count_only: request.count_only,
    })
}

fn parse_put(request: PutRequest) -> Result<Operation, Status> {
    let PutRequest { key: name, value, lease, prev_kv, ignore_value, ignore_lease } = request;
    if ignore_value && !value.is_empty() {
        return Err(Status::invalid("etcdserver: value is provided"));
    }
    if ignore_lease && lease != 0 {
        return Err(Status::invalid("etcdserver: lease is provided"));
    }
    let session = match lease {
        _ if ignore_lease => SessionBinding::AsBefore,
        0 => SessionBinding::Nothing,
        lease => SessionBinding::To(session_of(lease)),
    };
    let value = (!ignore_value).then(|| value.into());
    Ok(Operation::Put(Put { key: key(name)?, value, session, prev_kv }))
}

fn parse_delete(request: &DeleteRangeRequest) -> Result<Operation, Status> {
    Ok(Operation::Delete {
        keys: parse_range(&request.key, &request.range_end)?,
        prev_kv: request.prev_kv,
    })
}

/// Each list may have up to `budget` entries, and nested transactions get the remainder. The limit
/// matters because every node evaluates the transaction before it does anything else.
fn parse_transaction(request: TxnRequest, budget: usize) -> Result<Transaction, Status> {
    let TxnRequest { compare, success, failure } = request;
    let max_len = compare.len().max(success.len()).max(failure.len());
    let Some(budget) = budget.checked_sub(max_len) else {
        return Err(RecordRefusal::TooManySteps { max: MAX_STEPS as u64 }.into());
    };
    let convert = |ops: Vec<RequestOp>| {
        ops.into_iter().map(|op| parse_operation(op, budget)).collect::<Result<Vec<_>, _>>()
    };
    let conditions = compare.into_iter().map(parse_condition).collect::<Result<Vec<_>, _>>()?;
    Ok(Transaction { conditions, then: convert(success)?, otherwise: convert(failure)? })
}

fn parse_operation(op: RequestOp, budget: usize) -> Result<Operation, Status> {
    match op {
        RequestOp { request_range: Some(range), .. } => {
            if range.revision > 0 {
                return Err(Status::compacted());
            }
            parse_query(&range).map(Operation::Read)
        }
        RequestOp { request_put: Some(request), .. } => parse_put(*request),
        RequestOp { request_delete_range: Some(request), .. } => parse_delete(&request),
        RequestOp { request_txn: Some(request), .. } => {
            parse_transaction(*request, budget).map(Operation::Within)
        }
        _ => Err(Status::invalid("etcdserver: key not found")),
    }
}

fn parse_condition(compare: Compare) -> Result<Condition, Status> {
    let property = match compare.target {
        0 => Property::Version(u64::try_from(compare.version).unwrap_or(0)),
        1 => Property::Created(revision_of(compare.create_revision)),
        2 => Property::Changed(revision_of(compare.mod_revision)),
        3 => Property::Value(compare.value.into()),
        4 => Property::Session((compare.lease != 0).then(|| session_of(compare.lease))),
        _ => return Err(Status::invalid("etcdserver: invalid compare target")),
    };
    let relation = match compare.result {
        0 => Relation::Equal,
        1 => Relation::Greater,
        2 => Relation::Less,
        3 => Relation::Different,
        _ => return Err(Status::invalid("etcdserver: invalid compare result")),
    };
    Ok(Condition::Record {
        keys: parse_range(&compare.key, &compare.range_end)?,
        target: property,
        result: relation,
    })
}

fn revision_of(revision: i64) -> Revision {
    Revision::new(u64::try_from(revision).unwrap_or(0))
}

fn range_response(found: QueryResult, header: Header) -> RangeResponse {
    RangeResponse {
        header: Some(header),
        kvs: found.records.into_iter().map(key_value).collect(),
        more: found.more,
        count: to_i64(found.count),
    }
}

/// As in etcd, the header of a nested response has only the revision.
fn nested_header(header: &Header) -> Header {
    Header { revision: header.revision, ..Header::default() }
}

fn txn_response(result: TransactionResult, header: &Header, is_top_level: bool) -> TxnResponse {
    let nested = nested_header(header);
    let response = |op| match op {
        OperationResult::Read(found) => ResponseOp {
            response_range: Some(range_response(found, nested.clone())),
            ..ResponseOp::default()
        },
        OperationResult::Put { before } => {
            let prev_kv = before.map(key_value);
            let response = PutResponse { header: Some(nested.clone()), prev_kv };
            ResponseOp { response_put: Some(response), ..ResponseOp::default() }
        }
        OperationResult::Deleted { count, before } => {
            let response = DeleteRangeResponse {
                header: Some(nested.clone()),
                deleted: to_i64(count),
                prev_kvs: before.into_iter().map(key_value).collect(),
            };
            ResponseOp { response_delete_range: Some(response), ..ResponseOp::default() }
        }
        OperationResult::Within(result) => {
            let response = txn_response(result, &nested, false);
            ResponseOp { response_txn: Some(response), ..ResponseOp::default() }
        }
    };
    TxnResponse {
        header: Some(if is_top_level { header.clone() } else { nested.clone() }),
        succeeded: result.held,
        responses: result.steps.into_iter().map(response).collect(),
    }
}

#[cfg(test)]
mod tests;
