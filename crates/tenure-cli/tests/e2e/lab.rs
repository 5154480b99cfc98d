//! `tenure lab`: its page in a real browser, and the same runs in a terminal.

use std::{path::Path, process::Command, sync::Arc};

use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::{
    browser::Browser,
    command::tenure,
    journal::Journal,
    process::{Process, program},
    web::Web,
};

struct Lab {
    web: Web,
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
        let said = journal.wait(0, "address", |line| line.text("text").starts_with("http://"));
        Self { web: Web::at(said.text("text")), process, _dir: dir }
    }

    /// A browser that shows a run, faster than people look at it.
    #[track_caller]
    fn open(&self, run: &str) -> Browser {
        let mut browser = Browser::open(&self.web.url(&format!("/{run}")));
        browser.until("document.querySelector('#nodes button')");
        browser.eval("document.getElementById('speed').selectedOptions[0].value = 20");
        browser
    }
}

/// How a node stands, as the page says it.
fn stands(node: u64) -> String {
    format!("document.querySelectorAll('#nodes small')[{}].textContent", node - 1)
}

/// Waits for a leader other than this one; gives its number.
#[track_caller]
fn leader(browser: &mut Browser, other_than: u64) -> u64 {
    let found = "[...document.querySelectorAll('#nodes small')]\
                 .findIndex((it) => it.textContent.startsWith('leads')) + 1";
    browser.until(&format!("![0, {other_than}].includes({found})"));
    browser.eval(found).as_u64().unwrap()
}

/// What a learner does in each lesson, without a mouse.
#[track_caller]
fn learn(browser: &mut Browser, lesson: &str) {
    if lesson == "split" {
        browser.eval("document.getElementById('another').click()");
        return;
    }
    let first = leader(browser, 0);
    browser.press(&first.to_string());
    match lesson {
        "first" => browser.press("k"),
        "pause" | "fence" => {
            browser.press("p");
            leader(browser, first);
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
                leader(browser, 0);
                browser.press(&node.to_string());
                browser.press("l");
                browser.until(&format!("{} === 'down'", stands(node)));
                browser.press("k");
                browser.until(&format!("['waits', 'leads'].includes({})", stands(node)));
            }
        }
        other => panic!("nobody knows how to do {other}"),
    }
}

#[test]
fn ctrl_c_ends_the_page_with_the_documented_code() {
    let mut lab = Lab::start();
    // Once the lab serves, it listens for signals.
    lab.web.get("/about").ok();
    lab.process.signal(Signal::INT);
    assert_eq!(lab.process.exit_code(), 130);
}

#[test]
fn every_lesson_can_be_done_with_keys_alone() {
    let lab = Lab::start();
    let mut browser = lab.open("");
    let lessons = lab.web.get("/about").ok()["lessons"].as_array().unwrap().clone();
    assert_eq!(lessons.len(), 9);
    for lesson in &lessons {
        let name = lesson["name"].as_str().unwrap();
        browser.until(&format!("document.getElementById('lesson').value === {}", json!(name)));
        assert_eq!(browser.eval("document.getElementById('learned').hidden"), true, "{name}");
        // What the task names in quotes can be pressed.
        for button in lesson["task"].as_str().unwrap().split('"').skip(1).step_by(2) {
            let buttons = "[...document.querySelectorAll('button')]";
            let names_it = format!("(it) => it.textContent.includes({})", json!(button));
            browser.until(&format!("{buttons}.some({names_it})"));
        }
        learn(&mut browser, name);
        browser.shows(&format!("✓ Done. {}", lesson["learned"].as_str().unwrap()));
        browser.eval("document.querySelector('#learned button')?.focus()");
        browser.press("Enter");
    }
    assert!(browser.errors().is_empty(), "{:?}", browser.errors());
}

#[test]
fn what_was_done_to_a_node_stands_beside_it() {
    let lab = Lab::start();
    let mut browser = lab.open("#way=fence&nodes=5&seed=1");
    browser.shows("Choose a node");
    let first = leader(&mut browser, 0);
    browser.press(&first.to_string());
    browser.shows(&format!("Node {first} ("));
    let ends = |words: &str| format!("{}.endsWith({})", stands(first), json!(words));
    for key in ["c", "d", "s"] {
        browser.press(key);
    }
    browser.until(&ends(", cut off, slow clock, slow network"));
    browser.press("h");
    browser.until(&ends(", slow clock"));
    browser.press("d");
    browser.until(&format!("!{}.includes(',')", stands(first)));
    browser.eval("document.getElementById('again').click()");
    browser.until("location.hash === '#way=fence&nodes=5&seed=1'");
    assert!(browser.errors().is_empty(), "{:?}", browser.errors());
}

