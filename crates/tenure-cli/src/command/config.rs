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
    ask::Asker,
    error::{Exit, Failure, Outcome},
    global::Global,
    help::{asking, epilogue},
    output::{
        Output, json,
        plain::{is_hidden, visible},
    },
    place,
    runtime::block_on,
};
use tenure_core::{
    ElectionName, Revision, Token,
    ledger::records::{Blob, Change, Entry, Keys, Limits, Query, Record, Since},
};
use tenure_quorum::wire::{AboutRecords, RecordsAnswer};

use super::{client, evict::confirmed};
use name::new_name;
use records::{Precondition, ask, delete, put};

/// Settings that are asked for at once, and fewer where they are long.
const AT_ONCE: u64 = 1024;
/// Pause before changes are asked for again where nobody answered.
const AGAIN: Duration = Duration::from_millis(100);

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
    &asking(&[
        (Exit::Yes, "done"),
        (Exit::Conflict, "a condition does not hold any more"),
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
        ("tenure config get --prefix billing/", "a line for each: name, tab, value"),
        ("tenure config get --prefix '' --json", "all, with their revisions"),
    ],
    &asking(&[(Exit::Yes, "printed"), (Exit::NotFound, "no such setting")]),
))]
struct GetArgs {
    /// The setting
    #[arg(required_unless_present = "prefix")]
    name: Option<String>,
    /// Every setting whose name starts with this
    #[arg(long, value_name = "PREFIX", conflicts_with = "name")]
    prefix: Option<String>,
    /// Trust one node's answer, without asking a quorum
    #[arg(long)]
    local: bool,
}

