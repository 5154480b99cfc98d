//! Declares the `cfg` that `cargo xtask fuzz` sets.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rustc-check-cfg=cfg(fuzzing_libfuzzer)");
}
