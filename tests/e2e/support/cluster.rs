//! A cluster of `tenure node` processes.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    sync::Arc,
    time::{Duration, Instant},
};

use rustix::process::Signal;
use serde_json::Value;
use tempfile::TempDir;

use super::{
    Candidate, DEMO, POLL_INTERVAL, TIMEOUT,
    command::{CliCommand, tenure},
    exclusivity,
    journal::{Entry, Journal},
    links::Links,
    ports::free_address,
    process::{Process, program, program_at},
};

/// The configuration of a test cluster.
#[derive(Debug, Clone)]
pub(crate) struct ClusterSpec {
    nodes: usize,
    ttl: Duration,
    campaign: bool,
    links: bool,
    pub(crate) zones: usize,
    certificates: bool,
    extra_args: Vec<String>,
    /// The binary that nodes run, if not the one under test.
    pub(crate) program: Option<PathBuf>,
    /// Where the cluster's directory is created.
    pub(crate) parent_dir: PathBuf,
}

/// The leader that all live nodes agree on.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Leader {
    /// The leader's id.
    pub(crate) id: String,
    /// The fencing token.
    pub(crate) token: u64,
}

#[derive(Debug)]
struct Node {
    address: String,
    /// `--peers` or `--join`.
    seed_flag: String,
    process: Option<Process>,
    paused: bool,
    /// Removed from the cluster, so its view is ignored.
    removed: bool,
}

/// A cluster whose nodes contend for one election. Mutual exclusion is checked on drop.
#[derive(Debug)]
pub(crate) struct Cluster {
    pub(crate) journal: Arc<Journal>,
    pub(crate) spec: ClusterSpec,
    pub(crate) links: Option<Links>,
    nodes: BTreeMap<String, Node>,
    dir: TempDir,
}

impl ClusterSpec {
    /// `nodes` nodes, each a candidate, with a TTL of one second.
    pub(crate) fn new(nodes: usize) -> Self {
        let ttl = Duration::from_secs(1);
        Self {
            nodes,
            ttl,
            campaign: true,
            links: false,
            zones: 0,
            certificates: false,
            extra_args: Vec::new(),
            program: None,
            parent_dir: std::env::temp_dir(),
        }
    }

    pub(crate) fn with_ttl(self, ttl: Duration) -> Self {
        Self { ttl, ..self }
    }

    /// The nodes themselves do not contend.
    pub(crate) fn without_candidates(self) -> Self {
        Self { campaign: false, ..self }
    }

    /// Routes peer traffic through proxies that can be cut, and disables proof of death.
    pub(crate) fn with_links(self) -> Self {
        Self { links: true, ..self }
    }

    /// Assigns nodes to `zones` zones round-robin, starting with n1 in z1.
    pub(crate) fn with_zones(self, zones: usize) -> Self {
        Self { zones, ..self }
    }

    /// Gives nodes certificates, and makes them use TCP although they share a host.
    pub(crate) fn with_certificates(self) -> Self {
        Self { certificates: true, ..self }.with_args("--local-proof=off")
    }

    /// Appends arguments to every node's command line.
    pub(crate) fn with_args(mut self, args: &str) -> Self {
        self.extra_args.extend(args.split_whitespace().map(str::to_owned));
        self
    }

    /// Starts the nodes and, if they campaign, waits until all report the same leader.
    #[track_caller]
    pub(crate) fn start(self) -> Cluster {
        let addrs: Vec<(String, String)> =
            (1..=self.nodes).map(|number| (format!("n{number}"), free_address())).collect();
        let peers: Vec<_> = addrs.iter().map(|(name, addr)| format!("{name}={addr}")).collect();
        let seed_flag = format!("--peers={}", peers.join(","));
        let links = self.links.then(|| Links::between(&addrs));
        let node = |address| Node {
            address,
            seed_flag: seed_flag.clone(),
            process: None,
            paused: false,
            removed: false,
        };
        let nodes = addrs.into_iter().map(|(name, address)| (name, node(address)));
        let dir = tempfile::Builder::new().prefix("tnr").tempdir_in(&self.parent_dir).unwrap();
        let mut cluster =
            Cluster { journal: Arc::default(), spec: self, links, nodes: nodes.collect(), dir };
        if cluster.spec.certificates {
            cluster.certs("init", "").ok();
            cluster.certs("issue", &cluster.names().join(" ")).ok();
            cluster.certs("issue", "--client ops").ok();
        }
        for name in cluster.names() {
            cluster.start_node(&name);
        }
        if cluster.spec.campaign {
            cluster.leader();
        }
        cluster.raft_leader();
        cluster
    }
}

