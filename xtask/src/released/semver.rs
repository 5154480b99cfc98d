//! Compares the API of the library crates with a release's, using cargo-semver-checks.
//!
//! That tool ignores `#[doc(hidden)]` items. Ours are aliases of released names, or are called by
//! our other crates, which Cargo may combine with a later patch version. So this module generates
//! the rustdoc JSON itself and removes the attribute, which also builds each dependency only once.

use std::{fs, io, path::Path};

use xtask::{
    failure::{Failure, Outcome},
    install,
};

use super::commands::{failure, run_checked, unpack};

/// The crates without a stable API.
const PROGRAM_CRATES: [&str; 3] = ["tenure-cli", "tenure-command", "tenure-run"];
const RUSTDOC_FLAGS: &str = "-Zunstable-options --output-format=json --document-private-items \
                             --document-hidden-items --cap-lints=allow";

pub(super) fn check(commit: &str, jobs: &str) -> Outcome {
    install::cargo_semver_checks()?;
    println!("==> comparing the library crates with commit {commit}");
    let dir = install::target().join("semver");
    let source = dir.join("source");
    unpack(commit, &source)?;
    let crates = library_crates(&source).map_err(|error| failure(&error))?;
    for (workspace, side) in [(source, "baseline"), (install::workspace(), "current")] {
        document(&workspace, &crates, &dir.join("build"), jobs)?;
        for name in &crates {
            let file = dir.join(format!("build/doc/{}.json", name.replace('-', "_")));
            fs::read_to_string(&file)
                .and_then(|json| fs::write(dir.join(format!("{name}.{side}.json")), unhide(&json)))
                .and_then(|()| fs::remove_file(&file))
                .map_err(|error| failure(&error))?;
        }
    }
    let mut broken = crates;
    broken.retain(|name| {
        println!("==> {name}");
        let mut cargo = install::cargo();
        cargo.args(["semver-checks", "--release-type=minor"]).current_dir(&dir);
        cargo.args(
            ["baseline", "current"].map(|side| format!("--{side}-rustdoc={name}.{side}.json")),
        );
        run_checked(&mut cargo).is_err()
    });
    if broken.is_empty() {
        return Ok(());
    }
    Err(Failure::new(
        format!("the API is not compatible with commit {commit}"),
        format!("cargo-semver-checks failed for {}", broken.join(", ")),
        "restore the items listed above, for example as aliases in the crate's compat.rs",
    ))
}

fn library_crates(workspace: &Path) -> io::Result<Vec<String>> {
    let mut names = fs::read_dir(workspace.join("crates"))?
        .map(|entry| Ok(entry?.file_name().to_string_lossy().into_owned()))
        .collect::<io::Result<Vec<_>>>()?;
    names.retain(|name| name != "README.md" && !PROGRAM_CRATES.contains(&name.as_str()));
    names.sort();
    Ok(names)
}

fn document(workspace: &Path, crates: &[String], target: &Path, jobs: &str) -> Outcome {
    // Clean first: in one target directory, Cargo confuses two workspaces that have the same version.
    for args in [&["clean"][..], &["doc", "--lib", "--no-deps", "--all-features", jobs]] {
        let mut cargo = install::cargo();
        cargo.args(args).args(["--locked", "--target-dir"]).arg(target).current_dir(workspace);
        cargo.args(crates.iter().map(|name| format!("--package={name}")));
        // Rustdoc's JSON is unstable.
        cargo.env("RUSTC_BOOTSTRAP", "1").env("RUSTDOCFLAGS", RUSTDOC_FLAGS);
        run_checked(cargo.env("CARGO_INCREMENTAL", "0"))?;
    }
    Ok(())
}

/// Replaces the attribute with one that does not affect the API.
fn unhide(json: &str) -> String {
    json.replace("#[doc(hidden)]", "#[doc(inline)]")
}
