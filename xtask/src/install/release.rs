//! Installs the tools that only `cargo xtask dist` needs.

use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use super::host::{SERVERS_DIR, find, target, workspace};
use super::{conda, debian, kubernetes, pip::pip};
use crate::failure::{Failure, Outcome};

/// Ensures that a program is installed, from the named Debian package if necessary. `program` may
/// also be the absolute path of any file.
pub fn debian_program(program: &str, package: &str, purpose: &str) -> Outcome {
    match find(program) {
        Some(_) => Ok(()),
        None => debian::package(package, purpose),
    }
}

/// Installs one server of each external store.
pub fn store_servers() -> Outcome {
    for (program, package) in [
        ("redis-server", "redis-server"),
        ("etcd", "etcd-server"),
        ("etcdctl", "etcd-client"),
        ("java", "default-jre-headless"),
        ("/usr/share/java/zookeeper.jar", "zookeeper"),
        ("/usr/share/doc/postgresql/copyright", "postgresql"),
        ("openssl", "openssl"),
        ("curl", "curl"),
    ] {
        debian_program(program, package, "the stores' servers")?;
    }
    kubernetes::api_server()
}

/// Installs Helm and returns its path.
pub fn helm() -> Outcome<PathBuf> {
    kubernetes::deployment_tools()?;
    Ok(workspace().join(SERVERS_DIR).join("deployment/bin/helm"))
}

/// Ensures that the build tools of the client packages are installed.
pub fn client_toolchains() -> Outcome {
    debian::git()?;
    debian::python_venv()?;
    for (program, package) in
        [("npm", "npm"), ("javac", "default-jdk-headless"), ("mvn", "maven"), ("go", "golang-go")]
    {
        debian_program(program, package, "the client packages")?;
    }
    Ok(())
}

/// Installs Python packages, given as `NAME==VERSION`, and returns their directory.
pub fn python_packages(packages: &[&str], purpose: &str) -> Outcome<PathBuf> {
    install_once(packages, purpose, || {
        let mut pip = pip("python3", purpose)?;
        pip.arg("--no-deps").args(packages).arg("--target");
        Ok(pip)
    })
}

/// Installs a conda-forge package, given as `NAME=VERSION`, without its dependencies. Returns its
/// prefix.
pub fn conda_package(package: &str, purpose: &str) -> Outcome<PathBuf> {
    let prefix = target().join("release-tools").join(package.replace('=', "-"));
    conda::install(&prefix, &["--no-deps", package], purpose).map(|()| prefix)
}

/// Runs an installer, whose last argument is the destination, unless it has succeeded before. The
/// directory is named after the versions, so a new pin gets a new installation.
fn install_once(
    packages: &[&str],
    purpose: &str,
    installer: impl FnOnce() -> Outcome<Command>,
) -> Outcome<PathBuf> {
    let name = packages.join("-").replace("==", "-").replace('=', "-");
    let dir = target().join("release-tools").join(name);
    let marker = dir.join(".installed");
    if marker.is_file() {
        return Ok(dir);
    }
    let mut installer = installer()?;
    let packages = packages.join(" ");
    println!("    installing {packages} in {}: {purpose}", dir.display());
    // A failed attempt may have left files.
    let _ = fs::remove_dir_all(&dir);
    let status = installer.arg(&dir).stdin(Stdio::null()).status();
    if status.is_ok_and(|status| status.success()) && fs::write(&marker, "").is_ok() {
        return Ok(dir);
    }
    Err(Failure::new(
        format!("cannot install {packages} ({purpose})"),
        "the installer failed; see above",
        format!("run {installer:?}"),
    ))
}
