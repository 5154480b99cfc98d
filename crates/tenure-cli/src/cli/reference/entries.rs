//! The pages that list what `tenure explain` knows.

use super::markdown::{code_list, prose, table};
use crate::explain::{self, Entry};

struct Page {
    name: &'static str,
    introduction: &'static str,
    /// Each kind of entry on the page, with the text above it.
    sections: &'static [(&'static str, &'static str)],
}

const PAGES: [Page; 6] = [
    Page {
        name: "glossary",
        introduction: "# Glossary\n\nThese are the words that Tenure prints. \
            `tenure explain WORD` shows the same text in a terminal.",
        sections: &[("word", "")],
    },
    Page {
        name: "exit-codes",
        introduction: "# Exit codes\n\n`tenure run` and `tenure lock` pass on the exit code of \
            your command, and use 118 to 127 for their own results. [Commands](commands.md) lists \
            the codes of each command.",
        sections: &[("exit", "")],
    },
    Page {
        name: "messages",
        introduction: "# Messages\n\nSearch this page for a few words of your message, or give \
            all of it to `tenure explain 'MESSAGE'`. If you have only a symptom, start at \
            [troubleshooting](../troubleshooting.md).",
        sections: &[
            ("warning", "## Warnings in the log\n\n"),
            ("error", "## Errors\n\n"),
            ("refusal", "## Why a node refuses a connection\n\n"),
            ("http", "## Error codes of the HTTP API\n\n"),
            ("answer", "## Responses of the fence proxy\n\n"),
        ],
    },
    Page {
        name: "events",
        introduction: "# Events\n\nWith `--json` or `--events-file`, Tenure writes one JSON \
            object for each event. Unlike [log messages](../logs.md), their names and keys are \
            stable, so your programs can rely on them.",
        sections: &[("event", "## Event names\n\n"), ("reason", "## Why leadership ended\n\n")],
    },
    Page {
        name: "metrics",
        introduction: "# Metrics\n\nA process that you start with `--http` serves its metrics at \
            `/metrics`. [Monitoring](../monitoring.md) shows how to collect them, and \
            [alerts](alerts.md) lists the supplied rules.",
        sections: &[("metric", "")],
    },
    Page {
        name: "alerts",
        introduction: "# Alerts\n\nThis page says what to do about each of the \
            [Prometheus rules](../../monitoring/alerts.yml). Words in capitals stand for the \
            alert's labels, and N for its value. [Monitoring](../monitoring.md) shows how to load \
            the rules.",
        sections: &[("alert", "")],
    },
];

/// The name and text of each page.
pub(super) fn pages() -> impl Iterator<Item = (&'static str, String)> {
    PAGES.iter().map(|page| {
        let sections = page.sections.iter().map(|(kind, title)| format!("{title}{}", list(kind)));
        (page.name, format!("{}\n\n{}", page.introduction, String::from_iter(sections)))
    })
}

fn list(kind: &str) -> String {
    let mut entries: Vec<_> = explain::all().filter(|entry| entry.kind == kind).collect();
    for entry in &mut entries {
        // A fragment with a `{` placeholder matches the format string in the source, not a printed message.
        entry.words.retain(|word| !word.contains('{'));
    }
    if !["exit", "warning", "error"].contains(&kind) {
        // Tenure's own metrics come before those that it exports under other programs' names.
        entries.sort_by_key(|entry| {
            (kind == "metric" && !entry.words[0].starts_with("tenure_"), entry.words.clone())
        });
    }
    let entries = entries.iter();
    let row = |entry: &Entry| [code_list(&entry.words), paragraphs(entry).join(" ")];
    match kind {
        "word" | "alert" => entries.map(|entry| section("##", entry)).collect(),
        "warning" => entries.map(|entry| section("###", entry)).collect(),
        "error" => table(["The message contains", "Meaning"], entries.map(row)),
        "event" | "metric" | "reason" => table(["Name", "Meaning"], entries.map(row)),
        _ => table(["Code", "Meaning"], entries.map(row)),
    }
}

fn section(level: &str, entry: &Entry) -> String {
    let (title, others) = entry.words.split_first().unwrap();
    let mut parts = vec![format!("{level} {}", title.trim_end_matches(':'))];
    if !others.is_empty() {
        parts.push(format!("Also covers: {}", code_list(others)));
    }
    parts.extend(paragraphs(entry));
    parts.join("\n\n") + "\n\n"
}

fn paragraphs(entry: &Entry) -> Vec<String> {
    [&entry.means].into_iter().chain(&entry.next).map(|text| prose(text)).collect()
}

#[test]
fn every_entry_is_on_a_page() {
    for entry in explain::all() {
        let mut sections = PAGES.iter().flat_map(|page| page.sections);
        assert!(sections.any(|(kind, _)| *kind == entry.kind), "{entry:?}");
    }
}
