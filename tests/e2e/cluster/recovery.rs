//! `tenure cluster recover` and backups, for when the majority is permanently lost or all nodes
//! have changed address.

use std::{fs, io::Write, os::unix::fs::chown, path::Path, process::Command, sync::Arc};

use rustix::process::Signal;
use tenure_testkit::assert_safe;

use crate::support::{
    TIMEOUT,
    cluster::ClusterSpec,
    command::{run_until_prompt, tenure},
    journal::Journal,
    ports::free_address,
    process::{Process, program, wait_timeout},
};

fn data_dir_flag(dir: &Path) -> String {
    format!("--data-dir {}", dir.display())
}

#[test]
fn recovery_from_one_node_locks_out_old_majority() {
    let mut cluster = ClusterSpec::new(3).start();
    let first = cluster.leader();
    let own_dir_flag = data_dir_flag(&cluster.data_dir("n3"));
    let backup = cluster.path().join("backup");
    let backup_info =
        tenure(&format!("cluster backup {} {own_dir_flag} --json", backup.display())).ok().json();
    assert!(backup_info["revision"].as_u64() >= Some(first.token), "{backup_info}");
    let wrong_id = tenure(&format!("cluster backup {} {own_dir_flag} --id n1", backup.display()));
    wrong_id.run().expect(4).assert_error(&["is not the data directory of n1", "node n3"]);
    let recover = format!("cluster recover {own_dir_flag} --longest-lease 1s --yes --json");
    let running = tenure(&recover).run().expect(4);
    assert!(running.err.contains("in use by another process"), "{running:?}");

    cluster.kill("n3");
    let with_timeout =
        format!("cluster recover {own_dir_flag} --longest-lease 1s --timeout 2s --yes");
    let refused = tenure(&with_timeout).run().expect(4);
    refused.assert_error(&["a quorum still exists", "3 of 3 voters are running", "n1, n2"]);
    let before = cluster.leader_after(if first.id == "n3" { first.token } else { 0 });
    cluster.kill_all(&[String::from("n1"), String::from("n2")]);

    let recovered = tenure(&recover).ok().json();
    assert_safe!(recovered["tokens_above"].as_u64() > Some(1 << 40), "{recovered}");
    let inspected = tenure(&format!("cluster inspect {} --json", cluster.data_dir("n3").display()));
    let inspected = inspected.ok().json();
    assert_eq!(
        (&inspected["cluster"], &inspected["sessions"]),
        (&recovered["cluster"], &0.into()),
        "{inspected}"
    );
    assert_eq!(inspected["replaces"][0], backup_info["cluster"]);

    // Restart with the original `--peers`.
    cluster.start_node("n3");
    let after = cluster.leader_after(before.token);
    assert_eq!(after.id, "n3");
    assert_safe!(Some(after.token) > recovered["tokens_above"].as_u64());
    assert!(cluster.history().iter().any(|past| past["token"] == first.token));

    // The two old nodes would form a quorum.
    for old in ["n1", "n2"] {
        cluster.spawn(old);
    }
    for old in ["n1", "n2"] {
        let (code, printed) = cluster.wait_for_exit(old);
        assert!(
            code != 0 && printed.contains("lost its quorum and now runs as cluster"),
            "{printed}"
        );
        let second_recover = tenure(&recover.replace("/n3", &format!("/{old}"))).run().expect(4);
        assert!(
            second_recover.err.contains("the cluster was already recovered"),
            "{second_recover:?}"
        );
    }
    assert_eq!(cluster.leader(), after);
    fs::remove_dir_all(cluster.data_dir("n1")).unwrap();
    cluster.add_node("n1");
    cluster.start_node("n1");
    cluster.wait_for_role("n1", "voter");

    let new_dir_flag = data_dir_flag(&cluster.path().join("restored"));
    let restore =
        format!("cluster restore {} {new_dir_flag} --id n9 --longest-lease 10ms", backup.display());
    tenure(&restore).run().expect(2).assert_error(&["--yes"]);
    let without_lease_flag = restore.replace("--longest-lease 10ms", "--yes");
    tenure(&without_lease_flag)
        .run()
        .expect(2)
        .assert_error(&["this node knows is 1s", "--longest-lease 15s"]);
    let restored = tenure(&format!("{restore} --yes --json")).ok().json();
    assert_eq!(restored["replaces"], backup_info["cluster"]);
    let inspected = tenure(&format!("cluster inspect {new_dir_flag} --json")).ok().json();
    assert_eq!(
        (&inspected["node"], &inspected["members"][0]["id"]),
        (&"n9".into(), &4.into()),
        "{inspected}"
    );
    assert_eq!(inspected["elections"][0]["token"], first.token);
    tenure(&format!("{restore} --yes")).run().expect(4).assert_error(&["is in use"]);

    // The first restored cluster may have issued tokens in the meantime.
    let (second_restore, dir) =
        (restore.replace("/restored", "/again"), cluster.path().join("again"));
    let printed = tenure(&format!("{second_restore} --yes")).ok().err;
    assert!(printed.contains(&format!("tenure node --id n9 {}", data_dir_flag(&dir))), "{printed}");
    let inspected = tenure(&format!("cluster inspect {} --json", data_dir_flag(&dir))).ok().json();
    assert_safe!(inspected["revision"].as_u64() > restored["tokens_above"].as_u64(), "{inspected}");
    let max_tokens = format!("{second_restore} --tokens-above {}", u64::MAX);
    tenure(&max_tokens).run().expect(2).assert_error(&["--tokens-above"]);

    // A later backup also records the first cluster.
    let later_backup = cluster.path().join("later");
    let dir = cluster.path().join("third");
    tenure(&format!("cluster backup {} {own_dir_flag}", later_backup.display())).ok();
    let live = cluster.live();
    cluster.kill_all(&live);
    let restore =
        format!("cluster restore {} {} --id n9", later_backup.display(), data_dir_flag(&dir));
    tenure(&format!("{restore} --longest-lease 10ms --yes")).ok();
    let inspected = tenure(&format!("cluster inspect {} --json", dir.display())).ok().json();
    let replaced = (&inspected["replaces"][0], &inspected["replaces"][1]);
    assert_eq!(replaced, (&backup_info["cluster"], &recovered["cluster"]), "{inspected}");
}

