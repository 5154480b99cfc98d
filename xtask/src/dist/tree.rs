//! The files of a package, laid out as they are installed.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use xtask::{failure::Outcome, install};

use super::support::{SETTINGS, output, run_checked, version, with_path, write};
use super::{
    check,
    program::{Arch, Program},
    sbom,
};

/// Stages the binary and its supporting files.
pub(super) fn make(program: &Program, stage: &Path) -> Outcome {
    let tenure = program.copy_to(&stage.join("usr/bin/tenure"))?;
    let pages = stage.join("usr/share/man/man1");
    run_checked(tenure.command()?.args(["man", "--quiet", "--dir"]).arg(&pages))?;
    for (shell, file) in [
        ("bash", "usr/share/bash-completion/completions/tenure"),
        ("zsh", "usr/share/zsh/vendor-completions/_tenure"),
        ("fish", "usr/share/fish/vendor_completions.d/tenure.fish"),
    ] {
        let text = output(tenure.command()?.args(["completions", shell]))?;
        write(&stage.join(file), text)?;
    }
    copy_dir("packaging/systemd", &stage.join("usr/lib/systemd/system"))?;
    let defaults = install::workspace().join("packaging/debian/tenure-node.default");
    write(&stage.join(SETTINGS), with_path(&defaults, fs::read(&defaults))?)?;
    for kind in ["run", "address"] {
        let dir = stage.join("etc/tenure").join(kind);
        with_path(&dir, fs::create_dir_all(&dir))?;
    }
    sbom::write_all(program.arch, &stage.join(sbom::DOC_DIR))
}

/// Copies the files of one folder of the repository.
pub(super) fn copy_dir(folder: &str, to: &Path) -> Outcome {
    let from = install::workspace().join(folder);
    for file in with_path(&from, fs::read_dir(&from))?.flatten() {
        write(&to.join(file.file_name()), with_path(&from, fs::read(file.path()))?)?;
    }
    Ok(())
}

/// Builds a tarball for systems without a native package. It omits the settings file, because tar
/// would overwrite local changes.
pub(super) fn archive(arch: Arch, stage: &Path, out: &Path) -> Outcome<PathBuf> {
    let file = out.join(format!("tenure-{}-linux-{}.tar.gz", version(), arch.machine()));
    let mut tar = tar(stage);
    tar.args(["--exclude", SETTINGS, "--gzip", "--file"]).arg(&file).args(["etc", "usr"]);
    run_checked(&mut tar)?;
    check::unpacked(&file)?;
    Ok(file)
}

/// A `tar` command with reproducible output.
pub(super) fn tar(folder: &Path) -> Command {
    let mut tar = Command::new("tar");
    tar.args(["--create", "--sort=name", "--mtime=@0", "--owner=0", "--group=0"]);
    tar.args(["--numeric-owner", "--format=gnu", "--directory"]).arg(folder);
    tar
}
