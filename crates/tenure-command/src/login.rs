//! Gives a Tenure command inside a command the store's login, which is in none of its variables.
//!
//! A command gets `TENURE_URL` without secrets, and a ticket in `TENURE_LOGIN`. A nested `tenure`
//! whose URL is that very one exchanges the ticket for the full URL, at a socket of the enclosing process.
//! Unlike a descriptor, a ticket survives a program that closes its files. Unlike a file, it survives a
//! change of user, and leaves nothing behind.

mod ticket;

use std::{
    ffi::OsString,
    io,
    os::{
        fd::{AsFd, OwnedFd},
        unix::process::CommandExt,
    },
    path::PathBuf,
    process::{Command, ExitCode, Stdio},
    sync::OnceLock,
};

use nix::sys::signal::SigSet;
use rustix::{
    event::{PollFd, PollFlags, poll},
    io::retry_on_intr,
    process::{PidfdFlags, getpid, pidfd_open},
};
use tenure_core::backend::StoreUrl;
use tenure_tls::pins;

use self::ticket::Ticket;
use crate::{global::GlobalArgs, pins::PINS_VAR, secret_args::ARGS_VAR};

const URL_VAR: &str = "TENURE_URL";
const LOGIN_VAR: &str = "TENURE_LOGIN";
/// First argument of the process that serves the login after this one has become the command.
pub const SUBCOMMAND: &str = "__login";
/// Marks that process's first stage, which exits at once, so that the command has no unexpected child.
const LAUNCHER: &str = "launcher";

/// This process's store.
static STORE: OnceLock<Store> = OnceLock::new();

struct Store {
    url: StoreUrl,
    certs: Option<PathBuf>,
    /// The ticket in this process's environment is for this store.
    is_inherited: bool,
}

/// Restores the login, if the URL is the one that an enclosing Tenure command has passed on. Call it
/// once, before anything uses the URL.
pub fn inherit(global: &mut GlobalArgs) {
    let Some(url) = &mut global.url else { return };
    let ticket = own_ticket().filter(|ticket| StoreUrl::from(ticket.location()) == *url);
    if let Some(ticket) = &ticket {
        // This process's helpers may start after the enclosing command has ended.
        let key = format!("login {}", ticket.location());
        let full_url = pins::get(&key).unwrap_or_else(|| {
            ticket.redeem().unwrap_or_else(|error| {
                tracing::warn!(
                    %error,
                    "cannot get the store's login from the enclosing Tenure command, which removed it \
                     from TENURE_URL; give this command the full URL"
                );
                ticket.location().to_owned()
            })
        });
        *url = pins::pin(&key, &full_url).into();
    }
    let certs = global.certs.as_ref().and_then(|certs| std::path::absolute(certs).ok());
    STORE.get_or_init(|| Store { url: url.clone(), certs, is_inherited: ticket.is_some() });
}

fn own_ticket() -> Option<Ticket> {
    Ticket::parse(&std::env::var(LOGIN_VAR).ok()?)
}

/// Lets a child that gets `url` without its secrets fetch them, for as long as this process lives. A
/// process has only one store.
pub fn offer(command: &mut Command, url: &StoreUrl) {
    static TICKET: OnceLock<Option<String>> = OnceLock::new();
    let ticket = TICKET.get_or_init(|| {
        issue(url, |ticket, listener| {
            ticket.serve(listener.into(), url.clone(), std::process::id())
        })
    });
    command.envs(ticket.iter().map(|ticket| (LOGIN_VAR, ticket)));
}

/// Prepares a child that inherits this process's variables: it gets the store, but no password.
pub fn prepare_child(command: &mut Command) {
    if let Some(url) = remove_secrets(command) {
        offer(command, url);
    }
}

/// Like [`prepare_child`], for a command that is about to replace this process. A helper process then
/// serves the login until the command exits.
pub fn prepare_exec(command: &mut Command) {
    let Some(url) = remove_secrets(command) else { return };
    let ticket = issue(url, |ticket, listener| {
        let mut launcher = helper(std::process::id());
        launcher.arg(LAUNCHER).env(URL_VAR, url.expose()).env(LOGIN_VAR, ticket.to_string());
        launcher.stdin(listener).stdout(pidfd_open(getpid(), PidfdFlags::empty())?);
        match launcher.stderr(Stdio::null()).process_group(0).status()? {
            status if status.success() => Ok(()),
            status => Err(io::Error::other(format!("its launcher ended with {status}"))),
        }
    });
    command.envs(ticket.map(|ticket| (LOGIN_VAR, ticket)));
}

/// Returns the store's URL, unless the command inherits a ticket for it.
fn remove_secrets(command: &mut Command) -> Option<&'static StoreUrl> {
    command.env_remove(ARGS_VAR).env_remove(PINS_VAR);
    let Some(store) = STORE.get() else {
        // A flag has overridden the variable.
        let unused = std::env::var(URL_VAR).map(|url| StoreUrl::from(url).without_secrets());
        command.envs(unused.ok().map(|url| (URL_VAR, url)));
        return None;
    };
    command.env(URL_VAR, store.url.without_secrets());
    command.envs(store.certs.iter().map(|certs| ("TENURE_CERTS", certs)));
    if store.is_inherited {
        return None;
    }
    command.env_remove(LOGIN_VAR);
    Some(&store.url)
}

/// Returns the text of a new ticket, which `serve` gets with its socket, unless the URL needs none.
/// A failure must not keep the command from running: most never call Tenure.
fn issue(url: &StoreUrl, serve: impl FnOnce(Ticket, OwnedFd) -> io::Result<()>) -> Option<String> {
    let location = Some(url.without_secrets()).filter(|location| location != url.expose())?;
    let result = Ticket::issue(location).and_then(|(ticket, listener)| {
        let text = ticket.to_string();
        serve(ticket, listener.into()).map(|()| text)
    });
    let warn = |error: &io::Error| {
        tracing::warn!(%error, "cannot offer the store's login to nested Tenure commands");
    };
    result.inspect_err(warn).ok()
}

fn helper(command_pid: u32) -> Command {
    let mut command = Command::new("/proc/self/exe");
    command.arg0("tenure").arg(SUBCOMMAND).arg(command_pid.to_string());
    command
}

/// Entry point of the helper process. Its standard input is the listening socket, and its standard output
/// a pidfd of the command.
pub fn main(mut args: impl Iterator<Item = OsString>) -> ExitCode {
    let mut run = || {
        let command_pid = args.next()?.to_str()?.parse().ok()?;
        // Some hosts signal every process, and the command may call Tenure while it stops.
        SigSet::all().thread_block().ok()?;
        if args.next().is_some_and(|stage| stage == LAUNCHER) {
            return helper(command_pid).spawn().ok().map(drop);
        }
        let listener = io::stdin().as_fd().try_clone_to_owned().ok()?;
        own_ticket()?
            .serve(listener.into(), std::env::var(URL_VAR).ok()?.into(), command_pid)
            .ok()?;
        let command = io::stdout();
        retry_on_intr(|| poll(&mut [PollFd::new(&command, PollFlags::IN)], None)).ok().map(drop)
    };
    run().map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS)
}
