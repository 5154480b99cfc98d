//! `tenure lab`, the election simulator: its page in a real browser, and the same simulations in a
//! terminal.

use std::{path::Path, process::Command, sync::Arc};

use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::{
    browser::Browser,
    command::tenure,
    journal::Journal,
    process::{Process, program},
    web::HttpClient,
};

struct Lab {
    web: HttpClient,
    process: Process,
    _dir: TempDir,
}

impl Lab {
    #[track_caller]
    fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let journal = Arc::<Journal>::default();
        let mut command = program();
        command.args(["lab", "--no-browser"]);
        let process = Process::start("lab", command, &dir.path().join("log"), &journal);
        let url_line = journal.wait(0, "address", |line| line.text("text").starts_with("http://"));
        Self { web: HttpClient::at(url_line.text("text")), process, _dir: dir }
    }

    /// Opens the simulation that the URL fragment `run` describes, at a faster playback speed than
    /// usual.
    #[track_caller]
    fn open(&self, run: &str) -> Browser {
        let mut browser = Browser::open(&self.web.url(&format!("/{run}")));
        browser.wait_until("document.querySelector('#nodes button')");
        browser.eval("document.getElementById('speed').selectedOptions[0].value = 20");
        browser
    }
}

/// Returns a JavaScript expression for the status text of `node`.
fn node_status_js(node: u64) -> String {
    format!("document.querySelectorAll('#nodes small')[{}].textContent", node - 1)
}

/// Waits for a leader other than `other_than` and returns its number.
#[track_caller]
fn wait_for_leader(browser: &mut Browser, other_than: u64) -> u64 {
    let leader_index_js = "[...document.querySelectorAll('#nodes small')]\
                 .findIndex((it) => it.textContent.startsWith('leads')) + 1";
    browser.wait_until(&format!("![0, {other_than}].includes({leader_index_js})"));
    browser.eval(leader_index_js).as_u64().unwrap()
}

/// Completes `lesson` as a user would, without a mouse.
#[track_caller]
fn complete_lesson(browser: &mut Browser, lesson: &str) {
    if lesson == "split" {
        browser.eval("document.getElementById('another').click()");
        return;
    }
    let first = wait_for_leader(browser, 0);
    browser.press(&first.to_string());
    match lesson {
        "first" => browser.press("k"),
        "pause" | "fence" => {
            browser.press("p");
            wait_for_leader(browser, first);
            browser.press("p");
        }
        "minority" | "bully" => browser.press("c"),
        "ring" => {
            browser.press("k");
            browser.press(&(first - 1).to_string());
            browser.press("k");
        }
        "clock" => {
            browser.press("d");
            browser.press("c");
        }
        "rolling" => {
            for node in 1..=3 {
                wait_for_leader(browser, 0);
                browser.press(&node.to_string());
                browser.press("l");
                browser.wait_until(&format!("{} === 'down'", node_status_js(node)));
                browser.press("k");
                browser
                    .wait_until(&format!("['waits', 'leads'].includes({})", node_status_js(node)));
            }
        }
        other => panic!("no steps defined for lesson {other}"),
    }
}

#[test]
fn ctrl_c_stops_lab_with_documented_exit_code() {
    let mut lab = Lab::start();
    // The signal handler is installed by the time the lab serves requests.
    lab.web.get("/about").ok();
    lab.process.signal(Signal::INT);
    assert_eq!(lab.process.exit_code(), 130);
}

#[test]
fn every_lesson_can_be_completed_by_keyboard() {
    let lab = Lab::start();
    let mut browser = lab.open("");
    let lessons = lab.web.get("/about").ok()["lessons"].as_array().unwrap().clone();
    assert_eq!(lessons.len(), 9);
    for lesson in &lessons {
        let name = lesson["name"].as_str().unwrap();
        browser.wait_until(&format!("document.getElementById('lesson').value === {}", json!(name)));
        assert_eq!(browser.eval("document.getElementById('learned').hidden"), true, "{name}");
        // Every button that the task mentions in quotes must exist.
        for button in lesson["task"].as_str().unwrap().split('"').skip(1).step_by(2) {
            let buttons = "[...document.querySelectorAll('button')]";
            let matches_label = format!("(it) => it.textContent.includes({})", json!(button));
            browser.wait_until(&format!("{buttons}.some({matches_label})"));
        }
        complete_lesson(&mut browser, name);
        browser.wait_for_text(&format!("✓ Done. {}", lesson["learned"].as_str().unwrap()));
        browser.eval("document.querySelector('#learned button')?.focus()");
        browser.press("Enter");
    }
    assert!(browser.errors().is_empty(), "{:?}", browser.errors());
}

