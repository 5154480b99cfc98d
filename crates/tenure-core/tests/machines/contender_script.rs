//! Scripts for the contender: times, commands and updates in, actions and notices out.
//!
//! The lease is 1 s, with a drift of 1 %. `at +250ms` advances the clock without calling the
//! contender; `tick` calls it. `ttl 4s` requests another TTL, and `ttl 300ms to=4s` an adaptive
//! one; the effective TTL is printed when it is not 1 s. `answer #2 leading 7` responds to a
//! request, and `renewed 1` acknowledges a renewal. `seen demo rev=9 holder=s1:7 revoked` is an
//! update from the store, where `s1` is this process's first session and `other` is another
//! process; `notified` is the same from a node. `ask-on`, as the first command, makes a waiting
//! contender keep its session after local expiry. `resume demo s1:7` starts a new contender
//! from a ticket.

use std::fmt::Write;

use tenure_core::{
    CandidateId, ElectionName, Incarnation, Moment, RequestId, Revision, SessionId, Token, Value,
    candidate::{Action, Contender, HolderStatus, Notice, Phase, Ticket},
    ledger::{Outcome, Precedence, Refusal},
    timing::{Drift, Ttl, adaptive::TtlRange},
};

use crate::script::{ScriptLine, check_folder, duration, format_flat};

#[test]
fn contender_scripts_match_snapshots() {
    check_folder("contender", || {
        let mut runner = Runner::default();
        move |line: &ScriptLine<'_>| runner.run(line)
    });
}

const THIS_PROCESS: Incarnation = Incarnation::from_random(0xa << 32);
const OTHER_PROCESS: Incarnation = Incarnation::from_random(0xb << 32);

struct Runner {
    contender: Contender,
    now: Moment,
    elections: Vec<ElectionName>,
    last_status: String,
}

impl Default for Runner {
    fn default() -> Self {
        let now = Moment::default();
        Self { contender: contender(), now, elections: Vec::new(), last_status: String::new() }
    }
}

fn contender() -> Contender {
    Contender::new(THIS_PROCESS, Ttl::try_from(1000).expect("a ttl"), Drift::from_ppm(10_000))
}

impl Runner {
    fn run(&mut self, line: &ScriptLine<'_>) -> String {
        match line.word(0) {
            "at" => {
                let offset = line.word(1).strip_prefix('+').expect("the clock only goes forward");
                self.now = self.now + duration(offset);
                return format!("it is {}", time(self.now));
            }
            "tick" => self.contender.tick(self.now),
            "answer" => self.respond(line),
            "renewed" => {
                let renewal = line.word(1).parse().expect("the number of a renewal");
                self.contender.on_renewed(self.session(line.option("of")), renewal, self.now);
            }
            "gone" => self.contender.on_session_gone(self.session(Some(line.word(1))), self.now),
            "close" => self.contender.close(),
            "ask-on" => {
                let previous = core::mem::replace(&mut self.contender, contender());
                self.contender = previous.keep_session_while_waiting();
            }
            "ttl" => {
                let ttl = |at| Ttl::new(duration(line.word(at))).expect("a ttl");
                match line.option("to").map(duration) {
                    Some(to) => {
                        let to = Ttl::new(to).expect("a ttl");
                        let range = TtlRange::new(ttl(1), to).expect("shortest first");
                        self.contender.set_ttl(range);
                    }
                    None => self.contender.set_ttl(ttl(1)),
                }
            }
            _ => self.run_election_command(line),
        }
        self.drain_output()
    }

    fn run_election_command(&mut self, line: &ScriptLine<'_>) {
        let election = ElectionName::new(line.word(1)).expect("the name of an election");
        let candidate = |name| CandidateId::new(name).expect("the name of a candidate");
        match line.word(0) {
            "campaign" => {
                let id = candidate(line.option("as").unwrap_or("a"));
                let value = Value::default();
                let precedence = Precedence::default();
                self.elections.push(election.clone());
                self.contender.campaign(election, id, value, precedence, self.now);
            }
            "resume" => {
                let (session, token) = holder(line.word(2));
                self.contender = contender().keep_session_while_waiting();
                let ticket = Ticket { session, token, ttl: self.contender.ttl() };
                self.elections.push(election.clone());
                let settings = (Value::default(), Precedence::default());
                self.contender.resume(ticket, (election, candidate("a")), settings, 0, self.now);
            }
            "resign" => self.contender.resign(&election, line.option("to").map(candidate)),
            "stopped" => self.contender.on_work_stopped(&election, self.now),
            verb @ ("seen" | "notified") => {
                let seen = HolderStatus {
                    revision: Revision::new(line.number("rev")),
                    holder: line.option("holder").map(holder),
                    handover: line.has("handover"),
                    revoked: line.has("revoked"),
                };
                let deliver =
                    if verb == "seen" { Contender::on_update } else { Contender::on_notification };
                deliver(&mut self.contender, &election, &seen, self.now);
            }
            other => panic!("{other} is not a command"),
        }
    }

