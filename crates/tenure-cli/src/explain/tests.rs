//! Scans the source code to check that the glossary covers everything the program prints.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
};

use tenure_command::help::ALL_EXITS;

use super::*;

fn words(kind: &str) -> BTreeSet<String> {
    all().filter(|entry| entry.kind == kind).flat_map(|entry| entry.words).collect()
}

fn source(path: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(path);
    let text = fs::read_to_string(&path).unwrap_or_else(|error| panic!("{path:?}: {error}"));
    text.split("#[cfg(test)]\nmod tests").next().unwrap().to_owned()
}

/// The variants of an enum, under their serde names.
fn variants(path: &str, name: &str) -> Vec<String> {
    let text = source(path);
    let from = text.find(&format!("enum {name}")).unwrap_or_else(|| panic!("{name} in {path}"));
    let body = text[from..].split("\n}").next().unwrap();
    let mut renamed = None;
    let names = body.lines().skip(1).filter_map(|line| {
        let line = line.strip_prefix("    ")?;
        if let Some(rest) = line.strip_prefix("#[serde(rename = \"") {
            renamed = rest.split('"').next();
        }
        line.starts_with(|c: char| c.is_ascii_uppercase()).then(|| {
            let variant = line.split(|c: char| !c.is_alphanumeric()).next().unwrap_or_default();
            renamed.take().map_or_else(|| snake_case(variant), str::to_owned)
        })
    });
    names.filter(|name| name != "other").collect()
}

fn snake_case(name: &str) -> String {
    let mut text = String::new();
    for c in name.chars() {
        if c.is_ascii_uppercase() && !text.is_empty() {
            text.push('_');
        }
        text.push(c.to_ascii_lowercase());
    }
    text
}

#[track_caller]
fn assert_explained(kind: &str, terms: impl IntoIterator<Item = impl AsRef<str>>) {
    let known = words(kind);
    let terms: Vec<_> = terms.into_iter().map(|word| word.as_ref().to_owned()).collect();
    assert!(!terms.is_empty(), "no {kind} was found in the sources");
    let missing: Vec<_> = terms.iter().filter(|word| !known.contains(*word)).collect();
    assert!(missing.is_empty(), "{kind} {missing:?}: explain them in src/explain/words.txt");
}

#[test]
fn glossary_is_well_formed() {
    let kinds = [
        "word", "exit", "event", "reason", "refusal", "answer", "http", "metric", "alert", "error",
        "warning",
    ];
    for entry in all() {
        assert!(kinds.contains(&entry.kind), "{entry:?}");
        assert!(!entry.means.is_empty(), "{entry:?}");
    }
    let blocks = TEXT.split("\n\n").filter(|block| !block.starts_with('#')).count();
    let generated = metric_entries().count() + alert_entries().count();
    assert_eq!(all().count(), blocks + generated, "a block cannot be read");
}

/// Regression: `tenure explain` did not know "token", although "leads with token 4" is printed.
#[test]
fn basic_terms_are_explained() {
    let basic_terms =
        ["election", "candidate", "leader", "token", "lease", "quorum", "voter", "term"];
    assert_explained("word", basic_terms);
}

/// Regression: `tenure explain` did not know "fence".
#[test]
fn common_queries_are_explained() {
    let queries = "fence, fencing token, split-brain, Leases, failover, idle, --once-per, hand-over, node, \
                 quorum leader, store, drift, deadline, partition, certificates, standby, raft, zone, \
                 service, jobs, instance, record, run history, clock";
    let unexplained = |query: &&str| find(query).iter().all(|entry| entry.kind != "word");
    let missing: Vec<_> = queries.split(", ").filter(unexplained).collect();
    assert!(missing.is_empty(), "explain {missing:?} in src/explain/words.txt");
}

/// Regression: `tenure history` printed causes that `tenure explain` did not know.
#[test]
fn every_cause_is_explained() {
    assert_explained("word", tenure_core::work::EndCause::ALL.map(|cause| cause.as_str()));
}

#[test]
fn every_exit_code_is_explained() {
    assert_explained("exit", ALL_EXITS.map(|(exit, _)| exit.code().to_string()));
    let run_codes = tenure_run::EXITS.map(|(code, _)| code);
    assert_explained("exit", run_codes.into_iter().filter(|code| *code != "any"));
}

