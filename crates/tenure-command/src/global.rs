//! The flags that every command has.

use std::{io::IsTerminal, path::PathBuf, time::Duration};

use clap::{Args, ValueEnum};
use tenure_core::backend::StoreUrl;
use tenure_quorum::tls::Files;

use crate::args;

/// Default request timeout.
pub const DEFAULT_TIMEOUT: Duration = Duration::from_secs(5);

/// Names this user's default directory on this machine.
pub const LOCAL_URL: &str = "file://";

/// Flags of every command.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Global options")]
pub struct GlobalArgs {
    /// Where the elections are: tenure://HOST:PORT[,HOST:PORT...], postgres://..., another store, or
    /// file:// for this machine alone [env: TENURE_URL=]
    // clap would print the variable's value, which may contain a password.
    #[arg(short, long, env = "TENURE_URL", hide_env = true, value_name = "URL", global = true)]
    pub url: Option<StoreUrl>,
    /// Directory of a local cluster (see `tenure dev`) [env: TENURE_DIR=]
    // Read from the environment by `with_env_defaults`, not by clap: `tenure man` has its own
    // --dir.
    #[arg(long, value_name = "DIR", global = true)]
    pub dir: Option<PathBuf>,
    /// Directory with certificates from `tenure certs issue`
    #[arg(long, env = "TENURE_CERTS", value_name = "DIR", global = true)]
    pub certs: Option<PathBuf>,
    /// How long to wait for a response [default: 5s, or 10s where a leader must act]
    #[arg(
        long,
        env = "TENURE_TIMEOUT",
        value_name = "DUR",
        value_parser = args::positive_duration,
        global = true
    )]
    pub timeout: Option<Duration>,
    /// Print JSON; one object per line for events
    #[arg(long, global = true)]
    pub json: bool,
    /// Print data and errors only
    #[arg(short, long, global = true)]
    pub quiet: bool,
    /// Log more; twice for even more. TENURE_LOG takes a level, or a filter like `warn,tenure_quorum=debug`
    #[arg(short, long, action = clap::ArgAction::Count, global = true)]
    pub verbose: u8,
    /// When to use colours; honours NO_COLOR
    #[arg(long, value_enum, default_value_t = Color::Auto, value_name = "WHEN", global = true)]
    pub color: Color,
    /// Format of log lines
    #[arg(
        long,
        env = "TENURE_LOG_FORMAT",
        value_enum,
        ignore_case = true,
        default_value_t = LogFormat::Text,
        value_name = "FORMAT",
        global = true
    )]
    pub log_format: LogFormat,
    /// `--url` was given without a value.
    #[arg(skip)]
    pub lacks_url: bool,
    /// The URL was `file://`. It selects what no URL does, and allows work to be elected there.
    #[arg(skip)]
    pub has_local_url: bool,
    /// `--dir` was given, but another option overrides it.
    #[arg(skip)]
    pub idle_dir: bool,
}

impl GlobalArgs {
    /// Fills in unset options from the environment.
    pub fn with_env_defaults(mut self) -> Self {
        self.dir = self.dir.or_else(|| args::dir_from_env("TENURE_DIR"));
        self.url = self.url.filter(|url| !url.is_empty());
        self
    }

    /// Replaces the URL `file://` with [`Self::has_local_url`].
    pub(crate) fn take_local_url(&mut self) {
        self.has_local_url |= self.url.take_if(|url| url.expose() == LOCAL_URL).is_some();
    }

    /// Warns if an explicit `--dir` is overridden.
    pub fn warn_if_dir_ignored(&self) {
        if self.idle_dir {
            tracing::warn!(
                "--dir is ignored: --url, --peers or their environment variables override it"
            );
        }
    }

    /// The timeout for each request.
    pub fn request_timeout(&self) -> Duration {
        self.timeout.unwrap_or(DEFAULT_TIMEOUT)
    }

    /// This process's certificates, if any.
    pub fn certificates(&self) -> Option<Files> {
        self.certs.as_deref().map(Files::within)
    }
}

/// When to colour.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum, serde::Serialize, serde::Deserialize)]
pub enum Color {
    /// On a terminal, unless NO_COLOR is set.
    Auto,
    /// Always.
    Always,
    /// Never.
    Never,
}

impl Color {
    /// Whether to colour what goes to this stream.
    pub fn is_enabled_for(self, stream: &impl IsTerminal) -> bool {
        let no_color = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
        match self {
            Self::Always => true,
            Self::Never => false,
            Self::Auto => stream.is_terminal() && !no_color,
        }
    }
}

/// The format of log lines.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum LogFormat {
    /// Human-readable text.
    Text,
    /// One JSON object per line.
    Json,
}
