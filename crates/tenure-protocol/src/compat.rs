//! Aliases for released names that were renamed: see `internals/compatibility.md`.
#![allow(deprecated, missing_docs)]

use tenure_core::Moment;
#[cfg(feature = "server")]
use tenure_core::{Incarnation, WallTime};

use crate::client_connection::ClientConnection;
#[cfg(feature = "server")]
use crate::{
    server::{FrameSink, Relay, Voter},
    wire::ClusterView,
};

pub(crate) mod root {
    #[doc(hidden)]
    pub use crate::client_connection as line;
}

pub(crate) mod client_connection {
    #[doc(hidden)]
    #[deprecated = "renamed to `ClientConnection`"]
    pub type Line = crate::client_connection::ClientConnection;
    #[doc(hidden)]
    pub use crate::client_connection::ContenderUpdate as Verdict;
    #[doc(hidden)]
    pub use crate::client_connection::SendBufferFull as Full;
}

pub(crate) mod requests {
    #[doc(hidden)]
    pub use crate::requests::PendingRequest as Request;
    #[doc(hidden)]
    pub use crate::requests::PendingRequests as Requests;
}

#[cfg(feature = "server")]
pub(crate) mod server {
    #[doc(hidden)]
    pub use crate::server::ClientRegistry as Audience;
    #[doc(hidden)]
    pub use crate::server::FrameSink as Outlet;
    #[doc(hidden)]
    pub use crate::server::RelayEffect as Effect;
    #[doc(hidden)]
    #[deprecated = "renamed to `RelayTimeouts`"]
    pub type Pace = crate::server::RelayTimeouts;
}

pub(crate) mod wire {
    #[doc(hidden)]
    pub use crate::wire::ClientRequest as Question;
    #[doc(hidden)]
    #[deprecated = "renamed to `ElectionSummary`"]
    pub type ElectionLine = crate::wire::ElectionSummary;
    #[doc(hidden)]
    #[deprecated = "renamed to `FailoverTiming`"]
    pub type Timing = crate::wire::FailoverTiming;
    #[doc(hidden)]
    #[deprecated = "renamed to `FailoverTrace`"]
    pub type Trace = crate::wire::FailoverTrace;
    #[doc(hidden)]
    #[deprecated = "renamed to `LatencyHistogram`"]
    pub type Times = crate::wire::LatencyHistogram;
    #[doc(hidden)]
    pub use crate::wire::MAX_RESPONSE_BYTES as MAX_ANSWER;
    #[doc(hidden)]
    pub use crate::wire::RecordsRequest as AboutRecords;
    #[doc(hidden)]
    pub use crate::wire::RecordsResult as RecordsAnswer;
}

#[doc(hidden)]
impl ClientConnection {
    #[deprecated = "renamed to `on_response`"]
    pub fn answered(
        &mut self,
        number: u64,
        reply: crate::wire::Reply,
        now: Moment,
    ) -> Option<crate::client_connection::ContenderUpdate> {
        self.on_response(number, reply, now)
    }

    #[deprecated = "renamed to `submit`"]
    pub fn ask(
        &mut self,
        id: tenure_core::RequestId,
        write: tenure_replica::WriteRequest,
        start: Moment,
    ) {
        self.submit(id, write, start);
    }

    #[deprecated = "renamed to `flush_transfers`"]
    pub fn let_transfers_leave(&mut self, now: Moment) {
        self.flush_transfers(now);
    }
}

#[doc(hidden)]
impl<T> crate::requests::PendingRequests<T> {
    #[deprecated = "renamed to `complete`"]
    pub fn answered(
        &mut self,
        number: u64,
        now: Moment,
    ) -> Option<crate::requests::PendingRequest<T>> {
        self.complete(number, now)
    }
}

#[cfg(feature = "server")]
#[doc(hidden)]
impl<O: FrameSink> Relay<O> {
    #[deprecated = "renamed to `on_request`"]
    pub fn asked(&mut self, client: u64, frame: crate::wire::ClientFrame, now: Moment) {
        self.on_request(client, frame, now);
    }

    #[deprecated = "renamed to `into_parts`"]
    pub fn hand_over(
        self,
    ) -> (crate::server::ClientRegistry<O>, Vec<(u64, crate::wire::ClientFrame)>) {
        self.into_parts()
    }

    #[deprecated = "renamed to `on_frame`"]
    pub fn heard(&mut self, frame: crate::wire::NodeFrame, now: Moment) {
        self.on_frame(frame, now);
    }

    #[deprecated = "renamed to `sink`"]
    pub fn outlet(&mut self) -> &mut O {
        self.sink()
    }
}

#[cfg(feature = "server")]
#[doc(hidden)]
impl<O: FrameSink> Voter<O> {
    #[deprecated = "renamed to `on_replica_response`"]
    pub fn answered(
        &mut self,
        replica: &tenure_replica::Replica,
        target: (u64, u64),
        response: tenure_replica::ReplicaResponse,
        now: Moment,
    ) {
        self.on_replica_response(replica, target, response, now);
    }

    #[deprecated = "renamed to `on_request`"]
    pub fn asked(
        &mut self,
        replica: &mut tenure_replica::Replica,
        client: u64,
        frame: crate::wire::ClientFrame,
        now: tenure_replica::Now,
    ) -> bool {
        self.on_request(replica, client, frame, now)
    }

    #[deprecated = "renamed to `is_fresh`"]
    pub fn knows(&self) -> bool {
        self.is_fresh()
    }

    #[deprecated = "renamed to `sink`"]
    pub fn outlet(&mut self) -> &mut O {
        self.sink()
    }
}

#[doc(hidden)]
impl ClientConnection {
    #[deprecated = "renamed to `drop_queued`"]
    pub fn forget_waiting(&mut self, now: Moment) {
        self.drop_queued(now);
    }
}

#[cfg(feature = "server")]
#[doc(hidden)]
impl<O: FrameSink> Relay<O> {
    #[deprecated = "renamed to `has_pending_death_report`"]
    pub fn reports_a_death(&self) -> bool {
        self.has_pending_death_report()
    }
}

#[cfg(feature = "server")]
#[doc(hidden)]
impl<O: FrameSink> Voter<O> {
    #[deprecated = "renamed to `respond_cluster_view`"]
    pub fn answer_cluster(&mut self, client: u64, number: u64, view: ClusterView) {
        self.respond_cluster_view(client, number, view);
    }

    #[deprecated = "renamed to `record_death`"]
    pub fn saw_death(&mut self, process: Incarnation, at: WallTime) {
        self.record_death(process, at);
    }

    #[deprecated = "renamed to `record_quorum_leader`"]
    pub fn saw_quorum_leader(&mut self, at: WallTime) {
        self.record_quorum_leader(at);
    }
}
