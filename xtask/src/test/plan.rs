//! Decides which steps run for a set of tiers.

use std::path::Path;

use xtask::install;
use xtask::tier::Tier;

use super::TestArgs;
use super::basic::BasicTests;
use super::step::{Action, Step};

/// Every test target. Only a name or a pattern selects those with `test = false`.
const ALL_TESTS: [&str; 4] = ["--workspace", "--lib", "--bins", "--test=*"];
/// The only test of the unit tier that runs `openssl`.
pub(super) const NEEDS_OPENSSL: &str = "unsupported_key_error_names_the_curve";
/// Left to `--full`: the conformance suite on one server, where the gate runs it on three, and the
/// load tests, which the gate runs on the quorum, in memory and on Redis.
const REPEATED: &str = "package(tenure-testkit) and \
    test(/^(one_(member|server)_conforms|a_crowd_(at_(etcd|postgres|zookeeper)|in_a_directory))$/)";

/// Selects the example application, which is a workspace of its own.
const EXAMPLE: &str = "--manifest-path=examples/axum/Cargo.toml";

/// The features of the library.
const FEATURES: [&str; 9] =
    ["client", "tls", "quorum", "cron", "redis", "etcd", "zookeeper", "postgres", "kubernetes"];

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
    /// Tests without retries, which must not compete with other steps.
    pub(super) alone: Vec<Step>,
    pub(super) tests: Vec<Step>,
    /// Steps that use the CPU time that `tests` and `after` leave.
    pub(super) background: Vec<Step>,
    /// Steps that use the binary built for the tests.
    pub(super) after: Vec<Step>,
}

impl Plan {
    pub(super) fn new(args: &TestArgs, tiers: &[Tier], tools: Tools, basic: &BasicTests) -> Self {
        let jobs = format!("-j{}", args.jobs);
        let mut plan = Self::default();
        if tiers.contains(&Tier::Lint) {
            plan.add_lints(args, &jobs, tools);
        }
        // This also builds the program and the library's examples with all stores, for other tiers.
        let build_all = || cargo("build", None, &["test", "--workspace", "--no-run", &jobs]);
        let needs_stores = tiers.iter().any(|tier| ![Tier::Lint, Tier::Basic].contains(tier));
        if needs_stores {
            plan.before.push(build_all());
        }
        if tiers.contains(&Tier::System) {
            plan.before.push(example(&["build", &jobs]));
        }
        if !tools.nextest && tiers.contains(&Tier::Unit) {
            plan.alone.push(cargo("unit tests", None, &["test", "--workspace", &jobs]));
            plan.alone.push(cargo(
                "unit tests",
                None,
                &["test", "--workspace", "--test=cluster", "--test=service", &jobs],
            ));
        } else if tiers.contains(&Tier::Basic) {
            plan.alone.push(cargo("basic tests", None, &["test", &jobs]));
            // That replaced the program in `target/debug` by one without stores.
            plan.alone.extend(needs_stores.then(build_all));
        }
        if tools.nextest && tiers.iter().any(|tier| tier.filter().is_some()) {
            let list = install::workspace().join("target/tmp/tests.json");
            plan.before.push(build(&jobs, &list));
            if tiers.contains(&Tier::Unit) && !args.quick {
                plan.before.push(doctests(&jobs, basic));
            }
            plan.tests.push(nextest(&list, "all", &filter(args, tiers, tools, basic)));
            if tiers.contains(&Tier::Unit) {
                plan.tests.push(nextest(&list, "only", &basic.filter()));
            }
        }
        if tiers.contains(&Tier::Clients) {
            plan.after = PACKAGES.iter().map(|(name, path)| script(name, path)).collect();
        }
        plan
    }

    fn add_lints(&mut self, args: &TestArgs, jobs: &str, tools: Tools) {
        self.before.push(cargo("format", None, &["fmt", "--all", "--check"]));
        self.before.push(cargo("format", None, &["fmt", EXAMPLE, "--check"]));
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
            self.background.push(example(&["clippy", jobs, "--", "-D", "warnings"]));
            self.background.extend(feature_checks(jobs, args.full));
            let docs = ["doc", "--workspace", "--no-deps", jobs];
            self.background.push(cargo("docs", Some(("RUSTDOCFLAGS", "-D warnings")), &docs));
        }
    }
}

/// The nextest filter for `tiers`.
fn filter(args: &TestArgs, tiers: &[Tier], tools: Tools, basic: &BasicTests) -> String {
    let mut conditions = vec![format!("not {}", basic.filter())];
    if !args.full {
        conditions.push(format!("not ({REPEATED})"));
    }
    if Tier::all().iter().any(|tier| tier.filter().is_some() && !tiers.contains(tier)) {
        let filters = tiers.iter().filter_map(|tier| tier.filter());
        let filters: Vec<_> = filters.map(|filter| format!("({filter})")).collect();
        conditions.push(format!("({})", filters.join(" or ")));
    }
    if !tools.openssl {
        conditions.push(format!("not test({NEEDS_OPENSSL})"));
    }
    conditions.join(" and ")
}

fn nextest(list: &Path, run_ignored: &str, filter: &str) -> Step {
    let ignored = format!("--run-ignored={run_ignored}");
    let targets = ALL_TESTS.join(" ").replace('*', "'*'");
    let command_line = format!("cargo nextest run {targets} {ignored} -E '{filter}'");
    // Use the prebuilt binaries: cargo would wait for the build lock, which the lints hold.
    let list = list.display().to_string();
    let args = ["nextest", "run", "--binaries-metadata", &list, &ignored, "-E", filter];
    let action = Action::Tests(args.iter().map(ToString::to_string).collect());
    Step { name: "tests", command_line, action }
}

