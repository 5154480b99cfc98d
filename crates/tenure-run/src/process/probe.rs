//! The helper process for `--check http://...` and `--check tcp://...`. It runs like any other
//! check command, so the supervisor needs only one way to start, limit and kill checks. It
//! writes the cause of a failure to a pipe, because the log may be full.

use std::{
    ffi::OsString,
    io::{self, Write},
    process::ExitCode,
};

use tenure_command::{check, error::Exit, runtime::block_on};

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
    let _ = io::stdout().write_all(reason.as_bytes());
    Exit::Negative.into()
}
