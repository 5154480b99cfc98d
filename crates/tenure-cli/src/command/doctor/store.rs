//! Reports a store's guarantees as configured, and the resulting timing for a given TTL.

use std::time::{Duration, Instant};

use serde_json::json;
use tenure::{
    Elector,
    internal::{ElectorBuilderExt, ElectorExt},
};
use tenure_command::{
    error::{CliResult, Exit, Failure},
    global::GlobalArgs,
    output::{
        human::Styler,
        time::{millis, span},
    },
    store,
};
use tenure_core::{
    ElectionName, Moment, View,
    backend::{Capabilities, Guarantee, StoreError, StoreProfile},
    timing::{Drift, Ttl, holder_deadline},
};

use super::{Diagnostic, addresses, directory, is_risky};
use crate::{command::explain::wrap, reader::grace_periods};

/// Number of timed requests.
const LATENCY_SAMPLES: usize = 9;
/// A majority of this many servers survives two failures.
const ENOUGH_SERVERS: usize = 5;
/// With more names than this, each scrape is a noticeable load.
const MAX_NAMES: usize = 100_000;
const LOST_WRITES: &str = "if a failover or a restore loses the latest writes, a job's tick can run \
                           again, and a pause or resume can be undone";
/// Begins the finding for a guarantee that has conditions.
const CONDITIONAL: &str = "yes, as long as ";
const FENCE_ADVICE: &str =
    "if you cannot rely on that, let the resource check the token: tenure fence --help";

pub(super) struct StoreReport {
    capabilities: Capabilities,
    ttl: Ttl,
    renew_interval: Duration,
    holder_timeout: Duration,
    worst_failover: Duration,
    median_latency: Duration,
    pub(super) checks: Vec<Diagnostic>,
}

/// Connects to the store and measures it.
pub(super) async fn probe(
    url: &str,
    election: &str,
    ttl: Ttl,
    global: &GlobalArgs,
) -> CliResult<StoreReport> {
    let profile = StoreProfile::of(&url.into());
    let read_only = !profile.probes_as_candidate;
    let elector = store::elector_builder(global).ttl(ttl.get()).only_looks(read_only).dry_run();
    let elector = elector.connect(url).await.map_err(|error| store::to_failure(&error))?;
    let mut latencies = Vec::new();
    for round in 0..LATENCY_SAMPLES {
        let started_at = Instant::now();
        let observed = elector.election(election).leader().await;
        let observed = observed.map_err(|error| store::to_failure(&error))?;
        if observed.view == View::Unknown {
            let mut failure = store::leader_unknown(observed.reason);
            if profile == StoreProfile::KUBERNETES {
                failure.advice += "; if your Role allows single Leases, name one with --election";
            }
            return Err(failure);
        }
        // After the first round the leader comes from a cache, so read a job's record, which always
        // queries the store.
        if round > 0 {
            let _ = tokio::time::timeout(global.request_timeout(), elector.job(election)).await;
        }
        latencies.push(started_at.elapsed());
    }
    // Ask the store everything first, and close the connection. The report is built from the responses.
    let missing_permissions =
        elector.election(election).missing_permissions().await.unwrap_or_default();
    let missing_servers =
        elector.with_backend(|store| async move { store.missing_servers().await });
    let missing_servers = missing_servers.await.unwrap_or_default();
    let unreachable = elector.with_backend(|store| async move {
        let Some(diagnostics) = store.diagnostics() else { return Ok(Vec::new()) };
        diagnostics.unreachable_servers().await
    });
    let unreachable = unreachable.await.unwrap_or_default();
    let writes = elector.with_backend(|store| async move { store.accepts_writes().await }).await;
    let warnings = elector.with_backend(|store| async move {
        Ok(store.diagnostics().map(|it| it.setup_warnings().to_vec()).unwrap_or_default())
    });
    let warnings = warnings.await.unwrap_or_default();
    let names = Vec::from_iter(ElectionName::new(election));
    let waits = grace_periods(&elector, names, global.request_timeout()).await;
    let names = check_names(&elector, global.request_timeout()).await;
    elector.close();
    if let Err(tenure::Error::Work(StoreError::Refused { why })) = writes {
        let advice = "fix that first: nobody is elected until then";
        return Err(Failure::new(Exit::Unavailable, "the store cannot commit", why, advice));
    }
    latencies.sort_unstable();
    let median = latencies[LATENCY_SAMPLES / 2];
    let max_latency = latencies[LATENCY_SAMPLES - 1];
    let mut report = StoreReport::new(elector.capabilities(), ttl, median, max_latency);
    report.renew_interval =
        profile.renewal_mode.interval(report.ttl.for_intervals(profile.has_controls));
    if profile.has_controls {
        let max_wait = span(store::grace_period(&url.into(), ttl));
        let mut finding =
            format!("up to {max_wait} without a new leader after a failover of the store");
        finding.extend(
            waits
                .iter()
                .map(|(name, left)| format!("; {name} now waits for another {}", span(*left))),
        );
        let advice = "it ends by itself; --election NAME shows the wait of another election";
        report.checks.push(Diagnostic::warn_if(!waits.is_empty(), "grace period", finding, advice));
        report.checks.push(Diagnostic::ok("lost writes", LOST_WRITES));
    }
    if !unreachable.is_empty() {
        let finding = format!("no response from {}", unreachable.join(", "));
        let advice = "restore or replace them: work stops unless a majority responds";
        report.checks.push(Diagnostic::warn_if(true, "addresses", finding, advice));
    }
    for (finding, advice) in warnings {
        report.checks.push(Diagnostic::warn_if(true, "setup", finding, advice));
    }
    if !missing_permissions.is_empty() {
        let finding = format!("missing permissions: {}", missing_permissions.join(", "));
        report.checks.push(Diagnostic::warn_if(
            true,
            "permissions",
            finding,
            "allow that in the Role",
        ));
    }
    if let Some((named, total)) = missing_servers.filter(|(named, _)| *named < ENOUGH_SERVERS) {
        let finding = format!(
            "the URL names {named} of the cluster's {total} nodes, and elections need a majority of those"
        );
        let advice = format!(
            "name {} nodes, including replicas, in every candidate's URL",
            total.min(ENOUGH_SERVERS)
        );
        report.checks.push(Diagnostic::warn_if(true, "nodes", finding, advice));
    }
    report.checks.extend(names);
    report.checks.extend(directory::check(url));
    report.checks.extend(addresses::check(url, global).await);
    Ok(report)
}

