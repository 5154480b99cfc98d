//! The client state machine: whether this process leads, and until when.
//!
//! A [`Contender`] is one process with one session and any number of contests, one per election.
//! Everything that can end leadership (lease expiry, session loss, eviction, handover, resignation)
//! is an input to this one state machine, so no cached flag can disagree with it.
//!
//! There are four kinds of methods: application requests ([`Contender::campaign`],
//! [`Contender::resign`], ...), store events ([`Contender::on_response`],
//! [`Contender::on_renewed`], [`Contender::on_update`], ...), [`Contender::tick`] for timers, and
//! [`Contender::poll`], which must be drained after each of the others. The time passed in must
//! never decrease.
//!
//! Each contest is in one [`Phase`]:
//!
//! ```text
//!           ┌───────────┐
//! ┌────────>│ Observing │
//! │         └───────────┘
//! │  campaign() │   ^ the store refuses
//! │             v   │
//! │         ┌───────────┐    on_work_stopped(), except after an eviction
//! │ ┌───────│  Waiting  │<───────────────────────────────────────────┐
//! │ │  ┌───>└───────────┘                                            │
//! │ │  │          │ granted, before the deadline                     │
//! │ │  │          v                                                  │
//! │ │  │    ┌───────────┐  the deadline passes, the store ends   ┌───────┐
//! │ │  │    │  Leading  │───────────────────────────────────────>│ Lost  │
//! │ │  │    └───────────┘  the session or tenure, or it evicts   └───────┘
//! │ │ (2)         │ resign(), or on_work_stopped()                   │ resign(), or
//! │ │  │          v after a request to hand over                     │ on_work_stopped()
//! │ │  └────┌───────────┐                                            │ after an eviction
//! │ └─(1)──>│ Stopping  │<───────────────────────────────────────────┘
//! └───(3)───└───────────┘
//!
//! (1) resign(), or a stale grant is given back
//! (2) the store confirms a handover, an eviction or a returned grant: it campaigns again
//! (3) the store confirms a resignation without a successor
//!
//! deadline = send time of the latest acknowledged renewal + ttl * (1 - drift)
//! ```
//!
//! A contest that resumes a [`Ticket`] starts in `Lost`, and leads once the store confirms its tenure.
//!
//! **Invariant:** a contest is `Leading` only while a grant to the current session is known *and*
//! the session's deadline has not passed. The deadline counts from when the acknowledged renewal
//! was sent ([`crate::timing`]).

mod contest;
mod io;
mod phase;
mod rollback;
mod session;
mod ticket;
mod ttl_change;

use alloc::{collections::BTreeMap, collections::VecDeque, vec::Vec};
use core::time::Duration;

use contest::{Contest, EndKind, Transition};
pub use io::{Action, HolderStatus, Notice};
pub use phase::{Loss, Phase};
use session::{GracePeriod, RenewalId, SessionState};
pub use ticket::Ticket;
use ttl_change::TtlChange;

use crate::{
    CandidateId, ElectionName, Incarnation, Moment, RequestId, SessionId, Token, Value,
    ledger::{Command, Outcome, Precedence, Refusal, SessionEnd},
    timing::{Drift, RenewalMode, Ttl, adaptive::TtlRange},
};

/// The election state of one process.
#[derive(Debug, Clone)]
pub struct Contender {
    process: Incarnation,
    session_state: SessionState,
    contests: BTreeMap<ElectionName, Contest>,
    /// The current session's last ended token in each election that it has left.
    ended_tokens: BTreeMap<ElectionName, Token>,
    /// Requests without a response, by number.
    pending: BTreeMap<u64, PendingRequest>,
    next_request: u64,
    keep_expired_session: bool,
    is_closing: bool,
    /// Set if the store may have forgotten a change of leader. The next renewal then checks all contests: see
    /// `rollback.rs`.
    suspects_rollback: bool,
    actions: VecDeque<Action>,
}

