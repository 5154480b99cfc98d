//! `cargo xtask fuzz`: runs the fuzz targets with fresh seeds, each in a process with a memory cap.
//!
//! A target is a test named `fuzz_NAME`; see `tests/fuzz`.

use std::fs;
use std::num::NonZero;
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};
use std::time::SystemTime;
use std::{io, thread};

use clap::Args;
use serde_json::Value;
use xtask::failure::{Failure, Outcome};
use xtask::install;

use crate::tidy;

const FUZZER_PACKAGE: &str = "tenure-fuzz";
/// Selecting these packages too enables the features of the whole workspace, so that the build is
/// shared with the other tests.
const TOP_LEVEL_PACKAGES: [&str; 4] = ["tenure-cli", "tenure-testkit", "tenure-bench", "xtask"];
/// The limit on each target's data segment.
const MEMORY_CAP_KIB: u32 = 512 << 10;

/// Options of `cargo xtask fuzz`.
#[derive(Args)]
pub(crate) struct FuzzArgs {
    /// Run only these targets [default: all, at the same time]
    #[arg(value_name = "TARGET")]
    targets: Vec<String>,
    /// Minutes of CPU time for each target
    #[arg(long, default_value_t = 10)]
    minutes: u64,
    /// Print and replay the input of one seed
    #[arg(long, requires = "targets", conflicts_with = "minutes")]
    seed: Option<u64>,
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
    if args.seed.is_none() {
        let (count, minutes) = (targets.len(), args.minutes);
        let cores = thread::available_parallelism().map_or(1, NonZero::get).min(count);
        let total = minutes.saturating_mul(count as u64).div_ceil(cores.max(1) as u64);
        println!("==> fuzzing {count} targets, {minutes} CPU minutes each: about {total} minutes");
    }
    let replay_commands: Vec<String> = thread::scope(|scope| {
        let runs: Vec<_> = targets.iter().map(|target| scope.spawn(|| target.run(args))).collect();
        runs.into_iter().filter_map(|run| run.join().expect("a run does not panic").err()).collect()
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

/// Builds the test programs that may contain targets.
fn build() -> Outcome<Vec<PathBuf>> {
    let metadata = tidy::metadata()
        .map_err(|reason| Failure::new("cannot read the manifests", reason, "fix them"))?;
    let uses_fuzzer = |package: &&Value| {
        let mut dependencies = package["dependencies"].as_array().into_iter().flatten();
        dependencies.any(|dependency| dependency["name"] == FUZZER_PACKAGE)
    };
    let packages = tidy::packages(&metadata).filter(uses_fuzzer);
    let packages = packages.filter_map(|package| package["name"].as_str());
    let mut cargo = install::cargo();
    cargo.args(["test", "--no-run", "--quiet", "--lib", "--test", "parsers"]);
    cargo.arg("--message-format=json-render-diagnostics").current_dir(install::workspace());
    for package in packages.chain([FUZZER_PACKAGE]).chain(TOP_LEVEL_PACKAGES) {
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
        match self.execute(args) {
            Ok(Output { status, stdout, stderr }) => {
                let output = String::from_utf8_lossy(&[stdout, stderr].concat()).into_owned();
                if status.success() {
                    let summary = output.split_once("fuzzed ").unwrap_or_default().1;
                    let summary = summary.lines().next().unwrap_or_default();
                    println!("{name:16} {}", if args.seed.is_some() { &output } else { summary });
                    return Ok(());
                }
                println!("==> {name} failed ({status}):\n{output}");
            }
            Err(error) => println!("==> {name} did not start: {error}"),
        }
        // A stack overflow or a failed allocation aborts the process before it can print its seed.
        let seed = fs::read(self.progress_file()).ok().and_then(|bytes| bytes.try_into().ok());
        let seed = seed.map(|seed| format!(" --seed {}", u64::from_le_bytes(seed)));
        Err(format!("cargo xtask fuzz {name}{}", seed.unwrap_or_default()))
    }

    fn execute(&self, args: &FuzzArgs) -> io::Result<Output> {
        let progress_file = self.progress_file();
        progress_file.parent().map_or(Ok(()), fs::create_dir_all)?;
        fs::write(&progress_file, "")?;
        let mut command = Command::new("sh");
        command.arg("-c").arg(format!("ulimit -d {MEMORY_CAP_KIB} && exec \"$@\"")).arg("sh");
        command.arg(&self.program).args(["--exact", "--nocapture", &self.test]);
        // Seeds advance more slowly than microseconds, so no run repeats those of an earlier one.
        let now = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_micros();
        command.env("TENURE_FUZZ_SEED", args.seed.map_or(now, u128::from).to_string());
        if args.seed.is_none() {
            command.env("TENURE_FUZZ_SECONDS", args.minutes.saturating_mul(60).to_string());
        }
        command.env("TENURE_FUZZ_PROGRESS", progress_file).output()
    }

    fn progress_file(&self) -> PathBuf {
        install::target().join("fuzz").join(&self.name)
    }
}
