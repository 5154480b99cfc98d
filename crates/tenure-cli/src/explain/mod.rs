//! The glossary behind `tenure explain`. Metrics and alerts carry their own descriptions.
//! Everything else is in `warnings.txt` and `words.txt`, which documents the format at its top.
//! Tests check both against the code.

use serde::Serialize;
use tenure_serve::metrics;

const TEXT: &str = concat!(include_str!("warnings.txt"), "\n", include_str!("words.txt"));

/// A glossary entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub(crate) struct Entry {
    /// `word`, `exit`, `event`, `reason`, `refusal`, `answer`, `http`, `metric`, `alert`, `error`
    /// or `warning`.
    pub(crate) kind: &'static str,
    /// The term and its synonyms. For a message, fragments of its first line.
    pub(crate) words: Vec<String>,
    /// The explanation.
    pub(crate) means: String,
    /// The suggested action, if any.
    pub(crate) next: Option<String>,
}

impl Entry {
    fn parse(block: &'static str) -> Option<Self> {
        let (first, rest) = block.trim().split_once('\n')?;
        let (kind, words) = first.split_once(' ')?;
        let separator = if is_message(kind) { " | " } else { ", " };
        let (next, means): (Vec<_>, Vec<_>) = rest.lines().partition(|line| line.starts_with("> "));
        let next: Vec<_> = next.into_iter().filter_map(|line| line.strip_prefix("> ")).collect();
        Some(Self {
            kind,
            words: words.split(separator).map(str::to_owned).collect(),
            means: means.join("\n"),
            next: (!next.is_empty()).then(|| next.join("\n")),
        })
    }
}

/// Whether entries of this kind are found by fragments of a message.
fn is_message(kind: &str) -> bool {
    matches!(kind, "error" | "warning")
}

/// All entries, in file order.
pub(crate) fn all() -> impl Iterator<Item = Entry> {
    let blocks = TEXT.split("\n\n").filter(|block| !block.trim_start().starts_with('#'));
    blocks.filter_map(Entry::parse).chain(metric_entries()).chain(alert_entries())
}

fn metric_entries() -> impl Iterator<Item = Entry> {
    let entry = |(name, means): (String, String)| {
        let means = format!("{}.", means.trim_end_matches('.'));
        Entry { kind: "metric", words: vec![name], means, next: None }
    };
    metrics::descriptions().into_iter().map(entry)
}

/// Entries for the Prometheus alerting rules, with placeholders in place of template variables.
fn alert_entries() -> impl Iterator<Item = Entry> {
    let text = |rule: &str, field: &str| {
        let line = rule.lines().find_map(|line| line.trim_start().strip_prefix(field))?;
        Some(fill_placeholders(line.trim().trim_matches('"')))
    };
    metrics::ALERTS.split("- alert: ").skip(1).filter_map(move |rule| {
        let words = vec![rule.lines().next()?.trim().to_owned()];
        let means = format!("{}.", text(rule, "summary:")?);
        Some(Entry { kind: "alert", words, means, next: text(rule, "description:") })
    })
}

/// `Nobody leads {{ $labels.election }}` becomes `Nobody leads ELECTION`.
fn fill_placeholders(template: &str) -> String {
    let mut pieces = template.split("{{");
    let mut text = pieces.next().unwrap_or_default().to_owned();
    for piece in pieces {
        let (variable, rest) = piece.split_once("}}").unwrap_or((piece, ""));
        let name = variable.split('|').next().unwrap_or_default().trim();
        match name.strip_prefix("$labels.") {
            Some(label) => text.push_str(&label.to_uppercase()),
            None if name.contains("$value") && !name.starts_with("if ") => text.push('N'),
            None => {}
        }
        text.push_str(rest);
    }
    text
}

/// Converts spaces, hyphens and capitals to the snake_case that the program prints.
fn normalize(query: &str) -> String {
    let parts = query.split(|c: char| c == '-' || c == '_' || c.is_whitespace());
    parts.filter(|part| !part.is_empty()).collect::<Vec<_>>().join("_").to_lowercase()
}

/// Looks up a term, an exit code or an error message.
pub(crate) fn find(query: &str) -> Vec<Entry> {
    let query = query.trim().trim_start_matches("error: ").to_lowercase();
    let word =
        query.strip_prefix("exit code ").or_else(|| query.strip_prefix("exit ")).unwrap_or(&query);
    // Exit codes of the form 128 + signal share one entry. 130, for Ctrl-C, has its own.
    let is_signal = word.parse().is_ok_and(|code: u16| (129..160).contains(&code) && code != 130);
    let word = if is_signal { String::from("128+n") } else { normalize(word) };
    let is_exact_match = |entry: &Entry| entry.words.iter().any(|term| term.to_lowercase() == word);
    let entries: Vec<_> = all().filter(is_exact_match).collect();
    if !entries.is_empty() {
        return entries;
    }
    // Accept plurals of general terms.
    let is_plural = |term: &String| word.strip_suffix('s') == Some(term);
    let entries = all().filter(|entry| entry.kind == "word" && entry.words.iter().any(is_plural));
    let entries: Vec<_> = entries.collect();
    if !entries.is_empty() {
        return entries;
    }
    // Prometheus appends these suffixes to the name of a histogram.
    for part in ["_bucket", "_count", "_sum"] {
        let is_our_metric = |name: &&str| name.starts_with("tenure_") || name.starts_with("etcd_");
        if let Some(name) = word.strip_suffix(part).filter(is_our_metric) {
            return find(name);
        }
    }
    all().filter(|entry| is_message(entry.kind) && entry.matches_message(&query)).collect()
}

impl Entry {
    /// Whether the message contains one of this entry's fragments.
    fn matches_message(&self, query: &str) -> bool {
        self.words.iter().any(|part| query.contains(&part.to_lowercase()))
    }
}

/// Returns terms that resemble the query.
pub(crate) fn similar_words(query: &str) -> Vec<String> {
    let query = normalize(query);
    let is_similar = |word: &String| {
        let word = word.to_lowercase();
        !query.is_empty() && (word.contains(&query) || query.contains(&word) && word.len() > 3)
    };
    all()
        .filter(|entry| !is_message(entry.kind))
        .flat_map(|entry| entry.words)
        .filter(is_similar)
        .collect()
}

#[cfg(test)]
mod tests;
