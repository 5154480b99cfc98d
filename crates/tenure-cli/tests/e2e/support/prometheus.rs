//! The real Prometheus, set up as the manual says, with the rules that are shipped, in a hurry.

use std::{
    path::Path,
    process::Command,
    sync::Arc,
    time::{Duration, Instant},
};

use serde_json::Value;

use super::{PATIENCE, journal::Journal, ports::free_address, process::Process, web::Web};

pub(crate) const MONITORING: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../monitoring");
/// So long lasts a minute of the rules.
pub(crate) const MINUTE: Duration = Duration::from_millis(1500);
/// What the rules count in seconds lasts so long: a busy machine may be that late.
const SHORTEST: Duration = Duration::from_secs(4);
/// The slowest rule has made up its mind by then.
const SLOWEST: Duration = Duration::from_secs(60);

/// Somebody else's program, which works in this directory.
pub(crate) fn server(program: &str, arguments: &[String], dir: &Path) -> Process {
    let mut command = Command::new(program);
    command.args(arguments).current_dir(dir);
    let said = dir.join(program).with_extension("log");
    Process::start(program, command, &said, &Arc::new(Journal::default()))
}

/// Asks again and again: these programs tell nobody by themselves.
#[track_caller]
pub(crate) fn until<T>(what: &str, mut look: impl FnMut() -> Option<T>) -> T {
    let deadline = Instant::now() + PATIENCE;
    loop {
        if let Some(found) = look() {
            return found;
        }
        assert!(Instant::now() < deadline, "never: {what}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

/// These rules with shorter waits (`for: 10m`) and ranges (`[15m]`).
fn hurried(rules: &str) -> String {
    let shorter = |length: &str| {
        let (number, unit) = length.split_at_checked(length.len().checked_sub(1)?)?;
        let number: u32 = number.parse().ok()?;
        let minutes = [("s", 0), ("m", number), ("h", number * 60)];
        let (_, minutes) = minutes.into_iter().find(|(known, _)| *known == unit)?;
        Some(format!("{}ms", (MINUTE * minutes).max(SHORTEST).as_millis()))
    };
    let replace = |text: &str, begin: &str, end: char| {
        let pieces = text.split(begin).map(|piece| {
            let shorter =
                piece.split_once(end).and_then(|(length, rest)| Some((shorter(length)?, rest)));
            shorter
                .map_or_else(|| piece.to_owned(), |(length, rest)| format!("{length}{end}{rest}"))
        });
        pieces.collect::<Vec<_>>().join(begin)
    };
    replace(&replace(rules, "for: ", '\n'), "[", ']')
}

pub(crate) struct Prometheus {
    web: Web,
    _process: Process,
}

impl Prometheus {
    /// Returns when all targets were scraped. The `slow` ones lose their store, and answer only after seconds then.
    #[track_caller]
    pub(crate) fn start(targets: &[&str], slow: &[&str], dir: &Path) -> Self {
        let rules = std::fs::read_to_string(format!("{MONITORING}/alerts.yml")).unwrap();
        std::fs::write(dir.join("alerts.yml"), hurried(&rules)).unwrap();
        let config = format!(
            "global: {{scrape_interval: 1s, evaluation_interval: 1s}}\n\
             rule_files: [alerts.yml]\n\
             scrape_configs:\n  - job_name: tenure\n    static_configs:\n      - targets: {targets:?}\n      \
             - targets: {slow:?}\n        labels: {{__scrape_interval__: 4s, __scrape_timeout__: 4s}}\n",
        );
        std::fs::write(dir.join("prometheus.yml"), config).unwrap();
        let address = free_address();
        let arguments = [
            String::from("--config.file=prometheus.yml"),
            String::from("--storage.tsdb.path=prometheus"),
            String::from("--log.level=warn"),
            format!("--web.listen-address={address}"),
        ];
        let process = server("prometheus", &arguments, dir);
        until("Prometheus listens", || std::net::TcpStream::connect(&address).ok());
        let web = Web::at(&address);
        until("Prometheus is ready", || (web.get("/-/ready").status == 200).then_some(()));
        let prometheus = Self { web, _process: process };
        prometheus.finds(&format!("sum(up) == {}", targets.len() + slow.len()), true);
        prometheus
    }

    #[track_caller]
    pub(crate) fn query(&self, expression: &str) -> Value {
        let escaped: String = expression.bytes().map(|byte| format!("%{byte:02X}")).collect();
        let answer = self.web.get(&format!("/api/v1/query?query={escaped}"));
        assert_eq!(answer.status, 200, "{expression}: {answer:?}");
        answer.json()["data"]["result"].take()
    }

    /// Waits until there is something for this expression, or nothing.
    #[track_caller]
    pub(crate) fn finds(&self, expression: &str, something: bool) {
        let deadline = Instant::now() + SLOWEST;
        while self.query(expression)[0].is_object() != something {
            let all = || self.query("count by (alertname, alertstate) (ALERTS)");
            assert!(Instant::now() < deadline, "{expression} is never {something}: {}", all());
            std::thread::sleep(Duration::from_millis(200));
        }
    }

    /// Waits until this alert fires, with these labels.
    #[track_caller]
    pub(crate) fn alerts(&self, name: &str, labels: &str) {
        self.finds(&format!("ALERTS{{alertname={name:?}, alertstate=\"firing\", {labels}}}"), true);
    }

    /// Waits until it is over.
    #[track_caller]
    pub(crate) fn is_silent(&self, name: &str, labels: &str) {
        self.finds(&format!("ALERTS{{alertname={name:?}, {labels}}}"), false);
    }

    /// Waits until no alert has been on its way for some rounds.
    #[track_caller]
    pub(crate) fn comes_to_rest(&self) {
        self.finds(&format!("max_over_time(ALERTS{{{OURS}}}[3s])"), false);
    }

    /// The alerts that have ever been "pending", or "firing".
    #[track_caller]
    pub(crate) fn ever(&self, state: &str) -> Vec<String> {
        let all = format!("max_over_time(ALERTS{{alertstate={state:?}, {OURS}}}[1h])");
        let found = self.query(&format!("count by (alertname) ({all})"));
        let name = |alert: &Value| alert["metric"]["alertname"].as_str().unwrap().to_owned();
        found.as_array().unwrap().iter().map(name).collect()
    }
}

/// The disk of the machine that runs the tests may well be slow.
const OURS: &str = "alertname!=\"DiskSlow\"";
