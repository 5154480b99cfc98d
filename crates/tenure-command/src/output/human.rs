//! Human-readable output.

use std::fmt::Display;

use tenure_core::{Leader, Observation, View, WallTime};
use unicode_width::UnicodeWidthStr;

use super::{plain::escape_invisible, time::span};

/// Styles text according to the terminal's capabilities.
#[derive(Debug, Clone, Copy, Default)]
pub struct Styler {
    /// Whether to colour at all.
    pub use_color: bool,
    /// The terminal width, if the output is a terminal.
    pub columns: Option<usize>,
}

impl Styler {
    fn with_ansi_code(self, code: &str, text: impl Display) -> String {
        if self.use_color { format!("\x1b[{code}m{text}\x1b[0m") } else { text.to_string() }
    }

    /// Bold.
    pub fn strong(self, text: impl Display) -> String {
        self.with_ansi_code("1", text)
    }

    /// Dimmed.
    pub fn dim(self, text: impl Display) -> String {
        self.with_ansi_code("2", text)
    }

    /// Green, for a healthy state.
    pub fn good(self, text: impl Display) -> String {
        self.with_ansi_code("32", text)
    }

    /// Red, for a failure.
    pub fn bad(self, text: impl Display) -> String {
        self.with_ansi_code("31", text)
    }

    /// Yellow, for an unknown or waiting state.
    pub fn warning(self, text: impl Display) -> String {
        self.with_ansi_code("33", text)
    }
}

/// Formats a leader's id and value: `n2`, or `b (10.0.0.2:8080)`.
#[must_use]
pub fn leader_name(leader: &Leader) -> String {
    format_leader(leader, usize::MAX)
}

/// Like [`leader_name`], but truncated for a table, where one long value would widen every row.
#[must_use]
pub fn short_leader_name(leader: &Leader) -> String {
    format_leader(leader, 60)
}

fn format_leader(leader: &Leader, max_chars: usize) -> String {
    let id = &leader.id;
    let value = leader.value.as_str();
    match value.char_indices().nth(max_chars) {
        _ if value.is_empty() || value == id.as_str() => id.to_string(),
        Some((end, _)) => format!("{id} ({}…)", escape_invisible(&value[..end])),
        None => format!("{id} ({})", escape_invisible(value)),
    }
}

/// Formats an observed state of an election on one line: its leader, vacant or unknown.
pub fn observation(observation: &Observation, now: WallTime, styler: Styler) -> String {
    match &observation.view {
        View::Led(leader) => format!(
            "led by {}   token {}   for {}",
            styler.strong(leader_name(leader)),
            leader.token,
            span(now.since(leader.since)),
        ),
        View::Vacant => styler.warning("vacant"),
        View::Unknown => match &observation.reason {
            Some(reason) => format!("{} ({reason})", styler.bad("unknown")),
            None => styler.bad("unknown"),
        },
    }
}

/// Formats a table with two spaces between columns. If it is wider than the terminal, each row
/// becomes a paragraph: wrapped rows are unreadable, and truncated names cannot be copied. Only the
/// last column may be coloured, because escape codes would distort the padding.
pub fn table(headers: &[&str], rows: &[Vec<String>], styler: Styler) -> String {
    let width = |column: usize| {
        let cells = rows.iter().filter_map(|row| row.get(column)).map(|cell| display_width(cell));
        cells.chain(headers.get(column).map(|header| header.len())).max().unwrap_or(0)
    };
    let widths: Vec<usize> = (0..headers.len()).map(width).collect();
    let total_width = widths.iter().sum::<usize>() + 2 * widths.len().saturating_sub(1);
    if styler.columns.is_some_and(|columns| total_width > columns) {
        return paragraphs(headers, rows, styler);
    }
    let format_row = |cells: &[String]| {
        let mut line = String::new();
        for (cell, width) in cells.iter().zip(&widths) {
            line.push_str(cell);
            let pad = width.saturating_sub(display_width(cell)) + 2;
            line.push_str(&" ".repeat(pad));
        }
        line.trim_end().to_owned()
    };
    let headers: Vec<String> = headers.iter().map(|&header| header.to_owned()).collect();
    let mut lines = vec![styler.dim(format_row(&headers))];
    lines.extend(rows.iter().map(|row| format_row(row)));
    lines.join("\n")
}

