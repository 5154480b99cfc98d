//! Three members of Debian's etcd with three candidates, measured where etcd
//! is at its best: native watches, connections kept open, the lowest ttl its
//! defaults accept (its own `elect` command takes 60 s).

use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread;
use std::time::{Duration, Instant};

use tenure_testkit::servers;
use xtask::failure::{Failure, Outcome};

use crate::case::{Case, Timing};
use crate::etcd::{Client, Put, first_done};
use crate::process::{Line, Talker, any_phase, await_lines, clients, myself, now};
use crate::report::fresh;

const MEMBERS: usize = 3;
const PATIENCE: Duration = Duration::from_secs(30);
const KEY: &str = "election/demo";
/// Seconds; what etcd's defaults raise a smaller one to.
const TTL: i64 = 2;
/// A third of it, as etcd's own client renews.
const RENEWAL: Duration = Duration::from_millis(667);

/// etcd with one set of timings, started anew for each turn.
pub(crate) struct Etcd {
    dir: PathBuf,
    /// Heartbeat interval and election timeout in milliseconds, if not the defaults.
    tuning: Option<(u32, u32)>,
}

impl Etcd {
    /// `name` is the directory for data and logs.
    pub(crate) fn new(dir: &Path, name: &str, tuning: Option<(u32, u32)>) -> Outcome<Self> {
        Ok(Self { dir: fresh(dir, name)?, tuning })
    }

    /// Starts a cluster, plays the cases, ends it.
    pub(crate) fn turn(&mut self, cases: &[Case]) -> Outcome<Vec<(Case, Outcome<Timing>)>> {
        let mut cluster = Cluster::start(self)?;
        let mut results = Vec::new();
        for case in cases {
            let result = match case {
                Case::Leader => cluster.kill_candidate(),
                Case::Quorum => cluster.kill_member(),
                Case::Both => cluster.kill_both(),
                Case::Resign => cluster.resign(),
                // etcd's election has no hand-over to a named candidate.
                Case::Transfer => continue,
            };
            let broken = result.is_err();
            results.push((*case, result));
            if broken {
                break;
            }
        }
        drop(cluster);
        self.forget();
        Ok(results)
    }

    /// Deletes all data: a member preallocates 64 MB of log.
    fn forget(&self) {
        for member in 0..MEMBERS {
            let _ = std::fs::remove_dir_all(self.dir.join(format!("n{member}")));
        }
    }
}

struct Cluster<'a> {
    etcd: &'a Etcd,
    members: servers::Etcd,
    addresses: Vec<String>,
    candidates: HashMap<usize, Talker>,
    started: usize,
    view: View,
    send: Sender<Line>,
    lines: Receiver<Line>,
}

/// What the candidates have said so far.
#[derive(Default)]
struct View {
    /// Candidate, time and token of the last win.
    elected: Option<(usize, u64, u64)>,
    /// Time and token each candidate saw last.
    seen: HashMap<usize, (u64, u64)>,
    watching: HashSet<usize>,
    resigned_at: Option<u64>,
}

impl View {
    fn hear(&mut self, tag: usize, line: &str) -> Option<()> {
        if line == "watching" {
            self.watching.insert(tag);
            return Some(());
        }
        let mut words = line.split(' ');
        let what = words.next()?;
        let at: u64 = words.next()?.parse().ok()?;
        let token = words.next().and_then(|word| word.parse().ok());
        match (what, token) {
            ("start", _) => self.resigned_at = Some(at),
            ("elected", Some(token)) => self.elected = Some((tag, at, token)),
            ("seen", Some(token)) => {
                self.seen.insert(tag, (at, token));
                self.watching.remove(&tag);
            }
            _ => {}
        }
        Some(())
    }

    /// When the last of `live` saw the token.
    fn last_view(&self, live: &HashMap<usize, Talker>, token: u64) -> Option<u64> {
        let at = |tag| self.seen.get(tag).filter(|(_, seen)| *seen == token).map(|(at, _)| *at);
        live.keys().map(at).collect::<Option<Vec<_>>>()?.into_iter().max()
    }

    fn settled(&self, live: &HashMap<usize, Talker>) -> Option<()> {
        let (leader, _, token) = self.elected?;
        let all = live.contains_key(&leader) && live.keys().all(|tag| self.watching.contains(tag));
        (all && self.last_view(live, token).is_some()).then_some(())
    }
}

impl<'a> Cluster<'a> {
    fn start(etcd: &'a Etcd) -> Outcome<Self> {
        etcd.forget();
        let members = servers::Etcd::timed(&etcd.dir, MEMBERS, etcd.tuning).map_err(silent)?;
        let url = members.url();
        let addresses = url.trim_start_matches("etcd://").split(',');
        let addresses = addresses.map(str::to_owned).collect();
        let (send, lines) = mpsc::channel();
        let (candidates, view) = (HashMap::new(), View::default());
        let mut cluster =
            Self { etcd, members, addresses, candidates, started: 0, view, send, lines };
        cluster.quorum_leader()?;
        for _ in 0..MEMBERS {
            cluster.add_candidate()?;
        }
        cluster.settle()?;
        Ok(cluster)
    }

