//! The rules of the repository, as checks over its tracked files.
//!
//! A check never writes. The one recorded file, the edges between the
//! workspace's crates, is rewritten by `cargo xtask tidy --write-edges`.

mod basic_tests;
mod http_parts;
pub(crate) mod pages;
pub(crate) mod safety;
mod shared_build;

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use clap::Args;
use serde_json::Value;

use xtask::failure::{Failure, Outcome};
use xtask::install;

use crate::basic::BasicTests;
use crate::repository::{metadata, output, packages, targets, tracked};

/// Maximum length of a source file.
const MAX_FILE_LINES: usize = 600;
/// Maximum number of crates that the library builds with only the `client` feature.
const MAX_CLIENT_CRATES: usize = 52;
/// The recorded edges between the workspace's crates.
const EDGES: &str = "xtask/crate-edges.txt";
/// In this directory, no `cfg` may depend on more than one feature.
const FACADE: &str = "crates/tenure/src";
/// The manifest section that inherits the workspace's lints.
const LINTS: &str = "[lints]\nworkspace = true\n";
/// Forbidden dependencies of the pure crates: runtimes, system calls and randomness.
const IMPURE: [&str; 14] = [
    "async-std",
    "fastrand",
    "getrandom",
    "libc",
    "mio",
    "nix",
    "rand",
    "rand_core",
    "rustix",
    "signal-hook",
    "smol",
    "socket2",
    "tokio",
    "uuid",
];

/// Options of `cargo xtask tidy`.
#[derive(Args)]
pub(crate) struct TidyArgs {
    /// Record the current edges between the workspace's crates
    #[arg(long)]
    write_edges: bool,
}

/// Runs every rule and prints the violations.
pub(crate) fn run(args: &TidyArgs) -> Outcome {
    install::git()?;
    if args.write_edges {
        let edges = edges(&metadata().map_err(|why| cannot("read cargo metadata", &why))?);
        let path = install::workspace().join(EDGES);
        fs::write(&path, edges).map_err(|why| cannot("write the crate edges", &why))?;
        println!("wrote {EDGES}");
    }
    check().map_err(|why| {
        Failure::new("the repository is not tidy", why, "fix the lines above and try again")
    })?;
    println!("tidy");
    Ok(())
}

fn cannot(what: &str, why: &dyn std::fmt::Display) -> Failure {
    Failure::new(format!("cannot {what}"), why, "fix that, then try again")
}

/// Runs every rule; prints each violation and returns their count as the error.
///
/// # Errors
/// When a rule is broken or could not be checked.
pub(crate) fn check() -> Result<(), String> {
    let violations = violations()?;
    for violation in &violations {
        println!("    tidy: {violation}");
    }
    match violations.len() {
        0 => Ok(()),
        1 => Err("1 rule is broken".into()),
        n => Err(format!("rules are broken in {n} places")),
    }
}

fn violations() -> Result<Vec<String>, String> {
    let root = install::workspace();
    let mut found = Vec::new();
    let mut files = pages::Files::new();
    // A file that was deleted, but not yet committed, is still listed.
    for file in tracked(&root)?.into_iter().filter(|file| root.join(file).exists()) {
        let text = fs::read_to_string(root.join(&file)).unwrap_or_default();
        found.extend(file_rules(&file, &text));
        files.insert(file, text);
    }
    found.extend(pages::rules(&files));
    found.extend(safety::rules(&files));
    found.extend(http_parts::rules(&files));
    found.extend(licences(&root));
    let metadata = metadata()?;
    found.extend(basic_tests::rules(&files, &BasicTests::new(&metadata).dirs));
    found.extend(crate_licences(&metadata));
    found.extend(loose_requirements(&metadata));
    found.extend(store_test_targets(&metadata));
    found.extend(edge_rules(
        &edges(&metadata),
        fs::read_to_string(root.join(EDGES)).ok().as_deref(),
    ));
    for package in ["tenure-core", "tenure-replica", "tenure-protocol", "tenure-lab"] {
        let prune = (package != "tenure-core").then_some("raft");
        let prune = prune.map_or(Vec::new(), |name| vec!["--prune", name]);
        found.extend(purity(package, &dependencies(&root, package, &prune)?));
    }
    found.extend(shared_build::rules(&root)?);
    let client = dependencies(&root, "tenure", &["--no-default-features", "--features=client"])?;
    let crates: BTreeSet<_> = client.lines().map(|line| line.trim_end_matches(" (*)")).collect();
    if crates.len() > MAX_CLIENT_CRATES {
        let count = crates.len();
        found.push(format!(
            "the feature client builds {count} crates, {MAX_CLIENT_CRATES} are allowed"
        ));
    }
    Ok(found)
}

