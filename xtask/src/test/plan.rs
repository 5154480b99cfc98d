//! Decides which steps run for a set of tiers.

use std::path::Path;

use xtask::install;
use xtask::tier::Tier;

use super::TestArgs;
use super::step::{Action, Step};

/// The tests of `--quick`. The end-to-end tests are integration tests of the binary's package.
const QUICK: &str = "not (package(tenure-cli) and kind(test)) and not package(tenure-testkit)";
/// The only test of the unit tier that runs `openssl`.
pub(super) const NEEDS_OPENSSL: &str = "unsupported_key_error_names_the_curve";
/// The only test of the unit tier that runs nextest.
const NEEDS_NEXTEST: &str = "retry_hides_timeout_but_not_safety_violation";

/// The client packages. Each has its own linters and tests, and all run the shared cases.
const PACKAGES: [(&str, &str); 6] = [
    ("Python", "clients/python/check"),
    ("TypeScript", "clients/typescript/check"),
    ("Go", "clients/go/check"),
    ("Java", "clients/java/check"),
    ("the program as a package", "clients/program/check"),
    ("shared cases", "clients/cases/check"),
];

/// Which of the optional tools are installed.
#[derive(Clone, Copy)]
pub(super) struct Tools {
    pub(super) nextest: bool,
    pub(super) openssl: bool,
    pub(super) deny: bool,
    pub(super) shellcheck: bool,
}

/// The steps of a run, in order.
#[derive(Default)]
pub(super) struct Plan {
    /// Steps that need no server.
    pub(super) before: Vec<Step>,
    pub(super) tests: Vec<Step>,
    /// Steps that run concurrently with the tests.
    pub(super) background: Vec<Step>,
    /// Steps that use the binary built for the tests.
    pub(super) after: Vec<Step>,
}

impl Plan {
    pub(super) fn new(args: &TestArgs, tiers: &[Tier], tools: Tools) -> Self {
        let jobs = format!("-j{}", args.jobs);
        let mut plan = Self::default();
        if tiers.contains(&Tier::Lint) {
            plan.add_lints(args, &jobs, tools);
        }
        if !tools.nextest && tiers.contains(&Tier::Unit) {
            plan.tests = cargo_test(&jobs, tools);
        } else if tiers.iter().any(|tier| tier.filter().is_some()) {
            if tiers.contains(&Tier::Unit) && !args.quick {
                let doctests = ["test", "--doc", "--workspace", &jobs];
                plan.before.push(cargo("examples in docs", None, &doctests));
            }
            let list = install::workspace().join("target/tmp/tests.json");
            plan.before.push(build(&jobs, &list));
            plan.tests.push(nextest(&jobs, &list, filter(args, tiers, tools).as_deref()));
        } else if tiers.contains(&Tier::Clients) {
            // With the same features and profile as the tests, to share their build.
            let binary = ["build", "--profile", "test", "--workspace", "--test", "cli", &jobs];
            plan.before.push(cargo("build", None, &binary));
        }
        if tiers.contains(&Tier::Clients) {
            plan.after = PACKAGES.iter().map(|(name, path)| script(name, path)).collect();
        }
        plan
    }

    fn add_lints(&mut self, args: &TestArgs, jobs: &str, tools: Tools) {
        self.before.push(cargo("format", None, &["fmt", "--all", "--check"]));
        let command_line = "cargo xtask tidy".into();
        self.before.push(Step { name: "tidy", command_line, action: Action::Tidy });
        if tools.deny {
            let deny = ["deny", "check", "bans", "licenses", "sources"];
            self.before.push(cargo("dependencies", None, &deny));
        }
        if tools.shellcheck {
            let command_line = "target/tools/shellcheck/bin/shellcheck SCRIPT...".into();
            self.before.push(Step { name: "scripts", command_line, action: Action::Shellcheck });
        }
        let clippy = ["clippy", "--workspace", "--all-targets", jobs, "--", "-D", "warnings"];
        self.background.push(cargo("lint", None, &clippy));
        if !args.quick {
            self.background.extend(feature_checks(jobs));
            let docs = ["doc", "--workspace", "--no-deps", jobs];
            self.background.push(cargo("docs", Some(("RUSTDOCFLAGS", "-D warnings")), &docs));
        }
    }
}

/// The nextest filter for `tiers`, or `None` to run every test.
fn filter(args: &TestArgs, tiers: &[Tier], tools: Tools) -> Option<String> {
    let filter = if args.quick {
        QUICK.to_owned()
    } else if Tier::all().iter().all(|tier| tier.filter().is_none() || tiers.contains(tier)) {
        return None;
    } else {
        let filters = tiers.iter().filter_map(|tier| tier.filter());
        filters.map(|filter| format!("({filter})")).collect::<Vec<_>>().join(" or ")
    };
    Some(if tools.openssl { filter } else { format!("({filter}) and not test({NEEDS_OPENSSL})") })
}

