//! Starts the lease worker's thread and connects it to the store.

use std::{collections::BTreeMap, sync::Arc};

use core::time::Duration;
use tenure_core::{
    backend::{Connect, ConnectMode},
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
        mpsc::{UnboundedSender, unbounded_channel},
        oneshot, watch,
    },
};

#[cfg(has = "client")]
use super::quorum::QuorumConnection;
use super::{
    CampaignTable, CommandReceiver, Connection, LeaseWorker, Observers, ResponseWatchdog,
    WorkerCommand,
    external::StoreConnection,
    shared::{ElectorState, SessionLease},
};
use crate::{
    Error,
    storage::{self, ConnectedStore, StoreHandle, StoreOpener},
};

/// What the lease worker connects to.
#[derive(Debug)]
pub(crate) enum ConnectTarget {
    #[cfg(has = "client")]
    Endpoints(Vec<Endpoint>, ClientOptions),
    #[cfg(has = "quorum")]
    Node(LocalClient),
    /// A node in this process, with other nodes as a fallback.
    #[cfg(has = "quorum")]
    NodeWithFallback(LocalClient, Vec<Endpoint>, ClientOptions),
    Store {
        connect: Connect,
        mode: ConnectMode,
        /// Opens a custom store. If `None`, the URL selects the store.
        opener: Option<StoreOpener>,
        /// The death of this process proves that its work has stopped.
        local_proof: bool,
    },
}

#[derive(Debug)]
pub(crate) struct WorkerConfig {
    pub(crate) target: ConnectTarget,
    pub(crate) ttl: TtlRange,
    /// The time needed to stop the work before the lease expires.
    pub(crate) time_to_stop: Duration,
    pub(crate) drift: Drift,
    /// Runs first on the worker's thread.
    pub(crate) on_thread_start: Option<fn() -> std::io::Result<()>>,
    /// The tenure that the first campaign resumes, and a random seed.
    pub(crate) resume: Option<(Ticket, u64)>,
}

/// A running lease worker.
#[derive(Debug)]
pub(crate) struct WorkerHandle {
    pub(crate) store: StoreHandle,
    pub(crate) commands: UnboundedSender<WorkerCommand>,
    pub(crate) shared: Arc<ElectorState>,
    /// The runtime of the worker's thread.
    pub(crate) runtime: Handle,
}

/// Spawns the worker thread, and waits until it has connected to the store. The connection also
/// lives on that thread, so an application that blocks its own runtime cannot delay a renewal.
pub(crate) async fn start(config: WorkerConfig) -> Result<WorkerHandle, Error> {
    let (commands, commands_rx) = unbounded_channel();
    let commands_rx = CommandReceiver(commands_rx);
    let (ready_tx, ready_rx) = oneshot::channel();
    let (renewal_latency, renewals) = watch::channel(Duration::ZERO);
    let validity = SessionLease::new(config.ttl.first(), renewals);
    let shared = Arc::new(ElectorState::new(validity, commands.downgrade()));
    // An elector that resumes a tenure follows the rules of `Lead::ticket` from the start.
    shared.set_ticket_issued(config.resume.is_some());
    let worker_shared = Arc::clone(&shared);
    #[cfg(test)]
    if crate::system::simulation::is_active() {
        tokio::spawn(run_worker(config, worker_shared, renewal_latency, ready_tx, commands_rx));
        let (store, runtime) = ready_rx.await.unwrap_or(Err(Error::Closed))?;
        return Ok(WorkerHandle { store, commands, shared, runtime });
    }
    let thread = std::thread::Builder::new().name(String::from("tenure-keeper"));
    let thread = thread.spawn(move || {
        let init = config.on_thread_start.map_or(Ok(()), |init| init());
        // Build the runtime on this thread: if spawning failed, dropping it in the async caller
        // would panic.
        let build = || tokio::runtime::Builder::new_current_thread().enable_all().build();
        match init.and_then(|()| build()) {
            // Spawn a task: with `block_on` alone, each wakeup of the future would wake the thread
            // one extra time.
            Ok(runtime) => {
                let task = runtime.spawn(run_worker(
                    config,
                    worker_shared,
                    renewal_latency,
                    ready_tx,
                    commands_rx,
                ));
                // A panic has already been reported, and simply ends the thread.
                let _ = runtime.block_on(task);
            }
            // The caller may have been cancelled.
            Err(error) => _ = ready_tx.send(Err(Error::Thread(error))),
        }
    });
    thread.map_err(Error::Thread)?;
    let (store, runtime) = ready_rx.await.unwrap_or(Err(Error::Closed))?;
    Ok(WorkerHandle { store, commands, shared, runtime })
}

