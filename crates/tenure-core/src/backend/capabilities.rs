//! The guarantees of a store, as data that can be printed, compared and required.

use alloc::string::String;
use core::{fmt, time::Duration};

use crate::{
    Moment,
    timing::{Drift, Ttl, grantor_deadline},
};

/// Whether a store, as configured, provides a guarantee.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Guarantee {
    /// Unconditionally.
    Yes,
    /// As long as this condition holds.
    If(String),
    /// Not provided, for this reason.
    No(String),
}

impl Guarantee {
    /// Whether the guarantee is unconditional.
    #[must_use]
    pub fn is_certain(&self) -> bool {
        *self == Self::Yes
    }
}

impl fmt::Display for Guarantee {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Yes => f.write_str("yes"),
            Self::If(condition) => write!(f, "as long as {condition}"),
            Self::No(reason) => write!(f, "no: {reason}"),
        }
    }
}

/// The guarantees and limits of a store, as configured.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Capabilities {
    /// The store's display name: `redis`, `etcd`, ...
    pub store: String,
    /// The minimum ttl that the store supports.
    pub shortest_ttl: Duration,
    /// The ttl granularity. A ttl is rounded up to a multiple of this.
    pub ttl_step: Duration,
    /// The clock that expires leases.
    pub expired_by: String,
    /// At most one valid holder at any instant of real time.
    pub one_holder: Guarantee,
    /// Tokens only increase, even across crashes and failovers of the store.
    pub monotonic_token: Guarantee,
    /// The store pushes changes, so polling is unnecessary.
    pub pushed: Guarantee,
    /// Candidates are granted in the order of their arrival.
    pub queue: bool,
    /// Leadership can be handed to a named candidate.
    pub transfer: bool,
    /// The store extends each lease by the drift margin, as the embedded quorum does. Otherwise the
    /// holder must subtract a larger margin.
    pub pads_leases: bool,
    /// Maximum time without a leader after the holder was killed, in addition to the ttl.
    pub expiry_delay: Duration,
}

impl Capabilities {
    /// The effective ttl: `requested`, rounded up to the store's granularity.
    ///
    /// # Errors
    /// The minimum ttl, if the requested one is too short.
    pub fn lease(&self, requested: Ttl) -> Result<Ttl, Duration> {
        let step = self.ttl_step.as_millis().max(1);
        let rounded = requested.get().as_millis().div_ceil(step) * step;
        let rounded = Duration::from_millis(u64::try_from(rounded).unwrap_or(u64::MAX));
        if requested.get() < self.shortest_ttl {
            return Err(self.shortest_ttl);
        }
        Ttl::new(rounded).map_err(|_| self.shortest_ttl)
    }

    /// Maximum time without a leader after the holder's process or host died.
    #[must_use]
    pub fn worst_failover(&self, ttl: Ttl) -> Duration {
        let drift = if self.pads_leases { Drift::default() } else { Drift::from_ppm(0) };
        grantor_deadline(Moment::default(), ttl, drift).since(Moment::default()) + self.expiry_delay
    }

    /// How long a release reserves the election for a named successor. That is `usual`, unless the store
    /// sends no notifications. The successor then finds out at its next poll, up to half a ttl later, so the
    /// reservation lasts a little longer than that.
    #[doc(hidden)]
    #[must_use]
    pub fn reservation(&self, ttl: Ttl, usual: Duration) -> Duration {
        if matches!(self.pushed, Guarantee::No(_)) { ttl.get() * 5 / 8 } else { usual }
    }

    /// Checks a guarantee that the user requires by name.
    ///
    /// # Errors
    /// A message, if the store does not provide the guarantee or the name is unknown.
    pub fn require(&self, name: &str) -> Result<(), String> {
        let guarantee = match name {
            "one-holder" => &self.one_holder,
            "monotonic-token" => &self.monotonic_token,
            "push" => &self.pushed,
            "queue" if self.queue => return Ok(()),
            "transfer" if self.transfer => return Ok(()),
            "queue" | "transfer" => {
                return Err(alloc::format!("{} has no {name}", self.store));
            }
            _ => {
                return Err(alloc::format!(
                    "there is no guarantee {name:?}: expected one-holder, monotonic-token, push, \
                     queue or transfer"
                ));
            }
        };
        if guarantee.is_certain() {
            return Ok(());
        }
        Err(alloc::format!("{} promises {name} {guarantee}", self.store))
    }
}
