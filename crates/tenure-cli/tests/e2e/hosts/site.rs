//! A store, and every kind of candidate at it. Each kind has an election of its own, and nobody has chosen a time.

use std::{
    path::Path,
    time::{Duration, Instant},
};

use serde_json::Value;

use super::stores::{self, Store};
use crate::support::hosts::Hosts;

/// Longer than the servers of any store need to start on a busy machine.
const START: Duration = Duration::from_secs(180);

/// Leads through the client for Python, and says when.
const BY_HTTP: &str = r#"
import json, sys, time
sys.dont_write_bytecode = True
sys.path.append(sys.argv[1])
import tenure
say = lambda event: print(json.dumps({"event": event, "mono_ns": time.monotonic_ns()}), flush=True)
for leadership in tenure.campaign("127.0.0.1:7480", "Http", sys.argv[2]):
    say("elected")
    while leadership.check():
        time.sleep(0.01)
    say("lost")
"#;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Run,
    Job,
    Campaign,
    Library,
    Http,
}

pub(super) const SERVICES: [Kind; 4] = [Kind::Run, Kind::Campaign, Kind::Library, Kind::Http];
pub(super) const ALL: [Kind; 5] = [Kind::Run, Kind::Job, Kind::Campaign, Kind::Library, Kind::Http];

/// Work begins, or is stopped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Turn {
    pub(super) mono_ns: u64,
    pub(super) host: usize,
    pub(super) begins: bool,
}

pub(super) struct Site {
    pub(super) hosts: Hosts,
    pub(super) store: Store,
    pub(super) url: String,
    /// The kinds of candidates that can be had at this store.
    pub(super) kinds: Vec<Kind>,
}

impl Site {
    /// Candidates on the first two hosts, so that those of one host lead all elections. With `--peers`, on three.
    pub(super) fn new(store: Store, kinds: &[Kind]) -> Self {
        let can_be_had = |kind: &Kind| match store {
            Store::Nodes => true,
            Store::Peers => *kind == Kind::Run,
            _ => *kind != Kind::Http,
        };
        let mut site = Self::empty(store, 3);
        site.kinds = kinds.iter().copied().filter(can_be_had).collect();
        assert!(!site.kinds.is_empty(), "{store:?} has none of {kinds:?}");
        for host in 1..=if store == Store::Peers { 3 } else { 2 } {
            site.kinds.clone().into_iter().for_each(|kind| site.start(kind, host));
            if store != Store::Peers {
                site.settles();
            }
        }
        site.settles();
        site
    }

    /// The store answers, and nobody contends.
    pub(super) fn empty(store: Store, hosts: usize) -> Self {
        let mut hosts = Hosts::new(hosts);
        let url = store.start(&mut hosts);
        let begun = Instant::now();
        let asks = format!("run first --wait 20s --url {url} -- echo answers");
        while store != Store::Peers && hosts.asks(1, &asks).is_empty() {
            assert!(begun.elapsed() < START, "{store:?} does not answer: {}", hosts.said("n1"));
            std::thread::sleep(Duration::from_secs(1));
        }
        Self { hosts, store, url, kinds: Vec::new() }
    }

    fn start(&mut self, kind: Kind, host: usize) {
        let (name, url) = (format!("{kind:?}{host}"), &self.url);
        let place = match self.store {
            Store::Peers => format!("--node-id n{host} {}", stores::of_node(&self.hosts, host)),
            _ => format!("--url {url}"),
        };
        let who = format!("{kind:?} --id w{host} {place}");
        // The hosts judge the acts of one election.
        let work = if kind == self.kinds[0] { self.work() } else { String::from("exec sleep 1d") };
        let tenure = Path::new(env!("CARGO_BIN_EXE_tenure"));
        let (program, words, last) = match kind {
            Kind::Run => (tenure.into(), format!("run {who} --forever {COMMAND}"), Some(work)),
            Kind::Job => {
                (tenure.into(), format!("lock {who} --on-lost standby {COMMAND}"), Some(work))
            }
            Kind::Campaign => (tenure.into(), format!("campaign {who} --json"), None),
            Kind::Library => {
                let words = format!("{url} {kind:?} w{host} usual");
                (tenure.with_file_name("testkit-candidate"), words, None)
            }
            Kind::Http => {
                let clients = concat!(env!("CARGO_MANIFEST_DIR"), "/../../clients");
                let script = format!("exec python3 - {clients} w{host} <<'END'{BY_HTTP}END");
                ("sh".into(), String::from("-c"), Some(script))
            }
        };
        let program: std::path::PathBuf = program;
        self.hosts.start_other(host, &name, &program, &words, last.as_deref());
    }