#[test]
fn injected_faults_are_shown_next_to_node() {
    let lab = Lab::start();
    let mut browser = lab.open("#way=fence&nodes=5&seed=1");
    browser.wait_for_text("Choose a node");
    let first = wait_for_leader(&mut browser, 0);
    browser.press(&first.to_string());
    browser.wait_for_text(&format!("Node {first} ("));
    let status_ends_with =
        |text: &str| format!("{}.endsWith({})", node_status_js(first), json!(text));
    for key in ["c", "d", "s"] {
        browser.press(key);
    }
    browser.wait_until(&status_ends_with(", cut off, slow clock, slow network"));
    browser.press("h");
    browser.wait_until(&status_ends_with(", slow clock"));
    browser.press("d");
    browser.wait_until(&format!("!{}.includes(',')", node_status_js(first)));
    browser.eval("document.getElementById('again').click()");
    browser.wait_until("location.hash === '#way=fence&nodes=5&seed=1'");
    assert!(browser.errors().is_empty(), "{:?}", browser.errors());
}

#[test]
fn space_pauses_time_after_clicking_a_button() {
    let lab = Lab::start();
    let mut browser = lab.open("#way=fence&nodes=5&seed=1");
    let first = wait_for_leader(&mut browser, 0);
    browser.press(&first.to_string());
    // The first button is "Kill", and changes to "Start" once clicked.
    browser.click("#keys button");
    browser.wait_until(&format!("{} === 'down'", node_status_js(first)));
    let play_label_js = "document.getElementById('play').textContent";
    assert_eq!(browser.eval(play_label_js), "Freeze time");
    browser.press(" ");
    browser.wait_until(&format!("{play_label_js} === 'Let time run'"));
    assert_eq!(browser.eval(&node_status_js(first)), "down");
    // A button focused by keyboard is still activated by the space key.
    browser.eval("document.querySelector('#keys button').focus()");
    browser.press(" ");
    browser.wait_until(&format!("{} !== 'down'", node_status_js(first)));
    assert!(browser.errors().is_empty(), "{:?}", browser.errors());
}

#[test]
fn digit_keys_select_nodes_after_dropdown_choice() {
    let lab = Lab::start();
    let mut browser = lab.open("");
    for (list, key, value, node) in [("lesson", "2", "pause", "3"), ("speed", "4", "4", "1")] {
        let list = format!("document.getElementById('{list}')");
        browser.eval(&format!("{list}.focus()"));
        browser.press(key);
        browser.wait_until(&format!("{list}.value === '{value}'"));
        browser.press(node);
        browser.wait_for_text(&format!("Node {node} ("));
        assert_eq!(browser.eval(&format!("{list}.value")), value);
    }
    assert!(browser.errors().is_empty(), "{:?}", browser.errors());
}

#[test]
fn log_shows_stale_write_before_leadership_loss() {
    let lab = Lab::start();
    let faults = "pause.leader@3000,wake.same@7000";
    let mut browser = lab.open(&format!("#way=lease&nodes=5&seed=1&do={faults}"));
    browser.wait_for_text("leads no more");
    let log = browser.eval("document.getElementById('log').textContent");
    let log = log.as_str().unwrap();
    let position = |text: &str| log.find(text).unwrap_or_else(|| panic!("{text}: {log}"));
    assert!(position("overwrites the work") < position("leads no more"), "{log}");
}

/// Counts the frames that the page renders in 1.5 s.
const COUNT_FRAMES_JS: &str = "new Promise((done) => {\
    const end = performance.now() + 1500;\
    let frames = 0;\
    const next = () => {\
        frames += 1;\
        if (performance.now() < end) requestAnimationFrame(next); else done(frames);\
    };\
    requestAnimationFrame(next);\
})";

/// Compares two runs, so that background load on the host affects both.
#[test]
fn frame_rate_holds_with_a_thousand_nodes() {
    let lab = Lab::start();
    let frames = |nodes: u32| {
        let run = format!("/#way=lease&nodes={nodes}&seed=1");
        let mut browser = Browser::open(&lab.web.url(&run));
        browser.wait_until("parseFloat(document.getElementById('clock')?.textContent) > 1");
        browser.eval(COUNT_FRAMES_JS).as_u64().unwrap()
    };
    let frames_with_5 = frames(5);
    let frames_with_1000 = frames(1000);
    assert!(
        frames_with_1000 * 3 >= frames_with_5,
        "{frames_with_1000} frames with 1000 nodes, {frames_with_5} with 5"
    );
}

#[test]
fn page_link_matches_terminal_output() {
    let lab = Lab::start();
    let faults = "pause.leader@3000,wake.same@7000,lose.10@8000";
    for algorithm in ["bully", "ring", "ephemeral", "raft", "adaptive", "lease", "fence"] {
        let args =
            format!("lab play --way {algorithm} --seed 7 --length 9000 --do {faults} --json");
        let report = tenure(&args).ok().json();
        let url = format!("/run?way={algorithm}&nodes=5&seed=7&length=9000&do={faults}");
        let mut page_report = lab.web.get(&url).ok();
        assert_eq!(page_report.as_object_mut().unwrap().remove("done"), Some(Value::Null));
        assert_eq!(report, page_report, "{algorithm}");
        assert!(!report["messages"].as_array().unwrap().is_empty());
    }
    // Open a shared link. The link that the page generates must reproduce the same run.
    let mut browser = lab.open(&format!("#way=lease&nodes=5&seed=7&do={faults}"));
    browser.wait_for_text("overwrites the work of a later leader");
    let link = browser.eval("location.hash");
    assert_eq!(link, json!(format!("#way=lease&nodes=5&seed=7&do={faults}")));
    let command = browser.eval("document.getElementById('command').textContent");
    let args = command.as_str().unwrap().strip_prefix("tenure ").unwrap().to_owned();
    assert!(tenure(&args).ok().out.contains("overwrote a later leader's work"));
}

