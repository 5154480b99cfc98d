//! Elections on etcd. `docs/stores/etcd.md` says what holds, and
//! `internals/stores.md` what the store keeps.
//!
//! The client underneath is our own and small: the messages are written by hand, so that nobody
//! needs `protoc`, and every call has a deadline and moves on to the next member by itself.

mod claims;
mod client;
mod keys;
mod store;
mod url;
mod watch;
mod watch_filter;
mod wire;

use core::time::Duration;
use std::sync::Arc;

use tenure_core::{
    SessionId,
    backend::{Backend, Capabilities, Connect, ConnectError, Guarantee, StoreError, distrust},
};

pub use tonic::transport::Channel;

use client::{Client, Failure};
use keys::{Keys, lease_of};
use store::{Etcd, StoreState};
use url::Target;
use wire::{
    GrantRequest, GrantResponse, Operation, PutRequest, RevokeRequest, RevokeResponse,
    StatusRequest, StatusResponse, path,
};

/// How long etcd may take from the end of a lease to the deletion of its keys: it looks for
/// leases that have run out every half a second.
const EXPIRY_DELAY: Duration = Duration::from_secs(1);

/// Connects to etcd, and finds out what it grants.
///
/// # Errors
/// [`ConnectError`], with what to do about it: a URL that cannot be used, nobody there, a wrong
/// password, a missing permission, something else than etcd.
pub async fn connect(connect: &Connect) -> Result<Arc<dyn Backend>, ConnectError> {
    open(connect, None).await
}

/// Like [`connect`], but through a channel that knows the members and the certificates. Of the URL
/// only the login and the settings count; its host names the store in messages.
///
/// # Errors
/// As [`connect`].
pub async fn connect_by(
    channel: Channel,
    connect: &Connect,
) -> Result<Arc<dyn Backend>, ConnectError> {
    open(connect, Some(channel)).await
}

async fn open(
    connect: &Connect,
    channel: Option<Channel>,
) -> Result<Arc<dyn Backend>, ConnectError> {
    let target = Target::parse(&connect.url)?;
    // A little less than what the caller waits, so that the reason is heard and not only that
    // there was no answer.
    let limit = connect.timeout.min(connect.ttl.get()) * 9 / 10;
    let client = Client::new(&target, channel.as_ref(), limit)?;
    let shared = Arc::new(StoreState::new(client, Keys::below(target.prefix.clone())));
    let begun = tokio::time::Instant::now();
    let shortest = loop {
        match probe(&shared, connect).await {
            Ok(shortest) => break shortest,
            // On a slow etcd the probe's short lease can expire before it is used.
            Err(failure) if failure.is_unknown_lease() || failure.is_known_lease() => {
                let why =
                    String::from("it is so slow that a short lease expired before its first use");
                return Err(ConnectError::Unavailable { store: target.shown(), why });
            }
            Err(Failure::Answered(status)) => {
                let StoreError::Refused { why } = Failure::Answered(status).told() else {
                    continue;
                };
                return Err(ConnectError::Unusable { store: target.shown(), why });
            }
            Err(Failure::Untrusted(why)) => {
                let why = format!("{why}; {}", distrust(&why).unwrap_or_default());
                return Err(ConnectError::Unusable { store: target.shown(), why });
            }
            Err(Failure::Silent(why)) if begun.elapsed() + limit > connect.timeout => {
                return Err(ConnectError::Unavailable { store: target.shown(), why: away(&why) });
            }
            Err(Failure::Silent(_)) => {}
        }
    };
    let beat = (connect.ttl.get() / 4).max(shared.client.attempt);
    let watch = tokio::spawn(watch::watch(Arc::clone(&shared), beat));
    Ok(Arc::new(Etcd::new(shared, capabilities(shortest), watch)))
}

