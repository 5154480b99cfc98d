//! The KV API: range, put, delete, transactions and compaction.

use tenure_core::{
    Revision,
    ledger::records::{
        Condition, Entry, KeyRange, MAX_STEPS, Operation, OperationResult, Property, Put, Query,
        QueryResult, RecordRefusal, Relation, SessionBinding, Since, SortBy, Transaction,
        TransactionResult,
    },
};
use tenure_quorum::wire::{RecordsRequest, RecordsResult};

use super::{
    caller::Caller,
    keys::{key, key_value, parse_range, session_of, signed},
    messages::{
        CompactionRequest, Compare, DeleteRangeRequest, DeleteRangeResponse, Header,
        HeaderOnlyResponse, PutRequest, PutResponse, RangeRequest, RangeResponse, RequestOp,
        ResponseOp, TxnRequest, TxnResponse,
    },
    port::Port,
    status::{Code, Status},
};

impl Port {
    pub(super) async fn range(&self, request: RangeRequest) -> Result<RangeResponse, Status> {
        let past = request.revision;
        let query = query(&request)?;
        let find =
            |linearizable| RecordsRequest::Find { query: query.clone(), present: linearizable };
        let mut reply = self.request_records(find(!request.serializable)).await?;
        if past > signed(reply.revision.get()) && request.serializable {
            // The client may have seen a revision on another node that this one has not applied
            // yet.
            reply = self.request_records(find(true)).await?;
        }
        if past > signed(reply.revision.get()) {
            return Err(future_revision());
        }
        let header = self.header(reply.revision);
        // Only the current state is stored. It also serves an older revision if nothing has changed
        // since.
        let is_past = past > 0 && past < signed(reply.changed.get());
        let found = match reply.answer {
            _ if is_past
                && !self.unchanged_since(&query.keys, revision_of(past), reply.next).await =>
            {
                self.find_at_revision(&query, revision_of(past)).await?
            }
            RecordsResult::Found(found) => found,
            _ => return Err(Status::new(Code::Unknown, "tenure: unexpected response")),
        };
        Ok(found_response(found, header))
    }

    /// Whether these keys are known to be unchanged from revision `past` up to change number
    /// `next`.
    async fn unchanged_since(&self, keys: &KeyRange, past: Revision, next: u64) -> bool {
        self.hub.wait_for_change(next).await;
        let since = Since::Revision(Revision::new(past.get() + 1));
        self.hub.read_backlog(since, keys).is_some_and(|batch| batch.changes.is_empty())
    }

    /// Runs a query at an earlier revision, by undoing the changes in the hub's backlog.
    async fn find_at_revision(&self, query: &Query, past: Revision) -> Result<QueryResult, Status> {
        let whole_range = Query::of(query.keys.clone());
        let reply = self
            .request_records(RecordsRequest::Find { query: whole_range, present: true })
            .await?;
        self.hub.wait_for_change(reply.next).await;
        let RecordsResult::Found(found) = reply.answer else {
            return Err(Status::new(Code::Unknown, "tenure: unexpected response"));
        };
        let records = found.records.into_iter().map(|Entry { key, record }| (key, record));
        let mut records = records.collect();
        if self.hub.rewind(&query.keys, past, reply.next, &mut records) {
            Ok(query.answer(&records))
        } else {
            Err(Status::compacted())
        }
    }

    pub(super) async fn put(
        &self,
        caller: Caller,
        request: PutRequest,
    ) -> Result<PutResponse, Status> {
        let (revision, step) = self.apply_one(caller, put(request)?).await?;
        match step {
            OperationResult::Put { before } => Ok(PutResponse {
                header: Some(self.header(revision)),
                prev_kv: before.map(key_value),
            }),
            _ => Err(Status::new(Code::Unknown, "tenure: unexpected response")),
        }
    }

    pub(super) async fn delete_range(
        &self,
        caller: Caller,
        request: DeleteRangeRequest,
    ) -> Result<DeleteRangeResponse, Status> {
        let (revision, step) = self.apply_one(caller, delete(&request)?).await?;
        match step {
            OperationResult::Deleted { count, before } => Ok(DeleteRangeResponse {
                header: Some(self.header(revision)),
                deleted: signed(count),
                prev_kvs: before.into_iter().map(key_value).collect(),
            }),
            _ => Err(Status::new(Code::Unknown, "tenure: unexpected response")),
        }
    }

