//! The events of all processes of a test, in the order in which they were read.

use std::{
    collections::BTreeMap,
    fmt::Write,
    fs,
    os::unix::process::ExitStatusExt,
    process::ExitStatus,
    sync::{Condvar, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use serde_json::{Value, json};

use super::TIMEOUT;

/// An output line of a process, or a note that the test recorded about it.
#[derive(Debug, Clone)]
pub(crate) struct Entry {
    /// The name of the process or node.
    pub(crate) node: String,
    /// The PID, which distinguishes restarts. A test is too short for PIDs to be reused.
    pub(crate) pid: u32,
    /// The timestamp on the host's monotonic clock.
    pub(crate) mono_ns: u64,
    /// The event name.
    pub(crate) event: String,
    /// The full JSON object.
    pub(crate) body: Value,
}

impl Entry {
    pub(crate) fn text(&self, key: &str) -> &str {
        self.body[key].as_str().unwrap_or_default()
    }

    pub(crate) fn number(&self, key: &str) -> u64 {
        self.body[key].as_u64().unwrap_or_else(|| panic!("no {key} in {self:?}"))
    }

    /// The leader's id and token in a `view` event.
    pub(crate) fn leader(&self) -> Option<(String, u64)> {
        let leader = self.body.get("leader")?;
        Some((leader["id"].as_str()?.to_owned(), leader["token"].as_u64()?))
    }

    /// Whether the command of a `child_started` event still runs. A zombie has no directory.
    pub(crate) fn is_child_running(&self) -> bool {
        fs::read_link(format!("/proc/{}/cwd", self.number("child"))).is_ok()
    }

    /// One line of a failure message, with the time since `start_ns`.
    fn describe(&self, start_ns: u64) -> String {
        let secs = Duration::from_nanos(self.mono_ns.saturating_sub(start_ns)).as_secs_f64();
        let mut body = self.body.clone();
        if let Some(body) = body.as_object_mut() {
            for noise in ["v", "event", "at", "mono_ns", "node", "pid"] {
                body.remove(noise);
            }
        }
        format!("{secs:>9.4} {}#{} {} {body}\n", self.node, self.pid, self.event)
    }

    /// Whether this is `event` for `election`.
    pub(crate) fn is(&self, event: &str, election: &str) -> bool {
        self.event == event && self.text("election") == election
    }
}

/// A shared, append-only list of entries that tests can wait on.
#[derive(Debug, Default)]
pub(crate) struct Journal {
    lines: Mutex<Vec<Entry>>,
    appended: Condvar,
}

impl Journal {
    fn lock(&self) -> MutexGuard<'_, Vec<Entry>> {
        self.lines.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records an output line. Lines that are not JSON are kept as text.
    pub(crate) fn record(&self, node: &str, source_pid: u32, text: &str) {
        let body: Value = serde_json::from_str(text).unwrap_or_else(|_| json!({ "text": text }));
        let event = body["event"].as_str().unwrap_or("?").to_owned();
        let mono_ns = body["mono_ns"].as_u64().unwrap_or_else(now);
        // `tenure dev` forwards the events of its nodes.
        let source_pid =
            body["pid"].as_u64().and_then(|pid| pid.try_into().ok()).unwrap_or(source_pid);
        let node = body["node"].as_str().unwrap_or(node).to_owned();
        self.push(Entry { node, pid: source_pid, mono_ns, event, body });
    }

    /// Records what the test is about to do to a process. Returns the timestamp.
    pub(crate) fn record_action(&self, node: &str, pid: u32, event: &str) -> u64 {
        let mono_ns = now();
        let node = node.to_owned();
        let event = event.to_owned();
        self.push(Entry { node, pid, mono_ns, event, body: Value::Null });
        mono_ns
    }

    fn push(&self, line: Entry) {
        self.lock().push(line);
        self.appended.notify_all();
    }

    /// The index of the next entry.
    pub(crate) fn position(&self) -> usize {
        self.lock().len()
    }

    pub(crate) fn lines(&self) -> Vec<Entry> {
        self.lock().clone()
    }

    /// How often a command has printed this line.
    pub(crate) fn count_output(&self, text: &str) -> usize {
        self.lock().iter().filter(|line| line.text("text") == text).count()
    }

    /// Waits for a matching entry at or after index `from`.
    #[track_caller]
    pub(crate) fn wait(
        &self,
        from: usize,
        description: &str,
        matches: impl Fn(&Entry) -> bool,
    ) -> Entry {
        self.wait_until(description, |lines| {
            lines.get(from..)?.iter().find(|line| matches(line)).cloned()
        })
    }

    /// Waits until `check` returns a value for the entries so far.
    #[track_caller]
    pub(crate) fn wait_until<T>(
        &self,
        description: &str,
        check: impl Fn(&[Entry]) -> Option<T>,
    ) -> T {
        let deadline = Instant::now() + TIMEOUT;
        let mut lines = self.lock();
        loop {
            if let Some(found) = check(&lines) {
                return found;
            }
            let remaining = deadline.saturating_duration_since(Instant::now());
            if remaining.is_zero() {
                drop(lines);
                panic!("no {description} within {TIMEOUT:?}\n{}", self.tail(60));
            }
            lines = self
                .appended
                .wait_timeout(lines, remaining)
                .unwrap_or_else(PoisonError::into_inner)
                .0;
        }
    }

    /// For failure messages: the last `count` entries, and what each process last saw. Of the
    /// frequent `answer` and `lease` events, which would displace all others, it keeps the last lease.
    pub(crate) fn tail(&self, count: usize) -> String {
        let all = self.lock();
        let first = all.first().map_or(0, |line| line.mono_ns);
        let lines: Vec<_> =
            all.iter().filter(|line| !matches!(&*line.event, "answer" | "lease")).collect();
        let tail = &lines[lines.len().saturating_sub(count)..];
        let mut text: String = tail.iter().map(|line| line.describe(first)).collect();
        let mut processes = BTreeMap::<_, BTreeMap<_, _>>::new();
        for line in all.iter() {
            let latest = processes.entry((&line.node, line.pid)).or_default();
            if matches!(&*line.event, "view" | "role" | "lease" | "lost" | "killed") {
                latest.insert(&line.event, line);
            }
        }
        for ((node, pid), latest) in processes {
            let _ = writeln!(text, "--- {node}#{pid} ({}) last saw:", process_state(pid));
            text.extend(latest.values().map(|line| line.describe(first)));
        }
        text
    }
}

/// Whether a process runs, and its exit status if nobody has waited for it yet.
fn process_state(pid: u32) -> String {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
    // From field 3, the state, to field 52, the exit status: see proc(5).
    let fields: Vec<_> = stat.rsplit(')').next().unwrap_or_default().split_whitespace().collect();
    match (fields.first(), fields.get(49).and_then(|status| status.parse().ok())) {
        (Some(&"Z"), Some(status)) => ExitStatus::from_raw(status).to_string(),
        (Some(&"T"), _) => "paused".into(),
        (Some(&"Z") | None, _) => "exited".into(),
        _ => "running".into(),
    }
}

/// The current time on the clock that all events use.
pub(crate) fn now() -> u64 {
    tenure_quorum::clock::monotonic_nanos()
}

#[test]
fn failure_message_shows_the_last_view_and_exit_status_of_each_node() {
    let mut child = std::process::Command::new("sh").args(["-c", "exit 7"]).spawn().unwrap();
    super::process::PidFd::new(child.id()).wait_for_exit();
    let journal = Journal::default();
    journal.record("n1", child.id(), r#"{"event":"view","reason":"no quorum"}"#);
    journal.record("n2", std::process::id(), r#"{"event":"elected"}"#);
    let message = journal.tail(1);
    child.wait().unwrap();
    for part in ["no quorum", "(exit status: 7)", "(running)"] {
        assert!(message.contains(part), "{message}");
    }
}
