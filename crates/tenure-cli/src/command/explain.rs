//! `tenure explain`: what a word means that the program printed.

use clap::Args;
use tenure_command::{
    error::{Exit, Failure, Outcome},
    help::epilogue,
    output::{Output, human::Paint, json},
};

use crate::explain::{self, Entry};

/// Explain a word, code or message that tenure printed
///
/// Explains words like token, lease and fence, exit codes, events, reasons, refused connections,
/// answers of the fence proxy, HTTP error codes, metrics, alerts, and the first line of any error
/// message. Without a word, it lists them all.
#[derive(Debug, Args)]
#[command(after_help = epilogue(
    &[
        ("tenure explain token", "a word"),
        ("tenure explain 122", "an exit code"),
        ("tenure explain session_gone", "a reason"),
        ("tenure explain no quorum stands behind an answer", "a message"),
        ("tenure explain", "every word there is"),
    ],
    &[(Exit::Yes, "explained"), (Exit::NotFound, "tenure does not say that")],
))]
pub(crate) struct ExplainArgs {
    /// The word, the number, or the message
    #[arg(value_name = "WORD")]
    words: Vec<String>,
}

/// Runs the command.
pub(crate) fn run(args: &ExplainArgs, output: Output) -> Outcome {
    let said = args.words.join(" ");
    let found = if said.is_empty() { explain::all().collect() } else { explain::find(&said) };
    if found.is_empty() {
        let near = explain::near(&said);
        let next = match near.is_empty() {
            true => String::from("tenure explain lists all words there are"),
            false => format!("perhaps one of these: {}", near.join(", ")),
        };
        let why =
            "this version has no such word, code, event, reason, answer, metric, alert or message";
        return Err(Failure::new(
            Exit::NotFound,
            format!("tenure does not say {said:?}"),
            why,
            next,
        ));
    }
    if output.json {
        output.data(&json::text(&found))?;
    } else if said.is_empty() {
        output.data(&list(&found, output.paint()))?;
    } else {
        let texts: Vec<_> = found.iter().map(|entry| text(entry, output.paint())).collect();
        output.data(&texts.join("\n\n"))?;
    }
    Ok(Exit::Yes)
}

fn text(entry: &Entry, paint: Paint) -> String {
    let kind = match entry.kind {
        "exit" => "exit code",
        "refusal" => "why a node refuses a connection",
        "answer" => "answer of the fence proxy",
        "http" => "code of an answer over HTTP",
        "error" => "message",
        kind => kind,
    };
    let words = match entry.kind {
        "error" => entry.words.iter().map(|word| format!("... {word} ...")).collect::<Vec<_>>(),
        _ => entry.words.clone(),
    };
    let mut text = format!("{}   {}\n", paint.strong(words.join(", ")), paint.dim(kind));
    text.push_str(&wrapped(&entry.means, "  ", paint));
    if let Some(next) = &entry.next {
        text.push_str(&wrapped(next, "  next: ", paint));
    }
    text.trim_end().to_owned()
}

/// Each kind with its words; messages are too long for a list.
fn list(entries: &[Entry], paint: Paint) -> String {
    let mut lines = Vec::new();
    let kinds = ["word", "exit", "event", "reason", "refusal", "answer", "http", "metric", "alert"];
    for kind in kinds {
        let words: Vec<_> = entries
            .iter()
            .filter(|entry| entry.kind == kind)
            .flat_map(|it| &it.words)
            .map(String::as_str)
            .collect();
        if !words.is_empty() {
            lines.push(format!(
                "{}\n{}",
                paint.strong(kind),
                wrapped(&words.join(" "), "  ", paint)
            ));
        }
    }
    lines.push(String::from("and the first line of any message: tenure explain MESSAGE"));
    lines.join("")
}

/// Lines that fit into the terminal, below each other behind `head`.
fn wrapped(text: &str, head: &str, paint: Paint) -> String {
    let width = paint.columns.unwrap_or(100).clamp(40, 100);
    let (mut lines, mut line) = (String::new(), String::from(head));
    let indent = " ".repeat(head.len());
    for (at, word) in text.split_whitespace().enumerate() {
        if at > 0 && line.chars().count() + 1 + word.chars().count() > width {
            lines.push_str(line.trim_end());
            lines.push('\n');
            line.clone_from(&indent);
        } else if at > 0 && !line.ends_with(' ') {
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
        let paint = Paint { on: false, columns: Some(50) };
        insta::assert_snapshot!(text(&explain::find("121")[0], paint), @r"
        121   exit code
          `tenure run` lost or handed over leadership, and
          had to kill the command.
          next: Let the command end at SIGTERM, or give it
                longer: --drain-timeout, --stop-timeout.
        ");
    }
}