/// What must hold for a write.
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
    fn only(&self) -> Outcome<Precondition> {
        let leads = self.election.clone().map(|election| {
            // The token that `tenure run` gives counts only beside an election.
            let token = self.token.or_else(|| env::var("TENURE_TOKEN").ok()?.trim().parse().ok());
            let token = token.ok_or_else(|| {
                let next = "--token N: tenure campaign and tenure run say which";
                Failure::usage("there is no token", "--election compares the leader's token", next)
            })?;
            Ok::<_, Failure>((election, Token::new(token)))
        });
        Ok(Precondition {
            revision: self.if_revision.map(Revision::new),
            leads: leads.transpose()?,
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
        ("tenure config set plan 7 --election billing --token 12", "only while that one leads"),
    ],
    &asking(&[
        (Exit::Yes, "written"),
        (Exit::Conflict, "a condition does not hold any more: nothing was written"),
        (Exit::Denied, "too long, or no room"),
    ]),
))]
struct SetArgs {
    /// The setting
    #[arg(value_parser = new_name)]
    name: String,
    /// The setting's value [default: standard input]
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
    &asking(&[
        (Exit::Yes, "removed; with --prefix, also if there was none"),
        (Exit::No, "you said no"),
        (Exit::Conflict, "a condition does not hold any more: nothing was removed"),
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

/// Print a setting, and each change of it, until ctrl-C
#[derive(Debug, Args)]
#[command(after_help = epilogue(
    &[
        ("tenure config watch billing/rate", "what it is, then each change"),
        ("tenure config watch --prefix billing/ --json", ""),
        ("tenure config watch plan --after 41", "go on after a revision that was seen"),
    ],
    &asking(&[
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

/// Runs the command.
pub(crate) fn run(args: ConfigArgs, global: &Global, output: Output) -> Outcome {
    let edits = matches!(args.command, ConfigCommand::Edit(_));
    let done = carry_out(args.command, global, output);
    // A ctrl-C while an editor has the terminal is not for this program.
    if edits { block_on(done) } else { client(done) }
}

async fn carry_out(command: ConfigCommand, global: &Global, output: Output) -> Outcome {
    let asker = place::ask(global).await?;
    match command {
        ConfigCommand::Get(args) => get(&asker, args, output).await,
        ConfigCommand::Set(args) => set(&asker, args, output).await,
        ConfigCommand::Rm(args) => rm(&asker, args, output).await,
        ConfigCommand::Watch(args) => watch(&asker, args, output).await,
        ConfigCommand::Edit(args) => edit::run(&asker, &args, output).await,
        ConfigCommand::Import(args) => import::run(&asker, &args, output).await,
        ConfigCommand::Limit(args) => limit::run(&asker, &args, output).await,
    }
}

/// One setting, or all that begin alike.
fn keys(name: Option<&str>, prefix: Option<&str>) -> Keys {
    match (name, prefix) {
        (Some(name), _) => Keys::one(name),
        // What begins with a zero byte is the nodes' own.
        (None, None | Some("")) => records::all(),
        (None, Some(prefix)) => Keys::beginning_with(prefix.as_bytes()),
    }
}

/// These settings, in as many answers as it takes, and the revision of the first.
async fn find(asker: &Asker, mut keys: Keys, present: bool) -> Outcome<(Vec<Entry>, Revision)> {
    let (mut all, mut first, mut at_once) = (Vec::new(), None, AT_ONCE);
    loop {
        let query = Query { limit: Some(at_once), ..Query::of(keys.clone()) };
        let reply = match ask(asker, AboutRecords::Find { query, present }).await {
            // So many of them are too long for one answer.
            Err(failure) if failure.exit == Exit::Denied && at_once > 1 => {
                at_once /= 4;
                continue;
            }
            reply => reply?,
        };
        let RecordsAnswer::Found(found) = reply.answer else { return Err(records::odd()) };
        let revision = *first.get_or_insert(reply.revision);
        all.extend(found.records);
        match all.last() {
            // Behind the last one.
            Some(Entry { key, .. }) if found.more => {
                keys.first = Blob::from([&key[..], &[0]].concat());
            }
            _ => return Ok((all, revision)),
        }
    }
}

async fn get(asker: &Asker, args: GetArgs, output: Output) -> Outcome {
    let keys = keys(args.name.as_deref(), args.prefix.as_deref());
    let (found, _) = find(asker, keys, !args.local).await?;
    if let Some(name) = &args.name {
        let Some(entry) = found.first() else { return Err(missing(name)) };
        match output.json {
            true => output.data(&json::text(&machine(&entry.key, &entry.record)))?,
            false => raw(&entry.record.value)?,
        }
        return Ok(Exit::Yes);
    }
    for Entry { key, record } in &found {
        show(output, key, Some(record))?;
    }
    Ok(Exit::Yes)
}

async fn set(asker: &Asker, args: SetArgs, output: Output) -> Outcome {
    let value = match args.value {
        Some(value) => value.into_bytes(),
        None => from_stdin(&args.name).await?,
    };
    let revision = put(asker, args.name.as_bytes(), value, &args.conditions.only()?).await?;
    told(output, revision, &format!("{} is written at revision {revision}", args.name))
}

async fn rm(asker: &Asker, args: RmArgs, output: Output) -> Outcome {
    // A variable that is not set says the same. Programs that use etcd keep theirs here, too.
    let is_all = args.prefix.as_deref().is_some_and(str::is_empty);
    if is_all && !args.yes && !confirmed("Remove all settings?", output).await? {
        return Ok(Exit::No);
    }
    let keys = keys(args.name.as_deref(), args.prefix.as_deref());
    let (revision, count) = delete(asker, keys, &args.conditions.only()?).await?;
    match &args.name {
        Some(name) if count == 0 => Err(missing(name)),
        _ => told(output, revision, &format!("{count} removed")),
    }
}

fn told(output: Output, revision: Revision, words: &str) -> Outcome {
    if output.json {
        output.data(&json::text(&json!({ "revision": revision })))?;
    }
    output.talk(words);
    Ok(Exit::Yes)
}

async fn watch(asker: &Asker, args: WatchArgs, output: Output) -> Outcome {
    let keys = keys(args.name.as_deref(), args.prefix.as_deref());
    let mut since = match args.after {
        Some(after) => Since::Revision(Revision::new(after.saturating_add(1))),
        None => {
            let (found, revision) = find(asker, keys.clone(), true).await?;
            for Entry { key, record } in &found {
                show(output, key, Some(record))?;
            }
            Since::Revision(Revision::new(revision.get() + 1))
        }
    };
    let mut is_told = false;
    loop {
        let about = AboutRecords::Follow { since, keys: Some(keys.clone()) };
        let reply = match ask(asker, about).await {
            Ok(reply) => reply,
            Err(failure) if failure.exit == Exit::Unavailable => {
                // With a node there, only the time for this question was over.
                if asker.node().is_none() && !std::mem::replace(&mut is_told, true) {
                    tracing::warn!(
                        "no node answers, so this watch sees no changes: {}",
                        failure.why
                    );
                }
                tokio::time::sleep(AGAIN).await;
                continue;
            }
            Err(failure) => return Err(failure),
        };
        is_told = false;
        match reply.answer {
            RecordsAnswer::Changed(changed) => {
                since = Since::Number(changed.next);
                for Change { key, record, .. } in &changed.changes {
                    show(output, key, record.as_ref())?;
                }
            }
            RecordsAnswer::Forgotten(forgotten) => {
                return Err(Failure::new(
                    Exit::NotFound,
                    "some of the changes are not known any more",
                    format!("the cluster has the changes from revision {} on", forgotten.first),
                    "read the current settings, then watch without --after",
                ));
            }
            _ => return Err(records::odd()),
        }
    }
}

/// One line about a setting: its name and its value, or that it is gone.
fn show(output: Output, key: &[u8], record: Option<&Record>) -> Outcome<()> {
    let name = shown(key);
    match record {
        _ if output.json => output.data(&json::text(&match record {
            Some(record) => machine(key, record),
            None => json!({ "name": text(key), "removed": true }),
        })),
        Some(record) => output.data(&format!("{name}\t{}", shown(&record.value))),
        None => output.data(&format!("{name}\t(removed)")),
    }
}

fn machine(key: &[u8], record: &Record) -> serde_json::Value {
    json!({
        "name": text(key),
        "value": text(&record.value),
        "revision": record.changed,
        "created": record.created,
        "version": record.version,
        "session": record.session.map(|session| session.to_string()),
    })
}

/// Text as it is; what is none with escapes.
fn text(bytes: &[u8]) -> String {
    str::from_utf8(bytes).map_or_else(|_| bytes.escape_ascii().to_string(), str::to_owned)
}

/// Like `text`, but on one line, and with escapes for what is not seen.
fn shown(value: &[u8]) -> String {
    let text = text(value);
    if !text.contains(is_hidden) {
        return text;
    }
    let escaped = |it: char| match is_hidden(it) || it == '\\' {
        true => it.escape_default().to_string(),
        false => it.to_string(),
    };
    text.chars().map(escaped).collect()
}

/// A value as it is, with an end of the line. Somebody else may have written it, and must not steer a terminal.
fn raw(value: &[u8]) -> Outcome<()> {
    let mut stdout = io::stdout().lock();
    let shown = stdout.is_terminal().then(|| visible(&text(value)));
    let value = shown.as_ref().map_or(value, String::as_bytes);
    let end: &[u8] = if value.ends_with(b"\n") { b"" } else { b"\n" };
    let written = stdout.write_all(value).and_then(|()| stdout.write_all(end));
    written.and_then(|()| stdout.flush()).map_err(|error| match error.kind() {
        io::ErrorKind::BrokenPipe => Failure::unread(),
        _ => Failure::io(
            "cannot write to standard output",
            &error,
            "check where standard output goes",
        ),
    })
}

/// The value of this setting, which was not given as an argument.
async fn from_stdin(name: &str) -> Outcome<Vec<u8>> {
    let is_terminal = io::stdin().is_terminal();
    // Reading blocks, so it has a thread: ctrl-C ends the command, and half a value is not written.
    let read = tokio::task::spawn_blocking(move || {
        let mut value = Vec::new();
        if !is_terminal {
            io::stdin().lock().take(Limits::HIGHEST.value + 1).read_to_end(&mut value)?;
        }
        Ok::<_, io::Error>(value)
    });
    let value = read.await.unwrap_or_else(|error| Err(io::Error::other(error)));
    let next = "give it as an argument";
    let value = value.map_err(|error| Failure::io("cannot read the value", &error, next))?;
    if value.len() as u64 > Limits::HIGHEST.value {
        let (usual, most) = (Limits::default().value >> 10, Limits::HIGHEST.value >> 10);
        return Err(Failure::new(
            Exit::Denied,
            "nothing was written",
            format!(
                "the value has more than {most} KiB; the limit is {usual} KiB, and can be raised to {most}"
            ),
            "store large data elsewhere, and its address here",
        ));
    }
    if value.is_empty()
        && let Some((before, behind)) = name.split_once('=')
    {
        return Err(Failure::usage(
            format!("there is no value for {name}"),
            "tenure took all of that for the name, and standard input is empty",
            format!("did you mean: tenure config set {before} {behind}"),
        ));
    }
    if is_terminal {
        return Err(Failure::usage(
            "there is no value",
            "you gave no value, and standard input is a terminal",
            "tenure config set NAME VALUE; or: tenure config set NAME < FILE",
        ));
    }
    // The argument was a variable that is not set, or the program before the pipe has failed.
    if value.is_empty() {
        return Err(Failure::usage(
            format!("there is no value for {name}"),
            "you gave no value, and standard input is empty",
            format!("tenure config set {name} '' writes an empty one"),
        ));
    }
    Ok(value)
}

fn missing(name: &str) -> Failure {
    Failure::new(
        Exit::NotFound,
        format!("there is no setting {name}"),
        "the setting never existed, or was removed",
        "tenure config get --prefix '' lists all",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One sign that is not seen made all others unreadable, and alone it was not shown.
    #[test]
    fn a_line_shows_what_is_not_seen_and_leaves_the_rest() {
        for (value, expected) in [
            ("Größe \\ 7", "Größe \\ 7"),
            ("Größe\r", "Größe\\r"),
            ("a\tb\\\n", "a\\tb\\\\\\n"),
            ("\u{feff}A", "\\u{feff}A"),
        ] {
            assert_eq!(shown(value.as_bytes()), expected, "{value:?}");
        }
        assert_eq!(shown(b"\xff\n"), r"\xff\n");
    }
}
