//! Several users on one host who share a directory or a node.

use std::{
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use crate::support::{cluster::ClusterSpec, command::CliCommand, tenure, wrapper::FAST_TIMINGS};

const FIRST_UID: u32 = 3001;
const SECOND_UID: u32 = 3002;

/// A shared directory, and a copy of the binary that all users can execute.
struct SharedDir {
    dir: tempfile::TempDir,
    program: PathBuf,
}

impl SharedDir {
    /// Records a skip and returns `None` if the test cannot switch users.
    fn new(mode: u32) -> Option<Self> {
        if !rustix::process::geteuid().is_root() {
            crate::support::skip_test("only root can run as two other users");
            return None;
        }
        let dir = tempfile::tempdir().unwrap();
        let program = dir.path().join("tenure");
        let locks = dir.path().join("locks");
        let built_binary = env!("CARGO_BIN_EXE_tenure");
        if fs::hard_link(built_binary, &program).is_err() {
            fs::copy(built_binary, &program).unwrap();
        }
        fs::create_dir(&locks).unwrap();
        fs::set_permissions(dir.path(), Permissions::from_mode(0o755)).unwrap();
        fs::set_permissions(&locks, Permissions::from_mode(mode)).unwrap();
        Some(Self { dir, program })
    }

    fn locks(&self) -> PathBuf {
        self.dir.path().join("locks")
    }

    fn run_as(&self, user: u32, args: &str) -> CliCommand {
        let url = format!("file://{}", self.locks().display());
        tenure(args).url(&url).with_user(user, &self.program)
    }
}

fn make_private(path: &Path) {
    fs::set_permissions(path, Permissions::from_mode(0o600)).unwrap();
}

#[test]
fn world_writable_directory_is_shared_by_all_users() {
    let Some(shared) = SharedDir::new(0o777) else { return };
    for (user, args) in
        [(FIRST_UID, "run"), (SECOND_UID, "run"), (SECOND_UID, "lock -n"), (FIRST_UID, "lock -n")]
    {
        let result = shared.run_as(user, &format!("{args} job {FAST_TIMINGS} -- echo ran")).ok();
        assert_eq!(result.out, "ran\n", "{result:?}");
        assert_eq!(shared.run_as(user, "leader job").run().expect(1).out, "");
    }
}

#[test]
fn permission_error_is_not_reported_as_another_leader() {
    let Some(shared) = SharedDir::new(0o777) else { return };
    shared.run_as(FIRST_UID, &format!("run job {FAST_TIMINGS} -- true")).ok();
    let lock = shared.locks().join("job.lock");
    make_private(&lock);
    for args in ["lock -n -E 0", "run -q --wait 300ms -E 0"] {
        let result = shared
            .run_as(SECOND_UID, &format!("{args} job {FAST_TIMINGS} -- echo ran"))
            .run()
            .expect(125);
        result.assert_error(&["cannot campaign", "job.lock", "user 3001", "chmod a+rw"]);
        assert_eq!(result.out, "");
        // Reported once while waiting, and again on exit.
        let expected_warnings = usize::from(args.contains("--wait"));
        assert_eq!(
            result.err.matches("cannot join the election yet").count(),
            expected_warnings,
            "{result:?}"
        );
    }
    let doctor = shared.run_as(SECOND_UID, "doctor").run().expect(1);
    assert!(doctor.out.contains("chmod a+rw"), "{doctor:?}");
    // The lock file's owner fixes its mode by campaigning again.
    shared.run_as(FIRST_UID, &format!("run job {FAST_TIMINGS} -- true")).ok();
    shared.run_as(SECOND_UID, &format!("lock -n job {FAST_TIMINGS} -- true")).ok();
}

#[test]
fn sticky_directory_rejects_second_user_with_hint() {
    let Some(shared) = SharedDir::new(0o1777) else { return };
    let run = format!("lock -n job {FAST_TIMINGS} -- echo ran");
    assert_eq!(shared.run_as(FIRST_UID, &run).ok().out, "ran\n");
    assert_eq!(shared.run_as(FIRST_UID, &run).ok().out, "ran\n");
    shared.run_as(SECOND_UID, &run).run().expect(125).assert_error(&["sticky", "chmod -t"]);
    assert!(shared.run_as(SECOND_UID, "doctor").run().expect(1).out.contains("chmod -t"));
}

#[test]
fn directory_of_another_user_is_read_only() {
    let Some(shared) = SharedDir::new(0o755) else { return };
    shared.run_as(SECOND_UID, "leader job").run().expect(1);
    let refused = shared
        .run_as(SECOND_UID, &format!("lock -n -E 0 job {FAST_TIMINGS} -- true"))
        .run()
        .expect(125);
    refused.assert_error(&["Permission denied", "can write to"]);
    assert_eq!(fs::read_dir(shared.locks()).unwrap().count(), 0);
}

/// Regression: another user could take a job's slot, preempt a leader and overwrite settings.
#[test]
fn other_user_only_reads_at_a_node_unless_it_listens_insecurely() {
    let Some(shared) = SharedDir::new(0o777) else { return };
    let writes = [
        ("run backup --once-per 1d -- true", 125),
        ("run web -- true", 125),
        ("lock db -- true", 125),
        ("config set rate 6", 5),
        ("config rm rate", 5),
        ("config limit --value 1KiB", 5),
        ("pause demo", 5),
    ];
    for (flags, is_admitted) in [("", false), ("--insecure-listen", true)] {
        let cluster = ClusterSpec::new(1).with_args(flags).start();
        let url = format!("tenure://{}", cluster.address("n1"));
        let run_as_other =
            |args: &str| tenure(args).url(&url).with_user(SECOND_UID, &shared.program).run();
        cluster.leader();
        cluster.tenure("config set rate 5").ok();
        assert_eq!(run_as_other("config get rate").expect(0).out, "5\n");
        for args in ["status demo", "ls", "history demo", "jobs", "cluster status", "config limit"]
        {
            run_as_other(args).expect(0);
        }
        for (args, code) in writes {
            if is_admitted {
                run_as_other(args).expect(0);
            } else {
                let error = run_as_other(args).expect(code).err;
                assert!(
                    error.contains("user 3002") && error.contains("--insecure-listen"),
                    "{error}"
                );
            }
        }
        assert_eq!(cluster.tenure("ls").ok().out.contains("backup"), is_admitted);
    }
}

#[test]
fn node_warns_about_world_accessible_secrets() {
    let dir = tempfile::tempdir().unwrap();
    let path_of = |name: &str| dir.path().join(name).display().to_string();
    for args in ["init", "issue n1"] {
        tenure(&format!("certs {args} --dir {}", path_of("certs"))).ok();
    }
    fs::write(path_of("token"), "0123456789abcdef").unwrap();
    fs::write(path_of("users"), "joe:secret").unwrap();
    fs::create_dir(path_of("data")).unwrap();
    let set_mode = |name: &str, mode| {
        fs::set_permissions(path_of(name), Permissions::from_mode(mode)).unwrap();
    };
    let warnings = || {
        let args = format!(
            "node --id n1 --listen 127.0.0.1:0 --data-dir {} --certs {} --http 127.0.0.1:0 \
             --http-token-file {} --etcd 127.0.0.1:0 --etcd-users {} --etcd-certs {}",
            path_of("data"),
            path_of("certs/n1"),
            path_of("token"),
            path_of("users"),
            path_of("missing"),
        );
        // The etcd certificates are read last and are missing, so the node exits after the
        // warnings.
        let stderr = tenure(&args).run().err;
        assert!(stderr.contains("certificates for etcd clients"), "{stderr}");
        stderr
            .lines()
            .filter(|line| line.contains("every user"))
            .map(str::to_owned)
            .collect::<Vec<_>>()
    };
    let loose_modes =
        [("certs/n1/tls.key", 0o666), ("token", 0o644), ("users", 0o644), ("data", 0o777)];
    for (name, mode) in
        loose_modes.into_iter().chain([("", 0o755), ("certs", 0o755), ("certs/n1", 0o755)])
    {
        set_mode(name, mode);
    }
    let stderr = warnings();
    for (name, _) in loose_modes {
        assert_eq!(
            stderr.iter().filter(|line| line.contains(&format!("{name})"))).count(),
            1,
            "{name}: {stderr:#?}"
        );
    }
    // No warnings once the parent directory is private.
    set_mode("", 0o700);
    assert_eq!(warnings(), [""; 0]);
}

/// Regression: any `--http` let other users read, also the one that a token needs.
#[test]
fn private_agent_admits_other_users_only_with_its_token_or_at_a_fixed_port() {
    let Some(shared) = SharedDir::new(0o755) else { return };
    let token = shared.dir.path().join("token");
    fs::write(&token, "0123456789abcdef").unwrap();
    let with_token =
        |address: &str| format!("--http {address} --http-token-file {}", token.display());
    let fixed = format!("127.0.0.1:{}", tenure_test_support::free_port().unwrap());
    let header = "-H 'Authorization: Bearer 0123456789abcdef'";
    for (flags, header, status) in [
        (String::new(), "", "403"),
        (String::from("--http 127.0.0.1:0"), "", "403"),
        (with_token("127.0.0.1:0"), "", "403"),
        (with_token("127.0.0.1:0"), header, "200"),
        (with_token(&fixed), "", "200"),
    ] {
        let script = format!(
            "setpriv --reuid={FIRST_UID} --regid={FIRST_UID} --clear-groups \
             curl -s -o /dev/null -w '%{{http_code}}' {header} http://$TENURE_HTTP/metrics"
        );
        let agent = tenure(&format!("agent {flags} -- sh -c")).arg(script);
        assert_eq!(agent.url("tenure://127.0.0.1:1").ok().out, status, "{flags} {header}");
    }
}