#[derive(Debug, Clone)]
struct PendingRequest {
    session: SessionId,
    purpose: RequestPurpose,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum RequestPurpose {
    Open,
    Contest(ElectionName),
    ChangeTtl,
    Close,
}

/// Maximum number of left elections whose last token is kept. Updates for elections left earlier no
/// longer arrive.
const MAX_ENDED_TOKENS: usize = 1024;

impl Contender {
    /// Creates a contender, which opens a session with its first campaign. The ttl is either fixed,
    /// or adapts to renewal latency within a range.
    #[must_use]
    pub fn new(process: Incarnation, ttl: impl Into<TtlRange>, drift: Drift) -> Self {
        Self {
            process,
            session_state: SessionState::new(ttl.into(), drift),
            contests: BTreeMap::new(),
            ended_tokens: BTreeMap::new(),
            pending: BTreeMap::new(),
            next_request: 1,
            keep_expired_session: false,
            is_closing: false,
            suspects_rollback: false,
            actions: VecDeque::new(),
        }
    }

    /// Keeps the session and its queue positions after local lease expiry, until the store reports
    /// that the session has ended. Applies only while the process leads nothing, so that expiry
    /// costs nothing. Requires a store that responds to every renewal.
    #[must_use]
    pub fn keep_session_while_waiting(self) -> Self {
        Self { keep_expired_session: true, ..self }
    }

    /// Schedules renewals for a store that processes them in this mode.
    #[must_use]
    pub fn with_renewal_mode(mut self, mode: RenewalMode) -> Self {
        self.session_state.schedule.mode = mode;
        self
    }

    /// Schedules renewals according to [`Ttl::for_intervals`].
    #[must_use]
    pub fn with_controls(mut self, has_controls: bool) -> Self {
        self.session_state.schedule.has_controls = has_controls;
        self
    }

    /// Returns the next action. Call it until it returns `None`.
    pub fn poll(&mut self) -> Option<Action> {
        self.actions.pop_front()
    }

    /// When [`Contender::tick`] must be called at the latest.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Moment> {
        self.session_state.next_deadline()
    }

    /// The current session, and until when its lease is valid locally.
    #[must_use]
    pub fn validity(&self) -> Option<(SessionId, Moment)> {
        self.session_state.validity()
    }

    /// The ttl currently used to compute deadlines.
    #[must_use]
    pub fn ttl(&self) -> Ttl {
        self.session_state.ttl()
    }

    /// The phase of one contest.
    #[must_use]
    pub fn phase(&self, election: &ElectionName) -> Phase {
        let phase = self.contests.get(election).map_or(Phase::Observing, Contest::phase);
        debug_assert!(phase != Phase::Leading || self.validity().is_some(), "a leader has a lease");
        phase
    }

    /// Whether a request to leave this election is still unconfirmed.
    #[must_use]
    pub fn is_leaving(&self, election: &ElectionName) -> bool {
        self.contests.get(election).is_some_and(Contest::is_leaving)
    }

    // Application requests

    /// Starts a campaign. `precedence` is the candidate's eligibility, priority and rank. Does
    /// nothing if the contender is already in this election, or is still leaving it: wait for
    /// [`Notice::Left`] first.
    pub fn campaign(
        &mut self,
        election: ElectionName,
        candidate: CandidateId,
        value: Value,
        precedence: Precedence,
        now: Moment,
    ) {
        if self.is_closing || self.contests.contains_key(&election) {
            return;
        }
        let name = election.clone();
        let last_token = self.ended_tokens.remove(&name).unwrap_or_default();
        let contest = Contest::new(election, candidate, value, precedence, last_token);
        self.contests.insert(name.clone(), contest);
        self.join_or_open(&name, now);
    }

    /// Leaves an election. A leader's work must have stopped. With `successor`, transfers leadership to
    /// that candidate and stays in the queue; a candidate that does not lead just stays.
    pub fn resign(&mut self, election: &ElectionName, successor: Option<CandidateId>) {
        let Some(contest) = self.contests.get_mut(election) else { return };
        let transition = match successor {
            Some(successor) => contest.transfer(successor),
            None => {
                let transition = contest.resign();
                if self.session_state.is_expired_locally() {
                    let has_other_contests = self.contests.len() > 1;
                    let grace =
                        if has_other_contests { GracePeriod::OneTtl } else { GracePeriod::None };
                    self.session_state.limit_grace_period(grace);
                }
                transition
            }
        };
        self.apply_transition(election, transition);
    }

