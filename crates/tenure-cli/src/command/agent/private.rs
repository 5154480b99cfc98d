//! `tenure agent -- COMMAND`: an agent that belongs to one application.
//!
//! The process that the user started execs the command, so the application keeps its PID, signals,
//! terminal and exit code. Before that, it starts a launcher, which starts the agent and exits. So
//! the application has no unexpected child.
//!
//! The agent starts a standby process. If the agent exits, the standby becomes the agent; if the standby
//! exits, the agent starts another. Both inherit the listening socket as standard input, so nobody else can
//! take the address, and a pidfd of the application as standard output.

use std::{
    convert::Infallible,
    ffi::OsString,
    io,
    net::{Ipv4Addr, Ipv6Addr, TcpListener},
    os::{
        fd::{AsFd, OwnedFd},
        unix::process::CommandExt,
    },
    process::Command,
    time::{Duration, Instant},
};

use rustix::process::{Pid, PidfdFlags, Signal, getpid, getppid, pidfd_open, setsid};
use tenure::internal::ElectorBuilderExt;
use tenure_command::{
    error::{CliResult, Exit, Failure},
    global::GlobalArgs,
    log::outage,
    login,
    output::{Output, queue},
    process::to_pid,
    runtime::block_on,
    store,
    targets::Target,
};
use tenure_core::backend::StoreProfile;
use tenure_serve::http::BoundServer;
use tokio::{
    io::{Interest, unix::AsyncFd},
    signal::unix::{SignalKind, signal},
    time::{sleep, timeout},
};

use super::{AgentArgs, STORE_POLL_INTERVAL, check_access, resolve_target, serve};

/// Marks the helper processes. Its value is `launcher`, `agent`, or the PID of a standby's agent.
pub(super) const ROLE_VAR: &str = "TENURE_AGENT_ROLE";
const LAUNCHER: &str = "launcher";
/// Minimum time between two starts of a helper.
const RESTART_DELAY: Duration = Duration::from_secs(1);
/// Long enough to reject a malformed URL, without waiting for the store.
const URL_CHECK_TIMEOUT: Duration = Duration::from_millis(100);
/// How long to wait for a port that is in use. An agent drains for up to one lease, by default 5 s.
const BIND_TIMEOUT: Duration = Duration::from_secs(7);
const BIND_RETRY_DELAY: Duration = Duration::from_millis(20);
/// How long the agent outlives its command to deliver a result, as `tenure run` does.
const RESULT_TIMEOUT: Duration = Duration::from_secs(30);

/// Starts the agent and execs the command. Returns only if that fails.
pub(super) fn exec(mut args: AgentArgs, global: &GlobalArgs, output: Output) -> CliResult<u8> {
    block_on(check_url(resolve_target(global)?, global))?;
    args.web.http.get_or_insert_with(|| String::from("127.0.0.1:0"));
    let listener = bind(&args)?.into_listener().ok_or(io::ErrorKind::NotConnected.into());
    let address = listener.and_then(|listener| launch(listener, args.command.len()));
    let address = address.map_err(|error| start_failure(&error))?;

    let mut command = Command::new(&args.command[0]);
    command.args(&args.command[1..]).env("TENURE_HTTP", address);
    if let Some(file) = &args.web.http_token_file {
        command.env("TENURE_HTTP_TOKEN_FILE", std::path::absolute(file).as_ref().unwrap_or(file));
    }
    login::prepare_exec(&mut command);
    let error = command.exec();
    let message = format!("cannot run {}", args.command[0].to_string_lossy());
    output.failure(&Failure::io(message, &error, "check its name, its permissions and PATH"));
    Ok(if error.kind() == io::ErrorKind::NotFound { 127 } else { 126 })
}

/// After a crash of the application, its previous agent keeps the port until it has drained.
fn bind(args: &AgentArgs) -> CliResult<BoundServer> {
    let deadline = Instant::now() + BIND_TIMEOUT;
    loop {
        match args.web.bind() {
            Err(failure) if failure.exit == Exit::Conflict && Instant::now() < deadline => {
                std::thread::sleep(BIND_RETRY_DELAY);
            }
            result => return result,
        }
    }
}

async fn check_url(target: Target, global: &GlobalArgs) -> CliResult<()> {
    let is_unsupported =
        matches!(&target, Target::Store(url) if StoreProfile::of(url).kind.is_none());
    let limit = if is_unsupported { global.request_timeout() } else { URL_CHECK_TIMEOUT };
    match timeout(limit, target.connect(store::elector_builder(global).one_shot())).await {
        Ok(Err(failure)) if failure.exit == Exit::Usage => Err(failure),
        _ => Ok(()),
    }
}

/// Runs the launcher, and returns the address for the application.
fn launch(listener: TcpListener, command_len: usize) -> io::Result<String> {
    let mut address = listener.local_addr()?;
    if address.ip().is_unspecified() {
        let is_v4 = address.is_ipv4();
        address.set_ip(if is_v4 { Ipv4Addr::LOCALHOST.into() } else { Ipv6Addr::LOCALHOST.into() });
    }
    let mut launcher = helper(LAUNCHER, command_len + 1);
    launcher.stdin(OwnedFd::from(listener)).stdout(pidfd_open(getpid(), PidfdFlags::empty())?);
    match launcher.status()? {
        status if status.success() => Ok(address.to_string()),
        status => Err(io::Error::other(format!("its launcher ended with {status}"))),
    }
}

