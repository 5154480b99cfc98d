//! Checks the manual's table of features by store.

use tenure::Elector;

use crate::support::{cluster::ClusterSpec, tenure};

const MANUAL: &str = include_str!("../../../docs/stores.md");
const EXIT_USAGE: i32 = 2;

/// Tries each feature on the store, and compares the results with the row that has its URL scheme.
pub(super) fn features_match_the_manual(url: &str) {
    let scheme = url.split_once("://").unwrap().0;
    let table = MANUAL.split("## Features by store").nth(1).unwrap();
    let row = table.lines().find(|line| line.starts_with(&format!("| `{scheme}://`"))).expect(url);
    let documented: Vec<_> =
        row.split('|').skip(2).map(str::trim).filter(|it| !it.is_empty()).collect();

    let run = |line: &str| tenure(line).url(url).run();
    let accepts = |line: &str| run(line).code != Some(EXIT_USAGE);
    let with_priority = run("lock features --ttl 3s --priority 1 -- true").expect(0);
    let columns = [
        vec![has_queue(url)],
        vec![
            !with_priority.err.contains("ignores priority"),
            run("lock features --ttl 3s --preempt -- true").code == Some(0),
        ],
        vec![accepts("resign features")],
        [
            "transfer features --to a",
            "evict features --yes",
            "pause features",
            "resume features",
            "history features",
        ]
        .map(accepts)
        .into(),
        vec![accepts("config get features")],
        vec![run("lock features --ttl 3s..4s -- true").code == Some(0)],
    ];
    let observed =
        columns.map(|results| match (results.contains(&true), results.contains(&false)) {
            (true, false) => "yes",
            (false, true) => "no",
            _ => "partly",
        });
    assert_eq!(observed[..], documented, "{scheme}");
    if observed[2] == "no" {
        run("resign features").assert_error(&["SIGTERM"]);
        run("pause features").assert_error(&["crontab"]);
    }
}

#[tokio::main(flavor = "current_thread")]
async fn has_queue(url: &str) -> bool {
    Elector::builder().only_looks(true).connect(url).await.unwrap().capabilities().queue
}

#[test]
fn features_of_nodes_and_files_match_the_manual() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    features_match_the_manual(&cluster.url());
    features_match_the_manual(&format!("file://{}", cluster.path().display()));
}
