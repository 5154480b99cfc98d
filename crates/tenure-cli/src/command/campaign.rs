//! `tenure campaign`: contend for an election, and lead until a signal.

mod health;

use std::{
    cell::Cell,
    time::{Duration, Instant},
};

use clap::{Args, ValueEnum};
use serde::Serialize;
use tenure::{Campaign, Elector, Error, EventKind, Leadership};
use tenure_command::{
    args,
    error::{Exit, Outcome},
    global::Global,
    help::{asking, epilogue},
    name::random_id,
    output::{Output, json, time},
    place::{self, Place},
    realtime,
    service::{self, ServiceArgs},
    store::{self, failed},
    web::{self, HttpArgs},
};
use tenure_core::{
    CandidateId, ElectionName, Token, Value,
    ledger::Refusal,
    timing::{Drift, adaptive::TtlRange},
};
use tenure_quorum::{
    clock,
    wire::{Question, Reply},
};
use tenure_serve::http::{Leads, Reach};

use self::health::HealthArgs;
use super::StopSignals;

/// How long to wait for the store to learn of a resignation.
const FAREWELL: Duration = Duration::from_secs(2);
/// Pause before contending again after a refusal that may pass.
const AGAIN: Duration = Duration::from_millis(500);
/// After this long without a decision, a campaign says that it waits.
const WAITING: Duration = Duration::from_millis(200);
/// After this long without any word of the store, it says so.
const SILENT: Duration = Duration::from_secs(2);

/// Contend for an election, and hold leadership until ctrl-C or SIGTERM
///
/// Prints one line per event. This candidate runs no work: when an operator asks it to hand over,
/// it does so at once and queues again.
#[derive(Debug, Args)]
#[command(after_help = epilogue(
    &[
        ("tenure campaign billing", "with an id made of host, pid and a random part"),
        ("tenure campaign billing --id worker-7 --value 10.0.0.7:8080", ""),
        ("tenure campaign web --check http://127.0.0.1:8080/healthz", "only while that is healthy"),
        ("tenure campaign billing --json", "one JSON object per event"),
        ("tenure campaign billing --ttl 300ms..5s", "a lease that adapts"),
        ("tenure campaign billing -u file:///var/lock/jobs", "among processes of this machine"),
    ],
    &asking(&[
        (Exit::Yes, "stopped by SIGTERM, after resigning"),
        (Exit::No, "it lost leadership, with --on-lost exit"),
        (Exit::Conflict, "another live process contends under that id"),
        (Exit::Denied, "banned by an operator, with --on-lost exit"),
        (Exit::Interrupted, "stopped by ctrl-C, after resigning"),
    ]),
))]
pub(crate) struct CampaignArgs {
    /// Name of the election
    election: ElectionName,
    /// Name of this candidate, unique in the election [default: HOST-PID-RANDOM]
    #[arg(long, env = "TENURE_ID", value_name = "ID")]
    pub(crate) id: Option<CandidateId>,
    /// Text that observers see beside the leader's id [default: the id]
    #[arg(long, env = "TENURE_VALUE", value_name = "TEXT")]
    pub(crate) value: Option<Value>,
    /// The waiting candidate with the highest priority leads next
    #[arg(long, value_name = "N", default_value_t = 0, allow_negative_numbers = true)]
    priority: i32,
    /// Length of the lease. A range like 300ms..5s adapts to round trips and stalls [default:
    /// 4800ms; 14s on Kubernetes]
    #[arg(long, env = "TENURE_TTL", value_name = "DUR[..DUR]", value_parser = args::lease)]
    ttl: Option<TtlRange>,
    /// How much the clocks' rates may differ
    #[arg(long, value_name = "SHARE", default_value = "1%", value_parser = args::drift)]
    drift: Drift,
    /// Give real-time priority to the thread that renews the lease
    #[arg(long)]
    realtime: bool,
    /// What to do when this candidate loses leadership
    #[arg(long, value_enum, value_name = "WHAT", default_value_t = OnLost::Standby)]
    on_lost: OnLost,
    #[command(flatten)]
    health: HealthArgs,
    #[command(flatten)]
    service: ServiceArgs,
    #[command(flatten)]
    web: HttpArgs,
}

/// What to do when leadership is lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum OnLost {
    /// Contend again.
    Standby,
    /// End with code 1.
    Exit,
}

