//! Counts refused connections by reason, and logs them with rate limiting.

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

/// Minimum interval between log lines for one reason.
const LOG_INTERVAL: Duration = Duration::from_secs(10);

macro_rules! reasons {
    ($($(#[$doc:meta])* $reason:ident = $name:literal,)*) => {
        /// Why a connection was refused or closed by this node.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Reason {
            $($(#[$doc])* $reason,)*
        }

        impl Reason {
            const ALL: &[Self] = &[$(Self::$reason,)*];

            /// The reason's name in reports.
            #[must_use]
            pub fn name(self) -> &'static str {
                match self { $(Self::$reason => $name,)* }
            }
        }
    };
}

reasons! {
    /// The peer timed out in the handshake or in the middle of a message.
    Silent = "silent",
    /// The peer disconnected during the handshake.
    Vanished = "vanished",
    /// The peer sent invalid data or uses another protocol.
    Garbage = "garbage",
    /// The peer announced an oversized message.
    Oversized = "oversized",
    /// The peer uses an incompatible version.
    Protocol = "protocol",
    /// The other end belongs to another cluster.
    Cluster = "wrong_cluster",
    /// The other end is no member of the cluster.
    NotMember = "not_member",
    /// A node dialled this node, which keeps no log.
    NoLog = "no_log",
    /// Another process with the same node id is connected.
    Duplicate = "duplicate_node",
    /// A node came back with another data directory.
    Directory = "other_directory",
    /// There are too many clients.
    Full = "full",
    /// Too many connections were in the handshake, and this connection was the oldest.
    Crowded = "crowded",
    /// The client did not read what it was sent.
    SlowClient = "slow_client",
    /// An unexpected process responded at a member's address.
    Misdialled = "misdialled",
    /// The peer uses plaintext, but this node requires TLS.
    Unencrypted = "unencrypted",
    /// The peer uses TLS, but this node has no certificates.
    Encrypted = "encrypted",
    /// The peer presented no certificate.
    NoCertificate = "no_certificate",
    /// The other end's certificate is from a CA that is not trusted here.
    OtherCa = "other_ca",
    /// The other end's certificate has expired.
    Expired = "expired_certificate",
    /// The other end's certificate is not valid yet, or a clock is wrong.
    NotYetValid = "certificate_not_yet_valid",
    /// The peer's certificate is unusable, or not valid for its role.
    Certificate = "bad_certificate",
    /// The other end's certificate names a different node or client.
    OtherName = "other_name",
    /// Another user's process tried to connect as a node without a certificate.
    OtherUser = "other_user",
    /// The other end does not trust the certificate of this node.
    Distrusted = "distrusted",
}

impl Reason {
    /// Whether this also happens in normal operation. A promoted relay is dialled before it learns
    /// of its promotion. Port probes, and clients that got a faster response from another node,
    /// disconnect without a handshake.
    fn is_expected(self) -> bool {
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
            Rejected::Bearer { .. } => Self::OtherName,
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
    /// Classifies a read error; `None` if the connection simply broke.
    pub(crate) fn from_frame_error(error: &FrameError) -> Option<Self> {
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
pub struct RefusalCounters {
    shared: Arc<Counters>,
}

#[derive(Debug, Default)]
struct Counters {
    counts: [AtomicU64; Reason::ALL.len()],
    last_logged: Mutex<[Option<Instant>; Reason::ALL.len()]>,
}

impl RefusalCounters {
    /// How many connections were refused for this reason since the node started.
    #[must_use]
    pub fn count(&self, reason: Reason) -> u64 {
        self.shared.counts[reason as usize].load(Ordering::Relaxed)
    }

    /// All non-zero counters, in the format of [`crate::wire::ClusterView::refused`].
    #[must_use]
    pub fn counts(&self) -> Vec<(String, u64)> {
        let counts = Reason::ALL.iter().map(|&reason| (reason, self.count(reason)));
        counts
            .filter(|&(_, count)| count > 0)
            .map(|(reason, count)| (reason.name().to_owned(), count))
            .collect()
    }

    /// Counts a refusal, and logs it unless the same reason was logged recently.
    pub(crate) fn record(&self, reason: Reason, peer: &str, detail: &dyn std::fmt::Display) {
        let total = self.shared.counts[reason as usize].fetch_add(1, Ordering::Relaxed) + 1;
        if reason.is_expected() {
            return tracing::debug!(reason = reason.name(), from = peer, "refused: {detail}");
        }
        let mut last_logged =
            self.shared.last_logged.lock().unwrap_or_else(PoisonError::into_inner);
        let last = &mut last_logged[reason as usize];
        if last.is_none_or(|last| last.elapsed() >= LOG_INTERVAL) {
            *last = Some(Instant::now());
            let reason = reason.name();
            tracing::warn!(reason, total, from = peer, "closed connection: {detail}");
        }
    }
}
