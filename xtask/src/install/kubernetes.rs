//! Installs the Kubernetes API server, Helm and Compose, and builds a client-go candidate.

use std::fs;
use std::os::unix::fs::symlink;
use std::process::{Command, Stdio};

use super::conda;
use super::host::{SERVERS_DIR, find, modified, workspace};
use crate::failure::{Failure, Outcome};

pub(super) const VERSION: &str = "1.34.3";

/// Debian has no API server, and building one takes eleven minutes.
pub(super) fn api_server() -> Outcome {
    let packages = ["server", "client"].map(|part| format!("kubernetes-{part}={VERSION}"));
    let packages = packages.each_ref().map(String::as_str);
    install_or_link(&format!("kubernetes-{VERSION}"), &packages, &["kube-apiserver", "kubectl"])
}

/// The tests check the Helm chart and the Compose file with these.
pub(super) fn deployment_tools() -> Outcome {
    let packages = ["kubernetes-helm=4.2.0", "docker-compose=5.5.1"];
    install_or_link("deployment", &packages, &["helm", "docker-compose"])
}

/// Installs packages beside the other servers. If that fails, links to programs on the `PATH`.
fn install_or_link(name: &str, packages: &[&str], programs: &[&str]) -> Outcome {
    let prefix = workspace().join(SERVERS_DIR).join(name);
    let names = programs.join(" and ");
    conda::install(&prefix, packages, &format!("the tests run {names}")).or_else(|failure| {
        let bin_dir = prefix.join("bin");
        let _ = fs::create_dir_all(&bin_dir);
        for program in programs {
            let _ = find(program).map(|found| symlink(found, bin_dir.join(program)));
        }
        if programs.iter().all(|program| bin_dir.join(program).is_file()) {
            return Ok(());
        }
        Err(failure.with_next(format!("install micromamba, or put {names} on the PATH")))
    })
}

pub(super) fn client_go() -> Outcome {
    let source = workspace().join("tests/stores/client-go");
    let program = workspace().join(SERVERS_DIR).join("client-go");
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
    go.arg(&program).current_dir(&source);
    if go.stdin(Stdio::null()).status().is_ok_and(|status| status.success()) {
        return Ok(());
    }
    Err(Failure::new(
        "cannot build the client-go candidate",
        "go failed; see above",
        "put Go 1.27 or later on the PATH, then try again",
    ))
}
