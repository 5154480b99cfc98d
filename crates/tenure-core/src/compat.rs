//! Aliases for released names that were renamed: see `internals/compatibility.md`.
#![allow(deprecated, missing_docs)]

use alloc::collections::BTreeMap;
use core::time::Duration;

use crate::backend::{
    Announcement, Hints, MAX_STANDBYS, Queueing, StoreAdapter, StoreError, StoreResponse,
};
use crate::candidate::{Contender, HolderStatus};
use crate::ledger::records::{Blob, KeyRange, Query, QueryResult, Record};
use crate::ledger::{Command, Ledger, Members, Outcome};
use crate::partitions::PartitionBalancer;
use crate::timing::Ttl;
use crate::timing::adaptive::{TtlEstimator, TtlRange};
use crate::{CandidateId, ElectionName, Moment, NodeId, RequestId, SessionId};

pub(crate) mod root {
    #[doc(hidden)]
    pub use crate::Observation as Sighting;
}

pub(crate) mod backend {
    #[doc(hidden)]
    pub use crate::backend::AdapterEffect as Effect;
    #[doc(hidden)]
    pub use crate::backend::{
        AcquireRequest as Bid, ElectionState as Holding, HeldLease as Hold, StoreFuture as Answer,
        expiry_tracker as judge,
    };
    #[doc(hidden)]
    #[deprecated = "renamed to `ElectionUpdate`"]
    pub type Word = crate::backend::ElectionUpdate;
    #[doc(hidden)]
    pub use crate::backend::PemKind as Pem;
    #[doc(hidden)]
    #[deprecated = "renamed to `StoreAdapter`"]
    pub type Registrar = crate::backend::StoreAdapter;
    #[doc(hidden)]
    pub use crate::backend::StoreEvent as News;
    #[doc(hidden)]
    pub use crate::backend::StoreOperation as Step;
    #[doc(hidden)]
    pub use crate::backend::StoreResponse as Report;
    #[doc(hidden)]
    #[deprecated = "renamed to `UrlParts`"]
    pub type Parts = crate::backend::UrlParts;
    #[doc(hidden)]
    pub use crate::backend::decode_text as saved_text;
    #[doc(hidden)]
    pub use crate::backend::normalize_pem as pem;
    #[doc(hidden)]
    pub use crate::backend::tls_error_hint as distrust;
}

pub(crate) mod backend_expiry_tracker {
    #[doc(hidden)]
    #[deprecated = "renamed to `CarriedOver`"]
    pub type Estate = crate::backend::expiry_tracker::CarriedOver;
    #[doc(hidden)]
    pub use crate::backend::expiry_tracker::CasAction as Move;
    #[doc(hidden)]
    #[deprecated = "renamed to `CasOperation`"]
    pub type Errand = crate::backend::expiry_tracker::CasOperation;
    #[doc(hidden)]
    #[deprecated = "renamed to `CasOutcome`"]
    pub type Verdict = crate::backend::expiry_tracker::CasOutcome;
    #[doc(hidden)]
    pub use crate::backend::expiry_tracker::CasResponse as Reply;
    #[doc(hidden)]
    pub use crate::backend::expiry_tracker::ExpiryTracker as Judge;
    #[doc(hidden)]
    pub use crate::backend::expiry_tracker::LEASE_PADDING as SLACK;
    #[doc(hidden)]
    pub use crate::backend::expiry_tracker::LeaseEdit as Edit;
    #[doc(hidden)]
    pub use crate::backend::expiry_tracker::LeaseRequest as Wish;
}

