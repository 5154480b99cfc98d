//! The majority is gone for good, or all nodes are elsewhere: `tenure cluster recover`, and
//! backups.

use std::{fs, io::Write, os::unix::fs::chown, path::Path, process::Command, sync::Arc};

use rustix::process::Signal;
use tenure_testkit::assert_safe;

use crate::support::{
    PATIENCE,
    cluster::Plan,
    command::{tenure, until_it_asks},
    gate::Permit,
    journal::Journal,
    ports::free_address,
    process::{Process, program, wait},
};

fn at(dir: &Path) -> String {
    format!("--data-dir {}", dir.display())
}

#[test]
fn one_node_of_three_begins_anew_and_the_others_cannot_come_back() {
    let mut cluster = Plan::new(3).start();
    let first = cluster.leader();
    let (own, backup) = (at(&cluster.data_dir("n3")), cluster.path().join("backup"));
    let saved = tenure(&format!("cluster backup {} {own} --json", backup.display())).ok().json();
    assert!(saved["revision"].as_u64() >= Some(first.token), "{saved}");
    let another = tenure(&format!("cluster backup {} {own} --id n1", backup.display()));
    another.run().expect(4).explains(&["is not the data directory of n1", "node n3"]);
    let recover = format!("cluster recover {own} --longest-lease 1s --yes --json");
    let running = tenure(&recover).run().expect(4);
    assert!(running.err.contains("in use by another process"), "{running:?}");

    cluster.kill("n3");
    let patient = format!("cluster recover {own} --longest-lease 1s --timeout 2s --yes");
    let seen = tenure(&patient).run().expect(4);
    seen.explains(&["a quorum is there", "3 of 3 voters live", "n1, n2"]);
    let before = cluster.leader_after(if first.id == "n3" { first.token } else { 0 });
    cluster.kill_all(&[String::from("n1"), String::from("n2")]);

    let done = tenure(&recover).ok().json();
    assert!(done["tokens_above"].as_u64() > Some(1 << 40), "{done}");
    let shown = tenure(&format!("cluster inspect {} --json", cluster.data_dir("n3").display()));
    let shown = shown.ok().json();
    assert_eq!((&shown["cluster"], &shown["sessions"]), (&done["cluster"], &0.into()), "{shown}");
    assert_eq!(shown["replaces"][0], saved["cluster"]);

    // With the peers that it always had on its command line.
    cluster.start_node("n3");
    let after = cluster.leader_after(before.token);
    assert_eq!(after.id, "n3");
    assert_safe!(Some(after.token) > done["tokens_above"].as_u64());
    assert!(cluster.history().iter().any(|past| past["token"] == first.token));

    // Two of three: they would be a quorum.
    for old in ["n1", "n2"] {
        cluster.spawn(old);
    }
    for old in ["n1", "n2"] {
        let (code, said) = cluster.ended(old);
        assert!(code != 0 && said.contains("lost its quorum and goes on as cluster"), "{said}");
        let again = tenure(&recover.replace("/n3", &format!("/{old}"))).run().expect(4);
        assert!(again.err.contains("recovered already"), "{again:?}");
    }
    assert_eq!(cluster.leader(), after);
    fs::remove_dir_all(cluster.data_dir("n1")).unwrap();
    cluster.plan_node("n1");
    cluster.start_node("n1");
    cluster.becomes("n1", "voter");

    let new = at(&cluster.path().join("restored"));
    let restore =
        format!("cluster restore {} {new} --id n9 --longest-lease 10ms", backup.display());
    tenure(&restore).run().expect(2).explains(&["--yes"]);
    let unsaid = restore.replace("--longest-lease 10ms", "--yes");
    tenure(&unsaid).run().expect(2).explains(&["this node knows is 1s", "--longest-lease 15s"]);
    let restored = tenure(&format!("{restore} --yes --json")).ok().json();
    assert_eq!(restored["replaces"], saved["cluster"]);
    let shown = tenure(&format!("cluster inspect {new} --json")).ok().json();
    assert_eq!((&shown["node"], &shown["members"][0]["id"]), (&"n9".into(), &4.into()), "{shown}");
    assert_eq!(shown["elections"][0]["token"], first.token);
    tenure(&format!("{restore} --yes")).run().expect(4).explains(&["is in use"]);

    // The first restoration may have given tokens since.
    let (again, dir) = (restore.replace("/restored", "/again"), cluster.path().join("again"));
    let said = tenure(&format!("{again} --yes")).ok().err;
    assert!(said.contains(&format!("tenure node --id n9 {}", at(&dir))), "{said}");
    let shown = tenure(&format!("cluster inspect {} --json", at(&dir))).ok().json();
    assert!(shown["revision"].as_u64() > restored["tokens_above"].as_u64(), "{shown}");
    let most = format!("{again} --tokens-above {}", u64::MAX);
    tenure(&most).run().expect(2).explains(&["--tokens-above"]);

    // A later backup knows of the first cluster, too.
    let (later, dir) = (cluster.path().join("later"), cluster.path().join("third"));
    tenure(&format!("cluster backup {} {own}", later.display())).ok();
    let live = cluster.live();
    cluster.kill_all(&live);
    let restore = format!("cluster restore {} {} --id n9", later.display(), at(&dir));
    tenure(&format!("{restore} --longest-lease 10ms --yes")).ok();
    let shown = tenure(&format!("cluster inspect {} --json", dir.display())).ok().json();
    let replaced = (&shown["replaces"][0], &shown["replaces"][1]);
    assert_eq!(replaced, (&saved["cluster"], &done["cluster"]), "{shown}");
}

