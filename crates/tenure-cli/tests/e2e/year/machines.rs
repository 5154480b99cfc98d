//! Machines reboot, come and go, while services work.

use super::fleet::Fleet;
use crate::support::{prometheus::until, tenure};

/// Each reboot takes so long that another node gets the vote.
#[test]
fn a_round_of_reboots_needs_no_hand() {
    let mut fleet = Fleet::new(5, "--replace-after 2s");
    fleet.buy("n6");
    fleet.join("n6", "n1");
    let service = fleet.service("web", "");
    let names: Vec<_> = fleet.machines.keys().cloned().collect();
    for name in &names {
        fleet.stop(name);
        until(&format!("five voters without {name}"), || {
            let voters = fleet.all("voter");
            (voters.len() == 5 && !voters.contains(name)).then_some(())
        });
        // With the same flags and the same directory, it serves clients and probes again.
        fleet.start(name);
        let own = fleet.url_of(&[name], "");
        tenure("leader web --wait 25s").url(&own).ok();
        crate::support::web::Web::at(&fleet.machines[name].http).becomes("/readyz", 200);
        // The node keeps the log, and gets the next vote that is free: learners do not pile up.
        assert_eq!(fleet.all("learner"), [name.as_str()]);
    }
    fleet.was_never_stopped(&service);
    // The cluster bears as much as before.
    fleet.all("voter").iter().take(2).for_each(|name| fleet.kill(name));
    fleet.was_never_stopped(&service);
}

/// Configuration management writes the list to all hosts, and restarts node after node.
#[test]
fn a_longer_list_of_peers_stops_nobody_and_new_nodes_hear_how_to_join() {
    let mut fleet = Fleet::new(3, "");
    let service = fleet.service("web", "");
    fleet.buy("n4");
    fleet.buy("n5");
    fleet.list_all_as_peers();
    for name in ["n1", "n2", "n3"] {
        fleet.restart(name);
        let said = fleet.said(name);
        assert_eq!(said.matches("does not know n4").count(), 1, "{said}");
    }
    for name in ["n4", "n5"] {
        fleet.spawn(name);
        let advice = format!("tenure node --id {name} --listen {}", fleet.machines[name].address);
        until("advice to join", || fleet.said(name).contains(&advice).then_some(()));
        // What the first start has left is in nobody's way.
        fleet.kill(name);
        fleet.join(name, "n1");
    }
    until("five voters", || (fleet.all("voter").len() == 5).then_some(()));
    fleet.was_never_stopped(&service);

    // A host has another name, and its settings follow. The message says which name the node needs.
    fleet.stop("n4");
    fleet.machine("n4").settings.insert("TENURE_ID", String::from("web-4"));
    assert_eq!(fleet.spawn("n4").exit_code(), 4);
    assert!(fleet.said("n4").lines().last().unwrap().contains("--id n4"), "{}", fleet.said("n4"));
}

/// The services know the addresses of the old machines only.
#[test]
fn all_machines_are_replaced_within_a_minute() {
    let mut fleet = Fleet::new(3, "--local-proof off");
    let services: Vec<_> = (1..=9).map(|n| fleet.service(&format!("service-{n}"), "")).collect();
    let old_url = fleet.url.clone();
    let addresses = || {
        let sheet = tenure("doctor --json").url(&old_url).run().json();
        let checks = sheet["store"]["checks"].as_array().unwrap();
        checks.iter().find(|check| check["check"] == "addresses").unwrap().clone()
    };
    assert_eq!(addresses()["good"], true);
    for (old, new) in [("n1", "n4"), ("n2", "n5"), ("n3", "n6")] {
        if old == "n3" {
            // One address of three is enough to start, so only the doctor can tell.
            let check = addresses();
            let text = |part: &str| check[part].as_str().unwrap();
            assert!(text("found").contains("2 of 3"), "{check}");
            assert!(text("found").contains(&fleet.machines["n1"].address), "{check}");
            assert!(text("advice").contains(&fleet.machines["n5"].address), "{check}");
        }
        fleet.buy(new);
        fleet.join(new, old);
        fleet.url = fleet.url_of(&[new], "");
        fleet.is_whole();
        assert!(fleet.all("voter").iter().any(|name| name == new), "--wait ended before its vote");
        let removed = fleet.tenure(&format!("cluster remove {old} --yes")).ok();
        assert!(removed.err.contains("systemctl disable"), "{removed:?}");
        assert_eq!(fleet.machine(old).process.take().unwrap().exit_code(), 7);
    }
    services.iter().for_each(|service| fleet.was_never_stopped(service));

    // Cron goes on making backups, of a machine that was removed too, and sends mail for that one only.
    let mail = |name: &str| {
        let backup = tenure("cluster backup -q").arg(fleet.path().join("backup"));
        backup.arg("--data-dir").arg(fleet.path().join(name)).ok().err
    };
    assert_eq!(mail("n6"), "");
    assert!(mail("n1").contains("n1 does not run"), "{}", mail("n1"));
}
