//! `--prefix`: pauses or resumes all work of an application.

use std::collections::BTreeSet;

use serde_json::json;
use tenure::internal::ElectorExt;
use tenure_command::{
    error::{CliResult, Exit, Failure},
    global::GlobalArgs,
    log::NOTICE_TARGET,
    output::{human::count, json},
    store,
};
use tenure_core::{job::scheduler::rollout, ledger::Command};
use tenure_serve::health::Kind;

use crate::reader::Reader;

/// Changes every election with this prefix, and lists those that it has changed, even after an error.
pub(super) async fn set_paused(prefix: &str, paused: bool, global: &GlobalArgs) -> CliResult {
    let reader = Reader::open_to_operate(super::ADVICE, global).await?;
    let mut list = reader.list(prefix).await?;
    // Never pause the seats or the partition count: instances that start during the pause need them.
    list.retain(|it| !paused || it.kind != Kind::Internal);
    let output = global.output();
    for entry in list.iter().filter(|it| paused && !it.is_listed && it.service.is_some()) {
        output.info(&format!("cannot pause {}: it has never had a leader", entry.name()));
    }
    list.retain(|it| it.is_listed);
    if list.is_empty() {
        let reason = format!("no name starts with {prefix}");
        return Err(Failure::new(
            Exit::NotFound,
            "no such elections",
            reason,
            "list them with: tenure ls",
        ));
    }
    // An unset variable gives an empty prefix.
    if paused && prefix.is_empty() {
        tracing::warn!(target: NOTICE_TARGET, "the prefix is empty, pausing everything in the store; to end all pauses: tenure resume --prefix ''");
    }
    let names: BTreeSet<_> = list.iter().map(|it| it.name().clone()).collect();
    let paused_before = match &reader {
        // On an external store, a long list may not show every pause, so read them separately.
        Reader::Store { elector, .. } => elector
            .paused(prefix, names.clone())
            .await
            .map_err(|error| store::to_failure(&error))?,
        Reader::Nodes(_) => {
            list.iter().filter(|it| it.summary.paused).map(|it| it.name().clone()).collect()
        }
    };
    let (unchanged, pending): (Vec<_>, Vec<_>) =
        names.iter().partition(|name| paused_before.contains(*name) == paused);
    let (mut changed, mut result) = (Vec::new(), Ok(Exit::Success));
    for name in pending {
        let election = name.clone();
        let command =
            if paused { Command::Pause { election } } else { Command::Resume { election } };
        if let Err(failure) = reader.command(command).await {
            let advice =
                format!("{}; then repeat this command, which stopped at {name}", failure.advice);
            result = Err(Failure { advice, ..failure });
            break;
        }
        changed.push(name.as_str());
    }
    if output.json {
        output.data(&json::text(
            &json!({ "paused": paused, "changed": changed, "unchanged": unchanged }),
        ))?;
        return result;
    }
    changed.iter().try_for_each(|name| output.data(name))?;
    let verb = if paused { "paused" } else { "resumed" };
    output.info(&format!(
        "{verb} {}, {} unchanged",
        count(changed.len(), "election"),
        unchanged.len()
    ));
    // A scheduler leads its crontab's version although nothing runs.
    let work = list.iter().filter(|it| !rollout::is_version_name(it.name()));
    let led = work.filter(|it| it.view().leader().is_some()).map(|it| it.name().as_str());
    if let Some(led) = Some(led.collect::<Vec<_>>()).filter(|led| paused && !led.is_empty()) {
        output.info(&format!("still running: {}; to stop one: tenure evict NAME", led.join(", ")));
    }
    result
}
