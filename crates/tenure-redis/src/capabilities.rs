//! The guarantees that Redis provides.

use core::time::Duration;
use tenure_core::backend::{Capabilities, Guarantee};

use crate::url::Deployment;

/// A lease must cover several round trips and stalls of a busy server.
const MIN_TTL: Duration = Duration::from_millis(100);
/// Maximum delay between the expiry of a lease and a waiting candidate's next attempt.
const EXPIRY_DELAY: Duration = Duration::from_millis(50);

pub(crate) fn for_deployment(
    deployment: &Deployment,
    max_ttl: Duration,
    has_pubsub: bool,
) -> Capabilities {
    let common_conditions = format!(
        "no candidate has a lease of more than {max_ttl:?} (longest= in every candidate's URL: no \
         leader is elected for that long after Redis may have lost its data), its wall clock is \
         not set forward during a lease, no individual keys are deleted or evicted by allkeys-*"
    );
    let deployment_condition = match deployment {
        Deployment::Server(_) => {
            "and there is one Redis at this address: a cut-off primary beside a promoted replica \
             would elect a second leader (redis+sentinel:// prevents that)"
        }
        Deployment::Cluster(_) => {
            "and every candidate names these nodes: then a failover is safe although Redis \
             replicates asynchronously"
        }
        // Replication is asynchronous, so a promoted replica may have missed a grant or a release.
        // The new primary elects no leader for one TTL, and grants from the old primary are
        // rejected once a majority of the sentinels reports the new primary. `WAIT` would add
        // nothing.
        Deployment::Sentinels { .. } => {
            "and every candidate connects through these sentinels: then a failover is safe \
             although Redis replicates asynchronously"
        }
    };
    Capabilities {
        store: String::from("redis"),
        shortest_ttl: MIN_TTL,
        ttl_step: Duration::from_millis(1),
        expired_by: String::from("the wall clock of the Redis server"),
        one_holder: Guarantee::If(format!("{common_conditions}, {deployment_condition}")),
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
        expiry_delay: EXPIRY_DELAY,
    }
}
