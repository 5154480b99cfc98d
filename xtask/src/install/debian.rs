//! The Debian packages that the tests need, and their installation with apt.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};

use super::host::{find, succeeds};
use crate::failure::{Failure, Outcome};
use crate::tier::Tier::{Clients, Compat, E2e, Lint, Stores, System, Unit};
use crate::tier::{Selection, Tier};

/// The tiers whose Rust tests start third-party servers.
pub(super) const SERVER_TIERS: &[Tier] = &[E2e, Stores, System, Compat];

/// Whether this run has already refreshed the package lists.
static LISTS_ARE_FRESH: AtomicBool = AtomicBool::new(false);

/// Every tier that needs more than Rust.
const ALL: &[Tier] = &[E2e, Stores, System, Compat, Clients];

/// The program to look for, its package, its purpose, and the tiers that may need it.
const PACKAGES: &[(&str, &str, &str, &[Tier])] = &[
    ("redis-server", "redis-server", "the Redis store", ALL),
    ("redis-sentinel", "redis-sentinel", "Redis failover", SERVER_TIERS),
    ("openssl", "openssl", "test certificates", ALL),
    ("etcd", "etcd-server", "the etcd store", SERVER_TIERS),
    ("etcdctl", "etcd-client", "etcd's own client", SERVER_TIERS),
    ("java", "default-jre-headless", "ZooKeeper's runtime", ALL),
    // `find` also accepts the absolute path of any file.
    ("/usr/share/java/zookeeper.jar", "zookeeper", "the ZooKeeper store", SERVER_TIERS),
    // The path of PostgreSQL's binaries depends on the version.
    ("/usr/share/doc/postgresql/copyright", "postgresql", "the PostgreSQL store", ALL),
    ("pgbouncer", "pgbouncer", "PostgreSQL behind a pooler", &[Stores]),
    ("faketime", "faketime", "clock changes", SERVER_TIERS),
    ("strace", "strace", "slow disks", &[E2e]),
    ("keepalived", "keepalived", "comparison with `tenure address`", &[System]),
    ("nft", "nftables", "network partitions", SERVER_TIERS),
    ("ip", "iproute2", "network namespaces", SERVER_TIERS),
    ("haproxy", "haproxy", "routing to the leader", ALL),
    ("redis-cli", "redis-tools", "the Redis fence", ALL),
    ("curl", "curl", "the HTTP API", ALL),
    ("pgrep", "procps", "finding child processes", ALL),
    ("chromium", "chromium", "the dashboard", &[E2e]),
    ("promtool", "prometheus", "metrics and alert rules", &[E2e, System]),
    ("node", "nodejs", "JavaScript clients", &[E2e, System, Clients]),
    ("npm", "npm", "JavaScript clients", &[E2e, System, Clients]),
    ("mypy", "mypy", "type checks of the Python client", &[E2e, Clients]),
    ("go", "golang-go", "Go clients", &[E2e, Stores, Clients]),
    (
        "/usr/share/gocode/src/go.etcd.io/etcd/clientv3/concurrency/election.go",
        "golang-etcd-server-dev",
        "etcd's Go client",
        &[E2e],
    ),
    ("javac", "default-jdk-headless", "Java programs", &[Stores, System, Clients]),
    ("mvn", "maven", "Flyway and the Java package", &[Stores, Clients]),
    ("cron", "cron", "the cron recipe", &[System]),
    ("scp", "openssh-client", "the three-machine guide", &[System]),
    ("dropbear", "dropbear-bin", "the three-machine guide", &[System]),
    ("/usr/lib/sftp-server", "openssh-sftp-server", "the three-machine guide", &[System]),
    ("tinyproxy", "tinyproxy-bin", "Kubernetes behind a proxy", &[Stores]),
    ("podman", "podman", "the container recipes", &[System]),
    ("crun", "crun", "Podman's runtime", &[System]),
    ("/usr/share/doc/busybox-static/copyright", "busybox-static", "the test image", &[System]),
    ("tini", "tini", "comparison with `tenure run`", &[System]),
    ("/usr/sbin/nginx", "nginx-light", "a program to stop", &[System]),
    ("sidekiq", "ruby-sidekiq", "the Sidekiq recipe", &[System]),
];

