//! Mutants: known bugs injected in the simulator's own driver code, by altering the inputs, outputs
//! or clock of the real state machines. None of this code is in a shipped binary. Every mutant must
//! be caught; a survivor shows a gap in the invariants.

use serde::{Deserialize, Serialize};
use tenure_core::ledger::{
    Command, Ledger, SessionEnd,
    records::{Operation, SessionBinding},
};
use tenure_core::{NodeId, SessionId, WallTime};
use tenure_replica::{
    PeerBody, PeerFrame, Persist, RaftMessage, ReplicaRequest, ReplicaResponse, Restored,
    WriteRequest, decode, encode,
};

use crate::world::Node;

/// Declares mutants, each with its command-line name and the invariants that may catch it.
macro_rules! mutants {
    (
        $(#[$about:meta])* $kind:ident:
        $($(#[$doc:meta])* $mutant:ident = $name:literal by $($invariant:literal)|+,)*
    ) => {
        $(#[$about])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum $kind { $($(#[$doc])* $mutant,)* }

        impl $kind {
            /// All mutants.
            pub const ALL: &'static [Self] = &[$(Self::$mutant,)*];

            /// The mutant's name on the command line.
            #[must_use]
            pub fn as_str(self) -> &'static str {
                match self { $(Self::$mutant => $name,)* }
            }

            /// The invariants that may catch this mutant first.
            #[must_use]
            pub fn caught_by(self) -> &'static [&'static str] {
                match self { $(Self::$mutant => &[$($invariant),+],)* }
            }

            /// Looks up a mutant by its command-line name.
            #[must_use]
            pub fn named(name: &str) -> Option<Self> {
                Self::ALL.iter().copied().find(|mutant| mutant.as_str() == name)
            }
        }
    };
}
pub(crate) use mutants;

mutants! {
    /// A bug injected around the quorum.
    Mutant:
    /// A node that considers itself quorum leader acknowledges a renewal without a quorum round.
    RenewedWithoutRound = "renewed-without-round" by "lease_respected" | "one_holder",
    /// A node numbers its requests to the quorum leader from 1 after each restart, so it accepts a
    /// response meant for its previous process.
    AcceptsStaleResponse = "answers-former-start" by "renewals_confirmed",
    /// The lease counts from the receipt of the acknowledgement.
    CountsFromReceipt = "counts-from-receipt" by "lease_respected" | "one_holder",
    /// Neither side allows for clocks that run at different rates.
    NoDrift = "no-drift" by "lease_respected" | "one_holder",
    /// The holder's clock stops while its host is suspended (`CLOCK_MONOTONIC`).
    ClockStandsStill = "clock-stands-still" by "lease_respected" | "one_holder",
    /// The quorum's clock runs one and a half times too fast.
    FastExpiry = "fast-expiry" by "lease_respected" | "one_holder",
    /// The quorum takes deadlines from the wall clock.
    WallClockDeadlines = "wall-clock-deadlines" by "lease_respected" | "one_holder" | "liveness",
    /// A deposed quorum leader proposes to expire every session.
    DeposedExpires = "deposed-expires" by "lease_respected" | "one_holder",
    /// The successor of an evicted leader does not wait for its lease.
    EvictionAtOnce = "eviction-at-once" by "lease_respected" | "one_holder",
    /// A renewal is acknowledged without notifying the holder that its tenure is revoked.
    RevocationWithheld = "revocation-withheld" by "lease_respected" | "one_holder" | "liveness",
    /// A renewal is acknowledged without the updates that the node held back while its view was
    /// unknown.
    RenewsWithoutNotifying = "renewed-untold" by "lease_respected" | "one_holder",
    /// A node drops an election's pending notifications when the first candidate leaves, so the
    /// other candidates miss them, including an eviction.
    DropsPendingNotifications = "forgotten-untold" by "lease_respected" | "one_holder",
    /// A campaign clears the client's pending notification. The ledger responds to a retried
    /// campaign with the original grant, so a later eviction is never delivered.
    CampaignClearsNotification = "campaign-untold" by "lease_respected" | "one_holder",
    /// A relay acknowledges a renewal before its voter has.
    RelayRenewsAlone = "relay-renews-alone" by "lease_respected" | "one_holder",
    /// A relay does not forward a revocation.
    RelayWithholds = "relay-withholds" by "lease_respected" | "one_holder",
    /// Subscribers are not notified of changes that arrive in a snapshot.
    SnapshotNotNotified = "install-untold" by "lease_respected" | "one_holder" | "liveness",
    /// A closed connection is treated as proof of death.
    EndOfFileIsDeath = "end-of-file-is-death" by "lease_respected" | "one_holder",
    /// A restarted process reuses its previous incarnation.
    SameIncarnation = "same-incarnation" by
        "lease_respected" | "acknowledged" | "tokens_rise" | "one_holder" | "liveness" | "stability",
    /// A new session supersedes the old one while the old one's work is still running.
    SupersedesWhileWorking = "supersedes-while-working" by "work_stopped",
    /// A leader resigns before its work has stopped.
    ResignsWhileWorking = "resigns-while-working" by "work_stopped",
    /// The resource accepts every write.
    FenceDisabled = "gate-open" by "fence",
    /// Token numbering restarts with each process.
    TokensCountFromStart = "tokens-count-from-start" by "tokens_rise",
    /// The vote and term are reported as persisted but not written.
    VoteNotWritten = "vote-not-written" by
        "election_safety" | "leader_completeness" | "state_machine_safety" | "log_matching" | "machine_runs",
    /// A write is reported as durable too early.
    PersistedEarly = "persisted-early" by
        "leader_completeness" | "state_machine_safety" | "election_safety" | "log_matching" | "machine_runs",
    /// A candidate counts the votes of others while its own is not on the disk.
    VotesCountedEarly = "votes-counted-early" by "vote_written",
    /// A snapshot forgets the open sessions.
    SnapshotForgetsSessions = "snapshot-forgets-sessions" by "state_machine_safety",
    /// A node whose disk was lost comes back empty under its old id.
    LostDiskOldId = "lost-disk-old-id" by
        "leader_completeness" | "state_machine_safety" | "election_safety" | "log_matching" | "machine_runs",
    /// A write request is acknowledged before it is committed.
    AckBeforeCommit = "answered-before-commit" by "acknowledged" | "work_stopped" | "lease_respected",
    /// An unknown outcome is reported as a refusal.
    UnknownReportedAsRefused = "unknown-is-no" by "acknowledged" | "liveness",
    /// A view is confirmed as current without a quorum round.
    ConfirmedFromMemory = "confirmed-from-memory" by "current_answers",
    /// A watch occasionally shows an older state.
    WatchGoesBack = "watch-goes-back" by "views_forward",
    /// A node does not respond to a peer that was added while it was down.
    IgnoresUnknownPeers = "strangers-unanswered" by "liveness" | "stability",
    /// A death report identifies the candidate instead of the incarnation, so a late report ends
    /// the tenure of the restarted process.
    DeathNamesCandidate = "death-names-candidate" by
        "lease_respected" | "one_holder" | "acknowledged",
    /// A node campaigns without a pre-vote.
    PreVoteOff = "pre-vote-off" by "stability",
    /// A node that starts during a membership change applies two changes at once.
    TwoChangesAtOnce = "two-changes-at-once" by
        "election_safety" | "leader_completeness" | "state_machine_safety" | "log_matching"
            | "machine_runs" | "liveness",
    /// The quorum shortens a lease while the longer one is still valid locally.
    ShortenedAtQuorumFirst = "shortened-at-quorum-first" by "lease_respected" | "one_holder",
    /// The holder relies on a longer lease before the quorum has granted it.
    LengthenedAtHolderFirst = "lengthened-at-holder-first" by "lease_respected" | "one_holder",
    /// A port that resumes a tenure promises a full lease before renewing it.
    ResumesWithoutRenewal = "resumes-without-renewal" by "lease_respected" | "one_holder",
    /// A port resigns when its own deadline passes, although its client has a ticket to resume the
    /// tenure elsewhere.
    FormerPortResigns = "former-port-resigns" by "lease_respected" | "one_holder" | "work_stopped",
    /// A restarted voter claims to have had no contact with a quorum leader for longer than any
    /// lease.
    ForgetsLeaderContact = "forgets-leader-contact" by "lease_respected" | "one_holder",
    /// A request whose response was lost is not retried.
    NeverRetries = "never-repeats" by "liveness",
    /// A record is written without its session binding.
    RecordOutlivesSession = "record-outlives-session" by "records_kept",
    /// A record watcher misses the last change of each batch.
    WatchSkipsChange = "watch-skips-change" by "records_kept",
    /// A quorum leader acknowledges record writes before replicating them, so the next leader may
    /// lack them.
    RecordsNotReplicated = "records-not-shared" by "acknowledged",
    /// Only a late renewal makes a client try another node; a late retried request does not.
    OnlyRenewalsAreLate = "only-renewals-are-late" by "liveness",
    /// A client backs off from a node without a quorum as it does from one that is overloaded.
    OutageTakenForOverload = "outage-taken-for-overload" by "liveness",
    /// A quorum leader whose disk is slow does not hand over.
    SlowLeaderStays = "slow-leader-stays" by "progress",
    /// A node whose disk hangs forwards renewals, although it cannot announce a grant.
    StaleNodeRenews = "stale-node-renews" by "progress",
    /// A client never leaves the node in its own process.
    StaysAtEmbeddedNode = "stays-at-embedded-node" by "progress",
    /// Nodes do not compare what they have applied.
    ChecksumsIgnored = "checksums-ignored" by "state_machine_safety",
    /// Clients do not compare founding ids.
    FoundingIgnored = "founding-ignored" by "tokens_rise" | "one_holder",
    /// A wiped node joins the cluster of the first peer that responds.
    JoinsFirstPeer = "joins-first-peer" by "machine_runs",
    /// Contenders do not notice that the quorum has forgotten a change of leader.
    RollbackIgnored = "rollback-ignored" by "liveness",
}

impl Mutant {
    /// Whether this mutant reports the batch as persisted immediately. `is_disk_idle`: no other write is in
    /// flight.
    pub(crate) fn acks_write_early(
        self,
        node: NodeId,
        batch: &Persist,
        is_disk_idle: bool,
    ) -> bool {
        match self {
            Self::PersistedEarly => true,
            Self::VotesCountedEarly => {
                let is_self_vote = batch.hard_state.is_some_and(|state| state.vote == Some(node));
                is_disk_idle && is_self_vote && batch.entries.is_empty() && batch.snapshot.is_none()
            }
            _ => false,
        }
    }

    /// Corrupts a batch before it is written.
    pub(crate) fn alter_batch(self, batch: &mut Persist) {
        match self {
            Self::VoteNotWritten => {
                if let Some(hard_state) = &mut batch.hard_state {
                    hard_state.vote = None;
                    hard_state.term = hard_state.term.saturating_sub(1).max(1);
                }
            }
            Self::SnapshotForgetsSessions => {
                if let Some(snapshot) = &mut batch.snapshot
                    && let Ok(mut ledger) = decode::<Ledger>(&snapshot.data)
                {
                    let open_sessions: Vec<SessionId> =
                        ledger.sessions().map(|(id, _)| id).collect();
                    for session in open_sessions {
                        let reason = SessionEnd::Closed;
                        let command = Command::CloseSession { session, reason };
                        ledger.apply(None, WallTime::default(), command);
                    }
                    snapshot.data = encode(&ledger).into();
                }
            }
            _ => {}
        }
    }
}

/// Rewrites a node's outgoing request numbers to start at 1.
pub(crate) fn renumber_outgoing(node: &mut Node, frame: &mut PeerFrame) {
    if let PeerBody::Confirm { number, .. } = &mut frame.body
        && frame.from == node.id
    {
        let first_number = *node.first_request.get_or_insert(*number);
        *number = number.wrapping_sub(first_number).wrapping_add(1);
    }
}

/// Maps the numbers in responses back, reversing `renumber_outgoing`.
pub(crate) fn renumber_incoming(node: &mut Node, frame: &mut PeerFrame) {
    if is_first_response(node.id, frame) {
        node.first_response = Some(frame.clone());
    }
    if let PeerBody::Confirmed { number, .. } = &mut frame.body
        && frame.to == node.id
        && let Some(first_number) = node.first_request
    {
        *number = number.wrapping_add(first_number).wrapping_sub(1);
    }
}

fn is_first_response(id: NodeId, frame: &PeerFrame) -> bool {
    frame.to == id && matches!(frame.body, PeerBody::Confirmed { number: 1, .. })
}

/// When a node sends its first request, replays the response to its previous process's first
/// request.
pub(crate) fn stale_response(node: &mut Node, request: &PeerFrame) -> Option<PeerFrame> {
    let is_first = matches!(request.body, PeerBody::Confirm { number: 1, .. });
    let mut stale = node.first_response.take_if(|_| is_first && request.from == node.id)?;
    renumber_incoming(node, &mut stale);
    Some(stale)
}

/// The fields of a Raft message that a mutant needs, with the same encoding.
#[derive(Serialize, Deserialize)]
struct VoteMessage {
    kind: String,
    from: NodeId,
    to: NodeId,
    term: u64,
}

/// If this frame is a pre-vote request, forges the response that grants it.
pub(crate) fn granted_pre_vote(frame: &PeerFrame) -> Option<PeerFrame> {
    let PeerBody::Raft(message) = &frame.body else { return None };
    let request: VoteMessage = decode(&encode(message)).ok()?;
    if request.kind != "pre_vote" {
        return None;
    }
    let kind = String::from("pre_vote_response");
    let granted = VoteMessage { kind, from: request.to, to: request.from, term: request.term };
    let granted: RaftMessage = decode(&encode(&granted)).ok()?;
    Some(PeerFrame {
        from: frame.to,
        to: frame.from,
        relayed: false,
        contact_ms: None,
        committed: None,
        founder: None,
        checkpoint: None,
        body: PeerBody::Raft(Box::new(granted)),
    })
}

/// Removes the session binding from a transaction's puts.
pub(crate) fn strip_session(replica_request: &mut ReplicaRequest) {
    let ReplicaRequest::Write(_, WriteRequest::Command(Command::Transact(transaction))) =
        replica_request
    else {
        return;
    };
    for operation in &mut transaction.then {
        if let Operation::Put(put) = operation {
            put.session = SessionBinding::Nothing;
        }
    }
}

/// The response of a quorum leader that does not wait for replication.
pub(crate) fn respond_without_quorum(
    node: &Node,
    replica_request: &ReplicaRequest,
) -> Option<ReplicaResponse> {
    let ReplicaRequest::Write(request, WriteRequest::Command(command)) = replica_request else {
        return None;
    };
    let replica = node.replica.as_ref().filter(|_| node.is_leader)?;
    if !matches!(command, Command::Transact(_)) {
        return None;
    }
    let mut ledger = replica.ledger().clone();
    let applied = ledger.apply(Some(*request), WallTime::default(), command.clone());
    Some(ReplicaResponse::Outcome(applied.outcome))
}

/// Removes two other voters from the membership restored from disk.
pub(crate) fn remove_two_voters(own_id: NodeId, disk: &mut Restored) {
    let Some(snapshot) = &mut disk.snapshot else { return };
    let voters = &mut snapshot.membership.voters;
    if voters.len() >= 3 && voters.contains(&own_id) {
        let mut to_remove = 2;
        voters.retain(|voter| {
            *voter == own_id || to_remove == 0 || {
                to_remove -= 1;
                false
            }
        });
    }
}

/// Whether this frame completes a transfer of quorum leadership.
pub(crate) fn is_timeout_now(frame: &PeerFrame) -> bool {
    let PeerBody::Raft(message) = &frame.body else { return false };
    decode::<VoteMessage>(&encode(message)).is_ok_and(|message| message.kind == "timeout_now")
}
