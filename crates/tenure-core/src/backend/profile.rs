//! What is known about each external store before connecting to it.

use core::time::Duration;

use super::StoreUrl;
use crate::timing::{RenewalMode, Ttl};

/// An external store. The enum is exhaustive, so that the compiler finds every place that a new
/// store must change.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoreKind {
    /// etcd.
    Etcd,
    /// Kubernetes Leases.
    Kubernetes,
    /// PostgreSQL.
    Postgres,
    /// Redis.
    Redis,
    /// ZooKeeper.
    ZooKeeper,
}

/// The URL schemes, defaults and limits of one kind of store. What depends on a server's
/// configuration is in [`super::Capabilities`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoreProfile {
    /// Which store it is, if it is an external one.
    pub kind: Option<StoreKind>,
    /// The Cargo feature that enables the store.
    pub feature: &'static str,
    /// Its URL schemes, including aliases.
    pub schemes: &'static [&'static str],
    /// The forms of its URL, for error messages.
    pub url_forms: &'static str,
    /// The library's default ttl, which outlasts an outage of three seconds.
    pub default_ttl: Duration,
    /// The maximum ttl, if the store needs one. It elects no leader for that long after it may have
    /// lost a lease.
    pub max_ttl: Option<Duration>,
    /// How the store processes renewals.
    pub renewal_mode: RenewalMode,
    /// The time from the end of an outage until a renewal succeeds, if it is unusually long.
    pub recovery_time: Option<Duration>,
    /// Whether only a candidate's connection reveals missing permissions and the ttl limits.
    pub probes_as_candidate: bool,
    /// Whether an election without candidates or records leaves no trace in the store.
    pub forgets_vacant_elections: bool,
    /// Whether the store has [`Controls`](super::Controls).
    pub has_controls: bool,
    /// When a candidate has to wait although nobody leads.
    pub grace_period_note: Option<&'static str>,
    /// The extra time that the store needs, by default, to expire a lost host's lease.
    pub expiry_delay_note: Option<&'static str>,
}

impl StoreProfile {
    /// Files, memory, and an application's own store.
    const OTHER: Self = Self {
        kind: None,
        feature: "",
        schemes: &[],
        url_forms: "",
        default_ttl: Ttl::DEFAULT.get(),
        max_ttl: None,
        renewal_mode: RenewalMode::Pipelined,
        recovery_time: None,
        probes_as_candidate: false,
        forgets_vacant_elections: false,
        has_controls: false,
        grace_period_note: None,
        expiry_delay_note: None,
    };

    /// etcd.
    pub const ETCD: Self = Self {
        kind: Some(StoreKind::Etcd),
        feature: "etcd",
        schemes: &["etcd", "etcds", "http", "https"],
        url_forms: "etcd://host:port,host:port",
        probes_as_candidate: true,
        forgets_vacant_elections: true,
        expiry_delay_note: Some("plus 1.2 s for etcd, which counts whole seconds"),
        ..Self::OTHER
    };

    /// Kubernetes Leases.
    pub const KUBERNETES: Self = Self {
        kind: Some(StoreKind::Kubernetes),
        feature: "kubernetes",
        schemes: &["k8s", "kubernetes"],
        url_forms: "k8s://namespace",
        default_ttl: Ttl::ON_KUBERNETES.get(),
        renewal_mode: RenewalMode::Sequential,
        grace_period_note: Some(
            "candidates wait for the whole ttl of a Lease that was abandoned or deleted",
        ),
        ..Self::OTHER
    };

    /// PostgreSQL.
    pub const POSTGRES: Self = Self {
        kind: Some(StoreKind::Postgres),
        feature: "postgres",
        schemes: &["postgres", "postgresql"],
        url_forms: "postgres://user@host/database",
        has_controls: true,
        probes_as_candidate: true,
        grace_period_note: Some(
            "PostgreSQL grace period: no leader is elected for up to 15s after a failover, or for the \
             election's TTL if that is longer",
        ),
        ..Self::OTHER
    };

