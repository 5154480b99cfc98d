//! Says what this build has, as `cfg(has = "...")`: a feature counts only on Linux.
//!
//! Other systems get `mem://` whatever features are asked for, so that one `Cargo.toml` serves a
//! team's servers and its laptops.

use std::env;

const FEATURES: [&str; 7] =
    ["client", "quorum", "etcd", "kubernetes", "postgres", "redis", "zookeeper"];
/// With this variable, Linux builds and tests the code for other systems.
const PORTABLE: &str = "TENURE_BUILD_PORTABLE";

fn main() {
    println!("cargo::rerun-if-env-changed={PORTABLE}");
    let values = FEATURES.map(|feature| format!("{feature:?}")).join(", ");
    println!("cargo::rustc-check-cfg=cfg(has, values(\"linux\", {values}))");
    let is_linux = env::var("CARGO_CFG_TARGET_OS").is_ok_and(|system| system == "linux");
    if !is_linux || env::var_os(PORTABLE).is_some() {
        return;
    }
    println!("cargo::rustc-cfg=has=\"linux\"");
    for feature in FEATURES {
        if env::var_os(format!("CARGO_FEATURE_{}", feature.to_uppercase())).is_some() {
            println!("cargo::rustc-cfg=has=\"{feature}\"");
        }
    }
}
