//! `cargo xtask dist`: everything that is shipped, built and tried.
//!
//! One program for all packages: statically linked, with all stores in it, so that it runs wherever
//! Linux does, also where there is nothing else.

mod check;
mod deb;
mod image;
mod parts;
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
    /// Take this program instead of building one
    #[arg(long, value_name = "FILE")]
    program: Option<PathBuf>,
    /// Where the packages go [default: target/packages]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Compile with this many jobs at a time
    #[arg(long, default_value_t = 2)]
    jobs: u16,
}

/// The one kind of machine that packages are made for here.
const TARGET: &str = "x86_64-unknown-linux-gnu";

/// Runs the command.
pub(crate) fn run(args: &DistArgs) -> Outcome {
    // Everybody may read what is packed, whoever packs it: unpacked in /, the archive gives its rights to
    // the folders that are there.
    umask(Mode::WGRP | Mode::WOTH);
    let program = match &args.program {
        Some(program) => program.clone(),
        None => build(args.jobs)?,
    };
    let out = args.out.clone().unwrap_or_else(|| install::target().join("packages"));
    let _ = fs::remove_dir_all(&out);
    made(&out, fs::create_dir_all(&out))?;
    check::alone(&program, &out)?;
    check::units()?;
    check::kubernetes()?;
    let stage = out.join("stage");
    tree::make(&program, &stage)?;
    let made = [
        tree::archive(&stage, &out)?,
        deb::make(&stage, &out)?,
        image::make(&program, &out)?,
        tree::copied("packaging/kubernetes", &out.join("kubernetes"))?,
    ];
    let _ = fs::remove_dir_all(&stage);
    check::debian(&made[1])?;
    for path in made {
        println!("{}", path.display());
    }
    Ok(())
}

fn build(jobs: u16) -> Outcome<PathBuf> {
    println!("==> the program, linked statically, with all stores (this takes a while)");
    let mut cargo = install::cargo();
    cargo.args(["build", "--profile", "dist", "--package", "tenure-cli", "--features", "stores"]);
    // Named, so that what runs while it is built is linked as always.
    cargo.args(["--target", TARGET, &format!("-j{jobs}")]);
    // Random numbers come from the kernel itself: a program that is linked statically would look for
    // a device file, and an empty root has none.
    let flags = "-C target-feature=+crt-static --cfg getrandom_backend=\"linux_getrandom\"";
    cargo.env("RUSTFLAGS", flags).current_dir(install::workspace());
    ran(&mut cargo)?;
    Ok(install::target().join(TARGET).join("dist/tenure"))
}

/// Runs a program that must succeed; gives what it printed.
fn output(command: &mut Command) -> Outcome<Vec<u8>> {
    let shown = format!("{command:?}");
    let failed = |why: String| Failure::new(format!("{shown} failed"), why, "see above");
    let done = command.stdin(Stdio::null()).stderr(Stdio::inherit()).output();
    let done = done.map_err(|error| failed(error.to_string()))?;
    if done.status.success() {
        Ok(done.stdout)
    } else {
        let said = String::from_utf8_lossy(&done.stdout);
        Err(failed(format!("it ended with {}\n{said}", done.status)))
    }
}

fn ran(command: &mut Command) -> Outcome {
    output(command).map(|_| ())
}

/// What a failed change of a file means here.
fn made<T>(path: &Path, done: std::io::Result<T>) -> Outcome<T> {
    done.map_err(|error| {
        Failure::new(format!("cannot make {}", path.display()), error, "give another --out")
    })
}

fn write(path: &Path, text: impl AsRef<[u8]>) -> Outcome {
    if let Some(dir) = path.parent() {
        made(dir, fs::create_dir_all(dir))?;
    }
    made(path, fs::write(path, text))
}

fn version() -> &'static str {
    env!("CARGO_PKG_VERSION")
}