    fn add_candidate(&mut self) -> Outcome {
        let tag = self.started;
        self.started += 1;
        let mut command = myself("etcd-candidate");
        command.args(["--members", &self.addresses.join(","), "--key", KEY]);
        command.args(["--ttl", &TTL.to_string(), "--number", &tag.to_string()]);
        let log = self.etcd.dir.join("candidates.log");
        let candidate = Talker::start(&mut command, tag, &self.send, &log)?;
        self.candidates.insert(tag, candidate);
        Ok(())
    }

    /// Waits until one leads and everybody watches.
    fn settle(&mut self) -> Outcome {
        let Self { view, candidates, lines, .. } = self;
        if view.settled(candidates).is_some() {
            return Ok(());
        }
        await_lines(lines, PATIENCE, "etcd's candidates to settle", |tag, line| {
            view.hear(tag, line)?;
            view.settled(candidates)
        })
    }

    /// The member that leads the quorum.
    fn quorum_leader(&self) -> Outcome<usize> {
        let until = Instant::now() + PATIENCE;
        while Instant::now() < until {
            if let Some(leader) = self.members.leader() {
                return Ok(leader);
            }
            thread::sleep(Duration::from_millis(20));
        }
        Err(silent("no member says that it leads"))
    }

    /// Kills the leading candidate; its successor waits for the lease to end.
    fn kill_candidate(&mut self) -> Outcome<Timing> {
        let (leader, _, token) = self.leading()?;
        thread::sleep(any_phase(RENEWAL));
        let start = self.candidates.get_mut(&leader).map_or_else(now, Talker::kill);
        self.candidates.remove(&leader);
        let (grant, view) = self.succession(token)?;
        Ok(Timing::between(start, Some(grant), Some(view)))
    }

    fn resign(&mut self) -> Outcome<Timing> {
        let (leader, _, token) = self.leading()?;
        thread::sleep(any_phase(Duration::from_millis(50)));
        let Some(mut resigning) = self.candidates.remove(&leader) else {
            return Err(Failure::new("nobody leads", "the leader is gone", "see the logs"));
        };
        self.view.resigned_at = None;
        resigning.tell("resign")?;
        let (grant, view) = self.succession(token)?;
        resigning.stop(Duration::from_secs(2));
        // The leader stamps the start itself: the bench's message to it is not etcd's.
        let start = self.view.resigned_at.unwrap_or_default();
        Ok(Timing::between(start, Some(grant), Some(view)))
    }

    /// Kills the quorum leader; the first lease and key from a survivor counts.
    fn kill_member(&mut self) -> Outcome<Timing> {
        let leader = self.quorum_leader()?;
        thread::sleep(any_phase(Duration::from_millis(100)));
        let survivors = self.addresses.iter().enumerate().filter(|(id, _)| *id != leader);
        let survivors: Vec<_> = survivors.map(|(_, address)| address.clone()).collect();
        let members = &mut self.members;
        let timing = clients(async move {
            let mut connected = Vec::new();
            for address in survivors {
                connected.push(Client::connect(&address, PATIENCE).await?);
            }
            let start = now();
            members.kill(leader);
            first_done(&connected, PATIENCE, first_grant).await?;
            Ok(Timing::between(start, Some(now()), None))
        });
        self.revive(leader)?;
        self.settle()?;
        timing
    }

    /// Kills the quorum leader and the leading candidate together.
    fn kill_both(&mut self) -> Outcome<Timing> {
        let quorum = self.quorum_leader()?;
        let (leader, _, token) = self.leading()?;
        thread::sleep(any_phase(RENEWAL));
        let start = self.kill(quorum);
        self.candidates.get_mut(&leader).map_or_else(now, Talker::kill);
        self.candidates.remove(&leader);
        let elected = self.succession(token);
        self.revive(quorum)?;
        let (grant, view) = elected?;
        Ok(Timing::between(start, Some(grant), Some(view)))
    }

    fn leading(&self) -> Outcome<(usize, u64, u64)> {
        self.view.elected.ok_or_else(|| {
            Failure::new("nobody leads on etcd", "no candidate said so", "see the logs")
        })
    }

    /// Kills a member; the time just before.
    fn kill(&mut self, member: usize) -> u64 {
        let at = now();
        self.members.kill(member);
        at
    }

    fn revive(&mut self, member: usize) -> Outcome {
        self.members.restart(member).map_err(silent)?;
        self.quorum_leader().map(drop)
    }

    /// Waits for a token above `old` that every live candidate has seen, then
    /// brings the candidates back to their number. When it was granted, and when the last of them
    /// saw it.
    fn succession(&mut self, old: u64) -> Outcome<(u64, u64)> {
        let Self { view, candidates, lines, .. } = self;
        let elected = await_lines(lines, PATIENCE, "etcd's next leader", |tag, line| {
            view.hear(tag, line)?;
            let (_, at, token) = view.elected.filter(|(_, _, token)| *token > old)?;
            Some((at, view.last_view(candidates, token)?))
        })?;
        self.add_candidate()?;
        self.settle()?;
        Ok(elected)
    }
}

/// What a new candidate needs.
async fn first_grant(mut member: Client) -> std::io::Result<()> {
    let lease = member.grant(TTL, 0).await?;
    let key = format!("grant/{lease}").into_bytes();
    member.create(Put { key, value: b"probe".to_vec(), lease }).await.map(drop)
}

fn silent(why: impl std::fmt::Display) -> Failure {
    Failure::new("etcd does not get ready", why, "see its logs in the directory of the bench")
}