/// Warns if PostgreSQL or Redis has collected many names.
async fn check_names(elector: &Elector, timeout: Duration) -> Option<Diagnostic> {
    let count = elector.with_backend(|store| async move {
        let Some(upkeep) = store.upkeep() else { return Ok(0) };
        upkeep.count_names(MAX_NAMES + 1).await
    });
    let count = tokio::time::timeout(timeout, count).await.ok()?.ok()?;
    let finding =
        format!("the store has over {MAX_NAMES} names, which slows down lists and metrics");
    let advice = "remove those of old locks: tenure forget --unused-for 7d";
    (count > MAX_NAMES).then(|| Diagnostic::warn_if(true, "names", finding, advice))
}

impl StoreReport {
    fn new(
        capabilities: Capabilities,
        requested_ttl: Ttl,
        median_latency: Duration,
        max_latency: Duration,
    ) -> Self {
        // The elector connected with this TTL, so the store supports it.
        let ttl = capabilities.lease(requested_ttl).unwrap_or(requested_ttl);
        let drift = if capabilities.pads_leases {
            Drift::default()
        } else {
            Drift::default().of_both_sides()
        };
        let sent_at = Moment::default();
        let deadline = holder_deadline(sent_at, ttl, drift);
        let checks = checks(&capabilities, ttl, median_latency, max_latency);
        Self {
            ttl,
            renew_interval: ttl.renew_interval(),
            holder_timeout: deadline.since(sent_at),
            worst_failover: capabilities.worst_failover(ttl),
            median_latency,
            checks,
            capabilities,
        }
    }

    pub(super) fn to_text(&self, styler: Styler) -> String {
        let capabilities = &self.capabilities;
        let yes_no = |flag: bool| String::from(if flag { "yes" } else { "no" });
        let mut lines = vec![styler.strong(&capabilities.store)];
        let mut notes = String::new();
        for check in &self.checks {
            match check.finding.strip_prefix(CONDITIONAL).filter(|_| check.advice.is_none()) {
                Some(conditions) => {
                    lines.push(Diagnostic::ok(check.name, "yes; see the notes").to_text(styler));
                    notes += &format!("  this store guarantees {} as long as\n", check.title());
                    notes.extend(clauses(conditions).map(|it| wrap(it, "    - ", styler)));
                    notes.extend(
                        (check.name == "one-holder").then(|| wrap(FENCE_ADVICE, "    ", styler)),
                    );
                }
                None if check.finding == LOST_WRITES => notes += &wrap(LOST_WRITES, "  ", styler),
                None => lines.push(check.to_text(styler)),
            }
        }
        let mut line =
            |label: &str, finding: String| lines.push(format!("        {label:<25}  {finding}"));
        line("lease", span(self.ttl.get()));
        line("renewal interval", span(self.renew_interval));
        line("leader steps down after", format!("{} without a renewal", span(self.holder_timeout)));
        line(
            "maximum failover time",
            format!("{} after a host failure", span(self.worst_failover)),
        );
        line("minimum TTL", span(capabilities.shortest_ttl));
        line("lease clock", capabilities.expired_by.clone());
        line("FIFO queue", yes_no(capabilities.queue));
        line("leader transfer (library)", yes_no(capabilities.transfer));
        if !notes.is_empty() {
            lines.extend([styler.strong("notes"), notes.trim_end().to_owned()]);
        }
        lines.join("\n")
    }