/// Asks for the shortest lease there is and writes a key on it: what etcd raises it to is the
/// shortest that it grants, and a user that may do that may hold elections.
async fn probe(shared: &StoreState, connect: &Connect) -> Result<Duration, Failure> {
    let status: Result<StatusResponse, _> =
        shared.client.call(path::STATUS, StatusRequest {}).await;
    match status {
        Ok(status) if is_too_old(&status.version) => {
            let why = format!("it is etcd {}", status.version);
            return Err(Failure::Answered(tonic::Status::unimplemented(why)));
        }
        Ok(_) => {}
        // 3.6.0 to 3.6.11 tell their version to nobody but root.
        Err(Failure::Answered(status)) if status.code() == tonic::Code::PermissionDenied => {}
        Err(failure) => return Err(failure),
    }
    // No session has the number 0.
    let id = lease_of(SessionId { process: connect.process, number: 0 });
    let granted: Result<GrantResponse, _> =
        shared.client.call(path::GRANT, GrantRequest { ttl: 1, id }).await;
    let ttl = match granted {
        Ok(granted) => granted.ttl,
        // An earlier attempt left it behind.
        Err(failure) if failure.is_known_lease() => {
            revoke(shared, id).await?;
            let again = GrantRequest { ttl: 1, id };
            let granted: GrantResponse = shared.client.call(path::GRANT, again).await?;
            granted.ttl
        }
        Err(failure) => return Err(failure),
    };
    // Not in the form of a candidacy, so nobody takes it for one.
    let mut key = shared.keys.all().0;
    key.extend(format!("#probe-{id:016x}").into_bytes());
    let put = PutRequest { key, value: Vec::new(), lease: id };
    let written = shared.txn(vec![Operation::Put(put)]).await;
    revoke(shared, id).await?;
    written?;
    Ok(Duration::from_secs(u64::try_from(ttl).unwrap_or(0).max(1)))
}

async fn revoke(shared: &StoreState, id: i64) -> Result<(), Failure> {
    let revoked: Result<RevokeResponse, _> =
        shared.client.call(path::REVOKE, RevokeRequest { id }).await;
    match revoked {
        Err(failure) if !failure.is_unknown_lease() => Err(failure),
        _ => Ok(()),
    }
}

/// Before 3.4, a watch cannot be asked how far it has come.
fn is_too_old(version: &str) -> bool {
    let mut numbers = version.split('.').map(|number| number.parse::<u32>().unwrap_or(0));
    (numbers.next().unwrap_or(0), numbers.next().unwrap_or(0)) < (3, 4)
}

fn away(why: &str) -> String {
    let next = if why.contains("for learner") {
        "name members that vote: a learner serves no elections"
    } else if why.contains("refused") {
        "is it running, and is the port right?"
    } else if why.contains("http2") || why.contains("frame") || why.contains("broken pipe") {
        "another service may be listening there, or etcd with TLS (then write etcds://). http:// \
         selects etcd; for Tenure nodes write tenure://HOST:7400"
    } else if why.contains("tls handshake") {
        "it may speak without TLS (then write etcd://)"
    } else {
        "is it running, and has it a quorum?"
    };
    format!("{why}; {next}")
}

fn capabilities(shortest: Duration) -> Capabilities {
    Capabilities {
        store: String::from("etcd"),
        shortest_ttl: shortest,
        ttl_step: Duration::from_secs(1),
        expired_by: String::from("the monotonic clock of etcd's leader"),
        one_holder: Guarantee::If(String::from(
            "no leader of etcd stalls for more than an election timeout and goes on as if it \
             still led (etcd issue 15247), and nobody else writes below the prefix",
        )),
        monotonic_token: Guarantee::If(String::from(
            "etcd is not restored from a backup, and no majority of its members loses its disks",
        )),
        pushed: Guarantee::Yes,
        queue: true,
        transfer: false,
        pads_leases: false,
        expiry_delay: EXPIRY_DELAY,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_compared_as_numbers() {
        assert!(is_too_old("3.3.27") && is_too_old("2.9.1") && is_too_old(""));
        assert!(!is_too_old("3.4.23") && !is_too_old("3.10.0") && !is_too_old("4.0.0"));
    }

    #[test]
    fn encryption_on_one_side_alone_is_told_apart() {
        assert!(away("transport error: tls handshake eof").contains("write etcd://"));
        assert!(away("http2 error").contains("write etcds://"));
    }
}
