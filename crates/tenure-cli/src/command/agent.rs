//! `tenure agent`: the HTTP port for the programs of one host, in front of any store.

use std::time::Duration;

use clap::Args;
use serde_json::json;
use tenure_command::{
    args,
    error::{CliResult, Exit, Failure},
    global::GlobalArgs,
    help::epilogue,
    log::{VERSION, outage},
    output::{Output, queue},
    runtime::StopSignals,
    store,
    targets::{self, Target},
    web::{self, HttpArgs, ServerSetup},
};
use tenure_core::timing::Drift;
use tenure_run::{Notify, ServiceManager};
use tenure_serve::http::Leads;

use crate::limits;

/// The address that the client libraries for other languages use by default.
const DEFAULT_HTTP_ADDR: &str = "127.0.0.1:7480";
/// How long to wait for the store to acknowledge that the waiting candidates have withdrawn.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(1);

/// Serve the HTTP API for Python, Node, Go and Java clients on a remote store
///
/// The agent serves the same HTTP API as a node, by default at 127.0.0.1:7480, and holds its
/// clients' leases in the store at --url. Run one agent on each host, so that it detects a client's
/// crash immediately.
#[derive(Debug, Args)]
#[command(after_help = epilogue(
    &[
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
    /// Maximum clock drift between machines
    #[arg(long, value_name = "SHARE", default_value = "1%", value_parser = args::drift)]
    drift: Drift,
}

/// Runs `tenure agent` until a signal stops it. Its clients keep their tenures until the leases
/// expire.
pub(crate) async fn run(mut args: AgentArgs, global: &GlobalArgs, output: Output) -> CliResult {
    let mut signals = StopSignals::listen()?;
    queue::enable();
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
    limits::raise_open_files();
    args.web.http.get_or_insert_with(|| String::from(DEFAULT_HTTP_ADDR));
    let server = args.web.bind()?;
    let url = server.url().unwrap_or_default();
    let shutdown = server.shutdown_handle();
    let store_access = web::store_access(target.clone());
    let held_tenures = Leads::default();
    web::serve(
        server,
        ServerSetup {
            reach: store_access,
            drift: args.drift,
            leads: held_tenures,
            contends: Vec::new(),
        },
    )?;
    if output.json {
        output.data(&json!({ "event": "agent_started", "http": url }).to_string())?;
    } else {
        tracing::info!(http = url, version = VERSION, "listening");
    }
    ServiceManager::from_env(Notify::Auto)?.notify("READY=1");
    let serve = async {
        // An unavailable store may come back, but a refusal needs an operator.
        match target.connect(store::elector_builder(global).one_shot()).await {
            Ok(elector) => elector.close(),
            Err(failure) if failure.exit == Exit::Unavailable => {}
            Err(failure) => return Err(failure),
        }
        std::future::pending().await
    };
    tokio::select! {
        outcome = serve => outcome,
        never = outage::poll(Duration::from_secs(1), || shutdown.check_store()) => match never {},
        reason = signals.recv() => {
            tracing::info!(reason, "shutting down");
            let _ = tokio::time::timeout(SHUTDOWN_TIMEOUT, shutdown.withdraw_waiting()).await;
            Ok(Exit::Success)
        }
    }
}
