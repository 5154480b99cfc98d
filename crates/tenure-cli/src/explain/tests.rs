//! Nothing that the program prints is missing: its own sources say what that is.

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

/// The variants of an enum, as serde writes them.
fn variants(path: &str, name: &str) -> Vec<String> {
    let text = source(path);
    let from = text.find(&format!("enum {name}")).unwrap_or_else(|| panic!("{name} in {path}"));
    let body = text[from..].split("\n}").next().unwrap();
    let names = body.lines().skip(1).filter_map(|line| {
        let line = line.strip_prefix("    ")?;
        line.starts_with(|c: char| c.is_ascii_uppercase()).then(|| {
            line.split(|c: char| !c.is_alphanumeric()).next().unwrap_or_default().to_owned()
        })
    });
    names.map(|name| snake(&name)).filter(|name| name != "other").collect()
}

fn snake(name: &str) -> String {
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
fn all_are_explained(kind: &str, said: impl IntoIterator<Item = impl AsRef<str>>) {
    let known = words(kind);
    let said: Vec<_> = said.into_iter().map(|word| word.as_ref().to_owned()).collect();
    assert!(!said.is_empty(), "no {kind} was found in the sources");
    let missing: Vec<_> = said.iter().filter(|word| !known.contains(*word)).collect();
    assert!(missing.is_empty(), "{kind} {missing:?}: explain them in src/explain/words.txt");
}

#[test]
fn the_text_is_sound() {
    let kinds = [
        "word", "exit", "event", "reason", "refusal", "answer", "http", "metric", "alert", "error",
    ];
    for entry in all() {
        assert!(kinds.contains(&entry.kind), "{entry:?}");
        assert!(!entry.means.is_empty(), "{entry:?}");
    }
    let blocks = TEXT.split("\n\n").filter(|block| !block.starts_with('#')).count();
    let elsewhere = of_metrics().count() + of_alerts().count();
    assert_eq!(all().count(), blocks + elsewhere, "a block cannot be read");
}

/// Regression: of "leads with token 4", `tenure explain` said that tenure does not say "token".
#[test]
fn what_stands_in_every_line_is_explained() {
    let everyday = ["election", "candidate", "leader", "token", "lease", "quorum", "voter", "term"];
    all_are_explained("word", everyday);
}

/// Regression: `tenure explain` said that tenure does not say "fence".
#[test]
fn what_newcomers_ask_for_is_explained() {
    let asked = "fence, fencing token, split-brain, Leases, failover, idle, --once-per, hand-over, node, \
                 quorum leader, store, drift, deadline, partition, certificates, standby, raft, zone";
    let unexplained = |said: &&str| find(said).iter().all(|entry| entry.kind != "word");
    let missing: Vec<_> = asked.split(", ").filter(unexplained).collect();
    assert!(missing.is_empty(), "explain {missing:?} in src/explain/words.txt");
}

#[test]
fn every_exit_code_is_explained() {
    all_are_explained("exit", ALL_EXITS.map(|(exit, _)| exit.code().to_string()));
    let of_run = tenure_run::EXITS.map(|(code, _)| code);
    all_are_explained("exit", of_run.into_iter().filter(|code| *code != "any"));
}

#[test]
fn every_event_is_explained() {
    for (path, name) in [
        ("../tenure-run/src/report.rs", "Event"),
        ("src/command/campaign.rs", "Event"),
        ("src/events.rs", "NodeEvent"),
        ("src/dev/voice.rs", "DevEvent"),
        ("../tenure-core/src/ledger/event.rs", "EventKind"),
    ] {
        all_are_explained("event", variants(path, name));
    }
    all_are_explained("event", ["now", "quorum_lost", "quorum_restored", "listening"]);
    let texts = of_http();
    let written = texts.iter().flat_map(|text| text.split("\"event\": \"").skip(1));
    all_are_explained("event", written.filter_map(|rest| rest.split('"').next()));
}

/// Sources of the port for HTTP.
fn of_http() -> Vec<String> {
    let paths = sources().into_iter().filter(|path| path.to_string_lossy().contains("/src/http/"));
    paths.map(|path| fs::read_to_string(path).unwrap()).collect()
}

#[test]
fn every_code_of_an_answer_over_http_is_explained() {
    // A code stands behind a status: `StatusCode::CONFLICT, "duplicate"`.
    let code = |rest: &str| {
        let rest = rest.trim_start_matches(|c: char| c.is_ascii_uppercase() || c == '_');
        let word = rest.strip_prefix(',')?.trim_start().strip_prefix('"')?.split('"').next()?;
        // What has a slash is the type of an answer.
        (!word.contains('/')).then(|| word.to_owned())
    };
    let texts = of_http();
    let behind = texts.iter().flat_map(|text| text.split("StatusCode::").skip(1));
    all_are_explained("http", behind.filter_map(code));
}

#[test]
fn every_reason_is_explained() {
    all_are_explained("reason", variants("../tenure-core/src/ledger/history.rs", "EndReason"));
    all_are_explained("reason", variants("../tenure-core/src/candidate/contest.rs", "Loss"));
}

#[test]
fn every_refusal_of_a_connection_is_explained() {
    let text = source("../tenure-quorum/src/transport/refusals.rs");
    let names = text.split(" = \"").skip(1).filter_map(|rest| rest.split('"').next());
    all_are_explained("refusal", names);
}

#[test]
fn every_answer_of_the_fence_is_explained() {
    let text = source("src/proxy/answer.rs");
    let codes = text.split("fn code").nth(1).unwrap().split("fn status").next().unwrap();
    all_are_explained("answer", codes.split('"').skip(1).step_by(2));
}

/// Sources of this program and of what serves HTTP for it.
fn sources() -> Vec<PathBuf> {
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
    for dir in ["src", "../tenure-command/src", "../tenure-run/src", "../tenure-serve/src"] {
        walk(&Path::new(env!("CARGO_MANIFEST_DIR")).join(dir), &mut found);
    }
    found.retain(|path| !path.ends_with("tests.rs") && !path.to_string_lossy().contains("/tests/"));
    found
}

#[test]
fn every_metric_is_explained() {
    let types = sources().into_iter().flat_map(|path| {
        let text = fs::read_to_string(path).unwrap();
        let named = text.split("# TYPE ").skip(1).filter_map(|rest| rest.split(' ').next());
        named.filter(|name| name.starts_with("tenure_")).map(str::to_owned).collect::<Vec<_>>()
    });
    all_are_explained("metric", types.collect::<BTreeSet<_>>());
}

#[test]
fn alerts_say_what_is_wrong_and_what_to_do() {
    assert_eq!(of_alerts().count(), metrics::ALERTS.matches("- alert:").count());
    let alert = &find("ElectionLeaderless")[0];
    assert_eq!((alert.kind, alert.means.as_str()), ("alert", "Nobody leads ELECTION."));
    assert!(alert.next.as_ref().unwrap().contains("tenure status ELECTION"), "{alert:?}");
    for part in ["tenure_failover_seconds_bucket", "etcd_disk_wal_fsync_duration_seconds_sum"] {
        assert_eq!(find(part)[0].kind, "metric", "{part}");
    }
}

/// First lines of messages, as they stand in the sources, with `{}` for what changes.
fn messages(text: &str) -> Vec<String> {
    let mut found = Vec::new();
    let ours = ["Failure::new(", "Failure::usage(", "Failure::io(", "let what = "];
    for start in ours.into_iter().chain(["Problem::new(", "Problem::bad("]) {
        for rest in text.split(start).skip(1) {
            let rest = rest.trim_start();
            let rest = match rest.strip_prefix("Exit::") {
                Some(rest) => rest.split_once(',').map_or("", |(_, rest)| rest).trim_start(),
                None => rest,
            };
            let rest = match rest.strip_prefix("StatusCode::") {
                // Behind the status comes a word for programs.
                Some(rest) => rest.splitn(3, ',').nth(2).unwrap_or_default().trim_start(),
                None => rest,
            };
            let rest = rest.strip_prefix("format!(").unwrap_or(rest).trim_start();
            let Some(rest) = rest.strip_prefix('"') else { continue };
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

#[test]
fn words_are_found_as_people_write_them() {
    let kinds = |said: &str| find(said).into_iter().map(|entry| entry.kind).collect::<Vec<_>>();
    assert_eq!(kinds("elected"), ["event"]);
    assert_eq!(kinds("resigned"), ["event", "reason"]);
    for said in ["renew failed", "Renew-Failed", " RENEW_FAILED "] {
        assert_eq!(kinds(said), ["event"], "{said}");
    }
    for code in ["122", "exit 122", "exit code 122", "137"] {
        assert_eq!(kinds(code), ["exit"], "{code}");
    }
    assert_eq!(kinds("error: no quorum stands behind an answer"), ["error"]);
    assert!(kinds("rubbish").is_empty());
    assert!(near("slot").iter().any(|word| word == "slot_taken"));
}
