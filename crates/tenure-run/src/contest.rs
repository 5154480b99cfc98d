//! The side of the supervisor that talks to the store: a thread of its own with an async runtime,
//! so that nothing on the way to the store can hold up the supervision of the command.

mod lease;
mod pause;
mod reports;
mod side;
mod words;

use tenure::Elector;
use tenure_command::{
    args,
    error::{Failure, Outcome},
    realtime,
};
use tenure_core::{CandidateId, ElectionName, View};
use tenure_quorum::node::Node;
use tenure_serve::http::{Bound, Leads};
use tokio::{
    sync::{
        mpsc::UnboundedReceiver,
        watch::{self, Sender},
    },
    task::JoinSet,
};

use crate::{connection, preempt::AbortOnDrop, settings::Settings, slate::Slate, slots};
use side::Side;

pub(crate) use lease::Lease;
pub(crate) use reports::ServiceUpdates;
pub(crate) use words::{Bell, News, Order, Orders, Voice};

/// What the supervisor and the store's thread both see.
pub(crate) struct Shared {
    pub(crate) lease: Lease,
    pub(crate) leads: Leads,
    pub(crate) updates: ServiceUpdates,
}

/// Connects, then does what it is told until nobody gives orders any more. The slate says in which
/// tenure this instance took its slot, if it did.
pub(crate) async fn serve(
    settings: Settings,
    candidate: CandidateId,
    Shared { lease, leads, updates }: Shared,
    web: Bound,
    voice: Voice,
    slate: Slate,
    mut orders: UnboundedReceiver<Order>,
) {
    let budget = settings.budget;
    let how = tenure_command::store::contender().adaptive_ttl(args::bounds(settings.lease));
    let how = realtime::elector(how, settings.realtime).time_to_stop(budget.time_to_stop());
    // The command and its children may outlive the process that holds the lease by a moment.
    let how = how.drift(budget.drift).timeout(settings.patience).local_proof(false);
    let mut web = Some(web);
    // Also while it connects: meanwhile nobody is known to lead.
    if let Err(failure) = show(&settings, &candidate, &mut web, &leads, None) {
        return refuse(failure, &voice, &mut orders).await;
    }
    let told = voice.clone();
    let (elector, node) =
        match connection::open(&settings, &how, |why| told.tell(News::Unreached(why))).await {
            Ok(connected) => connected,
            Err(failure) => return refuse(failure, &voice, &mut orders).await,
        };
    leads.count_renewals(&elector);
    if settings.options.who.preempt && elector.client().is_none() {
        let failure = Failure::usage(
            "--preempt does not work here",
            format!("{} knows no priorities", elector.capabilities().store),
            "a quorum of Tenure nodes (--peers, tenure://...) does; or leave --preempt out",
        );
        return refuse(failure, &voice, &mut orders).await;
    }
    if let Err(failure) = show(&settings, &candidate, &mut web, &leads, node.as_ref()) {
        return refuse(failure, &voice, &mut orders).await;
    }
    voice.tell(News::Connected);
    let told = voice.clone();
    let node = connection::keep(&settings, node, &elector, move |vote| told.tell(News::Vote(vote)));
    let (sees, vacant) = watch::channel(false);
    let watching = follow(elector.clone(), settings.election.clone(), voice.clone(), sees);
    let watching = tokio::spawn(watching);
    let refusing = tokio::spawn(tell_refusals(elector.clone(), voice.clone()));
    let program = settings.program.as_ref().map(|program| program.name.as_os_str());
    let by = settings.work.is_some().then(|| slots::signature(&candidate, program));
    let mut side = Side {
        settings,
        candidate,
        elector,
        lease,
        leads,
        voice,
        vacant,
        campaigns: Vec::new(),
        declining: JoinSet::new(),
        claim: None,
        is_elsewhere: false,
        by: by.unwrap_or_default(),
        taken: None,
        yielded: None,
        slate,
        updates,
    };
    while let Some(order) = orders.recv().await {
        match order {
            Order::Contend => side.contend(&mut orders).await,
            Order::Release { .. } => side.leave().await,
            Order::Finished(_) => {}
        }
    }
    watching.abort();
    refusing.abort();
    side.elector.close();
    if let Some(node) = node {
        node.abort();
        // With it the node ends, and hands over what it leads.
        let _ = node.await;
    }
}

/// Says why it cannot go on. Whatever is ordered then, nothing is held.
async fn refuse(failure: Failure, voice: &Voice, orders: &mut UnboundedReceiver<Order>) {
    voice.tell(News::Failed(failure));
    while orders.recv().await.is_some() {
        voice.tell(News::Released);
    }
}

/// Answers HTTP, when that was asked for and is not done yet.
fn show(
    settings: &Settings,
    candidate: &CandidateId,
    web: &mut Option<Bound>,
    leads: &Leads,
    node: Option<&Node>,
) -> Outcome<()> {
    let Some(reach) = settings.store.reach(node) else {
        // The node in this process has to run first.
        return web.as_mut().map_or(Ok(()), tenure_command::web::begin);
    };
    let Some(web) = web.take().filter(Bound::is_open) else { return Ok(()) };
    let (drift, leads) = (settings.budget.drift, leads.clone());
    let contends = settings.elections().into_iter().map(|slot| (slot, candidate.to_string()));
    let contends = contends.collect();
    tenure_command::web::serve(web, tenure_command::web::Setup { reach, drift, leads, contends })
}

/// Tells what the store refuses: nobody else leads then, and nobody may wait without a word.
async fn tell_refusals(elector: Elector, voice: Voice) {
    let mut refusals = elector.refusals();
    while let Some(why) = refusals.next().await {
        voice.tell(News::ShutOut(why));
    }
}

/// Tells each change of the election, and when it stays unknown who leads.
async fn follow(elector: Elector, election: ElectionName, voice: Voice, vacant: Sender<bool>) {
    let Ok(mut observer) = elector.observe(election.as_str()).await else { return };
    let mut late = None;
    while let Some(sighting) = observer.changed().await {
        if sighting.view != View::Unknown {
            late = None;
        } else if late.is_none() {
            // Another reason for the same silence does not begin it anew.
            late = Some(AbortOnDrop(voice.tell_when_late(News::Late { contends: false })));
        }
        vacant.send_replace(sighting.view == View::Vacant);
        voice.tell(News::Seen(Box::new(sighting)));
    }
}
