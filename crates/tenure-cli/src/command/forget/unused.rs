//! `tenure forget --unused-for`: removes old lock names from PostgreSQL or Redis.

use std::time::{Duration, Instant};

use serde_json::json;
use tenure::{
    Elector, Error,
    internal::{ElectorBuilderExt, ElectorExt},
};
use tenure_command::{
    error::{CliResult, Exit, Failure},
    global::GlobalArgs,
    output::{Output, human::count, json},
    store,
    targets::{self, Target},
};
use tenure_core::backend::{StoreError, StoreProfile, Sweep};

const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

pub(super) async fn remove(
    prefix: &str,
    age: Duration,
    global: &GlobalArgs,
    output: Output,
) -> CliResult {
    if age < Sweep::MIN_AGE {
        let reason = "a request that is still under way could get a lower token than a removed one";
        return Err(Failure::usage(
            "--unused-for must be at least 1h",
            reason,
            "try --unused-for 7d",
        ));
    }
    let url = targets::store_url(global).filter(|url| StoreProfile::of(url).has_controls);
    let url = url.ok_or_else(|| {
        let advice = "give its URL; Tenure's nodes drop old names by themselves";
        Failure::usage(
            "--unused-for needs PostgreSQL or Redis",
            "this store does not support it",
            advice,
        )
    })?;
    let target = Target::Store(url.clone());
    target.announce(global);
    let elector = target.connect(store::elector_builder(global).one_shot()).await?;
    let (mut removed, mut cursor, mut reported_at) = (0, None, Instant::now());
    loop {
        let page = sweep(&elector, prefix.to_owned(), age, cursor).await;
        let page = page.map_err(|error| to_failure(&error, removed))?;
        (removed, cursor) = (removed + page.removed, page.cursor);
        if cursor.is_none() {
            break;
        }
        if !output.json && reported_at.elapsed() >= PROGRESS_INTERVAL {
            output.info(&format!("removed {} so far", count(removed, "unused name")));
            reported_at = Instant::now();
        }
    }
    if output.json {
        output.data(&json::text(&json!({ "removed": removed })))?;
    } else {
        output.info(&format!("removed {}", count(removed, "unused name")));
    }
    Ok(Exit::Success)
}

async fn sweep(
    elector: &Elector,
    prefix: String,
    age: Duration,
    cursor: Option<String>,
) -> Result<Sweep, Error> {
    let page = elector.with_backend(|store| async move {
        let Some(upkeep) = store.upkeep() else { return Ok(Sweep::default()) };
        upkeep.sweep(prefix, age, cursor).await
    });
    page.await
}

fn to_failure(error: &Error, removed: usize) -> Failure {
    let message = match removed {
        0 => String::from("cannot remove unused names"),
        _ => format!("stopped after removing {}", count(removed, "unused name")),
    };
    match error {
        Error::Work(StoreError::Refused { why }) => {
            Failure::new(Exit::Denied, message, why, "use a role that may delete")
        }
        Error::Work(error) => Failure::new(
            Exit::Unavailable,
            message,
            error,
            "check that the store is running, and run this again",
        ),
        error => store::to_failure(error),
    }
}
