//! Node processes.

use std::{
    fs::{self, File},
    io,
    os::fd::OwnedFd,
    path::Path,
    process::{ExitStatus, Stdio},
};

use rustix::process::{PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
use tenure_command::{cluster::LocalNode, error::Failure, node::RaftTiming, process::to_pid};
use tenure_core::NodeName;
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::Command,
    sync::mpsc::UnboundedSender,
};

use super::{PRIORITY_VAR, cluster_dir::ClusterDir, input::Input};

/// Environment variables that the nodes must not inherit.
const EXCLUDED_ENV_VARS: [&str; 20] = [
    "TENURE_ADVERTISE",
    "TENURE_CERTS",
    "TENURE_CLUSTER",
    "TENURE_DATA_DIR",
    "TENURE_DIR",
    "TENURE_ETCD",
    "TENURE_ETCD_ADVERTISE",
    "TENURE_ETCD_CERTS",
    "TENURE_ETCD_USERS",
    "TENURE_ID",
    "TENURE_JOIN",
    "TENURE_LISTEN",
    "TENURE_LOG_FORMAT",
    "TENURE_PEERS",
    "TENURE_TIMEOUT",
    "TENURE_TTL",
    "TENURE_URL",
    "TENURE_VALUE",
    "TENURE_ZONE",
    "NOTIFY_SOCKET",
];

/// Maximum number of addresses passed in `--join`.
const MAX_CONTACTS: usize = 16;

/// A node process that is running, or whose exit has not been handled yet.
#[derive(Debug)]
pub(super) struct NodeProcess {
    pub(super) pid: u32,
    /// Used for signals: unlike the pid, a pidfd cannot be reused for another process.
    pidfd: OwnedFd,
}

impl NodeProcess {
    /// Starts a node. Must be called on the main thread: the kernel kills the node when the
    /// thread that started it ends.
    pub(super) fn start(
        cluster_dir: &ClusterDir,
        node: &LocalNode,
        settings: &NodeSettings,
        inputs: &UnboundedSender<Input>,
    ) -> io::Result<Self> {
        let log = cluster_dir.log_file(&node.node);
        let log = File::options().create(true).append(true).open(log)?;
        let (ttl_ms, priority) = cluster_dir.ttl_ms_and_priority(&node.node);
        // Runs the same binary as this process, even if the file has been replaced.
        let mut command = Command::new("/proc/self/exe");
        command
            .arg0("tenure")
            .args(node_args(cluster_dir, node, settings))
            .arg(format!("--ttl={ttl_ms}ms"))
            .env(PRIORITY_VAR, priority.to_string())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(log)
            // Only the supervisor handles Ctrl-C.
            .process_group(0);
        for variable in EXCLUDED_ENV_VARS {
            command.env_remove(variable);
        }
        let mut child = command.spawn()?;
        let stdout = child.stdout.take();
        let pid = child.id().unwrap_or(0);
        let child_pid = to_pid(pid);
        let child_pid = child_pid.ok_or(io::ErrorKind::NotFound)?;
        // The child has not been reaped, so its pid cannot have been reused.
        let pidfd = pidfd_open(child_pid, PidfdFlags::empty())?;
        let name = node.node.clone();
        let inputs = inputs.clone();
        tokio::spawn(async move {
            if let Some(stdout) = stdout {
                let mut lines = BufReader::new(stdout).lines();
                while let Ok(Some(line)) = lines.next_line().await {
                    let _ = inputs.send(Input::NodeOutput(line));
                }
            }
            // Forward all of the node's output before reporting its exit.
            let status = child.wait().await.map_or_else(|error| error.to_string(), describe_exit);
            let _ = inputs.send(Input::Exited { name, pid, status });
        });
        Ok(Self { pid, pidfd })
    }

    /// Sends a signal through the pidfd, so that it cannot hit another process.
    pub(super) fn signal(&self, signal: Signal) -> io::Result<()> {
        Ok(pidfd_send_signal(&self.pidfd, signal)?)
    }
}