/// What happened.
#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(tag = "event", rename_all = "snake_case")]
enum Event {
    /// The candidate contends.
    Campaigning,
    /// The store has not said anything of use for a while.
    Unanswered { reason: String },
    /// The candidate does not lead yet.
    Waiting {
        position: u32,
        /// Whether somebody was seen to lead: a store may let nobody lead yet.
        #[serde(skip)]
        rival: bool,
    },
    /// The candidate leads.
    Elected { token: Token },
    /// The lease in force has another length.
    Retimed { token: Token, ttl_ms: u64 },
    /// The candidate was asked to hand over, and did.
    Handover { token: Token },
    /// The candidate does not lead any more, against its will.
    Lost { token: Token, reason: &'static str },
    /// The candidate gave leadership up.
    Resigned { token: Token },
    /// The candidate may not contend for now.
    Refused { reason: String },
    /// The health check failed this often in a row.
    CheckFailed { failures: u32, reason: String },
}

/// What every line has.
#[derive(Debug, Serialize)]
struct Common<'a> {
    #[serde(flatten)]
    when: time::Stamp,
    election: &'a ElectionName,
    id: &'a CandidateId,
}

/// How one leadership, or the wait for it, ended.
enum Sequel {
    Again,
    Leave(Exit),
}

/// Runs the command.
pub(crate) async fn run(args: CampaignArgs, global: &Global, output: Output) -> Outcome {
    let global = &args.service.within(global)?;
    let mut stop = StopSignals::listen()?;
    let id = match args.id.clone() {
        Some(id) => id,
        None => random_id(std::process::id())?,
    };
    let mut elector = store::contender().drift(args.drift).timeout(global.patience());
    if let Some(lease) = args.ttl {
        elector = elector.adaptive_ttl(args::bounds(lease));
    }
    let elector = realtime::elector(elector, realtime::wanted(args.realtime)?);
    let (place, leads) = (place::of_campaign(global)?, Leads::default());
    let port = args.web.bind()?;
    if port.is_open() {
        let (reach, contends) = (reach(&place), vec![(args.election.clone(), id.to_string())]);
        web::serve(port, web::Setup { reach, drift: args.drift, leads: leads.clone(), contends })?;
    }
    let elector = place.reach(elector);
    let elector = tokio::select! {
        elector = elector => elector?,
        _ = stop.name() => return Ok(Exit::Interrupted),
    };
    leads.count_renewals(&elector);
    let queue = elector.capabilities().queue;
    let ttl = args.ttl.map_or_else(|| elector.ttl(), |lease| lease.first().get());
    let rests = place::store_url(global).and_then(store::rests);
    let runner = Runner {
        args,
        id,
        output,
        queue,
        rests,
        ttl,
        leads,
        refused: Cell::new(false),
        token: Cell::new(None),
    };
    let exit = runner.contend(&elector, &mut stop).await;
    elector.close();
    exit
}

/// How the port for HTTP gets to the same place.
fn reach(place: &Place) -> Reach {
    web::reach(match place {
        Place::Store(url) => Place::Store(service::without(url)),
        cluster => cluster.clone(),
    })
}

struct Runner {
    args: CampaignArgs,
    id: CandidateId,
    output: Output,
    /// The store has one.
    queue: bool,
    /// When the store lets nobody lead for a while.
    rests: Option<&'static str>,
    /// Length of the lease that it begins with.
    ttl: Duration,
    /// What the port for HTTP asks whether this process leads.
    leads: Leads,
    /// A refusal that lasts is told once.
    refused: Cell<bool>,
    /// The token of the current tenure.
    token: Cell<Option<Token>>,
}

impl Runner {
    fn tell(&self, event: &Event) -> Outcome<()> {
        self.refused.set(matches!(event, Event::Refused { .. }));
        match event {
            Event::Elected { token } => self.token.set(Some(*token)),
            Event::Handover { .. } | Event::Lost { .. } | Event::Resigned { .. } => {
                self.token.set(None);
            }
            _ => {}
        }
        let line = if self.output.json {
            let common =
                Common { when: time::Stamp::now(), election: &self.args.election, id: &self.id };
            json::line(event, &common)
        } else {
            self.human(event)
        };
        self.output.data(&line)
    }

