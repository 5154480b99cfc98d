//! The credentials on which an open connection depends.

use std::collections::BTreeSet;

use parking_lot::Mutex;

use super::{
    caller::Caller,
    users::{Login, Users},
};
use crate::{certificates::ClientCertificate, revocation::Revocation};

/// One client's connection. It lasts while its certificate is valid, and every login that its calls
/// have used. A client then connects again with its new credential, and its leases survive that.
#[derive(Debug)]
pub(super) struct Connection {
    pub(super) caller: Caller,
    certificate: Option<ClientCertificate>,
    logins: Mutex<BTreeSet<Login>>,
    revocation: Revocation,
}

impl Connection {
    pub(super) fn new(caller: Caller, certificate: Option<ClientCertificate>) -> Self {
        Self { caller, certificate, logins: Mutex::default(), revocation: Revocation::default() }
    }

    /// Whether the client has presented a certificate of the port's CA, and so needs no login.
    pub(super) fn has_certificate(&self) -> bool {
        self.certificate.is_some()
    }

    /// Never returns if the certificate is no longer valid.
    pub(super) async fn begin_call(&self) {
        if !self.is_certificate_valid() {
            self.revocation.close_connection().await;
        }
    }

    pub(super) fn add_login(&self, login: Login) {
        self.logins.lock().insert(login);
    }

    /// Returns when the connection must be closed.
    pub(super) async fn ended(&self, users: &Users) {
        if !self.has_certificate() && !users.requires_login() {
            return std::future::pending().await;
        }
        let has_users = || self.logins.lock().iter().all(|login| users.is_current(login));
        self.revocation.wait(|| self.is_certificate_valid() && has_users()).await;
    }

    fn is_certificate_valid(&self) -> bool {
        self.certificate.as_ref().is_none_or(ClientCertificate::is_valid)
    }
}