/// The width in terminal cells. A character may take zero, one or two.
fn display_width(text: &str) -> usize {
    text.width()
}

fn paragraphs(headers: &[&str], rows: &[Vec<String>], styler: Styler) -> String {
    let width = headers.iter().skip(1).map(|header| header.len()).max().unwrap_or(0);
    let mut lines = Vec::new();
    for row in rows {
        let mut cells = row.iter();
        lines.extend(cells.next().map(|name| styler.strong(name)));
        for (header, cell) in headers.iter().skip(1).zip(cells).filter(|(_, cell)| !cell.is_empty())
        {
            lines.push(format!("  {}  {cell}", styler.dim(format!("{header:width$}"))));
        }
    }
    lines.join("\n")
}

/// `1 node`, `2 nodes`.
pub fn count(number: usize, singular: &str) -> String {
    if number == 1 { format!("1 {singular}") } else { format!("{number} {singular}s") }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use tenure_core::{CandidateId, Revision, Token, Value, timing::Ttl};

    fn leader(value: &str) -> Leader {
        Leader {
            id: CandidateId::new("b").unwrap(),
            value: Value::new(value).unwrap(),
            token: Token::new(42),
            ttl: Ttl::new(Duration::from_secs(5)).unwrap(),
            since: WallTime::from_micros(0),
        }
    }

    fn format_view(view: View, reason: Option<&str>) -> String {
        let revision = Revision::new(7);
        let reason = reason.map(str::to_owned);
        let seen = Observation { view, revision, age: Duration::ZERO, reason };
        observation(&seen, WallTime::from_micros(61_000_000), Styler::default())
    }

    #[test]
    fn observation_is_formatted_on_one_line() {
        assert_eq!(
            format_view(View::Led(leader("10.0.0.2:8080")), None),
            "led by b (10.0.0.2:8080)   token 42   for 1m 1s"
        );
        assert_eq!(format_view(View::Led(leader("b")), None), "led by b   token 42   for 1m 1s");
        assert_eq!(format_view(View::Vacant, None), "vacant");
        assert_eq!(format_view(View::Unknown, Some("no quorum")), "unknown (no quorum)");
    }

    #[test]
    fn columns_line_up() {
        let rows = vec![
            vec!["n1".to_owned(), "leader".to_owned(), "x".to_owned()],
            vec!["node-10".to_owned(), "-".to_owned(), "y".to_owned()],
        ];
        insta::assert_snapshot!(table(&["node", "role", "pid"], &rows, Styler::default()), @r"
        node     role    pid
        n1       leader  x
        node-10  -       y
        ");
    }

    #[test]
    fn columns_line_up_after_wide_characters() {
        let rows = ["東京", "a"].map(|name| vec![name.to_owned(), String::from("x")]);
        insta::assert_snapshot!(table(&["id", "role"], &rows, Styler::default()), @r"
        id    role
        東京  x
        a     x
        ");
    }

    #[test]
    fn a_row_that_is_too_wide_becomes_a_paragraph() {
        let rows = vec![
            vec!["billing".to_owned(), "host-17-4711-ab12".to_owned(), "42".to_owned()],
            vec!["mailer".to_owned(), "-".to_owned(), String::new()],
        ];
        let render = |columns| {
            let styler = Styler { use_color: false, columns: Some(columns) };
            table(&["election", "leader", "token"], &rows, styler)
        };
        assert_eq!(render(34), table(&["election", "leader", "token"], &rows, Styler::default()));
        insta::assert_snapshot!(render(33), @r"
        billing
          leader  host-17-4711-ab12
          token   42
        mailer
          leader  -
        ");
    }
}