#[test]
fn recover_is_refused_while_cluster_is_running() {
    let mut cluster = ClusterSpec::new(3).with_certificates().start();
    cluster.kill("n3");
    let dir = cluster.data_dir("n3");
    let recover = format!("cluster recover {} --longest-lease 1s --yes", data_dir_flag(&dir));
    // The other nodes do not respond to a client without a certificate.
    tenure(&recover).run().expect(4).assert_error(&["n1 is running", "--certs"]);
    let certificates = cluster.certificates("n3");
    let recover_with_certs = || tenure(&recover).arg("--certs").arg(&certificates);
    recover_with_certs().run().expect(4).assert_error(&["a quorum still exists", "n1, n2"]);

    // Simulate a disk failure after the new identity is written but before the new state is.
    let other_nodes = [String::from("n1"), String::from("n2")];
    cluster.kill_all(&other_nodes);
    let obstacle = dir.join("snapshot-00000000000000000001.tmp");
    fs::create_dir(&obstacle).unwrap();
    recover_with_certs()
        .run()
        .expect(125)
        .assert_error(&["n3 has left its cluster", "rerun this command"]);
    fs::remove_dir(&obstacle).unwrap();
    for name in &other_nodes {
        cluster.start_node(name);
    }
    cluster.raft_leader();
    recover_with_certs().run().expect(4).assert_error(&["n1 is running in cluster", "--join"]);
    // If n3 started now, it would notify the others that their cluster was replaced.
    cluster.spawn("n3");
    let (code, printed) = cluster.wait_for_exit("n3");
    assert!(code != 0 && printed.contains("tenure cluster recover"), "{printed}");
    cluster.kill_all(&other_nodes);
    recover_with_certs().ok();
}

