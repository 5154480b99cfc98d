//! The log. Every line is a `tracing` event, which is filtered here and formatted in `format`.

mod format;
pub mod outage;

use std::{
    io::{self, IsTerminal},
    sync::OnceLock,
};

use serde::{Deserialize, Serialize};
use tracing::level_filters::LevelFilter;
use tracing_subscriber::{filter::Targets, prelude::*};

use crate::{
    error::Failure,
    global::{Color, GlobalArgs, LogFormat},
    output::{json, queue},
};

/// For the line that a command logs when it starts.
pub const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The target of the events that `node`, `dev` and `campaign` log on standard output.
pub const EVENTS_TARGET: &str = "tenure::stdout";
/// The target of the warnings that `--quiet` keeps: the work does not run as it was configured.
pub const NOTICE_TARGET: &str = "tenure::notice";
/// The target of a command's own output. No filter hides these lines, and none is dropped: the
/// thread that logs one waits for the reader.
pub const OUTPUT_TARGET: &str = "tenure::output";
const FAILURE_TARGET: &str = "tenure::failure";
const AUDIT_TARGET: &str = "tenure::audit";

/// Turns off the library's lines for a command that reports elections itself.
pub const WITHOUT_ELECTIONS: &str = "tenure::elections=off";
/// The same for a command that also reports the store's refusals.
pub const WITHOUT_REFUSALS: &str = "tenure::elections=off,tenure::refusals=off";
/// The same for a node, which reports why it stops.
pub const NODE_FILTER: &str = "tenure::elections=off,tenure_quorum::stops=off";
/// ZooKeeper's client warns of each attempt to reconnect.
const WITHOUT_ZOOKEEPER_RETRIES: &str = "zookeeper_client::session=error";

static CONFIG: OnceLock<Config> = OnceLock::new();
static CONTEXT: OnceLock<Vec<(String, String)>> = OnceLock::new();

#[derive(Debug, Serialize, Deserialize)]
struct Config {
    is_json: bool,
    color: Color,
    filter: String,
}

/// Sets up logging from TENURE_LOG, else from `-v` or `-q`, else from `default_filter`.
/// `duplicates` turns off the targets whose events the command reports itself.
pub fn init(global: &GlobalArgs, default_filter: &str, duplicates: &str, is_child: bool) {
    let (env, invalid) = parse_filter(&std::env::var("TENURE_LOG").unwrap_or_default());
    let filter = directives(global, default_filter, duplicates, &env).join(",");
    install(Config { is_json: global.log_format == LogFormat::Json, color: global.color, filter });
    // A child that repeats its parent's command line need not repeat the warning.
    if !invalid.is_empty() && !is_child {
        let expected = "off, error, warn, info, debug, trace or TARGET=LEVEL";
        let value = invalid.join(",");
        tracing::warn!(target: queue::DROPS_TARGET, value, expected, "ignoring an invalid level in TENURE_LOG");
    }
}

/// The filter's directives, weakest first: a later one replaces an earlier one for the same target.
fn directives(
    global: &GlobalArgs,
    default_filter: &str,
    duplicates: &str,
    env: &Targets,
) -> Vec<String> {
    let (mut directives, hides_duplicates) =
        match (env.default_level(), global.quiet, global.verbose) {
            // A default level in TENURE_LOG replaces the flags.
            (Some(level), ..) => (Vec::new(), level < LevelFilter::DEBUG),
            (None, true, _) => (vec!["error".into(), format!("{NOTICE_TARGET}=warn")], true),
            (None, false, 0) => {
                (vec![default_filter.into(), format!("{FAILURE_TARGET}=error")], true)
            }
            (None, false, 1) if global.json => (vec!["info".into()], true),
            (None, false, 1) => (vec!["info".into(), "tenure_run=debug".into()], true),
            (None, false, 2) => (vec!["debug".into()], false),
            (None, false, _) => (vec!["trace".into()], false),
        };
    if hides_duplicates {
        directives.extend([duplicates.into(), WITHOUT_ZOOKEEPER_RETRIES.into()]);
    }
    if env.default_level().is_none() {
        directives.push(format!("{AUDIT_TARGET}=info"));
    }
    directives.push(env.to_string());
    directives
}

/// Sets up logging in JSON for an error in the command line.
pub fn init_json() {
    install(Config { is_json: true, color: Color::Never, filter: "error".into() });
}

fn install(config: Config) {
    let config = CONFIG.get_or_init(|| config);
    let filter = parse_filter(&config.filter).0.with_target(queue::DROPS_TARGET, LevelFilter::WARN);
    let filter = filter.with_target(OUTPUT_TARGET, LevelFilter::INFO);
    let _ = tracing_subscriber::registry().with(filter).with(format::Lines(config)).try_init();
}

/// Returns the filter and its invalid directives. `EnvFilter` would be a tenth of the binary, and
/// the parser of `Targets` takes a misspelt level for a target.
fn parse_filter(text: &str) -> (Targets, Vec<String>) {
    let (mut filter, mut invalid) = (Targets::new(), Vec::new());
    for directive in text.split(',').map(crate::args::trimmed).filter(|text| !text.is_empty()) {
        let (target, level) = directive.split_once('=').unwrap_or(("", directive));
        let is_module = directive.starts_with("tenure") || directive.contains([':', '_']);
        match (target.trim(), level.trim().to_lowercase().replace("warning", "warn").parse()) {
            ("", Ok::<LevelFilter, _>(level)) => filter = filter.with_default(level),
            ("", _) if is_module => filter = filter.with_target(directive, LevelFilter::TRACE),
            (target, Ok(level)) => filter = filter.with_target(target, level),
            _ => invalid.push(directive.to_owned()),
        }
    }
    (filter, invalid)
}

/// Adds these fields to every further line of this process. Only the first call counts.
pub fn set_context(fields: &[(&str, &str)]) {
    CONTEXT.get_or_init(|| fields.iter().map(|&(key, text)| (key.into(), text.into())).collect());
}

/// Whether errors and hints are printed as log lines. With JSON logs they always are. With text logs, they are
/// only once the command has begun its work, and only if stderr is not a terminal.
pub fn takes_all_output() -> bool {
    let has_begun = CONTEXT.get().is_some() || queue::is_enabled();
    CONFIG.get().is_some_and(|config| config.is_json || (has_begun && !io::stderr().is_terminal()))
}

/// Logs a failure. Its cause and advice are fields in JSON, and labelled as usual in text.
pub(crate) fn failure(Failure { message, reason: why, advice: next, .. }: &Failure) {
    if CONFIG.get().is_some_and(|config| config.is_json) {
        return tracing::error!(target: FAILURE_TARGET, why, next, "{message}");
    }
    // The parentheses keep the fields out of a command that the advice ends with.
    let parts = [("why", why), ("next", next)].into_iter().filter(|part| !part.1.is_empty());
    let parts = Vec::from_iter(parts.map(|(label, text)| format!("{label}: {text}")));
    tracing::error!(target: FAILURE_TARGET, "{message} ({})", parts.join("; ").replace('\n', "; "));
}

/// This log's settings, as an argument for a helper process. A variable would leak into the user's command,
/// which inherits the helper's environment.
pub fn export() -> String {
    json::text(&(CONFIG.get(), CONTEXT.get()))
}

/// Sets up logging from the result of [`export`].
pub fn import(settings: &std::ffi::OsStr) {
    if let Ok((config, context)) = serde_json::from_slice(settings.as_encoded_bytes()) {
        CONTEXT.get_or_init(|| context);
        install(config);
    }
}
