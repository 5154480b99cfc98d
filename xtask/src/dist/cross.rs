//! The toolchain for other processors and systems: zig as C compiler and linker, and the standard
//! library from rustup or, where rustup has none, compiled from source.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use xtask::{failure::Outcome, install};

use super::support::{output_text, write};

const ZIG_PACKAGES: [&str; 2] = ["ziglang==0.17.1", "cargo-zigbuild==0.25.1"];

/// The version of musl in that release of zig.
pub(super) const MUSL_VERSION: &str = "1.2.5";

/// `cargo SUBCOMMAND --target TARGET` in the workspace, where the subcommand is `build`, `check` or
/// `clippy`. Installs the toolchain if necessary. Panics abort, also in the dev profile.
///
/// Add compiler flags with `--config target.TARGET.rustflags=[..]`: `RUSTFLAGS` would replace the
/// flags that are set here.
pub(super) fn cargo(subcommand: &str, target: &str) -> Outcome<Command> {
    let mut cargo = Command::new(zig_packages()?.join("bin/cargo-zigbuild"));
    for (name, value) in install::cargo().get_envs() {
        match value {
            Some(value) => cargo.env(name, value),
            None => cargo.env_remove(name),
        };
    }
    let subcommand = if subcommand == "build" { "zigbuild" } else { subcommand };
    cargo.args([subcommand, "--target", target]).current_dir(install::workspace());
    cargo.env("CARGO_TARGET_DIR", target_dir()).env_remove("RUSTFLAGS");
    cargo.env("CARGO_PROFILE_DEV_PANIC", "abort");
    cargo.env("CARGO_ZIGBUILD_ZIG_PATH", zig_dir()?.join("zig"));
    // cargo-zigbuild prefers any zig that Python can import to the pinned one.
    cargo.env("CARGO_ZIGBUILD_PYTHON_PATH", "false");
    cargo.env("CARGO_ZIGBUILD_CACHE_DIR", target_dir().join("wrappers"));
    set_zig_cache(&mut cargo);
    if !add_prebuilt_std(target)? {
        cargo.arg("-Zbuild-std=std,panic_abort").env("RUSTC_BOOTSTRAP", "1");
        // This variable saves adding the source to the user's toolchain.
        cargo.env("__CARGO_TESTS_ONLY_SRC_ROOT", std_source()?);
        if target.ends_with("-musl") {
            // Only a prebuilt standard library has musl's start files, so use zig's.
            let flags = format!("target.{target}.rustflags=['-Clink-self-contained=no']");
            cargo.args(["--config", &flags]);
        }
    }
    Ok(cargo)
}

/// The target directory of [`cargo`]. It is separate because build scripts react to
/// `RUSTC_BOOTSTRAP`, so that native and cross builds would invalidate each other.
pub(super) fn target_dir() -> PathBuf {
    install::target().join("cross")
}

/// The pinned `zig`, for example for `zig cc -target x86_64-windows-gnu`.
pub(super) fn zig() -> Outcome<Command> {
    let mut zig = Command::new(zig_dir()?.join("zig"));
    set_zig_cache(&mut zig);
    Ok(zig)
}

/// The directory with zig and the source of its C libraries.
pub(super) fn zig_dir() -> Outcome<PathBuf> {
    Ok(zig_packages()?.join("ziglang"))
}

fn zig_packages() -> Outcome<PathBuf> {
    install::python_packages(&ZIG_PACKAGES, "the cross compiler and linker")
}

fn set_zig_cache(command: &mut Command) {
    let cache = target_dir().join("zig-cache");
    command.env("ZIG_GLOBAL_CACHE_DIR", &cache).env("ZIG_LOCAL_CACHE_DIR", &cache);
}

/// Returns whether the toolchain has the target's standard library, after asking rustup for it.
/// A failure is remembered in the target directory, because rustup is slow to fail when offline.
fn add_prebuilt_std(target: &str) -> Outcome<bool> {
    let library_dir = rustc(&["--print", "target-libdir", "--target", target])?;
    let is_installed = || Path::new(&library_dir).is_dir();
    let failure_marker = target_dir().join("rustup-failed");
    if is_installed() || fs::exists(&failure_marker).unwrap_or(false) {
        return Ok(is_installed());
    }
    println!("    adding the target {target} with rustup");
    let mut rustup = Command::new("rustup");
    rustup.args(["target", "add", target]).current_dir(install::workspace());
    let _ = rustup.stdin(Stdio::null()).status();
    if !is_installed() {
        println!("    rustup could not add it: compiling the standard library from source instead");
        write(&failure_marker, "Delete this file to try `rustup target add` again.\n")?;
    }
    Ok(is_installed())
}

/// The source of the standard library, in the version of the compiler.
fn std_source() -> Outcome<PathBuf> {
    let package = format!("rust-src={}", rust_version()?);
    let prefix = install::conda_package(&package, "the standard library for other targets")?;
    Ok(prefix.join("lib/rustlib/src/rust/library"))
}

/// The version of the workspace's compiler, such as `1.100.1`.
pub(super) fn rust_version() -> Outcome<String> {
    Ok(rustc(&["--version"])?.split(' ').nth(1).unwrap_or_default().to_owned())
}

fn rustc(args: &[&str]) -> Outcome<String> {
    output_text(Command::new("rustc").args(args).current_dir(install::workspace()))
}
