//! The `--listen` HTTP endpoints, for load balancers, probes and scripts.

use std::{
    collections::BTreeSet,
    io,
    path::Path,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use hyper::StatusCode;
use serde_json::{Value, json};
use tenure_command::{
    error::{CliResult, Exit, Failure},
    http::{HttpListener, JSON, Page},
    output::time,
};
use tenure_core::{
    CandidateId, ElectionName, Token,
    work::{ExitStatus, ServiceStatus},
};
use tenure_quorum::{clock, transport::is_listening};
use tokio::net::{TcpListener, UnixListener};

use crate::{settings::parse::ListenAddress, store::SharedLease};

/// The state that the endpoints expose.
#[derive(Debug)]
pub(crate) struct Status {
    pub(crate) election: ElectionName,
    pub(crate) id: CandidateId,
    lease: SharedLease,
    pub(crate) command_pid: Option<u32>,
    /// The command is running, or has exited under `--on-exit hold`.
    pub(crate) is_serving: bool,
    /// The state of the work in the current tenure or the last one.
    pub(crate) service: Option<ServiceStatus>,
    pub(crate) is_campaigning: bool,
    pub(crate) connected: bool,
    /// Why the embedded node is not voting.
    pub(crate) not_voting_reason: Option<String>,
    /// The last observed leader.
    pub(crate) leader: Option<(CandidateId, Token)>,
    /// With `--partitions`: those that this instance leads.
    pub(crate) partitions: Option<BTreeSet<u32>>,
}

/// The status that the supervisor writes and the HTTP server reads.
#[derive(Debug, Clone)]
pub(crate) struct SharedStatus(Arc<Mutex<Status>>);

impl SharedStatus {
    pub(crate) fn new(election: ElectionName, id: CandidateId, lease: SharedLease) -> Self {
        Self(Arc::new(Mutex::new(Status::new(election, id, lease))))
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Status> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Status {
    fn new(election: ElectionName, id: CandidateId, lease: SharedLease) -> Self {
        Self {
            election,
            id,
            lease,
            command_pid: None,
            is_serving: false,
            service: None,
            is_campaigning: false,
            connected: false,
            not_voting_reason: None,
            leader: None,
            partitions: None,
        }
    }

    fn respond(&self, path: &str) -> (StatusCode, Value) {
        // Check the lease on every request: a cached value could be stale.
        let token = self.lease.token();
        let has_partitions = self.partitions.as_ref().is_some_and(|led| !led.is_empty());
        let is_leader = token.is_some() || has_partitions;
        let is_standby = self.is_campaigning && !is_leader;
        let remaining = self.lease.deadline().map(|at| at.since(clock::moment()));
        let role = if is_leader { "leader" } else { "standby" };
        let status_if =
            |is_ok| if is_ok { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
        let work = self.service.as_ref().map(|service| {
            let state = service.state.as_str();
            json!({
                "state": (token == Some(service.token)).then_some(state),
                "restarts": service.restarts,
                "last_exit_code": service.last_exit.map(ExitStatus::code),
            })
        });
        let body = json!({
            "id": self.id,
            "election": self.election,
            "role": role,
            "token": token,
            "remaining_ms": remaining.map(time::millis),
            "ttl_ms": self.lease.ttl().map(time::millis),
            "child": self.command_pid,
            "work": work,
            "partitions": self.partitions,
            "connected": self.connected,
            "no_vote": self.not_voting_reason,
            "leader": self.leader.as_ref().map(|(id, token)| json!({ "id": id, "token": token })),
        });
        match path {
            "/leader" => (status_if(has_partitions || (is_leader && self.is_serving)), body),
            "/standby" => (status_if(is_standby), body),
            "/livez" => (StatusCode::OK, json!({ "alive": true })),
            "/readyz" => (status_if(self.connected && (is_leader || is_standby)), body),
            "/v1/self" => (StatusCode::OK, body),
            // Compatible with the Kubernetes leader-elector sidecar.
            "/" => {
                let observed_leader = self.leader.as_ref().map(|(id, _)| id);
                let name = if is_leader { Some(&self.id) } else { observed_leader };
                (StatusCode::OK, json!({ "name": name.map_or("", |id| id.as_str()) }))
            }
            _ => (
                StatusCode::NOT_FOUND,
                json!({ "error": "no such page", "next": "/leader /standby /livez /readyz /v1/self" }),
            ),
        }
    }
}

/// A bound listener that is not serving yet.
#[derive(Debug)]
pub(crate) enum BoundListener {
    Tcp(std::net::TcpListener),
    Unix(std::os::unix::net::UnixListener),
}

/// Binds early, so that a failure is reported before anything starts.
pub(crate) fn bind(listen: &ListenAddress) -> CliResult<BoundListener> {
    let (bound, endpoint) = match listen {
        ListenAddress::Tcp(address) => (bind_tcp(address), address.clone()),
        ListenAddress::Unix(path) => (bind_unix(path), path.display().to_string()),
    };
    bound.map_err(|error| {
        let (exit, advice) = match error.kind() {
            io::ErrorKind::AddrInUse => (
                Exit::Conflict,
                "stop the process that listens there, or use another address with --listen",
            ),
            _ => (Exit::Internal, "use another address with --listen"),
        };
        Failure::new(exit, format!("cannot serve HTTP on {endpoint}"), error, advice)
    })
}

fn bind_tcp(address: &str) -> io::Result<BoundListener> {
    let listener = std::net::TcpListener::bind(address)?;
    listener.set_nonblocking(true)?;
    Ok(BoundListener::Tcp(listener))
}

fn bind_unix(path: &Path) -> io::Result<BoundListener> {
    use std::os::unix::{fs::FileTypeExt, net::UnixListener};
    let listener = match UnixListener::bind(path) {
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
            // Connecting to a regular file fails just like connecting to a stale socket.
            if std::fs::metadata(path).is_ok_and(|file| !file.file_type().is_socket()) {
                let reason = "that path exists and is not a socket";
                return Err(io::Error::new(io::ErrorKind::AlreadyExists, reason));
            }
            // A socket without a listener was left by a killed process.
            if is_listening(path).unwrap_or(false) {
                return Err(error);
            }
            std::fs::remove_file(path)?;
            UnixListener::bind(path)?
        }
        other => other?,
    };
    listener.set_nonblocking(true)?;
    Ok(BoundListener::Unix(listener))
}

/// Starts serving. Must be called inside the runtime.
pub(crate) fn start(bound: BoundListener, status: SharedStatus) {
    let async_listener = match bound {
        BoundListener::Tcp(listener) => TcpListener::from_std(listener).map(HttpListener::Tcp),
        BoundListener::Unix(listener) => UnixListener::from_std(listener).map(HttpListener::Unix),
    };
    match async_listener {
        Ok(listener) => _ = tokio::spawn(listener.serve(move |path| page(path, &status))),
        Err(error) => tracing::error!(%error, "cannot serve HTTP"),
    }
}

fn page(path: &str, status: &SharedStatus) -> Page {
    let (code, body) = status.lock().respond(path);
    Page { code, content_type: JSON, text: format!("{body}\n") }
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::{UnixListener, UnixStream};

    use super::*;

    /// Regression: startup blocked until the socket's owner accepted connections, possibly forever.
    #[test]
    fn socket_with_full_backlog_is_in_use() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("socket");
        let busy = UnixListener::bind(&path).unwrap();
        rustix::net::listen(&busy, 0).unwrap();
        let _first = UnixStream::connect(&path).unwrap();
        assert_eq!(bind(&ListenAddress::Unix(path)).unwrap_err().exit, Exit::Conflict);
    }

    /// Regression: `--listen unix:settings.yaml` deleted that file.
    #[test]
    fn only_a_stale_socket_is_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let [file, stale] = ["file", "left"].map(|name| dir.path().join(name));
        std::fs::write(&file, "precious").unwrap();
        let error = bind(&ListenAddress::Unix(file.clone())).unwrap_err();
        assert!(error.reason.contains("not a socket"), "{error:?}");
        assert_eq!(std::fs::read_to_string(&file).unwrap(), "precious");
        // A closed listener could live on in a child that another test is starting.
        let kind = rustix::fs::FileType::Socket;
        rustix::fs::mknodat(rustix::fs::CWD, &stale, kind, 0o600.into(), 0).unwrap();
        bind(&ListenAddress::Unix(stale)).unwrap();
    }
}
