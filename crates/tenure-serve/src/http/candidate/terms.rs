//! Settles what a request leaves open, or what needs I/O: the length of its lease, and how this port
//! will learn that the client is gone.

use std::time::Duration;

use tenure_core::timing::Ttl;

use super::{
    error::CandidateError,
    request::{CandidateRequest, ProcessWatch},
    timing::TimeBudget,
};
use crate::{
    http::{
        access::{Caller, Process},
        store::{StoreClient, StoreReader},
        wire::Problem,
    },
    json::millis,
};

/// A lease must outlive a change of the quorum leader, which can take this many election timeouts.
const MIN_ELECTION_TIMEOUTS: u32 = 3;

/// The terms under which a candidate contends. The first line of the response states them.
#[derive(Debug)]
pub(super) struct Terms {
    pub(super) ttl: Ttl,
    /// The process with which the client's work ends, if this port watches it.
    pub(super) process: Option<Process>,
    /// Set if the client sends checks. It counts as gone after this long without one, or sooner if it has a
    /// ticket (`client.rs`).
    pub(super) hang_timeout: Option<Duration>,
}

impl Terms {
    pub(super) async fn resolve(
        request: &CandidateRequest,
        caller: Caller,
        reader: &StoreReader,
        budget: TimeBudget,
    ) -> Result<Self, CandidateError> {
        let ttl = match request.ticket() {
            Some(ticket) => ticket.ttl,
            None => budget.for_store(choose_ttl(reader, request.ttl)).await??,
        };
        let find = |claim| Process::from_connection(caller.peer, caller.local, claim);
        let process = match &request.process_watch {
            ProcessWatch::Never => None,
            ProcessWatch::IfPossible(claim) => find(Some(claim.clone())).await.ok(),
            ProcessWatch::Required(claim) => Some(find(claim.clone()).await.map_err(|reason| {
                let title = "this server cannot watch your process";
                Problem::bad_request(title, reason, "omit ends: then the lease expires")
            })?),
        };
        let hang_timeout = request.checks.map(|checks| match checks.hang_timeout {
            // The client may act for a whole lease after a check, so a shorter timeout would gain nothing.
            Some(requested) if process.is_some() => requested.max(ttl.get()),
            // Without a watched process, only missing checks show that the client has died. So a requested
            // timeout is ignored.
            _ => ttl.get(),
        });
        Ok(Self { ttl, process, hang_timeout })
    }
}

/// The requested lease or the default. Fails if the requested one is too short for this quorum.
pub(crate) async fn choose_ttl(
    reader: &StoreReader,
    requested: Option<Ttl>,
) -> Result<Ttl, Problem> {
    let election_timeout = match reader.client()? {
        StoreClient::Quorum(client) => {
            let status = client.cluster().await?.status;
            // The election timeout is adaptive. A lease that fits only its current value would be
            // refused later.
            status.longest_election_timeout.or(status.election_timeout)
        }
        // An external store refuses a lease that is too short when the elector connects.
        StoreClient::External(..) => None,
    };
    let min_ttl = election_timeout.unwrap_or_default() * MIN_ELECTION_TIMEOUTS;
    let default_ttl = || Ttl::new(min_ttl).unwrap_or(Ttl::DEFAULT).max(Ttl::DEFAULT);
    let ttl = requested.unwrap_or_else(default_ttl);
    if ttl.get() < min_ttl {
        let title = format!("a lease of {ttl} is too short here");
        let reason = "the quorum may need longer to replace a leader that went silent";
        let hint = format!("ttl_ms={} or more", millis(min_ttl));
        return Err(Problem::bad_request(title, reason, hint));
    }
    Ok(ttl)
}
