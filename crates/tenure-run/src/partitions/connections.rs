//! Warns if the store has too few connections: each partition's holder needs one.

use tenure::{Elector, internal::ElectorExt};
use tenure_command::{log::NOTICE_TARGET, runtime, store};
use tenure_core::partitions::partition_name;
use tokio::time::timeout;

use crate::settings::Settings;

/// Counts only the vacant partitions, because those with a leader are connected already.
pub(super) async fn check(elector: &Elector, settings: &Settings, partitions: u32) {
    let name = |number| partition_name(settings.election.as_str(), number).ok();
    let names: Vec<_> = (0..partitions).filter_map(name).collect();
    let shortage = elector.with_backend(|store| async move {
        let Some(diagnostics) = store.diagnostics() else { return Ok(None) };
        let free = diagnostics.free_connections().await?;
        let Some(free) = free.filter(|free| *free < names.len()) else { return Ok(None) };
        let needed = store.look(names).await?.iter().filter(|it| it.holder.is_none()).count();
        Ok((needed > free).then_some((needed, free)))
    });
    if let Ok(Ok(Some((needed, free)))) = timeout(settings.request_timeout, shortage).await {
        tracing::warn!(
            target: NOTICE_TARGET,
            needed,
            free,
            "the partitions need more connections than the database has free, so some will not run and \
             other clients will be refused; use PgBouncer or fewer partitions, or raise max_connections"
        );
    }
}

/// A dry run creates no tables, and also works where the database cannot be reached.
pub(crate) fn check_for_dry_run(settings: &Settings) {
    let is_postgres = settings.store.url().is_some_and(|url| url.starts_with("postgres"));
    let Some(partitions) = settings.options.candidate.partitions.filter(|_| is_postgres) else {
        return;
    };
    let result = runtime::block_on(async {
        let builder = store::candidate_builder().timeout(settings.request_timeout).only_looks(true);
        let (elector, _) =
            settings.store.connect(builder, None, settings.budget.drift, None).await?;
        check(&elector, settings, partitions).await;
        Ok(())
    });
    if let Err(failure) = result {
        tracing::warn!(
            needed = partitions,
            reason = failure.reason,
            "cannot check the database's free connections"
        );
    }
}