#[test]
fn nodes_returning_during_confirmation_prompt_are_detected() {
    let mut cluster = ClusterSpec::new(3).start();
    let own_dir_flag = data_dir_flag(&cluster.data_dir("n3"));
    let backup = cluster.path().join("backup");
    tenure(&format!("cluster backup {} {own_dir_flag}", backup.display())).ok();
    let all = cluster.names();
    cluster.kill_all(&all);
    let new_dir_flag = data_dir_flag(&cluster.path().join("new"));
    let recover = format!("cluster recover {own_dir_flag} --longest-lease 1s");
    let restore =
        format!("cluster restore {} {new_dir_flag} --id n9 --longest-lease 1s", backup.display());
    let prompts = [(recover, 4), (restore, 0)].map(|(args, code)| (run_until_prompt(&args), code));
    for name in &all[..2] {
        cluster.start_node(name);
    }
    cluster.raft_leader();
    for ((mut terminal, printed), code) in prompts {
        terminal.stdin.as_mut().unwrap().write_all(b"y\n").unwrap();
        let status = wait_timeout(&mut terminal, TIMEOUT).expect("the command exits");
        assert_eq!(status.code(), Some(code), "{printed}");
    }
    // The restored cluster does not replace the running one.
    let inspected = tenure(&format!("cluster inspect {new_dir_flag} --json")).ok().json();
    assert_eq!(inspected["replaces"].as_array().map(Vec::len), Some(0), "{inspected}");
}

#[test]
fn cluster_with_hostnames_is_recovered_only_once() {
    let dir = tempfile::Builder::new().prefix("tnr").tempdir().unwrap();
    let journal = Arc::new(Journal::default());
    // `127.1` goes through name resolution like a hostname.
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
        node.request_stop(Signal::TERM);
        node.wait();
    }
    let recover = |name: &str| {
        let own_dir_flag = data_dir_flag(&dir.path().join(name));
        tenure(&format!("cluster recover {own_dir_flag} --longest-lease 10ms --yes"))
    };
    recover("c").ok();
    let journal_pos = journal.position();
    let _new = start("c");
    journal.wait(journal_pos, "the new cluster", |line| line.event == "quorum_leader");
    recover("a").run().expect(4).assert_error(&["the cluster was already recovered", "c now runs"]);
}

#[test]
fn inspect_of_backup_matches_data_directory() {
    let mut cluster = ClusterSpec::new(1).start();
    let first = cluster.leader();
    let all = cluster.names();
    cluster.kill_all(&all);
    let dir = cluster.data_dir("n1");
    let backup = cluster.path().join("backup");
    tenure(&format!("cluster backup {} {}", backup.display(), data_dir_flag(&dir))).ok();
    let inspect = |path: &Path| tenure(&format!("cluster inspect {}", path.display()));
    let backup_bytes = fs::read(&backup).unwrap();
    let [dir_report, backup_report] =
        [&dir, &backup].map(|path| inspect(path).arg("--json").ok().json());
    let shared_keys =
        "cluster node id last_index last_change revision sessions members elections replaces";
    for key in shared_keys.split(' ') {
        assert_eq!(backup_report[key], dir_report[key], "{key}");
    }
    assert_eq!(backup_report["elections"][0]["token"], first.token);
    // Only the data directory has this field.
    assert!(
        backup_report["committed"].is_null() && dir_report["committed"].is_u64(),
        "{backup_report}"
    );
    assert!(inspect(&backup).ok().out.contains(&first.id));
    assert_eq!(fs::read(&backup).unwrap(), backup_bytes);
    // Regression: a pipe or symlink was replaced by a regular file.
    let pipe = cluster.path().join("pipe");
    let link = cluster.path().join("link");
    assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    std::os::unix::fs::symlink(&backup, &link).unwrap();
    let reader = std::thread::spawn({
        let pipe = pipe.clone();
        move || fs::read(pipe).unwrap()
    });
    for path in [&link, &pipe] {
        tenure(&format!("cluster backup {} {}", path.display(), data_dir_flag(&dir))).ok();
        assert!(!fs::symlink_metadata(path).unwrap().is_file(), "{}", path.display());
    }
    assert!(reader.join().unwrap().starts_with(&backup_bytes[..4]));
    for (bytes, reason) in
        [(&backup_bytes[..backup_bytes.len() / 2], "damaged"), (&b"{}"[..], "not a backup")]
    {
        fs::write(&backup, bytes).unwrap();
        inspect(&backup).run().expect(125).assert_error(&["cannot be read as a backup", reason]);
    }
}

