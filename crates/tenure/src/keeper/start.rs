//! How a keeper begins: its thread, and its way to the store.

use std::{collections::BTreeMap, sync::Arc};

use core::time::Duration;
use tenure_core::{
    backend::Connect,
    candidate::{Contender, Ticket},
    timing::{Drift, adaptive::TtlRange},
};
#[cfg(has = "client")]
use tenure_quorum::client::{Client, ClientOptions, Endpoint};
#[cfg(has = "quorum")]
use tenure_quorum::transport::LocalClient;
use tokio::{
    runtime::Handle,
    sync::{
        mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel},
        oneshot, watch,
    },
};

#[cfg(has = "client")]
use super::quorum::QuorumLine;
use super::{Contests, Destination, Keeper, Line, Observers, Order, Silence, store::StoreLine};
use crate::{
    Error,
    shared::{ElectorState, Validity},
    stores::{self, OpenStore, Opener},
};

/// How the keeper reaches the store.
#[derive(Debug)]
pub(crate) enum Reach {
    #[cfg(has = "client")]
    Endpoints(Vec<Endpoint>, ClientOptions),
    #[cfg(has = "quorum")]
    Node(LocalClient),
    /// A node in this process, and other nodes for when it is away.
    #[cfg(has = "quorum")]
    NodeOr(LocalClient, Vec<Endpoint>, ClientOptions),
    Store {
        connect: Connect,
        /// The application's own store; none for the one that the URL names.
        own: Option<Opener>,
        /// The death of this process proves that its work has stopped.
        local_proof: bool,
    },
}

/// What a keeper is started with.
#[derive(Debug)]
pub(crate) struct Setting {
    pub(crate) reach: Reach,
    pub(crate) ttl: TtlRange,
    /// The time that it takes to stop the work before the lease is over.
    pub(crate) reserve: Duration,
    pub(crate) drift: Drift,
    /// What the keeper's thread does first.
    pub(crate) first: Option<fn() -> std::io::Result<()>>,
    /// The tenure that the keeper's first campaign goes on with, and a random number.
    pub(crate) resumes: Option<(Ticket, u64)>,
}

/// A keeper that runs.
#[derive(Debug)]
pub(crate) struct Running {
    pub(crate) reached: Destination,
    pub(crate) orders: UnboundedSender<Order>,
    pub(crate) shared: Arc<ElectorState>,
    /// Runs on the keeper's thread.
    pub(crate) runtime: Handle,
}

/// Starts the thread; ready when the store is reached. The connection lives on that thread too:
/// an application that blocks its own runtime cannot hold up a renewal.
pub(crate) async fn start(setting: Setting) -> Result<Running, Error> {
    let (orders, ordered) = unbounded_channel();
    let (ready, started) = oneshot::channel();
    let (renewed, renewals) = watch::channel(Duration::ZERO);
    let validity = Validity::new(setting.ttl.first(), renewals);
    let shared = Arc::new(ElectorState::new(validity, orders.downgrade()));
    shared.set_ticket_out(setting.resumes.is_some());
    let kept = Arc::clone(&shared);
    let thread = std::thread::Builder::new().name(String::from("tenure-keeper"));
    let thread = thread.spawn(move || {
        let first = setting.first.map_or(Ok(()), |first| first());
        // Not before: it must not be dropped by an asynchronous caller that gets no thread.
        let build = || tokio::runtime::Builder::new_current_thread().enable_all().build();
        match first.and_then(|()| build()) {
            // As a task: the thread would wake itself once more whenever the future is woken that it waits for.
            Ok(runtime) => {
                let living = runtime.spawn(live(setting, kept, renewed, ready, ordered));
                // A panic was reported, and ends the thread like anything else.
                let _ = runtime.block_on(living);
            }
            // When the caller has gone it cannot be told.
            Err(error) => _ = ready.send(Err(Error::Thread(error))),
        }
    });
    thread.map_err(Error::Thread)?;
    let (reached, runtime) = started.await.unwrap_or(Err(Error::Closed))?;
    Ok(Running { reached, orders, shared, runtime })
}

