//! Lines for people.

use std::fmt::Display;

use tenure_core::{Leader, Sighting, View, WallTime};
use unicode_width::UnicodeWidthStr;

use super::{plain::visible, time::span};

/// What the reader's terminal can show.
#[derive(Debug, Clone, Copy, Default)]
pub struct Paint {
    /// Whether to colour at all.
    pub on: bool,
    /// How wide it is, when it is a terminal.
    pub columns: Option<usize>,
}

impl Paint {
    fn with(self, code: &str, text: impl Display) -> String {
        if self.on { format!("\x1b[{code}m{text}\x1b[0m") } else { text.to_string() }
    }

    /// What matters most.
    pub fn strong(self, text: impl Display) -> String {
        self.with("1", text)
    }

    /// What matters least.
    pub fn dim(self, text: impl Display) -> String {
        self.with("2", text)
    }

    /// Well.
    pub fn good(self, text: impl Display) -> String {
        self.with("32", text)
    }

    /// Not well.
    pub fn bad(self, text: impl Display) -> String {
        self.with("31", text)
    }

    /// Not known, or waiting.
    pub fn unsure(self, text: impl Display) -> String {
        self.with("33", text)
    }
}

/// A leader and what it tells about itself: `n2`, or `b (10.0.0.2:8080)`.
#[must_use]
pub fn name(leader: &Leader) -> String {
    named(leader, usize::MAX)
}

/// Like [`name`], but cut short for a table, where one long value would widen every row.
#[must_use]
pub fn name_in_row(leader: &Leader) -> String {
    named(leader, 60)
}

fn named(leader: &Leader, letters: usize) -> String {
    let (id, value) = (&leader.id, leader.value.as_str());
    match value.char_indices().nth(letters) {
        _ if value.is_empty() || value == id.as_str() => id.to_string(),
        Some((end, _)) => format!("{id} ({}…)", visible(&value[..end])),
        None => format!("{id} ({})", visible(value)),
    }
}

/// What a node shows, in one phrase.
pub fn sighting(sighting: &Sighting, now: WallTime, paint: Paint) -> String {
    match &sighting.view {
        View::Led(leader) => format!(
            "led by {}   token {}   for {}",
            paint.strong(name(leader)),
            leader.token,
            span(now.since(leader.since)),
        ),
        View::Vacant => paint.unsure("vacant"),
        View::Unknown => match &sighting.reason {
            Some(why) => format!("{} ({why})", paint.bad("unknown")),
            None => paint.bad("unknown"),
        },
    }
}

/// Columns as wide as their widest cell, two spaces apart. What is too wide for the terminal is
/// written as one paragraph for each row: broken lines cannot be read, and cut names not copied.
/// Colour may be put on the cells of the last column only, because it has no width to reckon with.
pub fn table(head: &[&str], rows: &[Vec<String>], paint: Paint) -> String {
    let width = |column: usize| {
        let cells = rows.iter().filter_map(|row| row.get(column)).map(|cell| cells_of(cell));
        cells.chain(head.get(column).map(|word| word.len())).max().unwrap_or(0)
    };
    let widths: Vec<usize> = (0..head.len()).map(width).collect();
    let wide = widths.iter().sum::<usize>() + 2 * widths.len().saturating_sub(1);
    if paint.columns.is_some_and(|columns| wide > columns) {
        return paragraphs(head, rows, paint);
    }
    let lay = |cells: &[String]| {
        let mut line = String::new();
        for (cell, width) in cells.iter().zip(&widths) {
            line.push_str(cell);
            let pad = width.saturating_sub(cells_of(cell)) + 2;
            line.push_str(&" ".repeat(pad));
        }
        line.trim_end().to_owned()
    };
    let head: Vec<String> = head.iter().map(|&word| word.to_owned()).collect();
    let mut lines = vec![paint.dim(lay(&head))];
    lines.extend(rows.iter().map(|row| lay(row)));
    lines.join("\n")
}

/// How many cells of a terminal a text takes: some characters take two, or none.
fn cells_of(text: &str) -> usize {
    text.width()
}

fn paragraphs(head: &[&str], rows: &[Vec<String>], paint: Paint) -> String {
    let width = head.iter().skip(1).map(|word| word.len()).max().unwrap_or(0);
    let mut lines = Vec::new();
    for row in rows {
        let mut cells = row.iter();
        lines.extend(cells.next().map(|name| paint.strong(name)));
        for (word, cell) in head.iter().skip(1).zip(cells).filter(|(_, cell)| !cell.is_empty()) {
            lines.push(format!("  {}  {cell}", paint.dim(format!("{word:width$}"))));
        }
    }
    lines.join("\n")
}

/// `1 node`, `2 nodes`.
pub fn count(number: usize, one: &str) -> String {
    if number == 1 { format!("1 {one}") } else { format!("{number} {one}s") }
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

    fn seen(view: View, reason: Option<&str>) -> String {
        let revision = Revision::new(7);
        let reason = reason.map(str::to_owned);
        let seen = Sighting { view, revision, age: Duration::ZERO, reason };
        sighting(&seen, WallTime::from_micros(61_000_000), Paint::default())
    }

    #[test]
    fn a_sighting_is_one_phrase() {
        assert_eq!(
            seen(View::Led(leader("10.0.0.2:8080")), None),
            "led by b (10.0.0.2:8080)   token 42   for 1m 1s"
        );
        assert_eq!(seen(View::Led(leader("b")), None), "led by b   token 42   for 1m 1s");
        assert_eq!(seen(View::Vacant, None), "vacant");
        assert_eq!(seen(View::Unknown, Some("no quorum")), "unknown (no quorum)");
    }

    #[test]
    fn columns_line_up() {
        let rows = vec![
            vec!["n1".to_owned(), "leader".to_owned(), "x".to_owned()],
            vec!["node-10".to_owned(), "-".to_owned(), "y".to_owned()],
        ];
        insta::assert_snapshot!(table(&["node", "role", "pid"], &rows, Paint::default()), @r"
        node     role    pid
        n1       leader  x
        node-10  -       y
        ");
    }

    #[test]
    fn columns_line_up_behind_wide_characters() {
        let rows = ["東京", "a"].map(|name| vec![name.to_owned(), String::from("x")]);
        insta::assert_snapshot!(table(&["id", "role"], &rows, Paint::default()), @r"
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
        let shown = |columns| {
            let paint = Paint { on: false, columns: Some(columns) };
            table(&["election", "leader", "token"], &rows, paint)
        };
        assert_eq!(shown(34), table(&["election", "leader", "token"], &rows, Paint::default()));
        insta::assert_snapshot!(shown(33), @r"
        billing
          leader  host-17-4711-ab12
          token   42
        mailer
          leader  -
        ");
    }
}
