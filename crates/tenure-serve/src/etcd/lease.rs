//! Leases: sessions whose process nobody knows, so that nothing but time, or their holder, ends
//! them.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use tenure_core::{
    SessionId,
    ledger::{Command, SessionEnd},
    timing::Ttl,
};
use tenure_quorum::{
    client::Renewal,
    wire::{AboutRecords, RecordsAnswer},
};
use tokio::task::JoinSet;

use super::{
    call::Responses,
    caller::Caller,
    keys::{OWN, lease_of, session_of, signed},
    messages::{
        LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveResponse, LeaseLeasesResponse,
        LeaseRequest, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, Only,
    },
    port::Port,
    status::{Code, Status},
    stream::Requests,
};

/// No lease is shorter: a quorum whose leader dies needs that long to go on renewing. etcd has the
/// same bound.
const SHORTEST: Duration = Duration::from_secs(2);
/// So much longer than its client is told does a session last. The quorum counts from the receipt of
/// a renewal, clients from the arrival of the answer, and those of Go and Java look only once a
/// second whether a lease is over. The other second is for the way of the answer.
const MARGIN: Duration = Duration::from_secs(2);
/// Renewals of one call that wait for the quorum together.
const AT_ONCE: usize = 1024;
/// The longest that etcd takes, in seconds.
const TOO_LONG: i64 = 9_000_000_000;

impl Port {
    pub(super) async fn grant(
        &self,
        caller: Caller,
        request: LeaseGrantRequest,
    ) -> Result<LeaseGrantResponse, Status> {
        if request.ttl > TOO_LONG {
            return Err(Status::new(Code::OutOfRange, "etcdserver: too large lease TTL"));
        }
        let asked = Duration::from_secs(u64::try_from(request.ttl).unwrap_or(0));
        let ttl = session_length(asked)?;
        let id = match request.id {
            0 => draw()?,
            id => id,
        };
        let (session, sent) = (session_of(id), Instant::now());
        let open = Command::OpenSession { session, ttl, supersedes: None };
        self.wish(open).await.map_err(|status| match status.code {
            Code::FailedPrecondition => {
                Status::new(Code::FailedPrecondition, "etcdserver: lease already exists")
            }
            _ => status,
        })?;
        self.give(session, caller).await?;
        self.note_renewed(session, ttl.get(), sent);
        let header = Some(self.header_now());
        Ok(LeaseGrantResponse { header, id, ttl: seconds(ttl.get()) })
    }

    pub(super) async fn revoke(
        &self,
        caller: Caller,
        request: LeaseRequest,
    ) -> Result<Only, Status> {
        let session = session_of(request.id);
        self.check(caller, session).await?;
        let about = || self.ask(AboutRecords::Session { session, without_keys: true });
        let before = about().await?;
        if !matches!(before.answer, RecordsAnswer::Session { ttl: Some(_), .. }) {
            self.forget_lease(session);
            return Err(Status::no_lease());
        }
        self.end(session).await?;
        // The revision at which its keys were deleted: the end of the session has a later one.
        let revision = about().await?.changed.max(before.revision);
        Ok(Only { header: Some(self.header(revision)) })
    }

    /// Ends a lease by its holder's word.
    pub(super) async fn end(&self, session: SessionId) -> Result<(), Status> {
        self.wish(Command::CloseSession { session, reason: SessionEnd::Closed }).await?;
        self.forget_lease(session);
        Ok(())
    }

    /// Answers each request of a call. A renewal waits for the quorum, and the clients of Go renew
    /// all their leases in one call: so many of them wait together.
    pub(super) async fn keep_alives(
        self: Arc<Self>,
        caller: Caller,
        mut said: Requests,
        told: &Responses,
    ) -> Result<(), Status> {
        let (mut renewals, mut listens) = (JoinSet::new(), true);
        loop {
            tokio::select! {
                request = said.next(), if listens && renewals.len() < AT_ONCE => match request? {
                    Some(request) => {
                        let port = Arc::clone(&self);
                        renewals.spawn(async move { port.keep_alive(caller, request).await });
                    }
                    None => listens = false,
                },
                Some(renewed) = renewals.join_next() => {
                    let panicked = |error| Status::new(Code::Unknown, format!("tenure: {error}"));
                    told.tell(&renewed.map_err(panicked)??).await;
                }
                else => return Ok(()),
            }
        }
    }

