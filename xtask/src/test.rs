//! `cargo xtask test`: every check of the repository.
//!
//! Tests wait for most of their time. What looks at the sources alone therefore runs beside them, when
//! nobody else needs the processor.

use std::fs;
use std::panic::resume_unwind;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Output, Stdio};
use std::thread;
use std::time::Instant;

use clap::Args;

use xtask::failure::{Failure, Outcome};
use xtask::{install, violations};

use crate::tidy;

/// What to leave out.
#[derive(Args)]
pub(crate) struct TestArgs {
    /// Leave out the docs and the end-to-end tests with real processes and servers
    #[arg(long)]
    quick: bool,
    /// Run the remaining steps after one has failed
    #[arg(long)]
    keep_going: bool,
    /// Compile with this many jobs at a time
    #[arg(long, default_value_t = 2)]
    jobs: u16,
}

/// What needs no server and no cluster of processes: the end-to-end tests are the integration
/// tests of the binary's package.
const QUICK: &str = "not (package(tenure-cli) and kind(test)) and not package(tenure-testkit)";

/// The packages for other languages: each has its own linters and tests, and all play the shared cases.
const PACKAGES: [(&str, &str); 6] = [
    ("Python", "clients/python/check"),
    ("TypeScript", "clients/typescript/check"),
    ("Go", "clients/go/check"),
    ("Java", "clients/java/check"),
    ("the program as a package", "clients/program/check"),
    ("shared cases", "clients/cases/check"),
];

/// One step: its name, and what it does.
struct Step {
    name: &'static str,
    alone: String,
    work: Work,
}

