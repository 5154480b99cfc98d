//! Adds the partitions of a service that a scrape has named.
//!
//! A service with partitions, such as `orders`, has no election of its own, so a read shows that name as
//! vacant. Each partition is an election, such as `orders/0`, and an internal election holds their count.
//! Only a list puts them together, and gives `orders` an entry with the verdict on them all.

use tenure_core::{ElectionName, View, partitions::count_name};

use crate::{
    health::{Assessment, Kind},
    http::store::StoreReader,
    metrics::{MAX_LABELED_ELECTIONS, ScrapeSnapshot},
};

/// If `name` is a service with partitions, replaces its entry by the verdict on them all, and adds the
/// partitions, problems first.
pub(super) async fn read(reader: &StoreReader, name: &ElectionName, snapshot: &mut ScrapeSnapshot) {
    let elections = &mut snapshot.elections;
    let service = elections.iter().find(|entry| entry.name() == name && entry.kind != Kind::Job);
    let Some(service) = service else { return };
    let Some(mut entries) = list_with_partitions(reader, service).await else { return };
    entries.sort_by_key(|entry| (entry.name() != name, !entry.is_problem()));
    // The first entry is the service. It replaces an existing one, so it needs no room.
    entries.truncate(1 + MAX_LABELED_ELECTIONS.saturating_sub(elections.len()));
    elections.retain(|known| entries.iter().all(|entry| entry.name() != known.name()));
    elections.extend(entries);
}

/// The service and its partitions. `None` if it has none, or if a read fails.
async fn list_with_partitions(
    reader: &StoreReader,
    service: &Assessment,
) -> Option<Vec<Assessment>> {
    let name = service.name();
    // A list may scan the whole store, so it is worth asking first whether there are partitions at all. A name
    // that is not vacant is usually a plain election, unless the election for its count has a leader too.
    if *service.view() != View::Vacant {
        let count = reader.view(&count_name(name.as_str()).ok()?).await.ok()?;
        if !matches!(count.view, View::Led(_)) {
            return None;
        }
    }
    let (mut list, _) = reader.assess_page(name.as_str(), None, None).await.ok()?;
    // The list is sorted by name, so the entry for the service comes first.
    let has_partitions =
        list.first().is_some_and(|it| it.name() == name && matches!(it.kind, Kind::Partitioned(_)));
    // The list has every name with this prefix. The entry of a partition names its service.
    list.retain(|it| it.service.as_ref().unwrap_or(it.name()) == name && it.kind != Kind::Internal);
    has_partitions.then_some(list)
}
