//! Checks that the functions and simulator mutants named in the safety argument exist.

use std::path::Path;

use super::pages::Files;

/// The safety argument.
pub(crate) const PAGE: &str = "internals/safety.md";
/// The files that declare the simulator's mutants.
const MUTANT_LISTS: [&str; 2] = ["tests/sim/src/mutant.rs", "tests/sim/src/stores/mutant.rs"];

/// Checks each `path/to/file.rs::function` and `bug:name` on the page.
pub(super) fn rules(files: &Files) -> Vec<String> {
    let text_of = |path: &str| files.get(Path::new(path)).map_or("", String::as_str);
    let mut found = Vec::new();
    if text_of(PAGE).is_empty() {
        found.push(format!("{PAGE} is missing"));
    }
    for span in text_of(PAGE).split('`').filter(|span| !span.contains(char::is_whitespace)) {
        let exists = if let Some(name) = span.strip_prefix("bug:") {
            MUTANT_LISTS.iter().any(|list| text_of(list).contains(&format!("\"{name}\" by")))
        } else if let Some((stem, item)) = span.split_once(".rs::") {
            let function = item.rsplit("::").next().unwrap_or(item);
            defines(text_of(&format!("{stem}.rs")), function)
        } else {
            continue;
        };
        if !exists {
            found.push(format!("{PAGE}: {span} does not exist"));
        }
    }
    found
}

fn defines(source: &str, function: &str) -> bool {
    ['(', '<'].iter().any(|next| source.contains(&format!("fn {function}{next}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn named_functions_and_mutants_must_exist() {
        let count = |span: &str| {
            let files = Files::from([
                (PAGE.into(), format!("See `{span}`.")),
                ("a/b.rs".into(), "fn renew<T>() {}\nfn grant() {}".into()),
                (MUTANT_LISTS[1].into(), "NoDrift = \"no-drift\" by \"fence\",".into()),
            ]);
            rules(&files).len()
        };
        for good in ["a/b.rs::renew", "a/b.rs::Ledger::grant", "bug:no-drift", "other"] {
            assert_eq!(count(good), 0, "{good}");
        }
        for bad in ["a/b.rs::gran", "a/c.rs::grant", "bug:drift", "bug:fence"] {
            assert_eq!(count(bad), 1, "{bad}");
        }
        assert_eq!(rules(&Files::new()).len(), 1, "a moved page must not go unchecked");
    }
}
