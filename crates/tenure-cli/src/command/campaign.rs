//! `tenure campaign`: contend for an election, and lead until a signal.

mod health;

use std::{
    cell::RefCell,
    time::{Duration, Instant},
};

use clap::{Args, ValueEnum};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use serde::Serialize;
use tenure::{Campaign, Elector, ElectorBuilder, Error, EventKind, Leadership};
use tenure_command::{
    args,
    error::{CliResult, Exit, Failure},
    global::GlobalArgs,
    help::{client_exits, epilogue},
    log::{self, EVENTS_TARGET as TARGET, VERSION, outage},
    name::random_id,
    output::{Output, json, queue, time},
    realtime,
    service::{self, ServiceArgs},
    store::{self, to_failure},
    targets::{self, Target},
    web::{self, HttpArgs},
};
use tenure_core::{
    CandidateId, ElectionName, Token, Value,
    backend::StoreProfile,
    ledger::Refusal,
    timing::{Drift, adaptive::TtlRange},
};
use tenure_quorum::wire::{ClientRequest, Reply};
use tenure_serve::http::{Leads, StoreAccess};
use tokio::time::timeout;
use tracing::{info, warn};

use self::health::HealthArgs;
use super::StopSignals;

/// How long to wait for the store to acknowledge a resignation.
const RESIGN_TIMEOUT: Duration = Duration::from_secs(2);
/// Delay before campaigning again after a temporary refusal.
const RETRY_DELAY: Duration = Duration::from_millis(500);
/// Report that the candidate is waiting if it is not elected within this time.
const WAIT_NOTICE_DELAY: Duration = Duration::from_millis(200);
/// Report that the store is not responding after this time.
const NO_RESPONSE_NOTICE_DELAY: Duration = Duration::from_secs(2);
/// Delay before a sidecar tries the API server again. A sidecar runs on Kubernetes, with `--service`,
/// `--label` or an HTTP port.
const CONNECT_RETRY_DELAY: Duration = Duration::from_secs(1);

