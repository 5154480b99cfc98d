//! Tenure watchers, each with its own client, and two candidates that alternate as leader.

use std::{io, sync::Arc, time::Duration};

use tenure::{Campaign, ElectionName, Elector, Leadership};
use tenure_quorum::client::{Client, ClientOptions, Endpoint, WatchEvent, parse_url};
use tokio::{sync::mpsc, task::JoinSet};

use crate::peers::receipts::{PAYLOAD_LEN, Receipts};

const ELECTION: &str = "leader";

/// A candidate that leads, and one that waits.
pub(in crate::peers) struct LeaderChanger {
    electors: [Elector; 2],
    leading: usize,
    leadership: Option<Leadership>,
    campaigns: [Option<Campaign>; 2],
}

pub(in crate::peers) async fn start(
    url: &str,
    is_local: bool,
    count: usize,
    receipts: &Arc<Receipts>,
    watchers: &mut JoinSet<io::Result<()>>,
) -> io::Result<LeaderChanger> {
    let endpoints = parse_url(url).map_err(io::Error::other)?;
    let (ready, mut watching) = mpsc::unbounded_channel();
    for (_, endpoint) in (0..count).zip(endpoints.iter().cycle()) {
        watchers.spawn(watch(endpoint.clone(), is_local, receipts.clone(), ready.clone()));
    }
    for _ in 0..count {
        let exited = || io::Error::other("a Tenure watcher has exited");
        watching.recv().await.ok_or_else(exited)?;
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
    Ok(LeaderChanger { electors, leading: 0, leadership: Some(leadership), campaigns })
}

async fn watch(
    endpoint: Endpoint,
    is_local: bool,
    receipts: Arc<Receipts>,
    ready: mpsc::UnboundedSender<()>,
) -> io::Result<()> {
    // Avoid the default half-second pings. The other stores' watchers do not ping that often, and a
    // thousand that did would disturb their measurements.
    let silence = Duration::from_secs(60);
    let options = ClientOptions { local_proof: is_local, silence, ..ClientOptions::default() };
    let client = Client::connect(vec![endpoint], options).await.map_err(io::Error::other)?;
    let election = ElectionName::new(ELECTION).map_err(io::Error::other)?;
    let mut watch = client.watch(vec![election], None).await.map_err(io::Error::other)?;
    let mut last = 0;
    while let Some(event) = watch.next().await {
        let WatchEvent::Push(push) = event else { continue };
        let _ = ready.send(());
        if let Some(leader) = push.sighting.view.leader() {
            receipts.record(leader.token.get(), &mut last);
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
        let new = 1 - self.leading;
        if let Some(leadership) = self.leadership.take() {
            leadership.resign();
        }
        let next = self.campaigns[new].as_mut().ok_or_else(|| io::Error::other("nobody waits"))?;
        let leadership = next.elected().await.map_err(io::Error::other)?;
        let token = leadership.token().get();
        (self.leading, self.leadership) = (new, Some(leadership));
        Ok(token)
    }

    /// Puts the candidate that resigned back in the queue.
    pub(in crate::peers) async fn requeue_old_leader(&mut self) -> io::Result<()> {
        let old = 1 - self.leading;
        if let Some(mut resigned) = self.campaigns[old].take() {
            let _ = resigned.elected().await;
        }
        self.campaigns[old] = Some(contend(&self.electors, old)?);
        Ok(())
    }
}
