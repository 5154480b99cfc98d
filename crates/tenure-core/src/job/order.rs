//! The order of slot names: numbers compare as numbers, and a pre-release precedes its release.

use alloc::vec::Vec;
use core::cmp::Ordering;

/// Pre-release labels of Semantic Versioning, Python and Maven, earliest stage first. A single
/// letter counts only before a number, because `1.1.1a` follows `1.1.1`.
const STAGES: [&[&str]; 6] = [
    &["dev", "snapshot"],
    &["alpha", "a"],
    &["beta", "b"],
    &["milestone", "m"],
    &["preview", "pre"],
    &["rc", "cr"],
];

/// A piece of a name. The order of the variants is the sort order: `1~x` < `1-rc1` < `1` < `1.1`.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Part<'a> {
    /// Debian's `~` without a known label.
    Tilde,
    PreRelease(usize),
    End,
    /// A character, or `'0'` with a number: its length and digits, without leading zeros.
    Text(char, usize, &'a str),
}

/// Compares two names. Only equal texts are equal.
pub(super) fn compare(left: &str, right: &str) -> Ordering {
    parts(left).cmp(&parts(right)).then_with(|| left.cmp(right))
}

fn parts(name: &str) -> Vec<Part<'_>> {
    let mut parts = Vec::new();
    let mut rest = name;
    while let Some(first) = rest.chars().next() {
        let (digits, remainder) = split_while(rest, |character| character.is_ascii_digit());
        if digits.is_empty() {
            parts.push(Part::Text(first, 0, ""));
            rest = &rest[first.len_utf8()..];
            continue;
        }
        let digits = digits.trim_start_matches('0');
        parts.push(Part::Text('0', digits.len(), digits));
        rest = remainder;
        if let Some((part, remainder)) = pre_release(rest) {
            parts.push(part);
            rest = remainder;
        }
    }
    parts.push(Part::End);
    parts
}

/// The pre-release label at the start of the text that follows a number, and the rest.
fn pre_release(text: &str) -> Option<(Part<'static>, &str)> {
    let unprefixed = text.strip_prefix(['-', '.', '_', '~']).unwrap_or(text);
    let (label, rest) = split_while(unprefixed, |character| character.is_ascii_alphabetic());
    let (number, remainder) = split_while(rest, |character| character.is_ascii_digit());
    // A commit hash such as `a1f3` is not a pre-release label.
    let is_numbered = !number.is_empty() && !remainder.starts_with(char::is_alphabetic);
    let is_label = |stage_label: &&str| label.eq_ignore_ascii_case(stage_label);
    match STAGES.iter().position(|stage| stage.iter().any(is_label)) {
        Some(stage) if label.len() > 1 || is_numbered => Some((Part::PreRelease(stage), rest)),
        _ => text.strip_prefix('~').map(|rest| (Part::Tilde, rest)),
    }
}

fn split_while(text: &str, accept: impl Fn(char) -> bool) -> (&str, &str) {
    text.split_at(text.find(|character| !accept(character)).unwrap_or(text.len()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pre_releases_precede_their_release() {
        for names in [
            &["v1.9.0", "v2.0.0-alpha", "v2.0.0-alpha.2", "v2.0.0-beta.11", "v2.0.0-rc1", "v2.0.0"]
                [..],
            &["2.0.0.dev3", "2.0.0a1", "2.0.0b2", "2.0.0rc1", "2.0.0rc10", "2.0.0", "2.0.0.post1"],
            &["1.0~git20", "1.0~beta1", "1.0", "1.0-1", "1.0.1~rc1"],
            &["1.4.0-SNAPSHOT", "1.4.0-M1", "1.4.0-RC1", "1.4.0", "1.4.1-SNAPSHOT"],
            &["1.1.1", "1.1.1a", "1.1.1b", "1.1.2"],
            &["47", "47-a1f3", "47-backup", "47-development", "48"],
            &["a01", "a1", "a9", "a10", "b1"],
        ] {
            for (index, earlier) in names.iter().enumerate() {
                for later in &names[index + 1..] {
                    assert_eq!(compare(earlier, later), Ordering::Less, "{earlier} {later}");
                }
            }
        }
    }
}
