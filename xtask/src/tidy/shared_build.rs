//! `cargo test` must reuse what `cargo run` built.
//!
//! Cargo compiles a crate again, with everything that depends on it, if a dev-dependency enables
//! another of its features.

use std::{collections::BTreeSet, path::Path};

use xtask::install;

use crate::repository::output;

/// The crates whose features differ between the two commands.
pub(super) fn rules(root: &Path) -> Result<Vec<String>, String> {
    let tree = |edges: &str| {
        let mut tree = install::cargo();
        tree.args(["tree", "--prefix=none", "--format={p}: {f}", "--edges", edges]);
        output(tree.env_remove("CARGO_RESOLVER_FEATURE_UNIFICATION").current_dir(root))
    };
    Ok(differences(&tree("normal,build")?, &tree("normal,build,dev")?))
}

fn differences(run: &str, test: &str) -> Vec<String> {
    let (run, test) = (crates(run), crates(test));
    let explain = |(name, features): &(&str, &str)| {
        let others = test.iter().filter(|(other, _)| other == name);
        let others: Vec<_> = others.map(|(_, features)| *features).collect();
        format!(
            "{name}: `cargo run` enables [{features}] and `cargo test` [{}]; \
             enable the rest in tests/support/Cargo.toml",
            others.join("] or [")
        )
    };
    run.difference(&test).map(explain).collect()
}

/// Each crate with its features.
fn crates(tree: &str) -> BTreeSet<(&str, &str)> {
    tree.lines().filter_map(|line| line.trim_end_matches(" (*)").rsplit_once(": ")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_added_feature_of_a_shared_crate_is_reported() {
        let run = "a v1: std\nb v1: \na v1: std (*)";
        assert!(differences(run, "a v1: std (*)\nb v1: \nc v1: std").is_empty());
        let found = differences(run, "a v1: std\nb v1: test-util");
        assert_eq!(found.len(), 1);
        assert!(found[0].starts_with("b v1: `cargo run` enables [] and `cargo test` [test-util]"));
    }
}
