//! A real Prometheus, configured as in the manual, running the shipped rules on a faster clock.

use std::{
    path::Path,
    process::Command,
    sync::Arc,
    time::{Duration, Instant},
};

use serde_json::Value;

use super::{journal::Journal, ports::free_address, process::Process, web::HttpClient};

pub(crate) const MONITORING: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../monitoring");
/// The wall-clock time that one minute in the alert rules is scaled to.
pub(crate) const MINUTE: Duration = Duration::from_millis(1500);
/// The lower bound on scaled durations, which allows for delays on a loaded host.
const MIN_RULE_DURATION: Duration = Duration::from_secs(4);
/// Long enough for the slowest rule to fire or resolve.
const ALERT_TIMEOUT: Duration = Duration::from_secs(60);

/// Starts a third-party program with `dir` as its working directory.
pub(crate) fn start_server(program: &str, arguments: &[String], dir: &Path) -> Process {
    let mut command = Command::new(program);
    command.args(arguments).current_dir(dir);
    let log_path = dir.join(program).with_extension("log");
    Process::start(program, command, &log_path, &Arc::new(Journal::default()))
}

/// Polls until `poll` returns a value, for programs that emit no events.
#[track_caller]
pub(crate) fn poll_until<T>(description: &str, poll: impl FnMut() -> Option<T>) -> T {
    let Some(found) = super::poll(poll) else { panic!("timed out waiting for: {description}") };
    found
}

/// Shortens the durations (`for: 10m`) and ranges (`[15m]`) in these rules.
fn speed_up(rules: &str) -> String {
    let scale_duration = |length: &str| {
        let (number, unit) = length.split_at_checked(length.len().checked_sub(1)?)?;
        let number: u32 = number.parse().ok()?;
        let minutes = [("s", 0), ("m", number), ("h", number * 60)];
        let (_, minutes) = minutes.into_iter().find(|(known, _)| *known == unit)?;
        Some(format!("{}ms", (MINUTE * minutes).max(MIN_RULE_DURATION).as_millis()))
    };
    let replace = |text: &str, begin: &str, end: char| {
        let pieces = text.split(begin).map(|piece| {
            let scaled = piece
                .split_once(end)
                .and_then(|(length, rest)| Some((scale_duration(length)?, rest)));
            scaled.map_or_else(|| piece.to_owned(), |(length, rest)| format!("{length}{end}{rest}"))
        });
        pieces.collect::<Vec<_>>().join(begin)
    };
    replace(&replace(rules, "for: ", '\n'), "[", ']')
}

pub(crate) struct Prometheus {
    client: HttpClient,
    _process: Process,
}

impl Prometheus {
    /// Returns once all targets have been scraped. `slow_targets` targets will lose their store, and then
    /// take seconds to respond.
    #[track_caller]
    pub(crate) fn start(targets: &[&str], slow_targets: &[&str], dir: &Path) -> Self {
        let rules = std::fs::read_to_string(format!("{MONITORING}/alerts.yml")).unwrap();
        std::fs::write(dir.join("alerts.yml"), speed_up(&rules)).unwrap();
        let config = format!(
            "global: {{scrape_interval: 1s, evaluation_interval: 1s}}\n\
             rule_files: [alerts.yml]\n\
             scrape_configs:\n  - job_name: tenure\n    static_configs:\n      - targets: {targets:?}\n      \
             - targets: {slow_targets:?}\n        labels: {{__scrape_interval__: 4s, __scrape_timeout__: 4s}}\n",
        );
        std::fs::write(dir.join("prometheus.yml"), config).unwrap();
        let address = free_address();
        let arguments = [
            String::from("--config.file=prometheus.yml"),
            String::from("--storage.tsdb.path=prometheus"),
            String::from("--log.level=warn"),
            format!("--web.listen-address={address}"),
        ];
        let process = start_server("prometheus", &arguments, dir);
        poll_until("Prometheus listens", || std::net::TcpStream::connect(&address).ok());
        let client = HttpClient::at(&address);
        poll_until("Prometheus is ready", || (client.get("/-/ready").status == 200).then_some(()));
        let prometheus = Self { client, _process: process };
        prometheus
            .wait_for_query(&format!("sum(up) == {}", targets.len() + slow_targets.len()), true);
        prometheus
    }

    #[track_caller]
    pub(crate) fn query(&self, expression: &str) -> Value {
        let escaped: String = expression.bytes().map(|byte| format!("%{byte:02X}")).collect();
        let response = self.client.get(&format!("/api/v1/query?query={escaped}"));
        assert_eq!(response.status, 200, "{expression}: {response:?}");
        response.json()["data"]["result"].take()
    }

    /// Waits until the query's result is non-empty, or empty if `non_empty` is false.
    #[track_caller]
    pub(crate) fn wait_for_query(&self, expression: &str, non_empty: bool) {
        let deadline = Instant::now() + ALERT_TIMEOUT;
        while self.query(expression)[0].is_object() != non_empty {
            let active_alerts = || self.query("count by (alertname, alertstate) (ALERTS)");
            assert!(
                Instant::now() < deadline,
                "timed out: {expression}, expected non-empty = {non_empty}: {}",
                active_alerts()
            );
            std::thread::sleep(Duration::from_millis(200));
        }
    }

    /// Waits until this alert fires, with these labels.
    #[track_caller]
    pub(crate) fn wait_for_alert(&self, name: &str, labels: &str) {
        self.wait_for_query(
            &format!("ALERTS{{alertname={name:?}, alertstate=\"firing\", {labels}}}"),
            true,
        );
    }

    /// Waits until this alert is neither pending nor firing.
    #[track_caller]
    pub(crate) fn wait_until_resolved(&self, name: &str, labels: &str) {
        self.wait_for_query(&format!("ALERTS{{alertname={name:?}, {labels}}}"), false);
    }

    /// Waits until no alert has been pending or firing for a few evaluations.
    #[track_caller]
    pub(crate) fn wait_until_quiet(&self) {
        self.wait_for_query(&format!("max_over_time(ALERTS{{{ALERT_FILTER}}}[3s])"), false);
    }

    /// The alerts that have ever been in `state`, "pending" or "firing".
    #[track_caller]
    pub(crate) fn alerts_seen(&self, state: &str) -> Vec<String> {
        let selector = format!("max_over_time(ALERTS{{alertstate={state:?}, {ALERT_FILTER}}}[1h])");
        let found = self.query(&format!("count by (alertname) ({selector})"));
        let name = |alert: &Value| alert["metric"]["alertname"].as_str().unwrap().to_owned();
        found.as_array().unwrap().iter().map(name).collect()
    }
}

/// Ignores `DiskSlow`: the test host's disk may really be slow.
const ALERT_FILTER: &str = "alertname!=\"DiskSlow\"";
