//! Runs one `tenure` command and captures its output and exit code.

use std::{
    fs::File,
    io::{Read, Seek},
    path::Path,
    process::{Child, Command, Stdio},
    time::Duration,
};

use serde_json::Value;
use tenure_testkit::{assert_safe, assert_safe_eq};

use super::{
    journal::Entry,
    process::{program, wait_timeout},
};

/// On a busy host, an unoptimised restore of a full ledger takes about a minute.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(100);

/// A command that has not been run yet.
#[derive(Debug)]
pub(crate) struct CliCommand {
    command: Command,
    args: String,
}

/// Builds a `tenure` command from whitespace-separated arguments.
pub(crate) fn tenure(args: &str) -> CliCommand {
    let mut command = program();
    command.args(args.split_whitespace());
    // Isolate the program from the state of the user who runs the tests.
    command.env("XDG_RUNTIME_DIR", "/nonexistent/runtime");
    command.env("XDG_STATE_HOME", "/nonexistent/state").env("HOME", "/nonexistent/home");
    command.env("TENURE_ELECTIONS", "/nonexistent/state/tenure/elections");
    CliCommand { command, args: args.to_owned() }
}

/// Runs a command on a pty, using `script`, until it prompts. Returns the process and its output so
/// far.
#[track_caller]
pub(crate) fn run_until_prompt(args: &str) -> (Child, String) {
    let mut terminal = Command::new("script");
    terminal.args(["-qec", &format!("{} {args}", env!("CARGO_BIN_EXE_tenure")), "/dev/null"]);
    let mut terminal = terminal.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
    let mut output = String::new();
    let mut byte = [0];
    while !output.contains("[y/N]") {
        let length = terminal.stdout.as_mut().unwrap().read(&mut byte).unwrap();
        assert_eq!(length, 1, "exited early: {output}");
        output.push(char::from(byte[0]));
    }
    (terminal, output)
}

impl CliCommand {
    pub(crate) fn env(mut self, name: &str, value: impl AsRef<std::ffi::OsStr>) -> Self {
        self.command.env(name, value);
        self
    }

    /// Keeps the user's local elections under `dir`.
    pub(crate) fn elections_dir(self, dir: &Path) -> Self {
        self.env("TENURE_ELECTIONS", dir.join("tenure/elections"))
    }

    pub(crate) fn url(self, url: &str) -> Self {
        self.env("TENURE_URL", url)
    }

    pub(crate) fn dir(self, dir: &Path) -> Self {
        self.env("TENURE_DIR", dir)
    }

    /// Runs `program`, a copy of the binary, as another user.
    pub(crate) fn with_user(self, user: u32, program: &Path) -> Self {
        let mut launcher = Command::new("setpriv");
        launcher.args([format!("--reuid={user}"), format!("--regid={user}")]);
        launcher.arg("--clear-groups").arg(program).current_dir("/");
        self.wrap_in(launcher)
    }

    /// Runs the command through a launcher that execs it. `args` is the launcher's command line.
    pub(crate) fn started_by(self, args: &str) -> Self {
        let mut args = args.split_whitespace();
        let mut launcher = Command::new(args.next().unwrap());
        launcher.args(args).arg(self.command.get_program());
        self.wrap_in(launcher)
    }

    fn wrap_in(mut self, mut launcher: Command) -> Self {
        launcher.args(self.command.get_args());
        for (name, value) in self.command.get_envs() {
            match value {
                Some(value) => launcher.env(name, value),
                None => launcher.env_remove(name),
            };
        }
        launcher.stdin(Stdio::null());
        self.command = launcher;
        self
    }

    /// Redirects stdin from this file.
    pub(crate) fn input(mut self, path: &Path) -> Self {
        self.command.stdin(File::open(path).unwrap());
        self
    }

    /// Appends an argument, which may contain spaces.
    pub(crate) fn arg(mut self, arg: impl AsRef<std::ffi::OsStr>) -> Self {
        self.args.push_str(&format!(" {}", arg.as_ref().to_string_lossy()));
        self.command.arg(arg);
        self
    }

    #[track_caller]
    pub(crate) fn run(mut self) -> CliOutput {
        let mut out = tempfile::tempfile().unwrap();
        let mut err = tempfile::tempfile().unwrap();
        self.command.stdout(out.try_clone().unwrap()).stderr(err.try_clone().unwrap());
        let mut child = self.command.spawn().unwrap();
        let status = wait_timeout(&mut child, COMMAND_TIMEOUT);
        if status.is_none() {
            let _ = child.kill();
            let _ = child.wait();
        }
        let output = CliOutput {
            args: self.args,
            code: status.and_then(|status| status.code()),
            out: read(&mut out),
            err: read(&mut err),
        };
        assert!(status.is_some(), "did not exit within {COMMAND_TIMEOUT:?}: {output:?}");
        output
    }

