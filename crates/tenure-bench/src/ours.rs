//! Ours: a cluster of `tenure dev`, heard through its JSON events. The nodes
//! stamp their events themselves (`mono_ns`, CLOCK_MONOTONIC of this machine),
//! so how late the bench reads them counts for nothing.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::thread;
use std::time::Duration;

use rustix::process::Pid;
use serde::Deserialize;
use xtask::failure::{Failure, Outcome};

use crate::case::{Case, Timing};
use crate::process::{Line, Process, Talker, any_phase, await_lines, now};
use crate::report::fresh;

const ELECTION: &str = "demo";
const PATIENCE: Duration = Duration::from_secs(20);
/// Nodes that come up in a second at the very least, on a machine that does other things, too.
const PER_SECOND: usize = 4;
/// For how long at least nothing happens before a kill, so that it hits a calm cluster at
/// any phase of its keepalives.
const CALM: Duration = Duration::from_millis(150);
/// Like [`CALM`], in a cluster with relays, which has more to finish.
const CALM_OF_MANY: Duration = Duration::from_millis(500);
/// How often the leaderships are arranged when they do not stay so.
const ATTEMPTS: usize = 5;

/// Clusters of one size, a new one for each turn.
pub(crate) struct Ours {
    program: PathBuf,
    dir: PathBuf,
    nodes: usize,
    ttl: &'static str,
}

/// The events of `tenure dev --json` that matter here; others are passed over.
#[derive(Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
enum Event {
    Ready {
        nodes: Vec<StartLine>,
    },
    NodeStarted(StartLine),
    NodeExited {
        node: String,
    },
    View(View),
    Elected {
        node: String,
        mono_ns: u64,
        election: String,
        token: u64,
    },
    /// A node leads the quorum and has committed an entry of its term.
    QuorumLeader {
        node: String,
        mono_ns: u64,
        term: u64,
    },
    /// The leader, or the node it told, has taken up a resign or a transfer.
    HandOver {
        mono_ns: u64,
    },
    #[serde(other)]
    Other,
}

#[derive(Deserialize)]
struct StartLine {
    node: String,
    pid: u32,
}

#[derive(Deserialize)]
struct View {
    node: String,
    mono_ns: u64,
    election: String,
    leader: Option<Leader>,
}

#[derive(Deserialize)]
struct Leader {
    token: u64,
}

/// A running cluster and what its nodes have said.
pub(crate) struct Cluster<'a> {
    ours: &'a Ours,
    data: PathBuf,
    dev: Talker,
    lines: Receiver<Line>,
    told: Roster,
}

#[derive(Default)]
struct Roster {
    nodes: BTreeMap<String, Process>,
    ready: bool,
    /// Node, time and token of the last grant of the election.
    elected: Option<(String, u64, u64)>,
    /// Time and token of each node's own view; no token when it is not led.
    views: BTreeMap<String, (u64, Option<u64>)>,
    /// Node, time and term of the quorum's last leader.
    quorum: Option<(String, u64, u64)>,
    hand_over: Option<u64>,
}

impl Ours {
    /// `dir` is where the data of the clusters goes, and `ttl` the length of the leases.
    pub(crate) fn new(
        program: &Path,
        dir: &Path,
        nodes: usize,
        ttl: &'static str,
    ) -> Outcome<Self> {
        let dir = fresh(dir, &format!("ours-{nodes}"))?;
        Ok(Self { program: program.to_path_buf(), dir, nodes, ttl })
    }

    fn patience(&self) -> Duration {
        PATIENCE + Duration::from_secs((self.nodes / PER_SECOND) as u64)
    }

    /// Starts a cluster, plays the cases, ends it.
    pub(crate) fn turn(&mut self, cases: &[Case]) -> Outcome<Vec<(Case, Outcome<Timing>)>> {
        let mut cluster = Cluster::start(self)?;
        let mut results = Vec::new();
        for case in cases {
            let result = cluster.play(*case);
            let broken = result.is_err();
            results.push((*case, result));
            if broken {
                break;
            }
        }
        cluster.stop();
        Ok(results)
    }
}

impl<'a> Cluster<'a> {
    pub(crate) fn start(ours: &'a Ours) -> Outcome<Self> {
        let data = ours.dir.join("data");
        let _ = std::fs::remove_dir_all(&data);
        let (send, lines) = mpsc::channel();
        let mut command = Command::new(&ours.program);
        command
            .args(["dev", "--json", "--ttl", ours.ttl, "--nodes", &ours.nodes.to_string(), "--dir"])
            .arg(&data);
        let dev = Talker::start(&mut command, 0, &send, &ours.dir.join("dev.log"))?;
        let mut cluster = Self { ours, data, dev, lines, told: Roster::default() };
        cluster.until("the cluster to be ready", |told| told.ready.then_some(()))?;
        cluster.settle()?;
        Ok(cluster)
    }

