//! Promotes a database replica, but only if it is up to date.
//!
//! `cargo run -p tenure --example promotion [URL] [NAME] [LAG]`. A replica that lags too far behind
//! does not contend. Among the others, Tenure's nodes prefer the one that was furthest ahead when
//! it started its campaign; other stores ignore that rank. The elected replica rechecks its lag
//! before promoting.
#![allow(clippy::print_stdout)] // examples print their results

use std::time::Duration;

use tenure::{Campaign, Elector, Error, Leadership};

/// Bytes that a replica may lag behind and still be promoted.
const MAX_LAG: u64 = 1024;
/// How long to wait for the store to confirm the withdrawal.
const WITHDRAW_TIMEOUT: Duration = Duration::from_secs(2);

/// Stands in for the database: its log position, and the primary's last known position.
struct Replica {
    position: u64,
    primary_position: u64,
}

impl Replica {
    fn lag(&self) -> u64 {
        self.primary_position.saturating_sub(self.position)
    }

    /// Replication continues while this process waits.
    async fn catch_up(&mut self) {
        tokio::time::sleep(Duration::from_millis(50)).await;
        self.position = (self.position + 4096).min(self.primary_position);
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Error> {
    let mut args = std::env::args().skip(1);
    let url = args.next().unwrap_or_else(|| String::from("mem://promotion"));
    let name = args.next().unwrap_or_else(|| String::from("replica-1"));
    let lag: u64 = args.next().and_then(|lag| lag.parse().ok()).unwrap_or(10_000);
    let elector = Elector::builder().ttl(Duration::from_secs(2)).connect(&url).await?;
    let mut replica =
        Replica { position: 1_000_000 - lag.min(1_000_000), primary_position: 1_000_000 };

    loop {
        while replica.lag() > MAX_LAG {
            println!("{name} lags {} bytes behind and does not contend", replica.lag());
            replica.catch_up().await;
        }
        let candidate = elector.election("examples/primary").candidate(&name);
        let candidate = candidate.value(format!("{name}:5432")).rank(replica.position);
        let mut campaign = candidate.start()?;
        if let Some(leadership) = lead_if_caught_up(&mut campaign, &mut replica).await? {
            println!("{name} is promoted under token {}", leadership.token());
            // Give the token to the clients' proxy, write it into the new timeline, ...
            let result = leadership.protect(tokio::time::sleep(Duration::from_millis(200))).await;
            match result {
                Ok(()) => println!("{name} steps down gracefully"),
                Err(lost) => println!("{name} must not serve any more: {lost}"),
            }
            drop(leadership);
            // Wait for the release: if the process exits first, its lease has to expire.
            campaign.withdraw(WITHDRAW_TIMEOUT).await;
            return Ok(());
        }
        campaign.withdraw(WITHDRAW_TIMEOUT).await;
    }
}

/// Waits to be elected while the replica stays caught up. Returns `None` if it falls behind.
async fn lead_if_caught_up(
    campaign: &mut Campaign,
    replica: &mut Replica,
) -> Result<Option<Leadership>, Error> {
    loop {
        let recheck = tokio::time::sleep(Duration::from_millis(500));
        tokio::select! {
            leadership = campaign.elected() => {
                let leadership = leadership?;
                // The replica may have fallen behind while it waited.
                return Ok((replica.lag() <= MAX_LAG).then_some(leadership));
            }
            () = recheck => {
                if replica.lag() > MAX_LAG {
                    return Ok(None);
                }
            }
        }
    }
}
