//! A standalone candidate process that prints timestamped events as JSON lines.
//!
//! `testkit-candidate URL ELECTION ID TTL_MS|usual [OPTION...]`. While leading, it checks its
//! leadership every few milliseconds and reports the first failed check as `lost`. It resigns on
//! SIGTERM. With `lease-only`, its death can only be detected by lease expiry. With `standby`, it
//! reports `campaigning` only after the store has responded. If `TESTKIT_REPORT_CHECKS` is set, it
//! also reports some successful checks as `checked`.
//!
//! The other child processes of the tests are subcommands, because each program is slow to link.

#![allow(clippy::print_stdout)] // events are reported on stdout

mod gate;
mod object;
mod portable;

use std::{error::Error, time::Duration};

use tenure::{Elector, Leadership};
use tenure_testkit::candidate::monotonic_nanos;
use tokio::signal::unix::{SignalKind, signal};

/// How often a leader checks that it may still act.
const CHECK_INTERVAL: Duration = Duration::from_millis(2);
/// The minimum time between two `checked` events.
const REPORT_INTERVAL_NS: u64 = 20_000_000;

/// The time just before a successful check, and the earliest time at which that lease expires.
#[derive(Clone, Copy, Default)]
struct Check {
    acted_ns: u64,
    expires_ns: u64,
}

fn check(leadership: &Leadership) -> Result<Check, &'static str> {
    let acted_ns = monotonic_nanos();
    leadership.check().map_err(|lost| lost.loss.as_str())?;
    let remaining = leadership.remaining().unwrap_or_default();
    Ok(Check { acted_ns, expires_ns: acted_ns + remaining.as_nanos() as u64 })
}

fn emit(event: &str, token: u64, Check { acted_ns, expires_ns }: Check) {
    let now = monotonic_nanos();
    println!(
        r#"{{"event":"{event}","token":{token},"mono_ns":{now},"acted_ns":{acted_ns},"expires_ns":{expires_ns}}}"#
    );
}

fn main() -> Result<(), Box<dyn Error>> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    match arguments.first().map(String::as_str) {
        Some("gate") => gate::run(&arguments[1..]),
        Some("object") => object::run(&arguments[1..]),
        Some("portable") => portable::main(),
        _ => contend(&arguments),
    }
}

#[tokio::main(flavor = "current_thread")]
async fn contend(arguments: &[String]) -> Result<(), Box<dyn Error>> {
    let [url, election, id, ttl, options @ ..] = arguments else {
        return Err("usage: testkit-candidate URL ELECTION ID TTL_MS|usual [OPTION...]".into());
    };
    let local_proof = !options.iter().any(|option| option == "lease-only");
    let mut elector = Elector::builder().local_proof(local_proof);
    if ttl != "usual" {
        elector = elector.ttl(Duration::from_millis(ttl.parse()?));
    }
    let mut sigterm = signal(SignalKind::terminate())?;
    let elector = elector.connect(url).await?;
    let events = options.iter().any(|option| option == "standby").then(|| elector.events());
    let mut campaign = elector.campaign(election, id).value(format!("value of {id}")).start()?;
    if let Some(mut events) = events {
        while events
            .next()
            .await
            .is_some_and(|it| !matches!(it.kind.as_str(), "waiting" | "elected"))
        {}
    }
    emit("campaigning", 0, Check::default());
    loop {
        let leadership = tokio::select! {
            elected = campaign.elected() => elected?,
            _ = sigterm.recv() => break,
        };
        let token = leadership.token().get();
        let mut last = check(&leadership).unwrap_or_default();
        emit("elected", token, last);
        tokio::select! {
            reason = check_until_lost(&leadership, &mut last) => {
                emit(&format!("lost:{reason}"), token, Check { expires_ns: 0, ..last });
            }
            _ = sigterm.recv() => {
                leadership.resign();
                break;
            }
        }
    }
    campaign.withdraw(Duration::from_secs(5)).await;
    emit("left", 0, Check::default());
    elector.close();
    Ok(())
}

/// Checks the leadership until it ends, and returns the reason.
async fn check_until_lost(leadership: &Leadership, last: &mut Check) -> &'static str {
    let reports_checks = std::env::var_os("TESTKIT_REPORT_CHECKS").is_some();
    let mut reported_ns = last.acted_ns;
    loop {
        match check(leadership) {
            Ok(check) => *last = check,
            Err(reason) => return reason,
        }
        if reports_checks && last.acted_ns >= reported_ns + REPORT_INTERVAL_NS {
            emit("checked", leadership.token().get(), *last);
            reported_ns = last.acted_ns;
        }
        if leadership.is_handover_asked() {
            return "handover";
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}