    fn human(&self, event: &Event) -> String {
        let at = time::rfc3339(clock::wall());
        let clock = time::of_day(&at);
        let paint = self.output.paint();
        let what = match event {
            Event::Campaigning => {
                format!("{} contends for {}", self.id, paint.strong(&self.args.election))
            }
            Event::Unanswered { reason } => {
                paint.unsure(format!("waits for an answer of the store: {reason}"))
            }
            Event::Waiting { position, .. } if self.queue => {
                format!("waits, number {position} in the queue")
            }
            Event::Waiting { rival: true, .. } => String::from("waits, somebody else leads"),
            Event::Waiting { .. } => store::waits(self.rests),
            Event::Elected { token } => paint.good(format!("leads with token {token}")),
            Event::Retimed { ttl_ms, .. } => {
                let ttl = Duration::from_millis(*ttl_ms);
                paint.dim(format!("the lease is {} now", time::span(ttl)))
            }
            Event::Handover { token } => format!("handed over (token {token}), waits again"),
            Event::Lost { token, reason } => paint.bad(format!("lost token {token} ({reason})")),
            Event::Resigned { token } => format!("resigned (token {token})"),
            Event::Refused { reason } => paint.unsure(format!("refused for now: {reason}")),
            Event::CheckFailed { reason, .. } => {
                paint.unsure(format!("does not contend until the health check passes: {reason}"))
            }
        };
        format!("{}  {what}", paint.dim(clock))
    }

    async fn contend(&self, elector: &Elector, stop: &mut StopSignals) -> Outcome {
        let value = self.args.value.as_ref().map_or(self.id.as_str(), Value::as_str);
        self.tell(&Event::Campaigning)?;
        let mut is_failure_known = false;
        loop {
            let on_failure = |reason| {
                let is_new = !std::mem::replace(&mut is_failure_known, true);
                if is_new { self.tell(&Event::CheckFailed { failures: 1, reason }) } else { Ok(()) }
            };
            tokio::select! {
                passed = self.args.health.passes(on_failure) => passed?,
                name = stop.name() => return Ok(Exit::of_signal(name)),
            }
            is_failure_known = false;
            let campaign = elector
                .campaign(self.args.election.as_str(), self.id.as_str())
                .value(value)
                .priority(self.args.priority)
                .start()
                .map_err(|error| failed(&error))?;
            let sequel = {
                // Dropping this future resigns, which must come after the event that says so.
                let mut lead = std::pin::pin!(self.lead(elector, campaign, stop));
                tokio::select! {
                    sequel = &mut lead => sequel?,
                    (failures, reason) = self.args.health.fails() => {
                        is_failure_known = true;
                        self.tell(&Event::CheckFailed { failures, reason })?;
                        if let Some(token) = self.token.get() {
                            self.tell(&Event::Resigned { token })?;
                        }
                        Sequel::Again
                    }
                }
            };
            match sequel {
                Sequel::Leave(exit) => return Ok(exit),
                Sequel::Again => {
                    tokio::select! {
                        () = tokio::time::sleep(AGAIN) => {}
                        name = stop.name() => return Ok(Exit::of_signal(name)),
                    }
                }
            }
        }
    }

    /// One campaign, tenure after tenure.
    async fn lead(
        &self,
        elector: &Elector,
        mut campaign: Campaign,
        stop: &mut StopSignals,
    ) -> Outcome<Sequel> {
        loop {
            let elected = tokio::select! {
                elected = self.wait(elector, &mut campaign) => elected?,
                name = stop.name() => {
                    // A user who asks twice does not want to wait for a store that may be silent.
                    tokio::select! {
                        () = campaign.withdraw(FAREWELL) => {}
                        _ = stop.name() => {}
                    }
                    return Ok(Sequel::Leave(Exit::of_signal(name)));
                }
            };
            let leadership = match elected {
                Ok(leadership) => leadership,
                Err(error) => return self.refused(&error),
            };
            let token = leadership.token();
            self.leads.add(self.id.as_str(), leadership.lead());
            self.tell(&Event::Elected { token })?;
            match self.hold(leadership, stop).await? {
                None => {}
                Some(Exit::No) => return Ok(Sequel::Leave(Exit::No)),
                Some(exit) => {
                    // The release is under way; it is done when the campaign is over.
                    tokio::select! {
                        _ = tokio::time::timeout(FAREWELL, campaign.elected()) => {}
                        _ = stop.name() => {}
                    }
                    self.tell(&Event::Resigned { token })?;
                    return Ok(Sequel::Leave(exit));
                }
            }
        }
    }

