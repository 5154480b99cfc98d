//! `cargo xtask test`: runs one tier, or every tier that this machine supports.
//!
//! Tests spend most of their time waiting, so the lints and the simulator run beside them at idle
//! priority.

mod plan;
mod shell;
mod step;

use std::panic::resume_unwind;
use std::path::Path;
use std::time::Instant;
use std::{env, fs, thread};

use xtask::failure::{Failure, Outcome};
use xtask::install;
use xtask::tier::{Selection, Tier};

pub(crate) use self::plan::TestArgs;
use self::plan::{Plan, Tools};
use self::step::{FailedStep, Step};
use crate::basic::BasicTests;

/// Runs the steps. Without `--keep-going`, no new step starts after a failure.
pub(crate) fn run(args: &TestArgs) -> Outcome {
    let started = Instant::now();
    let in_ci = env::var("CI").is_ok_and(|value| value == "true");
    let must_run_all = in_ci || args.tier.is_some();
    let mut selection = match args.tier {
        Some(tier) => Selection::new(&[tier]),
        None if args.quick => Selection::new(&[Tier::Lint, Tier::Basic, Tier::Unit]),
        None => Selection::new(Tier::all()),
    };
    selection.ready.retain(|tier| !args.skip.contains(tier));
    let metadata = crate::repository::metadata().map_err(|why| {
        Failure::new("cannot read the manifests", why, "fix that, then try again")
    })?;
    let basic = BasicTests::new(&metadata);
    install::announce(&selection);
    let (tools, mut notes) = install_tools(&mut selection, in_ci)?;
    if must_run_all {
        selection.deny_skips()?;
    }
    // `skip_test` writes one file here for each skipped test.
    let skip_dir = install::workspace().join("target/tmp/not-done");
    let _ = fs::remove_dir_all(&skip_dir);

    let Plan { alone, builds, .. } = Plan::new(args, &selection.ready, tools, &basic);
    let mut failed = Vec::new();
    run_in_order(&alone, args, &mut failed);
    if !failed.is_empty() && !args.keep_going {
        return Err(report(&failed));
    }
    // Download the servers while the compiler runs.
    let installer = thread::spawn(move || {
        install::servers_for(&mut selection);
        selection
    });
    run_in_order(&builds, args, &mut failed);
    // Wait even after a failure, so that no package is left half installed.
    let mut selection = installer.join().unwrap_or_else(|panic| resume_unwind(panic));
    let plan = Plan::new(args, &selection.ready, tools, &basic);
    if failed.is_empty() || args.keep_going {
        if must_run_all {
            selection.deny_skips()?;
        }
        run_stages(&plan, args, &mut failed);
        run_in_order(&plan.last, args, &mut failed);
    }

    for (tiers, failure) in &selection.skipped {
        let names: Vec<_> = tiers.iter().map(Tier::to_string).collect();
        notes.push(format!("skipped {}: {failure}", names.join(", ")));
    }
    notes.iter().for_each(|note| println!("{note}"));
    if !failed.is_empty() {
        return Err(report(&failed));
    }
    // After a failure, this list would push the cause out of the end of the log.
    print_skipped_tests(&skip_dir);
    println!("all steps passed in {:.1} s", started.elapsed().as_secs_f32());
    Ok(())
}

/// Ends the log with the causes.
fn report(failed: &[FailedStep<'_>]) -> Failure {
    for FailedStep { step, output } in failed {
        println!("==> {} failed:\n{output}", step.name);
    }
    let names: Vec<&str> = failed.iter().map(|it| it.step.name.as_str()).collect();
    let commands: Vec<&str> = failed.iter().map(|it| it.step.command_line.as_str()).collect();
    Failure::new(
        format!("`cargo xtask test` failed at: {}", names.join(", ")),
        "see the output of that step above",
        format!("{} failed; run it alone: {}", names.join(", "), commands.join("   |   ")),
    )
}

/// Installs the tools that are needed before the build. Also returns a note for each tool that a
/// tier has to do without; in CI that is an error.
fn install_tools(selection: &mut Selection, in_ci: bool) -> Outcome<(Tools, Vec<String>)> {
    println!("==> tools");
    selection.require(&[Tier::Lint, Tier::Clients], install::git);
    selection.require(&[Tier::Lint], install::components);
    let mut tools =
        Tools { nextest: true, openssl: true, deny: true, shellcheck: true, mdbook: true };
    let mut notes = Vec::new();
    let mut need_nextest = vec![Tier::E2e, Tier::Stores, Tier::System, Tier::Compat];
    if in_ci {
        need_nextest.push(Tier::Unit);
    }
    if selection.ready.iter().any(|tier| tier.filter().is_some())
        && let Err(failure) = install::nextest()
    {
        tools.nextest = false;
        notes.push(format!("the unit tier used `cargo test`, without retries: {failure}"));
        selection.require(&need_nextest, || Err(failure));
    }
    let mut is_installed = |result: Outcome, step: &str| match result {
        Ok(()) => Ok(true),
        Err(failure) if in_ci => Err(failure),
        Err(failure) => {
            notes.push(format!("skipped {step}: {failure}"));
            Ok(false)
        }
    };
    if selection.includes_any(&[Tier::Unit]) {
        tools.openssl = is_installed(install::openssl(), plan::NEEDS_OPENSSL)?;
    }
    if selection.includes_any(&[Tier::Lint]) {
        tools.deny = is_installed(install::cargo_deny(), "`cargo deny`")?;
        tools.shellcheck = is_installed(install::shellcheck().map(drop), "ShellCheck")?;
        tools.mdbook = is_installed(install::mdbook().map(drop), "the book")?;
    }
    Ok((tools, notes))
}

fn run_in_order<'a>(steps: &'a [Step], args: &TestArgs, failed: &mut Vec<FailedStep<'a>>) {
    for step in steps {
        if failed.is_empty() || args.keep_going {
            failed.extend(step.run(!step.is_idle).err());
        }
    }
}

/// Runs the stages in order, and the background steps at the same time.
fn run_stages<'a>(plan: &'a Plan, args: &TestArgs, failed: &mut Vec<FailedStep<'a>>) {
    let mut failed_in_background = Vec::new();
    thread::scope(|scope| {
        scope.spawn(|| run_in_order(&plan.background, args, &mut failed_in_background));
        for stage in &plan.stages {
            if !failed.is_empty() && !args.keep_going {
                break;
            }
            let start =
                |(index, step): (usize, &'a Step)| scope.spawn(move || step.run(index == 0));
            let threads: Vec<_> = stage.iter().enumerate().map(start).collect();
            for thread in threads {
                failed.extend(thread.join().unwrap_or_else(|panic| resume_unwind(panic)).err());
            }
        }
    });
    failed.append(&mut failed_in_background);
}

/// Lists the tests that called `skip_test`, with their reasons.
fn print_skipped_tests(dir: &Path) {
    let files = fs::read_dir(dir).into_iter().flatten().flatten();
    let line = |file: fs::DirEntry| {
        let reason = fs::read_to_string(file.path()).unwrap_or_default();
        format!("{}: {reason}", file.file_name().to_string_lossy())
    };
    let mut lines: Vec<_> = files.map(line).collect();
    lines.sort();
    if !lines.is_empty() {
        println!("{} tests were skipped on this machine:", lines.len());
        lines.iter().for_each(|line| println!("  {line}"));
    }
}