/// The rules a single file can break.
fn file_rules(file: &Path, text: &str) -> Vec<String> {
    let name = file.display();
    let source = file.extension().is_some_and(|extension| extension == "rs");
    let mut found = Vec::new();
    for (index, line) in text.lines().enumerate() {
        let at = format!("{name}:{}", index + 1);
        if file.starts_with(FACADE) && mixes_features(line) {
            found.push(format!(
                "{at}: a feature condition must be a single `has = \"NAME\"`, because the \
                 feature checks do not test combinations"
            ));
        }
        if leaves_its_crate(file, line) {
            found.push(format!("{at}: includes a file that is not in the crate's package"));
        }
    }
    if file.starts_with("crates") && advises_listen_for_any_node(text) {
        found.push(format!(
            "{name}: advises --listen with --join, which makes `tenure run --peers` fail; end \
             the advice with KEEP_ADDRESS_ADVICE instead"
        ));
    }
    if file.ends_with("Cargo.toml") && text.contains("[package]") && !text.contains(LINTS) {
        found
            .push(format!("{name}: does not inherit the workspace's lints, which forbid `unsafe`"));
    }
    if source && !text.starts_with("//!") {
        found.push(format!("{name}:1: does not begin with a `//!` module comment"));
    }
    let lines = text.lines().count();
    if source && lines > MAX_FILE_LINES {
        found.push(format!("{name}: {lines} lines, {MAX_FILE_LINES} are allowed; split it"));
    }
    found
}

/// Whether a message names `--join` and `--listen`, and leaves out the exception for `tenure run`. A
/// complete command line of `tenure node` needs none.
fn advises_listen_for_any_node(text: &str) -> bool {
    text.replace("\\\n", "").lines().any(|line| {
        line.contains("--join")
            && line.contains("--listen")
            && !line.contains("`tenure run")
            && !line.contains("tenure node --id")
    })
}

/// Cargo discovers a new file in `tests/stores/tests`, and `cargo test --workspace` would run it.
fn store_test_targets(metadata: &Value) -> Vec<String> {
    packages(metadata)
        .filter(|package| package["name"] == "tenure-testkit")
        .flat_map(targets)
        .filter(|target| target["kind"][0] == "test" && target["test"] == true)
        .map(|target| format!("tests/stores/Cargo.toml: {} needs `test = false`", target["name"]))
        .collect()
}

/// Whether a `cfg` is anything but a single enabled feature. The library's `build.rs` names
/// its features `has`.
fn mixes_features(line: &str) -> bool {
    let condition = line.contains("cfg(") || line.contains("cfg!(");
    let single = line.contains("cfg(has = ") || line.contains("cfg!(has = ");
    condition && (line.contains("feature") || line.contains("has = ") && !single)
}

/// Whether a line includes a file from outside its crate's directory, `crates/NAME`.
fn leaves_its_crate(file: &Path, line: &str) -> bool {
    let Some((_, path)) = line.split_once("include_str!(\"") else { return false };
    let up = path.split('/').take_while(|part| *part == "..").count();
    let parts: Vec<_> = file.iter().collect();
    parts.first().is_some_and(|part| *part == "crates")
        && parts.get(2).is_some_and(|part| *part == "src")
        && up + 3 > parts.len()
}

