//! Sets `cfg(has = "...")` for the features of this build. Features only take effect on Linux.
//!
//! Other systems get only `mem://`, whatever features are enabled, so that one `Cargo.toml` works
//! on both servers and laptops.

use std::env;

const FEATURES: [&str; 7] =
    ["client", "quorum", "etcd", "kubernetes", "postgres", "redis", "zookeeper"];
/// Set this variable to build and test the non-Linux code on Linux.
const PORTABLE_ENV_VAR: &str = "TENURE_BUILD_PORTABLE";

fn main() {
    println!("cargo::rerun-if-env-changed={PORTABLE_ENV_VAR}");
    let values = FEATURES.map(|feature| format!("{feature:?}")).join(", ");
    println!("cargo::rustc-check-cfg=cfg(has, values(\"linux\", {values}))");
    let is_linux = env::var("CARGO_CFG_TARGET_OS").is_ok_and(|os| os == "linux");
    if !is_linux || env::var_os(PORTABLE_ENV_VAR).is_some() {
        return;
    }
    println!("cargo::rustc-cfg=has=\"linux\"");
    for feature in FEATURES {
        if env::var_os(format!("CARGO_FEATURE_{}", feature.to_uppercase())).is_some() {
            println!("cargo::rustc-cfg=has=\"{feature}\"");
        }
    }
}
