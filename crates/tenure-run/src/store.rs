//! All communication with the store. The supervisor runs it in the *store thread*, which has its own
//! async runtime, so that store I/O cannot block the supervision of the command.

mod campaigner;
mod channel;
pub(crate) mod connection;
mod embedded_node;
pub(crate) mod host_lock;
mod job;
mod lease;
mod overtaken;
mod pause;
pub(crate) mod preempt;
mod reports;
mod siblings;

use tenure::{Elector, internal::ElectorBuilderExt};
use tenure_command::{
    args,
    error::{CliResult, Failure},
    realtime,
};
use tenure_core::{CandidateId, ElectionName, View};
use tenure_quorum::node::Node;
use tenure_serve::http::{BoundServer, Leads};
use tokio::{
    sync::{
        mpsc::UnboundedReceiver,
        watch::{self, Sender},
    },
    task::JoinSet,
};

use self::preempt::AbortOnDrop;
use crate::{
    ipc::shared_deadline::SharedDeadline,
    settings::{Settings, WorkKind},
};
use campaigner::Campaigner;
use job::JobRunner;

pub(crate) use channel::{CommandSender, EventSender, StoreCommand, StoreEvent, Waker};
pub(crate) use lease::SharedLease;
pub(crate) use reports::ServiceUpdates;
pub(crate) use siblings::observed_slot_count;

/// State shared by the supervisor and the store thread.
pub(crate) struct Shared {
    pub(crate) lease: SharedLease,
    pub(crate) leadership_registry: Leads,
    pub(crate) updates: ServiceUpdates,
}

/// Connects, then executes commands until their channel closes. `shm` records in which tenure, if
/// any, this instance took its slot.
pub(crate) async fn serve(
    settings: Settings,
    candidate: CandidateId,
    Shared { lease, leadership_registry, updates }: Shared,
    http_server: BoundServer,
    events: EventSender,
    shm: SharedDeadline,
    mut commands: UnboundedReceiver<StoreCommand>,
) {
    let budget = settings.budget;
    let builder = tenure_command::store::candidate_builder()
        .adaptive_ttl(args::ttl_bounds(settings.ttl_range));
    let builder =
        realtime::with_hook(builder, settings.realtime).time_to_stop(budget.time_to_stop());
    // The command and its children may outlive the process that holds the lease by a moment.
    let builder = builder.drift(budget.drift).timeout(settings.request_timeout).local_proof(false);
    let is_brief = settings.work_kind() != WorkKind::Service && settings.elections().len() == 1;
    let builder = if is_brief { builder.listen_lazily() } else { builder };
    let mut http_server = Some(http_server);
    // Serve HTTP while connecting, too; the leader is unknown until then.
    if let Err(failure) =
        serve_http(&settings, &candidate, &mut http_server, &leadership_registry, None)
    {
        return report_fatal(failure, &events, &mut commands).await;
    }
    let sender = events.clone();
    let (elector, node) = match connection::open(&settings, &builder, |error| {
        sender.send(StoreEvent::Unreachable(error));
    })
    .await
    {
        Ok(connected) => connected,
        Err(failure) => return report_fatal(failure, &events, &mut commands).await,
    };
    leadership_registry.count_renewals(&elector);
    if settings.options.candidate.preempt && elector.client().is_none() {
        let failure = Failure::usage(
            "--preempt is not supported here",
            format!("{} does not support priorities", elector.capabilities().store),
            "a quorum of Tenure nodes (--peers, tenure://...) does; or omit --preempt",
        );
        return report_fatal(failure, &events, &mut commands).await;
    }
    if let Err(failure) =
        serve_http(&settings, &candidate, &mut http_server, &leadership_registry, node.as_ref())
    {
        return report_fatal(failure, &events, &mut commands).await;
    }
    events.send(StoreEvent::Connected);
    let sender = events.clone();
    let node = connection::spawn_node_supervisor(&settings, node, &elector, move |vote| {
        sender.send(StoreEvent::VotingChanged(vote));
    });
    let (vacant_tx, vacancy) = watch::channel(false);
    let (views_tx, views) = watch::channel(View::Unknown);
    let overtaken =
        overtaken::report_overtaken(elector.clone(), settings.clone(), events.clone(), views);
    let _overtaken_task = AbortOnDrop(tokio::spawn(overtaken));
    let observer_task = forward_observations(
        elector.clone(),
        settings.election.clone(),
        events.clone(),
        vacant_tx,
        views_tx,
    );
    let observer_task = tokio::spawn(observer_task);
    let refusal_task = tokio::spawn(forward_refusals(elector.clone(), events.clone()));
    let job = JobRunner::new(&settings, &candidate, &elector, events.clone(), shm);
    let mut campaigner = Campaigner {
        settings,
        candidate,
        elector,
        lease,
        leadership_registry,
        events,
        vacancy,
        campaigns: Vec::new(),
        withdrawals: JoinSet::new(),
        socket_lock: None,
        lock_conflict_reported: false,
        has_unused_campaign: false,
        job,
        updates,
    };
    while let Some(command) = commands.recv().await {
        match command {
            StoreCommand::Campaign { has_priority } => {
                campaigner.contend(has_priority, &mut commands).await;
            }
            StoreCommand::Release { .. } => campaigner.leave_queues().await,
            StoreCommand::ReadSlot => _ = campaigner.report_settled_slot().await,
            StoreCommand::Finished(..) => {}
        }
    }
    observer_task.abort();
    refusal_task.abort();
    campaigner.elector.close();
    if let Some(node) = node {
        node.abort();
        // Dropping the task stops the node, which hands over its quorum leadership.
        let _ = node.await;
    }
}

