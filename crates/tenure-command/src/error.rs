//! User-facing errors: a message, its cause, a suggested fix and a documented exit code.

use std::{fmt::Display, io, process::ExitCode};

use serde_json::json;

use crate::output::{json, plain::escape_invisible};

/// Exit codes. The numbers are documented and stable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exit {
    /// Success, or a positive result.
    Success,
    /// A negative result: vacant, not the leader, or no successor.
    Negative,
    /// Invalid command line.
    Usage,
    /// No quorum, a timeout, or an unknown outcome.
    Unavailable,
    /// A concurrent change, or a resource that is already in use.
    Conflict,
    /// Not allowed.
    Denied,
    /// Not found.
    NotFound,
    /// The node belongs to no cluster, and a plain restart would not fix that.
    NoCluster,
    /// Tenure itself failed.
    Internal,
    /// Interrupted.
    Interrupted,
}

impl Exit {
    /// The numeric exit code.
    pub fn code(self) -> u8 {
        match self {
            Self::Success => 0,
            Self::Negative => 1,
            Self::Usage => 2,
            Self::Unavailable => 3,
            Self::Conflict => 4,
            Self::Denied => 5,
            Self::NotFound => 6,
            Self::NoCluster => 7,
            Self::Internal => 125,
            Self::Interrupted => 130,
        }
    }

    /// The exit code for a failure to bind an address.
    pub fn from_bind_error(error: &io::Error) -> Self {
        match error.kind() {
            io::ErrorKind::AddrInUse => Self::Conflict,
            io::ErrorKind::PermissionDenied => Self::Denied,
            _ => Self::Internal,
        }
    }

    /// The exit code for a process that was stopped by this signal.
    pub fn from_signal(name: &str) -> Self {
        if name == "SIGINT" { Self::Interrupted } else { Self::Success }
    }

    /// Decodes the exit code of another `tenure` process that failed.
    pub(crate) fn from_code(code: i64) -> Self {
        match code {
            1 => Self::Negative,
            2 => Self::Usage,
            3 => Self::Unavailable,
            4 => Self::Conflict,
            5 => Self::Denied,
            6 => Self::NotFound,
            7 => Self::NoCluster,
            130 => Self::Interrupted,
            _ => Self::Internal,
        }
    }
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        Self::from(exit.code())
    }
}

/// The result of a command.
pub type CliResult<T = Exit> = Result<T, Failure>;

/// A user-facing error.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// The exit code.
    pub exit: Exit,
    /// What happened.
    pub message: String,
    /// The cause.
    pub reason: String,
    /// What the user should do next.
    pub advice: String,
}

impl Failure {
    /// Creates a failure from its message, cause and suggested fix.
    pub fn new(
        exit: Exit,
        message: impl Display,
        reason: impl Display,
        advice: impl Display,
    ) -> Self {
        Self {
            exit,
            message: message.to_string(),
            reason: reason.to_string(),
            advice: advice.to_string(),
        }
    }

    /// An invalid command line.
    pub fn usage(message: impl Display, reason: impl Display, advice: impl Display) -> Self {
        Self::new(Exit::Usage, message, reason, advice)
    }

    /// An operating system error.
    pub fn io(message: impl Display, error: &io::Error, advice: impl Display) -> Self {
        let exit = match error.kind() {
            io::ErrorKind::PermissionDenied => Exit::Denied,
            _ => Exit::Internal,
        };
        Self::new(exit, message, error, advice)
    }

    /// The kernel refused a basic resource, such as a thread or a timer.
    pub fn out_of_resources(message: &str, error: impl Into<io::Error>) -> Self {
        Self::io(message, &error.into(), "check the user's resource limits, then try again")
    }

    /// Stdout was closed: exit successfully and print nothing.
    pub fn broken_pipe() -> Self {
        Self::new(Exit::Success, "", "", "")
    }

    /// Formats the failure as up to three labelled lines, optionally with coloured labels.
    pub fn to_text(&self, colour: bool) -> String {
        if self.message.is_empty() {
            return String::new();
        }
        let label = |word: &str, ansi_code: &str| {
            if colour { format!("\x1b[{ansi_code}m{word}:\x1b[0m") } else { format!("{word}:") }
        };
        let mut text = format!("{} {}\n", label("error", "1;31"), escape_invisible(&self.message));
        for (word, line) in [("why", &self.reason), ("next", &self.advice)] {
            if !line.is_empty() {
                let indented = escape_invisible(line).replace('\n', "\n       ");
                text.push_str(&format!("  {:<4} {indented}\n", label(word, "1")));
            }
        }
        text
    }

    /// Formats the failure as one JSON object.
    pub fn to_json(&self) -> String {
        json::text(&json!({
            "error": self.message,
            "why": self.reason,
            "next": self.advice,
            "code": self.exit.code(),
        }))
    }

    /// Parses the output of [`Failure::to_json`].
    pub fn from_json(line: &str) -> Option<Self> {
        let value: serde_json::Value = serde_json::from_str(line).ok()?;
        let text = |key: &str| value.get(key)?.as_str().map(str::to_owned);
        Some(Self {
            exit: Exit::from_code(value.get("code")?.as_i64()?),
            message: text("error")?,
            reason: text("why").unwrap_or_default(),
            advice: text("next").unwrap_or_default(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failure() -> Failure {
        Failure::new(Exit::Unavailable, "the leader is unknown", "no quorum", "start a node")
    }

    #[test]
    fn human_format_has_error_why_and_next() {
        insta::assert_snapshot!(failure().to_text(false), @r"
        error: the leader is unknown
          why: no quorum
          next: start a node
        ");
    }

    #[test]
    fn json_format_round_trips() {
        let line = failure().to_json();
        assert!(!line.contains('\n'));
        assert_eq!(Failure::from_json(&line), Some(failure()));
        assert_eq!(Failure::from_json("panicked at"), None);
    }

    #[test]
    fn exit_codes_survive_a_round_trip() {
        for exit in [
            Exit::Negative,
            Exit::Usage,
            Exit::Unavailable,
            Exit::Conflict,
            Exit::Denied,
            Exit::NotFound,
            Exit::NoCluster,
            Exit::Internal,
            Exit::Interrupted,
        ] {
            assert_eq!(Exit::from_code(i64::from(exit.code())), exit);
        }
    }
}
