//! Decides which steps run for a set of tiers.

use std::path::PathBuf;

use clap::Args;
use xtask::install;
use xtask::tier::Tier;

use super::step::{Action, Env, Step};
use crate::{
    basic::BasicTests,
    faults::FAULT_TESTS,
    released::{CHECK_SCRIPT, UPGRADE_TESTS},
};

/// The only test of the unit tier that runs `openssl`.
pub(super) const NEEDS_OPENSSL: &str = "unsupported_key_error_names_the_curve";
/// Left to `--full`: the conformance suite on one server, where the gate runs it on three; the load
/// tests, which the gate runs on the quorum, in memory and on Redis; and other server versions.
const REPEATED: &str = "package(tenure-testkit) and (test(/::one_(member|server)_conforms/) \
    or test(/::a_crowd_(at_(etcd|postgres|zookeeper)|in_a_directory)$/) \
    or test(/::(other_versions_and_valkey_support|newer_version_supports)_elections$/))";
/// These run in virtual time, so they can use the processor time that the others leave.
const SIMULATED: &str = "package(tenure-sim) or package(tenure-explore) or package(tenure-lab)";

/// Selects the example application, which is a workspace of its own.
const EXAMPLE: &str = "--manifest-path=examples/axum/Cargo.toml";

/// The features of the library.
const FEATURES: [&str; 9] =
    ["client", "tls", "quorum", "cron", "redis", "etcd", "zookeeper", "postgres", "kubernetes"];

/// The directories in `clients/` that have a `check`. Those of one group are tested side by side.
/// The packages' tests have no retries, so a group must not overload two cores.
const CLIENTS: [&[&str]; 3] =
    [&["python", "go"], &["typescript", "java", "program"], &["conformance"]];

/// Options of `cargo xtask test`.
#[derive(Args)]
pub(crate) struct TestArgs {
    /// Run only this tier [default: all that can be set up; with CI=true, all or fail]
    pub(super) tier: Option<Tier>,
    /// Leave out this tier; may be repeated
    #[arg(long, value_name = "TIER", conflicts_with = "tier")]
    pub(super) skip: Vec<Tier>,
    /// Run only lint, basic and unit, without rustdoc and the feature checks
    #[arg(long, conflicts_with = "tier")]
    pub(super) quick: bool,
    /// Also compare with the latest release, and repeat checks on other versions, stores and packages
    #[arg(long, conflicts_with = "quick")]
    full: bool,
    /// Run the remaining steps after one has failed
    #[arg(long)]
    pub(super) keep_going: bool,
    /// Number of parallel build jobs
    #[arg(long, default_value_t = 2)]
    jobs: u16,
}

/// Which of the optional tools are installed.
#[derive(Clone, Copy)]
pub(super) struct Tools {
    pub(super) nextest: bool,
    pub(super) openssl: bool,
    pub(super) deny: bool,
    pub(super) shellcheck: bool,
    pub(super) mdbook: bool,
}

/// The steps of a run, in order.
#[derive(Default)]
pub(super) struct Plan {
    /// Quick checks, and tests without retries, which must not compete with other steps.
    pub(super) alone: Vec<Step>,
    /// These run while the servers are installed.
    pub(super) builds: Vec<Step>,
    /// The steps of one stage run side by side.
    pub(super) stages: Vec<Vec<Step>>,
    /// Steps that use the processor time that the stages leave.
    pub(super) background: Vec<Step>,
    /// Steps that use cargo, and so would wait for the background steps anyway.
    pub(super) last: Vec<Step>,
}