impl Cluster {
    pub(crate) fn ttl(&self) -> Duration {
        self.spec.ttl
    }

    /// The election timeout that the nodes choose for this ttl.
    pub(crate) fn election_timeout(&self) -> Duration {
        (self.spec.ttl / 4).min(Duration::from_millis(500))
    }

    pub(crate) fn path(&self) -> &Path {
        self.dir.path()
    }

    pub(crate) fn data_dir(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    pub(crate) fn address(&self, name: &str) -> &str {
        &self.nodes[name].address
    }

    pub(crate) fn names(&self) -> Vec<String> {
        self.nodes.keys().cloned().collect()
    }

    /// The nodes that are running, and neither paused nor removed.
    pub(crate) fn live(&self) -> Vec<String> {
        let is_live = |node: &Node| node.process.is_some() && !node.paused && !node.removed;
        self.nodes.iter().filter(|(_, node)| is_live(node)).map(|(name, _)| name.clone()).collect()
    }

    /// Any live node that is not in `excluded`.
    pub(crate) fn other_live_node(&self, excluded: &[&str]) -> String {
        let live = self.live();
        live.into_iter().find(|name| !excluded.contains(&name.as_str())).expect("one more node")
    }

    #[track_caller]
    pub(crate) fn process(&mut self, name: &str) -> &mut Process {
        self.nodes.get_mut(name).and_then(|node| node.process.as_mut()).expect("it runs")
    }

    /// The certificates of a node or client.
    pub(crate) fn certificates(&self, name: &str) -> PathBuf {
        self.dir.path().join("certs").join(name)
    }

    /// `tenure certs` on this cluster's certificate directory.
    pub(crate) fn certs(&self, command: &str, args: &str) -> CliCommand {
        let dir = self.dir.path().join("certs");
        tenure(&format!("certs {command} {args} --dir {}", dir.display()))
    }

    /// The command line of a node, without `--json`.
    pub(crate) fn node_args(&self, name: &str) -> Vec<String> {
        let node = &self.nodes[name];
        let mut args = vec![
            String::from("node"),
            format!("--id={name}"),
            format!("--data-dir={}", self.data_dir(name).display()),
            format!("--listen={}", node.address),
            node.seed_flag.clone(),
            format!("--ttl={}ms", self.spec.ttl.as_millis()),
            format!("--die-with-parent={}", std::process::id()),
        ];
        if self.spec.campaign {
            args.push(format!("--campaign={DEMO}"));
            // The exclusivity check needs the lease deadline to accept a late `lost`.
            args.push(String::from("--lease-events"));
        }
        if let Some(links) = &self.links {
            args.push(String::from("--local-proof=off"));
            args.extend(links.dial_flags(name));
        }
        if self.spec.zones > 0 {
            args.push(format!("--zone={}", self.zone(name)));
        }
        if self.spec.certificates {
            args.push(format!("--certs={}", self.certificates(name).display()));
        }
        args.extend(self.spec.extra_args.iter().cloned());
        args.retain(|arg| !arg.is_empty());
        args
    }

    /// The zone that a node is started in.
    pub(crate) fn zone(&self, name: &str) -> String {
        let number: usize = name.trim_start_matches('n').parse().expect("nodes are numbered");
        format!("z{}", (number - 1) % self.spec.zones + 1)
    }

    /// Starts a stopped node and waits until it listens.
    #[track_caller]
    pub(crate) fn start_node(&mut self, name: &str) {
        let from = self.journal.position();
        let pid = self.spawn(name);
        self.journal.wait(from, &format!("start of {name}"), |line| {
            line.pid == pid && line.event == "node_started"
        });
    }

    /// Starts a stopped node without waiting. It may exit immediately.
    pub(crate) fn spawn(&mut self, name: &str) -> u32 {
        let mut command = self.spec.program.as_deref().map_or_else(program, program_at);
        command.args(self.node_args(name)).arg("--json");
        let log_path = self.dir.path().join(format!("{name}.log"));
        let process = Process::start(name, command, &log_path, &self.journal);
        let pid = process.pid();
        let node = self.nodes.get_mut(name).unwrap();
        (node.process, node.paused) = (Some(process), false);
        pid
    }

    /// Adds a node that will join through the live ones, without starting it.
    pub(crate) fn add_node(&mut self, name: &str) {
        let contacts: Vec<_> =
            self.live().iter().map(|node| self.address(node).to_owned()).collect();
        let seed_flag = format!("--join={}", contacts.join(","));
        let address = free_address();
        let process = None;
        let node = Node { address, seed_flag, process, paused: false, removed: false };
        self.nodes.insert(name.to_owned(), node);
    }

    /// Gives a stopped node a new address and drops its `--peers` or `--join` flag.
    pub(crate) fn move_node(&mut self, name: &str) {
        self.move_node_to(name, free_address());
    }

    /// Like `move_node`, but to a given address, such as the node's previous one.
    pub(crate) fn move_node_to(&mut self, name: &str, address: String) {
        let node = self.nodes.get_mut(name).unwrap();
        (node.address, node.seed_flag) = (address, String::new());
    }

    /// Kills a node. Returns the time just before the signal.
    pub(crate) fn kill(&mut self, name: &str) -> u64 {
        let node = self.nodes.get_mut(name).unwrap();
        node.process.take().expect("it runs").kill()
    }

    /// Kills several nodes as close to simultaneously as possible.
    pub(crate) fn kill_all(&mut self, names: &[String]) -> u64 {
        let time = names.iter().map(|name| self.process(name).send_kill()).max().unwrap();
        for name in names {
            drop(self.nodes.get_mut(name).unwrap().process.take());
        }
        time
    }

    /// Sends SIGSTOP to a node. Returns the time just before the signal.
    pub(crate) fn pause(&mut self, name: &str) -> u64 {
        let node = self.nodes.get_mut(name).unwrap();
        node.paused = true;
        let process = node.process.as_ref().expect("it runs");
        let time = self.journal.record_action(name, process.pid(), "paused");
        process.signal(Signal::STOP);
        time
    }

    /// Sends SIGCONT to a node. Returns the time just before the signal.
    pub(crate) fn resume(&mut self, name: &str) -> u64 {
        let node = self.nodes.get_mut(name).unwrap();
        node.paused = false;
        let process = node.process.as_ref().expect("it runs");
        let time = self.journal.record_action(name, process.pid(), "goes_on");
        process.signal(Signal::CONT);
        time
    }

    /// Signals a node and waits for it. Returns the time just before the signal, and the exit code.
    #[track_caller]
    pub(crate) fn terminate(&mut self, name: &str, signal: Signal) -> (u64, i32) {
        let mut process = self.nodes.get_mut(name).unwrap().process.take().expect("it runs");
        let time = process.request_stop(signal);
        (time, process.exit_code())
    }

    /// Ignores this node's view from now on, although it is still running.
    pub(crate) fn mark_removed(&mut self, name: &str) {
        self.nodes.get_mut(name).unwrap().removed = true;
    }

    /// Waits for a node to exit on its own. Returns its exit code and stderr.
    #[track_caller]
    pub(crate) fn wait_for_exit(&mut self, name: &str) -> (i32, String) {
        let node = self.nodes.get_mut(name).unwrap();
        let mut process = node.process.take().expect("it was started");
        let code = process.exit_code();
        (code, process.stderr())
    }

    fn live_pids(&self) -> Vec<(String, u32)> {
        let with_pid = |name: String| {
            let pid = self.nodes[&name].process.as_ref().map_or(0, Process::pid);
            (name, pid)
        };
        self.live().into_iter().map(with_pid).collect()
    }

    /// Waits until all live nodes report the same leader.
    #[track_caller]
    pub(crate) fn leader(&self) -> Leader {
        self.leader_after(0)
    }

    /// Waits until all live nodes report the same leader, with a token above `token`.
    #[track_caller]
    pub(crate) fn leader_after(&self, token: u64) -> Leader {
        let live_pids = self.live_pids();
        self.journal.wait_until(&format!("leader after token {token}"), |lines| {
            let mut leaders = live_pids.iter().map(|(_, pid)| last_view(lines, *pid)?.leader());
            let (id, first) = leaders.next()??;
            let agree = leaders.all(|other| other == Some((id.clone(), first)));
            // The leader's own event may be read after the other nodes' views.
            let elected = |line: &Entry| line.is("elected", DEMO) && line.number("token") == first;
            let agree = agree && first > token && lines.iter().any(elected);
            agree.then_some(Leader { id, token: first })
        })
    }

    /// Waits until all live nodes report this election state. Returns one of the events.
    #[track_caller]
    pub(crate) fn wait_for_view(&self, state: &str) -> Entry {
        let live_pids = self.live_pids();
        self.journal.wait_until(&format!("view {state:?} on all live nodes"), |lines| {
            let views = live_pids.iter().map(|(_, pid)| last_view(lines, *pid));
            let views: Option<Vec<_>> = views.collect();
            let views = views?;
            views.iter().all(|view| view.text("view") == state).then(|| views[0].clone())
        })
    }

    /// Waits until all live nodes report the same quorum leader.
    #[track_caller]
    pub(crate) fn raft_leader(&self) -> String {
        let live_pids = self.live_pids();
        self.journal.wait_until("quorum leader", |lines| {
            let roles: Option<Vec<_>> =
                live_pids.iter().map(|(_, pid)| last_role(lines, *pid)).collect();
            let mut roles = roles?;
            // Relays have no term.
            roles.retain(|line| line.text("role") != "member");
            let is_leader = |line: &&&Entry| line.text("role") == "leader";
            let leader = roles.iter().filter(is_leader).max_by_key(|line| line.number("term"))?;
            let term = leader.number("term");
            let id = &leader.body["leader"];
            let follow = |line: &&Entry| line.number("term") == term && line.body["leader"] == *id;
            // Consume its confirmation too, so that it is not mistaken for a later leader's.
            let confirmed =
                |line: &Entry| line.event == "quorum_leader" && line.number("term") == term;
            let agree = roles.iter().all(follow) && lines.iter().any(confirmed);
            agree.then(|| leader.node.clone())
        })
    }

    /// Waits for the holder's own `elected` event for this token.
    #[track_caller]
    pub(crate) fn elected(&self, token: u64) -> Entry {
        self.journal.wait(0, &format!("elected event for token {token}"), |line| {
            line.is("elected", DEMO) && line.number("token") == token
        })
    }

    /// Transfers Raft leadership to this node.
    #[track_caller]
    pub(crate) fn move_raft_leader(&self, to: &str) {
        if self.raft_leader() != to {
            self.tenure(&format!("cluster transfer --to {to}")).ok();
            assert_eq!(self.raft_leader(), to);
        }
    }

    /// Transfers the election to this node. Returns the new token.
    #[track_caller]
    pub(crate) fn move_leader(&self, to: &str) -> u64 {
        let before = self.leader();
        if before.id == to {
            return before.token;
        }
        // If the node was restarted, its previous session may have to end first.
        self.wait_for_candidate(to);
        self.tenure(&format!("transfer {DEMO} --to {to}")).ok();
        let after = self.leader_after(before.token);
        assert_eq!(after.id, to);
        after.token
    }

    /// `--url` of these nodes.
    pub(crate) fn url_of(&self, names: &[String]) -> String {
        let addrs: Vec<_> = names.iter().map(|name| self.address(name)).collect();
        let certificates = if self.spec.certificates {
            format!("?certs={}", self.certificates("ops").display())
        } else {
            String::new()
        };
        format!("tenure://{}{certificates}", addrs.join(","))
    }

    /// `--url` of all live nodes.
    pub(crate) fn url(&self) -> String {
        self.url_of(&self.live())
    }

    /// A command sent to any live node.
    pub(crate) fn tenure(&self, args: &str) -> CliCommand {
        tenure(args).url(&self.url())
    }

    /// A command sent to this node.
    pub(crate) fn tenure_at(&self, name: &str, args: &str) -> CliCommand {
        tenure(args).url(&self.url_of(&[name.to_owned()]))
    }

    /// The role of each member by name, as reported by a live node.
    #[track_caller]
    pub(crate) fn members(&self) -> BTreeMap<String, String> {
        self.member_field("role")
    }

    /// Waits until the log has this node's new address. Until then, another node that moves may
    /// lose it.
    #[track_caller]
    pub(crate) fn wait_for_address(&self, name: &str) {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let addresses = self.member_field("addr");
            if addresses.get(name).map(String::as_str) == Some(self.address(name)) {
                return;
            }
            assert!(Instant::now() < deadline, "{name} is not found: {addresses:?}");
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    #[track_caller]
    fn member_field(&self, field: &str) -> BTreeMap<String, String> {
        // A node that has just joined may not be able to respond yet.
        let response = self.live().into_iter().find_map(|name| {
            let output = self.tenure_at(&name, "cluster status --json").run();
            (output.code == Some(0)).then(|| output.json())
        });
        let status = response.expect("a node that knows the quorum leader");
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let members = status["members"].as_array().cloned().unwrap_or_default();
        members.iter().map(|member| (text(&member["node"]), text(&member[field]))).collect()
    }

    /// Waits until a node has this role.
    #[track_caller]
    pub(crate) fn wait_for_role(&self, name: &str, role: &str) {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let members = self.members();
            if members.get(name).map(String::as_str) == Some(role) {
                return;
            }
            assert!(Instant::now() < deadline, "{name} is no {role}: {members:?}");
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Waits until this candidate is the leader or in the queue.
    #[track_caller]
    pub(crate) fn wait_for_candidate(&self, id: &str) {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let status = self.tenure(&format!("status {DEMO} --json")).run().json();
            let waiting = status["waiting"].as_array().cloned().unwrap_or_default();
            if status["leader"]["id"] == id || waiting.iter().any(|candidate| candidate["id"] == id)
            {
                return;
            }
            assert!(Instant::now() < deadline, "{id} does not contend: {status}");
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Asserts that in `leader demo --all --json` exactly the live nodes respond, all with this
    /// leader.
    #[track_caller]
    pub(crate) fn assert_all_report(&self, leader: &Leader) {
        let roles = self.members();
        let views = self.tenure(&format!("leader {DEMO} --all --json")).ok().json();
        let views = views.as_array().unwrap();
        let nodes: Vec<_> = views.iter().map(|view| view["node"].as_str().unwrap()).collect();
        assert_eq!(nodes, self.live(), "each live node responds once");
        for view in views {
            assert_eq!(view["view"], "led", "{view}");
            assert_eq!(view["leader"]["id"], leader.id, "{view}");
            assert_eq!(view["leader"]["token"], leader.token, "{view}");
            assert!(view["revision"].as_u64() >= Some(leader.token), "{view}");
            let age = Duration::from_millis(view["age_ms"].as_u64().unwrap());
            // A relay is only updated by keepalives, so its view may be older.
            let is_relay =
                roles.get(view["node"].as_str().unwrap()).is_some_and(|role| role == "member");
            let max_age = self.election_timeout() * if is_relay { 6 } else { 1 };
            assert!(age <= max_age, "{view}");
        }
    }

    /// The past tenures, oldest first.
    #[track_caller]
    pub(crate) fn history(&self) -> Vec<Value> {
        self.tenure(&format!("history {DEMO} --json")).ok().json_lines()
    }

    /// Starts a client candidate that connects to these nodes.
    pub(crate) fn candidate(&self, id: &str, nodes: &[String], extra_args: &str) -> Candidate {
        Candidate::start(id, &self.url_of(nodes), extra_args, self.path(), &self.journal)
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        let failed = std::thread::panicking();
        if failed {
            println!("{}", self.journal.tail(120));
        }
        exclusivity::check(&self.journal);
        for (name, node) in &mut self.nodes {
            let Some(process) = node.process.take() else { continue };
            if failed {
                let stderr = process.stderr();
                let from = stderr.len().saturating_sub(4000);
                let from = (from..stderr.len()).find(|i| stderr.is_char_boundary(*i)).unwrap_or(0);
                println!("--- {name}: {}", &stderr[from..]);
            }
        }
    }
}

/// The last `last_view` event of a process.
fn last_view(lines: &[Entry], pid: u32) -> Option<&Entry> {
    lines.iter().rev().find(|line| line.pid == pid && line.is("view", DEMO))
}

/// The last Raft `last_role` event of a process.
fn last_role(lines: &[Entry], pid: u32) -> Option<&Entry> {
    lines.iter().rev().find(|line| line.pid == pid && line.event == "role")
}