pub(crate) mod ledger_records {
    #[doc(hidden)]
    #[deprecated = "renamed to `ChangeBatch`"]
    pub type Changed = crate::ledger::records::ChangeBatch;
    #[doc(hidden)]
    pub use crate::ledger::records::ChangeCursor as Since;
    #[doc(hidden)]
    #[deprecated = "renamed to `Compacted`"]
    pub type Forgotten = crate::ledger::records::Compacted;
    #[doc(hidden)]
    #[deprecated = "renamed to `KeyRange`"]
    pub type Keys = crate::ledger::records::KeyRange;
    #[doc(hidden)]
    pub use crate::ledger::records::MAX_KEY_LEN as MAX_KEY;
    #[doc(hidden)]
    pub use crate::ledger::records::MAX_REQUEST_BYTES as MAX_SENT;
    #[doc(hidden)]
    pub use crate::ledger::records::MAX_TRANSACTION_IO_BYTES as MAX_TRANSACTION;
    #[doc(hidden)]
    pub use crate::ledger::records::OperationResult as StepDone;
    #[doc(hidden)]
    #[deprecated = "renamed to `QueryResult`"]
    pub type Found = crate::ledger::records::QueryResult;
    #[doc(hidden)]
    pub use crate::ledger::records::RangeEnd as KeysEnd;
    #[doc(hidden)]
    pub use crate::ledger::records::SessionBinding as Bound;
    #[doc(hidden)]
    #[deprecated = "renamed to `TransactionResponse`"]
    pub type Transacted = crate::ledger::records::TransactionResponse;
    #[doc(hidden)]
    #[deprecated = "renamed to `TransactionResult`"]
    pub type Done = crate::ledger::records::TransactionResult;
}

pub(crate) mod partitions {
    #[doc(hidden)]
    #[deprecated = "renamed to `Capacity`"]
    pub type Appetite = crate::partitions::Capacity;
    #[doc(hidden)]
    #[deprecated = "renamed to `PartitionBalancer`"]
    pub type Sharing = crate::partitions::PartitionBalancer;
    #[doc(hidden)]
    #[deprecated = "renamed to `PartitionCount`"]
    pub type Division = crate::partitions::PartitionCount;
}

pub(crate) mod timing_adaptive {
    #[doc(hidden)]
    pub use crate::timing::adaptive::SAMPLES_PER_BUCKET as SLOT;
    #[doc(hidden)]
    #[deprecated = "renamed to `TtlEstimator`"]
    pub type Pace = crate::timing::adaptive::TtlEstimator;
    #[doc(hidden)]
    pub use crate::timing::adaptive::WINDOW_BUCKETS as SLOTS;
}

pub(crate) mod candidate {
    #[doc(hidden)]
    #[deprecated = "renamed to `HolderStatus`"]
    pub type Seen = crate::candidate::HolderStatus;
}

pub(crate) mod ledger {
    #[doc(hidden)]
    pub use crate::ledger::Precedence as Standing;
    #[doc(hidden)]
    #[deprecated = "renamed to `ApplyResult`"]
    pub type Applied = crate::ledger::ApplyResult;
}

#[doc(hidden)]
impl Ttl {
    pub const USUAL: Self = Self::DEFAULT;
}

#[doc(hidden)]
impl TtlRange {
    pub const USUAL: Self = Self::DEFAULT;

    pub fn shortest(self) -> Ttl {
        self.min_ttl()
    }

    pub fn longest(self) -> Ttl {
        self.max_ttl()
    }
}

#[doc(hidden)]
impl Hints {
    #[deprecated = "renamed to `MAX_ELECTIONS`"]
    pub const MOST: usize = Self::MAX_ELECTIONS;
}

#[doc(hidden)]
impl crate::backend::expiry_tracker::CasOperation {
    #[deprecated = "renamed to `on_response`"]
    pub fn heard<T>(
        &mut self,
        tracker: &mut crate::backend::expiry_tracker::ExpiryTracker<T>,
        response: crate::backend::expiry_tracker::CasResponse<T>,
        now: Moment,
    ) {
        self.on_response(tracker, response, now);
    }
}

#[doc(hidden)]
impl<T> crate::backend::expiry_tracker::ExpiryTracker<T> {
    pub fn holding(&self, now: Moment) -> crate::backend::ElectionState {
        self.election_state(now)
    }

    #[deprecated = "renamed to `on_watch_event`"]
    pub fn told(&mut self, lease: crate::backend::expiry_tracker::Lease<T>, now: Moment) -> bool {
        self.on_watch_event(lease, now)
    }
}

#[doc(hidden)]
impl StoreAdapter {
    #[deprecated = "renamed to `deferring_after_handover`"]
    pub fn standing_back(self) -> Self {
        self.deferring_after_handover()
    }
}

