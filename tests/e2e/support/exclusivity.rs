//! The invariant of every scenario: an election has at most one holder at a time, and tokens only
//! increase.
//!
//! The check uses the processes' own events, which share one clock:
//! - A tenure begins with `elected`.
//! - It ends with `lost` or `hand_over`, which the holder timestamps before it releases anything,
//!   or just before the test kills the process or asks it to stop.
//! - A paused or partitioned holder reports `lost` late. That is harmless: its lease was only
//!   valid locally until the deadline in its last `lease` event.
//!
//! A tenure with no end lasts forever, so any later leader is a violation.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use tenure_test_support::poll;
use tenure_testkit::safety::VIOLATION;

use super::journal::{Entry, Journal};

/// How long a former leader gets to report its loss at the end of a test.
const LOSS_REPORT_TIME: Duration = Duration::from_secs(5);

#[derive(Debug, Clone)]
struct Tenure {
    node: String,
    token: u64,
    began_at: u64,
    ended_at: u64,
}

/// Checks all elections in the journal. If the test is already failing, prints a violation instead
/// of panicking, so that a retry does not hide it.
#[track_caller]
pub(crate) fn check(journal: &Journal) {
    if std::thread::panicking() {
        if let Some(violation) = proven_violation(&journal.lines()) {
            println!("{VIOLATION}: {violation}");
        }
        return;
    }
    let lines = poll(LOSS_REPORT_TIME, Duration::from_millis(20), || {
        Some(journal.lines()).filter(|lines| !awaits_loss(lines))
    })
    .unwrap_or_else(|| journal.lines());
    for election in elections(&lines) {
        let tenures = tenures(&lines, election);
        if let Some(violation) = find_overlap(&tenures) {
            panic!("{VIOLATION}: {election}: {violation}\n{tenures:#?}\n{}", journal.tail(200));
        }
    }
    if let Some(violation) = find_view_regression(&lines) {
        panic!("{VIOLATION}: {violation}\n{}", journal.tail(200));
    }
}

/// Whether a tenure has a successor but no end, as when a test ends just after it has resumed a leader. A late
/// `lost` hides no overlap, because the tenure then lasts until the last deadline that its holder has reported.
fn awaits_loss(lines: &[Entry]) -> bool {
    elections(lines).into_iter().any(|election| {
        tenures(lines, election).iter().rev().skip(1).any(|tenure| tenure.ended_at == u64::MAX)
    })
}

/// The journal of an aborted test is incomplete, so a tenure without an end counts only until
/// its holder last reported a valid lease.
fn proven_violation(lines: &[Entry]) -> Option<String> {
    let violation = elections(lines).into_iter().find_map(|election| {
        let mut tenures = tenures(lines, election);
        for tenure in tenures.iter_mut().filter(|tenure| tenure.ended_at == u64::MAX) {
            let valid_leases = lines.iter().filter(|line| {
                line.is("lease", election)
                    && line.number("token") == tenure.token
                    && line.number("remaining_ms") > 0
            });
            tenure.ended_at =
                valid_leases.map(|line| line.mono_ns).max().unwrap_or(tenure.began_at);
        }
        find_overlap(&tenures).map(|violation| format!("{election}: {violation}"))
    });
    violation.or_else(|| find_view_regression(lines))
}

fn elections(lines: &[Entry]) -> BTreeSet<&str> {
    let elected = lines.iter().filter(|line| line.event == "elected");
    elected.map(|line| line.text("election")).collect()
}

fn tenures(lines: &[Entry], election: &str) -> Vec<Tenure> {
    let mut tenures: Vec<_> = lines
        .iter()
        .filter(|line| line.is("elected", election))
        .map(|line| {
            let token = line.number("token");
            Tenure {
                node: line.node.clone(),
                token,
                began_at: line.mono_ns,
                ended_at: tenure_end(lines, election, line.pid, token),
            }
        })
        .collect();
    tenures.sort_by_key(|tenure| tenure.began_at);
    tenures
}

fn tenure_end(lines: &[Entry], election: &str, pid: u32, token: u64) -> u64 {
    let mut released_at = u64::MAX;
    let mut lost_at = None;
    let mut max_deadline = None;
    for line in lines.iter().filter(|line| line.pid == pid) {
        let is_event = |event| line.is(event, election) && line.number("token") == token;
        if line.event == "killed"
            || line.event == "asked_to_stop"
            || is_event("hand_over")
            || is_event("handover")
            || is_event("resigned")
        {
            released_at = released_at.min(line.mono_ns);
        } else if is_event("lost") {
            lost_at = Some(line.mono_ns);
        } else if is_event("lease") && line.number("remaining_ms") > 0 {
            let lease_deadline = line.mono_ns + line.number("remaining_ms") * 1_000_000;
            max_deadline = max_deadline.max(Some(lease_deadline));
        }
    }
    match (lost_at, max_deadline) {
        // A paused or partitioned leader stopped leading at its lease deadline at the latest.
        (Some(lost), Some(lease)) => released_at.min(lost).min(lease),
        (Some(lost), None) => released_at.min(lost),
        (None, _) => released_at,
    }
}