impl Plan {
    pub(super) fn new(args: &TestArgs, tiers: &[Tier], tools: Tools, basic: &BasicTests) -> Self {
        let jobs = format!("-j{}", args.jobs);
        let mut plan = Self::default();
        if tiers.contains(&Tier::Lint) {
            plan.add_lints(args, &jobs, tools);
        }
        if !tools.nextest && tiers.contains(&Tier::Unit) {
            plan.alone.push(cargo("unit tests", &[], &["test", "--workspace", &jobs]));
            let with_leases = ["test", "--workspace", "--test=cluster", "--test=service", &jobs];
            plan.alone.push(cargo("unit tests", &[], &with_leases));
        } else if tiers.contains(&Tier::Basic) {
            plan.alone.push(cargo("basic tests", &[], &["test", &jobs]));
        }
        if tools.nextest && tiers.iter().any(|tier| tier.filter().is_some()) {
            plan.add_tests(args, tiers, tools, basic);
        }
        if tiers.iter().any(|tier| ![Tier::Lint, Tier::Basic].contains(tier)) {
            // After the basic tests' build, which leaves a program without stores in `target/debug`.
            let build = ["build", "--workspace", "--bin=tenure", "--example=own_store", &jobs];
            plan.builds.push(cargo("program", &[], &build));
        }
        if tiers.contains(&Tier::System) || (tiers.contains(&Tier::Lint) && !args.quick) {
            plan.builds.push(example(&jobs, tiers.contains(&Tier::Lint)));
        }
        if tiers.contains(&Tier::Clients) {
            plan.add_clients(args.full);
        }
        if args.full && tiers.contains(&Tier::Compat) {
            plan.last.push(cargo(
                "latest release",
                &[],
                &["xtask", "released", "--jobs", &jobs[2..]],
            ));
        }
        if args.full && tiers.contains(&Tier::Stores) {
            plan.last.push(cargo("random faults", &[], &["xtask", "faults", "--jobs", &jobs[2..]]));
        }
        plan
    }

    fn add_tests(&mut self, args: &TestArgs, tiers: &[Tier], tools: Tools, basic: &BasicTests) {
        let others = TestBuild { name: "workspace", targets: &basic.other_targets };
        let filter = filter(args, tiers, tools, basic);
        self.stages.push(vec![others.run("default", "all", &filter)]);
        if tiers.contains(&Tier::Unit) {
            let basic = TestBuild { name: "basic", targets: &[] };
            self.builds.push(basic.build(args.jobs));
            self.stages.push(vec![basic.run("ignored", "only", "all()")]);
            self.background.push(others.run("simulated", "all", SIMULATED).at_idle_priority());
        }
        self.builds.push(others.build(args.jobs));
        if tiers.contains(&Tier::Unit) && !args.quick {
            self.builds.push(doctests(&format!("-j{}", args.jobs), basic));
        }
    }

    /// The packages are linted and built beside the first stage, and tested after the last.
    fn add_clients(&mut self, is_full: bool) {
        let lint = |client: &&str| client_check(client, &["--lint"]).at_idle_priority();
        let mut lints: Vec<_> = CLIENTS.concat().iter().map(lint).collect();
        // These are in Python, and share the Python package's linters.
        for (path, flags) in [("bench/contention/check", &[][..]), (CHECK_SCRIPT, &["--lint"])] {
            let name = [&[path], flags].concat().join(" ");
            let action = Action::Script { path: path.into(), flags };
            lints.push(Step::new(&name, &name, action).at_idle_priority());
        }
        match self.stages.first_mut() {
            Some(stage) => stage.extend(lints),
            None => self.stages.push(lints),
        }
        let flags: &[&str] = if is_full { &["--test", "--full"] } else { &["--test"] };
        // The READMEs' examples have fixed ports, so `--full` runs one package at a time.
        let group_size = if is_full { 1 } else { usize::MAX };
        for group in CLIENTS.iter().flat_map(|group| group.chunks(group_size)) {
            self.stages.push(group.iter().map(|client| client_check(client, flags)).collect());
        }
    }

