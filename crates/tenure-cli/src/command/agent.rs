//! `tenure agent`: the HTTP port for the programs of one host, in front of any store.

mod private;

use std::{ffi::OsString, time::Duration};

use clap::Args;
use serde_json::json;
use tenure_command::{
    args,
    error::{CliResult, Exit, Failure},
    global::GlobalArgs,
    help::epilogue,
    log::{VERSION, outage},
    output::{Output, queue},
    runtime::{StopSignals, block_on},
    store,
    targets::{self, Target},
    web::{self, HttpArgs, ServerSetup},
};
use tenure_core::timing::Drift;
use tenure_run::{Notify, ServiceManager};
use tenure_serve::http::{BoundServer, Leads, ShutdownHandle};

use crate::limits;

/// The address that the client libraries for other languages use by default.
const DEFAULT_HTTP_ADDR: &str = "127.0.0.1:7480";
/// How often to check the store, in order to log its outages.
const STORE_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Serve the HTTP API for Python, Node, Go and Java clients on a remote store
///
/// The agent serves the same HTTP API as a node, by default at 127.0.0.1:7480, and holds its
/// clients' leases in the store at --url. Run one agent on each host, so that it detects a client's
/// crash immediately.
///
/// With a command, it starts a private agent at a free port, sets TENURE_HTTP, and becomes that
/// command, with its signals and exit code. The agent is restarted if it dies, and ends after the
/// command.
#[derive(Debug, Args)]
#[command(after_help = epilogue(
    &[
        ("tenure agent -- gunicorn app:app", "run an application with its own agent"),
        ("tenure agent --url redis://10.0.0.1:6379", "keep the elections in Redis"),
        ("tenure agent --url tenure://n1:7001,n2:7001,n3:7001", "or in a Tenure cluster"),
    ],
    &[
        (Exit::Success, "stopped by a signal"),
        (Exit::Usage, "invalid command line or URL"),
        (Exit::Conflict, "the port is in use"),
        (Exit::Denied, "the store denied access"),
    ],
))]
pub(crate) struct AgentArgs {
    #[command(flatten)]
    web: HttpArgs,
    /// How much faster or slower than true time each clock may run
    #[arg(long, value_name = "SHARE", default_value = "1%", value_parser = args::drift)]
    drift: Drift,
    /// The application to run, and its arguments
    #[arg(last = true, value_name = "COMMAND", conflicts_with_all = ["http_probes", "http_certs"])]
    command: Vec<OsString>,
}

pub(crate) fn run(args: AgentArgs, global: &GlobalArgs, output: Output) -> CliResult<u8> {
    if !args.command.is_empty() {
        return private::exec(args, global, output);
    }
    let exit = match std::env::var(private::ROLE_VAR) {
        Ok(role) => block_on(private::run_helper(&role, &args, global)),
        Err(_) => block_on(run_shared(args, global, output)),
    };
    exit.map(Exit::code)
}

/// Runs the agent of a host until a signal stops it.
async fn run_shared(mut args: AgentArgs, global: &GlobalArgs, output: Output) -> CliResult {
    let mut signals = StopSignals::listen()?;
    queue::enable();
    let target = resolve_target(global)?;
    args.web.http.get_or_insert_with(|| String::from(DEFAULT_HTTP_ADDR));
    let server = args.web.bind()?;
    let url = server.url().unwrap_or_default();
    let shutdown = serve(server, &target, args.drift)?;
    if output.json {
        output.data(&json!({ "event": "agent_started", "http": url }).to_string())?;
    } else {
        tracing::info!(http = url, version = VERSION, "listening");
    }
    ServiceManager::from_env(Notify::Auto)?.notify("READY=1");
    tokio::select! {
        Err(failure) = check_access(target, global) => return Err(failure),
        never = outage::poll(STORE_POLL_INTERVAL, || shutdown.check_store()) => match never {},
        reason = signals.recv() => tracing::info!(reason, "shutting down"),
    }
    tokio::select! {
        () = shutdown.drain(false) => {}
        _ = signals.recv() => {}
    }
    shutdown.close(Duration::ZERO).await;
    Ok(Exit::Success)
}

fn resolve_target(global: &GlobalArgs) -> CliResult<Target> {
    let target = targets::for_campaign(global)?;
    if matches!(&target, Target::Store(url) if matches!(url.scheme(), "file" | "mem")) {
        return Err(Failure::usage(
            "an agent cannot hold elections in files or in memory",
            "such elections end when the agent exits, but its clients would keep working",
            format!(
                "on a single host, run a node instead: tenure node --id a --http {DEFAULT_HTTP_ADDR}"
            ),
        ));
    }
    Ok(target)
}

fn serve(server: BoundServer, target: &Target, drift: Drift) -> CliResult<ShutdownHandle> {
    limits::raise_open_files();
    let shutdown = server.shutdown_handle();
    let reach = web::store_access(target.clone());
    web::serve(
        server,
        ServerSetup { reach, drift, leads: Leads::default(), contends: Vec::new() },
    )?;
    Ok(shutdown)
}

/// Fails if the store refuses this agent, since an operator has to fix that. An unavailable store is not an
/// error: it may come back.
async fn check_access(target: Target, global: &GlobalArgs) -> CliResult<()> {
    match target.connect(store::elector_builder(global).only_looks(true)).await {
        Ok(elector) => elector.close(),
        Err(failure) if failure.exit == Exit::Unavailable => {}
        Err(failure) => return Err(failure),
    }
    Ok(())
}
