//! The client side: a contender, its connection, and an application that works while it may.

use tenure_core::{
    CandidateId, Incarnation, Moment, RequestId, SessionId, Token, Value,
    candidate::{Action, Contender, HolderStatus, Notice, Phase, Ticket},
    ledger::{Command, Outcome, Precedence},
    timing::{Drift, holder_deadline},
};
use tenure_protocol::{
    client_connection::{ClientConnection, ContenderUpdate, SendBufferFull},
    wire::{ClientFrame, Interest, NodeFrame},
};
use tenure_replica::WriteRequest;

use crate::scenario::{Bug, DRIFT, TTL_TICKS, election, ttl};

/// The application's work. It acts until it is stopped, or until the last deadline that it saw
/// while the contender was leading.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Work {
    session: SessionId,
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
    /// The token of a ticket that the contender has not confirmed yet.
    resumed_token: Option<Token>,
    /// Whether the next frame meets a full send buffer.
    pub(crate) is_busy: bool,
    /// The latest campaign, only for [`Bug::GrantBeforeResponse`].
    campaign: Option<RequestId>,
    bug: Option<Bug>,
}

impl Process {
    pub(crate) fn new(index: usize, id: Incarnation, interest: Interest, bug: Option<Bug>) -> Self {
        let name = CandidateId::new(format!("p{index}")).expect("a valid name");
        let drift = if bug == Some(Bug::HolderIgnoresDrift) { Drift::from_ppm(0) } else { DRIFT };
        let contender = Contender::new(id, ttl(TTL_TICKS), drift).keep_session_while_waiting();
        let mut connection = ClientConnection::default();
        connection.follow(&election(), interest);
        Self {
            id,
            name,
            contender,
            connection,
            work: None,
            observed_token: None,
            resumed_token: None,
            is_busy: false,
            campaign: None,
            bug,
        }
    }

    /// The ticket for the work's tenure, while the contender still has that session.
    pub(crate) fn ticket(&self) -> Option<Ticket> {
        let Work { session, token, .. } = self.work?;
        let ticket = Ticket { session, token, ttl: self.contender.ttl() };
        (self.contender.validity()?.0 == session).then_some(ticket)
    }

    /// Moves the work to a new contender. A request to stop is lost with the old one.
    pub(crate) fn resume(&mut self, index: usize, random: u64, now: Moment) {
        let ticket = self.ticket().expect("a ticket");
        *self = Self {
            work: self.work.map(|work| Work { must_stop: false, ..work }),
            resumed_token: Some(ticket.token),
            ..Self::new(index, self.id, Interest::Contends, self.bug)
        };
        self.connection.connected(now);
        let names = (election(), self.name.clone());
        self.contender.resume(ticket, names, Default::default(), random, now);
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
        self.contender.campaign(election(), name, Value::default(), Precedence::default(), now);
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
                    self.plant_early_grant(&status, now);
                    self.contender.on_notification(&election, &status, now);
                }
            }
            NodeFrame::Push(push) => {
                self.observed_token = push.token();
                if let Some(status) = push.seen() {
                    self.plant_early_grant(&status, now);
                    self.contender.on_update(&push.election, &status, now);
                }
            }
            NodeFrame::Answer { number, reply } => {
                if let Some(update) = self.connection.on_response(number, reply, now) {
                    self.on_update(update, now);
                }
            }
        }
    }

    fn plant_early_grant(&mut self, status: &HolderStatus, now: Moment) {
        let is_holder = status.holder.is_some_and(|(session, _)| session.process == self.id);
        if let Some(request) = self.campaign.take_if(|_| is_holder) {
            self.contender.on_response(request, &Outcome::Waiting { position: 1 }, now);
        }
    }

    fn on_update(&mut self, update: ContenderUpdate, now: Moment) {
        match update {
            ContenderUpdate::Outcome(id, _, outcome) => {
                self.contender.on_response(id, &outcome, now);
            }
            ContenderUpdate::Gone(session) => self.contender.on_session_gone(session, now),
            ContenderUpdate::Renewed(session, renewal) => {
                let had_session = self.contender.validity().is_some();
                self.contender.on_renewed(session, renewal, now);
                // A ticket is given up whenever its tenure is in doubt.
                if had_session && self.bug.is_none() && self.resumed_token.is_none() {
                    assert!(self.contender.validity().is_some(), "lag is taken for a rollback");
                }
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
        is_buffer_full: bool,
        now: Moment,
    ) -> Result<Vec<ClientFrame>, String> {
        let session = self.contender.validity().map(|(session, _)| session);
        self.contender.tick(now);
        while let Some(action) = self.contender.poll() {
            match action {
                Action::Ask { request, command: Command::Retime { .. } }
                    if self.bug == Some(Bug::LengthenedAtHolderOnly) =>
                {
                    self.contender.on_response(request, &Outcome::Done, now);
                }
                Action::Ask { request, command } => {
                    if self.bug == Some(Bug::GrantBeforeResponse)
                        && matches!(command, Command::Campaign { .. })
                    {
                        self.campaign = Some(request);
                    }
                    self.connection.submit(request, WriteRequest::Command(command), now);
                }
                Action::Renew { session, renewal } => self.connection.renew(session, renewal, now),
                Action::Tell(Notice::Elected { token, .. }) => {
                    if self.resumed_token.take() == Some(token) {
                        continue;
                    }
                    if token <= *highest_token {
                        return Err(format!("token did not rise: {token} after {highest_token}"));
                    }
                    if self.work.is_some() {
                        return Err(format!("elected while still working: token {token}"));
                    }
                    *highest_token = token;
                    let session = session.expect("a leader has a session");
                    self.work = Some(Work { session, token, deadline: now, must_stop: false });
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
            if std::mem::take(&mut self.is_busy) || is_buffer_full {
                let is_ignored = self.bug == Some(Bug::RenewalOvertakesSubscription);
                return if is_ignored { Ok(()) } else { Err(SendBufferFull) };
            }
            frames.push(frame);
            Ok(())
        });
        Ok(frames)
    }
}
