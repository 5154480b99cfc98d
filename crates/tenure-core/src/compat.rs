//! Deprecated aliases for public names of release 0.1.2 that were renamed.
#![allow(deprecated, missing_docs)]

pub(crate) mod backend {
    #[doc(hidden)]
    #[deprecated = "renamed to `AdapterEffect`"]
    pub use crate::backend::AdapterEffect as Effect;
    #[doc(hidden)]
    #[deprecated = "renamed to `ElectionUpdate`"]
    pub use crate::backend::ElectionUpdate as Word;
    #[doc(hidden)]
    #[deprecated = "renamed to `PemKind`"]
    pub use crate::backend::PemKind as Pem;
    #[doc(hidden)]
    #[deprecated = "renamed to `StoreAdapter`"]
    pub use crate::backend::StoreAdapter as Registrar;
    #[doc(hidden)]
    #[deprecated = "renamed to `StoreEvent`"]
    pub use crate::backend::StoreEvent as News;
    #[doc(hidden)]
    #[deprecated = "renamed to `StoreOperation`"]
    pub use crate::backend::StoreOperation as Step;
    #[doc(hidden)]
    #[deprecated = "renamed to `StoreResponse`"]
    pub use crate::backend::StoreResponse as Report;
    #[doc(hidden)]
    #[deprecated = "renamed to `UrlParts`"]
    pub use crate::backend::UrlParts as Parts;
    #[doc(hidden)]
    #[deprecated = "renamed to `decode_text`"]
    pub use crate::backend::decode_text as saved_text;
    #[doc(hidden)]
    #[deprecated = "renamed to `normalize_pem`"]
    pub use crate::backend::normalize_pem as pem;
    #[doc(hidden)]
    #[deprecated = "renamed to `tls_error_hint`"]
    pub use crate::backend::tls_error_hint as distrust;
}

pub(crate) mod backend_judge {
    #[doc(hidden)]
    #[deprecated = "renamed to `CarriedOver`"]
    pub use crate::backend::judge::CarriedOver as Estate;
    #[doc(hidden)]
    #[deprecated = "renamed to `CasAction`"]
    pub use crate::backend::judge::CasAction as Move;
    #[doc(hidden)]
    #[deprecated = "renamed to `CasOperation`"]
    pub use crate::backend::judge::CasOperation as Errand;
    #[doc(hidden)]
    #[deprecated = "renamed to `CasOutcome`"]
    pub use crate::backend::judge::CasOutcome as Verdict;
    #[doc(hidden)]
    #[deprecated = "renamed to `CasResponse`"]
    pub use crate::backend::judge::CasResponse as Reply;
    #[doc(hidden)]
    #[deprecated = "renamed to `ExpiryTracker`"]
    pub use crate::backend::judge::ExpiryTracker as Judge;
    #[doc(hidden)]
    #[deprecated = "renamed to `LEASE_PADDING`"]
    pub use crate::backend::judge::LEASE_PADDING as SLACK;
    #[doc(hidden)]
    #[deprecated = "renamed to `LeaseEdit`"]
    pub use crate::backend::judge::LeaseEdit as Edit;
    #[doc(hidden)]
    #[deprecated = "renamed to `LeaseRequest`"]
    pub use crate::backend::judge::LeaseRequest as Wish;
}

pub(crate) mod ledger_records {
    #[doc(hidden)]
    #[deprecated = "renamed to `ChangeBatch`"]
    pub use crate::ledger::records::ChangeBatch as Changed;
    #[doc(hidden)]
    #[deprecated = "renamed to `Compacted`"]
    pub use crate::ledger::records::Compacted as Forgotten;
    #[doc(hidden)]
    #[deprecated = "renamed to `KeyRange`"]
    pub use crate::ledger::records::KeyRange as Keys;
    #[doc(hidden)]
    #[deprecated = "renamed to `MAX_KEY_LEN`"]
    pub use crate::ledger::records::MAX_KEY_LEN as MAX_KEY;
    #[doc(hidden)]
    #[deprecated = "renamed to `MAX_REQUEST_BYTES`"]
    pub use crate::ledger::records::MAX_REQUEST_BYTES as MAX_SENT;
    #[doc(hidden)]
    #[deprecated = "renamed to `MAX_TRANSACTION_IO_BYTES`"]
    pub use crate::ledger::records::MAX_TRANSACTION_IO_BYTES as MAX_TRANSACTION;
    #[doc(hidden)]
    #[deprecated = "renamed to `OperationResult`"]
    pub use crate::ledger::records::OperationResult as StepDone;
    #[doc(hidden)]
    #[deprecated = "renamed to `QueryResult`"]
    pub use crate::ledger::records::QueryResult as Found;
    #[doc(hidden)]
    #[deprecated = "renamed to `RangeEnd`"]
    pub use crate::ledger::records::RangeEnd as KeysEnd;
    #[doc(hidden)]
    #[deprecated = "renamed to `SessionBinding`"]
    pub use crate::ledger::records::SessionBinding as Bound;
    #[doc(hidden)]
    #[deprecated = "renamed to `TransactionResult`"]
    pub use crate::ledger::records::TransactionResult as Done;
}