fn nextest(jobs: &str, list: &Path, filter: Option<&str>) -> Step {
    // Nextest's own `-j` is the number of concurrent tests, which `.config/nextest.toml` sets.
    let mut command_line = format!("cargo nextest run --workspace --build-jobs {}", &jobs[2..]);
    // Use the prebuilt binaries: cargo would wait for the build lock, which the lints hold.
    let list = list.display().to_string();
    let mut args = vec!["nextest", "run", "--binaries-metadata", &list];
    if let Some(filter) = filter {
        command_line.push_str(&format!(" -E '{filter}'"));
        args.extend(["-E", filter]);
    }
    let action = Action::Tests(args.iter().map(ToString::to_string).collect());
    Step { name: "tests", command_line, action }
}

/// The unit tier without nextest. Cargo cannot exclude a single test target, so the binary's
/// package needs its own command.
fn cargo_test(jobs: &str, tools: Tools) -> Vec<Step> {
    let mut libraries = vec!["test", "--workspace", jobs];
    libraries.extend(["--exclude", "tenure-cli", "--exclude", "tenure-testkit"]);
    libraries.extend(["--", "--skip", NEEDS_NEXTEST]);
    if !tools.openssl {
        libraries.extend(["--skip", NEEDS_OPENSSL]);
    }
    let binary = ["test", "-p", "tenure-cli", "--bins", "--test", "cli", jobs];
    vec![cargo("library tests", None, &libraries), cargo("binary tests", None, &binary)]
}

fn script(name: &'static str, path: &'static str) -> Step {
    let command_line = format!("TENURE_PROGRAM=$PWD/target/debug/tenure {path}");
    Step { name, command_line, action: Action::Script(path) }
}

fn build(jobs: &str, list: &Path) -> Step {
    let args = ["nextest", "list", "--workspace", "--build-jobs", &jobs[2..]];
    let command_line = format!("cargo {}", args.join(" "));
    let only = ["--list-type", "binaries-only", "--message-format", "json"];
    let args = args.iter().chain(&only).map(ToString::to_string).collect();
    Step { name: "build", command_line, action: Action::Build { args, list: list.to_path_buf() } }
}

/// Checks the library with no feature and with each feature alone; clippy covers all features at
/// once. Pairs add nothing, because tidy ensures that no `cfg` depends on two features. The xtask
/// package is included so that every check reuses the same build of the proc macros.
fn feature_checks(jobs: &str) -> Vec<Step> {
    let features =
        ["", "client", "tls", "quorum", "redis", "etcd", "zookeeper", "postgres", "kubernetes"];
    let check = |feature: &str, env| {
        let flag = format!("--features={feature}");
        let packages = ["check", "-q", "-p", "tenure", "-p", "xtask"];
        let args = [&packages[..], &["--no-default-features", &flag, jobs]].concat();
        cargo("features", env, &args)
    };
    // The code for macOS and Windows, as far as Linux can check it: see the library's `build.rs`.
    let portable = check("tls", Some(("TENURE_BUILD_PORTABLE", "1")));
    features.iter().map(|feature| check(feature, None)).chain([portable]).collect()
}

fn cargo(name: &'static str, env: Option<(&'static str, &'static str)>, args: &[&str]) -> Step {
    let prefix = env.map(|(key, value)| format!("{key}='{value}' ")).unwrap_or_default();
    Step {
        name,
        command_line: format!("{prefix}cargo {}", args.join(" ")),
        action: Action::Cargo { args: args.iter().map(ToString::to_string).collect(), env },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ARGS: TestArgs = TestArgs { tier: None, quick: false, keep_going: false, jobs: 2 };
    const TOOLS: Tools = Tools { nextest: true, openssl: true, deny: true, shellcheck: true };

    fn command_lines(steps: &[Step]) -> Vec<&str> {
        steps.iter().map(|step| step.command_line.as_str()).collect()
    }

    #[test]
    fn full_run_filters_nothing() {
        let plan = Plan::new(&ARGS, Tier::all(), TOOLS);
        let before = [
            "cargo fmt --all --check",
            "cargo xtask tidy",
            "cargo deny check bans licenses sources",
            "target/tools/shellcheck/bin/shellcheck SCRIPT...",
            "cargo test --doc --workspace -j2",
            "cargo nextest list --workspace --build-jobs 2",
        ];
        assert_eq!(command_lines(&plan.before), before);
        assert_eq!(command_lines(&plan.tests), ["cargo nextest run --workspace --build-jobs 2"]);
        assert_eq!(plan.background.len(), 12);
        assert_eq!(plan.after.len(), PACKAGES.len());
    }

    #[test]
    fn single_tier_runs_only_its_own_steps() {
        let plan = Plan::new(&ARGS, &[Tier::System], TOOLS);
        assert!(plan.tests[0].command_line.ends_with("test(/^system::/))'"));
        assert!(plan.background.is_empty() && plan.after.is_empty());
        assert!(Plan::new(&ARGS, &[Tier::Lint], TOOLS).tests.is_empty());
    }

    #[test]
    fn unit_tier_falls_back_to_cargo_test() {
        let plan =
            Plan::new(&ARGS, &[Tier::Unit], Tools { nextest: false, openssl: false, ..TOOLS });
        assert!(plan.before.is_empty());
        assert!(command_lines(&plan.tests).iter().all(|line| line.starts_with("cargo test ")));
        assert!(plan.tests[0].command_line.contains(NEEDS_OPENSSL));
        assert!(include_str!("../violations.rs").contains(NEEDS_NEXTEST));
    }
}
