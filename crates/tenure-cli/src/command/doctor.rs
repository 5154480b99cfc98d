//! `tenure doctor`: checks whether this host and a store are fit for elections, and how long a
//! failover takes.

mod addresses;
mod directory;
mod host;
mod store;

use std::{path::PathBuf, time::Duration};

use clap::Args;
use serde_json::json;
use tenure_command::{
    args, client_env,
    error::{CliResult, Exit},
    global::GlobalArgs,
    help::{client_exits, epilogue},
    output::{Output, human::Styler, json, time},
    targets,
};
use tenure_core::{backend::StoreUrl, timing::Ttl};
use tenure_quorum::{clock, tls::Files};

use super::certs;

/// Check this machine, and show what a store guarantees
///
/// For one lease length, the report shows when a holder renews, when it gives up, and how long a
/// failover takes at worst. The doctor connects as a candidate would, so it finds what would stop
/// one. It does not contend and changes nothing.
///
/// A warning is a risk that the doctor has found. The notes list what every store of this kind
/// relies on, and the doctor cannot check.
#[derive(Debug, Args)]
#[command(after_help = epilogue(
    &[
        ("tenure doctor", "this machine and its default store"),
        ("tenure doctor --url etcd://10.0.0.1:2379", "and that etcd"),
        ("tenure doctor --data-dir /var/lib/tenure", "and the disk under a node's data"),
        ("tenure doctor --certs /etc/tenure", "and the certificate there"),
        ("tenure doctor --url redis://db --ttl 2s --json", "for another ttl, as JSON"),
    ],
    &client_exits(&[
        (Exit::Success, "no problems found; notes do not count"),
        (Exit::Negative, "the report has a warning"),
        (Exit::Denied, "the store cannot be used"),
    ]),
))]
pub(crate) struct DoctorArgs {
    /// Lease length to report on [default: 4800ms; 14s on Kubernetes]
    #[arg(long, value_name = "DUR", value_parser = args::ttl)]
    ttl: Option<Ttl>,
    /// Check this election, if your permissions are limited to it
    #[arg(long, value_name = "NAME", default_value = "tenure/doctor")]
    election: tenure_core::ElectionName,
    /// Also measure how long a durable write takes in this data directory
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
}

/// The result of one check.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Diagnostic {
    /// A short name for the check.
    name: &'static str,
    finding: String,
    /// If there is a problem: its effect on elections and how to fix it.
    advice: Option<String>,
}

impl Diagnostic {
    fn ok(name: &'static str, finding: impl Into<String>) -> Self {
        Self { name, finding: finding.into(), advice: None }
    }

    /// Includes the advice only if `is_problem` is true.
    fn warn_if(
        is_problem: bool,
        name: &'static str,
        finding: impl Into<String>,
        advice: impl Into<String>,
    ) -> Self {
        let advice = is_problem.then(|| advice.into());
        Self { name, finding: finding.into(), advice }
    }

    fn to_text(&self, styler: Styler) -> String {
        let label = match self.advice {
            None => styler.good("OK  "),
            Some(_) => styler.warning("WARN"),
        };
        let mut text = format!("  {label}  {:<16}  {}", self.title(), self.finding);
        if let Some(advice) = &self.advice {
            text.push_str(&format!("\n        {}", styler.dim(advice)));
        }
        text
    }

    /// The name in text output. In JSON, a guarantee has the name by which a URL requires it.
    fn title(&self) -> &'static str {
        match self.name {
            "one-holder" => "mutual exclusion",
            "monotonic-token" => "monotonic tokens",
            "push" => "notifications",
            name => name,
        }
    }

    fn to_json(&self) -> serde_json::Value {
        json!({
            "check": self.name,
            "good": self.advice.is_none(),
            "found": self.finding,
            "advice": self.advice,
        })
    }
}

