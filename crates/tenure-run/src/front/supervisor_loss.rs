//! What the user and the next supervisor are told after a supervisor was killed.

use std::time::Duration;

use tenure_core::Token;

/// Set for a restarted supervisor: the token of the lost tenure, and the reason.
pub(crate) const LOST_VAR: &str = "TENURE_RUN_LOST";

/// The kernel and the backstop do not say when they killed the command, and they need the CPU too.
pub(crate) fn report_unconfirmed_kill(overdue: Duration) {
    tracing::error!(
        "the command's exit was still unconfirmed {overdue:.1?} after its lease expired: it may have \
         overlapped with the next leader"
    );
}

/// Advice for the user when the supervisor was killed and is not restarted.
pub(crate) fn advice(is_late: bool, had_started: bool, took_slot: bool) -> String {
    let warning = if is_late {
        "check what it wrote; a fence (docs/fencing.md) rejects late writes. Then "
    } else {
        ""
    };
    let suffix = match (took_slot, had_started) {
        (false, _) => "",
        (true, true) => " with --rerun: its slot is taken, and its work is not done",
        // The supervisor may have given the slot back, and another instance may have it now.
        (true, false) => "; if its slot is taken by then and the work is not done, add --rerun",
    };
    format!("{warning}start it again{suffix}")
}

/// Loss reason: the host or the supervisor was frozen for longer than the lease.
pub(crate) const REASON_STALLED: &str = "stalled";
/// Loss reason: the supervisor was killed.
pub(crate) const REASON_KILLED: &str = "supervisor_killed";

/// The tenure that the previous supervisor lost, and the reason.
pub(crate) fn previous_loss() -> Option<(Token, &'static str)> {
    let value = std::env::var(LOST_VAR).ok()?;
    let (token, reason) = value.split_once(' ')?;
    let token = token.parse().ok().filter(|token| *token > 0)?;
    Some((Token::new(token), if reason == REASON_STALLED { REASON_STALLED } else { REASON_KILLED }))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression: an instance that had only waited advised `--rerun`, which would rerun the job.
    #[test]
    fn rerun_flag_is_advised_only_if_work_had_started() {
        let rerun = " with --rerun: its slot is taken";
        for is_late in [false, true] {
            assert!(advice(is_late, true, true).contains(rerun));
            assert!(!advice(is_late, true, false).contains("--rerun"));
        }
        let standby_advice = advice(false, false, true);
        assert!(
            standby_advice.starts_with("start it again; if its slot is taken"),
            "{standby_advice}"
        );
    }
}