    /// Reports that the work has stopped after a loss, revocation or handover request.
    pub fn on_work_stopped(&mut self, election: &ElectionName, now: Moment) {
        let Some(contest) = self.contests.get_mut(election) else { return };
        match contest.work_stopped() {
            Transition::Rejoin => self.join_or_open(election, now),
            transition => self.apply_transition(election, transition),
        }
    }

    /// Leaves all elections and closes the session. All work must have stopped.
    pub fn close(&mut self) {
        self.is_closing = true;
        self.contests.clear();
        if let Some(session) = self.session_state.abandon() {
            self.close_session(session);
        }
    }

    /// Requests a different ttl or range. See [`Contender::ttl`] for the effective value, which
    /// follows once the store agrees.
    pub fn set_ttl(&mut self, ttl: impl Into<TtlRange>) {
        self.session_state.set_range(ttl.into());
    }

    /// Sets the time needed to stop the work before the lease expires. An adaptive ttl covers both
    /// this reserve and late renewals.
    pub fn set_reserve(&mut self, reserve: Duration) {
        self.session_state.set_reserve(reserve);
    }

    // Store events

    /// Handles the response to an [`Action::Ask`]. Responses for an older session are ignored.
    pub fn on_response(&mut self, request: RequestId, outcome: &Outcome, now: Moment) {
        if request.process != self.process {
            return;
        }
        let Some(pending) = self.pending.remove(&request.number) else { return };
        if !self.session_state.is_current(pending.session) {
            return;
        }
        if let Outcome::Refused(Refusal::NoSession { session }) = outcome {
            self.on_session_gone(*session, now);
            return;
        }
        match pending.purpose {
            RequestPurpose::Open => self.on_open_response(outcome, now),
            RequestPurpose::Contest(election) => {
                self.on_contest_response(&election, request.number, outcome, now);
            }
            RequestPurpose::ChangeTtl => {
                self.session_state.on_ttl_change_response(*outcome == Outcome::Done);
            }
            RequestPurpose::Close => {}
        }
    }

    /// Handles a renewal acknowledgement, which proves that the store's leader still led after
    /// receiving the renewal.
    ///
    /// Everything that the store knew about this session's elections when it *received* the renewal
    /// must already have been passed to [`Contender::on_update`]. An eviction only waits out
    /// renewals received before it, so an acknowledgement that overtook the eviction would keep the
    /// lease valid locally for longer than the eviction waits.
    pub fn on_renewed(&mut self, session: SessionId, renewal: u64, now: Moment) {
        if !self.session_state.is_current(session) {
            return;
        }
        if self.detect_rollback(now) {
            self.lose_session(Loss::SessionGone, now);
        } else if self.session_state.on_renewal_ack(RenewalId(renewal), now) {
            self.on_session_recovered(session);
        }
    }

    /// Takes the latency of the last renewal, from sending to [`Contender::on_renewed`]. `None` if it
    /// was already taken, or the acknowledgement came too late to count.
    pub fn take_renewal_latency(&mut self) -> Option<Duration> {
        self.session_state.take_latency()
    }

    /// Handles the store's report that a session is not open.
    pub fn on_session_gone(&mut self, session: SessionId, now: Moment) {
        if self.session_state.is_current(session) {
            self.lose_session(Loss::SessionGone, now);
        }
    }

    /// Handles an update of an election's state.
    pub fn on_update(&mut self, election: &ElectionName, status: &HolderStatus, now: Moment) {
        let Some((session, deadline)) = self.session_state.validity() else { return };
        let Some(contest) = self.contests.get_mut(election) else { return };
        let transition = contest.on_update(session, deadline > now, status, &mut self.actions);
        if contest.phase() == Phase::Leading {
            self.session_state.renew_after_slow_write(now);
        }
        self.apply_transition(election, transition);
    }

