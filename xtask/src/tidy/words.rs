//! Rejects words that were replaced by the standard terms of the field.

use std::path::Path;

/// Each retired word with its replacement.
const RETIRED: [(&str, &str); 8] = [
    ("hopeless", "permanent"),
    ("errand", "request"),
    ("vouch", "confirm"),
    ("mend", "fix"),
    ("hearsay", "unconfirmed"),
    ("mourn", "handle the deletion"),
    ("asker", "client"),
    ("tabulator", "tab"),
];

/// Checks a Rust source. The deprecated aliases in `compat.rs` keep their released names.
pub(super) fn rules(file: &Path, text: &str) -> Vec<String> {
    let is_rust = file.extension().is_some_and(|extension| extension == "rs");
    if !is_rust || file.ends_with("compat.rs") || file.ends_with("tidy/words.rs") {
        return Vec::new();
    }
    let mut found = Vec::new();
    for (index, line) in text.lines().enumerate() {
        for word in line.split(|c: char| !c.is_ascii_alphabetic()) {
            let retired = RETIRED.iter().find(|(retired, _)| word.eq_ignore_ascii_case(retired));
            if let Some((retired, replacement)) = retired {
                let location = format!("{}:{}", file.display(), index + 1);
                found.push(format!("{location}: \"{retired}\" is retired; try \"{replacement}\""));
            }
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retired_words_are_found_in_rust_sources_except_aliases() {
        let count = |file: &str, text: &str| rules(Path::new(file), text).len();
        assert_eq!(count("a.rs", "fn is_hopeless() {} // Mend this."), 2);
        assert_eq!(count("a.rs", "// We recommend an amendment."), 0);
        assert_eq!(count("src/compat.rs", "pub type Errand = Request;"), 0);
        assert_eq!(count("a.md", "mend"), 0);
    }
}
