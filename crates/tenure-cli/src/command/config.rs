//! `tenure config`: small settings that a quorum keeps.

mod edit;
mod import;
mod limit;
mod name;
mod records;

use std::{
    env,
    io::{self, IsTerminal, Read, Write},
    time::Duration,
};

use clap::{Args, Subcommand};
use serde_json::json;
use tenure_command::{
    cluster_client::ClusterClient,
    error::{CliResult, Exit, Failure},
    global::GlobalArgs,
    help::{client_exits, epilogue},
    log::outage,
    output::{
        Output, json,
        plain::{escape_invisible, is_invisible},
    },
    runtime::block_on,
    targets,
};
use tenure_core::{
    ElectionName, Revision, Token,
    ledger::records::{Blob, Change, ChangeCursor, Entry, KeyRange, Limits, Query, Record},
};
use tenure_quorum::wire::{RecordsRequest, RecordsResult};

use super::{evict::prompt_confirm, run_client_command};
use name::parse_new_name;
use records::{Precondition, delete, put, send_request};

/// The initial page size. It shrinks if the values are large.
const PAGE_SIZE: u64 = 1024;
/// Delay before retrying a watch request that got no response.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// Store, read and watch small settings beside the elections
///
/// A setting has a name and a value of at most 64 KiB (`tenure config limit`). With --election and
/// --token, the quorum accepts a write only from the current leader. Clients of etcd see the
/// settings as keys.
#[derive(Debug, Args)]
#[command(after_help = epilogue(
    &[
        ("tenure config set billing/rate 0.19", ""),
        ("tenure config get billing/rate", ""),
        ("tenure config watch --prefix billing/", "one line for each change"),
    ],
    &client_exits(&[
        (Exit::Success, "done"),
        (Exit::Conflict, "a precondition failed"),
        (Exit::NotFound, "no such setting"),
    ]),
))]
pub(crate) struct ConfigArgs {
    #[command(subcommand)]
    command: ConfigCommand,
}

#[derive(Debug, Subcommand)]
enum ConfigCommand {
    Get(GetArgs),
    Set(SetArgs),
    Rm(RmArgs),
    Watch(WatchArgs),
    Edit(edit::EditArgs),
    Import(import::ImportArgs),
    Limit(limit::LimitArgs),
}

/// Print the value of a setting, or a list of them
#[derive(Debug, Args)]
#[command(after_help = epilogue(
    &[
        ("tenure config get billing/rate", "the value alone"),
        ("tenure config get billing/key --raw > key", "byte for byte"),
        ("tenure config get --prefix billing/", "a line for each: name, tab, value"),
        ("tenure config get --prefix '' --json", "all, with their revisions"),
    ],
    &client_exits(&[(Exit::Success, "printed"), (Exit::NotFound, "no such setting")]),
))]
struct GetArgs {
    /// The setting
    #[arg(required_unless_present = "prefix")]
    name: Option<String>,
    /// Every setting whose name starts with this
    #[arg(long, value_name = "PREFIX", conflicts_with = "name")]
    prefix: Option<String>,
    /// Print the value byte for byte: add no newline, and escape nothing on a terminal
    #[arg(long, conflicts_with = "prefix")]
    raw: bool,
    /// Read from one node, without checking with a quorum
    #[arg(long)]
    local: bool,
}

/// Preconditions for a write.
#[derive(Debug, Clone, Default, Args)]
struct Conditions {
    /// Write only if the last write had this revision; 0 means that the setting must not exist
    #[arg(long, value_name = "N")]
    if_revision: Option<u64>,
    /// Write only while --token leads this election
    #[arg(long, value_name = "ELECTION")]
    election: Option<ElectionName>,
    /// The fencing token of the writer [default: $TENURE_TOKEN, which `tenure run` sets]
    #[arg(long, value_name = "N", requires = "election")]
    token: Option<u64>,
}

impl Conditions {
    fn to_precondition(&self) -> CliResult<Precondition> {
        let required_tenure = self.election.clone().map(|election| {
            // Use the token from `tenure run` only together with --election.
            let token = self.token.or_else(|| env::var("TENURE_TOKEN").ok()?.trim().parse().ok());
            let token = token.ok_or_else(|| {
                let advice = "--token N: tenure campaign and tenure run say which";
                Failure::usage("missing token", "--election compares the leader's token", advice)
            })?;
            Ok::<_, Failure>((election, Token::new(token)))
        });
        Ok(Precondition {
            revision: self.if_revision.map(Revision::new),
            required_tenure: required_tenure.transpose()?,
        })
    }
}

