//! The command lines that messages suggest for a blocked or failed slot.

use super::OncePer;
use crate::settings::Settings;

/// How to replace a slot that blocks the job. `tenure cron` has no `--again`, so an empty run moves
/// the slot to the present, whatever the schedule. Forgetting the job then removes that run, and the
/// ticks that a wrong clock reported as missed.
pub(crate) fn unblock_advice(Settings { options, election, .. }: &Settings) -> String {
    if !options.is_cron {
        return String::from("run this line once with --again");
    }
    format!(
        "run this on the same store: \
         tenure run {election} --once-per 1s --again -- true && tenure forget {election} --yes"
    )
}

/// How to repeat a named slot after this attempt. Replicas share the command line of a migration, and
/// each would obey `--rerun`.
pub(crate) fn replica_advice(settings: &Settings, attempt: u16) -> Option<String> {
    let is_named = matches!(settings.options.candidate.once_per, Some(OncePer::Name(_)));
    let attempts = attempt.saturating_add(1);
    is_named.then(|| format!("set --attempts {attempts} on all replicas, and one runs it again"))
}

/// The flag that reruns this slot, quoted for a shell.
pub(crate) fn rerun_flag(settings: &Settings, slot: &str) -> String {
    let Settings { job, options, election, .. } = settings;
    let name =
        job.slot.as_ref().map_or_else(|| slot.to_owned(), |request| request.short_name(slot));
    if options.is_cron {
        return format!("--rerun {election} {name}");
    }
    let is_plain = |character: char| character.is_alphanumeric() || "._-+:/@,=".contains(character);
    if name.chars().all(is_plain) && !name.starts_with('-') {
        return format!("--rerun {name}");
    }
    format!("--rerun='{}'", name.replace('\'', r"'\''"))
}