    fn add_lints(&mut self, args: &TestArgs, jobs: &str, tools: Tools) {
        self.alone.push(cargo("format", &[], &["fmt", "--all", "--check"]));
        self.alone.push(cargo("format", &[], &["fmt", EXAMPLE, "--check"]));
        self.alone.push(Step::new("tidy", "cargo xtask tidy", Action::Tidy));
        if tools.mdbook {
            self.alone.push(Step::new("book", "cargo xtask book", Action::Book));
        }
        if tools.deny {
            let deny = ["deny", "check", "bans", "licenses", "sources"];
            self.alone.push(cargo("dependencies", &[], &deny));
        }
        if tools.shellcheck {
            let command_line = "target/tools/shellcheck/bin/shellcheck SCRIPT...";
            self.alone.push(Step::new("scripts", command_line, Action::Shellcheck));
        }
        let clippy = ["clippy", "--workspace", "--all-targets", jobs, "--", "-D", "warnings"];
        let mut lints = vec![cargo("lint", &[], &clippy)];
        if !args.quick {
            lints.extend(feature_checks(jobs, args.full));
            let docs = ["doc", "--workspace", "--no-deps", jobs];
            lints.push(cargo("docs", &[("RUSTDOCFLAGS", "-D warnings")], &docs));
        }
        self.background.extend(lints.into_iter().map(Step::at_idle_priority));
    }
}

/// The nextest filter for `tiers`.
fn filter(args: &TestArgs, tiers: &[Tier], tools: Tools, basic: &BasicTests) -> String {
    let mut conditions = vec![format!(
        "not ({} or {SIMULATED} or {UPGRADE_TESTS} or {FAULT_TESTS})",
        basic.filter()
    )];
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

/// Test programs that are built first, and run without cargo: it would wait for the build lock,
/// which the lints hold.
struct TestBuild<'a> {
    name: &'static str,
    /// Cargo's arguments that select them.
    targets: &'a [String],
}

impl TestBuild<'_> {
    fn list(&self) -> PathBuf {
        install::workspace().join(format!("target/tmp/{}-tests.json", self.name))
    }

    fn build(&self, jobs: u16) -> Step {
        let mut args = strings(&["nextest", "list", &format!("--build-jobs={jobs}")]);
        args.extend_from_slice(self.targets);
        let command_line = format!("cargo {}", args.join(" "));
        args.extend(strings(&["--list-type=binaries-only", "--message-format=json"]));
        let action = Action::Build { args, list: self.list() };
        Step::new(&format!("{} build", self.name), &command_line, action)
    }

    /// Each run has its own nextest `profile`, and so its own report.
    fn run(&self, profile: &'static str, run_ignored: &str, filter: &str) -> Step {
        let ignored = format!("--run-ignored={run_ignored}");
        let command_line =
            format!("cargo nextest run {} {ignored} -E '{filter}'", self.targets.join(" "));
        let list = format!("--binaries-metadata={}", self.list().display());
        let args = strings(&["nextest", "run", "-P", profile, &list, &ignored, "-E", filter]);
        Step::new(&format!("{profile} tests"), &command_line, Action::Tests { args, profile })
    }
}

/// The remaining doctests.
fn doctests(jobs: &str, basic: &BasicTests) -> Step {
    let mut args = vec!["test", "--doc", "--workspace", jobs, "--"];
    args.extend(basic.dirs.iter().flat_map(|dir| ["--skip", dir]));
    cargo("examples in docs", &[], &args)
}

/// Builds the example in the shared target directory, where its test looks for it. Clippy runs
/// within that build, because `cargo clippy` would check its 200 dependencies again.
fn example(jobs: &str, with_clippy: bool) -> Step {
    const CLIPPY: Env =
        &[("RUSTC_WORKSPACE_WRAPPER", "clippy-driver"), ("CLIPPY_ARGS", "-Dwarnings")];
    let target = format!("--target-dir={}", install::target().display());
    cargo("example", if with_clippy { CLIPPY } else { &[] }, &["build", EXAMPLE, &target, jobs])
}

fn client_check(client: &str, flags: &'static [&'static str]) -> Step {
    let path = format!("clients/{client}/check");
    let name = format!("{path} {}", flags.join(" "));
    let command_line = format!("TENURE_PROGRAM=$PWD/target/debug/tenure {name}");
    Step::new(&name, &command_line, Action::Script { path, flags })
}

