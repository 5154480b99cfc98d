//! Tests the library's custom store example, which uses the application's own client.

use std::{
    io::{BufRead, BufReader},
    process::{Child, Command, Stdio},
};

use tenure_testkit::assert_safe;

use super::server;

fn instance(url: &str, name: &str, ticks: &str) -> Child {
    // Cargo puts examples in target/PROFILE/examples, and this test somewhere below target/PROFILE.
    let test_exe = std::env::current_exe().expect("a path");
    let mut paths = test_exe.ancestors().map(|dir| dir.join("examples/own_store"));
    let path = paths.find(|path| path.is_file()).expect("run cargo build --workspace --examples");
    Command::new(path).args([url, name, ticks]).stdout(Stdio::piped()).spawn().expect("a process")
}

/// The token of each tick.
fn tokens(instance: &mut Child) -> impl Iterator<Item = u64> + use<> {
    let lines = BufReader::new(instance.stdout.take().expect("an output")).lines();
    lines.map(|line| {
        line.ok().and_then(|text| text.rsplit(' ').next()?.parse().ok()).expect("a token")
    })
}

#[test]
fn instances_take_turns_and_replace_killed_leader() {
    let server = server();
    let url = format!("postgres://postgres@127.0.0.1:{}/postgres", server.port());
    let mut killed = instance(&url, "killed", "1000000");
    let mut ticks = tokens(&mut killed);
    let first = ticks.next().expect("a tick");
    let others = ["one", "two"].map(|name| instance(&url, name, "3"));
    // Run for longer than a lease, so that renewals are needed.
    assert!(ticks.by_ref().take(55).all(|token| token == first));
    assert_eq!(server.sql("SELECT token FROM leases").expect("a row"), first.to_string());
    killed.kill().expect("an end");
    killed.wait().expect("an end");
    let mut seen = vec![first];
    for mut other in others {
        let last = tokens(&mut other).last().expect("a tick");
        assert!(other.wait().expect("an end").success());
        assert_safe!(last > first && !seen.contains(&last), "{last} after {seen:?}");
        seen.push(last);
    }
}
