//! Reports a store's guarantees as configured, and the resulting timing for a given TTL.

use std::time::{Duration, Instant};

use serde_json::json;
use tenure_command::{
    error::Outcome,
    global::Global,
    output::{
        human::Paint,
        time::{millis, span},
    },
    store,
};
use tenure_core::{
    Moment, View,
    backend::{Capabilities, Guarantee},
    timing::{Drift, Ttl, holder_deadline},
};

use super::{Diagnostic, addresses, directory, is_risky};

/// Number of timed requests.
const LATENCY_SAMPLES: usize = 9;

/// The results for a store.
pub(super) struct StoreReport {
    capabilities: Capabilities,
    ttl: Duration,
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
    global: &Global,
) -> Outcome<StoreReport> {
    // PostgreSQL reports missing privileges only to a candidate.
    let read_only = !url.starts_with("postgres");
    let elector = store::elector(global).ttl(ttl.get()).only_looks(read_only);
    let elector = elector.connect(url).await.map_err(|error| store::failed(&error))?;
    let mut latencies = Vec::new();
    for round in 0..LATENCY_SAMPLES {
        let start = Instant::now();
        let seen = elector.election(election).leader().await;
        let seen = seen.map_err(|error| store::failed(&error))?;
        if seen.view == View::Unknown {
            let mut failure = store::leader_unknown(seen.reason);
            if store::is_kubernetes(&url.into()) {
                failure.next += "; if your Role allows single Leases, name one with --election";
            }
            return Err(failure);
        }
        // After the first time the leader comes from a cache, but a job's record is always read.
        if round > 0 {
            let _ = tokio::time::timeout(global.request_timeout(), elector.job(election)).await;
        }
        latencies.push(start.elapsed());
    }
    let missing = elector.election(election).missing_permissions().await.unwrap_or_default();
    elector.close();
    latencies.sort_unstable();
    let median = latencies[LATENCY_SAMPLES / 2];
    let worst = latencies[LATENCY_SAMPLES - 1];
    let mut report = StoreReport::new(elector.capabilities(), ttl, median, worst);
    if !missing.is_empty() {
        let found = format!("a candidate would lack {}", missing.join(", "));
        report.checks.push(Diagnostic::warn_if(true, "rights", found, "allow that in the Role"));
    }
    report.checks.extend(directory::check(url));
    report.checks.extend(addresses::check(url, global).await);
    Ok(report)
}

impl StoreReport {
    fn new(
        capabilities: Capabilities,
        requested: Ttl,
        median_latency: Duration,
        worst: Duration,
    ) -> Self {
        // The elector connected with this TTL, so the store supports it.
        let ttl = capabilities.lease(requested).unwrap_or(requested);
        let drift = if capabilities.pads_leases {
            Drift::default()
        } else {
            Drift::default().of_both_sides()
        };
        let sent = Moment::default();
        let deadline = holder_deadline(sent, ttl, drift);
        let checks = checks(&capabilities, ttl, median_latency, worst);
        Self {
            ttl: ttl.get(),
            renew_interval: ttl.renew_interval(),
            holder_timeout: deadline.since(sent),
            worst_failover: capabilities.worst_failover(ttl),
            median_latency,
            checks,
            capabilities,
        }
    }

    pub(super) fn to_text(&self, paint: Paint) -> String {
        let capabilities = &self.capabilities;
        let yes = |yes: bool| String::from(if yes { "yes" } else { "no" });
        let mut lines = vec![paint.strong(&capabilities.store)];
        lines.extend(self.checks.iter().map(|check| check.to_text(paint)));
        let mut line =
            |label: &str, found: String| lines.push(format!("        {label:<25}  {found}"));
        line("lease", span(self.ttl));
        line("renewed every", span(self.renew_interval));
        line("holder gives up after", format!("{}, without an answer", span(self.holder_timeout)));
        line("the next one leads within", format!("{} of a lost host", span(self.worst_failover)));
        line("shortest lease", span(capabilities.shortest_ttl));
        line("leases end by", capabilities.expired_by.clone());
        line("order of arrival", yes(capabilities.queue));
        line("named hand-over", yes(capabilities.transfer));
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
            "ttl_ms": millis(self.ttl),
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

/// The guarantees, under the names by which a URL can require them.
fn guarantees(capabilities: &Capabilities) -> [(&'static str, &Guarantee); 3] {
    let Capabilities { one_holder, monotonic_token, pushed, .. } = capabilities;
    [("one-holder", one_holder), ("monotonic-token", monotonic_token), ("push", pushed)]
}

fn checks(
    capabilities: &Capabilities,
    ttl: Ttl,
    median_latency: Duration,
    worst: Duration,
) -> Vec<Diagnostic> {
    let found = format!("an answer takes {}, at worst {}", span(median_latency), span(worst));
    let advice = format!(
        "a renewal may take a twentieth of a lease of {ttl} without putting it at risk: give a \
         longer --ttl, or a store with lower latency"
    );
    let mut checks = vec![Diagnostic::warn_if(is_risky(worst, ttl), "answers", found, advice)];
    checks.extend(guarantees(capabilities).map(|(name, guarantee)| {
        let label = match name {
            "one-holder" => "never two leaders at once",
            "monotonic-token" => "tokens only go up",
            _ => "the store reports changes at once",
        };
        match guarantee {
            Guarantee::Yes => Diagnostic::ok(name, format!("yes: {label}")),
            Guarantee::If(condition) => Diagnostic::warn_if(
                // A directory has its own check; the remaining conditions are up to its owner.
                capabilities.store != "file",
                name,
                format!("{label}, as long as {condition}"),
                "if you cannot rely on that, let the resource check the token: tenure fence --help",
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

    #[tokio::test]
    async fn report_uses_the_ttl_that_the_store_grants() {
        let elector = Elector::connect("mem://doctor").await.unwrap();
        let ttl = Ttl::new(Duration::from_secs(2)).unwrap();
        let median = Duration::from_micros(5);
        let slow = Duration::from_millis(300);
        let report = StoreReport::new(elector.capabilities(), ttl, median, slow);
        assert!(report.holder_timeout < report.ttl && report.ttl <= report.worst_failover);
        let text = report.to_text(Paint::default());
        let value = report.to_json();
        assert!(text.contains("leads within") && text.contains("one-holder"), "{text}");
        assert_eq!(value["ttl_ms"], 2000);
        assert_eq!(value["renewed_every_ms"], 500);
        assert!(value["guarantees"]["one-holder"]["holds"].is_string(), "{value}");
        assert_eq!(value["checks"][0]["good"], false, "a slow answer: {value}");
    }
}
