//! The last step before the command: a fresh process of this very program that ties itself to
//! its parent and then becomes the command.
//!
//! `PR_SET_PDEATHSIG` must be set between fork and exec, by the child. The usual way is a hook
//! that runs in the forked process, which is `unsafe` because hardly anything may be done
//! there. A re-exec costs a millisecond or two and needs no such care: this is an ordinary
//! program with one thread. What it sets survives its `exec` into the command, unless the
//! command's file is setuid or has capabilities; then the kernel clears it, and the supervisor
//! and the guard remain.

use std::{
    ffi::{CString, OsString},
    fs::{self, File},
    io::{self, Read, Write},
    os::unix::{ffi::OsStrExt, process::CommandExt},
    path::{Path, PathBuf},
    process::{Command, ExitCode},
    sync::Arc,
};

use nix::errno::Errno;
use rustix::process::{Signal, getpgrp};
use tenure_command::{
    error::{Exit, Failure},
    output::{Color, Output},
    process,
};
use tenure_core::Moment;
use tenure_quorum::clock;

use crate::{machine::FAILED, signals, systemd};

/// First argument of such a process.
pub(crate) const WORD: &str = "__launch";
/// The command is there, but cannot be executed.
pub(crate) const CANNOT: u8 = 126;
/// There is no such command.
pub(crate) const MISSING: u8 = 127;

/// What is to be set before the command begins.
#[derive(Debug, Clone)]
pub(crate) struct Launch {
    /// An open file, by its number, that hears when the command cannot be executed.
    pub(crate) told: Option<i32>,
    /// The process that this one must not outlive.
    pub(crate) parent: u32,
    /// The moment from which it is too late to begin.
    pub(crate) before: Option<Moment>,
    /// The control group to begin in.
    pub(crate) cgroup: Option<PathBuf>,
    /// Standard input is a terminal that the command is to have.
    pub(crate) terminal: bool,
    /// The signals that the command finds blocked.
    pub(crate) blocked: u64,
}

impl Launch {
    /// A command that launches `program`, found by its path.
    pub(crate) fn command(&self, program: &Path, arg0: &OsString) -> Command {
        // The program of this very process, also when its file was replaced meanwhile.
        let mut command = Command::new("/proc/self/exe");
        command.arg0("tenure").arg(WORD).arg(self.told.unwrap_or(-1).to_string());
        command.arg(self.parent.to_string());
        command.arg(self.before.map_or(0, Moment::as_nanos).to_string());
        command.arg(self.cgroup.as_deref().unwrap_or(Path::new("-")));
        command.arg(if self.terminal { "terminal" } else { "-" }).arg(self.blocked.to_string());
        command.arg(program).arg(arg0);
        command
    }

    fn read(words: &mut impl Iterator<Item = OsString>) -> Option<Self> {
        let mut word = || words.next();
        let number = |word: OsString| word.to_str()?.parse::<u64>().ok();
        let told = word()?.to_str()?.parse().ok().filter(|number| *number >= 0);
        let parent = u32::try_from(number(word()?)?).ok()?;
        let before = Some(number(word()?)?).filter(|at| *at > 0).map(Moment::from_nanos);
        let cgroup = Some(word()?).filter(|path| path != "-").map(PathBuf::from);
        let terminal = word()? == "terminal";
        let blocked = number(word()?)?;
        Some(Self { told, parent, before, cgroup, terminal, blocked })
    }

    fn prepare(&self) -> Result<(), Failure> {
        let failed = |what: &str, error: io::Error| {
            Failure::new(Exit::Tool, what, error, "see tenure run --help")
        };
        process::end_with(self.parent, Signal::KILL)
            .map_err(|error| failed("the command cannot be tied to its supervisor", error))?;
        if let Some(group) = &self.cgroup {
            fs::write(group.join("cgroup.procs"), "0")
                .map_err(|error| failed("the command cannot enter its control group", error))?;
        }
        if self.terminal {
            // SIGTTOU is blocked here as in the supervisor, or the terminal's driver would stop
            // this. Without the terminal the command still runs, in the background.
            let _ = rustix::termios::tcsetpgrp(io::stdin(), getpgrp());
        }
        // Last of all: between the decision to start and this line the machine may have slept.
        if self.before.is_some_and(|before| clock::moment() >= before) {
            let late = io::Error::other("the lease is nearly over");
            return Err(failed("it is too late to start the command", late));
        }
        signals::release(self.blocked)
            .map_err(|error| failed("signals cannot be given back", error))
    }
}

