//! Smoke tests of the release artifacts, as far as this machine allows.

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

use super::support::{
    SETTINGS, output, run_checked, run_script, scratch_dir, version, with_path, write,
};

/// The maximum exposure score of `systemd-analyze security`, times ten.
const EXPOSURE: &str = "--threshold=25";

/// Runs the program in an empty root directory.
pub(super) fn empty_root(program: &Path) -> Outcome {
    println!("    the program in an empty root");
    let root = scratch_dir("empty-root")?;
    with_path(&root, fs::copy(program, root.join("tenure")))?;
    write(&root.join("etc/hosts"), "127.0.0.1 node\n")?;
    // The program must not use the host's modules: see `nss.c`.
    write(&root.join("etc/nsswitch.conf"), "hosts: systemd\n")?;
    let in_root = |args: &[&str]| {
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--fork", "--pid", "--net", "--root"]).arg(&root);
        command.arg("/tenure").args(args);
        command
    };
    let stdout = output(&mut in_root(&["version"]))?;
    // Nothing listens there, but the name must resolve: nodes in Kubernetes find each other by
    // name, and static linking can break name resolution.
    let result =
        in_root(&["leader", "x", "--timeout", "1s", "--url", "tenure://node:7400"]).output();
    let stderr = String::from_utf8_lossy(&with_path(&root, result)?.stderr).into_owned();
    if !stderr.contains("cannot connect") {
        return Err(Failure::new(
            "the binary cannot resolve host names",
            stderr,
            "check how it is linked",
        ));
    }
    with_path(&root, fs::remove_dir_all(&root))?;
    let stdout = String::from_utf8_lossy(&stdout).into_owned();
    if stdout.contains(version()) {
        Ok(())
    } else {
        Err(Failure::new("the binary has the wrong version", stdout, "build it again"))
    }
}

/// Unpacks the archive as its users do. On most systems `/lib` and others are links, and tar would replace
/// such a link with a directory of the same name, which breaks the system.
pub(super) fn unpacked(archive: &Path) -> Outcome {
    println!("    the archive, unpacked over a system");
    let root = scratch_dir("system")?;
    let local_settings = "TENURE_ID=mine\n";
    let links = ["bin", "lib", "lib64", "sbin"].map(|name| root.join(name));
    for link in &links {
        let folder = Path::new("usr").join(link.file_name().unwrap_or_default());
        with_path(link, fs::create_dir_all(root.join(&folder)))?;
        with_path(link, symlink(folder, link))?;
    }
    write(&root.join(SETTINGS), local_settings)?;
    run_checked(
        Command::new("tar").arg("--extract").arg("--file").arg(archive).arg("-C").arg(&root),
    )?;
    let is_readable = |folder: &str| {
        let metadata = fs::metadata(root.join(folder));
        metadata.is_ok_and(|metadata| metadata.permissions().mode() & 0o777 == 0o755)
    };
    let is_intact = links.iter().all(|link| link.is_symlink())
        && ["etc", "usr"].into_iter().all(is_readable)
        && fs::read_to_string(root.join(SETTINGS)).is_ok_and(|text| text == local_settings)
        && root.join("usr/bin/tenure").exists();
    with_path(&root, fs::remove_dir_all(&root))?;
    if is_intact {
        Ok(())
    } else {
        Err(Failure::new(
            "the archive breaks the system that it is unpacked over",
            "it replaced a symlink, a directory's permissions or the local settings",
            "inspect its contents: tar --list",
        ))
    }
}

/// Runs the image's contents as a container engine would.
pub(super) fn container(root: &Path) -> Outcome {
    if !rustix::process::geteuid().is_root() {
        println!("    skipped, because it needs root: the image as process 1 of a container");
        return Ok(());
    }
    println!("    the image as process 1 of a container, read-only, under any user");
    run_script("packaging/container/try.sh", &[root])
}

/// Checks the sandboxing of the systemd units.
pub(super) fn units() -> Outcome {
    if install::find("systemd-analyze").is_none() {
        println!(
            "    skipped, because systemd-analyze is missing: the security check of the units"
        );
        return Ok(());
    }
    println!("    the security check of the systemd units");
    for unit in ["tenure-node.service", "tenure-run@.service", "tenure-address@.service"] {
        let file = install::workspace().join("packaging/systemd").join(unit);
        let mut security = Command::new("systemd-analyze");
        run_checked(
            security.args(["security", "--offline=yes", "--no-pager", EXPOSURE]).arg(file),
        )?;
    }
    Ok(())
}

/// Validates the Kubernetes manifests against the schemas of the oldest supported release and of
/// the latest.
pub(super) fn kubernetes() -> Outcome {
    const VALIDATE: &str = "\
import sys, kubernetes_validate as validator, yaml
for name in sys.argv[1:]:
    for part in yaml.safe_load_all(open(name)):
        for version in ['1.29.0', validator.latest_version()]:
            validator.validate(part, version, strict=True)";
    let modules = install::kubernetes()?;
    println!("    validating the Kubernetes manifests");
    let files = [
        "quorum",
        "worker",
        "recover",
        "lease",
        "sidecar",
        "init-container",
        "cronjob",
        "cron",
        "postgres",
    ];
    let files =
        files.map(|file| install::workspace().join(format!("packaging/kubernetes/{file}.yaml")));
    run_checked(
        Command::new("python3").env("PYTHONPATH", modules).args(["-c", VALIDATE]).args(files),
    )
}

/// Installs the package on a bare Debian, uses it, and removes it.
pub(super) fn debian(package: &Path) -> Outcome {
    let mounts = fs::read_to_string("/proc/mounts").unwrap_or_default();
    let root = rustix::process::geteuid().is_root();
    if !root || !mounts.lines().any(|line| line.split(' ').nth(2) == Some("cgroup2")) {
        println!(
            "    skipped, because it needs root and control groups: the package on a bare Debian"
        );
        return Ok(());
    }
    install::debootstrap()?;
    println!("    the package on a bare Debian, whose systemd runs its services");
    run_script("packaging/debian/try.sh", &[package, &install::target().join("debian")])
}

/// Runs a cluster and failovers with the arm64 package, on an emulated kernel. User-mode emulation
/// would not do: it refuses the subreaper of `tenure run`.
pub(super) fn emulated_arm64(package: &Path) -> Outcome {
    install::debian_program("qemu-system-aarch64", "qemu-system-arm", "an arm64 machine")?;
    install::debian_program("cpio", "cpio", "the initramfs of that machine")?;
    run_script("packaging/arm64/try.sh", &[package, &install::target().join("arm64")])
}

/// Lints the GitHub Actions workflows.
pub(super) fn workflow() -> Outcome {
    let prefix = install::conda_package("actionlint=1.7.12", "the linter of the CI workflow")?;
    let mut actionlint = Command::new(prefix.join("bin/actionlint"));
    run_checked(actionlint.current_dir(install::workspace()))
}
