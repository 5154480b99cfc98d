//! Checks that each package declares its architecture and contains the program that was built for
//! it, by reading the package with its own tools.

use std::{path::Path, process::Command};

use serde_json::Value;
use xtask::{
    failure::{Failure, Outcome},
    install,
};

use super::program::Program;
use super::support::{output, output_text, read, run_checked, scratch_dir, version};

pub(super) fn archive(package: &Path, program: &Program) -> Outcome {
    expect_program(package, &tar_member(package, "usr/bin/tenure")?, program)
}

pub(super) fn deb(package: &Path, program: &Program) -> Outcome {
    let mut field = Command::new("dpkg-deb");
    let declared = output_text(field.arg("--field").arg(package).arg("Architecture"))?;
    expect(package, "architecture", &declared, program.arch.debian_name())?;
    let root = scratch_dir("deb")?;
    run_checked(Command::new("dpkg-deb").arg("--extract").arg(package).arg(&root))?;
    expect_program(package, &read(&root.join("usr/bin/tenure"))?, program)
}

/// Lets pip choose among the wheels in `dir`, as it would with glibc and with musl.
pub(super) fn wheel(dir: &Path, program: &Program) -> Outcome {
    for system in ["manylinux_2_17", "musllinux_1_1"] {
        let root = scratch_dir("wheel")?;
        let platform = format!("--platform={system}_{}", program.arch.machine());
        let mut pip = install::pip("python3", "checking the wheels")?;
        pip.args(["--no-index", "--only-binary=:all:", &platform, "--find-links"]).arg(dir);
        pip.arg("--target").arg(&root).arg(format!("tenure-node=={}", version()));
        run_checked(pip.env("PIP_ROOT_USER_ACTION", "ignore"))?;
        expect_program(dir, &read(&root.join("bin/tenure"))?, program)?;
    }
    Ok(())
}

/// Checks the platform's npm package in `dir`, and that `tenure-node` depends on it.
pub(super) fn npm(dir: &Path, program: &Program) -> Outcome {
    let cpu = program.arch.npm_name();
    let name = format!("tenure-node-linux-{cpu}");
    let package = dir.join(format!("{name}-{}.tgz", version()));
    expect(&package, "cpu", &npm_field(&package, "/cpu/0")?, cpu)?;
    expect_program(&package, &tar_member(&package, "package/tenure")?, program)?;
    let parent = dir.join(format!("tenure-node-{}.tgz", version()));
    let dependency = npm_field(&parent, &format!("/optionalDependencies/{name}"))?;
    expect(&parent, &format!("version of {name}"), &dependency, version())
}

/// A string of `package.json`, or an empty one.
fn npm_field(package: &Path, pointer: &str) -> Outcome<String> {
    let manifest = tar_member(package, "package/package.json")?;
    let manifest: Value = serde_json::from_slice(&manifest).unwrap_or_default();
    Ok(manifest.pointer(pointer).and_then(Value::as_str).unwrap_or_default().to_owned())
}

fn tar_member(archive: &Path, member: &str) -> Outcome<Vec<u8>> {
    output(
        Command::new("tar").args(["--extract", "--to-stdout", "--file"]).arg(archive).arg(member),
    )
}

pub(super) fn expect(file: &Path, property: &str, actual: &str, expected: &str) -> Outcome {
    if actual == expected {
        return Ok(());
    }
    Err(Failure::new(
        format!("{} has the wrong {property}", file.display()),
        format!("expected \"{expected}\", found \"{actual}\""),
        "build it again from this source",
    ))
}

fn expect_program(package: &Path, content: &[u8], program: &Program) -> Outcome {
    if content == read(&program.path)? {
        return Ok(());
    }
    Err(Failure::new(
        format!("{} has the wrong program for {}", package.display(), program.arch),
        format!("it differs from {}", program.path.display()),
        "delete the package and build it again",
    ))
}
