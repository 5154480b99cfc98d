//! `tenure agent`: the HTTP port for the programs of one host, in front of any store.

use std::time::Duration;

use clap::Args;
use serde_json::json;
use tenure_command::{
    args,
    error::{Exit, Failure, Outcome},
    global::Global,
    help::epilogue,
    output::Output,
    place::{self, Place},
    runtime::StopSignals,
    store,
    web::{self, HttpArgs, Setup},
};
use tenure_core::timing::Drift;
use tenure_run::{Manager, Notify};
use tenure_serve::http::Leads;

use crate::limits;

/// Where the packages for other languages look by themselves.
const USUAL: &str = "127.0.0.1:7480";
/// Longest wait for the store to hear that the waiting candidates have left.
const FAREWELL: Duration = Duration::from_secs(1);

/// Let programs in Python, Node, Go and Java elect on any store
///
/// The agent serves the HTTP port of a node, by default at 127.0.0.1:7480, and holds the leases of
/// the programs that contend there. Run one on each host: it sees at once when one of them dies.
#[derive(Debug, Args)]
#[command(after_help = epilogue(
    &[
        ("tenure agent --url redis://10.0.0.1:6379", "programs of this host elect on that Redis"),
        ("tenure agent --url tenure://n1:7001,n2:7001,n3:7001", "or at a quorum"),
    ],
    &[
        (Exit::Yes, "stopped by a signal"),
        (Exit::Usage, "the command line or the URL cannot be used"),
        (Exit::Conflict, "the port is taken"),
        (Exit::Denied, "the store refuses this agent"),
    ],
))]
pub(crate) struct AgentArgs {
    #[command(flatten)]
    web: HttpArgs,
    /// How much the clocks' rates may differ
    #[arg(long, value_name = "SHARE", default_value = "1%", value_parser = args::drift)]
    drift: Drift,
}

/// Runs `tenure agent` until a signal stops it. What its clients lead stays theirs until the leases end.
pub(crate) async fn run(mut args: AgentArgs, global: &Global, output: Output) -> Outcome {
    let mut stop = StopSignals::listen()?;
    let place = place::of_campaign(global)?;
    if matches!(&place, Place::Store(url) if matches!(url.scheme(), "file" | "mem")) {
        return Err(Failure::usage(
            "an agent cannot hold elections in files or in memory",
            "they end with the process that holds them, while its clients would work on",
            format!("on a single host, run a node instead: tenure node --id a --http {USUAL}"),
        ));
    }
    limits::raise_open_files();
    args.web.http.get_or_insert_with(|| String::from(USUAL));
    let bound = args.web.bind()?;
    let (url, farewell) = (bound.url().unwrap_or_default(), bound.farewell());
    let (reach, leads) = (web::reach(place.clone()), Leads::default());
    web::serve(bound, Setup { reach, drift: args.drift, leads, contends: Vec::new() })?;
    match output.json {
        true => output.data(&json!({ "event": "agent_started", "http": url }).to_string())?,
        false => output.talk(&format!("the agent answers at {url}")),
    }
    if let Place::Store(url) = &place {
        store::rests(url).inspect(|rests| output.talk(rests));
    }
    Manager::find(Notify::Auto)?.tell("READY=1");
    let serve = async {
        // A store that is away may come; one that refuses needs somebody.
        match place.reach(store::elector(global).only_looks(true)).await {
            Ok(elector) => elector.close(),
            Err(failure) if failure.exit == Exit::Unavailable => {
                tracing::warn!("{}: {}; the agent keeps trying", failure.what, failure.why);
            }
            Err(failure) => return Err(failure),
        }
        std::future::pending().await
    };
    tokio::select! {
        failed = serve => failed,
        _ = stop.name() => {
            let _ = tokio::time::timeout(FAREWELL, farewell.say()).await;
            Ok(Exit::Yes)
        }
    }
}