#[test]
fn compare_distinguishes_algorithms() {
    let dir = tempfile::tempdir().unwrap();
    let picture = dir.path().join("faults.svg");
    let args = "lab compare --faults pause,cut --ways bully,lease,fence --seeds 1";
    let report = tenure(&format!("{args} --json --svg {}", picture.display())).ok().json();
    let count = |algorithm: &str, fault: &str, field: &str| {
        let mut rows = report.as_array().unwrap().iter();
        let row = rows.find(|row| row["way"] == algorithm && row["fault"] == fault);
        row.and_then(|row| row[field].as_u64())
            .unwrap_or_else(|| panic!("{algorithm}, {fault}: {report}"))
    };
    assert!(count("lease", "pause", "overwrote") > 0, "{report}");
    assert_eq!(count("fence", "pause", "overwrote"), 0, "{report}");
    assert!(count("fence", "pause", "refused") > 0, "{report}");
    assert!(count("bully", "cut", "two_leaders") > 0, "{report}");
    assert_eq!(count("lease", "cut", "two_leaders"), 0, "{report}");
    assert!(std::fs::read_to_string(&picture).unwrap().starts_with("<svg"));

    let table = tenure(args).ok().out;
    for word in [
        "the leader stands still for 6 s",
        "Lease and fence (Tenure)",
        "overwrote",
        "two lead",
        "time without a leader",
    ] {
        assert!(table.contains(word), "{word}: {table}");
    }
}

#[test]
fn invalid_parameters_are_rejected_with_a_reason() {
    let lab = Lab::start();
    for (query, word) in [
        ("way=paxos", "bully"),
        ("nodes=1", "from 2 to 1000"),
        ("way=raft&nodes=51", "from 2 to 50"),
        ("length=600001", "600000"),
        ("do=eat.1@5", "not a valid action"),
        ("seed=-1", "seed"),
        ("do=kill.1@99999999999999999999", "not a valid action"),
    ] {
        let page = lab.web.get(&format!("/run?{query}"));
        assert!(page.text.contains(word), "{query}: {page:?}");
        page.problem(400);
    }
    tenure("lab play --way raft --nodes 51").run().expect(2).assert_error(&["50", "lease"]);
    tenure("lab play --do eat.1@5").run().expect(2);
    tenure("lab compare --faults flood").run().expect(2);
}

#[test]
fn page_scripts_pass_type_check() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut check = Command::new(root.join("target/node/node_modules/.bin/tsc"));
    check.args(["--checkJs", "--allowJs", "--noEmit", "--strict", "--target", "es2022"]);
    check.args(["--lib", "es2022,dom,dom.iterable", "--module", "es2022"]);
    let checked = check.arg(root.join("crates/tenure-cli/src/lab/page/lab.js")).output().unwrap();
    assert!(checked.status.success(), "{}", String::from_utf8_lossy(&checked.stdout));
}

#[test]
fn manual_shows_the_output_of_compare() {
    let page = include_str!("../../../docs/algorithms.md");
    for table in tenure("lab compare").ok().out.trim_end().split("\n\n") {
        assert!(page.contains(&format!("```text\n{table}\n```")), "the page lacks:\n{table}");
    }
}

/// The pictures in `docs/how-it-works.md`, each with the arguments that generate it.
const PICTURES: [(&str, &str); 3] = [
    ("failover", "--do kill.leader@2000 --from 1000 --length 6000"),
    ("paused", "--do pause.leader@2000,wake.same@8000 --from 1000 --length 9500"),
    ("cut", "--do cut.leader-2@2000,heal@7000 --from 1000 --length 9000"),
];

#[test]
fn manual_pictures_match_lab_output() {
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs");
    let page = std::fs::read_to_string(docs.join("how-it-works.md")).unwrap();
    let dir = tempfile::tempdir().unwrap();
    for (name, args) in PICTURES {
        let file = format!("pictures/{name}.svg");
        assert!(page.contains(&file), "{file} is on the page");
        let drawn = dir.path().join("drawn.svg");
        tenure(&format!("lab play {args} --svg {}", drawn.display())).ok();
        let drawn = std::fs::read(drawn).unwrap();
        if std::env::var("INSTA_UPDATE").is_ok_and(|update| update == "always") {
            std::fs::write(docs.join(&file), &drawn).unwrap();
        }
        let is_current = drawn == std::fs::read(docs.join(&file)).unwrap_or_default();
        assert!(is_current, "{file} is out of date; regenerate it with INSTA_UPDATE=always");
    }
}
