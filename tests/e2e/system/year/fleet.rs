//! Nodes configured through the environment, as the package does it, and the services that use
//! them.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::Arc,
};

use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;
use tenure::Elector;

use crate::support::{
    TIMEOUT,
    command::{CliCommand, tenure},
    exclusivity,
    journal::Journal,
    ports::free_address,
    process::{Process, program},
    wrapper::{SLEEPER, Wrapper},
};

pub(super) struct Machine {
    pub(super) address: String,
    pub(super) http: String,
    /// The contents of the host's `/etc/default/tenure-node`.
    pub(super) settings: BTreeMap<&'static str, String>,
    pub(super) process: Option<Process>,
}

pub(super) struct Fleet {
    pub(super) journal: Arc<Journal>,
    pub(super) machines: BTreeMap<String, Machine>,
    /// The URL that services and operators use: the addresses of the original hosts.
    pub(super) url: String,
    flags: &'static str,
    has_certs: bool,
    dir: TempDir,
}

impl Fleet {
    /// Starts `founders` nodes, named `n1` and so on, all with these flags.
    #[track_caller]
    pub(super) fn new(founders: usize, flags: &'static str) -> Self {
        Self::create(founders, flags, false)
    }

    /// Starts three nodes with certificates, which communicate as if they were on separate hosts.
    #[track_caller]
    pub(super) fn with_certs() -> Self {
        Self::create(3, "--local-proof off", true)
    }

    #[track_caller]
    fn create(founders: usize, flags: &'static str, has_certs: bool) -> Self {
        let mut fleet = Self {
            journal: Arc::default(),
            machines: BTreeMap::new(),
            url: String::new(),
            flags,
            has_certs,
            dir: tempfile::Builder::new().prefix("tnr").tempdir().unwrap(),
        };
        let names: Vec<_> = (1..=founders).map(|number| format!("n{number}")).collect();
        if has_certs {
            for args in ["init", &format!("issue {}", names.join(" ")), "issue --client ops"] {
                fleet.certs(args);
            }
        }
        names.iter().for_each(|name| fleet.add_machine(name));
        fleet.list_all_as_peers();
        fleet.url = fleet.url_of(&names, "ops");
        names.iter().for_each(|name| fleet.start(name));
        fleet.wait_for_voters();
        fleet
    }

    pub(super) fn path(&self) -> &Path {
        self.dir.path()
    }

    pub(super) fn certificates(&self, name: &str) -> PathBuf {
        self.path().join("certs").join(name)
    }

    #[track_caller]
    pub(super) fn certs(&self, args: &str) {
        tenure(&format!("certs {args} --dir {}", self.certificates("").display())).ok();
    }

    /// The URL of these nodes, for this client.
    pub(super) fn url_of(&self, names: &[impl AsRef<str>], client: &str) -> String {
        let all = names.iter().map(|name| self.machines[name.as_ref()].address.as_str());
        let url = format!("tenure://{}", all.collect::<Vec<_>>().join(","));
        if self.has_certs {
            format!("{url}?certs={}", self.certificates(client).display())
        } else {
            url
        }
    }

    /// Adds a host without starting its node.
    pub(super) fn add_machine(&mut self, name: &str) {
        let data = self.path().join(name).display().to_string();
        let mut settings =
            BTreeMap::from([("TENURE_ID", name.to_owned()), ("TENURE_DATA_DIR", data)]);
        if self.has_certs {
            settings.insert("TENURE_CERTS", self.certificates(name).display().to_string());
        }
        let machine =
            Machine { address: free_address(), http: free_address(), settings, process: None };
        self.machines.insert(name.to_owned(), machine);
    }

    pub(super) fn machine(&mut self, name: &str) -> &mut Machine {
        self.machines.get_mut(name).unwrap()
    }

    /// Writes the list of all machines into the settings of each.
    pub(super) fn list_all_as_peers(&mut self) {
        let all = self.machines.iter().map(|(name, machine)| format!("{name}={}", machine.address));
        let peers = all.collect::<Vec<_>>().join(",");
        for machine in self.machines.values_mut() {
            machine.settings.insert("TENURE_PEERS", peers.clone());
        }
    }

    /// Starts a host's node, which joins through the node `through`.
    #[track_caller]
    pub(super) fn join(&mut self, name: &str, through: &str) {
        let contact = self.machines[through].address.clone();
        let Machine { settings, address, .. } = self.machine(name);
        settings.remove("TENURE_PEERS");
        settings.extend([("TENURE_JOIN", contact), ("TENURE_LISTEN", address.clone())]);
        self.start(name);
    }

