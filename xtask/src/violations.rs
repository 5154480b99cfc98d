//! Finds safety violations in nextest's report, including those that a retry has hidden.

use std::{fs, path::Path};

/// Printed by `assert_safe!` of the testkit.
const MARKER: &str = "SAFETY VIOLATION";

/// Runs the tests of `workspace` with `run_tests`, and fails if any attempt violated safety.
/// `profile` is the nextest profile that they use.
///
/// # Errors
/// The tests with a violation, the error of `run_tests`, or that there is no report.
pub fn guard(
    workspace: &Path,
    profile: &str,
    run_tests: impl FnOnce() -> Result<(), String>,
) -> Result<(), String> {
    let path = workspace.join(format!("target/nextest/{profile}/junit.xml"));
    // The report of an earlier run must not count for this one.
    let _ = fs::remove_file(&path);
    let result = run_tests();
    let report = match fs::read_to_string(&path) {
        Ok(report) => report,
        Err(error) => return result.and(Err(format!("cannot read {}: {error}", path.display()))),
    };
    let tests = violators(&report);
    if tests.is_empty() {
        return result;
    }
    Err(format!("{MARKER} in {}; the output is in {}", tests.join(", "), path.display()))
}

/// The names of the tests with a violation. The report holds the output of every attempt.
fn violators(report: &str) -> Vec<&str> {
    let cases = report.split("<testcase ").skip(1).filter(|case| case.contains(MARKER));
    cases.map(|case| case.split('"').nth(1).unwrap_or("a test")).collect()
}

#[cfg(test)]
mod tests {
    use std::process::Stdio;

    use super::*;
    use crate::install;

    /// Each test passes, at its second attempt at the latest.
    const PLANTED: &str = r#"
        pub mod safety;

        #[cfg(test)]
        fn is_retry() -> bool {
            std::env::var("NEXTEST_ATTEMPT").unwrap() != "1"
        }

        #[test]
        fn times_out_once() {
            assert!(is_retry(), "no response within 25 s");
        }

        #[test]
        fn sees_two_leaders_once() {
            assert_safe!(is_retry(), "two leaders");
        }

        #[test]
        fn never_hears_of_two_leaders() {
            let _ = std::thread::spawn(|| assert_safe!(false, "two leaders")).join();
        }
    "#;

    #[test]
    #[ignore = "needs nextest"]
    fn retry_hides_timeout_but_not_safety_violation() {
        let dir = tempfile::tempdir().unwrap();
        let write = |path: &str, text: &str| {
            let path = dir.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        };
        // The real profile, without the overrides, which name packages of this workspace.
        let config = include_str!("../../.config/nextest.toml");
        write(".config/nextest.toml", config.split("[[").next().unwrap());
        write("Cargo.toml", "[package]\nname = \"planted\"\nedition = \"2024\"\n[workspace]\n");
        write("rust-toolchain.toml", include_str!("../../rust-toolchain.toml"));
        write("src/safety.rs", include_str!("../../tests/support/src/safety.rs"));
        write("src/lib.rs", PLANTED);
        let gate = |test: &str| {
            guard(dir.path(), "ignored", || {
                let mut nextest = install::cargo();
                nextest
                    .args(["nextest", "run", "-Pignored", "--retries=1", test])
                    .current_dir(dir.path());
                nextest.env("CARGO_TARGET_DIR", dir.path().join("target")).stdin(Stdio::null());
                let output = nextest.output().unwrap();
                assert!(output.status.success(), "nextest alone passes: {output:?}");
                Ok(())
            })
        };

        for test in ["sees_two_leaders_once", "never_hears_of_two_leaders"] {
            let failure = gate(test).unwrap_err();
            assert!(failure.contains(&format!("VIOLATION in {test};")), "{failure}");
        }
        assert_eq!(gate("times_out_once"), Ok(()));
        assert!(
            guard(dir.path(), "ignored", || Ok(())).is_err(),
            "a run without a report proves nothing"
        );
    }
}