/// Write a setting
#[derive(Debug, Args)]
#[command(after_help = epilogue(
    &[
        ("tenure config set billing/rate 0.19", ""),
        ("tenure config set motd < text", "the value comes from standard input"),
        ("tenure config set plan 7 --if-revision 41", "only if it has not changed since"),
        ("tenure config set plan 7 --election billing --token 12", "only while token 12 leads"),
    ],
    &client_exits(&[
        (Exit::Success, "written"),
        (Exit::Conflict, "a precondition failed: nothing was written"),
        (Exit::Denied, "the value is too long, or the total limit is reached"),
    ]),
))]
struct SetArgs {
    /// The setting
    #[arg(value_parser = parse_new_name)]
    name: String,
    /// The setting's value; `-` reads standard input [default: standard input]
    value: Option<String>,
    #[command(flatten)]
    conditions: Conditions,
}

/// Remove a setting, or many
#[derive(Debug, Args)]
#[command(after_help = epilogue(
    &[
        ("tenure config rm billing/rate", ""),
        ("tenure config rm --prefix billing/", "all that begin with it"),
    ],
    &client_exits(&[
        (Exit::Success, "removed; with --prefix, even if nothing matched"),
        (Exit::Negative, "not confirmed"),
        (Exit::Conflict, "a precondition failed: nothing was removed"),
        (Exit::NotFound, "no such setting"),
    ]),
))]
struct RmArgs {
    /// The setting
    #[arg(required_unless_present = "prefix")]
    name: Option<String>,
    /// Every setting whose name starts with this
    #[arg(long, value_name = "PREFIX", conflicts_with_all = ["name", "if_revision"])]
    prefix: Option<String>,
    #[command(flatten)]
    conditions: Conditions,
    /// Do not ask before removing all settings (--prefix '')
    #[arg(short, long, requires = "prefix")]
    yes: bool,
}

/// Print a setting and each change to it, until ctrl-C
#[derive(Debug, Args)]
#[command(after_help = epilogue(
    &[
        ("tenure config watch billing/rate", "the current value, then each change"),
        ("tenure config watch --prefix billing/ --json", ""),
        ("tenure config watch plan --after 41", "resume after a known revision"),
    ],
    &client_exits(&[
        (Exit::NotFound, "the cluster no longer has the changes after --after: get, then watch"),
        (Exit::Interrupted, "interrupted"),
    ]),
))]
struct WatchArgs {
    /// The setting
    #[arg(required_unless_present = "prefix")]
    name: Option<String>,
    /// Every setting whose name starts with this
    #[arg(long, value_name = "PREFIX", conflicts_with = "name")]
    prefix: Option<String>,
    /// Print the changes after this revision, including past ones
    #[arg(long, value_name = "REVISION")]
    after: Option<u64>,
}

pub(crate) fn run(args: ConfigArgs, global: &GlobalArgs, output: Output) -> CliResult {
    let is_edit = matches!(args.command, ConfigCommand::Edit(_));
    let command = dispatch(args.command, global, output);
    // While an editor has the terminal, ctrl-C must not end this program.
    if is_edit { block_on(command) } else { run_client_command(command) }
}

async fn dispatch(command: ConfigCommand, global: &GlobalArgs, output: Output) -> CliResult {
    let client = targets::connect(global).await?;
    match command {
        ConfigCommand::Get(args) => get(&client, args, output).await,
        ConfigCommand::Set(args) => set(&client, args, output).await,
        ConfigCommand::Rm(args) => rm(&client, args, output).await,
        ConfigCommand::Watch(args) => watch(&client, args, output).await,
        ConfigCommand::Edit(args) => edit::run(&client, &args, output).await,
        ConfigCommand::Import(args) => import::run(&client, &args, output).await,
        ConfigCommand::Limit(args) => limit::run(&client, &args, output).await,
    }
}

/// The key range for one name or for a prefix.
fn key_range(name: Option<&str>, prefix: Option<&str>) -> KeyRange {
    match (name, prefix) {
        (Some(name), _) => KeyRange::one(name),
        // Keys that start with a zero byte are reserved for the nodes.
        (None, None | Some("")) => records::all_user_keys(),
        (None, Some(prefix)) => KeyRange::with_prefix(prefix.as_bytes()),
    }
}

/// Fetches all settings in the range, page by page. Also returns the revision of the first page.
async fn fetch_all(
    client: &ClusterClient,
    mut keys: KeyRange,
    needs_quorum: bool,
) -> CliResult<(Vec<Entry>, Revision)> {
    let mut entries = Vec::new();
    let mut first_revision = None;
    let mut page_size = PAGE_SIZE;
    loop {
        let query = Query { limit: Some(page_size), ..Query::of(keys.clone()) };
        let reply =
            match send_request(client, RecordsRequest::Find { query, linearizable: needs_quorum })
                .await
            {
                // The page is too large for one response.
                Err(failure) if failure.exit == Exit::Denied && page_size > 1 => {
                    page_size /= 4;
                    continue;
                }
                reply => reply?,
            };
        let RecordsResult::Found(page) = reply.answer else {
            return Err(records::unexpected_response());
        };
        let revision = *first_revision.get_or_insert(reply.revision);
        entries.extend(page.records);
        match entries.last() {
            // Continue after the last key. Appending a zero byte gives the next possible key.
            Some(Entry { key, .. }) if page.more => {
                keys.first = Blob::from([&key[..], &[0]].concat());
            }
            _ => return Ok((entries, revision)),
        }
    }
}

