//! The end of a connection at which a process contends: its wishes, its renewals and what it follows.
//!
//! A [`Line`] outlives its connections. On each new one it first follows, so that no grant is
//! missed, and then asks again for all that has no answer. Which node it asks is the shell's matter.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use core::time::Duration;
use tenure_core::{
    ElectionName, Moment, RequestId, SessionId,
    ledger::{Command, Outcome, Refusal},
};
use tenure_replica::Wish;

use crate::{
    requests::{REPEAT, RETRY, Request, Requests},
    wire::{ClientFrame, Interest, Question, Reply},
};

/// Elections that one frame subscribes to: names have at most a few hundred bytes.
const IN_ONE_FRAME: usize = 256;
/// Hand-overs that leave together when the session is closed. Each names its token, so a late copy
/// changes nothing. With what is under way, they are fewer than the way to a node in the same process
/// holds: the end of the session follows at once.
const LAST_TRANSFERS: usize = 512;

/// The connection has no room for a frame now.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Full;

/// What an answer means for the contender.
#[derive(Debug, Clone, PartialEq)]
pub enum Verdict {
    /// A wish has this outcome.
    Outcome(RequestId, Box<Wish>, Outcome),
    /// The renewal with this number is acknowledged.
    Renewed(SessionId, u64),
    /// The session is not open.
    Gone(SessionId),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Renewal {
    session: SessionId,
    /// The contender's number for the renewal.
    number: u64,
    /// When the renewal first left: a lease counts from then, however often it is sent again.
    sent: Moment,
}

/// The latest renewal, until it is answered.
#[derive(Debug, Clone, Copy)]
struct LatestRenewal {
    renewal: Renewal,
    /// Whether the renewal has left on the present connection.
    has_left: bool,
    /// When its answer is late, unless that was said already.
    late_at: Option<Moment>,
}

/// The renewals of a line, and whether their answers are late.
#[derive(Debug, Default)]
struct Renewals {
    /// By the numbers of their frames.
    under_way: BTreeMap<u64, Renewal>,
    awaited: Option<LatestRenewal>,
    /// When the last one left, and how long after the one before.
    last: Option<Moment>,
    interval: Duration,
    /// When the last one left that was acknowledged.
    acknowledged: Option<Moment>,
    /// When a quorum last answered anything through the present connection.
    answered: Option<Moment>,
}

/// The ordered stream to and from whichever node is connected.
///
/// The shell calls [`Line::send`] after everything that it gives the line, and at
/// [`Line::next_deadline`]. It hands pushes to the contender itself, in their order among the answers.
#[derive(Debug)]
pub struct Line {
    requests: Requests<()>,
    renewals: Renewals,
    followed: BTreeMap<ElectionName, Interest>,
    /// What the present node has yet to hear of that.
    unsent: BTreeMap<Interest, Vec<ElectionName>>,
    /// Not before this moment, since the connection was full.
    follow_at: Moment,
    /// When a retried request was last reported as late, if no quorum has responded since.
    stalled_at: Option<Moment>,
}

impl Default for Line {
    fn default() -> Self {
        Self {
            requests: Requests::of_contender(),
            renewals: Renewals::default(),
            followed: BTreeMap::new(),
            unsent: BTreeMap::new(),
            follow_at: Moment::default(),
            stalled_at: None,
        }
    }
}

impl Line {
    /// Follows an election on this connection and on all later ones.
    pub fn follow(&mut self, election: &ElectionName, interest: Interest) {
        if self.followed.get(election) < Some(&interest) {
            self.followed.insert(election.clone(), interest);
            // A node that is asked for a campaign follows its election by itself.
            if interest > Interest::Contends {
                self.unsent.entry(interest).or_default().push(election.clone());
            }
        }
    }

    /// The next node need not tell of this election.
    pub fn unfollow(&mut self, election: &ElectionName) {
        self.followed.remove(election);
    }