#[test]
fn a_cluster_that_lives_is_not_taken_for_a_lost_one() {
    let mut cluster = Plan::new(3).with_certificates().start();
    cluster.kill("n3");
    let dir = cluster.data_dir("n3");
    let recover = format!("cluster recover {} --longest-lease 1s --yes", at(&dir));
    // The other nodes answer nobody who has no certificate.
    tenure(&recover).run().expect(4).explains(&["n1 lives", "--certs"]);
    let certificates = cluster.certificates("n3");
    let certified = || tenure(&recover).arg("--certs").arg(&certificates);
    certified().run().expect(4).explains(&["a quorum is there", "n1, n2"]);

    // The disk fails between the new name and the new state.
    let others = [String::from("n1"), String::from("n2")];
    cluster.kill_all(&others);
    let obstacle = dir.join("snapshot-00000000000000000001.tmp");
    fs::create_dir(&obstacle).unwrap();
    certified().run().expect(125).explains(&["n3 has left its cluster", "do this again"]);
    fs::remove_dir(&obstacle).unwrap();
    for name in &others {
        cluster.start_node(name);
    }
    cluster.raft_leader();
    certified().run().expect(4).explains(&["n1 is there, in cluster", "--join"]);
    // If n3 ran now, it would tell the others that their cluster was replaced.
    cluster.spawn("n3");
    let (code, said) = cluster.ended("n3");
    assert!(code != 0 && said.contains("tenure cluster recover"), "{said}");
    cluster.kill_all(&others);
    certified().ok();
}

#[test]
fn nodes_that_come_back_while_it_asks_are_noticed() {
    let mut cluster = Plan::new(3).start();
    let (own, backup) = (at(&cluster.data_dir("n3")), cluster.path().join("backup"));
    tenure(&format!("cluster backup {} {own}", backup.display())).ok();
    let all = cluster.names();
    cluster.kill_all(&all);
    let new = at(&cluster.path().join("new"));
    let recover = format!("cluster recover {own} --longest-lease 1s");
    let restore = format!("cluster restore {} {new} --id n9 --longest-lease 1s", backup.display());
    let asked = [(recover, 4), (restore, 0)].map(|(words, code)| (until_it_asks(&words), code));
    for name in &all[..2] {
        cluster.start_node(name);
    }
    cluster.raft_leader();
    for ((mut terminal, said), code) in asked {
        terminal.stdin.as_mut().unwrap().write_all(b"y\n").unwrap();
        let status = wait(&mut terminal, PATIENCE).expect("its end");
        assert_eq!(status.code(), Some(code), "{said}");
    }
    // What is restored stands beside them.
    let shown = tenure(&format!("cluster inspect {new} --json")).ok().json();
    assert_eq!(shown["replaces"].as_array().map(Vec::len), Some(0), "{shown}");
}

