//! Connections that were refused, counted by reason and logged now and then.

use std::{
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

use tokio::time::Instant;

use super::framing::FrameError;
use crate::{tls::TlsError, wire::Rejected};

/// At most one log line per reason in this time.
const LOG_EVERY: Duration = Duration::from_secs(10);

macro_rules! reasons {
    ($($(#[$doc:meta])* $reason:ident = $name:literal,)*) => {
        /// Why a connection was refused or closed by this node.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Reason {
            $($(#[$doc])* $reason,)*
        }

        impl Reason {
            const ALL: &[Self] = &[$(Self::$reason,)*];

            /// The reason as one word, as in reports.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self { $(Self::$reason => $name,)* }
            }
        }
    };
}

reasons! {
    /// The other end did not introduce itself in time, or fell silent in the middle of a message.
    Silent = "silent",
    /// The other end hung up before it was let in.
    Vanished = "vanished",
    /// The other end does not speak this protocol, or speaks it wrongly.
    Garbage = "garbage",
    /// The other end announced a message that is too long.
    Oversized = "oversized",
    /// The other end speaks another version.
    Protocol = "protocol",
    /// The other end belongs to another cluster.
    Cluster = "wrong_cluster",
    /// The other end is no member of the cluster.
    NotMember = "not_member",
    /// A node dialled this one, which keeps no log.
    NoLog = "no_log",
    /// Another process with its node id is connected.
    Duplicate = "duplicate_node",
    /// A node came back with another data directory.
    Directory = "other_directory",
    /// There are too many clients.
    Full = "full",
    /// There were too many connections that had not introduced themselves; this was the oldest.
    Crowded = "crowded",
    /// The client did not read what it was sent.
    SlowClient = "slow_client",
    /// Another process answered at the address of a member.
    Misdialled = "misdialled",
    /// The other end does not encrypt, and connections with this node are encrypted.
    Unencrypted = "unencrypted",
    /// The other end encrypts, and this node has no certificates.
    Encrypted = "encrypted",
    /// The other end showed no certificate.
    NoCertificate = "no_certificate",
    /// The other end's certificate is from a CA that is not trusted here.
    OtherCa = "other_ca",
    /// The other end's certificate has expired.
    Expired = "expired_certificate",
    /// The other end's certificate is not valid yet, or a clock is wrong.
    NotYetValid = "certificate_not_yet_valid",
    /// The other end's certificate is not one for what it does, or cannot be used at all.
    Certificate = "bad_certificate",
    /// The other end's certificate names another bearer.
    Bearer = "other_name",
    /// A process of another user, without a certificate, as a node.
    OtherUser = "other_user",
    /// The other end does not trust the certificate of this node.
    Distrusted = "distrusted",
}

impl Reason {
    /// Whether such a refusal happens where all is well: a relay that is to keep the log is dialled
    /// before it has heard of that. A probe of the port, or a client that another node has answered
    /// first, hangs up without a word.
    fn is_usual(self) -> bool {
        matches!(self, Self::NoLog | Self::Vanished)
    }
}

impl From<&Rejected> for Reason {
    fn from(rejected: &Rejected) -> Self {
        match rejected {
            Rejected::Protocol { .. } => Self::Protocol,
            Rejected::Cluster { .. } => Self::Cluster,
            Rejected::NotMember { .. } => Self::NotMember,
            Rejected::NoLog { .. } => Self::NoLog,
            Rejected::Duplicate { .. } => Self::Duplicate,
            Rejected::Directory { .. } => Self::Directory,
            Rejected::Full { .. } => Self::Full,
            Rejected::Unencrypted => Self::Unencrypted,
            Rejected::Encrypted => Self::Encrypted,
            Rejected::Bearer { .. } => Self::Bearer,
            Rejected::OtherUser => Self::OtherUser,
        }
    }
}

impl From<&TlsError> for Reason {
    fn from(error: &TlsError) -> Self {
        match error {
            TlsError::NoCertificate => Self::NoCertificate,
            TlsError::OtherCa => Self::OtherCa,
            TlsError::Expired { .. } => Self::Expired,
            TlsError::NotYetValid { .. } => Self::NotYetValid,
            TlsError::NotForNodes | TlsError::Nameless | TlsError::Unreadable(_) => {
                Self::Certificate
            }
            TlsError::Distrusted(_) => Self::Distrusted,
            TlsError::Plain | TlsError::Broken(_) | TlsError::File { .. } => Self::Garbage,
        }
    }
}

impl Reason {
    /// The reason behind a message that could not be read; none when the connection merely
    /// broke.
    pub(crate) fn of(error: &FrameError) -> Option<Self> {
        match error {
            FrameError::Io(error) => TlsError::within(error).map(Self::from),
            FrameError::Truncated => None,
            FrameError::Foreign(_) | FrameError::Undecodable(_) => Some(Self::Garbage),
            FrameError::Oversized { .. } => Some(Self::Oversized),
            FrameError::Slow(_) => Some(Self::Silent),
        }
    }
}

/// Counters of refused connections; clones share them.
#[derive(Debug, Clone, Default)]
pub struct Refusals {
    shared: Arc<Counters>,
}

#[derive(Debug, Default)]
struct Counters {
    counts: [AtomicU64; Reason::ALL.len()],
    logged: Mutex<[Option<Instant>; Reason::ALL.len()]>,
}

impl Refusals {
    /// How often this happened since the node started.
    #[must_use]
    pub fn count(&self, reason: Reason) -> u64 {
        self.shared.counts[reason as usize].load(Ordering::Relaxed)
    }

    /// Everything that happened at least once, as [`crate::wire::ClusterView::refused`] wants
    /// it.
    #[must_use]
    pub fn counts(&self) -> Vec<(String, u64)> {
        let counted = Reason::ALL.iter().map(|&reason| (reason, self.count(reason)));
        counted
            .filter(|&(_, count)| count > 0)
            .map(|(reason, count)| (reason.name().to_owned(), count))
            .collect()
    }

    /// Counts one, and logs it unless the same reason was logged a moment ago.
    pub(crate) fn note(&self, reason: Reason, who: &str, why: &dyn std::fmt::Display) {
        let total = self.shared.counts[reason as usize].fetch_add(1, Ordering::Relaxed) + 1;
        if reason.is_usual() {
            return tracing::debug!(reason = reason.name(), from = who, "refused: {why}");
        }
        let mut logged = self.shared.logged.lock().unwrap_or_else(PoisonError::into_inner);
        let last = &mut logged[reason as usize];
        if last.is_none_or(|last| last.elapsed() >= LOG_EVERY) {
            *last = Some(Instant::now());
            tracing::warn!(reason = reason.name(), total, from = who, "connection refused: {why}");
        }
    }
}
