//! `cargo xtask fuzz`: runs the fuzz targets under libFuzzer.
//!
//! A target is a test named `fuzz_NAME`; see `tests/fuzz`.

use std::fs;
use std::num::NonZero;
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};
use std::sync::Mutex;
use std::{io, iter, thread};

use clap::Args;
use serde_json::Value;
use xtask::failure::{Failure, Outcome};
use xtask::install;

use crate::repository;

const FUZZER_PACKAGE: &str = "tenure-fuzz";
/// Coverage instrumentation, as cargo-fuzz sets it up. Without a sanitizer it works on stable Rust,
/// and the workspace has no unsafe code for one to check.
const RUSTFLAGS: &str = "--cfg fuzzing --cfg fuzzing_libfuzzer -Cpasses=sancov-module \
    -Cllvm-args=-sanitizer-coverage-level=3 -Cllvm-args=-sanitizer-coverage-inline-8bit-counters \
    -Cllvm-args=-sanitizer-coverage-pc-table -Cllvm-args=-sanitizer-coverage-trace-compares";
/// An input hangs if it takes a minute.
const LIBFUZZER_OPTIONS: &str = "-dict=dictionary -max_len=65536 -rss_limit_mb=1024 -timeout=60";

/// Options of `cargo xtask fuzz`.
#[derive(Args)]
pub(crate) struct FuzzArgs {
    /// Run only these targets [default: all]
    #[arg(value_name = "TARGET")]
    targets: Vec<String>,
    /// Minutes for each target
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..))]
    minutes: u64,
    /// Replay an input that has failed
    #[arg(long, value_name = "FILE", requires = "targets", conflicts_with = "minutes")]
    input: Option<PathBuf>,
}

struct Target {
    name: String,
    /// The full name of the test.
    test: String,
    program: PathBuf,
}

/// Runs the command.
pub(crate) fn run(args: &FuzzArgs) -> Outcome {
    let mut targets = Vec::new();
    for program in build()? {
        let tests = stdout_of(Command::new(&program).args(["--list", "fuzz_"]))?;
        targets.extend(tests.lines().filter_map(|line| {
            let test = line.strip_suffix(": test")?;
            let name = test.rsplit("::").next()?.strip_prefix("fuzz_")?;
            Some(Target { name: name.into(), test: test.into(), program: program.clone() })
        }));
    }
    targets.sort_by(|left, right| left.name.cmp(&right.name));
    let names: Vec<_> = targets.iter().map(|target| target.name.clone()).collect();
    if let Some(unknown) = args.targets.iter().find(|name| !names.contains(name)) {
        let next = format!("choose from {}", names.join(", "));
        return Err(Failure::new("cannot fuzz", format!("there is no target {unknown}"), next));
    }
    targets.retain(|target| args.targets.is_empty() || args.targets.contains(&target.name));
    let cores = thread::available_parallelism().map_or(1, NonZero::get);
    if args.input.is_none() {
        let (count, minutes) = (targets.len(), args.minutes);
        let total = minutes.saturating_mul(count.div_ceil(cores) as u64);
        println!("==> fuzzing {count} targets, {minutes} minutes each: about {total} minutes");
    }
    let queue = Mutex::new(targets.iter());
    let next_target = || queue.lock().ok()?.next();
    let work = || Vec::from_iter(iter::from_fn(next_target).filter_map(|it| it.run(args).err()));
    let replay_commands: Vec<String> = thread::scope(|scope| {
        let workers: Vec<_> = (0..cores).map(|_| scope.spawn(work)).collect();
        workers
            .into_iter()
            .flat_map(|worker| worker.join().expect("a run does not panic"))
            .collect()
    });
    if replay_commands.is_empty() {
        return Ok(());
    }
    Err(Failure::new(
        format!("{} of {} targets failed", replay_commands.len(), targets.len()),
        "see their output above",
        format!("replay with: {}", replay_commands.join("   |   ")),
    ))
}

