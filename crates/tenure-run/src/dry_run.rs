//! `--dry-run`: the time that there is for each step, and what is promised.

use std::time::Duration;

use serde_json::json;
use tenure_command::output::time::millis;
use tenure_core::Moment;

use crate::{
    budget::{Budget, whole_millis},
    settings::Settings,
};

/// The sheet.
pub(super) fn of(settings: &Settings, as_json: bool) -> String {
    let budget = settings.budget;
    let good = budget.good_for(budget.ttl);
    let sent = Moment::from_nanos(u64::MAX / 2);
    let after = |at: Moment| at.since(sent);
    let deadline = sent + good;
    let (soft, kill) = (after(budget.soft_at(deadline)), after(budget.kill_at(deadline)));
    let guard = after(budget.guard_at(deadline));
    let ttl = budget.ttl.get();
    let longest = settings.lease.longest().get();
    let renew = budget.ttl.renew_interval();
    let elsewhere = ttl + (ttl - good);
    let smallest = budget.smallest_ttl().map_or(Duration::ZERO, |ttl| ttl.get());
    if as_json {
        return json!({
            "election": settings.election,
            "store": settings.store.describe(),
            "store_silent_ms": millis(budget.outlasts()),
            "host_lost_ms": millis(elsewhere),
            "drain_ms": millis(budget.drain_timeout),
            "ttl_ms": millis(ttl),
            "longest_ttl_ms": millis(longest),
            "renew_ms": millis(renew),
            "round_trip_ms": millis(Budget::round_trip(budget.ttl)),
            "soft_stop_ms": millis(soft),
            "hard_kill_ms": millis(kill),
            "guard_ms": millis(guard),
            "deadline_ms": millis(good),
            "next_holder_ms": millis(elsewhere),
            "smallest_ttl_ms": millis(smallest),
        })
        .to_string();
    }
    let line = |what: &str, at: Duration, more: &str| {
        let at = format!("{:?}", whole_millis(at));
        format!("  {what:<37} {at:>9}  {more}").trim_end().to_owned()
    };
    [
        format!("{} through {}", settings.election, settings.store.describe()),
        line(
            "the store may be silent for",
            budget.outlasts(),
            "the command goes on, whenever that begins",
        ),
        line("a lost host is replaced within", elsewhere, settings.store.is_late().unwrap_or("")),
        line(
            "an orderly stop may take",
            budget.drain_timeout,
            "--drain-timeout, while renewals succeed",
        ),
        String::from("counted from the sending of the last renewal that was acknowledged:"),
        match settings.lease.is_fixed() {
            true => String::new(),
            false => format!("with the shortest lease, {ttl:?}; it adapts, to {longest:?} at most"),
        },
        line("renews every", renew, ""),
        line("tenure stops the command after", soft, &before_the_kill(&budget)),
        line("tenure kills what is left after", kill, "--kill-margin before the deadline"),
        line(
            "the front kills in its place after",
            guard,
            "when the supervisor is stopped or stuck",
        ),
        line("this process leads no longer after", good, "ttl less the drift"),
        line("another may lead after", elsewhere, "ttl and the drift, counted from receipt"),
        line("smallest ttl for this time to stop", smallest, ""),
        String::from(
            "promised: never two commands of this election at once, while clocks differ by less \
             than the drift",
        ),
        String::from(
            "not promised: tenure cannot take back what reached the kernel or the network; send \
             $TENURE_TOKEN with your writes",
        ),
    ]
    .into_iter()
    .filter(|line| !line.is_empty())
    .collect::<Vec<_>>()
    .join("\n")
}

/// How long the command has to stop.
fn before_the_kill(budget: &Budget) -> String {
    let Budget { stop_timeout, stop_at_risk, .. } = budget;
    if stop_at_risk == stop_timeout {
        return String::from("--stop-timeout before the kill");
    }
    format!("{stop_at_risk:?} before the kill; it has {stop_timeout:?} after a failed check")
}
