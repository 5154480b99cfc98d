//! Tracks the certificates that clients have presented, so that the node can warn before they
//! expire.
//!
//! A certificate is tracked while a connection uses it. A nightly job only connects briefly, so a
//! certificate that is about to expire stays tracked for a day after its last connection closes, or
//! until its client presents a newer certificate.

use std::{
    collections::BTreeMap,
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use tenure_core::WallTime;

use crate::tls::{CertIdentity, Certificate};

/// Long enough to span two runs of a nightly job.
const RETENTION: Duration = Duration::from_secs(25 * 3600);
/// Maximum number of clients reported, and of certificates retained without a connection.
const MAX_ENTRIES: usize = 100;

/// A client's name and the expiry of its certificate.
type Key = (String, WallTime);

#[derive(Debug, Default)]
pub(crate) struct ClientCertificates(Mutex<CertTable>);

#[derive(Debug, Default)]
struct CertTable {
    /// Certificates in use, with their connection counts.
    connected: BTreeMap<Key, (Certificate, usize)>,
    /// Certificates that were about to expire when their last connection closed, with the time of
    /// the close.
    disconnected: BTreeMap<Key, WallTime>,
}

/// Counts one connection with a client certificate until it is dropped.
#[derive(Debug)]
pub(crate) struct CertGuard<'a, C: Fn() -> WallTime> {
    certs: &'a ClientCertificates,
    key: Key,
    clock: C,
}

impl ClientCertificates {
    fn lock(&self) -> MutexGuard<'_, CertTable> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Tracks a client connection. Node certificates are ignored: nodes warn about their own.
    pub(crate) fn track<C: Fn() -> WallTime>(
        &self,
        certificate: &Certificate,
        clock: C,
    ) -> Option<CertGuard<'_, C>> {
        let Some(CertIdentity::Client(name)) = &certificate.identity else { return None };
        let key = (name.clone(), certificate.until);
        let mut table = self.lock();
        table.disconnected.retain(|(other_name, expires_at), _| {
            other_name != name || *expires_at > certificate.until
        });
        table.connected.entry(key.clone()).or_insert_with(|| (certificate.clone(), 0)).1 += 1;
        Some(CertGuard { certs: self, key, clock })
    }

    /// The clients whose certificates expire soon, each with its earliest expiry, earliest first.
    pub(crate) fn expiring(&self, now: WallTime) -> Vec<Key> {
        let table = self.lock();
        let connected = table.connected.iter().filter(|(_, (cert, _))| cert.expires_soon(now));
        let disconnected =
            table.disconnected.iter().filter(|(_, closed_at)| now.since(**closed_at) < RETENTION);
        let keys = connected.map(|(key, _)| key).chain(disconnected.map(|(key, _)| key));
        let mut entries: Vec<_> = keys.cloned().collect();
        entries.sort();
        entries.dedup_by(|later, first| later.0 == first.0);
        entries.sort_by_key(|(_, expires_at)| *expires_at);
        entries.truncate(MAX_ENTRIES);
        entries
    }
}

impl<C: Fn() -> WallTime> Drop for CertGuard<'_, C> {
    fn drop(&mut self) {
        let (mut table, now) = (self.certs.lock(), (self.clock)());
        let Some((certificate, connections)) = table.connected.get_mut(&self.key) else { return };
        *connections -= 1;
        if *connections > 0 {
            return;
        }
        let expires_soon = certificate.expires_soon(now);
        table.connected.remove(&self.key);
        table.disconnected.retain(|_, closed_at| now.since(*closed_at) < RETENTION);
        // A client with a new certificate reconnects before it closes its old connection.
        let mut later_entries = table.connected.range(&self.key..);
        let is_replaced = later_entries.next().is_some_and(|((name, _), _)| *name == self.key.0);
        if expires_soon && !is_replaced && table.disconnected.len() < MAX_ENTRIES {
            table.disconnected.insert(self.key.clone(), now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn day(number: u64) -> WallTime {
        WallTime::from_micros(number * 24 * 3600 * 1_000_000)
    }

    /// A client certificate that is valid for a year from `on_day`.
    fn issued_cert(name: &str, on_day: u64) -> Certificate {
        let subject = String::new();
        let issuer = String::new();
        let identity = Some(CertIdentity::Client(name.to_owned()));
        Certificate { identity, subject, issuer, from: day(on_day), until: day(on_day + 365) }
    }

    #[test]
    fn service_is_reported_until_all_its_hosts_use_the_new_certificate() {
        let certs = ClientCertificates::default();
        let clock = || day(340);
        let [first, second] = [(); 2].map(|()| certs.track(&issued_cert("web", 0), clock));
        assert_eq!(certs.expiring(day(300)), []);
        assert_eq!(certs.expiring(day(340)), [(String::from("web"), day(365))]);
        let _renewed = certs.track(&issued_cert("web", 340), clock);
        drop(first);
        assert_eq!(certs.expiring(day(340)).len(), 1);
        drop(second);
        assert_eq!(certs.expiring(day(340)), []);
    }

    #[test]
    fn nightly_job_is_reported_between_runs() {
        let certs = ClientCertificates::default();
        let run_job =
            |issued_on, on_day| drop(certs.track(&issued_cert("cron", issued_on), || day(on_day)));
        run_job(0, 300);
        assert_eq!(certs.expiring(day(340)), []);
        run_job(0, 340);
        assert_eq!((certs.expiring(day(341)).len(), certs.expiring(day(342)).len()), (1, 0));
        run_job(0, 350);
        run_job(350, 350);
        assert_eq!(certs.expiring(day(350)), []);
    }

    #[test]
    fn only_the_earliest_expiring_clients_are_reported() {
        let certs = ClientCertificates::default();
        let track = |number: u64| {
            certs.track(&issued_cert(&format!("c{number}"), 9 - number % 10), || day(360))
        };
        let entries: Vec<_> = (0..1000).map(track).collect();
        let expiring = certs.expiring(day(360));
        assert!(
            expiring.len() == MAX_ENTRIES
                && expiring.iter().all(|(_, expires_at)| *expires_at == day(365))
        );
        drop(entries);
        let table = certs.lock();
        assert_eq!((table.disconnected.len(), table.connected.len()), (MAX_ENTRIES, 0));
    }
}
