//! The table of Redis keys in `docs/how-it-works.md` describes the keys that Tenure creates.

use std::{collections::BTreeMap, sync::Arc, thread, time::Duration};

use tenure_test_support::wait_until;
use tenure_testkit::servers::Redis;

use crate::support::{
    process::{Process, program},
    tenure,
    wrapper::{SLEEPER, Wrapper},
};

const PAGE: &str = include_str!("../../../docs/how-it-works.md");
const ELECTIONS: [&str; 3] = ["web", "report", "backup"];
/// Lists the name, type and remaining milliseconds of all keys, in one atomic step.
const LIST_KEYS: &str = "local lines = {}
    for at, key in ipairs(redis.call('KEYS', '*')) do
      lines[at] = key .. ' ' .. redis.call('TYPE', key).ok .. ' ' .. redis.call('PTTL', key)
    end
    return lines";

#[derive(Debug)]
struct Key {
    kind: String,
    /// `None` for a key that never expires.
    expiry: Option<Duration>,
}

/// Keys by their name, in which `NAME` stands for an election.
type Keys = BTreeMap<String, Key>;

fn documented_keys() -> Keys {
    let rows = PAGE.lines().filter(|line| line.starts_with("| `{tenure}:"));
    rows.map(|row| {
        let cells: Vec<_> = row.split('|').map(str::trim).collect();
        let ["", name, kind, _value, expiry, ""] = cells[..] else { panic!("{row}") };
        (name.trim_matches('`').to_owned(), Key { kind: kind.into(), expiry: parse_expiry(expiry) })
    })
    .collect()
}

/// Reads `never`, or a cell that begins like `4.8 s after` or `24 h after`.
fn parse_expiry(cell: &str) -> Option<Duration> {
    let (number, unit_seconds) = match cell.split(' ').collect::<Vec<_>>()[..] {
        ["never"] => return None,
        [number, "s", "after", ..] => (number, 1),
        [number, "h", "after", ..] => (number, 3600),
        _ => panic!("not an expiry: {cell}"),
    };
    Some(Duration::from_secs_f64(number.parse().unwrap()) * unit_seconds)
}

/// Asserts that each present key agrees with its row, and notes the longest expiry in `seen`.
fn compare_present_keys(server: &Redis, documented: &Keys, seen: &mut Keys) {
    for line in server.cli(&["EVAL", LIST_KEYS, "0"]).unwrap().lines() {
        let [name, kind, millis] = line.split(' ').collect::<Vec<_>>()[..] else {
            panic!("{line}")
        };
        let stem = ELECTIONS.iter().find_map(|election| name.strip_suffix(election));
        let name = stem.map_or_else(|| name.to_owned(), |stem| format!("{stem}NAME"));
        // PTTL is -1 for a key without an expiry.
        let expiry = millis.parse().ok().map(Duration::from_millis);

        let row = documented.get(&name).unwrap_or_else(|| panic!("the table lacks {name}"));
        assert_eq!(kind, row.kind, "the type of {name}");
        let is_within_row = expiry.is_some() == row.expiry.is_some() && expiry <= row.expiry;
        assert!(is_within_row, "{name} expires in {expiry:?}, but the table says {:?}", row.expiry);

        let key = seen.entry(name).or_insert_with(|| Key { kind: kind.into(), expiry });
        key.expiry = key.expiry.max(expiry);
    }
}

/// The rows whose key has not been seen yet, or never with most of its documented time left.
fn unconfirmed_rows<'a>(documented: &'a Keys, seen: &Keys) -> Vec<&'a String> {
    let is_confirmed = |name: &String, row: &Key| {
        seen.get(name).is_some_and(|key| key.expiry >= row.expiry.map(|expiry| expiry * 3 / 4))
    };
    documented.iter().filter(|(name, row)| !is_confirmed(name, row)).map(|(name, _)| name).collect()
}

#[test]
fn manual_lists_the_keys_of_a_service_a_job_and_a_lock() {
    let dir = tempfile::tempdir().unwrap();
    let server = Redis::start(dir.path(), &["save", ""]).unwrap();
    // This maximum gives the job and the lock the same lease as the service.
    let url = server.url_for(Duration::from_millis(4800));
    let start = |name, flags| {
        let args = format!("--url {url} {flags}");
        Wrapper::spawn(dir.path(), &Arc::default(), name, name, &args, SLEEPER)
    };
    let start_plain = |name: &str, args: &str| {
        let mut command = program();
        command.args(args.split(' ')).env("TENURE_URL", &url);
        Process::start(name, command, &dir.path().join("log"), &Arc::default())
    };
    let wrappers = [start("web", "--forever"), start("report", "--once-per v1")];
    let _lock = start_plain("lock", "lock backup -- sleep 1000");
    for wrapper in &wrappers {
        wrapper.wait_for_output("runs");
    }
    tenure("leader backup --wait 30s").url(&url).ok();

    // A standby that was killed stays listed, and never uses the reservation that a transfer makes.
    let mut standby = start_plain("standby", "campaign web --id gone");
    wait_until("the standby", || tenure("status web").url(&url).ok().out.contains("gone"));
    standby.kill();

    // The reservation is brief, so a busy machine may need several transfers to see it in time.
    let (documented, mut seen) = (documented_keys(), Keys::new());
    for _ in 0..5 {
        tenure("leader web --wait 30s").url(&url).ok();
        thread::scope(|scope| {
            let transfer = scope.spawn(|| tenure("transfer web --to gone").url(&url).run());
            wait_until("the end of the transfer", || {
                compare_present_keys(&server, &documented, &mut seen);
                transfer.is_finished()
            });
        });
        if unconfirmed_rows(&documented, &seen).is_empty() {
            return;
        }
    }
    let rows = unconfirmed_rows(&documented, &seen);
    panic!("{rows:?} were not created, or expire sooner than the table says: {seen:#?}");
}
