//! A candidate that is an HTTP connection: it contends for as long as the connection lives.
//!
//! Two clocks are between the quorum and the program that acts: this process holds the lease, and
//! the client believes what it was told. So nothing is given up before the latest moment that the
//! client was told has passed, unless it said that its work has stopped, or (`ends=process`) had
//! said that its work cannot outlive its process and that process is dead. Until then this process
//! goes on renewing. When it dies itself, its death proves nothing about the client's work: its
//! sessions are not those of this process (`local_proof(false)`), and run out by the quorum's
//! clock.
//!
//! A client with a ticket may have heard a later moment from another port. Its tenure is therefore
//! given up by its word or its death alone; when it is gone, this process only stops renewing.
//!
//! The client can count with its own clock, because it counts from its *sending*: a question
//! `check` that it sent at `t` and that is answered with `valid_ms` makes it believe until `t +
//! valid_ms`, however long either way took. On this machine both have the same clock, that of
//! `/proc/uptime`, and each line says until when it may be believed by that.

use std::{pin::pin, sync::Arc, time::Duration};

use hyper::Response;
use serde_json::json;
use tenure::{Campaign, Elector, Error, Leadership};
use tenure_core::{CandidateId, ElectionName, Moment, Token, View};
use tenure_quorum::{clock, transport::this_host};
use tokio::sync::OwnedSemaphorePermit;

use super::{
    application::{Application, by_deadline},
    beginning::{begin, failed, not_elected},
    body::Body,
    candidates::{FAREWELL, LOOK, PORT_ID, Registration},
    lines::Lines,
    problem::Problem,
    runs::Recorder,
    state::State,
};
use crate::{json::millis, near::PROBE};

/// Maximum time between two lines: clients and proxies close idle connections.
const KEEPALIVE: Duration = Duration::from_secs(15);
/// After the connection of a client with a ticket, its word that the work has stopped may still come.
const LAST_WORD: Duration = Duration::from_millis(500);

/// Seconds of `/proc/uptime`. What is read there is cut after two places, so this is, too: less is
/// early.
fn uptime(at: Moment) -> f64 {
    #[allow(clippy::cast_precision_loss)] // hundredths of seconds since the machine was started
    let hundredths = (at.as_nanos() / 10_000_000) as f64;
    hundredths / 100.0
}

/// Begins to contend. The answer begins when the quorum has said something.
pub(super) async fn contend(
    state: Arc<State>,
    wanted: Application,
    place: OwnedSemaphorePermit,
) -> Result<Response<Body>, Problem> {
    // A single attempt under the holder's id, for example from a second thread, is simply not elected.
    // A client that fails over needs to know, because the duplicate may be its own earlier request.
    let tries_once = wanted.wait.is_some_and(|wait| wait.is_zero());
    let refused = |problem: Problem| match problem.code {
        "duplicate" if tries_once && !wanted.fails_over => not_elected(&wanted),
        _ => problem,
    };
    let key = (wanted.election.clone(), wanted.id.clone());
    let shared = state.candidates.enter(&key, wanted.ticket).await.map_err(refused)?;
    // Whatever happens from here on, the id is free again at the end.
    let entry = Entry { state, key };
    let elector = entry.state.elector(wanted.ttl, wanted.ticket);
    let elector =
        by_deadline(wanted.store_deadline, elector).await?.map_err(|error| failed(&error))?;
    entry.state.leads.count_renewals(&elector);
    let campaign = elector
        .campaign(wanted.election.as_str(), wanted.id.as_str())
        .value(wanted.value.as_str())
        .priority(wanted.priority)
        .rank(wanted.rank)
        .start()
        .map_err(|error| failed(&error))?;
    let begun = begin(campaign, &wanted, &shared, &elector).await;
    // Who was dismissed has not heard whose turn it is.
    let (campaign, first) =
        begun.map_err(|why| entry.state.candidates.is_open().err().unwrap_or(refused(why)))?;
    {
        let mut known = shared.lock();
        // Before the answer begins, the client has nothing to check.
        known.checked = clock::moment();
        known.wants_ticket = wanted.wants_ticket;
        known.lead = first.as_ref().map(Leadership::lead);
    }
    let (lines, response) = Lines::begin();
    let contest = Contest { wanted, shared, lines, entry, _place: place };
    tokio::spawn(contest.run(elector, campaign, first));
    Ok(response)
}

/// Frees the id of a candidate.
struct Entry {
    state: Arc<State>,
    key: (ElectionName, CandidateId),
}

impl Drop for Entry {
    fn drop(&mut self) {
        self.state.candidates.leave(&self.key);
    }
}

