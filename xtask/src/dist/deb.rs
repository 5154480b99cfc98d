//! Builds the Debian package with `dpkg-deb`.

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::Command,
};

use xtask::{failure::Outcome, install};

use super::program::Arch;
use super::support::{SETTINGS, output, run_checked, version, with_path, write};

const SCRIPTS: [&str; 3] = ["postinst", "prerm", "postrm"];

pub(super) fn path(arch: Arch, out: &Path) -> PathBuf {
    out.join(format!("tenure_{}_{}.deb", version(), arch.debian_name()))
}

pub(super) fn make(arch: Arch, stage: &Path, out: &Path) -> Outcome<PathBuf> {
    let control = stage.join("DEBIAN");
    let source = install::workspace().join("packaging/debian");
    let size = output(Command::new("du").args(["-sk"]).arg(stage))?;
    let size = String::from_utf8_lossy(&size).split_whitespace().next().unwrap_or("0").to_owned();
    let text = with_path(&source, fs::read_to_string(source.join("control")))?;
    let text = text.replace("@VERSION@", version()).replace("@ARCH@", arch.debian_name());
    write(&control.join("control"), text.replace("@SIZE@", &size))?;
    write(&control.join("conffiles"), format!("/{SETTINGS}\n"))?;
    for script in SCRIPTS {
        let to = control.join(script);
        write(&to, with_path(&source, fs::read(source.join(script)))?)?;
        with_path(&to, fs::set_permissions(&to, fs::Permissions::from_mode(0o755)))?;
    }
    // Debian compresses man pages.
    let pages = stage.join("usr/share/man/man1");
    let names: Vec<_> =
        with_path(&pages, fs::read_dir(&pages))?.flatten().map(|entry| entry.path()).collect();
    run_checked(Command::new("gzip").args(["--best", "--no-name"]).args(names))?;
    let file = path(arch, out);
    let mut build = Command::new("dpkg-deb");
    // Every supported Debian release can read xz.
    build.args(["--root-owner-group", "-Zxz", "--build"]).arg(stage).arg(&file);
    run_checked(build.env("SOURCE_DATE_EPOCH", "0"))?;
    Ok(file)
}
