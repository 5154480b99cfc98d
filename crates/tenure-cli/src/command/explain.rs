//! `tenure explain`: explains terms, codes and messages that the program prints.

use clap::Args;
use tenure_command::{
    error::{CliResult, Exit, Failure},
    help::epilogue,
    output::{Output, human::Styler, json},
};

use crate::explain::{self, Entry};

/// Explain a word, code or message that tenure printed
///
/// Explains words like token, lease and fence, exit codes, events, reasons, refused connections,
/// fence proxy responses, HTTP error codes, metrics, alerts, logged warnings, and the first line of
/// any error message. Without a word, it lists them all.
#[derive(Debug, Args)]
#[command(after_help = epilogue(
    &[
        ("tenure explain token", "a word"),
        ("tenure explain 122", "an exit code"),
        ("tenure explain session_gone", "a reason"),
        ("tenure explain no quorum is reachable", "a message"),
        ("tenure explain", "list all terms"),
    ],
    &[(Exit::Success, "explained"), (Exit::NotFound, "unknown word or message")],
))]
pub(crate) struct ExplainArgs {
    /// The word, the number, or the message
    #[arg(value_name = "WORD")]
    words: Vec<String>,
}

pub(crate) fn run(args: &ExplainArgs, output: Output) -> CliResult {
    let query = args.words.join(" ");
    let entries = if query.is_empty() { explain::all().collect() } else { explain::find(&query) };
    if entries.is_empty() {
        let suggestions = explain::similar_words(&query);
        let advice = if suggestions.is_empty() {
            String::from("list all terms with: tenure explain")
        } else {
            format!("perhaps one of these: {}", suggestions.join(", "))
        };
        let reason =
            "this version has no such word, code, event, reason, answer, metric, alert or message";
        return Err(Failure::new(
            Exit::NotFound,
            format!("there is no explanation for {query:?}"),
            reason,
            advice,
        ));
    }
    if output.json {
        output.data(&json::text(&entries))?;
    } else if query.is_empty() {
        output.data(&format_index(&entries, output.styler()))?;
    } else {
        let texts: Vec<_> =
            entries.iter().map(|entry| format_entry(entry, output.styler())).collect();
        output.data(&texts.join("\n\n"))?;
    }
    Ok(Exit::Success)
}

fn format_entry(entry: &Entry, styler: Styler) -> String {
    let kind = match entry.kind {
        "exit" => "exit code",
        "refusal" => "why a node refuses a connection",
        "answer" => "fence proxy response",
        "http" => "HTTP error code",
        "error" => "message",
        kind => kind,
    };
    let words = match entry.kind {
        "error" | "warning" => {
            entry.words.iter().map(|word| format!("... {word} ...")).collect::<Vec<_>>()
        }
        _ => entry.words.clone(),
    };
    let mut text = format!("{}   {}\n", styler.strong(words.join(", ")), styler.dim(kind));
    text.push_str(&wrap(&entry.means, "  ", styler));
    if let Some(advice) = &entry.next {
        text.push_str(&wrap(advice, "  next: ", styler));
    }
    text.trim_end().to_owned()
}

/// Lists the words of each kind. Error messages are too long to list.
fn format_index(entries: &[Entry], styler: Styler) -> String {
    let mut lines = Vec::new();
    let kinds = ["word", "exit", "event", "reason", "refusal", "answer", "http", "metric", "alert"];
    for kind in kinds {
        let words: Vec<_> = entries
            .iter()
            .filter(|entry| entry.kind == kind)
            .flat_map(|entry| &entry.words)
            .map(String::as_str)
            .collect();
        if !words.is_empty() {
            lines.push(format!(
                "{}\n{}",
                styler.strong(kind),
                wrap(&words.join(" "), "  ", styler)
            ));
        }
    }
    lines.push(String::from("and the first line of any message: tenure explain MESSAGE"));
    lines.join("")
}

/// Wraps `text` to the terminal width, with `prefix` before the first line and a hanging indent.
pub(super) fn wrap(text: &str, prefix: &str, styler: Styler) -> String {
    let width = styler.columns.unwrap_or(100).clamp(40, 100);
    let mut lines = String::new();
    let mut line = String::from(prefix);
    let indent = " ".repeat(prefix.len());
    for (index, word) in text.split_whitespace().enumerate() {
        if index > 0 && line.chars().count() + 1 + word.chars().count() > width {
            lines.push_str(line.trim_end());
            lines.push('\n');
            line.clone_from(&indent);
        } else if index > 0 && !line.ends_with(' ') {
            line.push(' ');
        }
        line.push_str(word);
    }
    lines + line.trim_end() + "\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_explanation_fits_on_a_narrow_terminal() {
        let styler = Styler { use_color: false, columns: Some(50) };
        insta::assert_snapshot!(format_entry(&explain::find("121")[0], styler), @r"
        121   exit code
          `tenure run` lost or handed over leadership, and
          had to kill the command.
          next: Make the command exit on SIGTERM, or give
                it more time: --drain-timeout,
                --stop-timeout.
        ");
    }
}