/// One of three nodes lost its disk, and an operator restores it from a backup like a database.
#[test]
fn restore_does_not_replace_running_cluster() {
    let mut cluster = ClusterSpec::new(3).without_candidates().start();
    let own_dir_flag = data_dir_flag(&cluster.data_dir("n3"));
    let backup = cluster.path().join("backup");
    tenure(&format!("cluster backup {} {own_dir_flag}", backup.display())).ok();
    cluster.kill("n3");
    cluster.raft_leader();
    fs::remove_dir_all(cluster.data_dir("n3")).unwrap();
    let restore = format!("cluster restore {} {own_dir_flag} --id n3", backup.display());
    let unconfirmed = tenure(&format!("{restore} --longest-lease 10ms")).run().expect(2);
    assert!(unconfirmed.err.contains("that cluster still runs"), "{unconfirmed:?}");
    assert!(unconfirmed.err.contains("`tenure run --peers` line, only add"), "{unconfirmed:?}");
    let restored = tenure(&format!("{restore} --longest-lease 10ms --yes")).ok().err;
    assert!(!restored.contains("restart all"), "candidates stay where they are: {restored}");

    let address = cluster.address("n3").to_owned();
    cluster.move_node_to("n3", address);
    cluster.start_node("n3");
    cluster.mark_removed("n3");
    // The restored node reports its new cluster id to the others, which must keep running.
    for name in ["n1", "n2"] {
        cluster.terminate(name, Signal::TERM);
        cluster.start_node(name);
        cluster.raft_leader();
    }
}

/// The service runs as its own user, while the operator is root.
#[test]
fn files_recovered_or_restored_by_root_belong_to_node_user() {
    const USER: u32 = 3001;
    if !rustix::process::geteuid().is_root() {
        return crate::support::skip_test("only root can create files for another user");
    }
    let mut cluster = ClusterSpec::new(2).without_candidates().start();
    let dir = cluster.data_dir("n1");
    let backup = cluster.path().join("backup");
    tenure(&format!("cluster backup {} {}", backup.display(), data_dir_flag(&dir))).ok();
    let all = cluster.names();
    cluster.kill_all(&all);
    let files = fs::read_dir(&dir).unwrap().map(|entry| entry.unwrap().path());
    for path in files.chain([dir.clone()]) {
        chown(path, Some(USER), Some(USER)).unwrap();
    }
    tenure(&format!("cluster recover {} --longest-lease 10ms --yes", data_dir_flag(&dir))).ok();
    let new_dir_flag = data_dir_flag(&dir.join("an/other"));
    let restore = format!("cluster restore {} --id n1 {new_dir_flag}", backup.display());
    tenure(&format!("{restore} --longest-lease 10ms --yes")).ok();
    let mut find = Command::new("find");
    let found = find.arg(&dir).args(["!", "-uid", &USER.to_string()]).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&found.stdout), "", "{found:?}");
}

#[test]
fn recover_moved_updates_addresses_of_all_nodes() {
    let mut cluster = ClusterSpec::new(3).start();
    let before = cluster.leader();
    let all = cluster.names();
    let old_addresses: Vec<_> = all.iter().map(|name| cluster.address(name).to_owned()).collect();
    cluster.kill_all(&all);
    for name in &all {
        cluster.move_node(name);
    }
    let moved: Vec<_> =
        all.iter().map(|name| format!("{name}={}", cluster.address(name))).collect();
    for name in &all {
        let dir = cluster.data_dir(name);
        let args = format!("cluster recover --data-dir {} --moved ", dir.display());
        tenure(&format!("{args}{}", moved.join(","))).ok();
        tenure(&format!("{args}n8=127.0.0.1:1")).run().expect(6).assert_error(&["n8 not found"]);
    }
    for name in &all[..2] {
        cluster.start_node(name);
    }
    cluster.raft_leader();
    let recover =
        format!("cluster recover {} --longest-lease 1s", data_dir_flag(&cluster.data_dir("n3")));
    tenure(&format!("{recover} --yes")).run().expect(4).assert_error(&["a quorum still exists"]);
    cluster.start_node("n3");
    let after = cluster.leader_after(before.token);
    cluster.assert_all_report(&after);
    cluster.kill_all(&all);
    for name in &all {
        cluster.start_node(name);
    }
    cluster.raft_leader();

    // The nodes move back one at a time, and their peers stop using the temporary addresses.
    for (name, old_address) in all.iter().zip(old_addresses) {
        cluster.terminate(name, Signal::TERM);
        cluster.move_node_to(name, old_address);
        cluster.start_node(name);
        cluster.raft_leader();
        cluster.wait_for_address(name);
    }
    cluster.leader();
}