fn licences(root: &Path) -> Vec<String> {
    ["LICENSE-MIT", "LICENSE-APACHE"]
        .iter()
        .filter(|name| fs::metadata(root.join(name)).map_or(0, |file| file.len()) == 0)
        .map(|name| format!("{name}: missing or empty"))
        .collect()
}

fn crate_licences(metadata: &Value) -> Vec<String> {
    packages(metadata)
        .filter(|package| package["license"] != "MIT OR Apache-2.0")
        .map(|package| format!("{}: licence is {}", package["name"], package["license"]))
        .collect()
}

/// Without `=`, Cargo could combine two versions of our crates, which use each other's hidden items.
fn loose_requirements(metadata: &Value) -> Vec<String> {
    packages(metadata)
        .flat_map(|package| package["dependencies"].as_array().into_iter().flatten())
        .filter(|dependency| dependency["path"].is_string())
        .filter(|dependency| dependency["req"].as_str().is_some_and(|req| req.starts_with('^')))
        .map(|dependency| format!("{}: require its version with `=`", dependency["name"]))
        .collect()
}

/// One line per dependency of one workspace crate on another, sorted.
fn edges(metadata: &Value) -> String {
    let members: BTreeSet<&str> =
        packages(metadata).filter_map(|package| package["name"].as_str()).collect();
    let mut lines = BTreeSet::new();
    for package in packages(metadata) {
        for dependency in package["dependencies"].as_array().into_iter().flatten() {
            let to = dependency["name"].as_str().unwrap_or_default();
            if dependency["path"].is_string() && members.contains(to) {
                let from = package["name"].as_str().unwrap_or_default();
                let kind = dependency["kind"].as_str().map(|kind| format!(" ({kind})"));
                lines.insert(format!("{from} -> {to}{}\n", kind.unwrap_or_default()));
            }
        }
    }
    lines.into_iter().collect()
}

fn edge_rules(present: &str, recorded: Option<&str>) -> Vec<String> {
    let Some(recorded) = recorded else {
        return vec![format!("{EDGES}: missing (cargo xtask tidy --write-edges)")];
    };
    let current: BTreeSet<&str> = present.lines().collect();
    let expected: BTreeSet<&str> = recorded.lines().collect();
    let added = current.difference(&expected).map(|edge| format!("{EDGES}: new edge {edge}"));
    let gone = expected.difference(&current).map(|edge| format!("{EDGES}: edge is gone: {edge}"));
    let mut found: Vec<String> = added.chain(gone).collect();
    if found.is_empty() && recorded != present {
        found.push(format!("{EDGES}: not sorted"));
    }
    if !found.is_empty() {
        found.push(format!("{EDGES}: if that is intended, run cargo xtask tidy --write-edges"));
    }
    found
}

/// Names in the tree of a package's normal dependencies, with these options of `cargo tree`.
fn dependencies(root: &Path, package: &str, options: &[&str]) -> Result<String, String> {
    let mut tree = install::cargo();
    tree.args(["tree", "--edges=normal", "--prefix=none", "--format={p}", "--package", package]);
    // A developer's setting would give the package the features of the whole workspace.
    tree.args(options).env_remove("CARGO_RESOLVER_FEATURE_UNIFICATION");
    output(tree.current_dir(root))
}

