//! The flags of the embedded node, and the precedence between `--peers` and `--url`.

use std::path::PathBuf;

use clap::{ArgMatches, Args, error::ErrorKind, parser::ValueSource};
use tenure_command::{args, global::GlobalArgs, node::EtcdArgs, sanitize};
use tenure_core::{NodeName, Zone};

/// Flags that need `--peers`. Their environment variables may be meant for other processes.
const MEMBER_FLAGS: [(&str, &str); 7] = [
    ("node_id", "--node-id"),
    ("data_dir", "--data-dir"),
    ("zone", "--zone"),
    ("join", "--join"),
    ("etcd", "--etcd"),
    ("etcd_users", "--etcd-users"),
    ("etcd_certs", "--etcd-certs"),
];

/// Flags for a quorum formed by the candidates themselves.
#[derive(Debug, Clone, Args)]
#[command(next_help_heading = "Member of a quorum in this process")]
pub(crate) struct MemberArgs {
    /// These processes form the quorum: a=HOST:PORT,b=HOST:PORT,...
    #[arg(long, env = "TENURE_PEERS", value_name = "LIST", value_delimiter = ',',
          value_parser = args::named_address)]
    pub(crate) peers: Vec<(NodeName, String)>,
    /// Join the peers as a new voter, after losing the data or to replace another process
    #[arg(long, requires = "peers")]
    pub(crate) join: bool,
    /// This process's name in --peers [default: the peer with this host's name or address]
    #[arg(long, env = "TENURE_NODE_ID", value_name = "NAME")]
    pub(crate) node_id: Option<NodeName>,
    /// Directory for the node's log [default: ~/.local/state/tenure/nodes/NAME]
    #[arg(long, env = "TENURE_DATA_DIR", value_name = "DIR", value_parser = sanitize::data_dir())]
    pub(crate) data_dir: Option<PathBuf>,
    /// Address to listen on for the peers [default: this process's entry in --peers]
    #[arg(long, value_name = "HOST:PORT", value_parser = args::host_port, requires = "peers")]
    pub(crate) node_listen: Option<String>,
    /// The rack, room or data centre of this process
    #[arg(long, env = "TENURE_ZONE", value_name = "NAME")]
    pub(crate) zone: Option<Zone>,
    /// Let other machines and other local users use the node, and other machines --listen, without
    /// certificates, unencrypted and unauthenticated
    #[arg(long)]
    pub(crate) insecure_listen: bool,
    #[command(flatten)]
    pub(crate) etcd: EtcdArgs,
}

impl MemberArgs {
    /// Keeps only one of `--url` and `--peers`.
    pub(crate) fn resolve_store_flags(
        &mut self,
        global: &mut GlobalArgs,
        matches: &ArgMatches,
    ) -> Result<(), clap::Error> {
        // Ignore environment variables: they may be set for this host's nodes.
        let is_on_command_line =
            |name: &&(&str, _)| matches.value_source(name.0) == Some(ValueSource::CommandLine);
        if self.peers.is_empty()
            && let Some((_, flag)) = MEMBER_FLAGS.iter().find(is_on_command_line)
        {
            return Err(needs_peers(
                flag,
                "this option configures the node that --peers starts in this process",
            ));
        }
        let peers = matches.value_source("peers").filter(|_| !self.peers.is_empty());
        let url = global.url.as_ref().filter(|url| !url.is_empty());
        let url = url.and_then(|_| matches.value_source("url"));
        match precedence(url, peers) {
            StoreChoice::NoConflict => {}
            StoreChoice::Url => {
                if let Some((_, flag)) = MEMBER_FLAGS.iter().find(is_on_command_line) {
                    let reason =
                        "--url overrides TENURE_PEERS: this process is not a quorum member";
                    return Err(needs_peers(flag, reason));
                }
                self.peers.clear();
            }
            StoreChoice::Peers => global.url = None,
            StoreChoice::Conflict(message) => {
                let text =
                    format!("{message}\nboth specify where the election is held: remove one");
                return Err(clap::Error::raw(ErrorKind::ArgumentConflict, text));
            }
        }
        Ok(())
    }
}

fn needs_peers(flag: &str, reason: &str) -> clap::Error {
    clap::Error::raw(ErrorKind::MissingRequiredArgument, format!("{flag} needs --peers\n{reason}"))
}

/// Which of `--url` and `--peers` selects the store.
#[derive(Debug, PartialEq, Eq)]
enum StoreChoice {
    /// At most one of them is set.
    NoConflict,
    Url,
    Peers,
    Conflict(&'static str),
}

/// The command line overrides the environment.
fn precedence(url: Option<ValueSource>, peers: Option<ValueSource>) -> StoreChoice {
    use ValueSource::{CommandLine, EnvVariable};
    match (url, peers) {
        (Some(CommandLine), Some(CommandLine)) => {
            StoreChoice::Conflict("--url cannot be used with --peers")
        }
        (Some(EnvVariable), Some(EnvVariable)) => {
            StoreChoice::Conflict("TENURE_URL and TENURE_PEERS are both set in the environment")
        }
        (Some(CommandLine), Some(_)) => StoreChoice::Url,
        (Some(_), Some(CommandLine)) => StoreChoice::Peers,
        _ => StoreChoice::NoConflict,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_line_overrides_environment() {
        let command_line = Some(ValueSource::CommandLine);
        let environment = Some(ValueSource::EnvVariable);
        assert_eq!(precedence(command_line, environment), StoreChoice::Url);
        assert_eq!(precedence(environment, command_line), StoreChoice::Peers);
        assert_eq!(precedence(environment, None), StoreChoice::NoConflict);
        assert!(
            matches!(precedence(command_line, command_line), StoreChoice::Conflict(message) if message.contains("--url"))
        );
        assert!(
            matches!(precedence(environment, environment), StoreChoice::Conflict(message) if message.contains("TENURE_URL"))
        );
    }
}
