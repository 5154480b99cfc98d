//! One step of `cargo xtask test`, and how it is run.

use std::path::PathBuf;
use std::process::{Command, ExitStatus, Stdio};
use std::time::Instant;
use std::{fs, io};

use xtask::{install, violations};

use super::shell;
use crate::{book, tidy};

/// Hidden from the steps: many tools and libraries change their output when it is set, and a step
/// must behave the same in CI as on a developer's machine.
const CI: &str = "CI";

/// Environment variables and their values.
pub(super) type Env = &'static [(&'static str, &'static str)];

pub(super) struct Step {
    pub(super) name: String,
    /// The shell command that runs this step alone.
    pub(super) command_line: String,
    action: Action,
    pub(super) is_idle: bool,
}

pub(super) enum Action {
    Cargo {
        args: Vec<String>,
        env: Env,
    },
    /// Runs a script with `TENURE_PROGRAM` set to the binary under test.
    Script {
        path: String,
        flags: &'static [&'static str],
    },
    /// Builds tests and writes the paths of their binaries to `list`.
    Build {
        args: Vec<String>,
        list: PathBuf,
    },
    /// Runs tests, and fails on a safety violation in any attempt.
    Tests {
        args: Vec<String>,
        profile: &'static str,
    },
    Tidy,
    Book,
    Shellcheck,
}

/// A step that has failed.
pub(super) struct FailedStep<'a> {
    pub(super) step: &'a Step,
    /// The output that was not shown yet, and the reason.
    pub(super) output: String,
}

impl Step {
    pub(super) fn new(name: &str, command_line: &str, action: Action) -> Self {
        Self { name: name.into(), command_line: command_line.into(), action, is_idle: false }
    }

    pub(super) fn at_idle_priority(self) -> Self {
        Self { is_idle: true, ..self }
    }

    /// Runs the step. Of several that run at once, only one can have `shows_output`.
    pub(super) fn run(&self, shows_output: bool) -> Result<(), FailedStep<'_>> {
        println!("==> {}: {}", self.name, self.command_line);
        let started = Instant::now();
        let mut output = String::new();
        let result = self.action.run(|command| {
            let mut idle = self.is_idle.then(|| at_idle_priority(command));
            let command = idle.as_mut().unwrap_or(command);
            command.current_dir(install::workspace()).env_remove(CI);
            let status =
                if shows_output { command.status() } else { capture(command, &mut output) };
            match status {
                Ok(status) if status.success() => Ok(()),
                Ok(status) => Err(format!("it exited with {status}")),
                Err(error) => Err(error.to_string()),
            }
        });
        let seconds = started.elapsed().as_secs_f32();
        match &result {
            Ok(()) => println!("<== {} ok, {seconds:.1} s", self.name),
            Err(why) => println!("<== {} FAILED after {seconds:.1} s: {why}", self.name),
        }
        result.map_err(|why| FailedStep { step: self, output: output + &why })
    }
}

impl Action {
    fn run(&self, execute: impl FnOnce(&mut Command) -> Result<(), String>) -> Result<(), String> {
        let mut cargo = install::cargo();
        match self {
            Self::Tidy => tidy::check(),
            Self::Book => book::run().map_err(|failure| failure.to_string()),
            Self::Shellcheck => execute(&mut shell::shellcheck()?),
            Self::Cargo { args, env } => execute(cargo.args(args).envs(env.iter().copied())),
            Self::Tests { args, profile } => {
                violations::guard(&install::workspace(), profile, || execute(cargo.args(args)))
            }
            Self::Script { path, flags } => {
                let mut script = Command::new(install::workspace().join(path));
                script.args(*flags).env("TENURE_PROGRAM", install::target().join("debug/tenure"));
                execute(script.envs([install::NO_CLIENT_ENV]).stdin(Stdio::null()))
            }
            Self::Build { args, list } => {
                let dir = list.parent().map_or(Ok(()), fs::create_dir_all);
                let file = dir.and_then(|()| fs::File::create(list));
                let file = file.map_err(|error| format!("{}: {error}", list.display()))?;
                execute(cargo.args(args).stdout(file))
            }
        }
    }
}

/// Collects the output in a file: a pipe would wait for any process that a test leaves behind.
fn capture(command: &mut Command, output: &mut String) -> io::Result<ExitStatus> {
    let log = tempfile::NamedTempFile::new()?;
    command.stdout(log.as_file().try_clone()?).stderr(log.as_file().try_clone()?);
    let status = command.stdin(Stdio::null()).status()?;
    output.push_str(&String::from_utf8_lossy(&fs::read(log.path())?));
    Ok(status)
}

/// Wraps a command so that it runs under `SCHED_IDLE`. If `chrt` is missing or not permitted, the
/// command runs at normal priority.
fn at_idle_priority(command: &Command) -> Command {
    let mut idle = Command::new("sh");
    idle.args(["-c", "chrt -i -p 0 $$; exec \"$@\"", "sh"]);
    idle.arg(command.get_program()).args(command.get_args());
    for (name, value) in command.get_envs() {
        match value {
            Some(value) => idle.env(name, value),
            None => idle.env_remove(name),
        };
    }
    idle
}
