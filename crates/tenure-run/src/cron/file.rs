//! Reads a crontab's file, and reports what the parser found.

use std::{fs::File, io::Read};

use tenure_command::error::{CliResult, Failure};

use super::{
    crontab::{Crontab, MAX_FILE_BYTES, Source},
    file_watch::Content,
    parser,
    tick_log::notice,
};

pub(super) fn read(source: &Source<'_>) -> Content {
    let mut bytes = Vec::new();
    let read = File::open(source.path)
        .and_then(|file| file.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes));
    read.map(|_| bytes).map_err(|error| error.to_string())
}

/// Parses the content, and prints its warnings.
pub(super) fn load(source: &Source<'_>, content: &Content) -> CliResult<Crontab> {
    let name = source.path.display();
    let bytes = content.as_ref().map_err(|error| {
        Failure::usage(format!("cannot read {name}"), error, "give the path of a crontab")
    })?;
    let crontab = parser::parse(bytes, source).map_err(|errors| {
        let advice = format!("correct it, and check it with: tenure cron {name} --dry-run");
        Failure::usage(format!("invalid crontab: {name}"), errors.join("\n"), advice)
    })?;
    if source.app.is_none() && crontab.has_derived_names {
        return Err(Failure::usage(
            "--name is missing",
            format!(
                "{name} has entries without names, and another application in this store may have the same lines"
            ),
            "add --name APP, with the same value on all replicas",
        ));
    }
    for warning in &crontab.warnings {
        notice(source.global.output(), Err(format!("{name}: {warning}")));
    }
    Ok(crontab)
}