fn purity(package: &str, tree: &str) -> Vec<String> {
    let reached: BTreeSet<&str> =
        tree.lines().filter_map(|line| line.split_whitespace().next()).collect();
    IMPURE
        .iter()
        .filter(|name| reached.contains(*name))
        .map(|name| format!("{package}: depends on {name}, but is meant to be pure"))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn count_violations(file: &str, text: &str) -> usize {
        file_rules(Path::new(file), text).len()
    }

    #[test]
    fn library_cfg_depends_on_one_feature_only() {
        for (cfg, rules) in [
            ("#[cfg(has = \"redis\")]", 0),
            ("#[cfg(feature = \"redis\")]", 1),
            ("#[cfg(test)]", 0),
            ("#[cfg(any(has = \"redis\", has = \"etcd\"))]", 1),
            ("if cfg!(not(has = \"quorum\")) {}", 1),
        ] {
            let text = format!("//! Fine.\n{cfg}\n");
            assert_eq!(count_violations("crates/tenure/src/a.rs", &text), rules, "{cfg}");
            assert_eq!(count_violations("crates/tenure-cli/src/a.rs", &text), 0, "{cfg}");
        }
    }

    #[test]
    fn crate_includes_no_file_outside_its_directory() {
        for (path, rules) in [("../sql/a.sql", 0), ("a.txt", 0), ("../../../monitoring/a.yml", 1)] {
            let text = format!("//! Fine.\nconst A: &str = include_str!(\"{path}\");\n");
            assert_eq!(count_violations("crates/a/src/b.rs", &text), rules, "{path}");
            assert_eq!(count_violations("crates/a/tests/b.rs", &text), 0, "{path}");
        }
    }

    #[test]
    fn advice_to_join_names_listen_only_with_the_exception_for_tenure_run() {
        for (message, rules) in [
            ("start it with --join", 0),
            ("start it with --join and --listen", 1),
            ("start it with --join, \\\n    and with --listen", 1),
            ("use --join and --listen; `tenure run` needs only --join", 0),
            ("tenure node --id n4 --listen 127.0.0.1:7404 --join 127.0.0.1:7401", 0),
        ] {
            let text = format!("//! Fine.\nconst A: &str = \"{message}\";\n");
            assert_eq!(count_violations("crates/a/src/b.rs", &text), rules, "{message}");
        }
    }

    #[test]
    fn a_clean_file_breaks_no_rule() {
        assert_eq!(count_violations("a.rs", "//! Fine.\nfn main() {}\n"), 0);
        assert_eq!(count_violations("a.md", "# Fine\n"), 0);
    }

    #[test]
    fn source_needs_module_comment_and_has_max_length() {
        assert_eq!(count_violations("a.rs", "fn main() {}\n"), 1);
        assert_eq!(
            count_violations("a.rs", &format!("//! A.\n{}", "\n".repeat(MAX_FILE_LINES - 1))),
            0
        );
        assert_eq!(
            count_violations("a.rs", &format!("//! A.\n{}", "\n".repeat(MAX_FILE_LINES))),
            1
        );
    }

    #[test]
    fn every_crate_inherits_workspace_lints() {
        assert_eq!(count_violations("a/Cargo.toml", "[package]\nname = \"a\"\n"), 1);
        assert_eq!(
            count_violations("a/Cargo.toml", &format!("[package]\nname = \"a\"\n\n{LINTS}")),
            0
        );
        assert_eq!(count_violations("Cargo.toml", "[workspace]\n"), 0);
    }

    #[test]
    fn edges_are_compared_both_ways() {
        assert!(edge_rules("a -> b\n", Some("a -> b\n")).is_empty());
        assert_eq!(edge_rules("a -> b\n", Some("")).len(), 2);
        assert_eq!(edge_rules("", Some("a -> b\n")).len(), 2);
        assert_eq!(edge_rules("a -> b\na -> c\n", Some("a -> c\na -> b\n")).len(), 2);
        assert_eq!(edge_rules("", None).len(), 1);
    }

    #[test]
    fn a_pure_crate_reaches_no_runtime() {
        assert!(purity("x", "x v0.1.0\nserde v1.0.0\n").is_empty());
        assert_eq!(purity("x", "x v0.1.0\ntokio v1.0.0 (*)\n").len(), 1);
    }
}