    /// Redis and Valkey. `longest=` in the URL overrides the maximum ttl.
    #[rustfmt::skip]
    pub const REDIS: Self = Self {
        kind: Some(StoreKind::Redis),
        feature: "redis",
        schemes: &[
            "redis", "rediss", "redis+sentinel", "rediss+sentinel", "redis-sentinel",
            "rediss-sentinel", "unix", "redis+unix", "redis+socket", "redis-socket",
            "valkey", "valkeys", "valkey+sentinel", "valkeys+sentinel", "valkey+unix",
        ],
        url_forms: "redis://host:port, redis+sentinel://host:port,host:port/name",
        max_ttl: Some(Duration::from_secs(10)),
        has_controls: true,
        grace_period_note: Some(
            "Redis grace period: no leader is elected for 10s (or longest=) after a restart, flush, \
             failover, backup or first use",
        ),
        ..Self::OTHER
    };

    /// A single ZooKeeper server. Its client backs off between connection attempts.
    pub const ZOOKEEPER: Self = Self {
        kind: Some(StoreKind::ZooKeeper),
        feature: "zookeeper",
        schemes: &["zk", "zookeeper"],
        url_forms: "zk://host:port,host:port/path",
        recovery_time: Some(Duration::from_secs(1)),
        forgets_vacant_elections: true,
        probes_as_candidate: true,
        expiry_delay_note: Some("plus up to 4 s for ZooKeeper, which counts ticks"),
        ..Self::OTHER
    };

    /// Several ZooKeeper servers. They confirm each renewal three quarters of a ZooKeeper tick late. An
    /// outage costs that delay twice: for the renewal that it interrupts, and for the first one after it.
    const ZOOKEEPER_ENSEMBLE: Self = Self {
        default_ttl: Duration::from_secs(8),
        recovery_time: Some(Duration::from_millis(3500)),
        ..Self::ZOOKEEPER
    };

    /// Every external store.
    pub const ALL: &[Self] =
        &[Self::ETCD, Self::KUBERNETES, Self::POSTGRES, Self::REDIS, Self::ZOOKEEPER];

    /// The profile for this URL. Every other store gets the defaults, and no `kind`.
    #[must_use]
    pub fn of(url: &StoreUrl) -> Self {
        match Self::ALL.iter().copied().find(|profile| profile.schemes.contains(&url.scheme())) {
            Some(Self::ZOOKEEPER) if url.expose().contains(',') => Self::ZOOKEEPER_ENSEMBLE,
            Some(Self::REDIS) => {
                let settings = url.parts().map(|parts| parts.settings).unwrap_or_default();
                let setting = settings.iter().rfind(|(name, _)| name == "longest");
                let max_ttl = setting.and_then(|(_, value)| Self::parse_max_ttl(value));
                Self { max_ttl: max_ttl.or(Self::REDIS.max_ttl), ..Self::REDIS }
            }
            profile => profile.unwrap_or(Self::OTHER),
        }
    }

    /// The [`Self::grace_period_note`], unless the store logs its grace period when one applies.
    #[must_use]
    pub fn waiting_note(self) -> Option<&'static str> {
        let is_logged = matches!(self.kind, Some(StoreKind::Postgres | StoreKind::Redis));
        self.grace_period_note.filter(|_| !is_logged)
    }

    /// Parses the value of `longest=`: a positive whole number and `ms`, `s`, `m` or `h`.
    #[must_use]
    pub fn parse_max_ttl(text: &str) -> Option<Duration> {
        let units = [("ms", 1), ("s", 1000), ("m", 60_000), ("h", 3_600_000)];
        let millis = units.iter().find_map(|(unit, millis)| {
            let number: u64 = text.strip_suffix(unit)?.trim().parse().ok()?;
            number.checked_mul(*millis)
        });
        millis.filter(|millis| *millis > 0).map(Duration::from_millis)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn url_selects_and_adjusts_the_profile() {
        let of = |url: &str| StoreProfile::of(&url.into());
        assert_eq!(of("https://a,b"), StoreProfile::ETCD);
        assert_eq!(of("redis-like://a"), StoreProfile::OTHER);
        assert!(of("zk://a,b/x").default_ttl > of("zk://a/x").default_ttl);
        assert_eq!(of("unix:///run/redis.sock").max_ttl, Some(Duration::from_secs(10)));
        let sentinel = of("redis-sentinel://a/0?longest=1m#main");
        assert_eq!(sentinel.max_ttl, Some(Duration::from_secs(60)));
    }
}