#[test]
fn a_cluster_whose_nodes_have_names_is_recovered_once() {
    let _permit = Permit::take();
    let dir = tempfile::Builder::new().prefix("tnr").tempdir().unwrap();
    let journal = Arc::new(Journal::default());
    // This has to be looked up as a name has.
    let address = || free_address().replace("127.0.0.1", "127.1");
    let names = ["a", "b", "c"];
    let peers = names.map(|name| format!("{name}={}", address())).join(",");
    let start = |name: &str| {
        let mut command = program();
        command.args(["node", "--json", "--insecure-listen", "--id", name, "--peers", &peers]);
        command.arg("--data-dir").arg(dir.path().join(name));
        Process::start(name, command, &dir.path().join(format!("{name}.log")), &journal)
    };
    let nodes = names.map(start);
    for name in names {
        journal.wait(0, "a quorum leader that it knows", |line| {
            line.node == name && line.event == "role" && !line.body["leader"].is_null()
        });
    }
    for mut node in nodes {
        node.ask_to_stop(Signal::TERM);
        node.wait();
    }
    let recover = |name: &str| {
        let own = at(&dir.path().join(name));
        tenure(&format!("cluster recover {own} --longest-lease 10ms --yes"))
    };
    recover("c").ok();
    let mark = journal.mark();
    let _new = start("c");
    journal.wait(mark, "the new cluster", |line| line.event == "quorum_leader");
    recover("a").run().expect(4).explains(&["recovered already", "c goes on"]);
}

#[test]
fn a_backup_shows_what_the_directory_shows() {
    let mut cluster = Plan::new(1).start();
    let first = cluster.leader();
    let all = cluster.names();
    cluster.kill_all(&all);
    let (dir, backup) = (cluster.data_dir("n1"), cluster.path().join("backup"));
    tenure(&format!("cluster backup {} {}", backup.display(), at(&dir))).ok();
    let inspect = |path: &Path| tenure(&format!("cluster inspect {}", path.display()));
    let whole = fs::read(&backup).unwrap();
    let [of_dir, of_backup] = [&dir, &backup].map(|path| inspect(path).arg("--json").ok().json());
    let known =
        "cluster node id last_index last_change revision sessions members elections replaces";
    for key in known.split(' ') {
        assert_eq!(of_backup[key], of_dir[key], "{key}");
    }
    assert_eq!(of_backup["elections"][0]["token"], first.token);
    // What only the directory knows.
    assert!(of_backup["committed"].is_null() && of_dir["committed"].is_u64(), "{of_backup}");
    assert!(inspect(&backup).ok().out.contains(&first.id));
    assert_eq!(fs::read(&backup).unwrap(), whole);
    // A pipe or a link was replaced by a plain file.
    let (pipe, link) = (cluster.path().join("pipe"), cluster.path().join("link"));
    assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    std::os::unix::fs::symlink(&backup, &link).unwrap();
    let reads = std::thread::spawn({
        let pipe = pipe.clone();
        move || fs::read(pipe).unwrap()
    });
    for path in [&link, &pipe] {
        tenure(&format!("cluster backup {} {}", path.display(), at(&dir))).ok();
        assert!(!fs::symlink_metadata(path).unwrap().is_file(), "{}", path.display());
    }
    assert!(reads.join().unwrap().starts_with(&whole[..4]));
    for (bytes, why) in [(&whole[..whole.len() / 2], "damaged"), (&b"{}"[..], "not a backup")] {
        fs::write(&backup, bytes).unwrap();
        inspect(&backup).run().expect(125).explains(&["cannot be read as a backup", why]);
    }
}

