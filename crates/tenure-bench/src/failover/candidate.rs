//! A candidate on etcd, as good as etcd allows: it keeps a lease alive, watches
//! the key, and campaigns the moment the watch tells that the key is gone.
//!
//! Token: the revision that created the key. The same few calls as etcd's own
//! election client.

use std::io::{self, Write};
use std::process::exit;
use std::thread;
use std::time::Duration;

use clap::Args;
use tokio::sync::mpsc;
use tokio::time::sleep;
use xtask::failure::Outcome;

use crate::etcd::{Client, Granted, Lease, Nothing, Put};
use crate::process::{clients, now};

/// For one answer; then the next member is asked.
const PATIENCE: Duration = Duration::from_secs(1);
/// Pause after all members have failed.
const AGAIN: Duration = Duration::from_millis(5);

/// Arguments of the hidden child.
#[derive(Args)]
pub(crate) struct CandidateArgs {
    /// Addresses of the members
    #[arg(long, value_delimiter = ',')]
    members: Vec<String>,
    /// Seconds
    #[arg(long)]
    ttl: i64,
    #[arg(long)]
    number: usize,
    #[arg(long)]
    key: String,
}

/// How a campaign ended.
enum Campaign {
    /// With this token.
    Won(i64),
    /// Somebody else leads with this token; watch from this revision on.
    Lost { token: i64, from: i64 },
}

/// Campaigns, leads, watches, until its standard input ends.
pub(crate) fn run(args: &CandidateArgs) -> Outcome {
    clients(contend(args))
}

async fn contend(args: &CandidateArgs) -> io::Result<()> {
    let mut members = Members { all: args.members.clone(), at: args.number };
    let mut client = members.next().await;
    let lease = loop {
        match client.grant(args.ttl, 0).await {
            Ok(lease) => break lease,
            Err(_) => client = members.next().await,
        }
    };
    tokio::spawn(keep_alive(members.clone(), lease, args.ttl.unsigned_abs()));
    tokio::spawn(obey(members.clone(), lease));
    loop {
        if follow(&mut client, args, lease).await.is_err() {
            client = members.next().await;
        }
    }
}

/// The members of the cluster, one after the other. Candidates begin with different ones, as
/// clients do.
#[derive(Clone)]
struct Members {
    all: Vec<String>,
    at: usize,
}

impl Members {
    async fn next(&mut self) -> Client {
        loop {
            let member = &self.all[self.at % self.all.len()];
            self.at += 1;
            match Client::connect(member, PATIENCE).await {
                Ok(client) => return client,
                Err(_) => sleep(AGAIN).await,
            }
        }
    }
}

/// Campaigns, and watches until the key is gone.
async fn follow(client: &mut Client, args: &CandidateArgs, lease: i64) -> io::Result<()> {
    let key = args.key.as_bytes();
    let from = match campaign(client, key, lease).await? {
        Campaign::Won(token) => {
            let at = now();
            say(&format!("elected {at} {token}"));
            say(&format!("seen {at} {token}"));
            token + 1
        }
        Campaign::Lost { token, from } => {
            say(&format!("seen {} {token}", now()));
            from
        }
    };
    let mut watch = client.watch(key, from).await?;
    loop {
        let news = watch.next().await?;
        if news.created {
            say("watching");
        }
        for event in news.events {
            match event.kv {
                Some(kv) if event.kind == 0 => {
                    say(&format!("seen {} {}", now(), kv.create_revision));
                }
                // The key was deleted.
                _ => return Ok(()),
            }
        }
    }
}

/// Creates the key unless it is there.
async fn campaign(client: &mut Client, key: &[u8], lease: i64) -> io::Result<Campaign> {
    let put = Put { key: key.to_vec(), value: b"candidate".to_vec(), lease };
    let answer = client.create(put).await?;
    let revision = answer.header.map_or(0, |header| header.revision);
    if answer.succeeded {
        return Ok(Campaign::Won(revision));
    }
    let mut read = answer.answers.into_iter().filter_map(|answer| answer.range);
    match read.next().and_then(|range| range.kvs.into_iter().next()) {
        // A call whose answer was lost had won.
        Some(kv) if kv.lease == lease => Ok(Campaign::Won(kv.create_revision)),
        Some(kv) => Ok(Campaign::Lost { token: kv.create_revision, from: revision + 1 }),
        None => Err(io::Error::other("the key that was there is not in the answer")),
    }
}

fn say(line: &str) {
    let mut out = io::stdout().lock();
    let _ = writeln!(out, "{line}").and_then(|()| out.flush());
}

/// Renews at a third of the ttl, as etcd's own client does.
async fn keep_alive(mut members: Members, lease: i64, ttl: u64) {
    loop {
        let mut client = members.next().await;
        let ask = || Lease { id: lease };
        let path = "/etcdserverpb.Lease/LeaseKeepAlive";
        let Ok(mut renewals) = client.talk::<_, Granted>(path, vec![ask()]).await else { continue };
        while renewals.soon().await.is_ok() {
            sleep(Duration::from_millis(1000 * ttl / 3)).await;
            renewals.say(ask());
        }
    }
}

/// Obeys the bench: `resign` revokes the lease, which deletes the key in the
/// same commit; the end of the input ends the process.
async fn obey(mut members: Members, lease: i64) {
    let (tell, mut told) = mpsc::unbounded_channel();
    thread::spawn(move || {
        for line in io::stdin().lines().map_while(Result::ok) {
            let _ = tell.send(line);
        }
    });
    let mut client = members.next().await;
    while let Some(line) = told.recv().await {
        if line == "resign" {
            say(&format!("start {}", now()));
            let revoke = Lease { id: lease };
            let _: io::Result<Nothing> =
                client.call("/etcdserverpb.Lease/LeaseRevoke", revoke).await;
            break;
        }
    }
    exit(0);
}
