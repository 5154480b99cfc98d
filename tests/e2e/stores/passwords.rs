//! A store's password is in no process list and in no variable of a command, and a Tenure command inside
//! that command still reaches the store.

use std::{fs, os::unix::fs::PermissionsExt, path::PathBuf};

use tenure_testkit::servers::{PgBouncer, Postgres};

use crate::support::{command::CliCommand, tenure};

/// The one in the URL of every test pooler.
const PASSWORD: &str = "secret";
const NOBODY: &str = "setpriv --reuid=65534 --regid=65534 --clear-groups";

/// Every way to start a command. `SCRIPT` is a file for `sh`.
const WRAPPERS: [&str; 6] = [
    "lock outer -- sh SCRIPT",
    "lock outer --clear-env -- /bin/sh SCRIPT",
    "lock outer --on-promote SCRIPT -- true",
    "cron crontab --name shop --run shop/job",
    "agent -- sh SCRIPT",
    "fence verify mark --token 1 -- sh SCRIPT",
];

/// A database whose pooler asks for a password, and a directory that every user can read.
struct Setup {
    pooler: PgBouncer,
    _server: Postgres,
    dir: tempfile::TempDir,
}

impl Setup {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        fs::set_permissions(&dir, fs::Permissions::from_mode(0o755)).unwrap();
        let server = Postgres::start(&[]).unwrap();
        let pooler = PgBouncer::start(&server, &[]).unwrap();
        // Other users may be unable to reach the build directory.
        let (program, link) = (env!("CARGO_BIN_EXE_tenure"), dir.path().join("tenure"));
        fs::hard_link(program, &link).or_else(|_| fs::copy(program, &link).map(drop)).unwrap();
        Self { pooler, _server: server, dir }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn url(&self) -> String {
        self.pooler.url()
    }

    /// The URL without its login.
    fn location(&self) -> String {
        format!("postgres://127.0.0.1:{}/postgres", self.pooler.port())
    }

    /// A wrapper for this script, which runs in the directory, and has the program as `$T`.
    fn wrap(&self, wrapper: &str, script: &str) -> CliCommand {
        let (dir, file) = (self.dir.path().display(), self.path("script"));
        fs::write(&file, format!("#!/bin/sh\ncd {dir}; T={dir}/tenure\n{script}\n")).unwrap();
        fs::set_permissions(&file, fs::Permissions::from_mode(0o755)).unwrap();
        let file = file.to_str().unwrap();
        fs::write(self.path("crontab"), format!("# tenure: shop/job\n0 3 * * * sh {file}\n"))
            .unwrap();
        tenure(&wrapper.replace("SCRIPT", file)).started_by(&format!("env -C {dir}"))
    }

    fn take(&self, name: &str) -> String {
        let bytes = fs::read(self.path(name)).unwrap_or_default();
        _ = fs::remove_file(self.path(name));
        String::from_utf8_lossy(&bytes).into_owned()
    }
}

/// Regression: `--url` stayed in the process list, `agent --` passed the password on, and a nested
/// `tenure lock` could not log in.
#[test]
fn password_is_hidden_from_every_command_but_a_nested_tenure_logs_in() {
    let setup = Setup::new();
    let url = setup.url();
    // Python closes inherited descriptors. Other tests use other ports, so the port finds our processes.
    let script = format!(
        "env | grep TENURE_ >variables; cat /proc/[0-9]*/cmdline 2>/dev/null | grep -az :{} >processes\n\
         /usr/bin/python3 -c 'import subprocess, sys; subprocess.run(sys.argv[1:])' \
         $T lock a -- $T lock b -- sh -c 'env | grep TENURE_ >nested'",
        setup.pooler.port()
    );
    let flags = [format!("--url {url}"), format!("--url={url}"), format!("-qu{url}")];
    let mut faults = Vec::new();
    for (wrapper, flag) in WRAPPERS.into_iter().zip(flags.iter().cycle()) {
        for is_flag in [true, false] {
            let output = if is_flag {
                setup.wrap(&format!("{flag} {wrapper}"), &script).run()
            } else {
                setup.wrap(wrapper, &script).url(&url).run()
            };
            let [variables, processes, nested] =
                ["variables", "processes", "nested"].map(|name| setup.take(name));
            assert!(!variables.is_empty(), "{output:#?}");
            let checks = [
                (variables.contains(PASSWORD) || nested.contains(PASSWORD), "in a variable"),
                (processes.contains(PASSWORD), "in the process list"),
                (!nested.contains(&setup.location()), "no nested lock"),
            ];
            let found = checks.into_iter().filter(|(is_wrong, _)| *is_wrong);
            faults.extend(found.map(|(_, fault)| format!("{wrapper}, flag {is_flag}: {fault}")));
        }
    }
    assert!(faults.is_empty(), "{faults:#?}");
}

#[test]
fn nested_command_gets_the_login_only_for_the_same_store() {
    let setup = Setup::new();
    let (same, other) = (setup.location(), format!("{}?schema=other", setup.location()));
    for (url, logs_in) in [("$TENURE_URL", true), (&same, true), (&other, false)] {
        let script = format!("$T lock a --url \"{url}\" -- true");
        let output = setup.wrap(WRAPPERS[0], &script).url(&setup.url()).run();
        assert_eq!(output.code == Some(0), logs_in, "{output:#?}");
    }
}

#[test]
fn login_follows_a_change_of_user_but_not_a_copy_of_the_variables() {
    if !rustix::process::geteuid().is_root() {
        return;
    }
    let setup = Setup::new();
    for wrapper in [WRAPPERS[0], "agent -- sh SCRIPT"] {
        let script = format!(
            "{NOBODY} $T lock a -- true || exit; echo $TENURE_LOGIN >new; mv new login\n\
             while [ -e login ]; do sleep 0.05; done"
        );
        let outer = setup.wrap(wrapper, &script).url(&setup.url());
        std::thread::scope(|scope| {
            let outer = scope.spawn(|| outer.ok());
            let read = || fs::read_to_string(setup.path("login")).ok();
            let login = crate::support::poll(read).expect("a nested lock of another user");
            let copy = || tenure("ls").url(&setup.location()).env("TENURE_LOGIN", login.trim());
            let stranger = copy().with_user(65534, &setup.path("tenure")).run();
            let same_user = copy().run();
            setup.take("login");
            outer.join().unwrap();
            assert_eq!(same_user.code, Some(0), "{same_user:#?}");
            let is_refused = |err: &str| err.contains("cannot get the store's login");
            assert!(stranger.code != Some(0) && is_refused(&stranger.err), "{stranger:#?}");
            let has_ended = crate::support::poll(|| is_refused(&copy().run().err).then_some(()));
            assert!(has_ended.is_some(), "{wrapper}: the login outlives its command");
        });
    }
}
