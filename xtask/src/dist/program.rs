//! The architectures of the release, and the static program for each.

use std::{
    collections::BTreeMap,
    fmt, fs,
    os::unix::fs::PermissionsExt,
    path::{self, Path, PathBuf},
    process::Command,
};

use xtask::{
    failure::{Failure, Outcome},
    install,
};

use super::cross;
use super::support::{read, run_checked, with_path, write};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Arch {
    X86_64,
    Arm64,
}

impl Arch {
    pub(super) const ALL: [Self; 2] = [Self::X86_64, Self::Arm64];

    /// The Rust target. The arm64 program uses musl, because zig cannot link glibc statically.
    pub(super) fn target(self) -> &'static str {
        match self {
            Self::X86_64 => "x86_64-unknown-linux-gnu",
            Self::Arm64 => "aarch64-unknown-linux-musl",
        }
    }

    /// The name that `uname -m` prints.
    pub(super) fn machine(self) -> &'static str {
        match self {
            Self::X86_64 => "x86_64",
            Self::Arm64 => "aarch64",
        }
    }

    /// The name in Debian packages and container images.
    pub(super) fn debian_name(self) -> &'static str {
        match self {
            Self::X86_64 => "amd64",
            Self::Arm64 => "arm64",
        }
    }

    pub(super) fn npm_name(self) -> &'static str {
        match self {
            Self::X86_64 => "x64",
            Self::Arm64 => "arm64",
        }
    }

    /// Reads `e_machine` from the header of a 64-bit little-endian ELF file.
    fn of_elf(content: &[u8]) -> Option<Self> {
        match content.strip_prefix(b"\x7fELF\x02\x01").and(content.get(18..20))? {
            [62, 0] => Some(Self::X86_64),
            [183, 0] => Some(Self::Arm64),
            _ => None,
        }
    }
}

impl fmt::Display for Arch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::X86_64 => "x86_64",
            Self::Arm64 => "arm64",
        })
    }
}

/// A `tenure` binary.
pub(super) struct Program {
    pub(super) arch: Arch,
    pub(super) path: PathBuf,
}

/// Opens the binaries that the user gave, at most one for each architecture.
pub(super) fn open_all(paths: &[PathBuf]) -> Outcome<BTreeMap<Arch, Program>> {
    let mut programs = BTreeMap::new();
    for path in paths {
        let program = Program::open(path)?;
        if let Some(other) = programs.insert(program.arch, program) {
            return Err(Failure::new(
                format!("two programs are for {}", other.arch),
                format!("--program names {} and {}", other.path.display(), path.display()),
                "give one for each architecture",
            ));
        }
    }
    Ok(programs)
}

impl Program {
    fn open(path: &Path) -> Outcome<Self> {
        let arch = Arch::of_elf(&read(path)?).ok_or_else(|| {
            Failure::new(
                format!("cannot package {}", path.display()),
                "it is not a program for Linux on x86-64 or arm64",
                "give a static build of `tenure`",
            )
        })?;
        Ok(Self { arch, path: with_path(path, path::absolute(path))? })
    }

    pub(super) fn build(arch: Arch, jobs: u16) -> Outcome<Self> {
        let (mut cargo, target_dir) = match arch {
            Arch::X86_64 => (native_cargo(), install::target()),
            Arch::Arm64 => (cross::cargo("build", arch.target())?, cross::target_dir()),
        };
        cargo.args(["--locked", "--profile", "dist", "--package", "tenure-cli"]);
        cargo.args(["--features", "stores", &format!("-j{jobs}")]);
        if arch == Arch::X86_64 {
            // The linker is the C compiler, and compiles this file.
            cargo.args(["--", "-Clink-arg=xtask/src/dist/nss.c"]);
        }
        run_checked(&mut cargo)?;
        Self::open(&target_dir.join(arch.target()).join("dist/tenure"))
    }

    /// Copies the binary, and makes the copy executable for everybody.
    pub(super) fn copy_to(&self, path: &Path) -> Outcome<Self> {
        write(path, read(&self.path)?)?;
        with_path(path, fs::set_permissions(path, fs::Permissions::from_mode(0o755)))?;
        Ok(Self { arch: self.arch, path: path.to_owned() })
    }

    /// A command that runs the binary on this machine.
    pub(super) fn command(&self) -> Outcome<Command> {
        if self.arch == Arch::X86_64 {
            return Ok(Command::new(&self.path));
        }
        let emulator = "qemu-aarch64-static";
        install::debian_program(emulator, "qemu-user-static", "the manual pages for arm64")?;
        let mut command = Command::new(emulator);
        command.arg(&self.path);
        Ok(command)
    }
}

fn native_cargo() -> Command {
    let mut cargo = install::cargo();
    // With an explicit target, RUSTFLAGS does not apply to build scripts and proc macros.
    cargo.args(["rustc", "--bin", "tenure", "--target", Arch::X86_64.target()]);
    // Use the getrandom system call: a static binary would otherwise open /dev/urandom, which an
    // empty root lacks. With musl, that is the default.
    let flags = "-C target-feature=+crt-static --cfg getrandom_backend=\"linux_getrandom\"";
    cargo.env("RUSTFLAGS", flags).current_dir(install::workspace());
    cargo
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_architecture_is_read_from_the_elf_header() {
        let header =
            |machine: u8| [b"\x7fELF\x02\x01".as_slice(), &[0; 12], &[machine, 0]].concat();
        assert_eq!(Arch::of_elf(&header(62)), Some(Arch::X86_64));
        assert_eq!(Arch::of_elf(&header(183)), Some(Arch::Arm64));
        assert_eq!(Arch::of_elf(&header(243)), None);
        assert_eq!(Arch::of_elf(&header(62)[..19]), None);
        assert_eq!(Arch::of_elf(b"#!/bin/sh\necho    >\0"), None);
    }
}