    /// Sends a wish from this moment on, until it has an outcome.
    pub fn ask(&mut self, request: RequestId, wish: Wish, from: Moment) {
        if let Wish::Command(Command::OpenSession { .. }) = wish {
            // The last session is lost. The campaigns of the next one would wait behind its own.
            self.requests.forget(Request::is_campaign, from);
        }
        self.requests.add(Question::Wish { request, wish }, (), from);
    }

    /// Sends a renewal: once on each connection, since the next one follows soon.
    pub fn renew(&mut self, session: SessionId, number: u64, now: Moment) {
        let renewals = &mut self.renewals;
        // Half the time between two renewals leaves enough for another way. One may leave early.
        let interval = renewals.last.replace(now).map(|before| now.since(before));
        let late_at = interval.map(|interval| now + interval.max(renewals.interval) / 2);
        renewals.interval = interval.unwrap_or_default();
        let renewal = Renewal { session, number, sent: now };
        renewals.awaited = Some(LatestRenewal { renewal, has_left: false, late_at });
    }

    /// A number for a frame that the shell sends beside the line.
    pub fn number(&mut self) -> u64 {
        self.requests.number()
    }

    /// The session is about to be closed. Then the first in the order of succession leads, so
    /// hand-overs to another candidate must leave before.
    pub fn let_transfers_leave(&mut self, now: Moment) {
        let waiting = self.requests.iter().filter(|(_, request)| {
            request.is_held_back() && matches!(request.command(), Some(Command::Transfer { .. }))
        });
        let waiting: Vec<_> = waiting.map(|(number, _)| number).take(LAST_TRANSFERS).collect();
        waiting.into_iter().for_each(|number| self.requests.send_at(number, now));
    }

    /// The session is being closed, which ends all that has not left yet.
    pub fn forget_waiting(&mut self, now: Moment) {
        self.requests.forget(Request::is_held_back, now);
    }

    /// How many wishes have no outcome yet.
    #[must_use]
    pub fn open_requests(&self) -> usize {
        self.requests.iter().len()
    }

    /// Whether the latest renewal has no answer yet.
    #[must_use]
    pub fn awaits_renewal(&self) -> bool {
        self.renewals.awaited.is_some()
    }

    /// Whether a renewal, or a request that was reported as late, still waits for a quorum. When this
    /// turns false, the shell can stop looking for another node.
    #[must_use]
    pub fn awaits_quorum(&self) -> bool {
        self.awaits_renewal() || self.stalled_at.is_some()
    }

    /// A node is connected that has heard nothing of this line.
    pub fn connected(&mut self, now: Moment) {
        self.requests.connected(now);
        self.renewals.under_way.clear();
        if let Some(awaited) = &mut self.renewals.awaited {
            awaited.has_left = false;
        }
        self.unsent.clear();
        self.follow_at = Moment::default();
        for (election, interest) in &self.followed {
            self.unsent.entry(*interest).or_default().push(election.clone());
        }
    }

    /// The connection has ended.
    pub fn disconnected(&mut self) {
        self.requests.disconnected();
        self.renewals.under_way.clear();
        self.renewals.answered = None;
    }

    /// Gives `post` the frames that are due. Without a connection it may drop them.
    pub fn send(&mut self, now: Moment, mut post: impl FnMut(ClientFrame) -> Result<(), Full>) {
        if self.follow_at <= now && self.subscribe(&mut post).is_err() {
            self.follow_at = now + RETRY;
        }
        if let Some(awaited) = self.renewals.awaited.as_mut().filter(|it| !it.has_left) {
            awaited.has_left = true;
            let (number, renewal) = (self.requests.number(), awaited.renewal);
            let question = Question::Renew { session: renewal.session };
            if post(ClientFrame { number, question }).is_ok() {
                self.renewals.under_way.insert(number, renewal);
            }
        }
        while let Some(frame) = self.requests.next_due(now) {
            // A request that finds no room is repeated like one that gets no answer.
            let _ = post(frame);
        }
    }