#[test]
fn every_event_is_explained() {
    for (path, name) in [
        ("../tenure-run/src/report.rs", "Event"),
        ("src/command/campaign.rs", "Event"),
        ("src/events.rs", "NodeEvent"),
        ("src/dev/printer.rs", "DevEvent"),
        ("../tenure-core/src/ledger/event.rs", "EventKind"),
    ] {
        assert_explained("event", variants(path, name));
    }
    assert_explained("event", ["now", "quorum_lost", "quorum_restored", "listening"]);
    let texts = http_sources();
    let event_literals = texts.iter().flat_map(|text| text.split("\"event\": \"").skip(1));
    assert_explained("event", event_literals.filter_map(|rest| rest.split('"').next()));
}

/// The source files of the HTTP server.
fn http_sources() -> Vec<String> {
    let paths = sources().into_iter().filter(|path| path.to_string_lossy().contains("/src/http/"));
    paths.map(|path| fs::read_to_string(path).unwrap()).collect()
}

#[test]
fn every_http_error_code_is_explained() {
    // The code follows the status: `StatusCode::CONFLICT, "duplicate"`.
    let code = |rest: &str| {
        let rest = rest.trim_start_matches(|c: char| c.is_ascii_uppercase() || c == '_');
        let word = rest.strip_prefix(',')?.trim_start().strip_prefix('"')?.split('"').next()?;
        // A string with a slash is a content type.
        (!word.contains('/')).then(|| word.to_owned())
    };
    let texts = http_sources();
    let after_status = texts.iter().flat_map(|text| text.split("StatusCode::").skip(1));
    assert_explained("http", after_status.filter_map(code));
}

#[test]
fn every_reason_is_explained() {
    assert_explained("reason", variants("../tenure-core/src/history.rs", "EndReason"));
    assert_explained("reason", variants("../tenure-core/src/candidate/phase.rs", "Loss"));
}

#[test]
fn every_connection_refusal_is_explained() {
    let text = source("../tenure-quorum/src/transport/refusals.rs");
    let names = text.split(" = \"").skip(1).filter_map(|rest| rest.split('"').next());
    assert_explained("refusal", names);
}

#[test]
fn every_proxy_error_code_is_explained() {
    let text = source("src/proxy/rejection.rs");
    let codes = text.split("fn code").nth(1).unwrap().split("fn status").next().unwrap();
    assert_explained("answer", codes.split('"').skip(1).step_by(2));
}

/// The source files of the CLI and of the crates that print messages for it.
fn sources() -> Vec<PathBuf> {
    sources_in(&["src", "../tenure-command/src", "../tenure-run/src", "../tenure-serve/src"])
}

fn sources_in(dirs: &[&str]) -> Vec<PathBuf> {
    fn walk(dir: &Path, found: &mut Vec<PathBuf>) {
        for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
            let path = entry.path();
            if path.is_dir() {
                walk(&path, found);
            } else if path.extension().is_some_and(|kind| kind == "rs") {
                found.push(path);
            }
        }
    }
    let mut found = Vec::new();
    for dir in dirs {
        walk(&Path::new(env!("CARGO_MANIFEST_DIR")).join(dir), &mut found);
    }
    found.retain(|path| !path.ends_with("tests.rs") && !path.to_string_lossy().contains("/tests/"));
    found
}

/// The other metrics are explained by their own help texts.
#[test]
fn every_metric_of_the_proxy_is_explained() {
    let registrations = include_str!("../proxy/status.rs").split(".register(\"").skip(1);
    let names = registrations.map(|rest| {
        let name = format!("tenure_fence_{}", rest.split('"').next().unwrap());
        let counter = format!("{name}_total");
        if find(&counter).is_empty() { name } else { counter }
    });
    assert_explained("metric", names.collect::<BTreeSet<_>>());
}

#[test]
fn alerts_have_a_meaning_and_a_next_step() {
    assert_eq!(alert_entries().count(), metrics::ALERTS.matches("- alert:").count());
    let alert = &find("ElectionLeaderless")[0];
    assert_eq!((alert.kind, alert.means.as_str()), ("alert", "No leader for ELECTION."));
    assert!(alert.next.as_ref().unwrap().contains("tenure status ELECTION"), "{alert:?}");
    assert_eq!(find("DiskSlow")[0].means, "The disk of INSTANCE takes N or more for a write.");
    for part in ["tenure_failover_seconds_bucket", "etcd_disk_wal_fsync_duration_seconds_sum"] {
        assert_eq!(find(part)[0].kind, "metric", "{part}");
    }
}

