//! Enables identical code folding, because the decoders of many types compile to the same code.
//! Most of a node's memory is its binary: this makes it 4% smaller and saves 0.5 MB resident.

use std::env;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let env_is = |name: &str, value: &str| env::var(name).is_ok_and(|actual| actual == value);
    // The default linker for this target is LLD, which supports `--icf`. Other linkers may not.
    let custom_linker = env::var_os("RUSTC_LINKER").is_some()
        || env::var("CARGO_ENCODED_RUSTFLAGS").is_ok_and(|flags| flags.contains("link"));
    if env_is("TARGET", "x86_64-unknown-linux-gnu")
        && env_is("PROFILE", "release")
        && !custom_linker
    {
        println!("cargo::rustc-link-arg-bins=-Wl,--icf=all");
    }
}
