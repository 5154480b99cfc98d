//! How long it takes until the *last* of many watchers is told of a new leader, side by side.
//!
//! All watchers are in this process, each on a connection of its own, on one thread; so it is
//! with every store. A round is a change of the leader, announced by the store's cheapest way:
//! one write of a hundred bytes to what all watch at etcd and ZooKeeper, one `PUBLISH` at Redis.
//! Ours is a real change: the leader resigns, the next one is granted, and the views of all
//! change. Nothing at the peers decides who leads, which is in their favour.
//!
//! Ours is measured twice: over the socket file that it finds on one machine, and over TCP, as if
//! the watchers were elsewhere. The peers know TCP only, or are asked so.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use serde::Serialize;
use tokio::task::JoinSet;

use super::receipts::Receipts;
use super::servers::{STORES, Servers, TCP};
use super::watchers::{etcd, ours, redis, zookeeper};
use crate::process::{cpu, now};
use crate::report::Summary;

/// Pause before each change, so that it meets a calm store.
const CALM: Duration = Duration::from_millis(100);
/// Rounds that are not counted.
const WARM_UP: u32 = 2;

/// What one store showed with so many watchers.
#[derive(Debug, Serialize)]
pub(super) struct WatchRow {
    pub(super) store: &'static str,
    /// Connections that watch.
    pub(super) watchers: usize,
    /// From the change until the last one was told.
    pub(super) last_ms: Summary,
    /// Processor time of all servers for one watcher and change.
    pub(super) server_cpu_us: f64,
    /// Processor time of this process, which is all the watchers, for the same.
    pub(super) watcher_cpu_us: f64,
}

/// A store, as this bench uses it.
enum Store {
    Ours(Box<ours::Changer>),
    Etcd(etcd::Changer),
    ZooKeeper(zookeeper::Changer),
    Redis(redis::Changer),
}

struct Field {
    name: &'static str,
    store: Store,
    servers: Servers,
    heard: Arc<Receipts>,
    watchers: JoinSet<io::Result<()>>,
    number: u64,
    took: Vec<f64>,
    server_cpu: Duration,
    watcher_cpu: Duration,
}

/// Runs so many rounds with so many watchers on these stores, interleaved.
pub(super) async fn measure(
    stores: &[&'static str],
    watchers: usize,
    rounds: u32,
    tenure: &Path,
    dir: &Path,
) -> io::Result<Vec<WatchRow>> {
    let (mut fields, mut started) = (Vec::new(), Vec::new());
    // All servers first: their ports are free ones, and a thousand watchers take many of those.
    for name in STORES.into_iter().filter(|name| stores.contains(name)) {
        started.push((name, Servers::start(name, tenure, dir)?));
    }
    for (name, servers) in started {
        fields.push(Field::start(name, servers, watchers).await?);
        eprintln!("{name}: {watchers} watch");
    }
    for round in 0..rounds + WARM_UP {
        for field in &mut fields {
            let took = field.round(round >= WARM_UP).await?;
            eprintln!("[{round}/{}] {:10} {took:.2} ms", rounds + WARM_UP - 1, field.name);
        }
    }
    Ok(fields.into_iter().filter_map(|field| field.told(watchers)).collect())
}

impl Field {
    async fn start(name: &'static str, servers: Servers, count: usize) -> io::Result<Self> {
        let heard = Arc::new(Receipts::by(count));
        let mut watchers = JoinSet::new();
        let mut number = 0;
        let store = match &servers {
            Servers::Ours(nodes) => {
                let store =
                    ours::start(&nodes.url(), name != TCP, count, &heard, &mut watchers).await?;
                number = store.token();
                Store::Ours(store.into())
            }
            Servers::Etcd(etcd) => {
                Store::Etcd(etcd::start(&etcd.url(), count, &heard, &mut watchers).await?)
            }
            Servers::ZooKeeper(zookeeper) => {
                let hosts = zookeeper.hosts();
                Store::ZooKeeper(zookeeper::start(&hosts, count, &heard, &mut watchers).await?)
            }
            Servers::Redis(redis) => {
                Store::Redis(redis::start(redis.port(), count, &heard, &mut watchers).await?)
            }
        };
        Ok(Self {
            name,
            store,
            servers,
            heard,
            watchers,
            number,
            took: Vec::new(),
            server_cpu: Duration::ZERO,
            watcher_cpu: Duration::ZERO,
        })
    }

    /// One change; how long until the last watcher was told, in milliseconds.
    async fn round(&mut self, counts: bool) -> io::Result<f64> {
        tokio::time::sleep(CALM).await;
        if let Some(ended) = self.watchers.try_join_next() {
            ended.map_err(io::Error::other)??;
            return Err(io::Error::other(format!("a watcher of {} has ended", self.name)));
        }
        let me = [rustix::process::getpid()];
        let before = (cpu(&self.servers.pids()), cpu(&me));
        self.heard.begin(self.number);
        let begun = now();
        let number = self.number + 1;
        self.number = match &mut self.store {
            Store::Ours(changer) => changer.change().await?,
            Store::Etcd(changer) => changer.change(number).await?,
            Store::ZooKeeper(changer) => changer.change(number).await?,
            Store::Redis(changer) => changer.change(number).await?,
        };
        let last = self.heard.everybody(self.name).await?;
        if let Store::Ours(changer) = &mut self.store {
            changer.settle().await?;
        }
        // What is left to do after the last word belongs to the change, too.
        tokio::time::sleep(CALM).await;
        let took = Duration::from_nanos(last.saturating_sub(begun)).as_secs_f64() * 1e3;
        if counts {
            self.took.push(took);
            self.server_cpu += cpu(&self.servers.pids()).saturating_sub(before.0);
            self.watcher_cpu += cpu(&me).saturating_sub(before.1);
        }
        Ok(took)
    }

    /// None without a round that counts.
    fn told(self, watchers: usize) -> Option<WatchRow> {
        let last_ms = Summary::of(self.took)?;
        let all = watchers as f64 * last_ms.n as f64;
        Some(WatchRow {
            store: self.name,
            watchers,
            last_ms,
            server_cpu_us: self.server_cpu.as_secs_f64() * 1e6 / all,
            watcher_cpu_us: self.watcher_cpu.as_secs_f64() * 1e6 / all,
        })
    }
}
