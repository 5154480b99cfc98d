//! Hosts of their own on one machine: network namespaces around a bridge. They end with the test.

use std::{
    collections::BTreeMap,
    path::PathBuf,
    process::{Command, Stdio},
    sync::Arc,
};

use super::{
    journal::Journal,
    process::{Process, program},
};

/// Where the switch is, and the quorum.
pub(crate) const SWITCH: &str = "switch";

/// The switch, and the hosts behind it: the first is 10.77.0.11, and so on.
#[derive(Debug)]
pub(crate) struct Hosts {
    /// Each namespace lives as long as a process in it.
    anchors: BTreeMap<String, Process>,
    journal: Arc<Journal>,
    log: PathBuf,
}

impl Hosts {
    /// None where this user may make no namespaces, which is said and counted.
    pub(crate) fn make(names: &[&str], journal: &Arc<Journal>, log: PathBuf) -> Option<Self> {
        let mut try_it = Command::new("unshare");
        try_it.args(["-n", "ip", "link"]).stdout(Stdio::null()).stderr(Stdio::null());
        if !try_it.status().is_ok_and(|status| status.success()) {
            super::cannot("this user can make no network namespaces");
            return None;
        }
        let mut hosts = Self { anchors: BTreeMap::new(), journal: journal.clone(), log };
        for name in [SWITCH].iter().chain(names) {
            let mut command = Command::new("unshare");
            // The shell says "there" when the namespace is made.
            command.args(["-n", "sh", "-c", "echo there; exec sleep 1000"]);
            let anchor = Process::start(name, command, &hosts.log, journal);
            let run = anchor.pid();
            journal.wait(0, name, |line| line.run == run && line.text("text") == "there");
            hosts.anchors.insert((*name).to_owned(), anchor);
        }
        hosts.ip(SWITCH, "link add br0 type bridge");
        hosts.ip(SWITCH, "link set br0 up");
        hosts.ip(SWITCH, "address add 10.77.0.1/24 dev br0");
        hosts.ip(SWITCH, "address add fd77::1/64 dev br0 nodad");
        for (number, name) in names.iter().enumerate() {
            let there = hosts.anchors[*name].pid();
            let cable = format!("link add to-{name} type veth peer name eth0 netns {there}");
            hosts.ip(SWITCH, &cable);
            hosts.ip(SWITCH, &format!("link set to-{name} master br0 up"));
            hosts.ip(name, "link set eth0 up");
            hosts.ip(name, &format!("address add 10.77.0.{}/24 dev eth0", 11 + number));
            hosts.ip(name, &format!("address add fd77::{}/64 dev eth0 nodad", 11 + number));
        }
        Some(hosts)
    }

    /// A command on one of them.
    pub(crate) fn on(&self, host: &str, command: &Command) -> Command {
        let mut there = Command::new("nsenter");
        there.args(["-t", &self.anchors[host].pid().to_string(), "-n", "--"]);
        there.arg(command.get_program()).args(command.get_args()).stdin(Stdio::null());
        // Other tests have other clusters at the same addresses.
        there.env("XDG_STATE_HOME", self.log.with_file_name("state"));
        for (name, value) in command.get_envs() {
            match value {
                Some(value) => there.env(name, value),
                None => there.env_remove(name),
            };
        }
        there
    }

    /// Starts `tenure` on one of them.
    pub(crate) fn tenure(&self, host: &str, words: &str) -> Process {
        let mut command = program();
        command.args(words.split_whitespace());
        self.start(host, &command)
    }

    /// Starts anything there.
    pub(crate) fn start(&self, host: &str, command: &Command) -> Process {
        Process::start(host, self.on(host, command), &self.log, &self.journal)
    }

    /// Runs `ip` there, and gives what it printed.
    #[track_caller]
    pub(crate) fn ip(&self, host: &str, words: &str) -> String {
        let mut command = Command::new("ip");
        command.args(words.split_whitespace());
        let done = self.on(host, &command).output().unwrap();
        let said = String::from_utf8_lossy(&done.stderr);
        assert!(done.status.success(), "ip {words} on {host}: {said}");
        String::from_utf8_lossy(&done.stdout).into_owned()
    }

    /// Tells the journal each change of an address or a neighbour, on all of them, in the order in
    /// which the kernel made them.
    pub(crate) fn watch(&self) -> Process {
        let mut command = Command::new("ip");
        command.args(["-o", "monitor", "address", "neigh", "all-nsid"]);
        let watch = Process::start("kernel", self.on(SWITCH, &command), &self.log, &self.journal);
        // The monitor is known to listen once it has seen something; nothing else tells that.
        let run = watch.pid();
        while !self.journal.lines().iter().any(|line| line.run == run) {
            self.ip(SWITCH, "address replace 10.77.0.2/32 dev br0");
        }
        watch
    }
}
