//! The supervisor's control socket: a unix socket that carries one line of JSON in each direction.

use std::{io, os::fd::OwnedFd, path::Path, time::Duration};

use rustix::{
    event::{PollFd, PollFlags, Timespec, poll},
    process::{Pid, PidfdFlags, pidfd_open},
};
use serde_json::Value;
use tenure_command::{
    error::{Exit, Failure},
    output::time::span,
};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::{UnixListener, UnixStream},
    sync::{mpsc::UnboundedSender, oneshot},
};

use super::{
    cluster_dir::control_socket_of,
    input::Input,
    messages::{ControlRequest, ControlResponse},
};

/// Maximum length of a request or response, in bytes.
const MAX_LINE_LEN: u64 = 1 << 20;

/// Serves requests until the process exits.
pub(super) fn serve(path: &Path, inputs: UnboundedSender<Input>) -> io::Result<()> {
    // We hold the directory lock, so an existing socket file is stale.
    match std::fs::remove_file(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    let listener = UnixListener::bind(path)?;
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            tokio::spawn(handle_connection(stream, inputs.clone()));
        }
    });
    Ok(())
}

async fn handle_connection(mut stream: UnixStream, inputs: UnboundedSender<Input>) {
    let (read, mut write) = stream.split();
    let mut line = String::new();
    let read = BufReader::new(read.take(MAX_LINE_LEN)).read_line(&mut line).await;
    if read.is_err() {
        return;
    }
    let response = match serde_json::from_str(&line) {
        Ok(request) => {
            let (reply, reply_rx) = oneshot::channel();
            let _ = inputs.send(Input::Request { request, reply });
            reply_rx.await.unwrap_or_else(|_| Err(shutting_down()))
        }
        Err(error) => {
            Err(Failure::usage("invalid request", error, "use the same version of tenure"))
        }
    };
    let line = match response {
        Ok(value) => serde_json::json!({ "ok": value }).to_string(),
        Err(failure) => failure.to_json(),
    };
    let _ = write.write_all((line + "\n").as_bytes()).await;
    let _ = write.shutdown().await;
}

fn shutting_down() -> Failure {
    Failure::new(
        Exit::Unavailable,
        "no response",
        "the local cluster is shutting down",
        "tenure dev",
    )
}

/// Opens a pidfd for the peer process, which is safe from pid reuse. Returns `None` on failure:
/// some container engines forbid `pidfd_open`.
fn peer_pidfd(stream: &UnixStream) -> Option<OwnedFd> {
    let pid = stream.peer_cred().ok()?.pid().and_then(Pid::from_raw)?;
    pidfd_open(pid, PidfdFlags::empty()).ok()
}

/// Sends a request to the supervisor of `dir`. For [`ControlRequest::Down`], waits until the
/// supervisor has exited.
pub(crate) async fn call(
    dir: &Path,
    request: &ControlRequest,
    timeout: Duration,
) -> ControlResponse {
    let not_running = || {
        Failure::new(
            Exit::NotFound,
            "no local cluster is running",
            format!("tenure dev is not running in {}", dir.display()),
            "start one: tenure dev (or name its directory with --dir)",
        )
    };
    let (path, _handle) = control_socket_of(dir).map_err(|_| not_running())?;
    let exchange = async {
        let mut stream = UnixStream::connect(&path).await?;
        let supervisor_pidfd =
            if *request == ControlRequest::Down { peer_pidfd(&stream) } else { None };
        let line = serde_json::to_string(request)? + "\n";
        stream.write_all(line.as_bytes()).await?;
        let mut response = String::new();
        stream.take(MAX_LINE_LEN).read_to_string(&mut response).await?;
        if let Some(supervisor) = supervisor_pidfd {
            // Wait until the directory and ports are free for the next supervisor. Blocking is
            // fine, because nothing else runs here.
            let poll_timeout = Timespec::try_from(timeout).ok();
            let _ = poll(&mut [PollFd::new(&supervisor, PollFlags::IN)], poll_timeout.as_ref());
        }
        Ok::<_, io::Error>(response)
    };
    let response = match tokio::time::timeout(timeout, exchange).await {
        Ok(Ok(response)) => response,
        Ok(Err(error)) if error.kind() == io::ErrorKind::PermissionDenied => {
            let summary = "the local cluster belongs to another user";
            return Err(Failure::io(
                summary,
                &error,
                "use a cluster of your own: tenure dev --dir DIR",
            ));
        }
        Ok(Err(_)) => return Err(not_running()),
        Err(_) => {
            let summary = format!("the local cluster did not respond within {}", span(timeout));
            let advice = "look at the terminal of tenure dev, or wait longer with --timeout";
            return Err(Failure::new(Exit::Unavailable, summary, "it is busy or stopped", advice));
        }
    };
    if let Some(failure) = Failure::from_json(response.trim()) {
        return Err(failure);
    }
    let mut value: Value = serde_json::from_str(&response).map_err(|_| shutting_down())?;
    Ok(value.get_mut("ok").map(Value::take).unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn call_without_supervisor_fails_with_not_found() {
        let dir = tempfile::tempdir().unwrap();
        let response = call(dir.path(), &ControlRequest::Status, Duration::from_secs(1)).await;
        assert_eq!(response.unwrap_err().exit, Exit::NotFound);
    }

    #[tokio::test]
    async fn request_and_response_cross_the_socket() {
        let dir = tempfile::tempdir().unwrap();
        let (path, _handle) = control_socket_of(dir.path()).unwrap();
        let (inputs, mut inputs_rx) = tokio::sync::mpsc::unbounded_channel();
        serve(&path, inputs).unwrap();
        let client = call(dir.path(), &ControlRequest::Resign, Duration::from_secs(1));
        let serve = async {
            match inputs_rx.recv().await {
                Some(Input::Request { request: ControlRequest::Resign, reply }) => {
                    reply.send(Err(Failure::new(Exit::Negative, "a", "b", "c"))).unwrap();
                }
                other => panic!("{other:?}"),
            }
        };
        let (response, ()) = tokio::join!(client, serve);
        assert_eq!(response.unwrap_err(), Failure::new(Exit::Negative, "a", "b", "c"));
    }
}