/// Contend for an election, and hold leadership until ctrl-C or SIGTERM
///
/// Prints one line per event. This candidate runs no work: when an operator asks it to hand over,
/// it does so at once and queues again.
#[derive(Debug, Args)]
#[command(after_help = epilogue(
    &[
        ("tenure campaign billing", "with an id made of host, pid and a random part"),
        ("tenure campaign billing --id worker-7 --value 10.0.0.7:8080", ""),
        ("tenure campaign web --check http://127.0.0.1:8080/healthz", "only while it is healthy"),
        ("tenure campaign billing --json", "one JSON object per event"),
        ("tenure campaign billing --ttl 300ms..5s", "an adaptive lease"),
        ("tenure campaign billing -u file:///var/lock/jobs", "among processes of this machine"),
    ],
    &client_exits(&[
        (Exit::Success, "stopped by SIGTERM, after resigning"),
        (Exit::Negative, "it lost leadership, with --on-lost exit"),
        (Exit::Conflict, "another live process contends under that id"),
        (Exit::Denied, "banned by an operator, with --on-lost exit"),
        (Exit::Interrupted, "stopped by Ctrl-C, after resigning"),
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
    /// The waiting candidate with the highest priority leads next (only in a quorum of Tenure nodes)
    #[arg(long, value_name = "N", default_value_t = 0, allow_negative_numbers = true)]
    priority: i32,
    /// Length of the lease. A range like 300ms..5s adapts to round trips and stalls [default:
    /// 4800ms; 14s on Kubernetes]
    #[arg(long, env = "TENURE_TTL", value_name = "DUR[..DUR]", value_parser = args::lease)]
    ttl: Option<TtlRange>,
    /// How much faster or slower than true time each clock may run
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
    /// Rejoin the election.
    Standby,
    /// Exit with code 1.
    Exit,
}

#[derive(Debug, Clone, PartialEq, Serialize)]
#[serde(tag = "event", rename_all = "snake_case")]
enum Event {
    /// The candidate contends.
    Campaigning,
    /// The store has not given a usable response for a while.
    Unanswered { reason: String },
    /// The candidate does not lead yet.
    Waiting {
        position: u32,
        /// Whether another leader was observed. If not, the store may be delaying all grants.
        #[serde(skip)]
        has_other_leader: bool,
    },
    /// The candidate leads.
    Elected { token: Token },
    /// The lease TTL changed.
    Retimed { token: Token, ttl_ms: u64 },
    /// The candidate was asked to hand over, and did.
    Handover { token: Token },
    /// The candidate lost leadership involuntarily.
    Lost { token: Token, reason: &'static str },
    /// The candidate resigned.
    Resigned { token: Token },
    /// The candidate may not contend for now.
    Refused { reason: String },
    /// The health check failed `failures` times in a row.
    CheckFailed { failures: u32, reason: String },
}

/// Fields common to every JSON line.
#[derive(Debug, Serialize)]
struct CommonFields<'a> {
    #[serde(flatten)]
    when: time::LineTimestamp,
    election: &'a ElectionName,
    id: &'a CandidateId,
}

/// What to do after a campaign ends.
enum NextStep {
    Retry,
    Exit(Exit),
}

pub(crate) async fn run(mut args: CampaignArgs, global: &GlobalArgs, output: Output) -> CliResult {
    let global = &args.service.apply_to(global)?;
    let kubernetes_url = global.url.as_ref().filter(|url| store::is_kubernetes(url));
    args.health.default_to(kubernetes_url.and_then(service::endpoint));
    let mut signals = StopSignals::listen()?;
    queue::enable();
    let id = args.id.clone().map_or_else(|| random_id(std::process::id()), Ok)?;
    log::set_context(&[("election", args.election.as_str()), ("id", id.as_str())]);
    let mut builder =
        store::candidate_builder().drift(args.drift).timeout(global.request_timeout());
    if let Some(lease) = args.ttl {
        builder = builder.adaptive_ttl(args::ttl_bounds(lease));
    }
    let builder = realtime::with_hook(builder, realtime::hook_if_enabled(args.realtime)?);
    let target = targets::for_campaign(global)?;
    let held_tenures = Leads::default();
    let http_server = args.web.bind()?;
    let is_sidecar = kubernetes_url
        .is_some_and(|url| http_server.is_open() || service::strip_params(url) != *url);
    if http_server.is_open() {
        let setup = web::ServerSetup {
            reach: http_store_access(&target),
            drift: args.drift,
            leads: held_tenures.clone(),
            contends: vec![(args.election.clone(), id.to_string())],
        };
        web::serve(http_server, setup)?;
    }
    let elector = tokio::select! {
        connected = connect(target, builder, is_sidecar) => connected?,
        signal = signals.recv() => return Ok(Exit::from_signal(signal)),
    };
    held_tenures.count_renewals(&elector);
    if !output.json {
        tokio::spawn(log_outages(elector.clone(), args.election.to_string()));
    }
    let runner = CampaignRunner {
        blackout_reason: targets::store_url(global)
            .and_then(|url| StoreProfile::of(url).waiting_note()),
        ttl: args.ttl.map_or_else(|| elector.ttl(), |lease| lease.first().get()),
        last_event: RefCell::new(Event::Campaigning),
        elector,
        args,
        id,
        output,
        held_tenures,
    };
    let exit = runner.contend(&mut signals).await;
    runner.elector.close();
    exit
}

/// A sidecar waits for its store: if it exited, it would be restarted only after up to five minutes.
async fn connect(target: Target, builder: ElectorBuilder, is_sidecar: bool) -> CliResult<Elector> {
    loop {
        match target.clone().connect(builder.clone()).await {
            Err(failure) if is_sidecar && failure.exit == Exit::Unavailable => {
                outage::begin(Some(&failure.reason));
                tokio::time::sleep(CONNECT_RETRY_DELAY).await;
            }
            result => return result.inspect(|_| outage::end()),
        }
    }
}

/// Logs store outages whether the candidate leads or waits; [`Event::Unanswered`] is emitted only while it
/// waits. Both go through [`outage`], so an outage is logged once.
///
/// On a quorum, this observes the election. On an external store that would cost a connection or a watch, so
/// there it relies on failed requests.
async fn log_outages(elector: Elector, election: String) -> Option<()> {
    if elector.client().is_some() {
        return outage::observe(elector, election).await;
    }
    let mut events = elector.events();
    loop {
        match events.next().await?.kind {
            EventKind::Unanswered { why } => outage::begin(Some(&why)),
            EventKind::Answered => outage::end(),
            _ => {}
        }
    }
}

/// How the HTTP port connects to the same store or cluster.
fn http_store_access(target: &Target) -> StoreAccess {
    web::store_access(match target {
        Target::Store(url) => Target::Store(service::strip_params(url)),
        cluster => cluster.clone(),
    })
}

struct CampaignRunner {
    args: CampaignArgs,
    id: CandidateId,
    output: Output,
    elector: Elector,
    /// Describes when the store temporarily grants no leases, if it ever does.
    blackout_reason: Option<&'static str>,
    /// The initial lease TTL.
    ttl: Duration,
    /// The tenures that the HTTP port checks to report whether this process leads.
    held_tenures: Leads,
    /// The last event emitted. It is a `RefCell` because the campaign and the health check both emit.
    last_event: RefCell<Event>,
}

impl CampaignRunner {
    fn emit(&self, event: &Event) -> CliResult<()> {
        let previous = self.last_event.replace(event.clone());
        // A refusal repeats at every retry.
        if matches!((&previous, event), (Event::Refused { .. }, Event::Refused { .. })) {
            return Ok(());
        }
        if self.output.json {
            let when = time::LineTimestamp::now();
            let common = CommonFields { when, election: &self.args.election, id: &self.id };
            return self.output.data(&json::line(event, &common));
        }
        self.log(event, &previous);
        // The log ignores a closed pipe, but `tenure campaign | head` must end.
        let stdout = std::io::stdout();
        let errors = poll(&mut [PollFd::new(&stdout, PollFlags::ERR)], Some(&Timespec::default()));
        if errors == Ok(1) { Err(Failure::broken_pipe()) } else { Ok(()) }
    }

    fn log(&self, event: &Event, previous: &Event) {
        match event {
            Event::Campaigning => info!(target: TARGET, version = VERSION, "joining election"),
            Event::Unanswered { reason } if outage::record(true) => {
                warn!(target: TARGET, reason, "store is unavailable, retrying");
            }
            Event::Unanswered { .. } => {}
            Event::Waiting { position, has_other_leader } => {
                let has_queue = self.elector.capabilities().queue;
                let has_handed_over = matches!(previous, Event::Handover { .. });
                let position = has_queue.then_some(position);
                let note = has_handed_over.then_some(store::HANDOVER_NOTE).or(self.blackout_reason);
                let note = note.filter(|_| !has_queue && !has_other_leader);
                info!(target: TARGET, position, note, "waiting for leadership");
            }
            Event::Elected { token } => {
                outage::end();
                info!(target: TARGET, token = token.get(), "acquired leadership");
            }
            Event::Retimed { ttl_ms, .. } => info!(target: TARGET, ttl_ms, "lease TTL changed"),
            Event::Handover { token } => {
                info!(target: TARGET, token = token.get(), "handed over leadership");
            }
            Event::Lost { token, reason } => {
                warn!(target: TARGET, token = token.get(), reason, "lost leadership");
            }
            Event::Resigned { token } => {
                info!(target: TARGET, token = token.get(), "resigned leadership");
            }
            Event::Refused { reason } => {
                warn!(target: TARGET, reason, "cannot join the election yet");
            }
            Event::CheckFailed { reason, .. } => {
                warn!(target: TARGET, reason, "health check failed, leaving the election");
            }
        }
    }

    /// Repeats until a signal or a final result: waits until the health check passes, then campaigns until
    /// the check fails or the campaign ends.
    async fn contend(&self, signals: &mut StopSignals) -> CliResult {
        let value = self.args.value.as_ref().map_or(self.id.as_str(), Value::as_str);
        let candidate = self.elector.candidate(self.args.election.as_str(), self.id.as_str());
        let candidate = candidate.value(value).priority(self.args.priority);
        self.emit(&Event::Campaigning)?;
        // Set from a failed check until the next one that passes, so that each spell is reported only once.
        let mut is_unhealthy = false;
        loop {
            let on_failure = |reason| {
                let is_new = !std::mem::replace(&mut is_unhealthy, true);
                if is_new { self.emit(&Event::CheckFailed { failures: 1, reason }) } else { Ok(()) }
            };
            tokio::select! {
                passed = self.args.health.wait_until_healthy(on_failure) => passed?,
                signal = signals.recv() => return Ok(Exit::from_signal(signal)),
            }
            if std::mem::take(&mut is_unhealthy) {
                info!("health check passed, rejoining the election");
            }
            let campaign = candidate.clone().start().map_err(|error| to_failure(&error))?;
            let next_step = {
                // Dropping this future resigns, so emit the event first.
                let mut campaign_future = std::pin::pin!(self.run_campaign(campaign, signals));
                tokio::select! {
                    next_step = &mut campaign_future => next_step?,
                    (failures, reason) = self.args.health.wait_until_unhealthy() => {
                        is_unhealthy = true;
                        let previous = self.last_event.borrow().clone();
                        self.emit(&Event::CheckFailed { failures, reason })?;
                        if let Event::Elected { token } | Event::Retimed { token, .. } = previous {
                            self.emit(&Event::Resigned { token })?;
                        }
                        NextStep::Retry
                    }
                }
            };
            if let NextStep::Exit(exit) = next_step {
                return Ok(exit);
            }
            if let Ok(signal) = timeout(RETRY_DELAY, signals.recv()).await {
                return Ok(Exit::from_signal(signal));
            }
        }
    }

    /// Runs one campaign, which may span several tenures.
    async fn run_campaign(
        &self,
        mut campaign: Campaign,
        signals: &mut StopSignals,
    ) -> CliResult<NextStep> {
        loop {
            let elected = tokio::select! {
                elected = self.wait_until_elected(&mut campaign) => elected?,
                signal = signals.recv() => {
                    info!(reason = signal, "shutting down");
                    // A second signal skips the wait for a store that may be unresponsive.
                    tokio::select! {
                        () = campaign.withdraw(RESIGN_TIMEOUT) => {}
                        _ = signals.recv() => {}
                    }
                    return Ok(NextStep::Exit(Exit::from_signal(signal)));
                }
            };
            let leadership = match elected {
                Ok(leadership) => leadership,
                Err(error) => return self.on_refusal(&error),
            };
            let token = leadership.token();
            self.held_tenures.add(self.id.as_str(), leadership.lead());
            self.emit(&Event::Elected { token })?;
            match self.hold_leadership(leadership, signals).await? {
                None => {}
                Some(Exit::Negative) => return Ok(NextStep::Exit(Exit::Negative)),
                Some(exit) => {
                    // The release is in flight. It is complete when the campaign ends.
                    tokio::select! {
                        _ = timeout(RESIGN_TIMEOUT, campaign.elected()) => {}
                        _ = signals.recv() => {}
                    }
                    self.emit(&Event::Resigned { token })?;
                    return Ok(NextStep::Exit(exit));
                }
            }
        }
    }

    /// Waits for leadership. Emits `Waiting` after a delay, once the queue position is known: a
    /// busy or unreachable store may take longer than that delay to report it.
    async fn wait_until_elected(
        &self,
        campaign: &mut Campaign,
    ) -> CliResult<Result<Leadership, Error>> {
        let started_at = Instant::now();
        let mut is_reported = false;
        loop {
            if let Ok(elected) = timeout(WAIT_NOTICE_DELAY, campaign.elected()).await {
                return Ok(elected);
            }
            if let Some(position) = campaign.position() {
                if is_reported {
                    outage::end();
                }
                self.emit_waiting(position).await?;
                return tokio::select! {
                    elected = campaign.elected() => Ok(elected),
                    Err(failure) = self.report_outages(position) => Err(failure),
                };
            }
            if !is_reported && started_at.elapsed() >= NO_RESPONSE_NOTICE_DELAY {
                is_reported = true;
                let reason = no_response_reason(&self.elector, &self.args.election).await;
                self.emit(&Event::Unanswered { reason })?;
            }
        }
    }

    async fn emit_waiting(&self, position: u32) -> CliResult<()> {
        let leader = timeout(WAIT_NOTICE_DELAY, self.elector.leader(self.args.election.as_str()));
        let has_other_leader = !self.elector.capabilities().queue
            && matches!(leader.await, Ok(Ok(observation)) if observation.view.leader().is_some());
        self.emit(&Event::Waiting { position, has_other_leader })
    }

    /// Reports when an external store stops responding to a waiting candidate, and when the store
    /// responds again.
    async fn report_outages(&self, position: u32) -> CliResult<()> {
        if self.elector.client().is_some() {
            return Ok(());
        }
        let mut events = self.elector.events();
        while let Some(event) = events.next().await {
            match event.kind {
                EventKind::Unanswered { why } => self.emit(&Event::Unanswered { reason: why })?,
                EventKind::Answered => self.emit_waiting(position).await?,
                _ => {}
            }
        }
        Ok(())
    }

    /// Holds one tenure. Returns an exit code if the process should exit afterwards: `Negative` after a loss
    /// with `--on-lost exit`, and any other after resigning on a signal.
    async fn hold_leadership(
        &self,
        leadership: Leadership,
        signals: &mut StopSignals,
    ) -> CliResult<Option<Exit>> {
        let token = leadership.token();
        // If the TTL has already changed, the loop reports it.
        let mut ttl = self.ttl;
        loop {
            tokio::select! {
                lost = leadership.lost() => {
                    self.emit(&Event::Lost { token, reason: lost.loss.as_str() })?;
                    return Ok((self.args.on_lost == OnLost::Exit).then_some(Exit::Negative));
                }
                () = leadership.handover_asked() => {
                    // Emit before handing over, so that the successor's event cannot come first.
                    let emitted = self.emit(&Event::Handover { token });
                    leadership.hand_over();
                    return emitted.map(|()| None);
                }
                signal = signals.recv() => {
                    info!(reason = signal, "shutting down");
                    leadership.resign();
                    return Ok(Some(Exit::from_signal(signal)));
                }
                new_ttl = leadership.ttl_other_than(ttl) => {
                    ttl = new_ttl;
                    self.emit(&Event::Retimed { token, ttl_ms: time::millis(ttl) })?;
                }
            }
        }
    }

    fn on_refusal(&self, error: &Error) -> CliResult<NextStep> {
        match error {
            Error::Left => Ok(NextStep::Retry),
            Error::Refused(Refusal::Banned { .. } | Refusal::Limit { .. })
                if self.args.on_lost == OnLost::Standby =>
            {
                self.emit(&Event::Refused { reason: store::refusal_reason(error) })?;
                Ok(NextStep::Retry)
            }
            other => Err(to_failure(other)),
        }
    }
}

/// Finds out why the store has not responded to a campaign.
async fn no_response_reason(elector: &Elector, election: &ElectionName) -> String {
    let reason = async {
        match elector.client() {
            Some(client) => {
                match client.ask(ClientRequest::View { election: election.clone() }).await {
                    Ok(Reply::View(observation)) => observation.reason,
                    Ok(_) => None,
                    Err(error) => Some(error.to_string()),
                }
            }
            None => elector.refusals().next().await,
        }
    };
    let reason = timeout(NO_RESPONSE_NOTICE_DELAY, reason).await.ok().flatten();
    reason.unwrap_or_else(|| String::from("the store has not reported a leader"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn random_id_contains_the_pid_and_is_unique() {
        let id = random_id(std::process::id()).unwrap();
        assert!(id.as_str().contains(&std::process::id().to_string()), "{id}");
        assert_ne!(random_id(std::process::id()).unwrap(), id);
    }
}