    fn respond(&mut self, line: &ScriptLine<'_>) {
        let number = line.word(1).strip_prefix('#').and_then(|number| number.parse().ok());
        let request =
            RequestId { process: THIS_PROCESS, number: number.expect("the number of a request") };
        let outcome = outcome(line, self.session(line.option("of")));
        self.contender.on_response(request, &outcome, self.now);
    }

    fn session(&self, name: Option<&str>) -> SessionId {
        let current = self.contender.validity().map(|(session, _)| session);
        name.map(session).or(current).unwrap_or(SessionId { process: THIS_PROCESS, number: 0 })
    }

    /// The contender's pending actions, and its status if that has changed.
    fn drain_output(&mut self) -> String {
        let mut text = String::new();
        while let Some(action) = self.contender.poll() {
            writeln!(text, "{}", format_action(&action)).expect("a string");
        }
        let mut status = String::new();
        self.elections.sort();
        self.elections.dedup();
        for name in &self.elections {
            let phase = match self.contender.phase(name) {
                Phase::Observing => "observing",
                Phase::Waiting => "waiting",
                Phase::Leading => "LEADING",
                Phase::Stopping => "stopping",
                Phase::Lost => "lost",
            };
            write!(status, "{name} {phase}, ").expect("a string");
        }
        match self.contender.validity() {
            Some((session, deadline)) => {
                write!(status, "session s{} until {}", session.number, time(deadline)).and_then(
                    |()| match self.contender.ttl().get().as_millis() {
                        1000 => Ok(()),
                        other => write!(status, ", {other} ms"),
                    },
                )
            }
            None => write!(status, "no session"),
        }
        .expect("a string");
        if status != self.last_status {
            writeln!(text, "= {status}").expect("a string");
            self.last_status = status;
        }
        text
    }
}

fn format_action(action: &Action) -> String {
    match action {
        Action::Ask { request, command } => {
            let defaults = ["candidate=a", "standing", "eligible=true", "priority=0", "rank=0"];
            let command = format_flat(command);
            let words = command.split(' ').filter(|word| !defaults.contains(word));
            format!("ask #{} {}", request.number, words.collect::<Vec<_>>().join(" "))
        }
        Action::Renew { session, renewal } => {
            format!("renew {renewal} session={}", format_flat(session))
        }
        Action::Tell(notice) => format_notice(notice),
    }
}

fn format_notice(notice: &Notice) -> String {
    match notice {
        Notice::Waiting { election, position } => format!("tell {election} waiting {position}"),
        Notice::Elected { election, token } => format!("tell {election} elected token={token}"),
        Notice::HandoverAsked { election, token } => {
            format!("tell {election} hand-over asked token={token}")
        }
        Notice::Lost { election, token, loss } => {
            format!("tell {election} lost token={token} {}", loss.as_str())
        }
        Notice::Left { election } => format!("tell {election} left"),
        Notice::Refused { election, refusal } => format!("tell {election} refused: {refusal}"),
    }
}

fn outcome(line: &ScriptLine<'_>, session: SessionId) -> Outcome {
    let election = ElectionName::new("demo").expect("a name");
    let candidate = CandidateId::new("a").expect("a name");
    let token = || Token::new(line.word(3).parse().expect("a token"));
    let refusal = match line.word(2) {
        "done" => return Outcome::Done,
        "leading" => return Outcome::Leading { token: token() },
        "waiting" => {
            return Outcome::Waiting { position: line.word(3).parse().expect("a position") };
        }
        "no-session" => Refusal::NoSession { session },
        "session-used" => Refusal::SessionUsed { session },
        "full" => Refusal::Limit { what: "open sessions".into(), max: 3 },
        "leads" => Refusal::Leads { election, token: token() },
        "not-leader" => Refusal::NotLeader { election, given: token(), current: None },
        "no-such-candidate" => Refusal::NoSuchCandidate { election, candidate },
        "nothing-reserved" => Refusal::NothingReserved { election },
        "banned" => Refusal::Banned { election, candidate },
        "duplicate" => {
            let holder = SessionId { process: OTHER_PROCESS, number: 1 };
            Refusal::DuplicateCandidate { candidate, holder }
        }
        other => panic!("{other} is not an outcome"),
    };
    Outcome::Refused(refusal)
}

fn holder(text: &str) -> (SessionId, Token) {
    let (name, token) = text.split_once(':').expect("session:token");
    let token = Token::new(token.parse().expect("a token"));
    (
        if name == "other" {
            SessionId { process: OTHER_PROCESS, number: 1 }
        } else {
            session(name)
        },
        token,
    )
}

fn session(name: &str) -> SessionId {
    let number = name.strip_prefix('s').and_then(|number| number.parse().ok());
    SessionId { process: THIS_PROCESS, number: number.expect("a session is called s1, s2, ...") }
}

fn time(at: Moment) -> String {
    format!("{:?}", at.since(Moment::default()))
}