enum Work {
    Cargo {
        args: Vec<String>,
        env: Option<(&'static str, &'static str)>,
    },
    /// A script of the repository, which is told where the program under test is.
    Script(&'static str),
    /// Builds all tests, and writes to this file where they are.
    Build {
        args: Vec<String>,
        list: PathBuf,
    },
    /// Runs the tests, and fails on a safety violation in any attempt.
    Tests(Vec<String>),
    Tidy,
}

/// What is done, in this order.
struct Plan {
    first: Vec<Step>,
    tests: Step,
    /// Beside the tests.
    beside: Vec<Step>,
    /// After the tests, with the program that was built for them.
    last: Vec<Step>,
}

/// Runs the steps. The first failure ends the run unless told otherwise; what runs at the same time
/// comes to its end.
pub(crate) fn run(args: &TestArgs) -> Outcome {
    let started = Instant::now();
    println!("==> tools: git, rustfmt, clippy, nextest");
    install::git()?;
    install::components()?;
    install::nextest()?;
    // The servers come over the network while the compiler works.
    let servers = (!args.quick).then(|| thread::spawn(install::servers));
    // Tests say there what this machine cannot do.
    let not_done = install::workspace().join("target/tmp/not-done");
    let _ = fs::remove_dir_all(&not_done);
    let plan = plan(args);
    let count = plan.first.len() + plan.beside.len() + plan.last.len() + 1;
    let mut failed: Vec<&Step> = Vec::new();
    for step in &plan.first {
        if (failed.is_empty() || args.keep_going) && !step.run() {
            failed.push(step);
        }
    }
    // A package that is half installed is left to nobody.
    let servers = servers.map(|it| it.join().unwrap_or_else(|panic| resume_unwind(panic)));
    if failed.is_empty() || args.keep_going {
        servers.unwrap_or(Ok(()))?;
        thread::scope(|scope| {
            let beside = scope.spawn(|| {
                let most = if args.keep_going { usize::MAX } else { 1 };
                let failed = plan.beside.iter().filter_map(|step| Some((step, step.run_beside()?)));
                failed.take(most).collect::<Vec<_>>()
            });
            if !plan.tests.run() {
                failed.push(&plan.tests);
            }
            if !beside.is_finished() {
                println!("==> waiting for what runs beside the tests");
            }
            for (step, said) in beside.join().unwrap_or_else(|panic| resume_unwind(panic)) {
                println!("==> {} failed beside the tests:\n{said}", step.name);
                failed.push(step);
            }
        });
    }
    for step in &plan.last {
        if (failed.is_empty() || args.keep_going) && !step.run() {
            failed.push(step);
        }
    }
    let missing = tests_not_done(&not_done);
    if !missing.is_empty() {
        println!("{} tests were not done, because of this machine:", missing.len());
        missing.iter().for_each(|line| println!("  {line}"));
    }
    if failed.is_empty() {
        println!("all {count} steps passed in {:.1} s", started.elapsed().as_secs_f32());
        return Ok(());
    }
    let names: Vec<&str> = failed.iter().map(|step| step.name).collect();
    let alone: Vec<&str> = failed.iter().map(|step| step.alone.as_str()).collect();
    Err(Failure::new(
        format!("`cargo xtask test` failed at: {}", names.join(", ")),
        "see the output of that step above",
        format!("{} failed; run it alone: {}", names.join(", "), alone.join("   |   ")),
    ))
}

/// One line for each test that this machine could not do: which, and why.
fn tests_not_done(dir: &Path) -> Vec<String> {
    let files = fs::read_dir(dir).into_iter().flatten().flatten();
    let line = |file: fs::DirEntry| {
        let why = fs::read_to_string(file.path()).unwrap_or_default();
        format!("{}: {why}", file.file_name().to_string_lossy())
    };
    let mut lines: Vec<_> = files.map(line).collect();
    lines.sort();
    lines
}

fn plan(args: &TestArgs) -> Plan {
    let jobs = format!("-j{}", args.jobs);
    let list = install::workspace().join("target/tmp/tests.json");
    let mut first = vec![
        cargo("format", None, &["fmt", "--all", "--check"]),
        Step { name: "tidy", alone: "cargo xtask tidy".into(), work: Work::Tidy },
    ];
    let lint = ["clippy", "--workspace", "--all-targets", &jobs, "--", "-D", "warnings"];
    let mut beside = vec![cargo("lint", None, &lint)];
    // For nextest, `-j` is the number of tests at a time, which `.config/nextest.toml` says.
    let mut tests = vec!["nextest", "run", "--workspace", "--build-jobs", &jobs[2..]];
    if args.quick {
        tests.extend(["-E", QUICK]);
    } else {
        beside.extend(mixes(&jobs));
        let docs = ["doc", "--workspace", "--no-deps", &jobs];
        beside.push(cargo("docs", Some(("RUSTDOCFLAGS", "-D warnings")), &docs));
        first.push(cargo("examples in docs", None, &["test", "--doc", "--workspace", &jobs]));
    }
    first.push(build(&jobs, &list));
    // A shell would take the brackets for its own.
    let alone = format!("cargo {}", tests.join(" ")).replace(QUICK, &format!("'{QUICK}'"));
    // Cargo would wait for the lints, which hold its lock.
    let list = list.display().to_string();
    tests.splice(2..5, ["--binaries-metadata", &list]);
    let work = Work::Tests(tests.iter().map(ToString::to_string).collect());
    let tests = Step { name: "tests", alone, work };
    let last = PACKAGES.iter().filter(|_| !args.quick).map(|(name, path)| script(name, path));
    Plan { first, tests, beside, last: last.collect() }
}

fn script(name: &'static str, path: &'static str) -> Step {
    let alone = format!("TENURE_PROGRAM=$PWD/target/debug/tenure {path}");
    Step { name, alone, work: Work::Script(path) }
}

fn build(jobs: &str, list: &Path) -> Step {
    let args = ["nextest", "list", "--workspace", "--build-jobs", &jobs[2..]];
    let alone = format!("cargo {}", args.join(" "));
    let only = ["--list-type", "binaries-only", "--message-format", "json"];
    let args = args.iter().chain(&only).map(ToString::to_string).collect();
    Step { name: "build", alone, work: Work::Build { args, list: list.to_path_buf() } }
}

/// The library without any store, and with each alone. "All" is what the lints look at. Pairs
/// add nothing: no code of it asks for two features at once, as `cargo xtask tidy` makes sure,
/// so what a mix lacks is lacking with one of its features alone, and what clashes in it clashes
/// when all are on. This package comes along, as its `Cargo.toml` saves each mix its own macros.
fn mixes(jobs: &str) -> Vec<Step> {
    let mixes =
        ["", "client", "tls", "quorum", "redis", "etcd", "zookeeper", "postgres", "kubernetes"];
    let check = |mix: &str, env| {
        let features = format!("--features={mix}");
        let packages = ["check", "-q", "-p", "tenure", "-p", "xtask"];
        let args = [&packages[..], &["--no-default-features", &features, jobs]].concat();
        cargo("features", env, &args)
    };
    // The code for macOS and Windows, as far as Linux can check it: see the library's `build.rs`.
    let portable = check("", Some(("TENURE_BUILD_PORTABLE", "1")));
    mixes.iter().map(|mix| check(mix, None)).chain([portable]).collect()
}

fn cargo(name: &'static str, env: Option<(&'static str, &'static str)>, args: &[&str]) -> Step {
    let prefix = env.map(|(key, value)| format!("{key}='{value}' ")).unwrap_or_default();
    Step {
        name,
        alone: format!("{prefix}cargo {}", args.join(" ")),
        work: Work::Cargo { args: args.iter().map(ToString::to_string).collect(), env },
    }
}

impl Step {
    /// Runs the step, and says whether it passed.
    fn run(&self) -> bool {
        println!("==> {}: {}", self.name, self.alone);
        let begun = Instant::now();
        let verdict = match &self.work {
            Work::Tidy => tidy::check(),
            Work::Cargo { args, env } => status(command(args).envs(*env)),
            Work::Tests(args) => {
                violations::guard(&install::workspace(), || status(&mut command(args)))
            }
            Work::Script(path) => {
                let mut script = Command::new(install::workspace().join(path));
                script.env("TENURE_PROGRAM", install::target().join("debug/tenure"));
                status(script.stdin(Stdio::null()))
            }
            Work::Build { args, list } => {
                let dir = list.parent().map_or(Ok(()), fs::create_dir_all);
                let file = dir.and_then(|()| fs::File::create(list));
                file.map_err(|error| format!("{}: {error}", list.display()))
                    .and_then(|file| status(command(args).stdout(file)))
            }
        };
        self.judge(begun, &verdict)
    }