/// Reports a fatal error. Nothing is held, so every later command is answered with `Released`.
async fn report_fatal(
    failure: Failure,
    events: &EventSender,
    commands: &mut UnboundedReceiver<StoreCommand>,
) {
    events.send(StoreEvent::Failed(failure));
    while commands.recv().await.is_some() {
        events.send(StoreEvent::Released);
    }
}

/// Starts the HTTP server, if configured and not yet started. `serve` calls this before and after it connects:
/// with an embedded node, the first call serves only the probes, and the second, which has the node, the rest.
fn serve_http(
    settings: &Settings,
    candidate: &CandidateId,
    http_server: &mut Option<BoundServer>,
    leadership_registry: &Leads,
    node: Option<&Node>,
) -> CliResult<()> {
    let Some(store_access) = settings.store.store_access(node) else {
        // The embedded node has to start first.
        return http_server.as_mut().map_or(Ok(()), tenure_command::web::serve_probes);
    };
    let Some(http_server) = http_server.take().filter(BoundServer::is_open) else { return Ok(()) };
    let drift = settings.budget.drift;
    let leadership_registry = leadership_registry.clone();
    let candidacies = settings.elections().into_iter().map(|slot| (slot, candidate.to_string()));
    let candidacies = candidacies.collect();
    tenure_command::web::serve(
        http_server,
        tenure_command::web::ServerSetup {
            reach: store_access,
            drift,
            leads: leadership_registry,
            contends: candidacies,
        },
    )
}

/// Forwards the store's refusals, so that the instance does not wait silently with no leader.
async fn forward_refusals(elector: Elector, events: EventSender) {
    let mut refusals = elector.refusals();
    while let Some(error) = refusals.next().await {
        events.send(StoreEvent::Denied(error));
    }
}

/// Forwards each change of the election. It also runs two timers: `Unresponsive` is sent if the leader stays
/// unknown, and `GrantOverdue` after each new tenure, to detect another process that uses our id.
async fn forward_observations(
    elector: Elector,
    election: ElectionName,
    events: EventSender,
    vacancy: Sender<bool>,
    views: Sender<View>,
) {
    let Ok(mut observer) = elector.observe(election.as_str()).await else { return };
    let mut timeout_task = None;
    let mut grant_timer = None;
    while let Some(observation) = observer.changed().await {
        if let Some(token) = observation.view.leader().map(|leader| leader.token)
            && grant_timer.as_ref().is_none_or(|(timed_token, _)| *timed_token != token)
        {
            let timer = events.send_after_timeout(StoreEvent::GrantOverdue(token));
            grant_timer = Some((token, AbortOnDrop(timer)));
        }
        if observation.view != View::Unknown {
            timeout_task = None;
        } else if timeout_task.is_none() {
            // A new reason for the same outage does not restart the timer.
            timeout_task = Some(AbortOnDrop(events.send_after_timeout(StoreEvent::Unresponsive)));
        }
        views.send_replace(observation.view.clone());
        vacancy.send_replace(observation.view == View::Vacant);
        events.send(StoreEvent::Observed(Box::new(observation)));
    }
}