/// The remaining doctests. `--exclude` would change the features of dependencies, and rebuild them.
fn doctests(jobs: &str, basic: &BasicTests) -> Step {
    let mut args = vec!["test", "--doc", "--workspace", jobs, "--"];
    args.extend(basic.dirs.iter().flat_map(|dir| ["--skip", dir]));
    cargo("examples in docs", None, &args)
}

/// The example shares the target directory, where its test looks for it.
fn example(args: &[&str]) -> Step {
    let target = format!("--target-dir={}", install::target().display());
    cargo("example", None, &[&[args[0], EXAMPLE, &target], &args[1..]].concat())
}

fn script(name: &'static str, path: &'static str) -> Step {
    let command_line = format!("TENURE_PROGRAM=$PWD/target/debug/tenure {path}");
    Step { name, command_line, action: Action::Script(path) }
}

fn build(jobs: &str, list: &Path) -> Step {
    let args = [&["nextest", "list", "--build-jobs", &jobs[2..]], &ALL_TESTS[..]].concat();
    let command_line = format!("cargo {}", args.join(" ").replace('*', "'*'"));
    let only = ["--list-type", "binaries-only", "--message-format", "json"];
    let args = args.iter().chain(&only).map(ToString::to_string).collect();
    Step { name: "build", command_line, action: Action::Build { args, list: list.to_path_buf() } }
}

/// Checks the library with no feature and, if `is_full`, with each feature alone; clippy covers all
/// features at once. Pairs add nothing, because tidy ensures that no `cfg` depends on two features.
/// The xtask package is included so that every check reuses the same build of the proc macros.
fn feature_checks(jobs: &str, is_full: bool) -> Vec<Step> {
    let features: &[&str] = if is_full { &FEATURES } else { &[] };
    let check = |feature: &str, env| {
        let flag = format!("--features={feature}");
        let packages = ["check", "-q", "-p", "tenure", "-p", "xtask"];
        let args = [&packages[..], &["--no-default-features", &flag, jobs]].concat();
        cargo("features", env, &args)
    };
    // The code for macOS and Windows, as far as Linux can check it: see the library's `build.rs`.
    let portable = check("tls", Some(("TENURE_BUILD_PORTABLE", "1")));
    [""].iter().chain(features).map(|feature| check(feature, None)).chain([portable]).collect()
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

    const ARGS: TestArgs = TestArgs {
        tier: None,
        skip: Vec::new(),
        quick: false,
        full: true,
        keep_going: false,
        jobs: 2,
    };
    const TOOLS: Tools = Tools { nextest: true, openssl: true, deny: true, shellcheck: true };

    fn command_lines(steps: &[Step]) -> Vec<&str> {
        steps.iter().map(|step| step.command_line.as_str()).collect()
    }

    fn plan(tiers: &[Tier], tools: Tools) -> Plan {
        let basic = BasicTests {
            binary_ids: vec!["a".into(), "a::b".into()],
            dirs: vec!["crates/a/".into()],
        };
        Plan::new(&ARGS, tiers, tools, &basic)
    }

    #[test]
    fn full_run_has_every_test_once() {
        let plan = plan(Tier::all(), TOOLS);
        let build_example = example(&["build", "-j2"]).command_line;
        let before = [
            "cargo fmt --all --check",
            "cargo fmt --manifest-path=examples/axum/Cargo.toml --check",
            "cargo xtask tidy",
            "cargo deny check bans licenses sources",
            "target/tools/shellcheck/bin/shellcheck SCRIPT...",
            "cargo test --workspace --no-run -j2",
            &build_example,
            "cargo nextest list --build-jobs 2 --workspace --lib --bins --test='*'",
            "cargo test --doc --workspace -j2 -- --skip crates/a/",
        ];
        assert_eq!(command_lines(&plan.before), before);
        assert_eq!(command_lines(&plan.alone), ["cargo test -j2", before[5]]);
        assert!(
            plan.tests[1].command_line.ends_with("only -E '(binary_id(=a) | binary_id(=a::b))'")
        );
        assert!(
            plan.tests[0].command_line.ends_with(" -E 'not (binary_id(=a) | binary_id(=a::b))'")
        );
        assert_eq!(plan.background.len(), 14);
        assert_eq!(plan.after.len(), PACKAGES.len());
    }

    #[test]
    fn gate_leaves_out_the_repeated_scenarios_and_checks() {
        let args = TestArgs { full: false, ..ARGS };
        let gate = Plan::new(&args, Tier::all(), TOOLS, &BasicTests::default());
        assert!(gate.tests[0].command_line.ends_with(&format!(" and not ({REPEATED})'")));
        assert_eq!(gate.background.len(), 5);
    }

    #[test]
    fn single_tier_runs_only_its_own_steps() {
        let system = plan(&[Tier::System], TOOLS);
        assert!(system.tests[0].command_line.ends_with("test(/^system::/)))'"));
        assert!(system.alone.is_empty() && system.background.is_empty() && system.after.is_empty());
        assert!(plan(&[Tier::Lint, Tier::Basic], TOOLS).tests.is_empty());
    }

    #[test]
    fn unit_tier_falls_back_to_cargo_test() {
        let plan = plan(&[Tier::Basic, Tier::Unit], Tools { nextest: false, ..TOOLS });
        assert_eq!(
            command_lines(&plan.alone),
            [
                "cargo test --workspace -j2",
                "cargo test --workspace --test=cluster --test=service -j2"
            ]
        );
        assert!(plan.tests.is_empty());
    }
}