pub(crate) mod partitions {
    #[doc(hidden)]
    #[deprecated = "renamed to `Capacity`"]
    pub use crate::partitions::Capacity as Appetite;
    #[doc(hidden)]
    #[deprecated = "renamed to `PartitionCount`"]
    pub use crate::partitions::PartitionCount as Division;
}

pub(crate) mod timing_adaptive {
    #[doc(hidden)]
    #[deprecated = "renamed to `TtlEstimator`"]
    pub use crate::timing::adaptive::TtlEstimator as Pace;
}

#[doc(hidden)]
impl crate::backend::Hints {
    #[deprecated = "renamed to `MAX_ELECTIONS`"]
    pub const MOST: usize = Self::MAX_ELECTIONS;
}

#[doc(hidden)]
impl crate::backend::judge::CasOperation {
    #[deprecated = "renamed to `on_response`"]
    pub fn heard<T>(
        &mut self,
        judge: &mut crate::backend::judge::ExpiryTracker<T>,
        response: crate::backend::judge::CasResponse<T>,
        now: crate::Moment,
    ) {
        self.on_response(judge, response, now);
    }
}

#[doc(hidden)]
impl<T> crate::backend::judge::ExpiryTracker<T> {
    #[deprecated = "renamed to `on_watch_event`"]
    pub fn told(&mut self, lease: crate::backend::judge::Lease<T>, now: crate::Moment) -> bool {
        self.on_watch_event(lease, now)
    }
}

#[doc(hidden)]
impl crate::backend::StoreAdapter {
    #[deprecated = "renamed to `deferring_after_handover`"]
    pub fn standing_back(self) -> Self {
        self.deferring_after_handover()
    }
}

#[doc(hidden)]
impl crate::candidate::Contender {
    #[deprecated = "renamed to `keep_session_while_waiting`"]
    pub fn asking_on(self) -> Self {
        self.keep_session_while_waiting()
    }
}

#[doc(hidden)]
impl crate::ledger::Election {
    #[deprecated = "renamed to `importance`"]
    pub fn matters(&self) -> Option<core::time::Duration> {
        self.importance()
    }
}

#[doc(hidden)]
impl crate::ledger::Members {
    #[deprecated = "renamed to `MAX_UNKNOWN_NODES`"]
    pub const STRANGERS: usize = Self::MAX_UNKNOWN_NODES;
}

#[doc(hidden)]
impl crate::ledger::records::Limits {
    #[deprecated = "renamed to `MAX`"]
    pub const HIGHEST: Self = Self::MAX;
}

#[doc(hidden)]
impl crate::ledger::Ledger {
    #[deprecated = "renamed to `force_new_cluster`"]
    pub fn begin_anew(
        &mut self,
        id: crate::NodeId,
        node: crate::ledger::Member,
        above: crate::Revision,
        at: crate::WallTime,
    ) {
        self.force_new_cluster(id, node, above, at);
    }
}

#[doc(hidden)]
impl crate::ledger::Command {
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
    pub fn told(&mut self, value: Option<&crate::Value>, now: crate::Moment) -> bool {
        self.observe(value, now)
    }
}

#[doc(hidden)]
impl crate::partitions::Sharing {
    #[deprecated = "renamed to `count_to_publish`"]
    pub fn count_to_say(&self, now: crate::Moment) -> Option<&crate::Value> {
        self.count_to_publish(now)
    }

    #[deprecated = "renamed to `observe_count`"]
    pub fn counted(
        &mut self,
        leader: Option<(crate::CandidateId, crate::Value)>,
        now: crate::Moment,
    ) {
        self.observe_count(leader, now);
    }

    #[deprecated = "renamed to `observe_leader`"]
    pub fn shown(
        &mut self,
        partition: u32,
        leader: Option<(crate::CandidateId, crate::Token)>,
        now: crate::Moment,
    ) {
        self.observe_leader(partition, leader, now);
    }

    #[deprecated = "renamed to `observe_seat`"]
    pub fn sits(
        &mut self,
        seat: u32,
        participant: Option<(crate::CandidateId, crate::partitions::Capacity)>,
    ) {
        self.observe_seat(seat, participant);
    }
}
