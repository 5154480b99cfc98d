//! One step of `cargo xtask test`, and how it is run.

use std::fs;
use std::path::PathBuf;
use std::process::{Command, ExitStatus, Output, Stdio};
use std::time::Instant;

use xtask::{install, violations};

use super::shell;
use crate::tidy;

/// Hidden from the steps: many tools and libraries change their output when it is set, and a step
/// must behave the same in CI as on a developer's machine.
const CI: &str = "CI";

pub(super) struct Step {
    pub(super) name: &'static str,
    /// The shell command that runs this step alone.
    pub(super) command_line: String,
    pub(super) action: Action,
}

pub(super) enum Action {
    Cargo {
        args: Vec<String>,
        env: Option<(&'static str, &'static str)>,
    },
    /// Runs a script with `TENURE_PROGRAM` set to the binary under test.
    Script(&'static str),
    /// Builds all tests and writes the paths of their binaries to `list`.
    Build {
        args: Vec<String>,
        list: PathBuf,
    },
    /// Runs the tests, and fails on a safety violation in any attempt.
    Tests(Vec<String>),
    Tidy,
    Shellcheck,
}

impl Step {
    /// Runs the step and returns whether it passed.
    pub(super) fn run(&self) -> bool {
        println!("==> {}: {}", self.name, self.command_line);
        let started = Instant::now();
        let result = match &self.action {
            Action::Tidy => tidy::check(),
            Action::Shellcheck => shell::shellcheck().and_then(|mut command| status(&mut command)),
            Action::Cargo { args, env } => status(command(args).envs(*env)),
            Action::Tests(args) => {
                violations::guard(&install::workspace(), || status(&mut command(args)))
            }
            Action::Script(path) => {
                let mut script = Command::new(install::workspace().join(path));
                script.env("TENURE_PROGRAM", install::target().join("debug/tenure"));
                status(script.envs([install::NO_CLIENT_ENV]).env_remove(CI).stdin(Stdio::null()))
            }
            Action::Build { args, list } => {
                let dir = list.parent().map_or(Ok(()), fs::create_dir_all);
                let file = dir.and_then(|()| fs::File::create(list));
                file.map_err(|error| format!("{}: {error}", list.display()))
                    .and_then(|file| status(command(args).stdout(file)))
            }
        };
        self.report(started, &result)
    }

    /// Runs the step at idle priority, and returns its output if it fails. The output is captured
    /// because nextest's progress bar would overwrite it.
    pub(super) fn run_in_background(&self) -> Option<String> {
        let Action::Cargo { args, env } = &self.action else {
            return (!self.run()).then(String::new);
        };
        let started = Instant::now();
        let (result, output) = match at_idle_priority(command(args).envs(*env)).output() {
            Ok(Output { status, stdout, stderr }) => {
                (check_status(status), [stdout, stderr].concat())
            }
            Err(error) => (Err(format!("sh: {error}")), Vec::new()),
        };
        (!self.report(started, &result)).then(|| String::from_utf8_lossy(&output).into_owned())
    }

    fn report(&self, started: Instant, result: &Result<(), String>) -> bool {
        let seconds = started.elapsed().as_secs_f32();
        match result {
            Ok(()) => println!("<== {} ok, {seconds:.1} s", self.name),
            Err(why) => println!("<== {} FAILED after {seconds:.1} s: {why}", self.name),
        }
        result.is_ok()
    }
}

fn command(args: &[String]) -> Command {
    let mut command: Command = install::cargo();
    command.args(args).current_dir(install::workspace()).env_remove(CI);
    command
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
    idle.current_dir(install::workspace());
    idle
}

fn status(command: &mut Command) -> Result<(), String> {
    command.status().map_err(|error| error.to_string()).and_then(check_status)
}

fn check_status(status: ExitStatus) -> Result<(), String> {
    if status.success() { Ok(()) } else { Err(format!("it exited with {status}")) }
}