    /// The answer to the first request of a call, if there is one.
    pub(super) async fn first_keep_alive(
        &self,
        caller: Caller,
        said: &mut Requests,
    ) -> Result<Option<LeaseKeepAliveResponse>, Status> {
        match said.next().await? {
            Some(request) => self.keep_alive(caller, request).await.map(Some),
            None => Ok(None),
        }
    }

    /// Answers without a length when there is no such lease.
    async fn keep_alive(
        &self,
        caller: Caller,
        request: LeaseRequest,
    ) -> Result<LeaseKeepAliveResponse, Status> {
        let session = session_of(request.id);
        self.check(caller, session).await?;
        // Of a later revision it is not known that the lease lived.
        let (header, sent) = (Some(self.header_now()), Instant::now());
        // A lease that may have run out may have been granted again elsewhere, with another length.
        let known = self.known_lease(session);
        let length = match known.filter(|lease| lease.renewed.elapsed() < lease.length) {
            Some(lease) => Some(lease.length),
            None => self.lease(session, false).await?.map(|(lease, _)| lease.length),
        };
        let renewed = match length {
            Some(length) => match self.client.renew(session).await? {
                Renewal::Renewed => {
                    self.note_renewed(session, length, sent);
                    Some(length)
                }
                Renewal::Gone => {
                    self.forget_lease(session);
                    None
                }
            },
            None => None,
        };
        let ttl = renewed.map_or(0, seconds);
        Ok(LeaseKeepAliveResponse { header, id: request.id, ttl })
    }

    pub(super) async fn time_to_live(
        &self,
        request: LeaseTimeToLiveRequest,
    ) -> Result<LeaseTimeToLiveResponse, Status> {
        let (id, session) = (request.id, session_of(request.id));
        let known = self.lease(session, request.keys).await?;
        let header = Some(self.header_now());
        let Some((lease, keys)) = known else {
            return Ok(LeaseTimeToLiveResponse { header, id, ttl: -1, ..Default::default() });
        };
        // The lease lives, so if it should be over by now, it was renewed through another node.
        let left = lease.length.checked_sub(lease.renewed.elapsed()).unwrap_or(lease.length);
        let keys = keys.iter().filter(|key| request.keys && key.first() != Some(&OWN));
        let keys = keys.map(|key| key.to_vec()).collect();
        let (ttl, granted_ttl) = (seconds(left), seconds(lease.length));
        Ok(LeaseTimeToLiveResponse { header, id, ttl, granted_ttl, keys })
    }

    pub(super) async fn all_leases(&self) -> Result<LeaseLeasesResponse, Status> {
        let reply = self.ask(AboutRecords::Leases).await?;
        let header = Some(self.header(reply.revision));
        let RecordsAnswer::Leases(mut sessions) = reply.answer else {
            return Err(Status::new(Code::Unknown, "tenure: an unexpected answer"));
        };
        // As at etcd, the lease that ends first comes first. Those of other ports come last.
        sessions.sort_by_cached_key(|session| {
            let ends = self.known_lease(*session).map(|lease| lease.renewed + lease.length);
            (ends.is_none(), ends)
        });
        let leases = sessions.into_iter().map(|it| LeaseRequest { id: lease_of(Some(it)) });
        Ok(LeaseLeasesResponse { header, leases: leases.collect() })
    }
}

/// A number for a lease that nobody else has.
pub(super) fn draw() -> Result<i64, Status> {
    let number = getrandom::u64();
    let number = number.map_err(|error| Status::new(Code::Unavailable, error.to_string()))?;
    Ok((number >> 1).max(1).cast_signed())
}

/// How long a session lasts whose client is to be told this, or the nearest length that there is.
pub(super) fn session_length(told: Duration) -> Result<Ttl, Status> {
    let length = (told.max(SHORTEST) + MARGIN).min(Ttl::MAX.get());
    Ttl::new(length).map_err(|error| Status::invalid(error.to_string()))
}

/// What a client is told of the length of a session, or of what is left of it.
fn seconds(length: Duration) -> i64 {
    signed(length.saturating_sub(MARGIN).as_secs())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_outlasts_what_its_client_believes() {
        // From the arrival of the answer, until it looks the next time.
        let believes = |told: i64| Duration::from_secs(told.cast_unsigned() + 1);
        let told = [0, 2, 10, 86_400, TOO_LONG.cast_unsigned()].map(|asked| {
            let length = session_length(Duration::from_secs(asked)).unwrap().get();
            assert!(length > believes(seconds(length)), "{asked}");
            seconds(length)
        });
        assert_eq!(told, [2, 2, 10, 86_398, 86_398]);
    }
}
