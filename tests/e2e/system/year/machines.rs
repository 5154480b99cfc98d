//! Hosts reboot, join and leave while services keep running.

use super::fleet::Fleet;
use crate::support::{prometheus::poll_until, tenure};

/// Each reboot takes long enough for another node to be promoted to voter.
#[test]
fn rolling_reboot_needs_no_intervention() {
    let mut fleet = Fleet::new(5, "--replace-after 2s");
    fleet.add_machine("n6");
    fleet.join("n6", "n1");
    let service = fleet.service("web", "");
    let names: Vec<_> = fleet.machines.keys().cloned().collect();
    for name in &names {
        fleet.stop(name);
        poll_until(&format!("five voters without {name}"), || {
            let voters = fleet.members_with_role("voter");
            (voters.len() == 5 && !voters.contains(name)).then_some(())
        });
        // With the same flags and the same directory, it serves clients and probes again.
        fleet.start(name);
        let node_url = fleet.url_of(&[name], "");
        tenure("leader web --wait 25s").url(&node_url).ok();
        crate::support::web::HttpClient::at(&fleet.machines[name].http)
            .wait_for_status("/readyz", 200);
        // The node stays a learner and takes the next free voter seat, so learners do not pile up.
        assert_eq!(fleet.members_with_role("learner"), [name.as_str()]);
    }
    fleet.assert_never_stopped(&service);
    // The cluster tolerates as many failures as before.
    fleet.members_with_role("voter").iter().take(2).for_each(|name| fleet.kill(name));
    fleet.assert_never_stopped(&service);
}

/// Configuration management writes the extended peer list to all hosts, and restarts one node at a
/// time.
#[test]
fn extending_the_peer_list_stops_nothing_and_new_nodes_explain_how_to_join() {
    let mut fleet = Fleet::new(3, "");
    let service = fleet.service("web", "");
    fleet.add_machine("n4");
    fleet.add_machine("n5");
    fleet.list_all_as_peers();
    for name in ["n1", "n2", "n3"] {
        fleet.restart(name);
        let log = fleet.read_log(name);
        assert_eq!(log.matches("does not know n4").count(), 1, "{log}");
    }
    for name in ["n4", "n5"] {
        fleet.spawn(name);
        let advice = format!("tenure node --id {name} --listen {}", fleet.machines[name].address);
        poll_until("advice to join", || fleet.read_log(name).contains(&advice).then_some(()));
        // Data left by the first start does not prevent the join.
        fleet.kill(name);
        fleet.join(name, "n1");
    }
    poll_until("five voters", || (fleet.members_with_role("voter").len() == 5).then_some(()));
    fleet.assert_never_stopped(&service);

    // A host is renamed, along with its settings. The error names the ID that the node needs.
    fleet.stop("n4");
    fleet.machine("n4").settings.insert("TENURE_ID", String::from("web-4"));
    assert_eq!(fleet.spawn("n4").exit_code(), 4);
    assert!(
        fleet.read_log("n4").lines().last().unwrap().contains("--id n4"),
        "{}",
        fleet.read_log("n4")
    );
}

/// The services know the addresses of the old machines only.
#[test]
fn all_machines_are_replaced_within_a_minute() {
    let mut fleet = Fleet::new(3, "--local-proof off");
    let services: Vec<_> = (1..=9).map(|n| fleet.service(&format!("service-{n}"), "")).collect();
    let old_url = fleet.url.clone();
    let addresses = || {
        let report = tenure("doctor --json").url(&old_url).run().json();
        let checks = report["store"]["checks"].as_array().unwrap();
        checks.iter().find(|check| check["check"] == "addresses").unwrap().clone()
    };
    assert_eq!(addresses()["good"], true);
    for (old, new) in [("n1", "n4"), ("n2", "n5"), ("n3", "n6")] {
        if old == "n3" {
            // One working address is enough to connect, so only `doctor` reveals the stale ones.
            let check = addresses();
            let text = |part: &str| check[part].as_str().unwrap();
            assert!(text("found").contains("2 of 3"), "{check}");
            assert!(text("found").contains(&fleet.machines["n1"].address), "{check}");
            assert!(text("advice").contains(&fleet.machines["n5"].address), "{check}");
        }
        fleet.add_machine(new);
        fleet.join(new, old);
        fleet.url = fleet.url_of(&[new], "");
        fleet.wait_for_voters();
        assert!(
            fleet.members_with_role("voter").iter().any(|name| name == new),
            "--wait returned before the node became a voter"
        );
        let removed = fleet.tenure(&format!("cluster remove {old} --yes")).ok();
        assert!(removed.err.contains("systemctl disable"), "{removed:?}");
        assert_eq!(fleet.machine(old).process.take().unwrap().exit_code(), 7);
    }
    services.iter().for_each(|service| fleet.assert_never_stopped(service));

    // Cron keeps taking backups, even on a removed host. Only that host's backup prints a warning.
    let backup_stderr = |name: &str| {
        let backup = tenure("cluster backup -q").arg(fleet.path().join("backup"));
        backup.arg("--data-dir").arg(fleet.path().join(name)).ok().err
    };
    assert_eq!(backup_stderr("n6"), "");
    assert!(backup_stderr("n1").contains("n1 is not running"), "{}", backup_stderr("n1"));
}