#[doc(hidden)]
impl Contender {
    #[deprecated = "renamed to `keep_session_while_waiting`"]
    pub fn asking_on(self) -> Self {
        self.keep_session_while_waiting()
    }
}

#[doc(hidden)]
impl crate::ledger::Election {
    #[deprecated = "renamed to `importance`"]
    pub fn matters(&self) -> Option<Duration> {
        self.importance()
    }
}

#[doc(hidden)]
impl Members {
    #[deprecated = "renamed to `MAX_UNKNOWN_NODES`"]
    pub const STRANGERS: usize = Self::MAX_UNKNOWN_NODES;
}

#[doc(hidden)]
impl crate::ledger::records::Limits {
    #[deprecated = "renamed to `MAX`"]
    pub const HIGHEST: Self = Self::MAX;
}

#[doc(hidden)]
impl Ledger {
    #[deprecated = "renamed to `force_new_cluster`"]
    pub fn begin_anew(
        &mut self,
        id: NodeId,
        node: crate::ledger::Member,
        above: crate::Revision,
        at: crate::WallTime,
    ) {
        self.force_new_cluster(id, node, above, at);
    }
}

#[doc(hidden)]
impl Command {
    #[deprecated = "renamed to `min_version`"]
    pub fn needs(&self) -> u16 {
        self.min_version()
    }
}

#[doc(hidden)]
impl crate::ledger::Versions {
    #[deprecated = "renamed to `SUPPORTED`"]
    pub const HERE: Self = Self::SUPPORTED;
}

#[doc(hidden)]
impl crate::partitions::PartitionCount {
    #[deprecated = "renamed to `observe`"]
    pub fn told(&mut self, value: Option<&crate::Value>, now: Moment) -> bool {
        self.observe(value, now)
    }
}

#[doc(hidden)]
impl PartitionBalancer {
    pub fn observe_seat(
        &mut self,
        seat: u32,
        participant: Option<(CandidateId, crate::partitions::Capacity)>,
    ) {
        self.observe_seat_value(seat, participant.map(|(id, capacity)| (id, capacity.to_value())));
    }

    pub fn observe_leader(
        &mut self,
        partition: u32,
        leader: Option<(CandidateId, crate::Token)>,
        _now: Moment,
    ) {
        self.set_leader(partition, leader.map(|(id, _)| id));
    }

    /// Always false: a participant whose work fails keeps its seat.
    pub fn stands_aside(&mut self, _now: Moment) -> bool {
        false
    }
}

#[doc(hidden)]
impl PartitionBalancer {
    #[deprecated = "renamed to `count_to_publish`"]
    pub fn count_to_say(&self, now: Moment) -> Option<&crate::Value> {
        self.count_to_publish(now)
    }

    #[deprecated = "renamed to `observe_count`"]
    pub fn counted(&mut self, leader: Option<(CandidateId, crate::Value)>, now: Moment) {
        self.observe_count(leader, now);
    }

    #[deprecated = "renamed to `observe_leader`"]
    pub fn shown(
        &mut self,
        partition: u32,
        leader: Option<(CandidateId, crate::Token)>,
        now: Moment,
    ) {
        self.observe_leader(partition, leader, now);
    }

    #[deprecated = "renamed to `observe_seat`"]
    pub fn sits(
        &mut self,
        seat: u32,
        participant: Option<(CandidateId, crate::partitions::Capacity)>,
    ) {
        self.observe_seat(seat, participant);
    }
}

#[doc(hidden)]
impl Hints {
    #[deprecated = "renamed to `mark_all_changed`"]
    pub fn everything(&mut self) {
        self.mark_all_changed();
    }

    #[deprecated = "renamed to `session_ended`"]
    pub fn gone(&mut self, session: SessionId) {
        self.session_ended(session);
    }
}

#[doc(hidden)]
impl StoreAdapter {
    #[deprecated = "renamed to `submit`"]
    pub fn ask(&mut self, request: RequestId, command: Command, now: Moment) {
        self.submit(request, command, now);
    }

    #[deprecated = "renamed to `on_result`"]
    pub fn done(
        &mut self,
        operation_id: u64,
        result: Result<StoreResponse, StoreError>,
        now: Moment,
    ) {
        self.on_result(operation_id, result, now);
    }