async fn get(client: &ClusterClient, args: GetArgs, output: Output) -> CliResult {
    if args.raw && output.json {
        let reason = "JSON cannot hold every sequence of bytes";
        return Err(Failure::usage("--raw cannot be used with --json", reason, "omit one of them"));
    }
    let keys = key_range(args.name.as_deref(), args.prefix.as_deref());
    let (entries, _) = fetch_all(client, keys, !args.local).await?;
    if let Some(name) = &args.name {
        let Some(entry) = entries.first() else { return Err(not_found(name)) };
        if output.json {
            output.data(&json::text(&to_json(&entry.key, &entry.record)))?;
        } else {
            print_value(&entry.record.value, args.raw)?;
        }
        return Ok(Exit::Success);
    }
    for Entry { key, record } in &entries {
        print_setting(output, key, Some(record))?;
    }
    Ok(Exit::Success)
}

async fn set(client: &ClusterClient, args: SetArgs, output: Output) -> CliResult {
    let value = match args.value.filter(|value| value != "-") {
        Some(value) => value.into_bytes(),
        None => read_stdin_value(&args.name).await?,
    };
    let revision =
        put(client, args.name.as_bytes(), value, &args.conditions.to_precondition()?).await?;
    report_write(output, revision, &format!("wrote {} at revision {revision}", args.name))
}

async fn rm(client: &ClusterClient, args: RmArgs, output: Output) -> CliResult {
    // An unset shell variable also gives an empty prefix, and etcd clients keep their keys here
    // too.
    let is_all = args.prefix.as_deref().is_some_and(str::is_empty);
    if is_all && !args.yes && !prompt_confirm("Remove all settings?", output).await? {
        return Ok(Exit::Negative);
    }
    let keys = key_range(args.name.as_deref(), args.prefix.as_deref());
    let (revision, count) = delete(client, keys, &args.conditions.to_precondition()?).await?;
    match &args.name {
        Some(name) if count == 0 => Err(not_found(name)),
        _ => report_write(output, revision, &format!("{count} removed")),
    }
}

fn report_write(output: Output, revision: Revision, message: &str) -> CliResult {
    if output.json {
        output.data(&json::text(&json!({ "revision": revision })))?;
    }
    output.info(message);
    Ok(Exit::Success)
}

async fn watch(client: &ClusterClient, args: WatchArgs, output: Output) -> CliResult {
    let keys = key_range(args.name.as_deref(), args.prefix.as_deref());
    let mut cursor = match args.after {
        Some(after) => ChangeCursor::Revision(Revision::new(after.saturating_add(1))),
        None => {
            let (entries, revision) = fetch_all(client, keys.clone(), true).await?;
            for Entry { key, record } in &entries {
                print_setting(output, key, Some(record))?;
            }
            ChangeCursor::Revision(Revision::new(revision.get() + 1))
        }
    };
    loop {
        let request = RecordsRequest::Follow { since: cursor, keys: Some(keys.clone()) };
        let reply = match send_request(client, request).await {
            Ok(reply) => reply,
            Err(failure) if failure.exit == Exit::Unavailable => {
                // If a node is connected, the long poll merely timed out.
                if client.node().is_none() {
                    outage::begin(Some(&failure.reason));
                }
                tokio::time::sleep(RETRY_DELAY).await;
                continue;
            }
            Err(failure) => return Err(failure),
        };
        outage::end();
        match reply.answer {
            RecordsResult::Changed(changed) => {
                cursor = ChangeCursor::Number(changed.next);
                for Change { key, record, .. } in &changed.changes {
                    print_setting(output, key, record.as_ref())?;
                }
            }
            RecordsResult::Forgotten(forgotten) => {
                return Err(Failure::new(
                    Exit::NotFound,
                    "some of the changes are no longer available",
                    format!("the oldest available revision is {}", forgotten.first),
                    "read the current settings, then watch without --after",
                ));
            }
            _ => return Err(records::unexpected_response()),
        }
    }
}

/// Prints one line: the setting's name, and its value or that it was removed.
fn print_setting(output: Output, key: &[u8], record: Option<&Record>) -> CliResult<()> {
    let name = escape_line(key);
    match record {
        _ if output.json => output.data(&json::text(&match record {
            Some(record) => to_json(key, record),
            None => json!({ "name": lossy_text(key), "removed": true }),
        })),
        Some(record) => output.data(&format!("{name}\t{}", escape_line(&record.value))),
        None => output.data(&format!("{name}\t(removed)")),
    }
}

