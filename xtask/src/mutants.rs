//! `cargo xtask mutants`: runs cargo-mutants on the pure code that the safety argument names.
//!
//! `.cargo/mutants.toml` lists the harmless mutants, each with its reason.

use std::{collections::BTreeSet, ffi::OsString, fs};

use clap::Args;

use xtask::failure::{Failure, Outcome};
use xtask::install;

use crate::tidy::safety::PAGE;

const PURE_CRATES: [&str; 3] =
    ["crates/tenure-core/", "crates/tenure-protocol/", "crates/tenure-replica/"];
/// Every function in these files is a safety rule.
const WHOLE_FILES: [&str; 2] = ["/lease_timers.rs", "/leader_contact.rs"];

/// What to mutate; see `--help`.
#[derive(Args)]
pub(crate) struct MutantsArgs {
    /// Also mutate the other functions in the same files, which takes hours
    #[arg(long)]
    whole_files: bool,
    /// Options for cargo-mutants, such as --list, --iterate or --shard 0/4
    #[arg(last = true)]
    options: Vec<OsString>,
}

/// Tests each mutant with the tests of its own crate, in a copy of the workspace.
pub(crate) fn run(args: &MutantsArgs) -> Outcome {
    let page = fs::read_to_string(install::workspace().join(PAGE))
        .map_err(|error| Failure::new(format!("cannot read {PAGE}"), error, "restore that file"))?;
    install::nextest()?;
    install::cargo_mutants()?;
    let mut cargo = install::cargo();
    cargo.args(["mutants", "--workspace", "--output"]).arg(install::target());
    cargo.args(filters(&page, args.whole_files)).args(&args.options);
    cargo.env("NEXTEST_PROFILE", "mutants").current_dir(install::workspace());
    let why = match cargo.status() {
        Ok(status) if status.success() => return Ok(()),
        Ok(status) => format!("cargo-mutants exited with {status}"),
        Err(error) => error.to_string(),
    };
    Err(Failure::new(
        "not every mutant was caught",
        why,
        "give each one in target/mutants.out/missed.txt a test, or a reason in .cargo/mutants.toml",
    ))
}

/// The options that select each `path/to/file.rs::function` of a pure crate on the page.
fn filters(page: &str, whole_files: bool) -> BTreeSet<String> {
    let mut options = BTreeSet::new();
    for (file, item) in page.split('`').filter_map(|span| span.split_once("::")) {
        if !PURE_CRATES.iter().any(|dir| file.starts_with(dir)) {
            continue;
        }
        options.insert(format!("--file={file}"));
        let function = item.rsplit("::").next().unwrap_or(item);
        if whole_files || WHOLE_FILES.iter().any(|name| file.ends_with(name)) {
            options.insert(format!("--re=^{file}:"));
        } else {
            options.insert(format!("--re=^{file}:.*[ :]{function}( ->| with|$)"));
        }
    }
    options
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_named_functions_of_pure_crates_are_mutated() {
        let page =
            "`crates/tenure-core/a.rs::grant`, `crates/tenure/b.rs::check`, `Candidate::run`";
        let options = |whole_files| Vec::from_iter(filters(page, whole_files));
        let file = "--file=crates/tenure-core/a.rs";
        assert_eq!(
            options(false),
            [file, "--re=^crates/tenure-core/a.rs:.*[ :]grant( ->| with|$)"]
        );
        assert_eq!(options(true), [file, "--re=^crates/tenure-core/a.rs:"]);
    }
}
