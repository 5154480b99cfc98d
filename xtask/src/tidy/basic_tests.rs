//! Plain `cargo test` must pass on a stalled machine, and leaves tests to the gate only for a
//! known reason.

use super::pages::Files;

/// How the reason of an ignored test may begin. The gate runs ignored tests.
const IGNORE_REASONS: [&str; 3] = ["needs ", "depends on real time", "slow"];
/// The targets in default members that have `test = false`.
const GATE_ONLY: [&str; 2] = ["crates/tenure/tests/cluster", "crates/tenure/tests/service"];

/// Checks all Rust files. `basic_dirs` are the directories of the default members.
pub(super) fn rules(files: &Files, basic_dirs: &[String]) -> Vec<String> {
    let mut found = Vec::new();
    for (file, text) in files.iter().filter(|(file, _)| file.extension() == Some("rs".as_ref())) {
        let is_basic = basic_dirs.iter().any(|dir| file.starts_with(dir))
            && !GATE_ONLY.iter().any(|dir| file.starts_with(dir));
        for (line, problem) in violations(text, is_basic) {
            found.push(format!("{}:{line}: {problem}", file.display()));
        }
    }
    found
}

/// The number of each offending line, and its problem.
fn violations(text: &str, is_basic: bool) -> Vec<(usize, String)> {
    let mut found = Vec::new();
    let mut is_in_basic_real_time_test = false;
    for (number, line) in (1..).zip(text.lines().map(str::trim_start)) {
        if line.starts_with("#[test") || line.starts_with("#[tokio::test") {
            is_in_basic_real_time_test = is_basic && !line.contains("start_paused");
        } else if let Some(rest) = line.strip_prefix("#[ignore") {
            is_in_basic_real_time_test = false;
            let reason = rest.trim_start_matches(" = \"");
            if !IGNORE_REASONS.iter().any(|start| reason.starts_with(start)) {
                found.push((number, format!("ignores a test for none of {IGNORE_REASONS:?}")));
            }
        } else if is_in_basic_real_time_test && line.contains("elapsed() <") {
            let problem =
                "limits real time in plain `cargo test`; use paused time or `with_timeout`";
            found.push((number, problem.into()));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignored_test_needs_a_known_reason() {
        assert_eq!(violations("#[ignore = \"needs root\"]", false).len(), 0);
        assert_eq!(violations("#[ignore = \"flaky\"]\n#[ignore]", false).len(), 2);
    }

    #[test]
    fn basic_test_sets_no_upper_bound_on_real_time() {
        let count = |attributes: &str, is_basic| {
            violations(&format!("{attributes}\nassert!(start.elapsed() < MAX);"), is_basic).len()
        };
        assert_eq!(count("#[test]", true), 1);
        assert_eq!(count("#[test]\n#[ignore = \"slow\"]\n#[tokio::test]", true), 1);
        assert_eq!(count("#[test]", false), 0);
        assert_eq!(count("#[tokio::test(start_paused = true)]", true), 0);
        assert_eq!(count("#[test]\n#[ignore = \"depends on real time\"]", true), 0);
    }
}
