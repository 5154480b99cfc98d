//! `cargo xtask msrv`: compiles the library with the oldest Rust version that it promises.
//!
//! The gate does not run this check: another compiler shares no build with the tests.

use std::process::Command;

use serde_json::Value;
use xtask::failure::{Failure, Outcome};
use xtask::install;

use crate::repository;

const LIBRARY: &str = "tenure";

/// Checks every crate that has the library's `rust-version`, with all features, and then the
/// library with none.
pub(crate) fn run() -> Outcome {
    let metadata = repository::metadata()
        .map_err(|reason| Failure::new("cannot read the manifests", reason, "fix them"))?;
    let library = repository::packages(&metadata).find(|package| package["name"] == LIBRARY);
    let version = library.and_then(|library| library["rust_version"].as_str()).unwrap_or_default();
    let packages: Vec<&str> = repository::packages(&metadata)
        .filter(|package| package["rust_version"] == version)
        .filter_map(|package| package.get("name").and_then(Value::as_str))
        .collect();
    println!("==> Rust {version}: {}", packages.join(", "));
    check(version, &packages, "--all-features")?;
    check(version, &[LIBRARY], "--no-default-features")
}

fn check(version: &str, packages: &[&str], features: &str) -> Outcome {
    let mut cargo: Command = install::cargo_of_version(version)?;
    cargo.args(["check", "--locked", "--quiet", features]);
    cargo.args(packages.iter().flat_map(|package| ["--package", package]));
    cargo.arg("--target-dir").arg(install::target().join("msrv"));
    if cargo.current_dir(install::workspace()).status().is_ok_and(|status| status.success()) {
        return Ok(());
    }
    Err(Failure::new(
        format!("the library does not compile with Rust {version} and {features}"),
        "see cargo's output above",
        "avoid the newer feature, or choose an older version of the dependency",
    ))
}
