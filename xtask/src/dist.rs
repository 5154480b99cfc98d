//! `cargo xtask dist`: builds and tests the release artifacts, on Debian for x86-64.
//!
//! All packages of an architecture contain the same statically linked binary with all stores, which
//! runs on any Linux, even in an empty root.

mod check;
mod contents;
mod cross;
mod deb;
mod image;
mod packages;
mod plan;
mod portable;
mod program;
mod sbom;
mod support;
mod tree;

use std::{
    collections::BTreeMap,
    fs,
    path::{self, Path, PathBuf},
    process::Command,
    time::Instant,
};

use clap::Args;
use rustix::{fs::Mode, process::umask};
use xtask::{failure::Outcome, install};

use self::{
    plan::{Part, Plan, Step},
    program::{Arch, Program},
    support::{output, output_text, with_path, write},
};

const CHECKSUMS: &str = "SHA256SUMS";

/// What to ship.
#[derive(Args)]
pub(crate) struct DistArgs {
    /// Package this binary instead of building any; repeat it for the other architecture
    #[arg(long, value_name = "FILE")]
    program: Vec<PathBuf>,
    /// Where the packages go [default: target/packages]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Build and test only these parts, and keep the other files
    #[arg(long, value_name = "PART", value_delimiter = ',')]
    only: Vec<Part>,
    /// Number of parallel build jobs
    #[arg(long, default_value_t = 2)]
    jobs: u16,
}

/// Runs the command.
pub(crate) fn run(args: &DistArgs) -> Outcome {
    // Make everything world-readable: unpacking the archive in / applies its modes to the existing
    // directories.
    umask(Mode::WGRP | Mode::WOTH);
    let given = program::open_all(&args.program)?;
    let plan = Plan::new(&args.only, &given.keys().copied().collect::<Vec<_>>())?;
    for part in &plan.skipped {
        println!("skipped, because no --program is for its architecture: {part}");
    }
    let out = prepare_out_dir(args)?;
    let mut release = Release { programs: given, out, jobs: args.jobs };
    let started_at = Instant::now();
    for (index, step) in plan.steps.iter().enumerate() {
        let position = format!("[{}/{}]", index + 1, plan.steps.len());
        println!("==> {position} {step}");
        let step_started_at = Instant::now();
        let result = release.run(*step);
        let seconds = step_started_at.elapsed().as_secs_f32();
        if result.is_err() {
            println!("<== {position} FAILED after {seconds:.1} s");
            println!("to resume, repeat the command with --only {}", plan.remaining_parts(index));
            return result;
        }
        println!("<== {position} ok, {seconds:.1} s");
    }
    write_checksums(&release.out)?;
    let seconds = started_at.elapsed().as_secs();
    println!("done in {} min {} s: {}", seconds / 60, seconds % 60, release.out.display());
    Ok(())
}

/// Creates the output directory. Only a run without options empties it: `--out` may name a
/// directory with other files, and `--program` a file of an earlier run.
fn prepare_out_dir(args: &DistArgs) -> Outcome<PathBuf> {
    let out = args.out.clone().unwrap_or_else(|| install::target().join("packages"));
    if args.out.is_none() && args.only.is_empty() && args.program.is_empty() {
        let _ = fs::remove_dir_all(&out);
    }
    with_path(&out, fs::create_dir_all(&out))?;
    // A failed run must not leave checksums that look like a finished release.
    let _ = fs::remove_file(out.join(CHECKSUMS));
    with_path(&out, path::absolute(&out))
}

/// The state that the steps share.
struct Release {
    programs: BTreeMap<Arch, Program>,
    out: PathBuf,
    jobs: u16,
}

impl Release {
    /// Runs a step. The plan puts the build of a program before the steps that use it.
    fn run(&mut self, step: Step) -> Outcome {
        let out = &self.out;
        let programs: Vec<_> = self.programs.values().collect();
        match step {
            Step::Workflow => check::workflow(),
            Step::Kubernetes => packages::kubernetes(out),
            Step::Clients => packages::clients(out),
            Step::Build(arch) => {
                self.programs.insert(arch, Program::build(arch, self.jobs)?);
                Ok(())
            }
            Step::Package(arch) => packages::system(&self.programs[&arch], out),
            Step::Run(Arch::X86_64) => {
                check::empty_root(&self.programs[&Arch::X86_64].path)?;
                check::units()?;
                check::debian(&deb::path(Arch::X86_64, out))
            }
            Step::Run(Arch::Arm64) => check::emulated_arm64(&deb::path(Arch::Arm64, out)),
            Step::Image => image::make(&programs, out),
            Step::TenureNode => packages::tenure_node(&programs, out),
            Step::Portable => portable::check(&self.programs[&Arch::X86_64].path, self.jobs),
        }
    }
}

/// Lists every file of the output directory in the format of `sha256sum --check`.
fn write_checksums(out: &Path) -> Outcome {
    let mut find = Command::new("find");
    let listing = output_text(find.args([".", "-type", "f", "-printf", "%P\n"]).current_dir(out))?;
    let mut files: Vec<_> = listing.lines().collect();
    if files.is_empty() {
        return Ok(());
    }
    files.sort_unstable();
    let checksums = output(Command::new("sha256sum").arg("--").args(&files).current_dir(out))?;
    write(&out.join(CHECKSUMS), checksums)?;
    for file in files.into_iter().chain([CHECKSUMS]) {
        println!("{}", out.join(file).display());
    }
    Ok(())
}