    async fn apply_one(
        &self,
        caller: Caller,
        operation: Operation,
    ) -> Result<(Revision, OperationResult), Status> {
        let transaction = Transaction { then: vec![operation], ..Transaction::default() };
        let (revision, done) = self.transact_for(caller, transaction).await?;
        let step = done.steps.into_iter().next();
        step.map(|step| (revision, step))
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
        let newest = max_read_revision(&request);
        if newest > 0
            && newest > signed(self.request_records(RecordsRequest::Leases).await?.revision.get())
        {
            return Err(future_revision());
        }
        let transaction = transaction(request, MAX_STEPS)?;
        let (revision, done) = self.transact_for(caller, transaction).await?;
        Ok(done_response(done, &self.header(revision), true))
    }

    /// Serves a read-only transaction without going through the log. Go's STM reads every key after
    /// the first at that key's revision, and serializable reads need no quorum.
    async fn read_ranges(&self, steps: Vec<RequestOp>) -> Result<TxnResponse, Status> {
        let mut responses = Vec::new();
        let mut current_revision = 0;
        for mut range in steps.into_iter().filter_map(|step| step.request_range) {
            // All reads of the latest state must see the same revision.
            range.revision = if range.revision > 0 { range.revision } else { current_revision };
            let reads_latest = range.revision == 0;
            let mut response = self.range(range).await?;
            response.header = response.header.as_ref().map(Header::nested);
            if let Some(header) = response.header.as_ref().filter(|_| reads_latest) {
                current_revision = header.revision;
            }
            responses.push(ResponseOp { response_range: Some(response), ..ResponseOp::default() });
        }
        Ok(TxnResponse { header: Some(self.header_now()), succeeded: true, responses })
    }