/// The packages that the selected tiers lack, including those that are installed on demand.
pub(super) fn missing_names(selection: &Selection) -> BTreeSet<&'static str> {
    let tools: [(&str, &str, &[Tier]); 2] =
        [("git", "git", &[Lint, Clients]), ("openssl", "openssl", &[Unit])];
    let programs = PACKAGES
        .iter()
        .map(|&(program, name, _, tiers)| (program, name, tiers))
        .chain(tools)
        .filter(|(program, _, tiers)| selection.includes_any(tiers) && find(program).is_none());
    let modules: [(&str, &str, &[Tier]); 2] = [
        ("import pip", "python3-pip", &[E2e, Stores, System]),
        ("import ensurepip", "python3-venv", &[Clients]),
    ];
    let modules = modules.into_iter().filter(|(import, _, tiers)| {
        selection.includes_any(tiers)
            && !succeeds(Command::new("/usr/bin/python3").args(["-c", import]))
    });
    programs.chain(modules).map(|(_, name, _)| name).collect()
}

/// Installs the missing packages of the selected tiers, in one call of apt.
pub(super) fn install_for(selection: &mut Selection) {
    let mut missing = Vec::new();
    let mut needed_by = Vec::new();
    for &(program, name, purpose, tiers) in PACKAGES {
        if selection.includes_any(tiers) && find(program).is_none() {
            missing.push((name, purpose));
            needed_by.extend_from_slice(tiers);
        }
    }
    selection.require(&needed_by, || {
        let _guard = NoServices::new();
        packages(&missing)
    });
}

/// A guard that keeps newly installed packages from starting their services.
struct NoServices {
    created: bool,
}

const POLICY: &str = "/usr/sbin/policy-rc.d";

impl NoServices {
    fn new() -> Self {
        use std::os::unix::fs::PermissionsExt;
        // Leave an existing policy alone.
        let created = !Path::new(POLICY).exists()
            && fs::write(POLICY, "#!/bin/sh\nexit 101\n").is_ok()
            && fs::set_permissions(POLICY, fs::Permissions::from_mode(0o755)).is_ok();
        Self { created }
    }
}

impl Drop for NoServices {
    fn drop(&mut self) {
        if self.created {
            let _ = fs::remove_file(POLICY);
        }
    }
}

/// Installs one Debian package. Needs root.
pub(super) fn package(name: &str, purpose: &str) -> Outcome {
    packages(&[(name, purpose)])
}

/// Ensures that `git` is installed.
pub fn git() -> Outcome {
    if find("git").is_some() {
        return Ok(());
    }
    package("git", "tidy and the client checks")
}

/// Ensures that `python3 -m venv` works.
pub(super) fn python_venv() -> Outcome {
    if succeeds(Command::new("python3").args(["-c", "import ensurepip"]).stdin(Stdio::null())) {
        return Ok(());
    }
    package("python3-venv", "the checks of the client packages")
}

/// Installs several packages, each given as name and purpose.
fn packages(wanted: &[(&str, &str)]) -> Outcome {
    let names: Vec<&str> = wanted.iter().map(|(name, _)| *name).collect();
    let hint = format!("run `apt-get install {}` as root, then try again", names.join(" "));
    let each: Vec<_> = wanted.iter().map(|(name, why)| format!("{name} ({why})")).collect();
    let missing = format!("missing Debian packages: {}", each.join(", "));
    if find("apt-get").is_none() {
        return Err(Failure::new(missing, "there is no apt-get on this machine", hint));
    }
    if !rustix::process::geteuid().is_root() {
        return Err(Failure::new(missing, "only root can install them", hint));
    }
    refresh_lists();
    println!("    installing Debian packages: {}", each.join(", "));
    let mut install = apt(["install", "-y", "--no-install-recommends", "-qq"]);
    match install.args(names).status() {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(Failure::new(missing, format!("apt-get failed with {status}"), hint)),
        Err(error) => Err(Failure::new(missing, error, hint)),
    }
}

fn refresh_lists() {
    if LISTS_ARE_FRESH.swap(true, Ordering::Relaxed) || !rustix::process::geteuid().is_root() {
        return;
    }
    eprintln!("    refreshing Debian's package lists (apt-get update, once)");
    let refreshed = apt(["update", "-qq"]).status().is_ok_and(|status| status.success());
    if !refreshed {
        eprintln!("    apt-get update failed; continuing with the existing lists");
    }
}

fn apt<const N: usize>(args: [&str; N]) -> Command {
    let mut command = Command::new("apt-get");
    // Wait if another apt process holds the lock.
    command.args(["-o", "DPkg::Lock::Timeout=300"]).args(args);
    command.env("DEBIAN_FRONTEND", "noninteractive").stdin(Stdio::null());
    command
}
