//! The credential on which an open connection depends.

use std::sync::{Arc, Weak};

use hyper::header::HeaderValue;
use parking_lot::Mutex;

use super::token_file::TokenFile;
use crate::{certificates::ClientCertificate, revocation::Revocation};

/// The access of one connection. It lasts while the connection's certificate is valid, or without
/// one, the access token of its latest request.
///
/// A candidate's stream is the exception. It can last for months, so a rotation would stop every
/// leader. Such a stream instead lasts while the candidate's checks arrive, which need a valid
/// credential like any other request. A leader's hang timeout is not shortened: if its work blocks
/// its process throughout a rotation, it cannot show the new credential yet.
#[derive(Debug, Default)]
pub(crate) struct ConnectionAccess {
    certificate: Option<Arc<ClientCertificate>>,
    tokens: Option<Arc<TokenFile>>,
    latest_request: Mutex<LatestRequest>,
    revocation: Revocation,
}

#[derive(Debug, Default)]
struct LatestRequest {
    authorization: Option<HeaderValue>,
    /// Alive while the response is the stream of a candidate that must send checks.
    checked_stream: Weak<()>,
}

/// What admitted one request.
#[derive(Debug, Default)]
pub(crate) enum Credential {
    /// The request needed none.
    #[default]
    None,
    Certificate(Arc<ClientCertificate>),
    Token(Arc<TokenFile>, HeaderValue),
}

impl Credential {
    /// Unlike [`Self::has_ended`], this reads the token file again.
    pub(crate) fn is_valid_now(&self) -> bool {
        match self {
            Self::Token(tokens, header) => tokens.current().accepts(header.as_bytes()),
            _ => !self.has_ended(),
        }
    }

    pub(crate) fn has_ended(&self) -> bool {
        match self {
            Self::None => false,
            Self::Certificate(certificate) => !certificate.is_valid(),
            Self::Token(tokens, header) => !tokens.last_read().accepts(header.as_bytes()),
        }
    }
}

/// Keeps a connection open although its own credential has ended.
#[derive(Debug)]
pub(crate) struct CheckedStream {
    _alive: Arc<()>,
}

impl ConnectionAccess {
    pub(crate) fn new(
        certificate: Option<ClientCertificate>,
        tokens: Option<Arc<TokenFile>>,
    ) -> Self {
        Self { certificate: certificate.map(Arc::new), tokens, ..Self::default() }
    }

    /// Notes the credential of a request. Never returns if the certificate is no longer valid.
    pub(crate) async fn begin_request(&self, authorization: Option<&HeaderValue>) {
        // A copy, because the header would keep the connection's whole read buffer alive.
        let authorization =
            authorization.and_then(|header| HeaderValue::from_bytes(header.as_bytes()).ok());
        *self.latest_request.lock() = LatestRequest { authorization, ..LatestRequest::default() };
        if self.certificate.as_ref().is_some_and(|certificate| !certificate.is_valid()) {
            self.revocation.close_connection().await;
        }
    }

    /// Leaves the present response to its candidate's checks, until the result is dropped.
    pub(crate) fn leave_to_checks(&self) -> CheckedStream {
        let alive = Arc::new(());
        self.latest_request.lock().checked_stream = Arc::downgrade(&alive);
        CheckedStream { _alive: alive }
    }

    /// Returns when the connection must be closed.
    pub(crate) async fn ended(&self) {
        if self.certificate.is_none() && self.tokens.is_none() {
            return std::future::pending().await;
        }
        let is_checked = || self.latest_request.lock().checked_stream.strong_count() > 0;
        self.revocation.wait(|| is_checked() || !self.credential().has_ended()).await;
    }

    /// The credential of the latest request.
    pub(crate) fn credential(&self) -> Credential {
        match (&self.certificate, &self.tokens, &self.latest_request.lock().authorization) {
            (Some(certificate), ..) => Credential::Certificate(Arc::clone(certificate)),
            (None, Some(tokens), Some(header)) => {
                Credential::Token(Arc::clone(tokens), header.clone())
            }
            _ => Credential::None,
        }
    }
}
