//! What Redis can promise.

use core::time::Duration;
use tenure_core::backend::{Capabilities, Guarantee};

use crate::location::Deployment;

/// Shortest lease: a round trip, and a pause of a busy Redis, must fit into it several times.
const SHORTEST: Duration = Duration::from_millis(100);
/// From the end of a lease until a waiter's own timer has asked for it.
const DELAY: Duration = Duration::from_millis(50);

pub(crate) fn of(deployment: &Deployment, longest: Duration, has_pubsub: bool) -> Capabilities {
    let clock = format!(
        "no candidate has a lease of more than {longest:?} (longest= in the URL of all of them: for so \
         long nobody is elected once Redis may have lost its data), its wall clock is not set \
         forward while a lease runs, nobody deletes or evicts single keys of it"
    );
    let rest = match deployment {
        Deployment::Server(_) => {
            "and there is one Redis at this address: a cut-off primary beside a promoted replica \
             would elect a second leader (redis+sentinel:// closes that)"
        }
        Deployment::Cluster(_) => {
            "and every candidate names these nodes: then a failover is safe although Redis \
             replicates asynchronously"
        }
        // Replication is asynchronous: a lease or its end may be missing on a promoted replica.
        // Nobody is elected there for a ttl, and nothing that the old primary grants is believed
        // once a majority of the sentinels has named the new one. WAIT adds nothing to that.
        Deployment::Sentinels { .. } => {
            "and every candidate comes through these sentinels: then a failover is safe although \
             Redis replicates asynchronously"
        }
    };
    Capabilities {
        store: String::from("redis"),
        shortest_ttl: SHORTEST,
        ttl_step: Duration::from_millis(1),
        expired_by: String::from("the wall clock of the Redis server"),
        one_holder: Guarantee::If(format!("{clock}, {rest}")),
        monotonic_token: Guarantee::If(String::from(
            "Redis keeps its data, or its wall clock is not behind the last token: a token is at \
             least the time of its grant in microseconds",
        )),
        pushed: if has_pubsub {
            Guarantee::Yes
        } else {
            Guarantee::No(String::from(
                "this user may not publish and subscribe, so changes are found by polling. Grant \
                 +@pubsub and the channels &{tenure}:*",
            ))
        },
        queue: false,
        transfer: true,
        pads_leases: false,
        expiry_delay: DELAY,
    }
}