    /// Runs the timers: sends renewals and detects expiry.
    pub fn tick(&mut self, now: Moment) {
        self.session_state.record_delays(now);
        if self.session_state.has_expired(now) && !self.keeps_expired_session(now) {
            self.lose_session(Loss::Expired, now);
        }
        if self.session_state.is_retry_due(now) {
            self.open(now);
        }
        if let Some((session, TtlChange { ttl, number })) = self.session_state.ttl_change(now) {
            let command = Command::Retime { session, ttl, number };
            self.send(session, RequestPurpose::ChangeTtl, command);
        }
        if let Some((session, renewal)) = self.session_state.take_due_renewal(now) {
            self.actions.push_back(Action::Renew { session, renewal: renewal.0 });
        }
    }

    // Internals

    /// Called after local expiry. Returns whether to keep renewing the session anyway.
    fn keeps_expired_session(&mut self, now: Moment) -> bool {
        if !self.session_state.is_expired_locally() {
            let is_waiting = |contest: &Contest| contest.is_stopped() && !contest.is_leaving();
            if !self.keep_expired_session
                || self.contests.is_empty()
                || !self.contests.values().all(is_waiting)
            {
                return false;
            }
            self.session_state.keep_after_expiry();
        }
        self.session_state.within_grace_period(now)
    }

    /// The store kept the session open, although it had expired locally.
    fn on_session_recovered(&mut self, session: SessionId) {
        let elections: Vec<_> = self.contests.keys().cloned().collect();
        for election in elections {
            debug_assert!(self.contests.contains_key(&election), "a contest removes only itself");
            let Some(contest) = self.contests.get_mut(&election) else { continue };
            let transition = contest.on_session_recovered(session, &mut self.actions);
            self.apply_transition(&election, transition);
        }
    }

    fn open(&mut self, now: Moment) {
        if self.is_closing || self.session_state.is_opening() {
            return;
        }
        // Superseding the old session declares that all its work has stopped.
        let all_stopped = self.contests.values().all(Contest::is_stopped);
        let (session, previous_session) = self.session_state.begin(self.process, now);
        let command = Command::OpenSession {
            session,
            ttl: self.session_state.ttl(),
            supersedes: previous_session.filter(|_| all_stopped),
        };
        self.send(session, RequestPurpose::Open, command);
    }

    fn on_open_response(&mut self, outcome: &Outcome, now: Moment) {
        match outcome {
            // The response came so late that little or none of the lease is left. Open a new
            // session.
            Outcome::Done if !self.session_state.on_opened(now) => {
                return self.lose_session(Loss::Expired, now);
            }
            Outcome::Done => {}
            // The store is full, or a request that we considered lost has used this session number.
            // Retry later with a new one.
            _ => return self.session_state.retry_later(now),
        }
        debug_assert!(self.validity().is_some(), "the session has just opened");
        let Some(session) = self.session_state.open_session_id() else { return };
        let elections: Vec<_> = self.contests.keys().cloned().collect();
        for election in elections {
            self.join(session, &election);
        }
    }

    fn join(&mut self, session: SessionId, election: &ElectionName) {
        debug_assert!(self.contests.contains_key(election), "only an existing contest joins");
        let Some(contest) = self.contests.get_mut(election) else { return };
        let Some(command) = contest.join(session) else { return };
        self.send_for_contest(session, election, command);
    }

    fn on_contest_response(
        &mut self,
        election: &ElectionName,
        number: u64,
        outcome: &Outcome,
        now: Moment,
    ) {
        debug_assert!(self.validity().is_some(), "contests send requests only in an open session");
        let Some((session, deadline)) = self.session_state.validity() else { return };
        let Some(contest) = self.contests.get_mut(election) else { return };
        let is_lease_valid = deadline > now;
        let transition =
            contest.on_response(number, session, is_lease_valid, outcome, &mut self.actions);
        self.apply_transition(election, transition);
    }

    fn join_or_open(&mut self, election: &ElectionName, now: Moment) {
        match self.session_state.open_session_id() {
            Some(session) => self.join(session, election),
            None => self.open(now),
        }
    }

