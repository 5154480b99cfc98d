//! One-off calls of a client: who waits for which answer, and until when.
//!
//! [`Requests`] sends them again. What is added here is the end: a call has a deadline, and its error
//! says whether it may have been carried out.

use std::time::Duration;

use tenure_core::Moment;
use tenure_protocol::requests::{REPEAT, Request, Requests};
use tokio::{sync::oneshot, time::Instant};

use super::{ClientError, line::LineSender};
use crate::wire::{AboutRecords, ClientFrame, Question, Reply};

/// Numbers from here on are the client's own; posted frames have lower ones.
pub(super) const OWN_NUMBERS: u64 = 1 << 63;

/// Whoever waits for the answer to one question.
#[derive(Debug)]
pub(super) struct Caller {
    within: Duration,
    deadline: Instant,
    /// How often the question was sent.
    sent: u32,
    /// Why there is no answer yet.
    why: String,
    answer: oneshot::Sender<Result<Reply, ClientError>>,
}

impl Caller {
    pub(super) fn new(
        within: Duration,
        answer: oneshot::Sender<Result<Reply, ClientError>>,
    ) -> Self {
        let why = String::from("the node did not answer");
        Self { within, deadline: Instant::now() + within, sent: 0, why, answer }
    }

    fn tell(self, answer: Result<Reply, ClientError>) {
        // The caller may have stopped waiting.
        let _ = self.answer.send(answer);
    }
}

/// Whether a call has been sent that must not be sent twice: it would replace two quorum leaders.
fn is_spent(call: &Request<Caller>) -> bool {
    call.owner.sent > 0 && matches!(call.question, Question::TransferQuorum { .. })
}

/// Whether only a node with a quorum can respond to this.
fn needs_quorum(question: &Question) -> bool {
    match question {
        Question::Wish { .. } | Question::Renew { .. } | Question::Confirm => true,
        Question::Records(about) => !matches!(
            about,
            AboutRecords::Follow { .. } | AboutRecords::Find { present: false, .. }
        ),
        _ => false,
    }
}

#[derive(Debug)]
pub(super) struct Pending {
    calls: Requests<Caller>,
    /// The moments of `calls` count from here.
    epoch: Instant,
    /// No deadline of a call comes before this; it may be too early, never too late.
    first_deadline: Option<Instant>,
    is_connected: bool,
    /// False for a client with a single address: it reads that node's own view.
    reads_anywhere: bool,
    /// When a quorum last responded, or a call was last reported as late.
    quiet_since: Moment,
}

impl Pending {
    pub(super) fn new(reads_anywhere: bool) -> Self {
        Self {
            calls: Requests::of_callers(),
            epoch: Instant::now(),
            first_deadline: None,
            is_connected: false,
            reads_anywhere,
            quiet_since: Moment::default(),
        }
    }

    /// Whether a call should move to another node if this one does not respond to it.
    fn may_move(&self, question: &Question) -> bool {
        match question {
            // A long poll, and a request that is never sent twice.
            Question::Records(AboutRecords::Follow { .. }) | Question::TransferQuorum { .. } => {
                false
            }
            Question::Confirm => self.reads_anywhere,
            question => needs_quorum(question) || self.reads_anywhere,
        }
    }

    fn late_at(&self) -> Option<Moment> {
        let (_, oldest) = self.calls.iter().find(|(_, call)| self.may_move(&call.question))?;
        Some(oldest.first_sent()?.max(self.quiet_since) + REPEAT)
    }

    /// Whether the client should look for another node; true at most once per [`REPEAT`].
    pub(super) fn is_late(&mut self) -> bool {
        let now = self.now();
        let is_late = self.is_connected && self.late_at().is_some_and(|at| at <= now);
        if is_late {
            self.quiet_since = now;
        }
        is_late
    }

    fn now(&self) -> Moment {
        Moment::default() + self.epoch.elapsed()
    }

    pub(super) fn add(&mut self, question: Question, caller: Caller, line: Option<&LineSender>) {
        self.first_deadline = self.first_deadline.into_iter().chain([caller.deadline]).min();
        self.calls.add(question, caller, self.now());
        self.send(line);
    }