    fn subscribe(
        &mut self,
        mut post: impl FnMut(ClientFrame) -> Result<(), Full>,
    ) -> Result<(), Full> {
        while let Some(mut unsent) = self.unsent.first_entry() {
            let rest = unsent.get().len().saturating_sub(IN_ONE_FRAME);
            let (elections, interest) = (unsent.get()[rest..].to_vec(), *unsent.key());
            let question = Question::Subscribe { elections, prefix: None, interest };
            post(ClientFrame { number: self.requests.number(), question })?;
            unsent.get_mut().truncate(rest);
            if rest == 0 {
                unsent.remove();
            }
        }
        Ok(())
    }

    /// The node answers. Gives what the contender must hear of that.
    pub fn answered(&mut self, number: u64, reply: Reply, now: Moment) -> Option<Verdict> {
        if matches!(reply, Reply::Outcome(_) | Reply::Renewed) {
            self.renewals.answered = Some(now);
            self.stalled_at = None;
        }
        if let Some(renewal) = self.renewals.under_way.remove(&number) {
            return self.renewals.answered(renewal, &reply);
        }
        let request = self.requests.get(number)?;
        let outcome = match reply {
            Reply::Outcome(outcome) => outcome,
            // The application must know: no node has taken it, and this one would say the same again.
            Reply::Denied { why } if request.is_campaign() && !request.is_doubtful => {
                Outcome::Refused(Refusal::Later { why })
            }
            Reply::Denied { .. } => return None,
            _ => {
                self.requests.retry(number, now);
                return None;
            }
        };
        match self.requests.answered(number, now)?.question {
            Question::Wish { request, wish } => {
                Some(Verdict::Outcome(request, wish.into(), outcome))
            }
            _ => None,
        }
    }

    /// Whether the shell should look for another node: true once for each late renewal, and when a
    /// request has to be retried while no quorum responds. Call it before [`Line::send`].
    pub fn is_late(&mut self, now: Moment) -> bool {
        let quiet_since = self.renewals.answered.max(self.stalled_at);
        let is_stalled = quiet_since.is_none_or(|since| since + REPEAT <= now)
            && self.requests.is_retry_due(now);
        if is_stalled {
            self.stalled_at = Some(now);
        }
        self.is_renewal_late(now) || is_stalled
    }

    /// While the quorum responds to other requests through this node, it is busy, and a thousand
    /// leaders that looked for another node would add to that. They wait for 2.5 renewal intervals.
    fn is_renewal_late(&mut self, now: Moment) -> bool {
        let Renewals { awaited: Some(awaited), interval, answered, acknowledged, .. } =
            &mut self.renewals
        else {
            return false;
        };
        if awaited.late_at.is_none_or(|late_at| now < late_at) {
            return false;
        }
        let answers = answered.map(|answered| answered + *interval);
        let lasts = acknowledged.map(|sent| sent + *interval * 5 / 2);
        awaited.late_at = answers.zip(lasts).map(|(one, other)| one.min(other));
        awaited.late_at = awaited.late_at.filter(|until| now < *until);
        awaited.late_at.is_none()
    }

    /// When [`Line::is_late`] and [`Line::send`] must be called at the latest.
    #[must_use]
    pub fn next_deadline(&self) -> Option<Moment> {
        let late_at = self.renewals.awaited.and_then(|awaited| awaited.late_at);
        let follow_at = (!self.unsent.is_empty()).then_some(self.follow_at);
        [self.requests.next_deadline(), late_at, follow_at].into_iter().flatten().min()
    }
}

impl Renewals {
    /// A renewal that the node cannot answer stays awaited, and so becomes late.
    fn answered(&mut self, renewal: Renewal, reply: &Reply) -> Option<Verdict> {
        let verdict = match reply {
            Reply::Renewed => {
                self.acknowledged = self.acknowledged.max(Some(renewal.sent));
                Verdict::Renewed(renewal.session, renewal.number)
            }
            Reply::Gone => Verdict::Gone(renewal.session),
            _ => return None,
        };
        self.awaited.take_if(|awaited| awaited.renewal == renewal);
        Some(verdict)
    }
}
