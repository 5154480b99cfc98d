//! Logs each operator action with its caller, on the node that the caller is connected to.

use rustix::net::sockopt::socket_peercred;
use tenure_core::ledger::{
    Command,
    records::{Condition, Operation},
};
use tenure_replica::{MemberRequest, WriteRequest};

use super::{conn::Conn, owner::SocketOwner};
use crate::wire::ClientRequest;

/// Logs the request if it is an operator action. The quorum may still refuse it.
pub(super) fn log(request: &ClientRequest, conn: &Conn) {
    if let Some((action, subject)) = describe(request)
        && !is_own_process(conn)
    {
        tracing::info!(target: "tenure::audit", action, subject, caller = caller(conn), "operator action");
    }
}

/// This process's HTTP port logs its own callers, and the writes of its etcd port are not actions.
fn is_own_process(conn: &Conn) -> bool {
    matches!(conn, Conn::Unix(unix) if unix.peer_pid().map(i64::from) == Some(std::process::id().into()))
}

fn caller(conn: &Conn) -> String {
    let user = match conn {
        Conn::Secure(_) => None,
        Conn::Unix(_) => socket_peercred(conn).ok().map(|credentials| credentials.uid.as_raw()),
        Conn::Tcp(socket) => (socket.peer_addr().ok().zip(socket.local_addr().ok()))
            .and_then(|(peer, local)| SocketOwner::of(peer, local))
            .map(|owner| owner.user),
    };
    let address = conn.peer_description();
    match (conn.cert_identity(), user) {
        (Some(identity), _) => format!("{identity} at {address}"),
        (None, Some(user)) => format!("user {user} at {address}"),
        (None, None) => address,
    }
}

/// The action, and the election, node or setting that it concerns.
fn describe(request: &ClientRequest) -> Option<(&'static str, String)> {
    let command = match request {
        ClientRequest::TransferQuorum { to } => {
            return Some(("cluster transfer", to.iter().map(ToString::to_string).collect()));
        }
        ClientRequest::Wish { wish: WriteRequest::Member(change), .. } => {
            return match change {
                MemberRequest::Add { name, .. } => Some(("join", name.to_string())),
                MemberRequest::Vote { name, .. } => Some(("cluster promote", name.to_string())),
                MemberRequest::Remove { name } => Some(("cluster remove", name.to_string())),
                _ => None,
            };
        }
        ClientRequest::Wish { wish: WriteRequest::Command(command), .. } => command,
        _ => return None,
    };
    Some(match command {
        Command::Reserve { election, .. } => ("transfer", election.to_string()),
        Command::CancelReserve { election } => ("keep", election.to_string()),
        Command::Evict { election, .. } => ("evict", election.to_string()),
        Command::LiftBan { election, .. } => ("unban", election.to_string()),
        Command::Pause { election } => ("pause", election.to_string()),
        Command::Resume { election } => ("resume", election.to_string()),
        Command::Forget { election } => ("forget", election.to_string()),
        Command::LimitRecords(limits) => ("config limit", format!("{limits:?}")),
        Command::Member(change) => ("change members", format!("{change:?}")),
        // A leader's fenced writes are part of its work.
        Command::Transact(transaction)
            if !transaction
                .conditions
                .iter()
                .any(|test| matches!(test, Condition::Leads { .. })) =>
        {
            let (action, key) = transaction.then.iter().find_map(|operation| match operation {
                Operation::Put(put) => Some(("config set", &put.key)),
                Operation::Delete { keys, .. } => Some(("config rm", &keys.first)),
                _ => None,
            })?;
            (action, String::from_utf8_lossy(key).into_owned())
        }
        _ => return None,
    })
}