/// One candidate, from its first line to its last.
struct Contest {
    wanted: Application,
    shared: Arc<Registration>,
    lines: Lines,
    entry: Entry,
    _place: OwnedSemaphorePermit,
}

/// How a wait ended.
enum Wakeup {
    Elected(Result<Leadership, Error>),
    Lost(&'static str),
    HandOverAsked,
    Renewal,
    /// The client said that its work has stopped, or is dead and had said that this is enough.
    Stopped,
    /// The connection is gone.
    Gone,
    /// The client does not check any more.
    Silent,
    /// The client has come again with its ticket.
    Replaced,
    /// This port cannot get a waiting candidate elected, and another one may.
    NoQuorum,
}

/// What follows a tenure.
enum Sequel {
    Contend,
    Leave,
    /// The tenure is left to another port, or to the end of its lease.
    Abandon,
}

impl Contest {
    async fn run(mut self, elector: Elector, mut campaign: Campaign, first: Option<Leadership>) {
        let Application { election, id, ttl, hang, process, .. } = &self.wanted;
        let ends = if process.is_some() { "process" } else { "lease" };
        let mut begun = json!({ "event": "contends", "election": election, "id": id,
            "ttl_ms": millis(ttl.get()), "hang_ms": hang.map(millis), "ends": ends,
            "position": campaign.position(), "boot": this_host().boot, "port": *PORT_ID });
        if let Some(received) = self.wanted.grant_from
            && let Some(promise) = self.shared.promise()
        {
            promise.add_to(&mut begun, received, self.entry.state.drift);
        }
        self.lines.say(&begun);
        let mut next = first;
        let sequel = loop {
            let leadership = match next.take() {
                Some(leadership) => leadership,
                None => match self.wait(&mut campaign).await {
                    Wakeup::Elected(Ok(leadership)) => leadership,
                    Wakeup::Elected(Err(error)) => {
                        self.lines.say(&json!({ "event": "refused", "why": error.to_string() }));
                        break Sequel::Leave;
                    }
                    _ => break Sequel::Leave,
                },
            };
            match self.lead(leadership, &elector).await {
                Sequel::Contend if self.wanted.wait.is_none() => {}
                sequel => break sequel,
            }
        };
        // A client that was cut off and comes back is let in, as soon as the quorum knows of this.
        self.shared.lock().stopped = true;
        if !matches!(sequel, Sequel::Abandon) {
            campaign.withdraw(FAREWELL).await;
            self.lines.say(&json!({ "event": "left" }));
        }
        drop((elector, self.entry));
        let _ = tokio::time::timeout(FAREWELL, self.lines.finish()).await;
    }

    async fn wait(&mut self, campaign: &mut Campaign) -> Wakeup {
        let mut keepalive = tokio::time::interval(KEEPALIVE);
        keepalive.tick().await;
        let Self { wanted, shared, lines, entry, .. } = self;
        let mut no_quorum = pin!(quorum_lost(&entry.state, wanted));
        loop {
            tokio::select! {
                elected = campaign.elected() => return Wakeup::Elected(elected),
                ended = ended(wanted, shared, lines) => return ended,
                () = &mut no_quorum, if wanted.fails_over => return Wakeup::NoQuorum,
                _ = keepalive.tick() => {}
            }
            lines.say(&json!({ "event": "waits", "position": campaign.position() }));
        }
    }

    /// One tenure.
    async fn lead(&mut self, leadership: Leadership, elector: &Elector) -> Sequel {
        let recorder = Recorder::start(leadership.lead(), &self.wanted);
        let token = leadership.token();
        self.shared.lock().lead = Some(leadership.lead());
        let mut renewals = tokio::time::interval(self.wanted.ttl.renew_interval().min(KEEPALIVE));
        renewals.tick().await;
        self.tell("elected", token);
        let mut asked = false;
        let ending = loop {
            let happened = {
                let Self { wanted, shared, lines, .. } = self;
                tokio::select! {
                    lost = leadership.lost() => Wakeup::Lost(lost.loss.as_str()),
                    () = leadership.handover_asked(), if !asked => Wakeup::HandOverAsked,
                    ended = ended(wanted, shared, lines) => ended,
                    _ = renewals.tick() => Wakeup::Renewal,
                }
            };
            match happened {
                Wakeup::Renewal | Wakeup::Elected(_) => self.tell("renewed", token),
                Wakeup::HandOverAsked => {
                    asked = true;
                    let next = format!("stop the work, then DELETE this path with ?token={token}");
                    self.lines.say(&json!({ "event": "hand_over", "token": token, "next": next }));
                }
                ending => break ending,
            }
        };
        if let Wakeup::Lost(why) = ending {
            self.lines.say(&json!({ "event": "lost", "token": token, "reason": why }));
        }
        let sequel = self.await_stop(&ending).await;
        if !matches!(sequel, Sequel::Abandon) {
            let result = self.shared.lock().result.take();
            recorder.finish(result, elector).await;
            leadership.resign();
        }
        sequel
    }

