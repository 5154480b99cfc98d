//! Mutants of the driver around the store adapter, and of the stores themselves.

use super::Store;
use crate::mutant::mutants;

mutants! {
    /// A bug injected in a modelled store or in the driver that talks to it.
    StoreMutant:
    /// The lease counts from the receipt of the acknowledgement.
    CountsFromReceipt = "counts-from-receipt" by "one_holder" | "lease_respected",
    /// Any acknowledgement is attributed to the latest renewal.
    AckAttributedToLatest = "answer-for-another" by "one_holder" | "lease_respected",
    /// A renewal without a response is treated as successful.
    TimeoutCountsAsRenewal = "silence-is-renewal" by "one_holder" | "lease_respected",
    /// A renewal also counts for a tenure that was granted while it was in flight.
    RenewsOmittedTenures = "renews-omitted-tenures" by "one_holder" | "lease_respected",
    /// The holder does not allow for clocks that run at different rates.
    NoDrift = "no-drift" by "one_holder" | "lease_respected",
    /// The holder allows only for its own clock's drift, although the store adds no margin.
    DriftOfOneSide = "drift-of-one-side" by "one_holder" | "lease_respected",
    /// The store expires leases after half their TTL.
    ExpiresEarly = "expires-early" by "one_holder" | "lease_respected",
    /// A renewal is acknowledged although another process now holds the election.
    RenewsAnything = "renews-anything" by "one_holder" | "lease_respected" | "liveness",
    /// A release ends the current tenure, whichever process holds it.
    ReleasesAnything = "releases-anything" by
        "one_holder" | "lease_respected" | "work_stopped",
    /// Token numbering restarts after a failover.
    TokensRestart = "tokens-restart" by "tokens_rise" | "fence",
    /// A failover immediately frees all held elections.
    FailoverFreesAll = "failover-frees-all" by "one_holder" | "lease_respected",
    /// The store is never polled; only change notifications (hints) trigger reads.
    WaitsForHints = "waits-for-hints" by "liveness",
    /// A write has no version precondition.
    WritesBlindly = "writes-blindly" by "one_holder" | "lease_respected" | "tokens_rise" | "work_stopped",
    /// A renewal writes the same timestamp as the previous one, as if the clock had been set back.
    SameStamp = "same-stamp" by "one_holder" | "lease_respected",
    /// The expiry tracker counts from when it sent the request instead of when it got the response.
    TracksExpiryFromSend = "judges-from-asking" by "one_holder" | "lease_respected",
    /// A renewal is satisfied by a write that was sent before the renewal was requested.
    RenewalReusesOlderWrite = "rides-on-older-write" by "one_holder" | "lease_respected",
    /// An expiry tracker that finds no lease forgets that there was one.
    ForgetsDeleted = "forgets-deleted" by "one_holder" | "lease_respected",
    /// Version numbering restarts when a lease is recreated.
    VersionsRestart = "versions-restart" by "tokens_rise" | "fence",
    /// An eviction ends the lease at once.
    EvictionShortensLease = "eviction-shortens-lease" by "one_holder" | "lease_respected",
    /// An evicted tenure is no longer renewed, but its leader is not told.
    EvictionWithheld = "eviction-withheld" by "one_holder" | "lease_respected",
    /// An operator's late request applies to whichever tenure is current.
    RequestIgnoresToken = "request-ignores-token" by "named_tenure",
    /// A standby's poll also stands in for the renewals that were skipped while it was in flight.
    GrantCountsFromResponse = "grant-counts-from-response" by "one_holder" | "lease_respected",
    /// The store grants a free lock to whichever waiter asks first.
    QueueIgnored = "queue-ignored" by "lock_order",
    /// A waiter that renews its place moves to the end of the queue.
    RenewalLosesPlace = "renewal-loses-place" by "lock_order",
    /// The place of a dead waiter counts for twice its lifetime.
    PlaceOutlastsWaiter = "place-outlasts-waiter" by "lock_stall",
    /// A waiter keeps its place when it gets the lock or gives up.
    PlaceNotWithdrawn = "place-not-withdrawn" by "lock_order" | "lock_stall",
    /// Every announcement is sent, however many wait behind a slow one.
    AnnouncementsPileUp = "announcements-pile-up" by "lock_order" | "lock_stall",
    /// A waiter learns of a release only by polling, although the store notifies it.
    WaiterIgnoresHints = "waiter-ignores-hints" by "lock_stall",
    /// The resource accepts every write.
    FenceDisabled = "gate-open" by "fence",
}

impl StoreMutant {
    /// The store whose weakness exposes this mutant.
    #[must_use]
    pub fn store(self) -> Store {
        match self {
            Self::CountsFromReceipt | Self::AckAttributedToLatest | Self::RenewsOmittedTenures => {
                Store::LateResponses
            }
            Self::TimeoutCountsAsRenewal | Self::ReleasesAnything => Store::LostResponses,
            Self::NoDrift | Self::DriftOfOneSide | Self::ExpiresEarly | Self::FailoverFreesAll => {
                Store::DriftingClock
            }
            Self::RenewsAnything | Self::TokensRestart | Self::FenceDisabled => Store::RollsBack,
            Self::EvictionShortensLease
            | Self::EvictionWithheld
            | Self::RequestIgnoresToken
            | Self::GrantCountsFromResponse => Store::Controls,
            Self::QueueIgnored
            | Self::RenewalLosesPlace
            | Self::PlaceOutlastsWaiter
            | Self::PlaceNotWithdrawn
            | Self::AnnouncementsPileUp
            | Self::WaiterIgnoresHints => Store::Locks,
            Self::WaitsForHints => Store::WatchGaps,
            Self::WritesBlindly
            | Self::SameStamp
            | Self::TracksExpiryFromSend
            | Self::RenewalReusesOlderWrite
            | Self::ForgetsDeleted
            | Self::VersionsRestart => Store::CompareAndSwap,
        }
    }
}
