//! Several users of one machine, and a directory or a node that they share.

use std::{
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use serde_json::json;

use crate::support::{
    cluster::Plan,
    command::Call,
    etcd::{ask, base64, port_of},
    tenure,
    wrapper::FAST,
};

const ONE: u32 = 3001;
const OTHER: u32 = 3002;

/// A directory of all, and a copy of the program that all can reach.
struct Shared {
    dir: tempfile::TempDir,
    program: PathBuf,
}

impl Shared {
    /// None, with the reason, when this test may not become somebody else.
    fn new(mode: u32) -> Option<Self> {
        if !rustix::process::geteuid().is_root() {
            println!("skipped: only root can be two other users");
            return None;
        }
        let dir = tempfile::tempdir().unwrap();
        let (program, locks) = (dir.path().join("tenure"), dir.path().join("locks"));
        let built = env!("CARGO_BIN_EXE_tenure");
        if fs::hard_link(built, &program).is_err() {
            fs::copy(built, &program).unwrap();
        }
        fs::create_dir(&locks).unwrap();
        fs::set_permissions(dir.path(), Permissions::from_mode(0o755)).unwrap();
        fs::set_permissions(&locks, Permissions::from_mode(mode)).unwrap();
        Some(Self { dir, program })
    }

    fn locks(&self) -> PathBuf {
        self.dir.path().join("locks")
    }

    fn by(&self, user: u32, words: &str) -> Call {
        let url = format!("file://{}", self.locks().display());
        tenure(words).url(&url).by(user, &self.program)
    }
}

fn shut(path: &Path) {
    fs::set_permissions(path, Permissions::from_mode(0o600)).unwrap();
}

#[test]
fn a_directory_of_all_elects_among_all() {
    let Some(shared) = Shared::new(0o777) else { return };
    for (user, words) in [(ONE, "run"), (OTHER, "run"), (OTHER, "lock -n"), (ONE, "lock -n")] {
        let done = shared.by(user, &format!("{words} job {FAST} -- echo ran")).ok();
        assert_eq!(done.out, "ran\n", "{done:?}");
        assert_eq!(shared.by(user, "leader job").run().expect(1).out, "");
    }
}

#[test]
fn who_may_not_contend_is_told_so_and_not_that_somebody_else_leads() {
    let Some(shared) = Shared::new(0o777) else { return };
    shared.by(ONE, &format!("run job {FAST} -- true")).ok();
    let lock = shared.locks().join("job.lock");
    shut(&lock);
    for words in ["lock -n -E 0", "run -q --wait 300ms -E 0"] {
        let done = shared.by(OTHER, &format!("{words} job {FAST} -- echo ran")).run().expect(125);
        done.explains(&["cannot contend", "job.lock", "user 3001", "chmod a+rw"]);
        assert_eq!(done.out, "");
        // While it waits, and at the end.
        let waits = usize::from(words.contains("--wait"));
        assert_eq!(done.err.matches("refused for now").count(), waits, "{done:?}");
    }
    let doctor = shared.by(OTHER, "doctor").run().expect(1);
    assert!(doctor.out.contains("chmod a+rw"), "{doctor:?}");
    // The owner of the lock file mends it by contending again.
    shared.by(ONE, &format!("run job {FAST} -- true")).ok();
    shared.by(OTHER, &format!("lock -n job {FAST} -- true")).ok();
}

#[test]
fn a_sticky_directory_is_for_one_user_and_says_so() {
    let Some(shared) = Shared::new(0o1777) else { return };
    let run = format!("lock -n job {FAST} -- echo ran");
    assert_eq!(shared.by(ONE, &run).ok().out, "ran\n");
    assert_eq!(shared.by(ONE, &run).ok().out, "ran\n");
    shared.by(OTHER, &run).run().expect(125).explains(&["sticky", "chmod -t"]);
    assert!(shared.by(OTHER, "doctor").run().expect(1).out.contains("chmod -t"));
}

#[test]
fn a_directory_of_somebody_else_is_read_and_no_more() {
    let Some(shared) = Shared::new(0o755) else { return };
    shared.by(OTHER, "leader job").run().expect(1);
    let refused = shared.by(OTHER, &format!("lock -n -E 0 job {FAST} -- true")).run().expect(125);
    refused.explains(&["Permission denied", "may write to"]);
    assert_eq!(fs::read_dir(shared.locks()).unwrap().count(), 0);
}

/// He overwrote settings, removed the key of a leader, and made the limits so low that nobody could write.
#[test]
fn another_user_writes_settings_only_as_a_leader_and_changes_no_limit() {
    let Some(shared) = Shared::new(0o777) else { return };
    let cluster = Plan::new(1).without_candidates().with("--etcd=127.0.0.1:0").start();
    let (url, port) = (format!("tenure://{}", cluster.address("n1")), port_of(&cluster, "n1"));
    let by_other = |words: &str| tenure(words).url(&url).by(OTHER, &shared.program).run();
    cluster.tenure("config set rate 5").ok();
    for words in
        ["set rate 6", "set new 6", "rm rate", "limit --value 1KiB", "limit --together 512MiB"]
    {
        by_other(&format!("config {words}")).expect(5).explains(&["user 3002"]);
    }
    assert_eq!(by_other("config get rate").expect(0).out, "5\n");
    by_other("config limit").expect(0);

    ask(&port, "lease/grant", &json!({ "TTL": 100, "ID": 77 }));
    ask(&port, "kv/put", &json!({ "key": base64("jobs/4d"), "lease": 77 }));
    let as_leader = |words: &str| {
        by_other(&format!("run his -- {} config {words} --election his", shared.program.display()))
    };
    as_leader("set plan 7").expect(0);
    assert_eq!(cluster.tenure("config get plan").ok().out, "7\n");
    as_leader("rm plan").expect(0);
    for words in ["rm jobs/4d", "rm --prefix jobs", "set jobs/4d mine"] {
        as_leader(words).expect(4);
    }
    assert_eq!(cluster.tenure("leader jobs -q").ok().out, "4d\n");
}

#[test]
fn a_node_says_which_of_its_secrets_every_user_can_get_at() {
    let dir = tempfile::tempdir().unwrap();
    let at = |name: &str| dir.path().join(name).display().to_string();
    for words in ["init", "issue n1"] {
        tenure(&format!("certs {words} --dir {}", at("certs"))).ok();
    }
    fs::write(at("token"), "0123456789abcdef").unwrap();
    fs::write(at("users"), "joe:secret").unwrap();
    fs::create_dir(at("data")).unwrap();
    let set =
        |name: &str, mode| fs::set_permissions(at(name), Permissions::from_mode(mode)).unwrap();
    let warnings = || {
        let words = format!(
            "node --id n1 --listen 127.0.0.1:0 --data-dir {} --certs {} --http 127.0.0.1:0 \
             --http-token-file {} --etcd 127.0.0.1:0 --etcd-users {} --etcd-certs {}",
            at("data"),
            at("certs/n1"),
            at("token"),
            at("users"),
            at("missing"),
        );
        // The certificates for etcd are read last, and are not there.
        let said = tenure(&words).run().err;
        assert!(said.contains("certificates for clients of etcd"), "{said}");
        said.lines()
            .filter(|line| line.contains("every user"))
            .map(str::to_owned)
            .collect::<Vec<_>>()
    };
    let open = [("certs/n1/tls.key", 0o666), ("token", 0o644), ("users", 0o644), ("data", 0o777)];
    for (name, mode) in open.into_iter().chain([("", 0o755), ("certs", 0o755), ("certs/n1", 0o755)])
    {
        set(name, mode);
    }
    let said = warnings();
    for (name, _) in open {
        assert_eq!(said.iter().filter(|line| line.ends_with(name)).count(), 1, "{name}: {said:#?}");
    }
    // Nobody gets into the directory above them.
    set("", 0o700);
    assert_eq!(warnings(), [""; 0]);
}