    /// The processes of the nodes, by name.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = (&str, Pid)> {
        self.told.nodes.iter().map(|(name, node)| (name.as_str(), node.pid))
    }

    pub(crate) fn stop(self) {
        self.dev.stop(Duration::from_secs(5));
    }

    /// Reads events until `done` finds what it looks for in what was told.
    fn until<T>(&mut self, what: &str, mut done: impl FnMut(&Roster) -> Option<T>) -> Outcome<T> {
        let told = &mut self.told;
        if let Some(value) = done(told) {
            return Ok(value);
        }
        await_lines(&self.lines, self.ours.patience(), what, |_, line| {
            told.hear(line);
            done(told)
        })
    }

    /// Waits until every node is up and shows the same leader.
    fn settle(&mut self) -> Outcome {
        let size = self.ours.nodes;
        self.until("every node to show the same leader", |told| {
            let (leader, _, token) = told.elected.as_ref()?;
            let (quorum, _, _) = told.quorum.as_ref()?;
            let up = told.nodes.len() == size
                && told.nodes.contains_key(leader)
                && told.nodes.contains_key(quorum);
            (up && told.shown(*token).is_some()).then_some(())
        })
    }

    pub(crate) fn play(&mut self, case: Case) -> Outcome<Timing> {
        let calm = if self.ours.nodes > 5 { CALM_OF_MANY } else { CALM };
        self.arrange(case, calm + any_phase(calm * 2))?;
        match case {
            Case::Leader | Case::Both => {
                let (leader, _, token) = self.told.leading()?;
                let start = self.kill(&leader)?;
                let (grant, view) = self.succession(token)?;
                self.restart(&leader)?;
                Ok(Timing::between(start, Some(grant), Some(view)))
            }
            Case::Quorum => self.kill_quorum_leader(),
            Case::Resign => self.hand_over(None),
            Case::Transfer => {
                let to = self.told.other_than(&self.told.leading()?.0)?;
                self.hand_over(Some(&to))
            }
        }
    }

    /// Brings the two leaderships into one process, or apart, as the case needs, and leaves the
    /// cluster alone for this long. On a busy machine the quorum may elect another leader
    /// meanwhile: then once more.
    fn arrange(&mut self, case: Case, calm: Duration) -> Outcome {
        for _ in 0..ATTEMPTS {
            self.settle()?;
            if let Some(heir) = self.told.heir(case)? {
                self.hand_over(Some(&heir))?;
            }
            thread::sleep(calm);
            self.catch_up();
            if self.told.heir(case)?.is_none() {
                return Ok(());
            }
        }
        Err(Failure::new(
            "the two leaderships do not stay where they are needed",
            format!("they moved within {calm:?}, {ATTEMPTS} times in a row"),
            "try again when the machine has less to do",
        ))
    }

    /// The quorum leader dies: until its successor has committed. Nobody
    /// else's tenure may end by it.
    fn kill_quorum_leader(&mut self) -> Outcome<Timing> {
        let (quorum, _, term) = self.told.quorum_leader()?;
        let (_, _, token) = self.told.leading()?;
        let start = self.kill(&quorum)?;
        let at = self.until("the quorum's next leader", |told| {
            told.quorum.as_ref().filter(|(_, _, now)| *now > term).map(|(_, at, _)| *at)
        })?;
        self.restart(&quorum)?;
        if self.told.leading()?.2 != token {
            return Err(Failure::new(
                "the death of the quorum leader ended somebody else's tenure",
                format!("the token is no longer {token}"),
                format!("see {}", self.ours.dir.display()),
            ));
        }
        Ok(Timing::between(start, Some(at), None))
    }

    fn kill(&mut self, name: &str) -> Outcome<u64> {
        let node = self.told.nodes.remove(name).ok_or_else(|| {
            Failure::new(format!("no node {name}"), "it is not running", "see dev.log")
        })?;
        self.told.views.remove(name);
        Ok(node.kill())
    }

    /// Waits for a token above `old` that every live node shows: when it was granted, and when the
    /// last of them showed it.
    fn succession(&mut self, old: u64) -> Outcome<(u64, u64)> {
        self.until("the next leader", |told| {
            let (_, at, token) = told.elected.as_ref().filter(|(_, _, token)| *token > old)?;
            Some((*at, told.shown(*token)?))
        })
    }

    /// Starts a node that was killed.
    fn restart(&mut self, name: &str) -> Outcome {
        self.dev_command(&["restart", name])?;
        self.settle()
    }

    /// Asks the leader to step down, or to hand over to `to`, and sees it done.
    ///
    /// The start is the stamp of the process that takes the request up; when
    /// none comes, the time just before the command was started.
    fn hand_over(&mut self, to: Option<&str>) -> Outcome<Timing> {
        let token = self.told.leading()?.2;
        self.told.hand_over = None;
        let asked = now();
        match to {
            Some(to) => self.dev_command(&["transfer", "--to", to])?,
            None => self.dev_command(&["resign"])?,
        }
        let at = self.succession(token)?;
        let start = self.told.hand_over.unwrap_or(asked);
        self.settle()?;
        Ok(Timing::between(start, Some(at.0), Some(at.1)))
    }

    /// Runs `tenure dev` with these words on this cluster.
    fn dev_command(&self, words: &[&str]) -> Outcome {
        let what = format!("`tenure dev {}` failed", words.join(" "));
        let log = self.ours.dir.join("dev.log");
        let next = format!("see {}", log.display());
        let output = Command::new(&self.ours.program)
            .arg("dev")
            .args(words)
            .arg("--dir")
            .arg(&self.data)
            .stdin(Stdio::null())
            .output()
            .map_err(|why| Failure::new(what.clone(), why, next.clone()))?;
        if output.status.success() {
            return Ok(());
        }
        Err(Failure::new(what, String::from_utf8_lossy(&output.stderr).trim(), next))
    }

    /// Takes in what has been said meanwhile.
    fn catch_up(&mut self) {
        while let Ok((_, line)) = self.lines.try_recv() {
            self.told.hear(&line);
        }
    }
}