    /// Like [`Self::run`] while tests run: the step yields the processor to them. Gives what it
    /// said when it fails: on a terminal, the tests would draw their progress over that.
    fn run_beside(&self) -> Option<String> {
        let Work::Cargo { args, env } = &self.work else {
            return (!self.run()).then(String::new);
        };
        let begun = Instant::now();
        let (verdict, said) = match at_leisure(command(args).envs(*env)).output() {
            Ok(Output { status, stdout, stderr }) => (ended(status), [stdout, stderr].concat()),
            Err(error) => (Err(format!("sh: {error}")), Vec::new()),
        };
        (!self.judge(begun, &verdict)).then(|| String::from_utf8_lossy(&said).into_owned())
    }

    fn judge(&self, begun: Instant, verdict: &Result<(), String>) -> bool {
        let seconds = begun.elapsed().as_secs_f32();
        match verdict {
            Ok(()) => println!("<== {} ok, {seconds:.1} s", self.name),
            Err(why) => println!("<== {} FAILED after {seconds:.1} s: {why}", self.name),
        }
        verdict.is_ok()
    }
}

fn command(args: &[String]) -> Command {
    let mut command: Command = install::cargo();
    command.args(args).current_dir(install::workspace());
    command
}

/// Wraps a command so that it gets the processor only when nobody else wants it. Where the machine
/// has no `chrt`, or forbids that, it runs like any other.
fn at_leisure(command: &Command) -> Command {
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
    command.status().map_err(|error| error.to_string()).and_then(ended)
}

fn ended(status: ExitStatus) -> Result<(), String> {
    if status.success() { Ok(()) } else { Err(format!("it ended with {status}")) }
}