    fn end(&mut self, election: &ElectionName, ending: EndKind) {
        debug_assert!(
            self.contests.contains_key(election),
            "the contest asked for this transition"
        );
        let Some(contest) = self.contests.get_mut(election) else { return };
        // Without a session nothing is held. The tenures of an older session expire with its lease.
        let Some(session) = self.session_state.open_session_id() else {
            return self.leave(election);
        };
        let command = contest.end(session, ending);
        self.send_for_contest(session, election, command);
    }

    fn apply_transition(&mut self, election: &ElectionName, transition: Transition) {
        match transition {
            Transition::Wait => {}
            Transition::RenewNow => self.session_state.limit_grace_period(GracePeriod::OneRenewal),
            // If no session is open yet, the contest joins with all others once one is.
            Transition::Rejoin => {
                if let Some(session) = self.session_state.open_session_id() {
                    self.join(session, election);
                }
            }
            Transition::End(ending) => self.end(election, ending),
            Transition::Leave => self.leave(election),
            Transition::Forget => self.forget(election),
        }
    }

    fn leave(&mut self, election: &ElectionName) {
        self.forget(election);
        self.actions.push_back(Action::Tell(Notice::Left { election: election.clone() }));
    }

    fn forget(&mut self, election: &ElectionName) {
        debug_assert!(self.contests.contains_key(election), "a contest is removed once");
        let Some(contest) = self.contests.remove(election) else { return };
        if contest.last_token() == Token::default() {
            return;
        }
        self.ended_tokens.insert(election.clone(), contest.last_token());
        if self.ended_tokens.len() > MAX_ENDED_TOKENS {
            let oldest = self.ended_tokens.iter().min_by_key(|(_, token)| **token);
            if let Some(oldest) = oldest.map(|(election, _)| election.clone()) {
                self.ended_tokens.remove(&oldest);
            }
        }
    }

    fn close_session(&mut self, session: SessionId) {
        let command = Command::CloseSession { session, reason: SessionEnd::Closed };
        self.send(session, RequestPurpose::Close, command);
    }

    fn lose_session(&mut self, loss: Loss, now: Moment) {
        let no_work_ran = self.session_state.is_expired_locally()
            && self.contests.values().all(Contest::is_stopped);
        let lost_session = self.session_state.abandon();
        let leaving = self.contests.iter().filter(|(_, contest)| contest.is_leaving());
        let leaving: Vec<_> = leaving.map(|(election, _)| election.clone()).collect();
        // The last campaign may still be granted, and not every store expires such a grant.
        let may_hold_tenure = loss == Loss::Expired && !leaving.is_empty();
        for election in leaving {
            self.leave(&election);
        }
        for contest in self.contests.values_mut() {
            self.actions.extend(contest.on_session_lost(loss).map(Action::Tell));
        }
        self.ended_tokens.clear();
        // Waiting contests continue under a new session immediately. Those that led follow when
        // their work has stopped.
        if self.contests.is_empty() {
            // No later session will supersede this one.
            if let Some(session) = lost_session.filter(|_| may_hold_tenure) {
                self.close_session(session);
            }
        } else if self.session_state.try_begin(self.process, now) {
            self.open(now);
        } else if let Some(session) = lost_session.filter(|_| no_work_ran) {
            // The lost session may have been elected, and the session that would supersede it is
            // delayed by backoff.
            self.close_session(session);
        }
    }

    fn send_for_contest(&mut self, session: SessionId, election: &ElectionName, command: Command) {
        let number = self.send(session, RequestPurpose::Contest(election.clone()), command);
        if let Some(contest) = self.contests.get_mut(election) {
            contest.set_pending_request(number);
        }
    }

    fn send(&mut self, session: SessionId, purpose: RequestPurpose, command: Command) -> u64 {
        let number = self.next_request;
        self.next_request += 1;
        self.pending.insert(number, PendingRequest { session, purpose });
        let request = RequestId { process: self.process, number };
        self.actions.push_back(Action::Ask { request, command });
        number
    }
}
