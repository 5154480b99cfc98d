//! Derives a node's heartbeat interval and election timeout from the lease TTL.

use std::time::Duration;

use tenure_core::timing::Ttl;

use crate::error::{CliResult, Failure};

/// Determines how fast a node detects a failed quorum leader.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RaftTiming {
    /// The heartbeat interval.
    pub heartbeat: Duration,
    /// How long to wait for a heartbeat before starting an election.
    pub election_timeout: Duration,
    /// Lower bound for the adaptive election timeout. The heartbeat scales with it.
    pub min_election_timeout: Option<Duration>,
}

impl RaftTiming {
    /// The default for long leases.
    const DEFAULT_ELECTION_TIMEOUT: Duration = Duration::from_millis(500);
    /// The floor for short leases. Any less would cause constant elections on a busy host.
    const MIN_ELECTION_TIMEOUT: Duration = Duration::from_millis(20);
    /// Default number of heartbeats per election timeout.
    const HEARTBEATS_PER_TIMEOUT: u32 = 4;
    /// Election timeouts that a lease must outlive.
    pub const TIMEOUTS_PER_LEASE: u32 = 3;
    /// The TTL to assume if none is given. A default lease is never stretched beyond this to fit an
    /// election timeout.
    const DEFAULT_MAX_TTL: Duration = Duration::from_secs(5);

    /// Fills in defaults and rejects unworkable values, suggesting valid ones.
    ///
    /// A lease must outlive a change of quorum leader: up to two election timeouts, plus the
    /// renewal interval of a quarter TTL. Otherwise one unresponsive node would end every tenure.
    ///
    /// With no settings at all, leases shrink while the cluster is healthy, so the election timeout
    /// does too.
    pub fn choose(
        ttl: Option<Ttl>,
        election_timeout: Option<(Duration, Duration)>,
        heartbeat: Option<Duration>,
    ) -> CliResult<Self> {
        let lease = ttl.map_or(Self::DEFAULT_MAX_TTL, Ttl::get);
        let default_max =
            (lease / 4).clamp(Self::MIN_ELECTION_TIMEOUT, Self::DEFAULT_ELECTION_TIMEOUT);
        let default_min =
            if ttl.is_none() && heartbeat.is_none() { default_max / 2 } else { default_max };
        let (min, timeout) = election_timeout.unwrap_or((default_min, default_max));
        let interval = heartbeat
            .unwrap_or_else(|| round_down_to_millis(timeout / Self::HEARTBEATS_PER_TIMEOUT));
        if timeout < interval * 3 {
            return Err(Failure::usage(
                format!("an election timeout of {timeout:?} is too short"),
                format!(
                    "with a heartbeat of {interval:?}, two lost heartbeats would start an election; at \
                     least three must fit"
                ),
                format!("--election-timeout {:?}, or a shorter --heartbeat", interval * 3),
            ));
        }
        if min < timeout && min < Self::MIN_ELECTION_TIMEOUT {
            return Err(Failure::usage(
                format!("an election timeout down to {min:?} is too short"),
                "scheduling jitter would trigger elections",
                format!(
                    "--election-timeout {:?}..{timeout:?}",
                    Self::MIN_ELECTION_TIMEOUT.min(timeout)
                ),
            ));
        }
        if lease < timeout * Self::TIMEOUTS_PER_LEASE {
            return Err(Failure::usage(
                format!("a ttl of {lease:?} is too short"),
                format!(
                    "with an election timeout of {timeout:?}, a Raft failover can take {:?}, and leases \
                     would expire meanwhile",
                    timeout * 2
                ),
                match election_timeout {
                    Some(_) => format!(
                        "--ttl {:?}, or --election-timeout {:?}",
                        timeout * Self::TIMEOUTS_PER_LEASE,
                        round_down_to_millis(lease / Self::TIMEOUTS_PER_LEASE)
                    ),
                    // Not every command with --ttl has --election-timeout.
                    None => format!("--ttl {:?}, or longer", timeout * Self::TIMEOUTS_PER_LEASE),
                },
            ));
        }
        let min_election_timeout = (min < timeout).then_some(min);
        Ok(Self { heartbeat: interval, election_timeout: timeout, min_election_timeout })
    }
}

/// Rounds down to whole milliseconds, but to no less than one.
fn round_down_to_millis(length: Duration) -> Duration {
    Duration::from_millis(u64::try_from(length.as_millis()).unwrap_or(u64::MAX).max(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn choose(ttl: u64, timeout: Option<u64>, interval: Option<u64>) -> CliResult<RaftTiming> {
        let timeout = timeout.map(|timeout| (ms(timeout), ms(timeout)));
        RaftTiming::choose(Some(Ttl::new(ms(ttl)).unwrap()), timeout, interval.map(ms))
    }

    #[test]
    fn lease_must_outlive_upper_bound_of_timeout_range() {
        let choose = |ttl, min, max| {
            RaftTiming::choose(Some(Ttl::new(ms(ttl)).unwrap()), Some((ms(min), ms(max))), None)
        };
        let timing = choose(5000, 50, 400).unwrap();
        assert_eq!((timing.election_timeout, timing.heartbeat), (ms(400), ms(100)));
        assert_eq!(timing.min_election_timeout, Some(ms(50)));
        assert_eq!(choose(5000, 400, 400).unwrap().min_election_timeout, None);
        assert!(choose(1000, 50, 400).is_err());
        insta::assert_snapshot!(choose(5000, 5, 400).unwrap_err().to_text(false), @r"
        error: an election timeout down to 5ms is too short
          why: scheduling jitter would trigger elections
          next: --election-timeout 20ms..400ms
        ");
    }

    #[test]
    fn defaults_scale_with_ttl() {
        let timing_for = |ttl| {
            let timing = choose(ttl, None, None).unwrap();
            (timing.election_timeout, timing.heartbeat)
        };
        assert_eq!(timing_for(5000), (ms(500), ms(125)));
        assert_eq!(timing_for(1000), (ms(250), ms(62)));
        assert_eq!(timing_for(60), (ms(20), ms(5)));
        let defaults = RaftTiming::choose(None, None, None).unwrap();
        let RaftTiming { heartbeat, election_timeout, min_election_timeout } = defaults;
        assert_eq!((min_election_timeout, election_timeout), (Some(ms(250)), ms(500)));
        assert_eq!(heartbeat, ms(125));
        assert_eq!(choose(59, None, None).unwrap_err().advice, "--ttl 60ms, or longer");
    }

    #[test]
    fn invalid_timings_suggest_valid_values() {
        insta::assert_snapshot!(choose(1000, Some(500), None).unwrap_err().to_text(false), @r"
        error: a ttl of 1s is too short
          why: with an election timeout of 500ms, a Raft failover can take 1s, and leases would expire meanwhile
          next: --ttl 1.5s, or --election-timeout 333ms
        ");
        assert!(choose(1500, Some(500), None).is_ok());
        assert!(choose(1000, Some(333), None).is_ok());
        insta::assert_snapshot!(choose(5000, Some(100), Some(50)).unwrap_err().to_text(false), @r"
        error: an election timeout of 100ms is too short
          why: with a heartbeat of 50ms, two lost heartbeats would start an election; at least three must fit
          next: --election-timeout 150ms, or a shorter --heartbeat
        ");
        assert!(choose(5000, Some(150), Some(50)).is_ok());
    }
}
