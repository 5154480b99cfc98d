//! Command output: data on stdout, diagnostics on stderr.

pub mod human;
pub mod json;
pub mod plain;
pub mod queue;
pub mod time;

use std::{
    io::{self, Write},
    sync::OnceLock,
};

use self::queue::{Priority, STDERR};
pub use crate::global::Color;
use crate::{
    error::{CliResult, Failure},
    global::GlobalArgs,
    log,
};

/// What this process's failures are about, if it shares its log with others.
pub static SUBJECT: OnceLock<String> = OnceLock::new();

/// Output settings.
#[derive(Debug, Clone, Copy)]
pub struct Output {
    /// Print JSON.
    pub json: bool,
    /// Only data and errors.
    pub quiet: bool,
    /// When to colour.
    pub color: Color,
}

impl GlobalArgs {
    /// The output settings.
    pub fn output(&self) -> Output {
        Output { json: self.json, quiet: self.quiet, color: self.color }
    }
}

impl Output {
    /// Prints and flushes one line of data, since a reader may be waiting on a pipe.
    pub fn data(self, line: &str) -> CliResult<()> {
        let mut stdout = io::stdout().lock();
        let written = stdout
            .write_all(line.as_bytes())
            .and_then(|()| stdout.write_all(b"\n"))
            .and_then(|()| stdout.flush());
        written.map_err(|error| match error.kind() {
            io::ErrorKind::BrokenPipe => Failure::broken_pipe(),
            _ => Failure::io(
                "cannot write to standard output",
                &error,
                "check where standard output goes",
            ),
        })
    }

    /// Prints an informational line to stderr, except in quiet or JSON mode.
    pub fn info(self, line: &str) {
        if !self.json && log::takes_all_output() {
            tracing::info!(target: log::NOTICE_TARGET, "{line}");
        } else if !self.quiet && !self.json {
            let line = format!("{}\n", plain::escape_invisible(line));
            STDERR.print(line.as_bytes(), Priority::Normal);
        }
    }

    /// Prints a failure to stderr.
    pub fn failure(self, failure: &Failure) {
        if failure.message.is_empty() {
            return;
        } else if !self.json && log::takes_all_output() {
            return log::failure(failure);
        }
        let mut failure = failure.clone();
        SUBJECT.get().inspect(|subject| failure.message.insert_str(0, &format!("{subject}: ")));
        let use_color = self.color.is_enabled_for(&io::stderr());
        let text = if self.json { failure.to_json() + "\n" } else { failure.to_text(use_color) };
        STDERR.print(text.as_bytes(), Priority::Essential);
    }

    /// Returns the text styler for stdout.
    pub fn styler(self) -> human::Styler {
        let stdout = io::stdout();
        let size = rustix::termios::tcgetwinsize(&stdout).ok();
        let columns = size.map(|size| usize::from(size.ws_col)).filter(|columns| *columns > 0);
        human::Styler { use_color: !self.json && self.color.is_enabled_for(&stdout), columns }
    }
}
