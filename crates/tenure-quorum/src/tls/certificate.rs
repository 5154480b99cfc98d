//! What a certificate says: its bearer, and from when until when it is valid.

use core::time::Duration;
use std::fmt;

use tenure_core::{NodeName, WallTime};

use super::{TlsError, trust::date};

/// Alternative names (URIs) that begin so name the bearer of a certificate.
const NODE: &str = "tenure:node:";
const CLIENT: &str = "tenure:client:";
/// A certificate ends soon when less than this share of its life is left, and less than this time.
const LAST_SHARE: u32 = 5;
const SOON: Duration = Duration::from_secs(30 * 24 * 3600);

/// The bearer of a certificate. Addresses play no part: they change.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Bearer {
    /// The node of this name, and nobody else.
    Node(NodeName),
    /// A client, which contends, watches or operates; the name is for people.
    Client(String),
}

impl Bearer {
    /// The alternative name by which a certificate says so.
    #[must_use]
    pub fn uri(&self) -> String {
        match self {
            Self::Node(name) => format!("{NODE}{name}"),
            Self::Client(name) => format!("{CLIENT}{name}"),
        }
    }

    pub(super) fn from_uri(uri: &str) -> Option<Self> {
        if let Some(name) = uri.strip_prefix(NODE) {
            return NodeName::new(name).ok().map(Self::Node);
        }
        let name = uri.strip_prefix(CLIENT).filter(|name| !name.is_empty());
        name.map(|name| Self::Client(name.to_owned()))
    }
}

impl fmt::Display for Bearer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(name) => write!(f, "node {name}"),
            Self::Client(name) => write!(f, "client {name}"),
        }
    }
}

/// What a certificate says.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Certificate {
    /// The bearer; none for the certificate of a CA, or for one that was not made for Tenure.
    pub bearer: Option<Bearer>,
    /// The certificate's subject, for people.
    pub subject: String,
    /// The certificate's issuer, for people.
    pub issuer: String,
    /// The certificate is valid from then on.
    pub from: WallTime,
    /// The certificate is valid until then.
    pub until: WallTime,
}

impl Certificate {
    /// Whether the certificate ends so soon that it is time to issue another one.
    #[must_use]
    pub fn ends_soon(&self, now: WallTime) -> bool {
        let micros = |time: WallTime| Duration::from_micros(time.as_micros());
        let life = micros(self.until).saturating_sub(micros(self.from));
        micros(self.until).saturating_sub(micros(now)) < (life / LAST_SHARE).min(SOON)
    }

    /// Checks that the certificate is valid at this time.
    ///
    /// # Errors
    /// [`TlsError::Expired`] and [`TlsError::NotYetValid`].
    pub fn check_time(&self, now: WallTime) -> Result<(), TlsError> {
        if now >= self.until {
            return Err(TlsError::Expired { until: date(self.until) });
        }
        if now < self.from {
            return Err(TlsError::NotYetValid { from: date(self.from) });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_go_into_a_certificate_and_come_back() {
        for bearer in [
            Bearer::Node(NodeName::new("eu-1/n1.example:7@x").unwrap()),
            Bearer::Client(String::from("ci")),
        ] {
            assert_eq!(Bearer::from_uri(&bearer.uri()), Some(bearer));
        }
        for strange in ["tenure:node:", "tenure:node:a b", "tenure:client:", "https://n1", "n1"] {
            assert_eq!(Bearer::from_uri(strange), None, "{strange}");
        }
    }

    #[test]
    fn a_certificate_ends_soon_in_the_last_fifth_of_its_life_or_month() {
        let day = |day: u64| WallTime::from_micros(day * 24 * 3600 * 1_000_000);
        let certificate = |life: u64| Certificate {
            bearer: None,
            subject: String::new(),
            issuer: String::new(),
            from: day(1000),
            until: day(1000 + life),
        };
        assert!(!certificate(365).ends_soon(day(1000 + 334)));
        assert!(certificate(365).ends_soon(day(1000 + 336)));
        assert!(!certificate(10).ends_soon(day(1007)));
        assert!(certificate(10).ends_soon(day(1009)));
        assert_eq!(certificate(10).check_time(day(1001)), Ok(()));
        let expired = TlsError::Expired { until: String::from("1972-10-07T00:00:00Z") };
        assert_eq!(certificate(10).check_time(day(1010)), Err(expired));
        let early = TlsError::NotYetValid { from: String::from("1972-09-27T00:00:00Z") };
        assert_eq!(certificate(10).check_time(day(999)), Err(early));
    }
}
