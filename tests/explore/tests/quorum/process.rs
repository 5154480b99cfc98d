//! The client side: a contender, its connection, and an application that works while it may.

use tenure_core::{
    CandidateId, Incarnation, Moment, Token, Value,
    candidate::{Action, Contender, Notice, Phase},
    ledger::{Command, Outcome, Standing},
    timing::{Drift, holder_deadline},
};
use tenure_protocol::{
    line::{ClientConnection, ContenderUpdate},
    wire::{ClientFrame, Interest, NodeFrame},
};
use tenure_replica::WriteRequest;

use crate::scenario::{Bug, DRIFT, TTL_TICKS, election, ttl};

/// The application's work. It acts until it is stopped, or until the last deadline that it saw
/// while the contender was leading.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Work {
    pub(crate) token: Token,
    pub(crate) deadline: Moment,
    pub(crate) must_stop: bool,
}

#[derive(Debug, Clone)]
pub(crate) struct Process {
    pub(crate) id: Incarnation,
    name: CandidateId,
    pub(crate) contender: Contender,
    pub(crate) connection: ClientConnection,
    pub(crate) work: Option<Work>,
    /// The leader's token in the last push.
    pub(crate) observed_token: Option<Token>,
    bug: Option<Bug>,
}

impl Process {
    pub(crate) fn new(index: usize, id: Incarnation, interest: Interest, bug: Option<Bug>) -> Self {
        let name = CandidateId::new(format!("p{index}")).expect("a valid name");
        let drift = if bug == Some(Bug::HolderIgnoresDrift) { Drift::from_ppm(0) } else { DRIFT };
        let contender = Contender::new(id, ttl(TTL_TICKS), drift).keep_session_while_waiting();
        let mut connection = ClientConnection::default();
        connection.follow(&election(), interest);
        Self { id, name, contender, connection, work: None, observed_token: None, bug }
    }

    /// The token under which the process acts at this moment.
    pub(crate) fn acting_token(&self, now: Moment) -> Option<Token> {
        self.work.filter(|work| now < work.deadline).map(|work| work.token)
    }

    pub(crate) fn is_due(&self, now: Moment) -> bool {
        let deadlines = [self.contender.next_deadline(), self.connection.next_deadline()];
        deadlines.into_iter().flatten().any(|deadline| deadline <= now)
            || self.contender.phase(&election()) == Phase::Observing
    }

    /// Does nothing if the process is a candidate already.
    pub(crate) fn campaign(&mut self, now: Moment) {
        let name = self.name.clone();
        self.contender.campaign(election(), name, Value::default(), Standing::default(), now);
    }

    pub(crate) fn stop_work(&mut self, now: Moment) {
        self.work = None;
        if self.bug != Some(Bug::StopNotReported) {
            self.contender.on_work_stopped(&election(), now);
        }
    }

    pub(crate) fn receive(&mut self, frame: NodeFrame, now: Moment) {
        match frame {
            NodeFrame::Contests(updates) => {
                for (election, status) in updates {
                    self.contender.on_update(&election, &status, now);
                }
            }
            NodeFrame::Push(push) => {
                self.observed_token = push.token();
                if let Some(status) = push.seen() {
                    self.contender.on_update(&push.election, &status, now);
                }
            }
            NodeFrame::Answer { number, reply } => {
                if let Some(update) = self.connection.on_response(number, reply, now) {
                    self.on_update(update, now);
                }
            }
            NodeFrame::Board { .. } => unreachable!("no node sends this frame"),
        }
    }

    fn on_update(&mut self, update: ContenderUpdate, now: Moment) {
        match update {
            ContenderUpdate::Outcome(id, _, outcome) => {
                self.contender.on_response(id, &outcome, now);
            }
            ContenderUpdate::Gone(session) => self.contender.on_session_gone(session, now),
            ContenderUpdate::Renewed(session, renewal) => {
                self.contender.on_renewed(session, renewal, now);
                self.contender.take_renewal_latency();
                if let (Some(work), Some(Bug::CountsFromReceipt)) = (&mut self.work, self.bug) {
                    work.deadline = holder_deadline(now, self.contender.ttl(), DRIFT);
                }
            }
        }
    }

    /// Runs the timers and performs the contender's actions, as the shell does after every input.
    /// Returns the frames to send.
    pub(crate) fn poll(
        &mut self,
        highest_token: &mut Token,
        now: Moment,
    ) -> Result<Vec<ClientFrame>, String> {
        self.contender.tick(now);
        while let Some(action) = self.contender.poll() {
            match action {
                Action::Ask { request, command: Command::Retime { .. } }
                    if self.bug == Some(Bug::LengthenedAtHolderOnly) =>
                {
                    self.contender.on_response(request, &Outcome::Done, now);
                }
                Action::Ask { request, command } => {
                    self.connection.submit(request, WriteRequest::Command(command), now);
                }
                Action::Renew { session, renewal } => self.connection.renew(session, renewal, now),
                Action::Tell(Notice::Elected { token, .. }) => {
                    if token <= *highest_token {
                        return Err(format!("token did not rise: {token} after {highest_token}"));
                    }
                    if self.work.is_some() {
                        return Err(format!("elected while still working: token {token}"));
                    }
                    *highest_token = token;
                    self.work = Some(Work { token, deadline: now, must_stop: false });
                }
                Action::Tell(Notice::Lost { .. } | Notice::HandoverAsked { .. }) => {
                    self.work.iter_mut().for_each(|work| work.must_stop = true);
                }
                Action::Tell(Notice::Left { .. }) => self.campaign(now),
                // A refused campaign is repeated at the next tick.
                Action::Tell(Notice::Refused { .. } | Notice::Waiting { .. }) => {}
            }
        }
        if let (Some(work), Some((_, deadline))) = (&mut self.work, self.contender.validity())
            && self.contender.phase(&election()) == Phase::Leading
        {
            work.deadline = work.deadline.max(deadline);
        }
        let mut frames = Vec::new();
        self.connection.send(now, |frame| {
            frames.push(frame);
            Ok(())
        });
        Ok(frames)
    }
}
