//! A tenure that this process holds, as the probes and the metrics report it.

use std::time::Duration;

use tenure::Lead;
use tenure_core::{ElectionName, Token};

/// One election that this process leads now.
#[derive(Debug, Clone)]
pub(crate) struct OwnTenure {
    pub(crate) election: ElectionName,
    pub(crate) candidate: String,
    pub(crate) token: Token,
    /// The time left on the lease if it is not renewed again.
    pub(crate) remaining: Duration,
    pub(crate) ttl: Duration,
}

impl OwnTenure {
    pub(crate) fn of(candidate: &str, lead: &Lead) -> Option<Self> {
        Some(Self {
            token: lead.check().ok()?,
            remaining: lead.remaining()?,
            election: lead.election().clone(),
            candidate: candidate.to_owned(),
            ttl: lead.ttl(),
        })
    }
}
