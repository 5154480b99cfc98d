//! A parsed certificate: the identity that it proves, and its validity period.

use core::time::Duration;
use std::fmt;

use tenure_core::{NodeName, WallTime};

use super::{TlsError, tls_config::format_time};

/// Prefixes of the subject alternative name (URI) that holds the identity.
const NODE_URI_PREFIX: &str = "tenure:node:";
const CLIENT_URI_PREFIX: &str = "tenure:client:";
/// A certificate expires soon when less than a fifth of its lifetime and less than 30 days remain.
const EXPIRY_WINDOW_DIVISOR: u32 = 5;
const MAX_EXPIRY_WINDOW: Duration = Duration::from_secs(30 * 24 * 3600);

/// The identity in a certificate. Addresses are not part of it, because they change.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum CertIdentity {
    /// Exactly the node with this name.
    Node(NodeName),
    /// A client: a candidate, observer or operator. The name is informational.
    Client(String),
}

impl CertIdentity {
    /// The subject alternative name that encodes this identity.
    #[must_use]
    pub fn uri(&self) -> String {
        match self {
            Self::Node(name) => format!("{NODE_URI_PREFIX}{name}"),
            Self::Client(name) => format!("{CLIENT_URI_PREFIX}{name}"),
        }
    }

    pub(super) fn from_uri(uri: &str) -> Option<Self> {
        if let Some(name) = uri.strip_prefix(NODE_URI_PREFIX) {
            return NodeName::new(name).ok().map(Self::Node);
        }
        let name = uri.strip_prefix(CLIENT_URI_PREFIX).filter(|name| !name.is_empty());
        name.map(|name| Self::Client(name.to_owned()))
    }
}

impl fmt::Display for CertIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(name) => write!(f, "node {name}"),
            Self::Client(name) => write!(f, "client {name}"),
        }
    }
}

/// The fields of a certificate that Tenure uses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Certificate {
    /// The subject: the node or client that the certificate identifies. `None` for a CA
    /// certificate, or one that was not issued for Tenure.
    pub identity: Option<CertIdentity>,
    /// The subject, for display.
    pub subject: String,
    /// The issuer, for display.
    pub issuer: String,
    /// Start of the validity period (`notBefore`).
    pub from: WallTime,
    /// End of the validity period (`notAfter`).
    pub until: WallTime,
}

impl Certificate {
    /// Whether the certificate expires soon enough that it should be renewed.
    #[must_use]
    pub fn expires_soon(&self, now: WallTime) -> bool {
        let micros = |time: WallTime| Duration::from_micros(time.as_micros());
        let lifetime = micros(self.until).saturating_sub(micros(self.from));
        micros(self.until).saturating_sub(micros(now))
            < (lifetime / EXPIRY_WINDOW_DIVISOR).min(MAX_EXPIRY_WINDOW)
    }

    /// Checks that the certificate is valid at this time.
    ///
    /// # Errors
    /// [`TlsError::Expired`] and [`TlsError::NotYetValid`].
    pub fn check_time(&self, now: WallTime) -> Result<(), TlsError> {
        if now >= self.until {
            return Err(TlsError::Expired { until: format_time(self.until) });
        }
        if now < self.from {
            return Err(TlsError::NotYetValid { from: format_time(self.from) });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identity_round_trips_through_its_uri() {
        for identity in [
            CertIdentity::Node(NodeName::new("eu-1/n1.example:7@x").unwrap()),
            CertIdentity::Client(String::from("ci")),
        ] {
            assert_eq!(CertIdentity::from_uri(&identity.uri()), Some(identity));
        }
        for invalid in ["tenure:node:", "tenure:node:a b", "tenure:client:", "https://n1", "n1"] {
            assert_eq!(CertIdentity::from_uri(invalid), None, "{invalid}");
        }
    }

    #[test]
    fn certificate_expires_soon_in_the_last_fifth_or_last_month() {
        let day = |day: u64| WallTime::from_micros(day * 24 * 3600 * 1_000_000);
        let certificate = |lifetime: u64| Certificate {
            identity: None,
            subject: String::new(),
            issuer: String::new(),
            from: day(1000),
            until: day(1000 + lifetime),
        };
        assert!(!certificate(365).expires_soon(day(1000 + 334)));
        assert!(certificate(365).expires_soon(day(1000 + 336)));
        assert!(!certificate(10).expires_soon(day(1007)));
        assert!(certificate(10).expires_soon(day(1009)));
        assert_eq!(certificate(10).check_time(day(1001)), Ok(()));
        let expired = TlsError::Expired { until: String::from("1972-10-07T00:00:00Z") };
        assert_eq!(certificate(10).check_time(day(1010)), Err(expired));
        let not_yet_valid = TlsError::NotYetValid { from: String::from("1972-09-27T00:00:00Z") };
        assert_eq!(certificate(10).check_time(day(999)), Err(not_yet_valid));
    }
}
