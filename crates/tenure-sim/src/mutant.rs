//! Known bugs, planted in the simulator's own shells: by altering what goes into the real
//! machines, what comes out of them, or the time they are told. Nothing of this can be switched
//! on in a shipped binary, because it is not there. Each must be caught; one that is not is a
//! hole in the net.

use serde::{Deserialize, Serialize};
use tenure_core::ledger::{
    Command, Ledger, SessionEnd,
    records::{Bound, Operation},
};
use tenure_core::{NodeId, SessionId, WallTime};
use tenure_replica::{
    Answer, Ask, PeerBody, PeerFrame, Persist, RaftMessage, Restored, Wish, decode, encode,
};

use crate::world::Node;

/// Declares planted bugs, each with its name on the command line and the invariants that may catch
/// it.
macro_rules! mutants {
    (
        $(#[$about:meta])* $kind:ident:
        $($(#[$doc:meta])* $mutant:ident = $name:literal by $($invariant:literal)|+,)*
    ) => {
        $(#[$about])*
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum $kind { $($(#[$doc])* $mutant,)* }

        impl $kind {
            /// All of them.
            pub const ALL: &'static [Self] = &[$(Self::$mutant,)*];

            /// The mutant's name on the command line.
            #[must_use]
            pub fn as_str(self) -> &'static str {
                match self { $(Self::$mutant => $name,)* }
            }

            /// The invariants that may notice it first.
            #[must_use]
            pub fn caught_by(self) -> &'static [&'static str] {
                match self { $(Self::$mutant => &[$($invariant),+],)* }
            }

            /// The one of that name.
            #[must_use]
            pub fn named(name: &str) -> Option<Self> {
                Self::ALL.iter().copied().find(|mutant| mutant.as_str() == name)
            }
        }
    };
}
pub(crate) use mutants;

mutants! {
    /// A bug planted around the quorum.
    Mutant:
    /// A node that believes to lead the quorum acknowledges a renewal without asking the quorum.
    RenewedWithoutRound = "renewed-without-round" by "lease_respected" | "one_holder",
    /// Each start of a node numbers its questions to the quorum leader from 1, so that an answer to
    /// the start before it counts.
    AnswersFormerStart = "answers-former-start" by "renewals_confirmed",
    /// The lease counts from the receipt of the acknowledgement.
    CountsFromReceipt = "counts-from-receipt" by "lease_respected" | "one_holder",
    /// Neither side allows for clocks that run at different rates.
    NoDrift = "no-drift" by "lease_respected" | "one_holder",
    /// The holder's clock stands still while its machine is suspended (`CLOCK_MONOTONIC`).
    ClockStandsStill = "clock-stands-still" by "lease_respected" | "one_holder",
    /// The quorum's clock runs one and a half times too fast.
    FastExpiry = "fast-expiry" by "lease_respected" | "one_holder",
    /// The quorum takes deadlines from the wall clock.
    WallClockDeadlines = "wall-clock-deadlines" by "lease_respected" | "one_holder" | "liveness",
    /// A deposed quorum leader proposes to expire every session.
    DeposedExpires = "deposed-expires" by "lease_respected" | "one_holder",
    /// The successor of an evicted leader does not wait for its lease.
    EvictionAtOnce = "eviction-at-once" by "lease_respected" | "one_holder",
    /// A renewal is acknowledged without the news that the tenure is revoked.
    NewsWithheld = "news-withheld" by "lease_respected" | "one_holder" | "liveness",
    /// A renewal is acknowledged without what its node kept back while it did not know.
    RenewedUntold = "renewed-untold" by "lease_respected" | "one_holder",
    /// A node forgets a contest with the first candidate that leaves it: what the others still have
    /// to hear, an eviction of their leader too, is forgotten before it was told.
    ForgottenUntold = "forgotten-untold" by "lease_respected" | "one_holder",
    /// Whoever campaigns counts as one that has heard how the election stands. The ledger answers a
    /// repeated campaign with its grant, and the eviction since is never told.
    CampaignUntold = "campaign-untold" by "lease_respected" | "one_holder",
    /// A relay acknowledges a renewal before its voter has.
    RelayRenewsAlone = "relay-renews-alone" by "lease_respected" | "one_holder",
    /// A relay does not pass on that a tenure is revoked.
    RelayWithholds = "relay-withholds" by "lease_respected" | "one_holder",
    /// Followers of an election are not told what a snapshot brought.
    InstallUntold = "install-untold" by "lease_respected" | "one_holder" | "liveness",
    /// The end of a connection is taken for proof of death.
    EndOfFileIsDeath = "end-of-file-is-death" by "lease_respected" | "one_holder",
    /// A process that starts again uses the incarnation of its former start.
    SameIncarnation = "same-incarnation" by
        "lease_respected" | "acknowledged" | "tokens_rise" | "one_holder" | "liveness" | "stability",
    /// A new session says that nothing runs under the old one, though its work runs.
    SupersedesWhileWorking = "supersedes-while-working" by "work_stopped",
    /// A leader resigns before its work has stopped.
    ResignsWhileWorking = "resigns-while-working" by "work_stopped",
    /// The resource accepts every write.
    GateOpen = "gate-open" by "fence",
    /// Tokens are numbered afresh by each start of a shell.
    TokensCountFromStart = "tokens-count-from-start" by "tokens_rise",
    /// The vote and the term are not on the disk when they are said to be.
    VoteNotWritten = "vote-not-written" by
        "election_safety" | "leader_completeness" | "state_machine_safety" | "log_matching" | "machine_runs",
    /// A write is said to be durable before it is.
    PersistedEarly = "persisted-early" by
        "leader_completeness" | "state_machine_safety" | "election_safety" | "log_matching" | "machine_runs",
    /// A candidate counts the votes of others while its own is not on the disk.
    VotesCountedEarly = "votes-counted-early" by "vote_written",
    /// A snapshot forgets the open sessions.
    SnapshotForgetsSessions = "snapshot-forgets-sessions" by "state_machine_safety",
    /// A node whose disk was lost comes back empty under its old id.
    LostDiskOldId = "lost-disk-old-id" by
        "leader_completeness" | "state_machine_safety" | "election_safety" | "log_matching" | "machine_runs",
    /// A wish is answered before it is committed.
    AnsweredBeforeCommit = "answered-before-commit" by "acknowledged" | "work_stopped" | "lease_respected",
    /// An unknown outcome is reported as a refusal.
    UnknownIsNo = "unknown-is-no" by "acknowledged" | "liveness",
    /// "This is current" is said without asking the quorum.
    ConfirmedFromMemory = "confirmed-from-memory" by "current_answers",
    /// A watch now and then shows an older state.
    WatchGoesBack = "watch-goes-back" by "views_forward",
    /// A node that was added while this one was away can send to it, but gets no answer.
    StrangersUnanswered = "strangers-unanswered" by "liveness" | "stability",
    /// A report of a death names the candidate, not the start of its process, so that a late report
    /// ends the tenure of the next start.
    DeathNamesCandidate = "death-names-candidate" by
        "lease_respected" | "one_holder" | "acknowledged",
    /// A node campaigns without asking first whether others would vote for it.
    PreVoteOff = "pre-vote-off" by "stability",
    /// A node that starts while the nodes are changed takes two changes into force at once.
    TwoChangesAtOnce = "two-changes-at-once" by
        "election_safety" | "leader_completeness" | "state_machine_safety" | "log_matching"
            | "machine_runs" | "liveness",
    /// The quorum is asked to shorten a lease while the longer one is still believed in.
    ShortenedAtQuorumFirst = "shortened-at-quorum-first" by "lease_respected" | "one_holder",
    /// A longer lease is counted with before the quorum has granted it.
    LengthenedAtHolderFirst = "lengthened-at-holder-first" by "lease_respected" | "one_holder",
    /// A port that goes on with a tenure promises a whole lease before it has renewed it.
    ResumesWithoutRenewal = "resumes-without-renewal" by "lease_respected" | "one_holder",
    /// A port gives a tenure up when its own promise has passed, though its client has a ticket.
    FormerPortResigns = "former-port-resigns" by "lease_respected" | "one_holder" | "work_stopped",
    /// A voter that starts again says that it has heard no quorum leader for longer than any lease.
    ForgetsWhomItHeard = "forgets-whom-it-heard" by "lease_respected" | "one_holder",
    /// A request whose answer was lost is not sent again.
    NeverRepeats = "never-repeats" by "liveness",
    /// A record is written without the session that it is to end with.
    RecordOutlivesSession = "record-outlives-session" by "records_kept",
    /// A follower of records is not told the last of the changes that come together.
    WatchSkipsChange = "watch-skips-change" by "records_kept",
    /// A quorum leader acknowledges records that only it has: the next one may know nothing of
    /// them.
    RecordsNotShared = "records-not-shared" by "acknowledged",
    /// Only a late renewal makes a client try another node, and no retried request does.
    OnlyRenewalsAreLate = "only-renewals-are-late" by "liveness",
    /// A client backs off from a node without a quorum as it does from one that is overloaded.
    OutageTakenForOverload = "outage-taken-for-overload" by "liveness",
    /// Nodes do not compare what they have applied.
    ChecksumsIgnored = "checksums-ignored" by "state_machine_safety",
    /// Clients do not compare founding ids.
    FoundingIgnored = "founding-ignored" by "tokens_rise" | "one_holder",
}

impl Mutant {
    /// Whether a shell with this bug says at once that this was written. `idle`: nothing else is.
    pub(crate) fn says_written(self, node: NodeId, unit: &Persist, idle: bool) -> bool {
        match self {
            Self::PersistedEarly => true,
            Self::VotesCountedEarly => {
                let votes = unit.hard_state.is_some_and(|state| state.vote == Some(node));
                idle && votes && unit.entries.is_empty() && unit.snapshot.is_none()
            }
            _ => false,
        }
    }

    /// What a shell with this bug writes instead.
    pub(crate) fn alter_unit(self, unit: &mut Persist) {
        match self {
            Self::VoteNotWritten => {
                if let Some(hard_state) = &mut unit.hard_state {
                    hard_state.vote = None;
                    hard_state.term = hard_state.term.saturating_sub(1).max(1);
                }
            }
            Self::SnapshotForgetsSessions => {
                if let Some(snapshot) = &mut unit.snapshot
                    && let Ok(mut ledger) = decode::<Ledger>(&snapshot.data)
                {
                    let open: Vec<SessionId> = ledger.sessions().map(|(id, _)| id).collect();
                    for session in open {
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

/// The frames of a node that counts its questions from 1.
pub(crate) fn count_from_one(node: &mut Node, frame: &mut PeerFrame) {
    if let PeerBody::Confirm { number, .. } = &mut frame.body
        && frame.from == node.id
    {
        let first = *node.first_question.get_or_insert(*number);
        *number = number.wrapping_sub(first).wrapping_add(1);
    }
}

/// What a node that counts its questions from 1 makes of the answers.
pub(crate) fn count_as_asked(node: &mut Node, frame: &mut PeerFrame) {
    if is_first_answer(node.id, frame) {
        node.first_answer = Some(frame.clone());
    }
    if let PeerBody::Confirmed { number, .. } = &mut frame.body
        && frame.to == node.id
        && let Some(first) = node.first_question
    {
        *number = number.wrapping_add(first).wrapping_sub(1);
    }
}

fn is_first_answer(id: NodeId, frame: &PeerFrame) -> bool {
    frame.to == id && matches!(frame.body, PeerBody::Confirmed { number: 1, .. })
}

/// The answer to the first question of its former process comes once more, by a way round, when it
/// has asked its first one.
pub(crate) fn late_answer(node: &mut Node, asked: &PeerFrame) -> Option<PeerFrame> {
    let is_first = matches!(asked.body, PeerBody::Confirm { number: 1, .. });
    let mut late = node.first_answer.take_if(|_| is_first && asked.from == node.id)?;
    count_as_asked(node, &mut late);
    Some(late)
}

/// As much of a message between Raft peers as a bug needs; on the wire it is one of them.
#[derive(Serialize, Deserialize)]
struct Ballot {
    kind: String,
    from: NodeId,
    to: NodeId,
    term: u64,
}

/// The consent to a pre-vote that is asked for in this frame, as if everybody had given it.
pub(crate) fn granted_pre_vote(frame: &PeerFrame) -> Option<PeerFrame> {
    let PeerBody::Raft(message) = &frame.body else { return None };
    let asked: Ballot = decode(&encode(message)).ok()?;
    if asked.kind != "pre_vote" {
        return None;
    }
    let kind = String::from("pre_vote_response");
    let granted = Ballot { kind, from: asked.to, to: asked.from, term: asked.term };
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

/// Forgets the sessions with which a client's records are to end.
pub(crate) fn forget_session(ask: &mut Ask) {
    let Ask::Wish(_, Wish::Command(Command::Transact(transaction))) = ask else { return };
    for operation in &mut transaction.then {
        if let Operation::Put(put) = operation {
            put.session = Bound::Nothing;
        }
    }
}

/// The answer of a quorum leader that does not wait for others.
pub(crate) fn answered_alone(node: &Node, ask: &Ask) -> Option<Answer> {
    let Ask::Wish(request, Wish::Command(command)) = ask else { return None };
    let replica = node.replica.as_ref().filter(|_| node.leads)?;
    if !matches!(command, Command::Transact(_)) {
        return None;
    }
    let mut ledger = replica.ledger().clone();
    let applied = ledger.apply(Some(*request), WallTime::default(), command.clone());
    Some(Answer::Outcome(applied.outcome))
}

/// Takes two of the other voters out of the membership that a disk gave back.
pub(crate) fn change_two_at_once(me: NodeId, disk: &mut Restored) {
    let Some(snapshot) = &mut disk.snapshot else { return };
    let voters = &mut snapshot.membership.voters;
    if voters.len() >= 3 && voters.contains(&me) {
        let mut left = 2;
        voters.retain(|voter| {
            *voter == me || left == 0 || {
                left -= 1;
                false
            }
        });
    }
}
