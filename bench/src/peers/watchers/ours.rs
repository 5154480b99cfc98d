//! Tenure watchers, each with its own client, and two candidates that alternate as leader.

use std::{io, sync::Arc, time::Duration};

use tenure::{Campaign, ElectionName, Elector, Leadership};
use tenure_quorum::client::{Client, ClientOptions, Endpoint, WatchEvent, parse_url};
use tokio::{sync::mpsc, task::JoinSet};

use crate::peers::receipts::{NotificationCounter, PAYLOAD_LEN};

const ELECTION: &str = "leader";

/// Two candidates: the leader, and its waiting successor.
pub(in crate::peers) struct LeaderChanger {
    electors: [Elector; 2],
    leader_index: usize,
    leadership: Option<Leadership>,
    campaigns: [Option<Campaign>; 2],
}

pub(in crate::peers) async fn start(
    url: &str,
    is_local: bool,
    count: usize,
    receipts: &Arc<NotificationCounter>,
    watchers: &mut JoinSet<io::Result<()>>,
) -> io::Result<LeaderChanger> {
    let endpoints = parse_url(url).map_err(io::Error::other)?;
    let (ready, mut ready_rx) = mpsc::unbounded_channel();
    for (_, endpoint) in (0..count).zip(endpoints.iter().cycle()) {
        watchers.spawn(watch(endpoint.clone(), is_local, receipts.clone(), ready.clone()));
    }
    for _ in 0..count {
        let exited = || io::Error::other("a Tenure watcher has exited");
        ready_rx.recv().await.ok_or_else(exited)?;
    }
    let elector = || async {
        let elector = Elector::builder().ttl(Duration::from_secs(10)).connect(url).await;
        elector.map_err(io::Error::other)
    };
    let electors = [elector().await?, elector().await?];
    let mut first = contend(&electors, 0)?;
    let leadership = first.elected().await.map_err(io::Error::other)?;
    let second = contend(&electors, 1)?;
    let campaigns = [Some(first), Some(second)];
    Ok(LeaderChanger { electors, leader_index: 0, leadership: Some(leadership), campaigns })
}

async fn watch(
    endpoint: Endpoint,
    is_local: bool,
    receipts: Arc<NotificationCounter>,
    ready: mpsc::UnboundedSender<()>,
) -> io::Result<()> {
    // Avoid the default half-second pings (`silence` is the idle timeout). The other stores'
    // watchers do not ping that often, and pings from a thousand watchers would disturb those
    // stores' measurements.
    let silence = Duration::from_secs(60);
    let options = ClientOptions { local_proof: is_local, silence, ..ClientOptions::default() };
    let client = Client::connect(vec![endpoint], options).await.map_err(io::Error::other)?;
    let election = ElectionName::new(ELECTION).map_err(io::Error::other)?;
    let mut watch = client.watch(vec![election], None).await.map_err(io::Error::other)?;
    let mut last_counted = 0;
    while let Some(event) = watch.next().await {
        let WatchEvent::Push(push) = event else { continue };
        let _ = ready.send(());
        if let Some(leader) = push.observation.view.leader() {
            receipts.record(leader.token.get(), &mut last_counted);
        }
    }
    Err(io::ErrorKind::UnexpectedEof.into())
}

fn contend(electors: &[Elector; 2], index: usize) -> io::Result<Campaign> {
    let value = format!("{index:0>PAYLOAD_LEN$}");
    let candidate = electors[index].campaign(ELECTION, &format!("c{index}")).value(value);
    candidate.start().map_err(io::Error::other)
}

impl LeaderChanger {
    /// The current leader's token.
    pub(in crate::peers) fn token(&self) -> u64 {
        self.leadership.as_ref().map_or(0, |leadership| leadership.token().get())
    }

    /// Resigns, and waits until the other candidate leads. Returns its token.
    pub(in crate::peers) async fn change(&mut self) -> io::Result<u64> {
        let next_index = 1 - self.leader_index;
        if let Some(leadership) = self.leadership.take() {
            leadership.resign();
        }
        let next =
            self.campaigns[next_index].as_mut().ok_or_else(|| io::Error::other("no successor"))?;
        let leadership = next.elected().await.map_err(io::Error::other)?;
        let token = leadership.token().get();
        (self.leader_index, self.leadership) = (next_index, Some(leadership));
        Ok(token)
    }

    /// Puts the candidate that resigned back in the queue.
    pub(in crate::peers) async fn requeue_old_leader(&mut self) -> io::Result<()> {
        let old_index = 1 - self.leader_index;
        if let Some(mut resigned) = self.campaigns[old_index].take() {
            let _ = resigned.elected().await;
        }
        self.campaigns[old_index] = Some(contend(&self.electors, old_index)?);
        Ok(())
    }
}
