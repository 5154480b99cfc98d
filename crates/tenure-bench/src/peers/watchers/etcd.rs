//! Watchers of etcd: a stream of its gRPC interface each, on a connection of its own, to one
//! member after another.

use std::io;
use std::sync::Arc;

use tenure_testkit::PATIENCE;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::etcd::Client;
use crate::peers::receipts::{Receipts, news, number};

const KEY: &[u8] = b"leader";

/// What changes the leader.
pub(in crate::peers) struct Changer(Client);

pub(in crate::peers) async fn start(
    url: &str,
    count: usize,
    heard: &Arc<Receipts>,
    watchers: &mut JoinSet<io::Result<()>>,
) -> io::Result<Changer> {
    let members: Vec<_> = url.trim_start_matches("etcd://").split(',').map(str::to_owned).collect();
    let (ready, mut created) = mpsc::unbounded_channel();
    for (_, member) in (0..count).zip(members.iter().cycle()) {
        watchers.spawn(watch(member.clone(), heard.clone(), ready.clone()));
    }
    for _ in 0..count {
        let gone = || io::Error::other("a watcher of etcd has ended");
        created.recv().await.ok_or_else(gone)?;
    }
    Ok(Changer(Client::connect(&members[0], PATIENCE).await?))
}

async fn watch(
    member: String,
    heard: Arc<Receipts>,
    ready: mpsc::UnboundedSender<()>,
) -> io::Result<()> {
    let mut client = Client::connect(&member, PATIENCE).await?;
    let (mut watch, mut last) = (client.watch(KEY, 0).await?, 0);
    loop {
        let told = watch.next().await?;
        if told.created {
            let _ = ready.send(());
        }
        let values = told.events.into_iter().filter_map(|event| event.kv);
        for number in values.filter_map(|kv| number(&kv.value)) {
            heard.note(number, &mut last);
        }
    }
}

impl Changer {
    pub(in crate::peers) async fn change(&mut self, number: u64) -> io::Result<u64> {
        self.0.put(KEY, news(number).into_bytes()).await?;
        Ok(number)
    }
}