    /// Waits until the work has certainly stopped, or the tenure must be left to another port.
    async fn await_stop(&self, ending: &Wakeup) -> Sequel {
        let is_lost = matches!(ending, Wakeup::Lost(_));
        let (told, has_ticket) = {
            let mut known = self.shared.lock();
            // From here on no check promises time or gives a ticket.
            known.over = true;
            (known.told, known.ticket.is_some())
        };
        let until = match ending {
            Wakeup::Silent | Wakeup::Replaced if has_ticket => Moment::default(),
            // The successor of a process that was killed elsewhere would wait for each renewal.
            Wakeup::Gone if has_ticket && self.wanted.process.is_none() => {
                told.min(clock::moment() + LAST_WORD)
            }
            // An evicted leader, too, may believe in its lease to its end.
            _ => told,
        };
        let has_stopped = matches!(ending, Wakeup::Stopped) || self.outwait(until).await;
        let mut known = self.shared.lock();
        if has_ticket && !has_stopped && !known.stopped {
            let Application { election, id, .. } = &self.wanted;
            tracing::info!(%election, %id, "a leader has left this port: it goes on at another, or its lease ends");
            return Sequel::Abandon;
        }
        known.lead = None;
        known.ticket = None;
        known.over = false;
        if is_lost && !has_stopped && !known.stopped { Sequel::Contend } else { Sequel::Leave }
    }

    /// A client that checks its lease is told its end only when it asks: then a silent one has no
    /// reason to believe in it for longer.
    fn tell(&mut self, word: &str, token: Token) {
        if self.wanted.hang.is_some() {
            self.lines.say(&json!({ "event": word, "token": token }));
        } else if let Some(promise) = self.shared.promise() {
            let (token, until) = (promise.token, uptime(promise.until));
            self.lines.say(&json!({ "event": word, "token": token, "until_uptime": until }));
        }
    }

    /// Waits until this moment. True when the work has stopped before: the client says so, or is dead.
    async fn outwait(&self, until: Moment) -> bool {
        let over = async {
            loop {
                let left = until.since(clock::moment());
                if left.is_zero() {
                    return;
                }
                // The clock of deadlines goes on while the machine sleeps, the runtime's does not.
                tokio::time::sleep(left).await;
            }
        };
        tokio::select! {
            biased;
            () = self.shared.stopped(self.wanted.process.as_ref()) => true,
            () = self.shared.replace.notified() => false,
            () = over => false,
        }
    }
}

/// Returns when this port has had no view of the election at two polls, a lease apart.
async fn quorum_lost(state: &State, wanted: &Application) {
    let mut failures = 0;
    while failures < 2 {
        tokio::time::sleep(wanted.ttl.get()).await;
        let sighting = tokio::time::timeout(PROBE, state.way.view(&wanted.election)).await;
        let has_view = matches!(sighting, Ok(Ok(sighting)) if sighting.view != View::Unknown);
        failures = if has_view { 0 } else { failures + 1 };
    }
}

/// Ends when nobody is at the other end any more.
async fn ended(wanted: &Application, shared: &Registration, lines: &mut Lines) -> Wakeup {
    let silent = async {
        let Some(hang) = wanted.hang else { return std::future::pending().await };
        // The lease of a client with a ticket has yet to run out afterwards. If the client is only
        // slow, it comes again and has lost nothing.
        let early = hang.saturating_sub(wanted.ttl.get()).max(wanted.ttl.get() / 2);
        loop {
            let (checked, ticket) = {
                let known = shared.lock();
                (known.checked, known.ticket)
            };
            let quiet = clock::moment().since(checked);
            let limit = if ticket.is_some() { early } else { hang };
            let Some(left) = limit.checked_sub(quiet) else { return };
            tokio::time::sleep(left.min(early).max(LOOK)).await;
        }
    };
    tokio::select! {
        biased;
        () = shared.stopped(wanted.process.as_ref()) => Wakeup::Stopped,
        () = shared.replace.notified() => Wakeup::Replaced,
        () = lines.gone() => Wakeup::Gone,
        () = silent => Wakeup::Silent,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_uptime_told_is_never_later_than_the_deadline() {
        assert!((uptime(Moment::from_nanos(12_349_999_999)) - 12.34).abs() < 1e-9);
    }
}