async fn run_worker(
    config: WorkerConfig,
    shared: Arc<ElectorState>,
    renewal_latency: watch::Sender<Duration>,
    mut ready_tx: oneshot::Sender<Result<(StoreHandle, Handle), Error>>,
    commands_rx: CommandReceiver,
) {
    let WorkerConfig { target, ttl, time_to_stop, drift, on_thread_start: _, resume } = config;
    #[cfg(has = "client")]
    let is_on_node = !matches!(target, ConnectTarget::Endpoints(..) | ConnectTarget::Store { .. });
    let connected = tokio::select! {
        connected = connect_store(target, ttl, drift, &shared) => connected,
        () = ready_tx.closed() => return,
    };
    let (store, connection, mut contender) = match connected {
        Ok(connected) => connected,
        Err(error) => {
            // The caller may have been cancelled. Either way there is nothing to clean up.
            let _ = ready_tx.send(Err(error));
            return;
        }
    };
    contender.set_reserve(time_to_stop);
    let mut campaigns = CampaignTable::new(Arc::clone(&shared));
    // With the file store, a successor that finds the leader's lock file replaced waits out the
    // leader's lease.
    campaigns.successor_awaits_lease_expiry = matches!(store, StoreHandle::Store(_, Some(_), _));
    let worker = LeaseWorker {
        contender,
        connection,
        published_lease: None,
        campaigns,
        postponed_campaigns: BTreeMap::new(),
        observers: Observers::default(),
        watchdog: ResponseWatchdog::Idle,
        resume,
        idle_waiters: Vec::new(),
        store: store.clone(),
        #[cfg(has = "client")]
        uses_embedded_node: is_on_node,
        shared,
        renewal_latency,
        is_closed: false,
    };
    if ready_tx.send(Ok((store, Handle::current()))).is_ok() {
        worker.run(commands_rx).await;
    }
}

async fn connect_store(
    target: ConnectTarget,
    ttl: TtlRange,
    drift: Drift,
    shared: &ElectorState,
) -> Result<(StoreHandle, Connection, Contender), Error> {
    match target {
        #[cfg(has = "client")]
        ConnectTarget::Endpoints(endpoints, options) => {
            Ok(connect_quorum(Client::connect(endpoints, options).await?, ttl, drift))
        }
        #[cfg(has = "quorum")]
        ConnectTarget::Node(local_client) => {
            Ok(connect_quorum(Client::local(local_client), ttl, drift))
        }
        #[cfg(has = "quorum")]
        ConnectTarget::NodeWithFallback(local_client, fallback_endpoints, options) => {
            Ok(connect_quorum(
                Client::local_or(local_client, fallback_endpoints, &options)?,
                ttl,
                drift,
            ))
        }
        ConnectTarget::Store { connect, mode, opener, local_proof } => {
            let ConnectedStore { backend, locks, mem_store: memory } =
                storage::connect(&connect, mode, opener).await?;
            let capabilities = backend.capabilities();
            if !ttl.is_fixed() {
                return Err(Error::FixedTtl { store: capabilities.store.clone() });
            }
            let ttl = ttl.max_ttl();
            // A reader holds no lease, so the store's minimum does not apply.
            let lease =
                capabilities.lease(ttl).or_else(|min| connect.only_looks.then_some(ttl).ok_or(min));
            let ttl = lease.map_err(|shortest| Error::TtlTooShort {
                store: capabilities.store.clone(),
                given: ttl.get(),
                shortest,
            })?;
            // Unless the store allows for the drift of its own clock, the holder must allow for both clocks.
            let drift = if capabilities.pads_leases { drift } else { drift.of_both_sides() };
            if let Some((memory, commands)) = memory.clone().zip(shared.command_sender()) {
                shared.mem_store.get_or_init(|| memory).register_worker(commands.downgrade());
            }
            let timeout = connect.timeout;
            let process = connect.process;
            let connection =
                StoreConnection::new(Arc::clone(&backend), memory, ttl, timeout, process);
            if local_proof {
                connection.enable_death_proof();
            }
            let contender = Contender::new(connect.process, ttl, drift)
                .with_renewal_mode(backend.renewal_mode())
                .with_controls(backend.controls().is_some());
            let store = StoreHandle::Store(backend, locks, connection.refusals());
            Ok((store, Connection::Store(connection.into()), contender))
        }
    }
}

#[cfg(has = "client")]
fn connect_quorum(
    client: Client,
    ttl: TtlRange,
    drift: Drift,
) -> (StoreHandle, Connection, Contender) {
    let contender = Contender::new(client.process(), ttl, drift).keep_session_while_waiting();
    let connection = QuorumConnection::new(client.clone());
    (StoreHandle::Quorum(client), Connection::Quorum(connection.into()), contender)
}