fn to_json(key: &[u8], record: &Record) -> serde_json::Value {
    json!({
        "name": lossy_text(key),
        "value": lossy_text(&record.value),
        "revision": record.changed,
        "created": record.created,
        "version": record.version,
        "session": record.session.map(|session| session.to_string()),
    })
}

/// Returns UTF-8 unchanged and escapes anything else.
fn lossy_text(bytes: &[u8]) -> String {
    str::from_utf8(bytes).map_or_else(|_| bytes.escape_ascii().to_string(), str::to_owned)
}

/// Like `lossy_text`, but also escapes line breaks and invisible characters.
fn escape_line(value: &[u8]) -> String {
    let text = lossy_text(value);
    if !text.contains(is_invisible) {
        return text;
    }
    let escaped = |c: char| {
        if is_invisible(c) || c == '\\' { c.escape_default().to_string() } else { c.to_string() }
    };
    text.chars().map(escaped).collect()
}

/// Prints a value. Unless `is_raw`, ends it with a newline, and on a terminal escapes control
/// characters, because the value is untrusted.
fn print_value(value: &[u8], is_raw: bool) -> CliResult<()> {
    let mut stdout = io::stdout().lock();
    let sanitized = (!is_raw && stdout.is_terminal()).then(|| escape_invisible(&lossy_text(value)));
    let value = sanitized.as_ref().map_or(value, String::as_bytes);
    let end: &[u8] = if is_raw || value.ends_with(b"\n") { b"" } else { b"\n" };
    let written = stdout.write_all(value).and_then(|()| stdout.write_all(end));
    written.and_then(|()| stdout.flush()).map_err(|error| match error.kind() {
        io::ErrorKind::BrokenPipe => Failure::broken_pipe(),
        _ => Failure::io(
            "cannot write to standard output",
            &error,
            "check where standard output is redirected",
        ),
    })
}

/// Reads a setting's value from stdin.
async fn read_stdin_value(name: &str) -> CliResult<Vec<u8>> {
    // A terminal is not read: it is reported below as a missing value.
    let is_terminal = io::stdin().is_terminal();
    // Read on a blocking thread, so that ctrl-C ends the command without writing a partial value.
    let read = tokio::task::spawn_blocking(move || {
        let mut value = Vec::new();
        if !is_terminal {
            io::stdin().lock().take(Limits::MAX.value + 1).read_to_end(&mut value)?;
        }
        Ok::<_, io::Error>(value)
    });
    let value = read.await.unwrap_or_else(|error| Err(io::Error::other(error)));
    let advice = "give it as an argument";
    let value = value.map_err(|error| Failure::io("cannot read the value", &error, advice))?;
    if value.len() as u64 > Limits::MAX.value {
        let default_kib = Limits::default().value >> 10;
        let max_kib = Limits::MAX.value >> 10;
        return Err(Failure::new(
            Exit::Denied,
            "the value is too large",
            format!(
                "it exceeds {max_kib} KiB; the limit is {default_kib} KiB, and can be raised to {max_kib}"
            ),
            "store large data elsewhere, and its address here",
        ));
    }
    if value.is_empty()
        && let Some((key, rest)) = name.split_once('=')
    {
        return Err(Failure::usage(
            format!("missing value for {name}"),
            "the whole argument was read as the name, and standard input is empty",
            format!("did you mean: tenure config set {key} {rest}"),
        ));
    }
    if is_terminal {
        return Err(Failure::usage(
            "missing value",
            "no value was given, and standard input is a terminal",
            "tenure config set NAME VALUE; or: tenure config set NAME < FILE",
        ));
    }
    // Probably an unset shell variable, or a failed command earlier in the pipeline.
    if value.is_empty() {
        return Err(Failure::usage(
            format!("missing value for {name}"),
            "no value was given, and standard input is empty",
            format!("to write an empty value: tenure config set {name} ''"),
        ));
    }
    Ok(value)
}

fn not_found(name: &str) -> Failure {
    Failure::new(
        Exit::NotFound,
        format!("setting {name} not found"),
        "the setting never existed, or was removed",
        "list the settings with: tenure config get --prefix ''",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: a single invisible character caused all non-ASCII characters to be escaped, or
    /// was not shown at all.
    #[test]
    fn escaping_affects_only_invisible_characters() {
        for (value, expected) in [
            ("Größe \\ 7", "Größe \\ 7"),
            ("Größe\r", "Größe\\r"),
            ("a\tb\\\n", "a\\tb\\\\\\n"),
            ("\u{feff}A", "\\u{feff}A"),
        ] {
            assert_eq!(escape_line(value.as_bytes()), expected, "{value:?}");
        }
        assert_eq!(escape_line(b"\xff\n"), r"\xff\n");
    }
}
