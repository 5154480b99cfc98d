//! The guarantees that a server provides, given its configuration.

use core::time::Duration;

use tenure_core::backend::{Capabilities, Guarantee};

use crate::connection::{NotifySupport, ServerInfo};

/// A shorter lease would be lost on the first slow fsync.
const MIN_TTL: Duration = Duration::from_millis(100);

pub(crate) fn capabilities(server: &ServerInfo, notify_support: NotifySupport) -> Capabilities {
    let unsafe_setting = match (server.fsync, server.full_page_writes) {
        (true, true) => None,
        (false, _) => Some("fsync is off"),
        (true, false) => Some("full_page_writes is off"),
    };
    // A failover to an asynchronous standby may lose a grant. The grace period that follows covers
    // other candidates' leases only up to `MAX_SHARED_GRACE`, which is 15 s.
    let lease_condition = if server.has_synchronous_standbys {
        ""
    } else {
        "all candidates of an election with a ttl above 15 s use the same ttl, "
    };
    let one_holder = match unsafe_setting {
        Some(setting) => Guarantee::No(format!(
            "{setting} on the server: a crash of its host can forget leases that were granted"
        )),
        None => Guarantee::If(format!(
            "the server's clock is not set forward while a lease is held (a candidate that was \
             waiting already is safe even then), no rows are deleted, {lease_condition}and after a \
             failover the old primary never serves clients again without being rewound",
        )),
    };
    let standby_caveat = if server.has_synchronous_standbys {
        ""
    } else {
        " (standbys are asynchronous, and may have missed grants)"
    };
    Capabilities {
        store: String::from("postgres"),
        shortest_ttl: MIN_TTL,
        ttl_step: Duration::from_millis(1),
        expired_by: String::from("the wall clock of the database server (clock_timestamp)"),
        one_holder,
        monotonic_token: Guarantee::If(format!(
            "after a failover{standby_caveat} or a restore the new server's clock is behind the old \
             one's by less than the election's ttl"
        )),
        pushed: match notify_support {
            NotifySupport::Working => Guarantee::Yes,
            NotifySupport::NotDelivered => Guarantee::No(String::from(
                "NOTIFY is not delivered, as happens behind a transaction pooler; \
                 changes are found by polling. Connect directly to the server for faster handovers",
            )),
            NotifySupport::Unknown => Guarantee::If(String::from(
                "a second connection is available to test for a transaction pooler; there was \
                 none, so changes are found by polling",
            )),
            NotifySupport::Deferred => {
                Guarantee::No(String::from("it listens only once it has to wait"))
            }
            NotifySupport::Disabled => Guarantee::No(String::from("the URL says listen=no")),
        },
        queue: false,
        transfer: true,
        pads_leases: false,
        expiry_delay: Duration::ZERO,
    }
}
