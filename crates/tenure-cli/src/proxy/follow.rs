//! Raises each high-water mark (the highest token seen) as soon as a leader is elected. This fences
//! off the old leader before the new one sends its first request.

use std::sync::Arc;

use tenure::{Elector, Observation, Observer};
use tenure_command::{
    error::{CliResult, Failure},
    global::GlobalArgs,
    log::outage,
    store,
    targets::{self, Target},
};

use super::gate::Gate;

/// Starts observing the gates' elections. The caller must keep the returned elector alive.
pub(crate) async fn start(gates: &[Arc<Gate>], global: &GlobalArgs) -> CliResult<Elector> {
    let timeout = global.request_timeout();
    let builder = store::elector_builder(global).only_looks(true);
    let elector = find_target(gates, global).await?.connect(builder).await?;
    for gate in gates {
        let observer = elector.observe(gate.election().as_str()).await;
        let mut observer = observer.map_err(|error| store::to_failure(&error))?;
        // Try to learn the current leader before serving the first request.
        let initial_view =
            tokio::time::timeout(timeout, wait_until_known(&mut observer, gate)).await;
        if initial_view.is_err() {
            let election = gate.election();
            tracing::warn!(%election, "leader is unknown, relying on the tokens in requests");
        }
        let gate = Arc::clone(gate);
        tokio::spawn(async move { while next_update(&mut observer, &gate).await.is_some() {} });
    }
    if let Some(gate) = gates.first() {
        tokio::spawn(outage::observe(elector.clone(), gate.election().to_string()));
    }
    Ok(elector)
}

/// Finds the store or cluster that holds the elections. If none exists yet, uses the default of
/// `tenure run`: tokens from any other store would lock out its future leaders.
async fn find_target(gates: &[Arc<Gate>], global: &GlobalArgs) -> CliResult<Target> {
    let mut found = None;
    for gate in gates {
        match targets::find(gate.election(), global).await? {
            Some(target) if found.is_none() => found = Some((gate.election(), target)),
            Some(target) => {
                let conflict = found.as_ref().filter(|(_, first_target)| {
                    first_target.json_label(global) != target.json_label(global)
                });
                if let Some((election, _)) = conflict {
                    return Err(Failure::usage(
                        format!("{election} and {} are in different stores", gate.election()),
                        "a proxy follows one store",
                        "select it with --url or --dir, or start a proxy for each",
                    ));
                }
            }
            None => {}
        }
    }
    let target = match found {
        Some((_, found_target)) => found_target,
        None => Target::Store(targets::files::create()?),
    };
    target.announce(global);
    Ok(target)
}

async fn wait_until_known(observer: &mut Observer, gate: &Gate) {
    while let Some(observation) = next_update(observer, gate).await {
        if observation.view != tenure_core::View::Unknown {
            return;
        }
    }
}

async fn next_update(observer: &mut Observer, gate: &Gate) -> Option<Observation> {
    let observation = observer.changed().await?;
    if let Some(leader) = observation.view.leader()
        && leader.token > gate.newest_token()
    {
        // On failure the gate rejects all requests, and `raise` has logged the error.
        let _ = gate.raise(leader.token).await;
    }
    Some(observation)
}
