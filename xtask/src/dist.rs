//! `cargo xtask dist`: builds and tests the release artifacts.
//!
//! All packages contain the same statically linked binary with all stores, which runs on any Linux,
//! even in an empty root.

mod check;
mod deb;
mod image;
mod sbom;
mod tree;

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use clap::Args;
use rustix::{fs::Mode, process::umask};
use xtask::{
    failure::{Failure, Outcome},
    install,
};

/// What to ship.
#[derive(Args)]
pub(crate) struct DistArgs {
    /// Use this binary instead of building one
    #[arg(long, value_name = "FILE")]
    program: Option<PathBuf>,
    /// Where the packages go [default: target/packages]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Number of parallel build jobs
    #[arg(long, default_value_t = 2)]
    jobs: u16,
}

/// The only target that packages are built for.
const TARGET: &str = "x86_64-unknown-linux-gnu";

/// Runs the command.
pub(crate) fn run(args: &DistArgs) -> Outcome {
    // Make everything world-readable: unpacking the archive in / applies its modes to the existing
    // directories.
    umask(Mode::WGRP | Mode::WOTH);
    let program = match &args.program {
        Some(program) => program.clone(),
        None => build(args.jobs)?,
    };
    let out = args.out.clone().unwrap_or_else(|| install::target().join("packages"));
    let _ = fs::remove_dir_all(&out);
    with_path(&out, fs::create_dir_all(&out))?;
    check::empty_root(&program, &out)?;
    check::units()?;
    check::kubernetes()?;
    let stage = out.join("stage");
    tree::make(&program, &stage)?;
    let artifacts = [
        tree::archive(&stage, &out)?,
        deb::make(&stage, &out)?,
        image::make(&program, &out)?,
        tree::copy_dir("packaging/kubernetes", &out.join("kubernetes"))?,
    ];
    let _ = fs::remove_dir_all(&stage);
    check::debian(&artifacts[1])?;
    for path in artifacts {
        println!("{}", path.display());
    }
    Ok(())
}

fn build(jobs: u16) -> Outcome<PathBuf> {
    println!("==> the program, linked statically, with all stores (this takes a while)");
    let mut cargo = install::cargo();
    cargo.args(["build", "--profile", "dist", "--package", "tenure-cli", "--features", "stores"]);
    // With an explicit target, RUSTFLAGS does not apply to build scripts and proc macros.
    cargo.args(["--target", TARGET, &format!("-j{jobs}")]);
    // Use the getrandom system call: a static binary would otherwise open /dev/urandom, which an
    // empty root lacks.
    let flags = "-C target-feature=+crt-static --cfg getrandom_backend=\"linux_getrandom\"";
    cargo.env("RUSTFLAGS", flags).current_dir(install::workspace());
    run_checked(&mut cargo)?;
    Ok(install::target().join(TARGET).join("dist/tenure"))
}

/// Runs a program that must succeed; returns its stdout.
fn output(command: &mut Command) -> Outcome<Vec<u8>> {
    let shown = format!("{command:?}");
    let failed = |why: String| Failure::new(format!("{shown} failed"), why, "see above");
    let result = command.stdin(Stdio::null()).stderr(Stdio::inherit()).output();
    let result = result.map_err(|error| failed(error.to_string()))?;
    if result.status.success() {
        Ok(result.stdout)
    } else {
        let stdout = String::from_utf8_lossy(&result.stdout);
        Err(failed(format!("it exited with {}\n{stdout}", result.status)))
    }
}

fn run_checked(command: &mut Command) -> Outcome {
    output(command).map(|_| ())
}

/// Adds the path to an I/O error.
fn with_path<T>(path: &Path, result: std::io::Result<T>) -> Outcome<T> {
    result.map_err(|error| {
        Failure::new(format!("cannot create {}", path.display()), error, "choose another --out")
    })
}

fn write(path: &Path, text: impl AsRef<[u8]>) -> Outcome {
    if let Some(dir) = path.parent() {
        with_path(dir, fs::create_dir_all(dir))?;
    }
    with_path(path, fs::write(path, text))
}

fn version() -> &'static str {
    env!("CARGO_PKG_VERSION")
}