impl Roster {
    fn hear(&mut self, line: &str) {
        // A line this bench does not know must not end it.
        let Ok(event) = serde_json::from_str::<Event>(line) else { return };
        match event {
            Event::Ready { nodes } => {
                self.ready = true;
                nodes.into_iter().for_each(|node| self.start(node));
            }
            Event::NodeStarted(node) => self.start(node),
            Event::NodeExited { node } => {
                self.nodes.remove(&node);
                self.views.remove(&node);
            }
            Event::View(view) if view.election == ELECTION => {
                let token = view.leader.map(|leader| leader.token);
                self.views.insert(view.node, (view.mono_ns, token));
            }
            Event::Elected { node, mono_ns, election, token } if election == ELECTION => {
                if self.elected.as_ref().is_none_or(|(_, _, last)| token > *last) {
                    self.elected = Some((node, mono_ns, token));
                }
            }
            Event::QuorumLeader { node, mono_ns, term } => {
                if self.quorum.as_ref().is_none_or(|(_, _, last)| term > *last) {
                    self.quorum = Some((node, mono_ns, term));
                }
            }
            Event::HandOver { mono_ns } => {
                self.hand_over.get_or_insert(mono_ns);
            }
            Event::View(_) | Event::Elected { .. } | Event::Other => {}
        }
    }

    fn start(&mut self, started: StartLine) {
        if let Some(held) = Process::new(started.pid) {
            self.nodes.insert(started.node, held);
        }
    }

    /// When the last live node's view showed the token, if all do.
    fn shown(&self, token: u64) -> Option<u64> {
        let at = |node| match self.views.get(node) {
            Some((at, Some(shown))) if *shown == token => Some(*at),
            _ => None,
        };
        self.nodes.keys().map(at).collect::<Option<Vec<_>>>()?.into_iter().max()
    }

    fn leading(&self) -> Outcome<(String, u64, u64)> {
        self.elected.clone().ok_or_else(|| {
            Failure::new("nobody leads", "no node said it was elected", "see dev.log")
        })
    }

    fn quorum_leader(&self) -> Outcome<(String, u64, u64)> {
        self.quorum.clone().ok_or_else(|| {
            Failure::new("the quorum has no leader", "no node said it leads", "see dev.log")
        })
    }

    /// To whom the election must pass, if the two leaderships are not as the case needs them.
    fn heir(&self, case: Case) -> Outcome<Option<String>> {
        let leader = self.leading()?.0;
        let quorum = self.quorum_leader()?.0;
        match case {
            Case::Leader | Case::Quorum if leader == quorum => self.other_than(&leader).map(Some),
            Case::Both if leader != quorum => Ok(Some(quorum)),
            _ => Ok(None),
        }
    }

    fn other_than(&self, name: &str) -> Outcome<String> {
        self.nodes.keys().find(|other| *other != name).cloned().ok_or_else(|| {
            Failure::new("no node to hand over to", "all others are down", "see dev.log")
        })
    }
}
