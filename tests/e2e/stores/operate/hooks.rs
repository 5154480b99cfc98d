//! A registry that hooks write follows the handovers.

use std::{fs, os::unix::fs::MetadataExt};

use tenure_test_support::wait_until;

use super::{Store, wait_for_verdict};
use crate::support::wrapper::{SLEEPER, make_executable};

/// Set `TENURE_TEST_HANDOVERS` for a longer run.
const DEFAULT_HANDOVERS: usize = 8;

/// Takes up to 0.3 s, and then registers the role.
const HOOK: &str = r#"#!/bin/bash
exec 9>"$0.$TENURE_ID.lock"; flock -n 9 || touch "$0.overlap"
sleep 0.$((RANDOM % 4))
case $1 in demote) echo standby ;; *) echo "$2" ;; esac >"$0.$TENURE_ID"
"#;

/// Regression: `--on-change` told a new leader that it was a standby, and `--on-standby` could end
/// after `--on-promote`.
pub(super) fn hooks_end_with_the_true_roles(store: &Store<'_>) {
    let hook = store.dir.join("hook");
    fs::write(&hook, HOOK).unwrap();
    make_executable(&hook);
    let flags = |events: &[&str]| {
        let flag = |event| format!("--on-{event} {}", hook.display());
        Vec::from_iter(events.iter().map(flag)).join(" ")
    };
    let _instances = [
        store.start("web", "a", &flags(&["change"]), SLEEPER),
        store.start("web", "b", &flags(&["promote", "demote", "standby", "change"]), SLEEPER),
    ];
    let leader = || store.status("web")["leader"]["id"].as_str().map(str::to_owned);
    let has_true_roles = || {
        let role = |id| fs::read_to_string(hook.with_extension(id)).unwrap_or_default();
        let is_idle = |id| {
            let lock = fs::File::open(hook.with_extension(format!("{id}.lock")));
            fs::read_to_string("/proc/locks").is_ok_and(|locks| {
                let inode = lock.and_then(|file| file.metadata()).map(|it| it.ino());
                inode.is_ok_and(|inode| !locks.contains(&format!(":{inode} ")))
            })
        };
        leader().is_some_and(|leader| {
            ["a", "b"].into_iter().all(|id| {
                is_idle(id) && role(id).trim() == if id == leader { "leader" } else { "standby" }
            })
        })
    };
    wait_for_verdict(store.url, "web", "OK", "is led by");
    wait_until("the first roles", has_true_roles);
    let handovers = std::env::var("TENURE_TEST_HANDOVERS");
    for number in 1..=handovers.map_or(DEFAULT_HANDOVERS, |count| count.parse().unwrap()) {
        let successor = if leader().as_deref() == Some("a") { "b" } else { "a" };
        store.wait_for_standbys("web", &[successor]);
        store.run(&format!("transfer web --to {successor}")).expect(0);
        wait_until("the successor", || leader().as_deref() == Some(successor));
        // Every third handover follows the previous one while hooks still run.
        if number % 3 != 1 {
            wait_until(&format!("the true roles after handover {number}"), has_true_roles);
        }
    }
    assert!(!hook.with_extension("overlap").exists());
}
