//! `--dry-run`: prints the time budget and the guarantees.

use std::time::Duration;

use serde_json::json;
use tenure_command::output::time::{millis, whole_millis};
use tenure_core::Moment;

use crate::{budget::Budget, settings::Settings};

/// Renders the budget as text or JSON.
pub(super) fn render(settings: &Settings, as_json: bool) -> String {
    let budget = settings.budget;
    let validity = budget.validity(budget.ttl);
    // The budget works with moments, but we print offsets from a renewal. Any moment will do for that
    // renewal, if it is far from both ends of the range.
    let sent_at = Moment::from_nanos(u64::MAX / 2);
    let since_renewal = |at: Moment| at.since(sent_at);
    let deadline = sent_at + validity;
    let soft_stop_offset = since_renewal(budget.soft_stop_at(deadline));
    let kill_offset = since_renewal(budget.kill_at(deadline));
    let front_kill_offset = since_renewal(budget.front_kill_at(deadline));
    let ttl = budget.ttl.get();
    let max_ttl = settings.ttl_range.max_ttl().get();
    let renew_interval = budget.renew_interval();
    let failover_time = ttl + (ttl - validity);
    let min_ttl = budget.smallest_ttl().map_or(Duration::ZERO, |ttl| ttl.get());
    if as_json {
        return json!({
            "election": settings.election,
            "store": settings.store.describe(),
            "store_silent_ms": millis(budget.outage_tolerance()),
            "host_lost_ms": millis(failover_time),
            "drain_ms": millis(budget.drain_timeout),
            "ttl_ms": millis(ttl),
            "longest_ttl_ms": millis(max_ttl),
            "renew_ms": millis(renew_interval),
            "round_trip_ms": millis(Budget::round_trip(budget.interval_ttl())),
            "soft_stop_ms": millis(soft_stop_offset),
            "hard_kill_ms": millis(kill_offset),
            "guard_ms": millis(front_kill_offset),
            "deadline_ms": millis(validity),
            "next_holder_ms": millis(failover_time),
            "smallest_ttl_ms": millis(min_ttl),
            "ttl_advice": settings.ttl_advice,
        })
        .to_string();
    }
    let line = |label: &str, at: Duration, note: &str| {
        let at = format!("{:?}", whole_millis(at));
        format!("  {label:<37} {at:>9}  {note}").trim_end().to_owned()
    };
    [
        format!("{} through {}", settings.election, settings.store.describe()),
        line(
            "tolerated store outage",
            budget.outage_tolerance(),
            "the command keeps running, whenever the outage starts",
        ),
        line(
            "failover after a host failure",
            failover_time,
            settings.store.expiry_lag_note().unwrap_or(""),
        ),
        line(
            "graceful stop timeout",
            budget.drain_timeout,
            "--drain-timeout, while renewals succeed",
        ),
        settings.ttl_advice.as_ref().map(|advice| format!("note: {advice}")).unwrap_or_default(),
        String::from("measured from when the last acknowledged renewal was sent:"),
        if settings.ttl_range.is_fixed() {
            String::new()
        } else {
            format!("with the shortest lease, {ttl:?}; it adapts, to {max_ttl:?} at most")
        },
        line("renewal interval", renew_interval, ""),
        line("tenure stops the command after", soft_stop_offset, &soft_stop_note(&budget)),
        line("tenure kills what is left after", kill_offset, "--kill-margin before the deadline"),
        line(
            "the front process kills it after",
            front_kill_offset,
            "when the supervisor is stopped or stuck",
        ),
        line("this process stops leading after", validity, "ttl minus the drift"),
        line("another may lead after", failover_time, "ttl plus the drift, measured from receipt"),
        line("minimum ttl for this stop timeout", min_ttl, ""),
        String::from(
            "guaranteed: at most one command of this election runs, while each clock's rate is \
             within the drift",
        ),
        String::from(
            "not guaranteed: writes already in flight cannot be stopped; send $TENURE_TOKEN with your \
             writes",
        ),
    ]
    .into_iter()
    .filter(|line| !line.is_empty())
    .collect::<Vec<_>>()
    .join("\n")
}

/// How long the command has to stop.
fn soft_stop_note(budget: &Budget) -> String {
    let Budget { stop_timeout, at_risk_stop_timeout: stop_at_risk, .. } = budget;
    if stop_at_risk == stop_timeout {
        return String::from("--stop-timeout before the kill");
    }
    format!("{stop_at_risk:?} before the kill; it has {stop_timeout:?} after a failed check")
}
