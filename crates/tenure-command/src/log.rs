//! Log lines on standard error.

use std::io;

use tracing::{Metadata, level_filters::LevelFilter};
use tracing_subscriber::{filter::Targets, fmt, prelude::*};

use crate::{
    global::{GlobalArgs, LogFormat},
    output::queue::{DROPS_TARGET, Priority, STDERR},
};

const AUDIT_TARGET: &str = "tenure::audit";

/// Filter for commands that report store refusals themselves.
pub const WITHOUT_REFUSALS: &str = "warn,tenure::refusals=off";
/// Filter for a node, which prints its role changes and stop reason itself.
pub const NODE_FILTER: &str = "warn,tenure=info,tenure_quorum=info,tenure_quorum::roles=warn,\
     tenure_quorum::stops=off,tenure_replica=info";

/// Sets up logging from TENURE_LOG, else from `-v`/`-q`, else from the command's default filter.
pub fn init(global: &GlobalArgs, default_filter: &str) {
    let at_level = |level: LevelFilter| Targets::new().with_default(level);
    let level = match (global.quiet, global.verbose) {
        (true, _) => at_level(LevelFilter::ERROR),
        // Commands print their campaign events and a store's outage themselves. ZooKeeper's client
        // would add a warning for each attempt to reconnect.
        (false, 0) => default_filter
            .parse()
            .unwrap_or_else(|_| at_level(LevelFilter::WARN))
            .with_target("tenure::elections", LevelFilter::OFF)
            .with_target("zookeeper_client::session", LevelFilter::ERROR),
        (false, 1) => at_level(LevelFilter::INFO),
        (false, 2) => at_level(LevelFilter::DEBUG),
        (false, _) => at_level(LevelFilter::TRACE),
    };
    // Avoid `EnvFilter`: its regex support would be a tenth of the binary.
    let env_filter = std::env::var("TENURE_LOG").ok().and_then(|text| text.parse::<Targets>().ok());
    let filter = env_filter.unwrap_or_else(|| level.with_target(AUDIT_TARGET, LevelFilter::INFO));
    let registry =
        tracing_subscriber::registry().with(filter.with_target(DROPS_TARGET, LevelFilter::WARN));
    let stderr_layer = || fmt::layer().with_writer(LogWriter(Priority::Normal));
    // Initializing twice keeps the first subscriber, which is fine.
    let _ = match global.log_format {
        LogFormat::Text => registry
            .with(stderr_layer().with_ansi(global.color.is_enabled_for(&io::stderr())))
            .try_init(),
        LogFormat::Json => registry.with(stderr_layer().json().flatten_event(true)).try_init(),
    };
}

/// Passes log lines to [`STDERR`]. The formatter writes each line with one call.
struct LogWriter(Priority);

impl fmt::MakeWriter<'_> for LogWriter {
    type Writer = Self;

    fn make_writer(&self) -> Self {
        Self(self.0)
    }

    fn make_writer_for(&self, metadata: &Metadata<'_>) -> Self {
        Self(match metadata.target() {
            AUDIT_TARGET => Priority::Audit,
            DROPS_TARGET => Priority::Essential,
            _ => self.0,
        })
    }
}

impl io::Write for LogWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        STDERR.print(line, self.0);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
