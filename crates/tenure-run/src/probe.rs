//! The helper process for `--check http://...` and `--check tcp://...`. It runs like any other
//! check command, so the supervisor needs only one way to start, limit and kill checks.

use std::{ffi::OsString, process::ExitCode};

use tenure_command::{check, error::Exit, log, runtime::block_on};

/// First argument of the probe process.
pub(crate) const SUBCOMMAND: &str = "__probe";

pub(crate) fn main(mut arguments: impl Iterator<Item = OsString>) -> ExitCode {
    let Some(uri) = arguments.next().and_then(|url| url.to_str()?.parse().ok()) else {
        return Exit::Usage.into();
    };
    let result = block_on(async { Ok(check::probe(&uri).await) });
    let Err(reason) = result.unwrap_or_else(|failure| Err(failure.reason)) else {
        return Exit::Success.into();
    };
    // The log's settings follow the URL only if the failure is news.
    arguments.next().inspect(|settings| log::import(settings));
    tracing::warn!(error = reason, "probe failed");
    Exit::Negative.into()
}
