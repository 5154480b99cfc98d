//! Answers for others on this machine: load balancers, probes, scripts.

use std::{
    io,
    path::Path,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use hyper::StatusCode;
use serde_json::{Value, json};
use tenure_command::{
    error::{Exit, Failure, Outcome},
    http::{JSON, Listening, Page},
    output::time,
};
use tenure_core::{
    CandidateId, ElectionName, Token,
    work::{ExitStatus, ServiceStatus},
};
use tenure_quorum::{clock, transport::is_answered};
use tokio::net::{TcpListener, UnixListener};

use crate::{contest::Lease, parse::Listen};

/// What may be seen.
#[derive(Debug)]
pub(crate) struct Status {
    pub(crate) election: ElectionName,
    pub(crate) id: CandidateId,
    lease: Lease,
    pub(crate) child: Option<u32>,
    /// The command is running, or has exited under `--on-exit hold`.
    pub(crate) is_serving: bool,
    /// The state of the work in the current tenure or the last one.
    pub(crate) service: Option<ServiceStatus>,
    pub(crate) contends: bool,
    pub(crate) connected: bool,
    /// Why the quorum lacks the vote of this process.
    pub(crate) no_vote: Option<String>,
    /// Who was seen to lead last.
    pub(crate) leader: Option<(CandidateId, Token)>,
}

/// The status that the supervisor writes and the port reads.
#[derive(Debug, Clone)]
pub(crate) struct SharedStatus(Arc<Mutex<Status>>);

impl SharedStatus {
    pub(crate) fn new(election: ElectionName, id: CandidateId, lease: Lease) -> Self {
        Self(Arc::new(Mutex::new(Status::new(election, id, lease))))
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Status> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Status {
    fn new(election: ElectionName, id: CandidateId, lease: Lease) -> Self {
        Self {
            election,
            id,
            lease,
            child: None,
            is_serving: false,
            service: None,
            contends: false,
            connected: false,
            no_vote: None,
            leader: None,
        }
    }

    fn answer(&self, path: &str) -> (StatusCode, Value) {
        // Asked of the lease at this very moment: nothing that was remembered can be stale.
        let token = self.lease.token();
        let leads = token.is_some();
        let waits = self.contends && !leads;
        let left = self.lease.deadline().map(|at| at.since(clock::moment()));
        let word = if leads { "leader" } else { "standby" };
        let yes = |yes| if yes { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
        let work = self.service.as_ref().map(|service| {
            let state = service.state.as_str();
            json!({
                "state": (token == Some(service.token)).then_some(state),
                "restarts": service.restarts,
                "last_exit_code": service.last_exit.map(ExitStatus::code),
            })
        });
        let own = json!({
            "id": self.id,
            "election": self.election,
            "role": word,
            "token": token,
            "remaining_ms": left.map(time::millis),
            "ttl_ms": self.lease.ttl().map(time::millis),
            "child": self.child,
            "work": work,
            "connected": self.connected,
            "no_vote": self.no_vote,
            "leader": self.leader.as_ref().map(|(id, token)| json!({ "id": id, "token": token })),
        });
        match path {
            "/leader" => (yes(leads && self.is_serving), own),
            "/standby" => (yes(waits), own),
            "/livez" => (StatusCode::OK, json!({ "alive": true })),
            "/readyz" => (yes(self.connected && (leads || waits)), own),
            "/v1/self" => (StatusCode::OK, own),
            // As the elector of Kubernetes answers.
            "/" => {
                let seen = self.leader.as_ref().map(|(id, _)| id);
                let name = if leads { Some(&self.id) } else { seen };
                (StatusCode::OK, json!({ "name": name.map_or("", |id| id.as_str()) }))
            }
            _ => (
                StatusCode::NOT_FOUND,
                json!({ "error": "no such page", "next": "/leader /standby /livez /readyz /v1/self" }),
            ),
        }
    }
}

/// A place that listens, and answers nothing yet.
#[derive(Debug)]
pub(crate) enum Bound {
    Tcp(std::net::TcpListener),
    Unix(std::os::unix::net::UnixListener),
}

/// Listens, so that nothing is started when it cannot.
pub(crate) fn bind(listen: &Listen) -> Outcome<Bound> {
    let (bound, place) = match listen {
        Listen::Tcp(address) => (tcp(address), address.clone()),
        Listen::Unix(path) => (unix(path), path.display().to_string()),
    };
    bound.map_err(|error| {
        let (exit, next) = match error.kind() {
            io::ErrorKind::AddrInUse => {
                (Exit::Conflict, "stop what listens there, or give another place with --listen")
            }
            _ => (Exit::Tool, "give another place with --listen"),
        };
        Failure::new(exit, format!("cannot answer HTTP on {place}"), error, next)
    })
}

fn tcp(address: &str) -> io::Result<Bound> {
    let listener = std::net::TcpListener::bind(address)?;
    listener.set_nonblocking(true)?;
    Ok(Bound::Tcp(listener))
}

fn unix(path: &Path) -> io::Result<Bound> {
    use std::os::unix::{fs::FileTypeExt, net::UnixListener};
    let listener = match UnixListener::bind(path) {
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => {
            // To connect there fails as it does with a socket that was left behind.
            if std::fs::metadata(path).is_ok_and(|file| !file.file_type().is_socket()) {
                let why = "that path exists and is not a socket";
                return Err(io::Error::new(io::ErrorKind::AlreadyExists, why));
            }
            // A socket that nobody listens to was left behind by a process that was killed.
            if is_answered(path).unwrap_or(false) {
                return Err(error);
            }
            std::fs::remove_file(path)?;
            UnixListener::bind(path)?
        }
        other => other?,
    };
    listener.set_nonblocking(true)?;
    Ok(Bound::Unix(listener))
}

/// Answers from now on. Must be called in the runtime.
pub(crate) fn start(bound: Bound, status: SharedStatus) {
    let accepting = match bound {
        Bound::Tcp(listener) => TcpListener::from_std(listener).map(Listening::Tcp),
        Bound::Unix(listener) => UnixListener::from_std(listener).map(Listening::Unix),
    };
    match accepting {
        Ok(listening) => _ = tokio::spawn(listening.show(move |path| page(path, &status))),
        Err(error) => tracing::error!(%error, "cannot answer HTTP"),
    }
}

fn page(path: &str, status: &SharedStatus) -> Page {
    let (code, body) = status.lock().answer(path);
    Page { code, kind: JSON, text: format!("{body}\n") }
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::{UnixListener, UnixStream};

    use super::*;

    /// The start waited until that process took connections in, for ever if need be.
    #[test]
    fn a_socket_of_a_busy_process_is_in_use() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("socket");
        let busy = UnixListener::bind(&path).unwrap();
        rustix::net::listen(&busy, 0).unwrap();
        let _first = UnixStream::connect(&path).unwrap();
        assert_eq!(bind(&Listen::Unix(path)).unwrap_err().exit, Exit::Conflict);
    }

    /// `--listen unix:settings.yaml` removed that file.
    #[test]
    fn only_a_socket_that_was_left_behind_is_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let [file, left] = ["file", "left"].map(|name| dir.path().join(name));
        std::fs::write(&file, "precious").unwrap();
        let refused = bind(&Listen::Unix(file.clone())).unwrap_err();
        assert!(refused.why.contains("not a socket"), "{refused:?}");
        assert_eq!(std::fs::read_to_string(&file).unwrap(), "precious");
        drop(UnixListener::bind(&left).unwrap());
        bind(&Listen::Unix(left)).unwrap();
    }
}
