//! Starts the supervisor and the backstop.

use std::{
    io,
    os::{
        fd::{AsFd, OwnedFd},
        unix::process::CommandExt,
    },
    process::{Command, Stdio},
};

use tenure_command::error::{CliResult, Failure};
use tenure_core::{Moment, Token};
use tenure_quorum::clock;

use crate::{
    front::{sigint::SigintWatcher, supervisor_loss::LOST_VAR},
    ipc::{IpcSocket, Message, SUPERVISOR_VAR, shared_deadline::SharedDeadline},
    process::notify::ServiceManager,
    watchdog::backstop::Backstop,
};

/// When the supervisor's descendants must be killed.
#[derive(Debug)]
pub(super) struct KillDeadline {
    pub(super) kill_at: Moment,
    pub(super) token: Token,
    pub(super) cgroup: Option<std::path::PathBuf>,
    /// The front process had to kill, because the supervisor did not.
    pub(super) has_killed: bool,
    /// A process was still alive when the lease expired.
    pub(super) is_late: bool,
}

/// The supervisor, the other helper processes, and their state.
pub(super) struct Helpers {
    pub(super) supervisor: u32,
    pub(super) started_at: Moment,
    pub(super) backstop: Option<Backstop>,
    /// Detects Ctrl-C while the command's process group has the terminal.
    pub(super) sigint: Option<SigintWatcher>,
    pub(super) ipc: IpcSocket,
    pub(super) armed: Option<KillDeadline>,
    /// A copy of the file lock that excludes other leaders. It keeps the lock held after the
    /// supervisor dies, until all descendants are confirmed dead.
    pub(super) lock: Option<OwnedFd>,
}

impl Helpers {
    pub(super) fn start(
        manager: &ServiceManager,
        hello: &Message,
        loss: Option<&str>,
        shm: &SharedDeadline,
        shares_group: bool,
    ) -> CliResult<Self> {
        let (ipc, peer) = IpcSocket::pair()
            .map_err(|error| Failure::out_of_resources("cannot create a socket", error))?;
        let stdin = io::stdin();
        ipc.send(hello, Some(stdin.as_fd()))
            .map_err(|error| Failure::out_of_resources("cannot forward standard input", error))?;
        shm.set_group(None);
        shm.write(None)
            .and_then(|()| ipc.send(&Message::SharedMemory, Some(shm.file().as_fd())))
            .map_err(|error| Failure::out_of_resources("cannot share memory", error))?;
        let (backstop, pipe) = Backstop::start()
            .map_err(|error| Failure::out_of_resources("cannot start the backstop", error))?;
        ipc.send(&Message::Backstop, Some(pipe.as_fd()))
            .map_err(|error| Failure::out_of_resources("cannot reach the backstop", error))?;
        // The backstop must see EOF when the supervisor dies, so close this copy.
        drop(pipe);
        let supervisor = spawn_supervisor(peer, manager, loss, shares_group)
            .map_err(|error| Failure::out_of_resources("cannot start the supervisor", error))?;
        let backstop = Some(backstop);
        let started_at = clock::moment();
        Ok(Self { supervisor, started_at, backstop, sigint: None, ipc, armed: None, lock: None })
    }
}

/// Re-executes this program as the supervisor, with the same arguments.
fn spawn_supervisor(
    ipc: OwnedFd,
    manager: &ServiceManager,
    loss: Option<&str>,
    shares_group: bool,
) -> io::Result<u32> {
    let mut arguments = std::env::args_os();
    let name = arguments.next().unwrap_or_else(|| "tenure".into());
    let mut command = Command::new("/proc/self/exe");
    command.arg0(name);
    if !shares_group {
        // Keep terminal signals and signals to this process group from reaching the supervisor.
        command.process_group(0);
    }
    command
        .args(arguments)
        .stdin(Stdio::from(ipc))
        .env(SUPERVISOR_VAR, std::process::id().to_string());
    if let Some(loss) = loss {
        command.env(LOST_VAR, loss);
    }
    tenure_command::pins::pass_on(&mut command);
    manager.prepare(&mut command);
    Ok(command.spawn()?.id())
}