/// Checks the library with no feature and, if `is_full`, with each feature alone; clippy covers all
/// features at once. Pairs add nothing, because tidy ensures that no `cfg` depends on two features.
/// The xtask package is included so that every check reuses the same build of the proc macros.
fn feature_checks(jobs: &str, is_full: bool) -> Vec<Step> {
    let features: &[&str] = if is_full { &FEATURES } else { &[] };
    let check = |feature: &str, env: Env| {
        let flag = format!("--features={feature}");
        let packages = ["check", "-q", "-p", "tenure", "-p", "xtask"];
        let args = [&packages[..], &["--no-default-features", &flag, jobs]].concat();
        cargo("features", env, &args)
    };
    // The code for macOS and Windows, as far as Linux can check it: see the library's `build.rs`.
    let portable = check("tls", &[("TENURE_BUILD_PORTABLE", "1")]);
    [""].iter().chain(features).map(|feature| check(feature, &[])).chain([portable]).collect()
}

fn cargo(name: &str, env: Env, args: &[&str]) -> Step {
    let mut words: Vec<_> = env.iter().map(|(key, value)| format!("{key}='{value}'")).collect();
    words.push(format!("cargo {}", args.join(" ")));
    Step::new(name, &words.join(" "), Action::Cargo { args: strings(args), env })
}

fn strings(words: &[&str]) -> Vec<String> {
    words.iter().map(ToString::to_string).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const ARGS: TestArgs = TestArgs {
        tier: None,
        skip: Vec::new(),
        quick: false,
        full: false,
        keep_going: false,
        jobs: 2,
    };
    const TOOLS: Tools =
        Tools { nextest: true, openssl: true, deny: true, shellcheck: true, mdbook: true };

    fn names<'a>(steps: impl IntoIterator<Item = &'a Step>) -> Vec<&'a str> {
        steps.into_iter().map(|step| step.name.as_str()).collect()
    }

    fn plan(tiers: &[Tier], tools: Tools) -> Plan {
        Plan::new(&ARGS, tiers, tools, &BasicTests::default())
    }

    #[test]
    fn gate_builds_the_program_last_and_checks_every_client() {
        let gate = plan(Tier::all(), TOOLS);
        let builds = ["basic build", "workspace build", "examples in docs", "program", "example"];
        assert_eq!(names(&gate.builds), builds);
        let background = ["lint", "features", "features", "docs", "simulated tests"];
        assert_eq!(names(&gate.background), background);
        let (first, later) = (names(&gate.stages[0]), names(gate.stages[1..].iter().flatten()));
        assert_eq!([first[0], later[0]], ["default tests", "ignored tests"]);
        for dir in install::workspace().join("clients").read_dir().unwrap().flatten() {
            let check = format!("clients/{}/check", dir.file_name().display());
            let exists = dir.path().join("check").exists();
            assert_eq!(first.contains(&format!("{check} --lint").as_str()), exists, "{check}");
            assert_eq!(later.contains(&format!("{check} --test").as_str()), exists, "{check}");
        }
    }

    #[test]
    fn only_full_run_has_the_repeated_checks_and_the_upgrade() {
        for full in [false, true] {
            let args = TestArgs { full, ..ARGS };
            let plan = Plan::new(&args, Tier::all(), TOOLS, &BasicTests::default());
            assert_eq!(plan.stages[0][0].command_line.contains(REPEATED), !full);
            assert_eq!(plan.stages[2][0].name.ends_with("--full"), full);
            assert_eq!(plan.background.len() > FEATURES.len(), full);
            assert_eq!(names(&plan.last) == ["latest release", "random faults"], full);
        }
    }

    #[test]
    fn single_tier_runs_only_its_own_steps() {
        let system = plan(&[Tier::System], TOOLS);
        assert_eq!(names(system.stages.iter().flatten()), ["default tests"]);
        assert!(system.stages[0][0].command_line.ends_with("test(/^system::/)))'"));
        assert!(system.alone.is_empty() && system.background.is_empty());
        assert!(plan(&[Tier::Lint, Tier::Basic], TOOLS).stages.is_empty());
    }

    #[test]
    fn unit_tier_falls_back_to_cargo_test() {
        let plan = plan(&[Tier::Basic, Tier::Unit], Tools { nextest: false, ..TOOLS });
        assert_eq!(names(&plan.alone), ["unit tests"; 2]);
        assert!(plan.stages.is_empty());
    }
}