    /// Starts a node without waiting. It may exit immediately.
    pub(super) fn spawn(&mut self, name: &str) -> &mut Process {
        let mut command = program();
        let machine = &self.machines[name];
        command.args(["node", "--json", "--http", &machine.http]).envs(&machine.settings);
        command.arg(format!("--die-with-parent={}", std::process::id()));
        command.args(self.flags.split_whitespace());
        let log_path = self.path().join(format!("{name}.log"));
        let process = Process::start(name, command, &log_path, &self.journal);
        self.machine(name).process.insert(process)
    }

    /// Starts a node, and waits until it listens.
    #[track_caller]
    pub(super) fn start(&mut self, name: &str) {
        let pid = self.spawn(name).pid();
        self.journal.wait(0, &format!("start of {name}"), |line| {
            line.pid == pid && line.event == "node_started"
        });
    }

    /// Stops a node with SIGTERM, like a service manager.
    #[track_caller]
    pub(super) fn stop(&mut self, name: &str) {
        let mut process = self.machine(name).process.take().unwrap();
        process.request_stop(Signal::TERM);
        assert_eq!(process.exit_code(), 0, "{}", process.stderr());
    }

    /// Simulates the loss of a node's host.
    pub(super) fn kill(&mut self, name: &str) {
        self.machine(name).process.take().unwrap().kill();
    }

    /// Restarts a node following the manual's upgrade procedure.
    #[track_caller]
    pub(super) fn restart(&mut self, name: &str) {
        self.stop(name);
        self.start(name);
        self.wait_for_voters();
    }

    /// A node's stderr, across all restarts.
    pub(super) fn read_log(&self, name: &str) -> String {
        std::fs::read_to_string(self.path().join(format!("{name}.log"))).unwrap()
    }

    pub(super) fn tenure(&self, args: &str) -> CliCommand {
        tenure(args).url(&self.url)
    }

    /// Waits until all voters are reachable. Returns the cluster status.
    #[track_caller]
    pub(super) fn wait_for_voters(&self) -> Value {
        self.tenure("cluster status --wait 25s --json").ok().json()
    }

    /// The members that have this role.
    #[track_caller]
    pub(super) fn members_with_role(&self, role: &str) -> Vec<String> {
        let status = self.tenure("cluster status --json").run().json();
        let members = status["members"].as_array().into_iter().flatten();
        let members = members.filter(|member| member["role"] == role);
        members.map(|member| member["node"].as_str().unwrap().to_owned()).collect()
    }

    /// `tenure run` around a script.
    pub(super) fn wrapper(&self, election: &str, id: &str, args: &str, script: &str) -> Wrapper {
        let url =
            if args.contains("--url") { String::new() } else { format!("--url {}", self.url) };
        Wrapper::spawn(self.path(), &self.journal, id, election, &format!("{url} {args}"), script)
    }

    /// Starts the only instance of a service and waits until its command runs.
    #[track_caller]
    pub(super) fn service(&self, name: &str, args: &str) -> Wrapper {
        let service = self.wrapper(name, name, &format!("-v {args}"), SLEEPER);
        service.wait_for("child_started");
        service
    }

    /// Asserts that the service's lease is still being renewed and that its command was never
    /// stopped.
    #[track_caller]
    pub(super) fn assert_never_stopped(&self, service: &Wrapper) {
        // The first renewal may already have been in flight.
        for _ in 0..2 {
            service.wait_from(self.journal.position(), "renewed");
        }
        let stopped = service.events().iter().any(|line| line.event == "demoting");
        assert!(!stopped, "{}", service.process.stderr());
    }

    /// Wins and resigns `count` elections with distinct names.
    pub(super) fn run_jobs(&self, count: usize) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        runtime.block_on(async {
            let elector = Elector::builder().timeout(TIMEOUT).connect(&self.url).await.unwrap();
            let start = |number| elector.campaign(&format!("import-{number}"), "job").start();
            let mut campaigns: Vec<_> = (0..count).map(|number| start(number).unwrap()).collect();
            for campaign in &mut campaigns {
                campaign.elected().await.unwrap().resign();
            }
            elector.close();
        });
    }
}

impl Drop for Fleet {
    fn drop(&mut self) {
        exclusivity::check(&self.journal);
        if !std::thread::panicking() {
            return;
        }
        for (name, process) in
            self.machines.iter().flat_map(|(name, machine)| Some((name, machine.process.as_ref()?)))
        {
            println!("--- {name}\n{}", process.stderr());
        }
    }
}
