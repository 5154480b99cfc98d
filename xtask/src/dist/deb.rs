//! The Debian package, put together by Debian's own tool.

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
    process::Command,
};

use xtask::{failure::Outcome, install};

use super::{made, output, ran, tree::SETTINGS, version, write};

const SCRIPTS: [&str; 3] = ["postinst", "prerm", "postrm"];

pub(super) fn make(stage: &Path, out: &Path) -> Outcome<PathBuf> {
    println!("==> the Debian package");
    let control = stage.join("DEBIAN");
    let own = install::workspace().join("packaging/debian");
    let size = output(Command::new("du").args(["-sk"]).arg(stage))?;
    let size = String::from_utf8_lossy(&size).split_whitespace().next().unwrap_or("0").to_owned();
    let text = made(&own, fs::read_to_string(own.join("control")))?;
    let text = text.replace("@VERSION@", version()).replace("@ARCH@", "amd64");
    write(&control.join("control"), text.replace("@SIZE@", &size))?;
    write(&control.join("conffiles"), format!("/{SETTINGS}\n"))?;
    for script in SCRIPTS {
        let to = control.join(script);
        write(&to, made(&own, fs::read(own.join(script)))?)?;
        made(&to, fs::set_permissions(&to, fs::Permissions::from_mode(0o755)))?;
    }
    // Debian's pages are packed.
    let pages = stage.join("usr/share/man/man1");
    let names: Vec<_> = made(&pages, fs::read_dir(&pages))?.flatten().map(|it| it.path()).collect();
    ran(Command::new("gzip").args(["--best", "--no-name"]).args(names))?;
    let file = out.join(format!("tenure_{}_amd64.deb", version()));
    let mut build = Command::new("dpkg-deb");
    // Readable by every Debian that is still cared for.
    build.args(["--root-owner-group", "-Zxz", "--build"]).arg(stage).arg(&file);
    ran(build.env("SOURCE_DATE_EPOCH", "0"))?;
    Ok(file)
}