#[test]
fn after_a_click_the_space_key_is_for_the_time() {
    let lab = Lab::start();
    let mut browser = lab.open("#way=fence&nodes=5&seed=1");
    let first = leader(&mut browser, 0);
    browser.press(&first.to_string());
    // The first of them is "Kill", and says "Start" from then on.
    browser.click("#keys button");
    browser.until(&format!("{} === 'down'", stands(first)));
    let time = "document.getElementById('play').textContent";
    assert_eq!(browser.eval(time), "Freeze time");
    browser.press(" ");
    browser.until(&format!("{time} === 'Let time run'"));
    assert_eq!(browser.eval(&stands(first)), "down");
    // A user who came to a button with keys presses it with them.
    browser.eval("document.querySelector('#keys button').focus()");
    browser.press(" ");
    browser.until(&format!("{} !== 'down'", stands(first)));
    assert!(browser.errors().is_empty(), "{:?}", browser.errors());
}

#[test]
fn after_a_choice_from_a_list_numbers_are_for_the_nodes() {
    let lab = Lab::start();
    let mut browser = lab.open("");
    for (list, key, value, node) in [("lesson", "2", "pause", "3"), ("speed", "4", "4", "1")] {
        let list = format!("document.getElementById('{list}')");
        browser.eval(&format!("{list}.focus()"));
        browser.press(key);
        browser.until(&format!("{list}.value === '{value}'"));
        browser.press(node);
        browser.shows(&format!("Node {node} ("));
        assert_eq!(browser.eval(&format!("{list}.value")), value);
    }
    assert!(browser.errors().is_empty(), "{:?}", browser.errors());
}

#[test]
fn the_log_tells_of_an_old_write_before_its_node_leads_no_more() {
    let lab = Lab::start();
    let doings = "pause.leader@3000,wake.same@7000";
    let mut browser = lab.open(&format!("#way=lease&nodes=5&seed=1&do={doings}"));
    browser.shows("leads no more");
    let log = browser.eval("document.getElementById('log').textContent");
    let log = log.as_str().unwrap();
    let place = |words: &str| log.find(words).unwrap_or_else(|| panic!("{words}: {log}"));
    assert!(place("overwrites the work") < place("leads no more"), "{log}");
}

/// How many frames the page has in a second and a half.
const FRAMES: &str = "new Promise((done) => {\
    const end = performance.now() + 1500;\
    let frames = 0;\
    const next = () => {\
        frames += 1;\
        if (performance.now() < end) requestAnimationFrame(next); else done(frames);\
    };\
    requestAnimationFrame(next);\
})";

/// One run beside the other: what the machine does besides slows both.
#[test]
fn a_thousand_nodes_stay_smooth() {
    let lab = Lab::start();
    let frames = |nodes: u32| {
        let run = format!("/#way=lease&nodes={nodes}&seed=1");
        let mut browser = Browser::open(&lab.web.url(&run));
        browser.until("parseFloat(document.getElementById('clock')?.textContent) > 1");
        browser.eval(FRAMES).as_u64().unwrap()
    };
    let (few, many) = (frames(5), frames(1000));
    assert!(many * 3 >= few, "{many} frames with 1000 nodes, {few} with 5");
}

#[test]
fn a_link_shows_what_the_terminal_says() {
    let lab = Lab::start();
    let doings = "pause.leader@3000,wake.same@7000,lose.10@8000";
    for way in ["bully", "ring", "ephemeral", "raft", "adaptive", "lease", "fence"] {
        let words = format!("lab play --way {way} --seed 7 --length 9000 --do {doings} --json");
        let told = tenure(&words).ok().json();
        let url = format!("/run?way={way}&nodes=5&seed=7&length=9000&do={doings}");
        let mut shown = lab.web.get(&url).ok();
        assert_eq!(shown.as_object_mut().unwrap().remove("done"), Some(Value::Null));
        assert_eq!(told, shown, "{way}");
        assert!(!told["messages"].as_array().unwrap().is_empty());
    }
    // A link that somebody was given; and the one that the page makes of it brings the same back.
    let mut browser = lab.open(&format!("#way=lease&nodes=5&seed=7&do={doings}"));
    browser.shows("overwrites the work of a later leader");
    let link = browser.eval("location.hash");
    assert_eq!(link, json!(format!("#way=lease&nodes=5&seed=7&do={doings}")));
    let command = browser.eval("document.getElementById('command').textContent");
    let words = command.as_str().unwrap().strip_prefix("tenure ").unwrap().to_owned();
    assert!(tenure(&words).ok().out.contains("writes over the work of a later leader"));
}