    /// Runs the command and asserts that it exits with 0.
    #[track_caller]
    pub(crate) fn ok(self) -> CliOutput {
        self.run().expect(0)
    }
}

fn read(file: &mut File) -> String {
    let mut bytes = Vec::new();
    file.rewind().unwrap();
    file.read_to_end(&mut bytes).unwrap();
    String::from_utf8(bytes).unwrap()
}

/// The result of a finished command.
#[derive(Debug)]
pub(crate) struct CliOutput {
    /// Only read by `Debug`, in failure messages.
    #[allow(dead_code)]
    args: String,
    /// `None` if the process was killed by a signal.
    pub(crate) code: Option<i32>,
    pub(crate) out: String,
    pub(crate) err: String,
}

impl CliOutput {
    #[track_caller]
    pub(crate) fn expect(self, code: i32) -> Self {
        assert_eq!(self.code, Some(code), "{self:#?}");
        self
    }

    /// For safety: asserts that the request did not succeed. It may have timed out.
    #[track_caller]
    pub(crate) fn assert_rejected(self) -> Self {
        assert_safe!(self.code != Some(0), "the request was accepted: {self:#?}");
        self
    }

    /// For safety: asserts that a job, which would print something, did not run.
    #[track_caller]
    pub(crate) fn assert_not_run(self) -> Self {
        assert_safe!(self.out.is_empty(), "the job ran: {self:#?}");
        self
    }

    /// For safety: asserts that `echo ran` did not run beside the command of this `child_started`
    /// event. On a stalled machine, that command may have lost its lease and exited.
    #[track_caller]
    pub(crate) fn assert_excluded_by(self, started: &Entry) -> Self {
        assert_safe!(!self.out.contains("ran\n") || !started.is_child_running(), "{self:#?}");
        self
    }

    /// Asserts that `config get` printed this acknowledged value. A timeout is not a violation.
    #[track_caller]
    pub(crate) fn assert_value(self, value: &str) {
        const EXIT_NOT_FOUND: i32 = 6;
        if matches!(self.code, Some(0 | EXIT_NOT_FOUND)) {
            assert_safe_eq!(self.out, format!("{value}\n"), "a write is lost: {self:#?}");
        }
        self.expect(0);
    }

    /// All of standard output, as one JSON value.
    #[track_caller]
    pub(crate) fn json(&self) -> Value {
        serde_json::from_str(&self.out).unwrap_or_else(|error| panic!("{error}: {self:#?}"))
    }

    /// Standard output, one JSON value per line.
    #[track_caller]
    pub(crate) fn json_lines(&self) -> Vec<Value> {
        let parse =
            |line| serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {self:#?}"));
        self.out.lines().map(parse).collect()
    }

    /// Asserts that stderr has one error message (error, why, next) that contains all `fragments`.
    #[track_caller]
    pub(crate) fn assert_error(&self, fragments: &[&str]) {
        assert_error(&self.err, fragments);
    }
}

/// Asserts that `text` ends with one three-part error message that contains all `fragments`. Log
/// lines may precede it.
#[track_caller]
pub(crate) fn assert_error(text: &str, fragments: &[&str]) {
    // A command that has begun its work logs the three parts on one line.
    let unfold = |line: &str| match line.split_once("Z ERROR ").filter(|_| line.contains(" (why: "))
    {
        Some((_, error)) => format!("error: {error}\n")
            .replace(" (why: ", "\n  why: ")
            .replace("; next: ", "\n  next: "),
        None => format!("{line}\n"),
    };
    let text: &str = &text.lines().map(unfold).collect::<String>();
    let parts = ["error: ", "  why: ", "  next: "];
    for part in parts {
        let count = text.lines().filter(|line| line.starts_with(part)).count();
        assert_eq!(count, 1, "one line begins with {part:?} in {text:?}");
    }
    let message = &text[text.find("error: ").unwrap_or(0)..];
    for fragment in fragments {
        assert!(message.contains(fragment), "{fragment:?} is not in {message:?}");
    }
    assert!(!text.contains("panicked"), "{text}");
}
