//! Locks inside a program that is already connected: the Rust library beside etcd's lock service,
//! and ShedLock's provider beside the one for JDBC.

use std::io;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use tenure::Elector;
use tenure_etcd_api::{Empty, LockRequest, LockResponse, UnlockRequest};
use tenure_testkit::TEST_TIMEOUT;
use tenure_testkit::servers::Postgres;
use xtask::install;

use super::{Samples, Setup};
use crate::etcd::Client;

/// Both clients keep one lease for all locks, and wait until a release is acknowledged.
pub(super) async fn measure_rust(setup: &Setup, samples: &mut Samples) -> io::Result<()> {
    let elector = Elector::builder().connect(&setup.url).await.map_err(io::Error::other)?;
    let mut etcd = Client::connect(&setup.etcd_address, TEST_TIMEOUT).await?;
    let lease = etcd.grant(3600, 0).await?;
    for _ in 0..setup.rounds {
        let started_at = Instant::now();
        let mut campaign = elector.campaign("rust", "bench").start().map_err(io::Error::other)?;
        campaign.elected().await.map_err(io::Error::other)?.resign();
        campaign.withdraw(TEST_TIMEOUT).await;
        samples.add("Rust on Tenure", started_at.elapsed());

        let started_at = Instant::now();
        let request = LockRequest { name: b"rust".to_vec(), lease };
        let LockResponse { key, .. } = etcd.call("/v3lockpb.Lock/Lock", request).await?;
        let Empty {} = etcd.call("/v3lockpb.Lock/Unlock", UnlockRequest { key }).await?;
        samples.add("Rust on etcd", started_at.elapsed());
    }
    Ok(())
}

/// Runs `LockCost.java`, which prints the nanoseconds and the provider of each lock.
pub(super) fn measure_shedlock(setup: &Setup, samples: &mut Samples) -> io::Result<()> {
    let postgres = Postgres::start(&[])?;
    let output = Command::new(install::workspace().join("clients/java/lock-cost"))
        .arg(format!("jdbc:postgresql://127.0.0.1:{}/postgres?user=postgres", postgres.port()))
        .arg(setup.rounds.to_string())
        .env("TENURE_HTTP", &setup.http_address)
        .stderr(Stdio::inherit())
        .output()?;
    if !output.status.success() {
        return Err(io::Error::other(format!("lock-cost ended with {}", output.status)));
    }
    for line in String::from_utf8_lossy(&output.stdout).lines() {
        let (nanos, provider) = line.split_once(' ').unwrap_or_default();
        let nanos =
            nanos.parse().map_err(|_| io::Error::other(format!("unexpected line: {line}")))?;
        samples.add(&format!("ShedLock on {provider}"), Duration::from_nanos(nanos));
    }
    Ok(())
}