async fn live(
    setting: Setting,
    shared: Arc<ElectorState>,
    renewed: watch::Sender<Duration>,
    ready: oneshot::Sender<Result<(Destination, Handle), Error>>,
    ordered: UnboundedReceiver<Order>,
) {
    let Setting { reach, ttl, reserve, drift, first: _, resumes } = setting;
    #[cfg(has = "client")]
    let is_on_node = !matches!(reach, Reach::Endpoints(..) | Reach::Store { .. });
    let (reached, line, mut contender) = match reached(reach, ttl, drift, &shared).await {
        Ok(reached) => reached,
        Err(error) => {
            // When the caller has gone it cannot be told; there is nothing to keep either way.
            let _ = ready.send(Err(error));
            return;
        }
    };
    contender.set_reserve(reserve);
    let mut contests = Contests::new(Arc::clone(&shared));
    // Whoever finds the file replaced that the leader has locked waits for as long as its lease.
    contests.ended_may_stop = matches!(reached, Destination::Store(_, Some(_), _));
    let keeper = Keeper {
        contender,
        line,
        contests,
        postponed: BTreeMap::new(),
        observers: Observers::default(),
        silence: Silence::None,
        resumes,
        settling: Vec::new(),
        reached: reached.clone(),
        #[cfg(has = "client")]
        is_on_node,
        shared,
        renewed,
        closed: false,
    };
    if ready.send(Ok((reached, Handle::current()))).is_ok() {
        keeper.run(ordered).await;
    }
}

async fn reached(
    reach: Reach,
    ttl: TtlRange,
    drift: Drift,
    shared: &ElectorState,
) -> Result<(Destination, Line, Contender), Error> {
    match reach {
        #[cfg(has = "client")]
        Reach::Endpoints(endpoints, options) => {
            Ok(through(Client::connect(endpoints, options).await?, ttl, drift))
        }
        #[cfg(has = "quorum")]
        Reach::Node(end) => Ok(through(Client::local(end), ttl, drift)),
        #[cfg(has = "quorum")]
        Reach::NodeOr(end, others, options) => {
            Ok(through(Client::local_or(end, others, &options)?, ttl, drift))
        }
        Reach::Store { connect, own, local_proof } => {
            let OpenStore { backend, locks, memory } = stores::connect(&connect, own).await?;
            let capabilities = backend.capabilities();
            if !ttl.is_fixed() {
                return Err(Error::FixedTtl { store: capabilities.store.clone() });
            }
            let ttl = ttl.longest();
            let ttl = capabilities.lease(ttl).map_err(|shortest| Error::TtlTooShort {
                store: capabilities.store.clone(),
                given: ttl.get(),
                shortest,
            })?;
            let drift = match capabilities.pads_leases {
                true => drift,
                false => drift.of_both_sides(),
            };
            if let Some((memory, orders)) = memory.clone().zip(shared.sender()) {
                shared.memory.get_or_init(|| memory).join(&orders);
            }
            let (timeout, process) = (connect.timeout, connect.process);
            let line = StoreLine::new(Arc::clone(&backend), memory, ttl, timeout, process);
            if local_proof {
                line.show_oneself();
            }
            let contender = Contender::new(connect.process, ttl, drift);
            let reached = Destination::Store(backend, locks, line.refusals());
            Ok((reached, Line::Store(line.into()), contender))
        }
    }
}

#[cfg(has = "client")]
fn through(client: Client, ttl: TtlRange, drift: Drift) -> (Destination, Line, Contender) {
    let contender = Contender::new(client.process(), ttl, drift).asking_on();
    let line = QuorumLine::new(client.clone());
    (Destination::Quorum(client), Line::Quorum(line.into()), contender)
}
