//! The heartbeat and the election timeout of a node, fitted to the leases that it keeps.

use std::time::Duration;

use tenure_core::timing::Ttl;

use crate::error::{Failure, Outcome};

/// How fast a node notices that the quorum leader is silent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Timing {
    /// Time between two signs of life.
    pub heartbeat: Duration,
    /// Silence after which votes are asked for.
    pub election_timeout: Duration,
    /// Down to this the election timeout follows what is measured, and the heartbeat with it.
    pub election_timeout_least: Option<Duration>,
}

impl Timing {
    /// Silence after which votes are asked for when nobody chooses and leases are long.
    const USUAL: Duration = Duration::from_millis(500);
    /// The election timeout when leases are short: with less, a busy machine would never be calm.
    const SHORTEST: Duration = Duration::from_millis(20);
    /// Heartbeats that fit into one election timeout when nobody chooses.
    const HEARTBEATS: u32 = 4;
    /// Election timeouts that a lease must outlive.
    pub const LEASE: u32 = 3;
    /// A lease that nobody chooses becomes no longer than this for the sake of an election timeout.
    const LONGEST_LEASE: Duration = Duration::from_secs(5);

    /// Fills in what was not given, and refuses what cannot work, with what would.
    ///
    /// A lease must outlive a change of the quorum leader: up to two election timeouts, and
    /// the quarter of a lease between two renewals. With less, the silence of one node would
    /// end everybody's tenure.
    ///
    /// When nothing was given, leases are short in calm, and what they must outlive is, too.
    pub fn choose(
        ttl: Option<Ttl>,
        election_timeout: Option<(Duration, Duration)>,
        heartbeat: Option<Duration>,
    ) -> Outcome<Self> {
        let lease = ttl.map_or(Self::LONGEST_LEASE, Ttl::get);
        let usual = (lease / 4).clamp(Self::SHORTEST, Self::USUAL);
        let in_calm = if ttl.is_none() && heartbeat.is_none() { usual / 2 } else { usual };
        let (least, timeout) = election_timeout.unwrap_or((in_calm, usual));
        let beat = heartbeat.unwrap_or_else(|| round_down(timeout / Self::HEARTBEATS));
        if timeout < beat * 3 {
            return Err(Failure::usage(
                format!("an election timeout of {timeout:?} is too short"),
                format!(
                    "with a heartbeat of {beat:?}, two lost heartbeats would start an election; at \
                     least three must fit"
                ),
                format!("--election-timeout {:?}, or a shorter --heartbeat", beat * 3),
            ));
        }
        if least < timeout && least < Self::SHORTEST {
            return Err(Failure::usage(
                format!("an election timeout down to {least:?} is too short"),
                "no machine is that punctual: a thread that wakes a little late would start an \
                 election",
                format!("--election-timeout {:?}..{timeout:?}", Self::SHORTEST.min(timeout)),
            ));
        }
        if lease < timeout * Self::LEASE {
            return Err(Failure::usage(
                format!("a ttl of {lease:?} is too short"),
                format!(
                    "with an election timeout of {timeout:?}, the quorum may need {:?} to replace a \
                     leader that went silent; leases would end meanwhile",
                    timeout * 2
                ),
                match election_timeout {
                    Some(_) => format!(
                        "--ttl {:?}, or --election-timeout {:?}",
                        timeout * Self::LEASE,
                        round_down(lease / Self::LEASE)
                    ),
                    // Not every command that has a lease has the other.
                    None => format!("--ttl {:?}, or longer", timeout * Self::LEASE),
                },
            ));
        }
        let election_timeout_least = (least < timeout).then_some(least);
        Ok(Self { heartbeat: beat, election_timeout: timeout, election_timeout_least })
    }
}

/// Whole milliseconds, at least one.
fn round_down(length: Duration) -> Duration {
    Duration::from_millis(u64::try_from(length.as_millis()).unwrap_or(u64::MAX).max(1))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    fn choose(ttl: u64, timeout: Option<u64>, beat: Option<u64>) -> Outcome<Timing> {
        let timeout = timeout.map(|timeout| (ms(timeout), ms(timeout)));
        Timing::choose(Some(Ttl::new(ms(ttl)).unwrap()), timeout, beat.map(ms))
    }

    #[test]
    fn two_timeouts_are_bounds_and_the_longer_one_is_what_a_lease_must_outlive() {
        let choose = |ttl, least, most| {
            Timing::choose(Some(Ttl::new(ms(ttl)).unwrap()), Some((ms(least), ms(most))), None)
        };
        let timing = choose(5000, 50, 400).unwrap();
        assert_eq!((timing.election_timeout, timing.heartbeat), (ms(400), ms(100)));
        assert_eq!(timing.election_timeout_least, Some(ms(50)));
        assert_eq!(choose(5000, 400, 400).unwrap().election_timeout_least, None);
        assert!(choose(1000, 50, 400).is_err());
        insta::assert_snapshot!(choose(5000, 5, 400).unwrap_err().human(false), @r"
        error: an election timeout down to 5ms is too short
          why: no machine is that punctual: a thread that wakes a little late would start an election
          next: --election-timeout 20ms..400ms
        ");
    }

    #[test]
    fn what_is_not_given_fits_the_lease() {
        let of = |ttl| {
            let timing = choose(ttl, None, None).unwrap();
            (timing.election_timeout, timing.heartbeat)
        };
        assert_eq!(of(5000), (ms(500), ms(125)));
        assert_eq!(of(1000), (ms(250), ms(62)));
        assert_eq!(of(60), (ms(20), ms(5)));
        let nothing_given = Timing::choose(None, None, None).unwrap();
        let Timing { heartbeat, election_timeout, election_timeout_least } = nothing_given;
        assert_eq!((election_timeout_least, election_timeout), (Some(ms(250)), ms(500)));
        assert_eq!(heartbeat, ms(125));
        assert_eq!(choose(59, None, None).unwrap_err().next, "--ttl 60ms, or longer");
    }

    #[test]
    fn impossible_timings_name_what_works() {
        insta::assert_snapshot!(choose(1000, Some(500), None).unwrap_err().human(false), @r"
        error: a ttl of 1s is too short
          why: with an election timeout of 500ms, the quorum may need 1s to replace a leader that went silent; leases would end meanwhile
          next: --ttl 1.5s, or --election-timeout 333ms
        ");
        assert!(choose(1500, Some(500), None).is_ok());
        assert!(choose(1000, Some(333), None).is_ok());
        insta::assert_snapshot!(choose(5000, Some(100), Some(50)).unwrap_err().human(false), @r"
        error: an election timeout of 100ms is too short
          why: with a heartbeat of 50ms, two lost heartbeats would start an election; at least three must fit
          next: --election-timeout 150ms, or a shorter --heartbeat
        ");
        assert!(choose(5000, Some(150), Some(50)).is_ok());
    }
}