    /// A no-op, because old revisions are not stored.
    pub(super) async fn compact(
        &self,
        request: CompactionRequest,
    ) -> Result<HeaderOnlyResponse, Status> {
        let reply = self.request_records(RecordsRequest::Leases).await?;
        if request.revision > signed(reply.revision.get()) {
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
    let read_revision = |step: &RequestOp| match step {
        RequestOp { request_range: Some(range), .. } => range.revision,
        RequestOp { request_txn: Some(nested), .. } => max_read_revision(nested),
        _ => 0,
    };
    request.success.iter().chain(&request.failure).map(read_revision).max().unwrap_or(0)
}

/// Whether a transaction consists only of historical or serializable reads.
fn is_stale_read(request: &TxnRequest) -> bool {
    let may_be_stale = |step: &RequestOp| {
        step.request_range.as_ref().is_some_and(|range| range.revision > 0 || range.serializable)
    };
    let TxnRequest { compare, success, .. } = request;
    compare.is_empty()
        && (1..=MAX_STEPS).contains(&success.len())
        && success.iter().all(may_be_stale)
}

fn query(request: &RangeRequest) -> Result<Query, Status> {
    let by = match request.sort_target {
        0 => SortBy::Key,
        1 => SortBy::Version,
        2 => SortBy::Created,
        3 => SortBy::Changed,
        4 => SortBy::Value,
        _ => return Err(Status::invalid("etcdserver: invalid sort option")),
    };
    if !(0..=2).contains(&request.sort_order) {
        return Err(Status::invalid("etcdserver: invalid sort option"));
    }
    let bound = |revision: i64| (revision > 0).then(|| revision_of(revision));
    Ok(Query {
        keys: parse_range(&request.key, &request.range_end)?,
        by,
        descending: request.sort_order == 2,
        limit: u64::try_from(request.limit).ok().filter(|limit| *limit > 0),
        created: (bound(request.min_create_revision), bound(request.max_create_revision)),
        changed: (bound(request.min_mod_revision), bound(request.max_mod_revision)),
        keys_only: request.keys_only,
        count_only: request.count_only,
    })
}

fn put(request: PutRequest) -> Result<Operation, Status> {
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
    Ok(Operation::Put(Put { key: key(name)?, value, session, tell: prev_kv }))
}

fn delete(request: &DeleteRangeRequest) -> Result<Operation, Status> {
    Ok(Operation::Delete {
        keys: parse_range(&request.key, &request.range_end)?,
        tell: request.prev_kv,
    })
}

/// Each list may have up to `budget` entries, and nested transactions get the remainder. The limit
/// matters because every node evaluates the transaction before it does anything else.
fn transaction(request: TxnRequest, budget: usize) -> Result<Transaction, Status> {
    let TxnRequest { compare, success, failure } = request;
    let max_len = compare.len().max(success.len()).max(failure.len());
    let Some(budget) = budget.checked_sub(max_len) else {
        return Err(RecordRefusal::TooManySteps { max: MAX_STEPS as u64 }.into());
    };
    let convert = |steps: Vec<RequestOp>| {
        steps.into_iter().map(|step| operation(step, budget)).collect::<Result<Vec<_>, _>>()
    };
    let conditions = compare.into_iter().map(condition).collect::<Result<Vec<_>, _>>()?;
    Ok(Transaction { conditions, then: convert(success)?, otherwise: convert(failure)? })
}

fn operation(step: RequestOp, budget: usize) -> Result<Operation, Status> {
    match step {
        RequestOp { request_range: Some(range), .. } => {
            if range.revision > 0 {
                return Err(Status::compacted());
            }
            query(&range).map(Operation::Read)
        }
        RequestOp { request_put: Some(request), .. } => put(request),
        RequestOp { request_delete_range: Some(request), .. } => delete(&request),
        RequestOp { request_txn: Some(request), .. } => {
            transaction(request, budget).map(Operation::Within)
        }
        _ => Err(Status::invalid("etcdserver: key not found")),
    }
}

fn condition(compare: Compare) -> Result<Condition, Status> {
    let with = match compare.target {
        0 => Property::Version(u64::try_from(compare.version).unwrap_or(0)),
        1 => Property::Created(revision_of(compare.create_revision)),
        2 => Property::Changed(revision_of(compare.mod_revision)),
        3 => Property::Value(compare.value.into()),
        4 => Property::Session((compare.lease != 0).then(|| session_of(compare.lease))),
        _ => return Err(Status::invalid("etcdserver: invalid compare target")),
    };
    let is = match compare.result {
        0 => Relation::Equal,
        1 => Relation::Greater,
        2 => Relation::Less,
        3 => Relation::Different,
        _ => return Err(Status::invalid("etcdserver: invalid compare result")),
    };
    Ok(Condition::Record { keys: parse_range(&compare.key, &compare.range_end)?, with, is })
}

fn revision_of(revision: i64) -> Revision {
    Revision::new(u64::try_from(revision).unwrap_or(0))
}

fn found_response(found: QueryResult, header: Header) -> RangeResponse {
    RangeResponse {
        header: Some(header),
        kvs: found.records.into_iter().map(key_value).collect(),
        more: found.more,
        count: signed(found.count),
    }
}

impl Header {
    /// As in etcd, the header of a nested response has only the revision.
    fn nested(&self) -> Self {
        Self { revision: self.revision, ..Self::default() }
    }
}

fn done_response(done: TransactionResult, header: &Header, is_top_level: bool) -> TxnResponse {
    let nested = header.nested();
    let response = |step| match step {
        OperationResult::Read(found) => ResponseOp {
            response_range: Some(found_response(found, nested.clone())),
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
                deleted: signed(count),
                prev_kvs: before.into_iter().map(key_value).collect(),
            };
            ResponseOp { response_delete_range: Some(response), ..ResponseOp::default() }
        }
        OperationResult::Within(done) => {
            let response = done_response(done, &nested, false);
            ResponseOp { response_txn: Some(response), ..ResponseOp::default() }
        }
    };
    TxnResponse {
        header: Some(if is_top_level { header.clone() } else { nested.clone() }),
        succeeded: done.held,
        responses: done.steps.into_iter().map(response).collect(),
    }
}