    /// Sends what is due.
    fn send(&mut self, line: Option<&LineSender>) {
        self.is_connected = line.is_some();
        let (Some(line), now) = (line, self.now()) else { return };
        while let Some(ClientFrame { number, question }) = self.calls.next_due(now) {
            let sent = line.send(ClientFrame { number: OWN_NUMBERS + number, question });
            let Some(caller) = self.calls.owner(number) else { continue };
            match sent {
                Ok(()) => caller.sent = caller.sent.saturating_add(1),
                // Too long for a socket. The node in this process may have taken it before.
                Err(error @ ClientError::Refused { .. }) if caller.sent == 0 => {
                    if let Some(call) = self.calls.remove(number, now) {
                        call.owner.tell(Err(error));
                    }
                }
                Err(error) => {
                    caller.why = error.to_string();
                    self.calls.retry(number, now);
                }
            }
        }
    }

    /// A node is connected: everything is asked (again) for which somebody waits.
    pub(super) fn connected(&mut self, line: &LineSender) {
        self.calls.forget(|call| call.owner.answer.is_closed(), self.now());
        self.calls.connected(self.now());
        self.send(Some(line));
    }

    /// The connection has ended, and with it what must not be asked twice.
    pub(super) fn disconnected(&mut self, why: &str) {
        self.is_connected = false;
        self.calls.owners().for_each(|caller| why.clone_into(&mut caller.why));
        self.give_up(why, is_spent);
    }

    /// Whether a change of connection would leave the outcome of a call open.
    pub(super) fn minds_a_move(&self) -> bool {
        self.calls.iter().any(|(_, call)| is_spent(call))
    }

    /// There will be no other connection.
    pub(super) fn give_all_up(&mut self, lost: &str) {
        self.give_up(lost, |_| true);
    }

    /// Ends these calls without an answer. `lost` is why there was no connection last.
    fn give_up(&mut self, lost: &str, is_over: impl Fn(&Request<Caller>) -> bool) {
        for Request { question, owner: caller, .. } in self.calls.forget(is_over, self.now()) {
            let (within, why) = (caller.within, caller.why.clone());
            let error = match question {
                _ if caller.sent == 0 => ClientError::Unreachable { within, why: lost.to_owned() },
                Question::Wish { .. } | Question::TransferQuorum { .. } => {
                    ClientError::Unknown { within, why }
                }
                _ => ClientError::Unavailable { why },
            };
            caller.tell(Err(error));
        }
    }

    /// Passes a response to its caller. Returns whether it came from a quorum.
    pub(super) fn answered(&mut self, number: u64, reply: Reply) -> bool {
        let number = number - OWN_NUMBERS;
        let is_from_quorum = !matches!(reply, Reply::Unavailable { .. } | Reply::Denied { .. })
            && self.calls.get(number).is_some_and(|call| needs_quorum(&call.question));
        if is_from_quorum {
            self.quiet_since = self.now();
        }
        self.complete(number, reply);
        is_from_quorum
    }

    fn complete(&mut self, number: u64, reply: Reply) {
        let now = self.now();
        let is_wish =
            self.calls.get(number).is_some_and(|it| matches!(it.question, Question::Wish { .. }));
        if let (true, Reply::Unavailable { why }) = (is_wish, &reply) {
            self.calls.owner(number).into_iter().for_each(|it| why.clone_into(&mut it.why));
            return self.calls.retry(number, now);
        }
        let Some(Request { owner: caller, .. }) = self.calls.answered(number, now) else { return };
        let answer = match reply {
            Reply::Unavailable { why } => Err(ClientError::Unavailable { why }),
            // This node has not taken the wish; the one that was asked before may have carried it out.
            Reply::Denied { why } if is_wish && caller.sent > 1 => {
                Err(ClientError::Unknown { within: caller.within, why })
            }
            Reply::Denied { why } => Err(ClientError::Refused { why }),
            reply => Ok(reply),
        };
        caller.tell(answer);
    }

    /// Gives up what is too late, and asks again what is due.
    pub(super) fn pass_time(&mut self, line: Option<&LineSender>, lost: &str) {
        let now = Instant::now();
        if self.first_deadline.is_some_and(|first| first <= now) {
            self.give_up(lost, |call| call.owner.deadline <= now || call.owner.answer.is_closed());
            self.first_deadline = self.calls.iter().map(|(_, call)| call.owner.deadline).min();
        }
        self.send(line);
    }

    /// When [`Pending::pass_time`] and [`Pending::is_late`] must be called at the latest.
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        let again = self.calls.next_deadline().into_iter().chain(self.late_at()).min();
        let again = again.filter(|_| self.is_connected);
        let again = again.map(|at| self.epoch + at.since(Moment::default()));
        again.into_iter().chain(self.first_deadline).min()
    }
}
