//! Whether what was made works, as far as that can be tried here.

use std::{
    fs,
    os::unix::fs::{PermissionsExt, symlink},
    path::Path,
    process::Command,
};

use xtask::{
    failure::{Failure, Outcome},
    install,
};

use super::{made, output, ran, tree::SETTINGS, write};

/// What systemd calls "OK", times ten.
const EXPOSURE: &str = "--threshold=25";

/// Runs the program where there is nothing else, as any user and with nothing to write to.
pub(super) fn alone(program: &Path, out: &Path) -> Outcome {
    println!("==> the program in an empty root");
    let root = out.join("empty");
    made(&root, fs::create_dir_all(&root))?;
    made(&root, fs::copy(program, root.join("tenure")))?;
    write(&root.join("etc/hosts"), "127.0.0.1 node\n")?;
    let there = |words: &[&str]| {
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--fork", "--pid", "--net", "--root"]).arg(&root);
        command.arg("/tenure").args(words);
        command
    };
    let said = output(&mut there(&["version"]))?;
    // Nobody listens there, but the name must be known: nodes in Kubernetes find each other by
    // their names, and a program that is linked statically may know none.
    let asked = there(&["leader", "x", "--timeout", "1s", "--url", "tenure://node:7400"]).output();
    let answer = String::from_utf8_lossy(&made(&root, asked)?.stderr).into_owned();
    if !answer.contains("cannot connect") {
        return Err(Failure::new("it finds no host by its name", answer, "link it otherwise"));
    }
    made(&root, fs::remove_dir_all(&root))?;
    let said = String::from_utf8_lossy(&said).into_owned();
    if said.contains(super::version()) {
        Ok(())
    } else {
        Err(Failure::new("it is another version", said, "build it again"))
    }
}

/// Unpacks the archive as its users do. On most systems `/lib` and others are links, and tar puts a folder
/// of that name into the place of such a link: nothing would run there any more.
pub(super) fn unpacked(archive: &Path, out: &Path) -> Outcome {
    println!("==> the archive, unpacked over a system");
    let root = out.join("system");
    let own = "TENURE_ID=mine\n";
    let links = ["bin", "lib", "lib64", "sbin"].map(|name| root.join(name));
    for link in &links {
        let folder = Path::new("usr").join(link.file_name().unwrap_or_default());
        made(link, fs::create_dir_all(root.join(&folder)))?;
        made(link, symlink(folder, link))?;
    }
    write(&root.join(SETTINGS), own)?;
    ran(Command::new("tar").arg("--extract").arg("--file").arg(archive).arg("-C").arg(&root))?;
    let is_open = |folder: &str| {
        let about = fs::metadata(root.join(folder));
        about.is_ok_and(|about| about.permissions().mode() & 0o777 == 0o755)
    };
    let is_whole = links.iter().all(|link| link.is_symlink())
        && ["etc", "usr"].into_iter().all(is_open)
        && fs::read_to_string(root.join(SETTINGS)).is_ok_and(|text| text == own)
        && root.join("usr/bin/tenure").exists();
    made(&root, fs::remove_dir_all(&root))?;
    if is_whole {
        Ok(())
    } else {
        Err(Failure::new(
            "the archive breaks the system that it is unpacked over",
            "a link to a folder, the right to read one, or settings that somebody wrote are gone",
            "look at what is in it: tar --list",
        ))
    }
}

/// Runs what is in the image as an engine for containers does.
pub(super) fn contained(root: &Path) -> Outcome {
    if !rustix::process::geteuid().is_root() {
        println!("    not done, because it needs root: the image as process 1 of a container");
        return Ok(());
    }
    println!("==> the image as process 1 of a container, read-only, under any user");
    ran(Command::new(install::workspace().join("packaging/container/try.sh")).arg(root))
}

/// Lets systemd judge what its units may do.
pub(super) fn units() -> Outcome {
    if install::find("systemd-analyze").is_none() {
        println!("    not done, because systemd-analyze is missing: a look at the units");
        return Ok(());
    }
    println!("==> the units, as systemd judges them");
    for unit in ["tenure-node.service", "tenure-run@.service", "tenure-address@.service"] {
        let file = install::workspace().join("packaging/systemd").join(unit);
        let mut security = Command::new("systemd-analyze");
        ran(security.args(["security", "--offline=yes", "--no-pager", EXPOSURE]).arg(file))?;
    }
    Ok(())
}

/// Compares the files for Kubernetes with the schemas that it publishes, of the oldest release that
/// counts and of the newest.
pub(super) fn kubernetes() -> Outcome {
    const JUDGE: &str = "\
import sys, kubernetes_validate as judge, yaml
for name in sys.argv[1:]:
    for part in yaml.safe_load_all(open(name)):
        for version in ['1.29.0', judge.latest_version()]:
            judge.validate(part, version, strict=True)";
    let modules = install::kubernetes()?;
    println!("==> the files for Kubernetes, by its schemas");
    let files = ["quorum", "worker", "recover", "lease", "sidecar", "init-container", "cronjob"];
    let files =
        files.map(|file| install::workspace().join(format!("packaging/kubernetes/{file}.yaml")));
    ran(Command::new("python3").env("PYTHONPATH", modules).args(["-c", JUDGE]).args(files))
}

/// Installs the package on a bare Debian, uses it, and removes it.
pub(super) fn debian(package: &Path) -> Outcome {
    let groups = fs::read_to_string("/proc/mounts").unwrap_or_default();
    let root = rustix::process::geteuid().is_root();
    if !root || !groups.lines().any(|line| line.split(' ').nth(2) == Some("cgroup2")) {
        println!(
            "    not done, because it needs root and control groups: the package on a bare Debian"
        );
        return Ok(());
    }
    install::debootstrap()?;
    println!("==> the package on a bare Debian, whose systemd runs its services");
    let kept = install::target().join("debian");
    let mut command = Command::new(install::workspace().join("packaging/debian/try.sh"));
    command.arg(package).arg(kept).env_remove("TENURE_URL");
    let status = command.status();
    match status {
        Ok(status) if status.success() => Ok(()),
        _ => Err(Failure::new(
            "the package does not do what it should",
            "see above",
            format!("run it alone: packaging/debian/try.sh {} DIRECTORY", package.display()),
        )),
    }
}