/// Builds a helper's command: this command line without its last `omitted` words. The launcher omits `--
/// COMMAND`, so that `pkill -f APP` does not match the helpers.
fn helper(role: &str, omitted: usize) -> Command {
    let args: Vec<OsString> = std::env::args_os().collect();
    let mut command = Command::new("/proc/self/exe");
    command.arg0(&args[0]).args(&args[1..args.len() - omitted]).env(ROLE_VAR, role);
    tenure_command::pins::pass_on(&mut command);
    command
}

/// Runs the launcher, the agent, or a standby that may become the agent.
pub(super) async fn run_helper(role: &str, args: &AgentArgs, global: &GlobalArgs) -> CliResult {
    let failed = |error: io::Error| start_failure(&error);
    if role == LAUNCHER {
        // Signals to the application's process group, such as Ctrl-Z, must not reach the agent.
        setsid().map_err(|error| failed(error.into()))?;
        helper("agent", 0).spawn().map_err(failed)?;
        return Ok(Exit::Success);
    }
    // Some hosts signal every process. The application still needs its agent while it stops.
    for ignored in
        [Signal::TERM, Signal::INT, Signal::HUP, Signal::QUIT, Signal::USR1, Signal::USR2]
    {
        drop(signal(SignalKind::from_raw(ignored.as_raw())).map_err(failed)?);
    }
    let application = io::stdout().as_fd().try_clone_to_owned().and_then(watch).map_err(failed)?;
    // A standby, whose role is its agent's PID, waits here until that agent exits. The first agent does not.
    let takeover = async {
        if let Some(parent) = role.parse().ok().and_then(to_pid) {
            // An agent that keeps crashing must not spin.
            tokio::join!(wait_for_exit(parent), sleep(RESTART_DELAY));
            tracing::warn!("agent exited, restarting");
        }
    };
    tokio::select! {
        biased;
        _ = application.readable() => return Ok(Exit::Success),
        () = takeover => {}
    }

    queue::enable();
    let target = resolve_target(global)?;
    let listener = io::stdin().as_fd().try_clone_to_owned().map_err(failed)?.into();
    // A port that the system chose is private, since only the command learns it. A fixed port is also meant
    // for dashboards and scrapers.
    let port = args.web.http.as_deref().and_then(|address| address.rsplit(':').next());
    let is_private = port.is_none_or(|port| port.parse() == Ok(0_u16));
    let server = BoundServer::inherit(listener, args.web.http_token_file.as_deref(), is_private);
    let server = server.map_err(|error| failed(io::Error::other(error)))?;
    let url = server.url();
    let shutdown = serve(server, &target, args.drift)?;
    tracing::info!(http = url, pid = std::process::id(), "listening");
    let check = async {
        // Report a refusal but keep running: the application still serves its users, and an operator may
        // grant access later.
        if let Err(failure) = check_access(target, global).await {
            global.output().failure(&failure);
        }
        outage::poll(STORE_POLL_INTERVAL, || shutdown.check_store()).await
    };
    tokio::select! {
        biased;
        _ = application.readable() => {}
        never = check => match never {},
        never = keep_standby() => match never {},
    }
    // The command may have been a launcher such as `npm start`, whose program still runs.
    shutdown.drain(true).await;
    // Standard input holds the listening socket. Release it: a restarted command may need the port.
    let _ = std::fs::File::open("/dev/null").map(rustix::stdio::dup2_stdin);
    shutdown.close(RESULT_TIMEOUT).await;
    Ok(Exit::Success)
}

async fn keep_standby() -> Infallible {
    let role = std::process::id().to_string();
    loop {
        let status = tokio::process::Command::from(helper(&role, 0)).status();
        let (status, ()) = tokio::join!(status, sleep(RESTART_DELAY));
        let reason = status.map_or_else(|error| error.to_string(), |status| status.to_string());
        tracing::warn!(reason, "agent's standby exited, restarting");
    }
}

async fn wait_for_exit(parent: Pid) {
    let pidfd = pidfd_open(parent, PidfdFlags::empty()).ok();
    // While it is still the parent, its PID has not been reused.
    if let Some(Ok(pidfd)) = pidfd.filter(|_| getppid() == Some(parent)).map(watch) {
        let _ = pidfd.readable().await;
    }
}

fn watch(pidfd: OwnedFd) -> io::Result<AsyncFd<OwnedFd>> {
    // Deprecated in favour of an `unsafe` function, whose requirements `OwnedFd` meets.
    #[allow(deprecated)]
    AsyncFd::with_interest(pidfd, Interest::READABLE)
}

fn start_failure(error: &io::Error) -> Failure {
    let advice = "check the user's resource limits; the agent needs /proc and Linux 5.3";
    Failure::io("cannot start the agent", error, advice)
}