/// Builds the test programs that may contain targets, with instrumentation.
fn build() -> Outcome<Vec<PathBuf>> {
    let metadata = repository::metadata()
        .map_err(|reason| Failure::new("cannot read the manifests", reason, "fix them"))?;
    let uses_fuzzer = |package: &&Value| {
        let mut dependencies = package["dependencies"].as_array().into_iter().flatten();
        dependencies.any(|dependency| dependency["name"] == FUZZER_PACKAGE)
    };
    let packages = repository::packages(&metadata).filter(uses_fuzzer);
    let packages = packages.filter_map(|package| package["name"].as_str());
    let mut cargo = install::cargo();
    cargo.args(["test", "--no-run", "--quiet", "--lib", "--test", "parsers"]);
    // With an explicit target, build scripts and macros are not instrumented.
    cargo.args(["--profile=fuzz", "--target=host-tuple"]).env("RUSTFLAGS", RUSTFLAGS);
    cargo.arg("--message-format=json-render-diagnostics").current_dir(install::workspace());
    for package in packages.chain([FUZZER_PACKAGE]) {
        cargo.args(["--package", package]);
    }
    let test_program = |line: &str| {
        let artifact: Value = serde_json::from_str(line).ok()?;
        let program = artifact["executable"].as_str().map(PathBuf::from);
        program.filter(|_| artifact["profile"]["test"] == true)
    };
    Ok(stdout_of(&mut cargo)?.lines().filter_map(test_program).collect())
}

fn stdout_of(command: &mut Command) -> Outcome<String> {
    let reason = match command.stderr(Stdio::inherit()).output() {
        Ok(output) if output.status.success() => {
            return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
        }
        Ok(output) => format!("it exited with {}", output.status),
        Err(error) => error.to_string(),
    };
    Err(Failure::new(format!("{command:?} failed"), reason, "see above"))
}

impl Target {
    /// Prints the target's result. The error is the command that replays its failure.
    fn run(&self, args: &FuzzArgs) -> Result<(), String> {
        let name = &self.name;
        let (has_passed, log) = match self.execute(args) {
            Ok(output) => (output.status.success(), String::from_utf8_lossy(&output.stderr).into()),
            Err(error) => (false, error.to_string()),
        };
        if has_passed {
            // "#1234 DONE cov: 567 ft: ...": the inputs, and the edges that they have covered.
            let summary = log.lines().find(|line| line.contains("DONE")).unwrap_or("passed");
            println!("{name:16} {summary}");
            return Ok(());
        }
        // Leave out the progress, and the input, which bolero prints with a line for each byte.
        let is_byte = |line: &str| line.trim().trim_end_matches(',').parse::<u8>().is_ok();
        let lines = log.lines().filter(|line| !line.starts_with('#') && !is_byte(line));
        println!("==> {name} failed:\n{}", Vec::from_iter(lines).join("\n"));
        let saved = log.lines().find_map(|line| line.split_once("Test unit written to "));
        let input = saved.map(|(_, file)| format!(" --input {}", self.dir().join(file).display()));
        Err(format!("cargo xtask fuzz {name}{}", input.unwrap_or_default()))
    }

    fn execute(&self, args: &FuzzArgs) -> io::Result<Output> {
        let dir = self.dir();
        fs::create_dir_all(dir.join("corpus"))?;
        // bolero splits the options at spaces, so they name files relative to the directory.
        let inputs = match &args.input {
            Some(input) => fs::write(dir.join("replay"), fs::read(input)?).map(|()| "replay")?,
            None => "corpus",
        };
        let seconds = args.minutes.saturating_mul(60);
        let options = format!("{LIBFUZZER_OPTIONS} -max_total_time={seconds} {inputs}");
        let mut command = Command::new(&self.program);
        command.args(["--exact", "--nocapture", &self.test]).current_dir(&dir);
        command.env("TENURE_FUZZ_DIR", &dir).env("BOLERO_LIBFUZZER_ARGS", options).output()
    }

    /// Keeps the target's corpus between runs, and the inputs that have failed.
    fn dir(&self) -> PathBuf {
        install::target().join("fuzz-data").join(&self.name)
    }
}