/// Extracts the first line of each error message from source text, with its format placeholders.
fn messages(text: &str) -> Vec<String> {
    let mut found = Vec::new();
    let patterns = [
        "Failure::new(",
        "Failure::usage(",
        "Failure::io(",
        "let what = ",
        "let summary = ",
        "let message = ",
    ];
    for start in patterns.into_iter().chain(["Problem::new(", "Problem::bad("]) {
        for rest in text.split(start).skip(1) {
            let rest = rest.trim_start();
            // Skip the exit code or the error code.
            let rest = match rest.strip_prefix("Exit::").or(rest.strip_prefix("ErrorCode::")) {
                Some(rest) => rest.split_once(',').map_or("", |(_, rest)| rest).trim_start(),
                None => rest,
            };
            let rest = rest.strip_prefix("format!(").unwrap_or(rest).trim_start();
            let Some(rest) = rest.strip_prefix('"') else { continue };
            // gRPC statuses go to etcd clients, and are not in the glossary.
            if rest.starts_with("tenure: ") || rest.starts_with("etcdserver: ") {
                continue;
            }
            found.push(rest.split('"').next().unwrap_or_default().to_owned());
        }
    }
    found
}

#[test]
fn every_message_is_explained() {
    let mut missing = Vec::new();
    for path in sources() {
        let text = fs::read_to_string(&path).unwrap();
        let text = text.split("#[cfg(test)]").next().unwrap();
        let unexplained = messages(text).into_iter().filter(|message| find(message).is_empty());
        missing.extend(unexplained.map(|message| (path.file_name().unwrap().to_owned(), message)));
    }
    assert!(
        missing.is_empty(),
        "add a part of each to an `error` in src/explain/words.txt: {missing:#?}"
    );
}

/// The format string among the arguments of a logging macro: the first literal that is no field.
fn log_message(arguments: &str) -> Option<String> {
    let parts: Vec<_> = arguments.split('"').collect();
    let is_argument = |before: &str| before.is_empty() || before.ends_with(',');
    let literal = parts.as_chunks::<2>().0.iter().find(|pair| is_argument(pair[0].trim()))?[1];
    Some(literal.split("\\\n").map(str::trim_start).collect())
}

/// Regression: `tenure explain` did not know the lines that an outage logs.
#[test]
fn every_logged_warning_is_explained() {
    let mut logged = Vec::new();
    for path in sources_in(&[".."]).iter().filter(|path| path.iter().any(|part| part == "src")) {
        let text = source(path.to_str().unwrap());
        let calls =
            [" warn!(", ":warn!(", " error!(", ":error!("].map(|name| text.split(name).skip(1));
        logged.extend(calls.into_iter().flatten().filter_map(log_message));
    }
    assert!(logged.len() > 100, "only {} were found", logged.len());
    // A message that has only placeholders is composed elsewhere.
    logged.retain(|text| text.split(' ').any(|word| !word.contains('{')) && find(text).is_empty());
    assert!(logged.is_empty(), "add a part of each to src/explain/warnings.txt: {logged:#?}");
}

#[test]
fn lookup_ignores_case_and_separators() {
    let kinds = |query: &str| find(query).into_iter().map(|entry| entry.kind).collect::<Vec<_>>();
    assert_eq!(kinds("elected"), ["event"]);
    assert_eq!(kinds("resigned"), ["event", "reason"]);
    for query in ["renew failed", "Renew-Failed", " RENEW_FAILED "] {
        assert_eq!(kinds(query), ["event"], "{query}");
    }
    for code in ["122", "exit 122", "exit code 122", "137"] {
        assert_eq!(kinds(code), ["exit"], "{code}");
    }
    assert_eq!(kinds("error: no quorum is reachable"), ["error"]);
    assert!(kinds("rubbish").is_empty());
    assert!(similar_words("slot").iter().any(|word| word == "slot_taken"));
}