    pub fn wait_for_lock(&mut self, election: &ElectionName, is_notified: bool, now: Moment) {
        self.set_notified(is_notified);
        self.set_queueing(election, Queueing::Join, now);
    }

    pub fn on_announced(&mut self, _election: &ElectionName, _has_slow_rival: bool, _now: Moment) {}
}

#[doc(hidden)]
impl Announcement {
    pub const EAGER_LIFETIME: Duration = Self::PLACE_LIFETIME;
    pub const TURN: Duration = Duration::from_millis(250);
    pub const MAX_STANDBYS_FOR_TURNS: usize = MAX_STANDBYS - 3;
}

#[doc(hidden)]
impl Contender {
    #[deprecated = "renamed to `on_response`"]
    pub fn answered(&mut self, request: RequestId, outcome: &Outcome, now: Moment) {
        self.on_response(request, outcome, now);
    }

    #[deprecated = "renamed to `take_renewal_latency`"]
    pub fn renewal_took(&mut self) -> Option<Duration> {
        self.take_renewal_latency()
    }

    #[deprecated = "renamed to `on_renewed`"]
    pub fn renewed(&mut self, session: SessionId, renewal: u64, now: Moment) {
        self.on_renewed(session, renewal, now);
    }

    #[deprecated = "renamed to `on_update`"]
    pub fn seen(&mut self, election: &ElectionName, on_update: &HolderStatus, now: Moment) {
        self.on_update(election, on_update, now);
    }

    #[deprecated = "renamed to `on_session_gone`"]
    pub fn session_gone(&mut self, session: SessionId, now: Moment) {
        self.on_session_gone(session, now);
    }

    #[deprecated = "renamed to `on_work_stopped`"]
    pub fn stopped(&mut self, election: &ElectionName, now: Moment) {
        self.on_work_stopped(election, now);
    }
}

#[doc(hidden)]
impl Ledger {
    #[deprecated = "renamed to `sessionless_outcome`"]
    pub fn answered(&self, request: RequestId) -> Option<Outcome> {
        self.sessionless_outcome(request)
    }
}

#[doc(hidden)]
impl Members {
    #[deprecated = "renamed to `retain_known`"]
    pub fn keep_known<T>(&self, nodes: &mut BTreeMap<NodeId, T>) {
        self.retain_known(nodes);
    }
}

#[doc(hidden)]
impl KeyRange {
    #[deprecated = "renamed to `with_prefix`"]
    pub fn beginning_with(prefix: &[u8]) -> Self {
        Self::with_prefix(prefix)
    }

    #[deprecated = "renamed to `contains`"]
    pub fn contain(&self, key: &[u8]) -> bool {
        self.contains(key)
    }
}

#[doc(hidden)]
impl Query {
    #[deprecated = "renamed to `execute`"]
    pub fn answer(&self, records: &BTreeMap<Blob, Record>) -> QueryResult {
        self.execute(records)
    }
}

#[doc(hidden)]
impl PartitionBalancer {
    #[deprecated = "renamed to `set_leader`"]
    pub fn led(&mut self, partition: u32, leader: Option<CandidateId>) {
        self.set_leader(partition, leader);
    }

    #[deprecated = "renamed to `set_seated`"]
    pub fn seated(&mut self, set_seated: bool) {
        self.set_seated(set_seated);
    }

    #[deprecated = "renamed to `mark_leader_unknown`"]
    pub fn unseen(&mut self, partition: u32) {
        self.mark_leader_unknown(partition);
    }
}

#[doc(hidden)]
impl TtlEstimator {
    #[deprecated = "renamed to `record_ack`"]
    pub fn acknowledged(&mut self, rtt: Duration, overdue: Duration) {
        self.record_ack(rtt, overdue);
    }

    #[deprecated = "renamed to `record_expiry`"]
    pub fn lost(&mut self, lease: Duration) {
        self.record_expiry(lease);
    }

    #[deprecated = "renamed to `target`"]
    pub fn wanted(&self) -> Ttl {
        self.target()
    }

    #[deprecated = "renamed to `record_wake_delay`"]
    pub fn woke_late(&mut self, wake_delay: Duration) {
        self.record_wake_delay(wake_delay);
    }
}
