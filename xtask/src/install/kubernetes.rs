//! A real API server of Kubernetes, and a real candidate of client-go, beside the other servers.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Command, Stdio};

use super::{OTHERS, find, workspace};
use crate::failure::{Failure, Outcome};

pub(super) const VERSION: &str = "1.34.3";
const PROGRAMS: [&str; 2] = ["kube-apiserver", "kubectl"];

/// Debian has no API server, and to build one takes eleven minutes: it comes from conda-forge.
pub(super) fn api_server() -> Outcome {
    let dir = workspace().join(OTHERS.dir).join(format!("kubernetes-{VERSION}"));
    let is_there = || PROGRAMS.iter().all(|program| dir.join("bin").join(program).is_file());
    if is_there() {
        return Ok(());
    }
    // What an attempt has left that went wrong.
    let _ = fs::remove_dir_all(&dir);
    let why = if let Some(micromamba) = find("micromamba") {
        println!("    installing {}: the tests hold elections on it", dir.display());
        let mut create = Command::new(micromamba);
        create.args(["create", "--yes", "--quiet", "--override-channels", "-c", "conda-forge"]);
        create.args(["server", "client"].map(|part| format!("kubernetes-{part}={VERSION}")));
        let _ = create.arg("--prefix").arg(&dir).stdin(Stdio::null()).status();
        "micromamba failed; see above"
    } else {
        let _ = fs::create_dir_all(dir.join("bin"));
        for (program, found) in PROGRAMS.iter().filter_map(|it| Some((it, find(it)?))) {
            let _ = symlink(found, dir.join("bin").join(program));
        }
        "micromamba is not on the PATH, and neither are kube-apiserver and kubectl"
    };
    if is_there() {
        return Ok(());
    }
    Err(Failure::new(
        "the API server of Kubernetes cannot be installed (the tests hold elections on it)",
        why,
        "install micromamba, or put kube-apiserver and kubectl 1.34 on the PATH; then try again",
    ))
}

pub(super) fn client_go() -> Outcome {
    let source = workspace().join("crates/tenure-testkit/client-go");
    let program = workspace().join(OTHERS.dir).join("client-go");
    let changed = |path: &Path| fs::metadata(path).and_then(|it| it.modified()).ok();
    if ["main.go", "go.mod"].iter().all(|file| changed(&program) > changed(&source.join(file))) {
        return Ok(());
    }
    println!("    building {}: it shares a Lease with the tests", program.display());
    let mut go = Command::new("go");
    // Unoptimised, it is built in half the time.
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
        "the candidate of client-go cannot be built",
        "go failed; see above",
        "it needs Go 1.24 or later, or 1.21, which fetches that: put one on the PATH, then try again",
    ))
}