/// The whole life of such a process.
pub(crate) fn main(mut words: impl Iterator<Item = OsString>) -> ExitCode {
    let output = Output { json: false, quiet: false, color: Color::Auto };
    let Some((launch, program, arg0)) =
        Launch::read(&mut words).and_then(|launch| Some((launch, words.next()?, words.next()?)))
    else {
        output.failure(&Failure::usage(
            "this is an internal command",
            "tenure run starts it by itself",
            "tenure run --help",
        ));
        return FAILED.into();
    };
    let told = launch.told.and_then(take_over);
    let (code, failure) = match launch.prepare() {
        Err(failure) => (FAILED, failure),
        Ok(()) => {
            let error =
                exec(Path::new(&program), &[arg0].into_iter().chain(words).collect::<Vec<_>>());
            (code_of(&error), not_started(Path::new(&program), &error))
        }
    };
    // Without a word the command counts as begun.
    let _ = told.map(|mut told| told.write_all(b"!"));
    output.failure(&failure);
    code.into()
}

/// Replaces this process. execvp(3) passes every file of an unknown format to the shell, even a
/// program for another processor; here that is done only for a script without a `#!` line.
fn exec(program: &Path, argv: &[OsString]) -> io::Error {
    let environment = systemd::command_environment();
    let execve = || -> io::Result<Errno> {
        // Rust ignores SIGPIPE, and exec keeps that. A handled signal gets its default back.
        signal_hook::flag::register(signal_hook::consts::SIGPIPE, Arc::default())?;
        let path = CString::new(program.as_os_str().as_bytes())?;
        let argv = argv.iter().map(|argument| CString::new(argument.as_bytes()));
        let argv: Vec<_> = argv.collect::<Result<_, _>>()?;
        let envp = environment
            .iter()
            .map(|(name, value)| CString::new([name.as_bytes(), value.as_bytes()].join(&b'=')));
        let Err(errno) = nix::unistd::execve(&path, &argv, &envp.collect::<Result<Vec<_>, _>>()?);
        Ok(errno)
    };
    match execve() {
        Ok(Errno::ENOEXEC) if is_plain_script(program) => {
            Command::new("/bin/sh").arg(program).args(&argv[1..]).envs(environment).exec()
        }
        Ok(errno) => errno.into(),
        Err(error) => error,
    }
}

/// Whether a file's first line is text that names no interpreter.
fn is_plain_script(file: &Path) -> bool {
    let mut head = Vec::new();
    let _ = File::open(file).and_then(|file| file.take(256).read_to_end(&mut head));
    let first_line = head.split(|byte| *byte == b'\n').next().unwrap_or_default();
    !first_line.starts_with(b"#!")
        && !first_line.starts_with(b"\x7fELF")
        && !first_line.contains(&0)
}

/// Opens the file with this number anew, under a number that the command does not inherit.
fn take_over(number: i32) -> Option<File> {
    let file = File::options().write(true).open(format!("/proc/self/fd/{number}"));
    let _ = nix::unistd::close(number);
    file.ok()
}

/// The exit code for a command that cannot be started.
pub(crate) fn code_of(error: &io::Error) -> u8 {
    if error.kind() == io::ErrorKind::NotFound { MISSING } else { CANNOT }
}

/// Why a command cannot be started.
pub(crate) fn not_started(program: &Path, error: &io::Error) -> Failure {
    let next = match error.kind() {
        io::ErrorKind::NotFound => "check the spelling and PATH; -c STRING runs a shell's command",
        io::ErrorKind::PermissionDenied => "chmod +x it, or name its interpreter: -- sh FILE",
        _ if error.raw_os_error() == Some(Errno::ENOEXEC as i32) => {
            "it or its interpreter is built for another processor or system; `file` tells which"
        }
        _ => "name its interpreter: -- sh FILE",
    };
    Failure::new(Exit::Tool, format!("{} cannot be started", program.display()), error, next)
}