    /// Waits for leadership, and says so when it takes a while and its place in the queue is known:
    /// a store that is busy or away may need longer than that to tell.
    async fn wait(
        &self,
        elector: &Elector,
        campaign: &mut Campaign,
    ) -> Outcome<Result<Leadership, Error>> {
        let (begun, mut told) = (Instant::now(), false);
        loop {
            if let Ok(elected) = tokio::time::timeout(WAITING, campaign.elected()).await {
                return Ok(elected);
            }
            if let Some(position) = campaign.position() {
                let rival = !self.queue && is_led(elector, &self.args.election).await;
                self.tell(&Event::Waiting { position, rival })?;
                return tokio::select! {
                    elected = campaign.elected() => Ok(elected),
                    Err(failure) = self.report_outages(elector, position) => Err(failure),
                };
            }
            if !told && begun.elapsed() >= SILENT {
                told = true;
                let reason = why_silent(elector, &self.args.election).await;
                self.tell(&Event::Unanswered { reason })?;
            }
        }
    }

    /// Reports when an external store stops responding to a waiting candidate, and when it is back.
    async fn report_outages(&self, elector: &Elector, position: u32) -> Outcome<()> {
        if elector.client().is_some() {
            return Ok(());
        }
        let mut events = elector.events();
        while let Some(event) = events.next().await {
            match event.kind {
                EventKind::Unanswered { why } => self.tell(&Event::Unanswered { reason: why })?,
                EventKind::Answered => {
                    let rival = !self.queue && is_led(elector, &self.args.election).await;
                    self.tell(&Event::Waiting { position, rival })?;
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// One leadership; with an exit, the process ends after it.
    async fn hold(&self, leadership: Leadership, stop: &mut StopSignals) -> Outcome<Option<Exit>> {
        let token = leadership.token();
        // If the lease has another length by now, the loop tells that.
        let mut ttl = self.ttl;
        loop {
            tokio::select! {
                lost = leadership.lost() => {
                    self.tell(&Event::Lost { token, reason: lost.loss.as_str() })?;
                    return Ok((self.args.on_lost == OnLost::Exit).then_some(Exit::No));
                }
                () = leadership.handover_asked() => {
                    // Said before it is given up: the successor's word cannot come earlier.
                    let told = self.tell(&Event::Handover { token });
                    leadership.hand_over();
                    return told.map(|()| None);
                }
                name = stop.name() => {
                    leadership.resign();
                    return Ok(Some(Exit::of_signal(name)));
                }
                now = leadership.ttl_other_than(ttl) => {
                    ttl = now;
                    self.tell(&Event::Retimed { token, ttl_ms: time::millis(ttl) })?;
                }
            }
        }
    }

    fn refused(&self, error: &Error) -> Outcome<Sequel> {
        match error {
            Error::Left => Ok(Sequel::Again),
            Error::Refused(Refusal::Banned { .. } | Refusal::Limit { .. })
                if self.args.on_lost == OnLost::Standby =>
            {
                if !self.refused.replace(true) {
                    self.tell(&Event::Refused { reason: store::reason(error) })?;
                }
                Ok(Sequel::Again)
            }
            other => Err(failed(other)),
        }
    }
}

/// Whether somebody is seen to lead.
async fn is_led(elector: &Elector, election: &ElectionName) -> bool {
    let election = elector.election(election.as_str());
    let seen = tokio::time::timeout(WAITING, election.leader()).await;
    seen.is_ok_and(|seen| seen.is_ok_and(|seen| seen.view.leader().is_some()))
}

/// What is known of a store that says nothing about a campaign.
async fn why_silent(elector: &Elector, election: &ElectionName) -> String {
    let said = async {
        match elector.client() {
            Some(client) => match client.ask(Question::View { election: election.clone() }).await {
                Ok(Reply::View(sighting)) => sighting.reason,
                Ok(_) => None,
                Err(error) => Some(error.to_string()),
            },
            None => elector.refusals().next().await,
        }
    };
    let said = tokio::time::timeout(SILENT, said).await.ok().flatten();
    said.unwrap_or_else(|| String::from("the store has not said who leads"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_random_id_is_a_good_name() {
        let id = random_id(std::process::id()).unwrap();
        assert!(id.as_str().contains(&std::process::id().to_string()), "{id}");
        assert_ne!(random_id(std::process::id()).unwrap(), id);
    }
}