/// Settings shared by all nodes.
#[derive(Debug, Clone)]
pub(super) struct NodeSettings {
    /// The longest lease of any node.
    pub(super) ttl: tenure_core::timing::Ttl,
    /// Raft election timeout and heartbeat interval.
    pub(super) timing: RaftTiming,
    /// Maximum number of voters.
    pub(super) voters: u8,
    /// Whether nodes print an event for each renewal.
    pub(super) lease_events: bool,
    /// The etcd port of the first node.
    pub(super) etcd: Option<u16>,
}

/// Assigns nodes to zones round-robin by node number.
fn zone(node: &NodeName, zones: u8) -> Option<String> {
    let number: u32 = node.as_str().strip_prefix('n')?.parse().ok()?;
    let zone = number.checked_sub(1)?.checked_rem(zones.into())?;
    Some(format!("z{}", zone + 1))
}

fn node_args(cluster_dir: &ClusterDir, node: &LocalNode, settings: &NodeSettings) -> Vec<String> {
    let file = &cluster_dir.file;
    let micros = |duration: std::time::Duration| format!("{}us", duration.as_micros());
    let mut args = vec![
        String::from("node"),
        String::from("--json"),
        format!("--id={}", node.node),
        format!("--data-dir={}", cluster_dir.data_dir(&node.node).display()),
        format!("--listen={}", node.addr),
        format!("--campaign={}", file.election),
        format!("--election-timeout={}", micros(settings.timing.election_timeout)),
        format!("--heartbeat={}", micros(settings.timing.heartbeat)),
        format!("--voters={}", settings.voters),
        format!("--die-with-parent={}", std::process::id()),
    ];
    let founders = &file.founders;
    if founders.iter().any(|founder| founder.node == node.node) {
        let peers: Vec<_> =
            founders.iter().map(|peer| format!("{}={}", peer.node, peer.addr)).collect();
        args.push(format!("--peers={}", peers.join(",")));
        args.push(format!("--cluster={}", file.cluster));
    } else {
        // List more than the founders, which may have been removed.
        let other_nodes = file.nodes.iter().filter(|other| other.node != node.node);
        let contacts: Vec<_> =
            other_nodes.map(|other| other.addr.as_str()).take(MAX_CONTACTS).collect();
        args.push(format!("--join={}", contacts.join(",")));
    }
    args.extend(zone(&node.node, file.zones).map(|zone| format!("--zone={zone}")));
    let number = node.node.as_str().trim_start_matches('n').parse::<u16>();
    if let (Some(base_port), Ok(number)) = (settings.etcd, number) {
        args.push(format!(
            "--etcd=127.0.0.1:{}",
            base_port.saturating_add(number.saturating_sub(1))
        ));
    }
    if settings.lease_events {
        args.push(String::from("--lease-events"));
    }
    args
}

fn describe_exit(status: ExitStatus) -> String {
    use std::os::unix::process::ExitStatusExt;
    match (status.code(), status.signal()) {
        (Some(code), _) => format!("exit code {code}"),
        (None, Some(9)) => String::from("killed"),
        (None, Some(15)) => String::from("terminated"),
        (None, Some(signal)) => format!("signal {signal}"),
        (None, None) => String::from("unknown status"),
    }
}

/// Returns the error that a node logged just before it exited, if any.
pub(super) fn last_failure(cluster_dir: &ClusterDir, name: &NodeName) -> Option<Failure> {
    let text = read_tail(&cluster_dir.log_file(name))?;
    text.lines().rev().take(5).find_map(Failure::from_json)
}

fn read_tail(path: &Path) -> Option<String> {
    let bytes = fs::read(path).ok()?;
    let start = bytes.len().saturating_sub(16 << 10);
    Some(String::from_utf8_lossy(&bytes[start..]).into_owned())
}

#[cfg(test)]
mod tests {
    use clap::Args;
    use tenure_command::global::GlobalArgs;

    use super::*;
    use crate::command::node::NodeArgs;

    #[test]
    fn nodes_inherit_no_settings_from_the_environment() {
        let node = NodeArgs::augment_args(GlobalArgs::augment_args(clap::Command::new("node")));
        let variables = node.get_arguments().filter_map(clap::Arg::get_env);
        let inherited: Vec<_> = variables
            .filter(|name| EXCLUDED_ENV_VARS.iter().all(|excluded| name != excluded))
            .collect();
        assert!(inherited.is_empty(), "{inherited:?}");
    }
}