pub(crate) async fn run(args: &DoctorArgs, global: &GlobalArgs, output: Output) -> CliResult {
    let on_kubernetes = global.url.as_ref().is_some_and(tenure_command::store::is_kubernetes);
    let ttl = args.ttl.unwrap_or(if on_kubernetes { Ttl::ON_KUBERNETES } else { Ttl::DEFAULT });
    if !output.json {
        output.info("checking this machine ...");
    }
    let data_dir = args.data_dir.clone();
    let run_checks = move || host::checks(ttl, data_dir.as_deref());
    let mut host_checks = tokio::task::spawn_blocking(run_checks).await.unwrap_or_default();
    host_checks.extend(global.certificates().map(|files| check_certificate(&files)));
    host_checks.push(Diagnostic::ok("URL", url_source(global)));
    // If the store is unreachable, print the results so far before returning that error.
    let store = match global.url.clone().or_else(|| targets::default_file_store(global)) {
        Some(url) => Some(store::probe(url.expose(), args.election.as_str(), ttl, global).await),
        None => None,
    };
    let (store, store_failure) = match store {
        Some(Ok(report)) => (Some(report), None),
        Some(Err(failure)) => (None, Some(failure)),
        None => (None, None),
    };
    let checks: Vec<&Diagnostic> =
        host_checks.iter().chain(store.iter().flat_map(|report| &report.checks)).collect();
    let is_healthy = checks.iter().all(|check| check.advice.is_none());
    if output.json {
        let host_json: Vec<_> = host_checks.iter().map(Diagnostic::to_json).collect();
        let report = store.as_ref().map(store::StoreReport::to_json);
        let is_healthy = is_healthy && store_failure.is_none();
        output.data(&json::text(
            &json!({ "good": is_healthy, "machine": host_json, "store": report }),
        ))?;
    } else {
        let styler = output.styler();
        let mut lines = vec![styler.strong("this machine")];
        lines.extend(host_checks.iter().map(|check| check.to_text(styler)));
        lines.extend(store.iter().map(|report| report.to_text(styler)));
        if store.is_none() && store_failure.is_none() {
            lines.push(styler.dim("name a store with --url to check it, too"));
        }
        output.data(&lines.join("\n"))?;
    }
    match store_failure {
        Some(failure) => Err(failure),
        None => Ok(if is_healthy { Exit::Success } else { Exit::Negative }),
    }
}

/// Where the store's URL comes from.
fn url_source(global: &GlobalArgs) -> String {
    let Some(url) = &global.url else {
        if global.has_local_url {
            return String::from("file://: elections are local to this user and machine");
        }
        return client_env::directory_source(global).map_or_else(
            || String::from("none: tenure run, lock and cron refuse to start"),
            |source| format!("none: {source} selects local elections, and turns client.env off"),
        );
    };
    // An enclosing Tenure command may have supplied the login.
    let is_same = |value: StoreUrl| value == *url || value.expose() == url.without_secrets();
    match (client_env::applied(), std::env::var("TENURE_URL")) {
        (Some(file), _) => format!("from {}", file.path.display()),
        (None, Ok(value)) if is_same(args::trimmed(&value).into()) => {
            String::from("from TENURE_URL")
        }
        (None, _) => String::from("from --url"),
    }
}

/// Checks the certificate that this process would present.
fn check_certificate(files: &Files) -> Diagnostic {
    let name = "certificate";
    let advice = "renew it with tenure certs issue NAME --renew; no restart is needed";
    let now = clock::wall_time();
    match files.read_own() {
        Err(error) => Diagnostic::warn_if(true, name, error.to_string(), advice),
        Ok(certificate) => {
            let subject = certificate
                .identity
                .as_ref()
                .map_or_else(|| certificate.subject.clone(), ToString::to_string);
            let remaining = time::span(certificate.until.since(now));
            match certs::key_or_ca_problem(files) {
                Some(problem) => Diagnostic::warn_if(true, name, problem, advice),
                None => {
                    let finding = format!("{subject}, expires in {remaining}");
                    Diagnostic::warn_if(certificate.expires_soon(now), name, finding, advice)
                }
            }
        }
    }
}

/// A delay longer than the TTL divided by this puts renewals at risk.
const RISKY_TTL_DIVISOR: u32 = 20;

fn is_risky(length: Duration, ttl: Ttl) -> bool {
    length > ttl.get() / RISKY_TTL_DIVISOR
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advice_is_shown_only_for_problems() {
        let bad = Diagnostic::warn_if(true, "disk", "a write takes 80 ms", "use another");
        let ok = Diagnostic::warn_if(false, "disk", "a write takes 80 µs", "use another");
        insta::assert_snapshot!(
            [bad.to_text(Styler::default()), ok.to_text(Styler::default())].join("\n"),
            @r"
          WARN  disk              a write takes 80 ms
                use another
          OK    disk              a write takes 80 µs
        "
        );
        assert_eq!(bad.to_json()["good"], false);
        assert_eq!(ok.to_json()["advice"], serde_json::Value::Null);
    }
}