#[test]
fn a_comparison_tells_the_elections_apart() {
    let dir = tempfile::tempdir().unwrap();
    let picture = dir.path().join("faults.svg");
    let words = "lab compare --faults pause,cut --ways bully,lease,fence --seeds 1";
    let told = tenure(&format!("{words} --json --svg {}", picture.display())).ok().json();
    let count = |way: &str, fault: &str, what: &str| {
        let mut rows = told.as_array().unwrap().iter();
        let row = rows.find(|row| row["way"] == way && row["fault"] == fault);
        row.and_then(|row| row[what].as_u64()).unwrap_or_else(|| panic!("{way}, {fault}: {told}"))
    };
    assert!(count("lease", "pause", "overwrote") > 0, "{told}");
    assert_eq!(count("fence", "pause", "overwrote"), 0, "{told}");
    assert!(count("fence", "pause", "refused") > 0, "{told}");
    assert!(count("bully", "cut", "two_leaders") > 0, "{told}");
    assert_eq!(count("lease", "cut", "two_leaders"), 0, "{told}");
    assert!(std::fs::read_to_string(&picture).unwrap().starts_with("<svg"));

    let table = tenure(words).ok().out;
    for word in ["the leader stands still for 6 s", "Lease and fence", "overwrote", "two lead"] {
        assert!(table.contains(word), "{word}: {table}");
    }
}

#[test]
fn what_cannot_be_run_is_refused_with_a_reason() {
    let lab = Lab::start();
    for (query, word) in [
        ("way=paxos", "bully"),
        ("nodes=1", "from 2 to 1000"),
        ("way=raft&nodes=51", "from 2 to 50"),
        ("length=600001", "600000"),
        ("do=eat.1@5", "no deed"),
        ("seed=-1", "seed"),
        ("do=kill.1@99999999999999999999", "no deed"),
    ] {
        let page = lab.web.get(&format!("/run?{query}"));
        assert!(page.text.contains(word), "{query}: {page:?}");
        page.problem(400);
    }
    tenure("lab play --way raft --nodes 51").run().expect(2).explains(&["50", "lease"]);
    tenure("lab play --do eat.1@5").run().expect(2);
    tenure("lab compare --faults flood").run().expect(2);
}

#[test]
fn the_types_of_its_scripts_are_sound() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut check = Command::new(root.join("target/node/node_modules/.bin/tsc"));
    check.args(["--checkJs", "--allowJs", "--noEmit", "--strict", "--target", "es2022"]);
    check.args(["--lib", "es2022,dom,dom.iterable", "--module", "es2022"]);
    let checked = check.arg(root.join("crates/tenure-cli/src/lab/page/lab.js")).output().unwrap();
    assert!(checked.status.success(), "{}", String::from_utf8_lossy(&checked.stdout));
}

/// The pictures of `docs/how-it-works.md`, each with the words that draw it.
const PICTURES: [(&str, &str); 3] = [
    ("failover", "--do kill.leader@2000 --from 1000 --length 6000"),
    ("paused", "--do pause.leader@2000,wake.same@8000 --from 1000 --length 9500"),
    ("cut", "--do cut.leader-2@2000,heal@7000 --from 1000 --length 9000"),
];

#[test]
fn the_pictures_of_the_manual_are_those_of_the_lab() {
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs");
    let page = std::fs::read_to_string(docs.join("how-it-works.md")).unwrap();
    let dir = tempfile::tempdir().unwrap();
    for (name, words) in PICTURES {
        let file = format!("pictures/{name}.svg");
        assert!(page.contains(&file), "{file} is on the page");
        let drawn = dir.path().join("drawn.svg");
        tenure(&format!("lab play {words} --svg {}", drawn.display())).ok();
        let drawn = std::fs::read(drawn).unwrap();
        if std::env::var("INSTA_UPDATE").is_ok_and(|update| update == "always") {
            std::fs::write(docs.join(&file), &drawn).unwrap();
        }
        let same = drawn == std::fs::read(docs.join(&file)).unwrap_or_default();
        assert!(same, "{file} is old; to draw it anew: INSTA_UPDATE=always");
    }
}
