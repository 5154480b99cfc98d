//! The processes of the nodes.

use std::{
    fs::{self, File},
    io,
    os::fd::OwnedFd,
    path::Path,
    process::{ExitStatus, Stdio},
};

use rustix::process::{PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
use tenure_command::{cluster::LocalNode, error::Failure, node::Timing, process::pid_of};
use tenure_core::NodeName;
use tokio::{
    io::{AsyncBufReadExt, BufReader},
    process::Command,
    sync::mpsc::UnboundedSender,
};

use super::{home::Home, input::Input};

/// Environment of this process that must not become settings of every node.
const NOT_FOR_NODES: [&str; 20] = [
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

/// Nodes that a joining one is told of.
const CONTACTS: usize = 16;

/// A process that runs, or has ended and was not looked at yet.
#[derive(Debug)]
pub(super) struct Child {
    /// The number of the process.
    pub(super) pid: u32,
    /// The process itself: its number may be given to another one later, this is not.
    handle: OwnedFd,
}

impl Child {
    /// Starts a node. Must be called on the main thread: the kernel kills the node when the
    /// thread that started it ends.
    pub(super) fn start(
        home: &Home,
        node: &LocalNode,
        settings: &Settings,
        inputs: &UnboundedSender<Input>,
    ) -> io::Result<Self> {
        let log = home.log_file(&node.node);
        let log = File::options().create(true).append(true).open(log)?;
        // The program of this very process, also when its file was replaced meanwhile.
        let mut command = Command::new("/proc/self/exe");
        command
            .arg0("tenure")
            .args(arguments(home, node, settings))
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(log)
            // Ctrl-C in this terminal is the supervisor's to handle.
            .process_group(0);
        for variable in NOT_FOR_NODES {
            command.env_remove(variable);
        }
        let mut child = command.spawn()?;
        let stdout = child.stdout.take();
        let number = child.id().unwrap_or(0);
        let opened = pid_of(number);
        let opened = opened.ok_or(io::ErrorKind::NotFound)?;
        // The child was not waited for yet, so its number is still its own.
        let handle = pidfd_open(opened, PidfdFlags::empty())?;
        let (name, inputs) = (node.node.clone(), inputs.clone());
        tokio::spawn(async move {
            if let Some(stdout) = stdout {
                let mut lines = BufReader::new(stdout).lines();
                while let Ok(Some(line)) = lines.next_line().await {
                    let _ = inputs.send(Input::Line(line));
                }
            }
            // The node's last words come before its end.
            let status = child.wait().await.map_or_else(|error| error.to_string(), describe);
            let _ = inputs.send(Input::Exited { name, pid: number, status });
        });
        Ok(Self { pid: number, handle })
    }

    /// Sends a signal to this process and no other.
    pub(super) fn signal(&self, signal: Signal) -> io::Result<()> {
        Ok(pidfd_send_signal(&self.handle, signal)?)
    }
}

/// What all nodes have in common.
#[derive(Debug, Clone)]
pub(super) struct Settings {
    /// Length of leases.
    pub(super) ttl: tenure_core::timing::Ttl,
    /// How fast a silent quorum leader is noticed.
    pub(super) timing: Timing,
    /// How many nodes vote at most.
    pub(super) voters: u8,
    /// Whether each renewal is told.
    pub(super) lease_events: bool,
    /// Where the first node serves clients of etcd.
    pub(super) etcd: Option<u16>,
}

/// Nodes are dealt out to the zones in the order of their numbers.
fn zone(node: &NodeName, zones: u8) -> Option<String> {
    let number: u32 = node.as_str().strip_prefix('n')?.parse().ok()?;
    let zone = number.checked_sub(1)?.checked_rem(zones.into())?;
    Some(format!("z{}", zone + 1))
}

fn arguments(home: &Home, node: &LocalNode, settings: &Settings) -> Vec<String> {
    let file = &home.file;
    let micros = |length: std::time::Duration| format!("{}us", length.as_micros());
    let mut arguments = vec![
        String::from("node"),
        String::from("--json"),
        format!("--id={}", node.node),
        format!("--data-dir={}", home.data_dir(&node.node).display()),
        format!("--listen={}", node.addr),
        format!("--campaign={}", file.election),
        format!("--ttl={}ms", file.ttl_ms),
        format!("--election-timeout={}", micros(settings.timing.election_timeout)),
        format!("--heartbeat={}", micros(settings.timing.heartbeat)),
        format!("--voters={}", settings.voters),
        format!("--die-with-parent={}", std::process::id()),
    ];
    let founders = &file.founders;
    if founders.iter().any(|founder| founder.node == node.node) {
        let peers: Vec<_> =
            founders.iter().map(|peer| format!("{}={}", peer.node, peer.addr)).collect();
        arguments.push(format!("--peers={}", peers.join(",")));
        arguments.push(format!("--cluster={}", file.cluster));
    } else {
        // The founders may be gone, but then not the nodes that came next.
        let others = file.nodes.iter().filter(|other| other.node != node.node);
        let contacts: Vec<_> = others.map(|other| other.addr.as_str()).take(CONTACTS).collect();
        arguments.push(format!("--join={}", contacts.join(",")));
    }
    arguments.extend(zone(&node.node, file.zones).map(|zone| format!("--zone={zone}")));
    let number = node.node.as_str().trim_start_matches('n').parse::<u16>();
    if let (Some(first), Ok(number)) = (settings.etcd, number) {
        arguments
            .push(format!("--etcd=127.0.0.1:{}", first.saturating_add(number.saturating_sub(1))));
    }
    if settings.lease_events {
        arguments.push(String::from("--lease-events"));
    }
    arguments
}

fn describe(status: ExitStatus) -> String {
    use std::os::unix::process::ExitStatusExt;
    match (status.code(), status.signal()) {
        (Some(code), _) => format!("exit code {code}"),
        (None, Some(9)) => String::from("killed"),
        (None, Some(15)) => String::from("terminated"),
        (None, Some(signal)) => format!("signal {signal}"),
        (None, None) => String::from("unknown end"),
    }
}

/// What a node said last before it ended, if it said why.
pub(super) fn last_words(home: &Home, name: &NodeName) -> Option<Failure> {
    let text = tail(&home.log_file(name))?;
    text.lines().rev().take(5).find_map(Failure::from_json)
}

fn tail(path: &Path) -> Option<String> {
    let bytes = fs::read(path).ok()?;
    let from = bytes.len().saturating_sub(16 << 10);
    Some(String::from_utf8_lossy(&bytes[from..]).into_owned())
}

#[cfg(test)]
mod tests {
    use clap::Args;
    use tenure_command::global::Global;

    use super::*;
    use crate::command::node::NodeArgs;

    #[test]
    fn no_setting_of_this_process_becomes_one_of_every_node() {
        let node = NodeArgs::augment_args(Global::augment_args(clap::Command::new("node")));
        let variables = node.get_arguments().filter_map(clap::Arg::get_env);
        let taken: Vec<_> =
            variables.filter(|name| NOT_FOR_NODES.iter().all(|known| name != known)).collect();
        assert!(taken.is_empty(), "{taken:?}");
    }
}