/// One of three has lost its disk, and somebody restores it as one restores a database.
#[test]
fn what_is_restored_beside_a_living_cluster_does_not_take_its_place() {
    let mut cluster = Plan::new(3).without_candidates().start();
    let (own, backup) = (at(&cluster.data_dir("n3")), cluster.path().join("backup"));
    tenure(&format!("cluster backup {} {own}", backup.display())).ok();
    cluster.kill("n3");
    cluster.raft_leader();
    fs::remove_dir_all(cluster.data_dir("n3")).unwrap();
    let restore = format!("cluster restore {} {own} --id n3", backup.display());
    let asked = tenure(&format!("{restore} --longest-lease 10ms")).run().expect(2);
    assert!(asked.err.contains("that cluster still runs"), "{asked:?}");
    let restored = tenure(&format!("{restore} --longest-lease 10ms --yes")).ok().err;
    assert!(!restored.contains("restart all"), "candidates stay where they are: {restored}");

    let address = cluster.address("n3").to_owned();
    cluster.move_node_to("n3", address);
    cluster.start_node("n3");
    cluster.leave_out("n3");
    // The restored node tells each of the others that it is in another cluster, and they go on.
    for name in ["n1", "n2"] {
        cluster.terminate(name, Signal::TERM);
        cluster.start_node(name);
        cluster.raft_leader();
    }
}

/// A service has a user of its own, and its operator is root.
#[test]
fn what_root_recovers_or_restores_belongs_to_the_user_of_the_node() {
    const USER: u32 = 3001;
    if !rustix::process::geteuid().is_root() {
        println!("SKIPPED: only root writes for others");
        return;
    }
    let mut cluster = Plan::new(2).without_candidates().start();
    let (dir, backup) = (cluster.data_dir("n1"), cluster.path().join("backup"));
    tenure(&format!("cluster backup {} {}", backup.display(), at(&dir))).ok();
    let all = cluster.names();
    cluster.kill_all(&all);
    let files = fs::read_dir(&dir).unwrap().map(|entry| entry.unwrap().path());
    for path in files.chain([dir.clone()]) {
        chown(path, Some(USER), Some(USER)).unwrap();
    }
    tenure(&format!("cluster recover {} --longest-lease 10ms --yes", at(&dir))).ok();
    let new = at(&dir.join("an/other"));
    let restore = format!("cluster restore {} --id n1 {new}", backup.display());
    tenure(&format!("{restore} --longest-lease 10ms --yes")).ok();
    let mut find = Command::new("find");
    let found = find.arg(&dir).args(["!", "-uid", &USER.to_string()]).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&found.stdout), "", "{found:?}");
}

#[test]
fn nodes_that_all_moved_at_once_are_told_where_the_others_are() {
    let mut cluster = Plan::new(3).start();
    let before = cluster.leader();
    let all = cluster.names();
    let homes: Vec<_> = all.iter().map(|name| cluster.address(name).to_owned()).collect();
    cluster.kill_all(&all);
    for name in &all {
        cluster.move_node(name);
    }
    let moved: Vec<_> =
        all.iter().map(|name| format!("{name}={}", cluster.address(name))).collect();
    for name in &all {
        let dir = cluster.data_dir(name);
        let words = format!("cluster recover --data-dir {} --moved ", dir.display());
        tenure(&format!("{words}{}", moved.join(","))).ok();
        tenure(&format!("{words}n8=127.0.0.1:1")).run().expect(6).explains(&["no node n8"]);
    }
    for name in &all[..2] {
        cluster.start_node(name);
    }
    cluster.raft_leader();
    let recover = format!("cluster recover {} --longest-lease 1s", at(&cluster.data_dir("n3")));
    tenure(&format!("{recover} --yes")).run().expect(4).explains(&["a quorum is there"]);
    cluster.start_node("n3");
    let after = cluster.leader_after(before.token);
    cluster.everybody_says(&after);
    cluster.kill_all(&all);
    for name in &all {
        cluster.start_node(name);
    }
    cluster.raft_leader();

    // The nodes go back one after another, and nobody looks for them elsewhere.
    for (name, home) in all.iter().zip(homes) {
        cluster.terminate(name, Signal::TERM);
        cluster.move_node_to(name, home);
        cluster.start_node(name);
        cluster.raft_leader();
        cluster.is_found(name);
    }
    cluster.leader();
}
