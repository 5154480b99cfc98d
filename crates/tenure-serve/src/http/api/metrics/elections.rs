//! Adds the elections that get series of their own to a scrape.
//!
//! The metrics also count all elections by their view: led, vacant or unknown. The snapshot starts with the
//! counts of the event hub, which these reads correct where they know better.

use tenure_core::{ElectionName, View};
use tenure_quorum::client::Client;

use crate::{
    health::{self, Assessment, Condition, Kind},
    http::{
        store::StoreReader,
        wire::{Problem, parse, render},
    },
    metrics::{MAX_LABELED_ELECTIONS, ScrapeSnapshot},
};

/// Adds the cluster, and the requested elections or else those that most need attention.
pub(super) async fn read_quorum(
    reader: &StoreReader,
    client: &Client,
    requested: &[ElectionName],
    snapshot: &mut ScrapeSnapshot,
) -> Result<(), Problem> {
    let cluster = client.cluster().await?;
    let needs_list = cluster.elections > 0 && requested.is_empty();
    snapshot.view_counts = clamp_view_counts(snapshot.view_counts, cluster.elections);
    snapshot.voters = render::voter_count(&cluster);
    snapshot.failure_tolerance = render::failure_tolerance(&cluster);
    snapshot.cluster = Some(cluster);
    if needs_list {
        let limit = u32::try_from(MAX_LABELED_ELECTIONS).unwrap_or(u32::MAX);
        let (mut summaries, has_more) = client.watched(limit).await?;
        // An older node ignores the limit.
        summaries.truncate(MAX_LABELED_ELECTIONS);
        snapshot.elections = health::assess(summaries, !has_more, snapshot.now);
        snapshot.omits_elections = has_more;
    }
    for name in requested {
        let entry = match client.brief(name).await {
            Ok(Some(detail)) => Assessment::new(detail.line, None, snapshot.now),
            // An election that never had a candidate must raise the no-leader alert. But a node that is cut
            // off may only have missed it, so the view has to confirm that.
            Ok(None) if reader.view(name).await.is_ok_and(|it| it.view == View::Vacant) => {
                Assessment { condition: Condition::NeverRun, ..Assessment::vacant(name.clone()) }
            }
            Ok(None) | Err(_) => continue,
        };
        snapshot.elections.push(entry);
    }
    Ok(())
}

/// Adds these elections of an external store. Fails if the store is down, so that the scrape skips its other reads.
pub(super) async fn read_external(
    reader: &StoreReader,
    names: &[ElectionName],
    snapshot: &mut ScrapeSnapshot,
) -> Result<(), Problem> {
    for name in names {
        let (entry, _detail) = reader.assess(name.clone()).await?;
        snapshot.elections.push(entry);
    }
    let is_up = if names.is_empty() {
        // A crontab has no election of its own. A read of any name shows whether the store is up.
        reader.view(&parse("election", "any")?).await?.view != View::Unknown
    } else {
        snapshot.elections.iter().any(|entry| *entry.view() != View::Unknown)
    };
    if is_up { Ok(()) } else { Err(Problem::no_quorum("no election is known")) }
}

/// Adds the services from a list of all work in an external store, problems first. The list only counts the
/// `idle_names`, which are all vacant.
pub(super) fn add_services(work: &[Assessment], idle_names: usize, snapshot: &mut ScrapeSnapshot) {
    let [led, vacant, unknown] = count_views(work);
    snapshot.view_counts = [led, vacant + idle_names, unknown];
    snapshot.elections = work.iter().filter(|entry| may_be_service(entry)).cloned().collect();
    snapshot.elections.sort_by_key(|entry| !entry.is_problem());
    snapshot.omits_elections = snapshot.elections.len() > MAX_LABELED_ELECTIONS;
    snapshot.elections.truncate(MAX_LABELED_ELECTIONS);
}

fn may_be_service(entry: &Assessment) -> bool {
    match entry.kind {
        Kind::Service => true,
        // The entry that sums up all the partitions of a service.
        Kind::Partitioned(_) => entry.condition != Condition::Idle,
        // Its leader reports no state, perhaps because it runs an old version. It still counts if an earlier
        // leader has reported one, or if it is one partition of a service and has a problem.
        Kind::Election => {
            entry.summary.work.is_some() || (entry.service.is_some() && entry.is_problem())
        }
        Kind::Lock => entry.condition == Condition::CrontabWaiting,
        Kind::Job | Kind::Internal => false,
    }
}

/// The numbers of led, vacant and unknown elections. An entry that only sums up partitions is not counted.
pub(super) fn count_views(list: &[Assessment]) -> [usize; 3] {
    let [mut led, mut vacant, mut unknown] = [0; 3];
    for entry in list.iter().filter(|entry| entry.is_listed) {
        match entry.view() {
            View::Led(_) => led += 1,
            View::Vacant => vacant += 1,
            View::Unknown => unknown += 1,
        }
    }
    [led, vacant, unknown]
}

/// Limits the counts of led, vacant and unknown elections to the cluster's total. The cluster sends
/// no event when it forgets an election, so the event log would keep counting it.
fn clamp_view_counts([led, vacant, unknown]: [usize; 3], total: u64) -> [usize; 3] {
    let not_led = usize::try_from(total).unwrap_or(usize::MAX).saturating_sub(led);
    let vacant = vacant.min(not_led);
    [led, vacant, unknown.min(not_led - vacant)]
}

#[cfg(test)]
mod tests {
    use super::clamp_view_counts;

    #[test]
    fn forgotten_elections_are_not_counted() {
        assert_eq!(clamp_view_counts([3, 2, 0], 5), [3, 2, 0]);
        assert_eq!(clamp_view_counts([3, 2, 0], 4), [3, 1, 0]);
        assert_eq!(clamp_view_counts([0, 0, 5], 4), [0, 0, 4]);
    }
}
