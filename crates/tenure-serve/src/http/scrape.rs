//! `/metrics`: what Prometheus asks for every few seconds.

use std::time::Duration;

use hyper::{Response, StatusCode, header::HeaderMap};
use tenure_core::{
    ElectionName, View,
    work::{ServiceState, ServiceStatus},
};
use tenure_quorum::{clock, wire::JobQuery};
use tokio::time::timeout;

use super::{
    asked::{Target, parse},
    body::{Body, whole},
    jobs,
    problem::Problem,
    shape,
    source::{self, Source},
    state::State,
};
use crate::metrics::{SHOWN, Scene, as_accepted};

/// Longest wait for elections: Prometheus gives up after ten seconds, and gets the rest before.
const PATIENCE: Duration = Duration::from_secs(3);

/// Jobs with metrics of their own, in addition to the elections.
const MAX_JOBS: u32 = 1000;

/// All numbers. So many elections have their own as are shown: those for which it matters most that
/// somebody leads, or those that are asked for (`?election=A&election=B`). Sums tell of the rest.
pub(super) async fn answer(
    state: &State,
    asked: &Target,
    headers: &HeaderMap,
) -> Result<Response<Body>, Problem> {
    asked.knows(&["election"])?;
    let named = asked.all("election").map(|name| parse("election", name));
    let named = named.take(SHOWN).collect::<Result<Vec<ElectionName>, _>>()?;
    // From now on changes are counted.
    state.hub.begin().await;
    let contends = state.contends.iter().cloned().chain(state.candidates.all()).take(SHOWN);
    let mut scene = Scene {
        shows_node: state.shows_node,
        views: state.hub.views(),
        contends: contends.collect(),
        held: state.leads.held().into_iter().chain(state.candidates.held()).collect(),
        renewals: state.leads.renewals(),
        now: clock::wall(),
        ..Scene::default()
    };
    // What is known without the others is told without them.
    let read = async {
        look(state, &named, &mut scene).await;
        if scene.is_answered {
            read_jobs(state, &named, &mut scene).await;
        }
    };
    let _ = timeout(PATIENCE, read).await;
    scene.own_service = own_service(state, &scene);
    let (kind, text) = as_accepted(headers, state.numbers.text(&scene));
    Ok(whole(StatusCode::OK, kind, text))
}

/// How many are led, vacant and unknown, of so many that the cluster remembers. That it has forgotten
/// one is no event, and whoever follows events goes on counting that.
fn remembered([led, vacant, unknown]: [usize; 3], all: u64) -> [usize; 3] {
    let others = usize::try_from(all).unwrap_or(usize::MAX).saturating_sub(led);
    let vacant = vacant.min(others);
    [led, vacant, unknown.min(others - vacant)]
}

/// The service of this process, while it leads, or has stepped aside and nobody else leads.
fn own_service(state: &State, scene: &Scene) -> Option<(ElectionName, ServiceStatus)> {
    let status = state.leads.service()?;
    if let Some(held) = scene.held.iter().find(|held| held.token == status.token) {
        return Some((held.election.clone(), status));
    }
    let (name, _) = state.contends.first()?;
    let line = scene.elections.iter().find(|line| line.election == *name)?;
    let is_backing_off = status.state == ServiceState::Restarting;
    (is_backing_off && line.sighting.view == View::Vacant).then(|| (name.clone(), status))
}

/// Adds the jobs that are named, or else all of them. An external store must be scanned for that, so
/// a process with elections of its own reads only those.
async fn read_jobs(state: &State, named: &[ElectionName], scene: &mut Scene) {
    let Ok(source) = state.way.source() else { return };
    let names = match source {
        Source::Leases(_, own) if named.is_empty() => own,
        _ => named,
    };
    // This stays set if a read fails or times out, so that jobs never vanish in silence.
    scene.leaves_out_jobs = true;
    if names.is_empty() {
        let query = JobQuery { limit: Some(MAX_JOBS), now: scene.now, ..JobQuery::default() };
        if let Ok((jobs, more)) = jobs::find(source, &query).await {
            scene.jobs = jobs;
            scene.leaves_out_jobs = more;
        }
        return;
    }
    for name in names {
        let Ok(record) = jobs::read(source, name).await else { return };
        // The user of a service may have no right to read run records.
        let record = record.filter(|record| record.is_ok() || named.contains(name));
        scene.jobs.extend(record.map(|record| (name.clone(), record)));
    }
    scene.leaves_out_jobs = false;
}

async fn look(state: &State, named: &[ElectionName], scene: &mut Scene) {
    let Ok(source) = state.way.source() else { return };
    match source {
        Source::Quorum(client) => {
            let Ok(cluster) = client.cluster().await else { return };
            let all = cluster.elections > 0 && named.is_empty();
            scene.views = remembered(scene.views, cluster.elections);
            scene.voters = shape::voters(&cluster);
            scene.may_fail = shape::may_fail(&cluster);
            scene.cluster = Some(cluster);
            if all {
                let most = u32::try_from(SHOWN).unwrap_or(u32::MAX);
                let Ok((mut lines, more)) = client.watched(most).await else { return };
                // An older node gives more.
                lines.truncate(SHOWN);
                (scene.elections, scene.leaves_out) = (lines, more);
            }
            for name in named {
                match client.brief(name).await {
                    Ok(Some(detail)) => scene.elections.push(detail.line),
                    Ok(None) => {
                        let seen = state.way.view(name).await;
                        // A node that is cut off has perhaps not heard of it.
                        if seen.is_ok_and(|seen| seen.view == View::Vacant) {
                            scene.absent.push(name.clone());
                        }
                    }
                    Err(_) => {}
                }
            }
        }
        // Not all that there are: to find them, such a store may go through everything that it
        // keeps.
        Source::Leases(_, own) => {
            let shown = if named.is_empty() { own.as_slice() } else { named };
            for name in shown {
                let Ok(sighting) = state.way.view(name).await else { return };
                scene.elections.push(source::line(name.clone(), sighting));
            }
            // An agent has no election of its own. A read of any name shows whether the store is up.
            let mut views: Vec<_> =
                scene.elections.iter().map(|line| line.sighting.view.clone()).collect();
            if let (true, Ok(any)) = (views.is_empty(), ElectionName::new("any")) {
                views.extend(state.way.view(&any).await.map(|sighting| sighting.view));
            }
            if views.iter().all(|view| *view == View::Unknown) {
                return;
            }
        }
    }
    scene.is_answered = true;
}

#[cfg(test)]
mod tests {
    use super::remembered;

    #[test]
    fn what_was_forgotten_is_not_counted() {
        assert_eq!(remembered([3, 2, 0], 5), [3, 2, 0]);
        assert_eq!(remembered([3, 2, 0], 4), [3, 1, 0]);
        assert_eq!(remembered([0, 0, 5], 4), [0, 0, 4]);
    }
}