    pub(super) fn to_json(&self) -> serde_json::Value {
        let capabilities = &self.capabilities;
        let guarantees: serde_json::Map<_, _> = guarantees(capabilities)
            .into_iter()
            .map(|(name, guarantee)| {
                let (holds, condition) = match guarantee {
                    Guarantee::Yes => ("yes", None),
                    Guarantee::If(condition) => ("if", Some(condition)),
                    Guarantee::No(reason) => ("no", Some(reason)),
                };
                (name.to_owned(), json!({ "holds": holds, "condition": condition }))
            })
            .collect();
        let checks: Vec<_> = self.checks.iter().map(Diagnostic::to_json).collect();
        json!({
            "store": capabilities.store,
            "ttl_ms": millis(self.ttl.get()),
            "renewed_every_ms": millis(self.renew_interval),
            "holder_gives_up_after_ms": millis(self.holder_timeout),
            "worst_failover_ms": millis(self.worst_failover),
            "answers_in_us": u64::try_from(self.median_latency.as_micros()).unwrap_or(u64::MAX),
            "shortest_ttl_ms": millis(capabilities.shortest_ttl),
            "leases_ended_by": capabilities.expired_by,
            "queue": capabilities.queue,
            "transfer": capabilities.transfer,
            "guarantees": guarantees,
            "checks": checks,
        })
    }
}

/// Splits "a, b, and c" into its conditions. A comma does not split inside parentheses, before "or" or "as",
/// or anywhere after a colon.
fn clauses(conditions: &str) -> impl Iterator<Item = &str> {
    let (mut depth, mut is_explanation, mut rest) = (0, false, conditions);
    let is_separator = move |next: char| {
        rest = &rest[next.len_utf8()..];
        depth += i32::from(next == '(') - i32::from(next == ')');
        is_explanation |= next == ':' && depth == 0;
        let continues = rest.starts_with(" or ") || rest.starts_with(" as ");
        next == ',' && depth == 0 && !is_explanation && !continues
    };
    conditions.split(is_separator).map(|clause| clause.trim().trim_start_matches("and "))
}

/// The guarantees, under the names by which a URL can require them.
fn guarantees(capabilities: &Capabilities) -> [(&'static str, &Guarantee); 3] {
    let Capabilities { one_holder, monotonic_token, pushed, .. } = capabilities;
    [("one-holder", one_holder), ("monotonic-token", monotonic_token), ("push", pushed)]
}

fn checks(
    capabilities: &Capabilities,
    ttl: Ttl,
    median_latency: Duration,
    max_latency: Duration,
) -> Vec<Diagnostic> {
    let finding = format!("round trip {}, max {}", span(median_latency), span(max_latency));
    let advice =
        format!("latency exceeds 5 % of the {ttl} lease: use a longer --ttl, or a faster store");
    let mut checks =
        vec![Diagnostic::warn_if(is_risky(max_latency, ttl), "latency", finding, advice)];
    checks.extend(guarantees(capabilities).map(|(name, guarantee)| {
        match guarantee {
            Guarantee::Yes => Diagnostic::ok(name, "yes"),
            Guarantee::If(condition) => Diagnostic::warn_if(
                // Only this condition reports a finding. The others hold for every store of a kind.
                capabilities.store == "postgres" && name == "push",
                name,
                format!("{CONDITIONAL}{condition}"),
                "the server or this role may be out of connections: raise the limit, or use PgBouncer",
            ),
            Guarantee::No(reason) => Diagnostic::warn_if(
                name != "push",
                name,
                format!("no: {reason}"),
                "let the resource check the token (tenure fence --help), or use another store",
            ),
        }
    }));
    checks
}

#[cfg(test)]
mod tests {
    use tenure::Elector;

    use super::*;

    #[test]
    fn conditions_are_split_only_where_all_must_hold() {
        for (conditions, expected) in [
            ("a (b: c, d), e, and f", "a (b: c, d)|e|f"),
            ("a, or b", "a, or b"),
            ("a, as designed, and b: c, and d", "a, as designed|b: c, and d"),
        ] {
            assert_eq!(Vec::from_iter(clauses(conditions)).join("|"), expected);
        }
    }

    #[tokio::test]
    async fn report_uses_the_ttl_that_the_store_grants() {
        let elector = Elector::connect("mem://doctor").await.unwrap();
        let ttl = Ttl::new(Duration::from_secs(2)).unwrap();
        let median = Duration::from_micros(5);
        let slow = Duration::from_millis(300);
        let report = StoreReport::new(elector.capabilities(), ttl, median, slow);
        assert!(
            report.holder_timeout < report.ttl.get() && report.ttl.get() <= report.worst_failover
        );
        let text = report.to_text(Styler::default());
        let value = report.to_json();
        assert!(text.contains("failover time") && text.contains("mutual exclusion"), "{text}");
        assert_eq!(value["ttl_ms"], 2000);
        assert_eq!(value["renewed_every_ms"], 500);
        assert!(value["guarantees"]["one-holder"]["holds"].is_string(), "{value}");
        assert_eq!(value["checks"][0]["good"], false, "a slow answer: {value}");
    }
}