    /// Work that takes little of the processor: many sites are measured side by side.
    pub(super) fn work(&self) -> String {
        self.hosts.work().replace("sleep 0.05", "sleep 0.5")
    }

    /// What the candidates of a kind have said so far, in the order of time.
    pub(super) fn turns(&self, kind: Kind) -> Vec<Turn> {
        let (begins, stops) = match kind {
            Kind::Run | Kind::Job => ("child_started", "demoting"),
            _ => ("elected", "lost"),
        };
        let of_host = |host: usize| {
            let turn = |line: &str| {
                let line: Value = serde_json::from_str(line).ok()?;
                let (event, mono_ns) = (line["event"].as_str()?, line["mono_ns"].as_u64()?);
                let turn = Turn { mono_ns, host, begins: event == begins };
                (turn.begins || event.starts_with(stops)).then_some(turn)
            };
            self.hosts.said(&format!("{kind:?}{host}")).lines().filter_map(turn).collect::<Vec<_>>()
        };
        let mut turns: Vec<_> = (1..=3).flat_map(of_host).collect();
        turns.sort_unstable();
        turns
    }

    /// Waits until work goes on that has begun after this moment.
    #[track_caller]
    pub(super) fn works(&self, kind: Kind, after: u64) -> Turn {
        self.hosts.until(&format!("work of {kind:?}"), || {
            let turns = self.turns(kind);
            let last = *turns.iter().rfind(|turn| turn.begins)?;
            let of_its_host = turns.iter().rfind(|turn| turn.host == last.host)?;
            (last.mono_ns > after && *of_its_host == last).then_some(last)
        })
    }

    /// Waits until each kind works, and all voters are heard.
    #[track_caller]
    pub(super) fn settles(&self) {
        self.kinds.iter().for_each(|kind| _ = self.works(*kind, 0));
        if matches!(self.store, Store::Nodes | Store::Peers) {
            self.hosts.tenure(1, &format!("cluster status --wait 1m --url {}", self.url));
        }
    }

    /// The host of the quorum leader, where the store has one of ours.
    pub(super) fn quorum_leader(&self) -> Option<usize> {
        let said = self.hosts.asks(1, &format!("cluster status --json --url {}", self.url));
        let status: Value = serde_json::from_str(&said).ok()?;
        status["quorum_leader"].as_str()?.trim_start_matches('n').parse().ok()
    }

    /// How often the work of each kind was stopped so far.
    pub(super) fn stops(&self) -> Vec<(Kind, usize)> {
        let stops = |kind| self.turns(kind).iter().filter(|turn| !turn.begins).count();
        self.kinds.iter().map(|kind| (*kind, stops(*kind))).collect()
    }

    /// How often the work of each kind was stopped since the count in `before`.
    pub(super) fn stops_since(&self, before: &[(Kind, usize)]) -> Vec<(Kind, usize)> {
        let both = self.stops().into_iter().zip(before);
        let stops = both.map(|((kind, now), (_, before))| (kind, now - before));
        stops.filter(|(_, count)| *count > 0).collect()
    }
}

/// What stands between the flags of a wrapper and its script.
pub(super) const COMMAND: &str = "--events-fd 1 -- sh -c";
