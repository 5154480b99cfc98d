//! Installs the Kubernetes API server, Helm and Compose, and builds a client-go candidate.

use std::fs;
use std::os::unix::fs::symlink;
use std::process::{Command, Stdio};

use super::{OTHERS, find, modified, workspace};
use crate::failure::{Failure, Outcome};

pub(super) const VERSION: &str = "1.34.3";

/// Debian has no API server, and building one takes eleven minutes.
pub(super) fn api_server() -> Outcome {
    let packages = ["server", "client"].map(|part| format!("kubernetes-{part}={VERSION}"));
    from_conda_forge(&format!("kubernetes-{VERSION}"), &packages, &["kube-apiserver", "kubectl"])
}

/// The tests check the Helm chart and the Compose file with these.
pub(super) fn deployment_tools() -> Outcome {
    let packages = ["kubernetes-helm=4.2.0", "docker-compose=5.5.1"].map(String::from);
    from_conda_forge("deployment", &packages, &["helm", "docker-compose"])
}

/// Installs packages beside the other servers. Without micromamba, links to programs on the `PATH`.
fn from_conda_forge(name: &str, packages: &[String], programs: &[&str]) -> Outcome {
    let dir = workspace().join(OTHERS.dir).join(name);
    let is_installed = || programs.iter().all(|program| dir.join("bin").join(program).is_file());
    if is_installed() {
        return Ok(());
    }
    // A failed attempt may have left files.
    let _ = fs::remove_dir_all(&dir);
    let reason = if let Some(micromamba) = find("micromamba") {
        println!("    installing {} for the tests", dir.display());
        let mut create = Command::new(micromamba);
        create.args(["create", "--yes", "--quiet", "--override-channels", "-c", "conda-forge"]);
        let _ = create.args(packages).arg("--prefix").arg(&dir).stdin(Stdio::null()).status();
        "micromamba failed; see above"
    } else {
        let _ = fs::create_dir_all(dir.join("bin"));
        for program in programs {
            let _ = find(program).map(|found| symlink(found, dir.join("bin").join(program)));
        }
        "neither micromamba nor these programs are on the PATH"
    };
    if is_installed() {
        return Ok(());
    }
    let programs = programs.join(" and ");
    Err(Failure::new(
        format!("cannot install {programs}, which the tests need"),
        reason,
        format!("install micromamba, or put {programs} on the PATH; then try again"),
    ))
}

pub(super) fn client_go() -> Outcome {
    let source = workspace().join("tests/stores/client-go");
    let program = workspace().join(OTHERS.dir).join("client-go");
    if ["main.go", "go.mod"].iter().all(|file| modified(&program) > modified(&source.join(file))) {
        return Ok(());
    }
    println!("    building {}: it shares a Lease with the tests", program.display());
    let mut go = Command::new("go");
    // Disabling optimisation halves the build time.
    go.args([
        "build",
        "-buildvcs=false",
        "-gcflags=k8s.io/...=-N -l -dwarf=false",
        "-ldflags=-s",
        "-o",
    ]);
    go.arg(&program).current_dir(&source).env("CGO_ENABLED", "0");
    if go.stdin(Stdio::null()).status().is_ok_and(|status| status.success()) {
        return Ok(());
    }
    Err(Failure::new(
        "cannot build the client-go candidate",
        "go failed; see above",
        "put Go 1.21 or later on the PATH (it downloads 1.24 if necessary), then try again",
    ))
}
