//! Sets `cfg(has = "...")` for those features of this build that work on the target system.
//!
//! A feature that cannot work has no effect, so that one `Cargo.toml` serves servers and laptops.
//! macOS and Windows get no embedded node. Any other system gets only `mem://`, because its clock
//! is not known to count suspension.

use std::env;

const FEATURES: [&str; 8] =
    ["client", "quorum", "cron", "etcd", "kubernetes", "postgres", "redis", "zookeeper"];
/// Set this variable to build and test the non-Linux code on Linux.
const PORTABLE_ENV_VAR: &str = "TENURE_BUILD_PORTABLE";

fn main() {
    println!("cargo::rerun-if-env-changed={PORTABLE_ENV_VAR}");
    let values = FEATURES.map(|feature| format!("{feature:?}")).join(", ");
    println!("cargo::rustc-check-cfg=cfg(has, values(\"linux\", {values}))");
    let os = env::var("CARGO_CFG_TARGET_OS").unwrap_or_default();
    if !["linux", "macos", "windows"].contains(&os.as_str()) {
        return;
    }
    let is_linux = os == "linux" && env::var_os(PORTABLE_ENV_VAR).is_none();
    if is_linux {
        println!("cargo::rustc-cfg=has=\"linux\"");
    }
    for feature in FEATURES.into_iter().filter(|feature| is_linux || *feature != "quorum") {
        if env::var_os(format!("CARGO_FEATURE_{}", feature.to_uppercase())).is_some() {
            println!("cargo::rustc-cfg=has=\"{feature}\"");
        }
    }
}