fn find_overlap(tenures: &[Tenure]) -> Option<String> {
    tenures.windows(2).find_map(|pair| {
        let a = &pair[0];
        let b = &pair[1];
        if a.token >= b.token {
            return Some(format!("token {} was followed by {}", a.token, b.token));
        }
        (a.ended_at > b.began_at).then(|| {
            let overlap_us = a.ended_at.saturating_sub(b.began_at) / 1_000;
            format!(
                "{} (token {}) and {} (token {}) both led, for {overlap_us} µs or more",
                a.node, a.token, b.node, b.token
            )
        })
    })
}

/// Finds a process that reported an older revision after a newer one.
fn find_view_regression(lines: &[Entry]) -> Option<String> {
    let mut latest: BTreeMap<(u32, &str), u64> = BTreeMap::new();
    for line in lines.iter().filter(|line| line.event == "view") {
        let revision = line.body["revision"].as_u64().unwrap_or(0);
        let seen = latest.entry((line.pid, line.text("election"))).or_default();
        if revision < *seen {
            return Some(format!("{} went back from revision {seen} to {revision}", line.node));
        }
        *seen = revision;
    }
    None
}

/// Tests that the checker detects violations.
mod tests {
    use super::super::journal::Journal;

    fn emit(journal: &Journal, pid: u32, mono_ns: u64, rest: &str) {
        let line = format!(r#"{{"election":"e","mono_ns":{mono_ns},{rest}}}"#);
        journal.record(&format!("n{pid}"), pid, &line);
    }

    fn find_violation(journal: &Journal) -> Option<String> {
        let lines = journal.lines();
        super::find_overlap(&super::tenures(&lines, "e"))
            .or_else(|| super::find_view_regression(&lines))
    }

    const ELECTED: &str = r#""event":"elected","token":"#;
    const LOST: &str = r#""event":"lost","reason":"x","token":"#;

    fn elected(journal: &Journal, pid: u32, mono_ns: u64, token: u64) {
        emit(journal, pid, mono_ns, &format!("{ELECTED}{token}"));
    }

    fn lost(journal: &Journal, pid: u32, mono_ns: u64, token: u64) {
        emit(journal, pid, mono_ns, &format!("{LOST}{token}"));
    }

    #[test]
    fn consecutive_tenures_pass() {
        let journal = Journal::default();
        elected(&journal, 1, 10, 5);
        lost(&journal, 1, 20, 5);
        elected(&journal, 2, 20, 6);
        assert_eq!(find_violation(&journal), None);
        assert_eq!(super::tenures(&journal.lines(), "e").len(), 2);
    }

    #[test]
    fn overlapping_tenures_are_detected() {
        let journal = Journal::default();
        elected(&journal, 1, 10, 5);
        elected(&journal, 2, 20, 6);
        assert!(find_violation(&journal).unwrap().contains("both led"), "never lost");
        lost(&journal, 1, 21, 5);
        assert!(find_violation(&journal).unwrap().contains("both led"), "lost too late");
    }

    #[test]
    fn an_aborted_test_reports_only_a_proven_overlap() {
        let journal = Journal::default();
        elected(&journal, 1, 10, 5);
        elected(&journal, 2, 20, 6);
        assert_eq!(super::proven_violation(&journal.lines()), None, "the first may be paused");
        emit(&journal, 1, 30, r#""event":"lease","token":5,"remaining_ms":1"#);
        assert!(super::proven_violation(&journal.lines()).unwrap().contains("both led"));
    }

    #[test]
    fn loss_is_awaited_only_from_a_leader_that_has_a_successor() {
        let journal = Journal::default();
        let awaits_loss = || super::awaits_loss(&journal.lines());
        elected(&journal, 1, 10, 1);
        assert!(!awaits_loss());
        elected(&journal, 2, 20, 2);
        assert!(awaits_loss() && find_violation(&journal).is_some());
        lost(&journal, 1, 30, 1);
        assert!(!awaits_loss() && find_violation(&journal).is_some());
    }

    #[test]
    fn non_increasing_tokens_are_detected() {
        let journal = Journal::default();
        elected(&journal, 1, 10, 5);
        lost(&journal, 1, 20, 5);
        elected(&journal, 2, 30, 5);
        assert!(find_violation(&journal).unwrap().contains("followed by"));
    }

    #[test]
    fn paused_leader_holds_until_lease_expiry() {
        let lease = r#""event":"lease","token":5,"remaining_ms":1"#;
        let journal = Journal::default();
        elected(&journal, 1, 10, 5);
        emit(&journal, 1, 10, lease);
        elected(&journal, 2, 1_000_011, 6);
        lost(&journal, 1, 9_000_000, 5);
        assert_eq!(find_violation(&journal), None);
        let journal = Journal::default();
        elected(&journal, 1, 10, 5);
        emit(&journal, 1, 10, lease);
        elected(&journal, 2, 1_000_009, 6);
        lost(&journal, 1, 9_000_000, 5);
        assert!(find_violation(&journal).unwrap().contains("both led"));
    }

    #[test]
    fn view_regression_is_detected() {
        let journal = Journal::default();
        emit(&journal, 1, 10, r#""event":"view","revision":7"#);
        emit(&journal, 1, 11, r#""event":"view","revision":6"#);
        assert!(find_violation(&journal).unwrap().contains("went back"));
    }
}
