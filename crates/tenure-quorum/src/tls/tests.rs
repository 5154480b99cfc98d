//! Certificates of every kind, and what becomes of files that change.

use std::{fs, path::PathBuf, sync::Arc};

use core::time::Duration;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa,
    KeyPair, PKCS_ECDSA_P256_SHA256, SanType, date_time_ymd,
};
use rustls::{SignatureScheme, client::ResolvesClientCert, sign::CertifiedKey};
use tempfile::TempDir;
use tenure_core::{NodeName, WallTime};

use super::{Bearer, Credentials, Files, Instant, TlsError, Trust, WARN_EVERY, check};
use crate::{clock, transport::tests::eventually};

pub(crate) const DAY: i64 = 24 * 3600;

/// A CA, and a directory for what it issues.
pub(crate) struct Ca {
    issuer: CertifiedIssuer<'static, KeyPair>,
    dir: TempDir,
}

/// A certificate that is to be issued: its bearer, and from and until how many seconds from now it
/// is valid.
#[derive(Debug, Clone)]
pub(crate) struct Application {
    pub(crate) uri: String,
    pub(crate) from: i64,
    pub(crate) until: i64,
}

pub(crate) fn node(name: &str) -> Application {
    let uri = Bearer::Node(NodeName::new(name).unwrap()).uri();
    Application { uri, from: -DAY, until: DAY }
}

pub(crate) fn client(name: &str) -> Application {
    Application { uri: Bearer::Client(name.to_owned()).uri(), ..node("x") }
}

/// The wall clock so many seconds from now.
pub(crate) fn at(seconds: i64) -> WallTime {
    let micros = clock::wall().as_micros();
    WallTime::from_micros(micros.saturating_add_signed(seconds * 1_000_000))
}

fn key() -> KeyPair {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap()
}

fn params(name: &str, from: i64, until: i64) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    let time = |seconds| date_time_ymd(1970, 1, 1) + Duration::from_micros(at(seconds).as_micros());
    (params.not_before, params.not_after) = (time(from), time(until));
    params
}

impl Ca {
    pub(crate) fn new(name: &str) -> Self {
        let mut params = params(name, -400 * DAY, 400 * DAY);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        let issuer = CertifiedIssuer::self_signed(params, key()).unwrap();
        let ca = Self { issuer, dir: tempfile::tempdir().unwrap() };
        fs::write(ca.file(), ca.pem()).unwrap();
        ca
    }

    pub(crate) fn pem(&self) -> String {
        self.issuer.pem()
    }

    pub(crate) fn file(&self) -> PathBuf {
        self.dir.path().join("ca.crt")
    }

    /// Issues into a directory of its own; what was there is replaced.
    pub(crate) fn issue(&self, place: &str, wanted: &Application) -> Files {
        let mut params = params(place, wanted.from, wanted.until);
        params.subject_alt_names = vec![SanType::URI(wanted.uri.clone().try_into().unwrap())];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        if !wanted.uri.starts_with("tenure:client:") {
            params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
        }
        let key = key();
        let certificate = params.signed_by(&key, &self.issuer).unwrap();
        let place = self.dir.path().join(place);
        fs::create_dir_all(&place).unwrap();
        let files = Files::within(&place);
        fs::write(&files.ca, self.pem()).unwrap();
        fs::write(&files.key, key.serialize_pem()).unwrap();
        fs::write(&files.cert, certificate.pem()).unwrap();
        files
    }

    pub(crate) fn credentials(&self, wanted: &Application) -> Credentials {
        // An end whose certificate is not valid now must be able to show it all the same.
        let when = at((wanted.from + wanted.until) / 2);
        Credentials::load_at(self.issue(&wanted.uri.replace(':', "-"), wanted), when).unwrap()
    }
}

/// Shows no certificate.
#[derive(Debug)]
struct Nobody;

impl ResolvesClientCert for Nobody {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        None
    }

    fn has_certs(&self) -> bool {
        false
    }
}

impl Credentials {
    /// These credentials, changed so that they show no certificate when they dial.
    pub(crate) fn anonymous(self) -> Self {
        let mut present = self.0.lock();
        let mut dialling = (*present.trust.dialling).clone();
        dialling.client_auth_cert_resolver = Arc::new(Nobody);
        let mut trust = Trust::read(&self.0.files, clock::wall()).unwrap();
        trust.dialling = Arc::new(dialling);
        present.trust = Arc::new(trust);
        drop(present);
        self
    }
}

fn why(files: Files) -> String {
    Credentials::load(files).unwrap_err().to_string()
}

#[test]
fn files_that_cannot_be_used_are_refused_with_the_reason_and_without_what_they_hold() {
    let ca = Ca::new("one");
    let good = ca.issue("n1", &node("n1"));
    assert!(check(&good).is_ok());
    let missing = PathBuf::from("/nonexistent/tls.key");
    assert!(why(Files { key: missing, ..good.clone() }).contains("tls.key: cannot be read"));
    let other = ca.issue("n2", &node("n2"));
    assert!(why(Files { key: other.key, ..good.clone() }).contains("is not the key of"));
    // Mixed up: a key where a certificate should be.
    let mixed = why(Files { cert: good.key.clone(), ..good.clone() });
    assert!(mixed.contains("holds no certificate") && !mixed.contains("PRIVATE"), "{mixed}");
    let nameless = Application { uri: String::from("https://n1"), ..node("n1") };
    assert!(why(ca.issue("x", &nameless)).contains("does not say who it is"));
    let expired = Application { from: -2 * DAY, until: -DAY, ..node("n1") };
    assert!(why(ca.issue("x", &expired)).contains("expired at"));
    let early = Application { from: DAY, until: 2 * DAY, ..node("n1") };
    assert!(why(ca.issue("x", &early)).contains("valid from"));
    let elsewhere = Files { ca: Ca::new("two").file(), ..good };
    // The directory of that CA is gone with it.
    assert!(why(elsewhere).contains("ca.crt: cannot be read"));

    let two = Ca::new("two");
    let foreign = Files { ca: two.file(), ..ca.issue("n1", &node("n1")) };
    assert!(matches!(check(&foreign), Err(TlsError::File { why, .. }) if why.contains("no CA in")));
}

/// Such a list came into force, and no new client could connect any more.
#[test]
fn more_cas_than_a_handshake_can_name_are_refused() {
    let ca = Ca::new(&"long".repeat(15));
    let files = ca.issue("n1", &node("n1"));
    fs::write(&files.ca, ca.pem().repeat(500)).unwrap();
    assert!(check(&files).is_ok());
    fs::write(&files.ca, ca.pem().repeat(1000)).unwrap();
    let why = why(files);
    assert!(why.contains("1000 CAs") && why.contains("handshake"), "{why}");
}

/// The first certificate behind a byte order mark was passed over without a word.
#[test]
fn certificates_are_read_however_they_were_saved() {
    let ca = Ca::new("one");
    let files = ca.issue("n1", &node("n1"));
    for path in [&files.ca, &files.cert, &files.key] {
        let text = fs::read_to_string(path).unwrap().replace('\n', "\r\n");
        fs::write(path, format!("\u{feff}{text}")).unwrap();
    }
    let saved = check(&files);
    assert!(saved.is_ok(), "{saved:?}");
    let der = super::trust::certificates(&files.ca).unwrap().remove(0);
    fs::write(&files.ca, der).unwrap();
    let saved = check(&files);
    assert!(saved.is_ok(), "{saved:?}");
    fs::write(&files.ca, "\n").unwrap();
    assert!(why(files).contains("ca.crt: is empty"));
}

#[tokio::test]
async fn a_node_looks_at_its_files_also_when_nobody_connects() {
    let ca = Ca::new("one");
    let credentials = Credentials::load(ca.issue("n1", &node("n1"))).unwrap();
    ca.issue("n1", &node("n1"));
    let renewed = eventually("a look", || credentials.generation() == 1);
    tokio::select! {
        () = credentials.watch(Duration::from_millis(1)) => {}
        () = renewed => {}
    }
}

/// The clock of its issuer was ahead. Nobody looked at it again, and the old one ran out.
#[tokio::test]
async fn a_certificate_that_is_valid_a_little_later_is_in_force_then() {
    let ca = Ca::new("one");
    let credentials = Credentials::load(ca.issue("n1", &node("n1"))).unwrap();
    ca.issue("n1", &Application { from: 2, ..node("n1") });
    credentials.fresh().await;
    let valid = eventually("its time", || credentials.generation() == 1);
    tokio::select! {
        () = credentials.watch(Duration::from_millis(1)) => {}
        () = valid => {}
    }
}

#[tokio::test]
async fn changed_files_are_in_force_at_the_next_look_and_broken_ones_never() {
    let ca = Ca::new("one");
    let files = ca.issue("n1", &node("n1"));
    let credentials = Credentials::load(files.clone()).unwrap();
    let first = credentials.own();
    assert_eq!(credentials.fresh().await.own, first);
    assert_eq!(credentials.generation(), 0);

    let longer = Application { until: 9 * DAY, ..node("n1") };
    ca.issue("n1", &longer);
    let second = credentials.fresh().await.own.clone();
    assert!(second.until > first.until);
    assert_eq!(credentials.generation(), 1);

    // A CA that would part this node from all others, too soon or by mistake.
    fs::write(&files.ca, Ca::new("two").pem()).unwrap();
    assert_eq!(credentials.fresh().await.own, second);
    assert_eq!(credentials.generation(), 1);
    fs::write(&files.ca, ca.pem()).unwrap();
    fs::write(&files.cert, "-----BEGIN CERTIFICATE-----\nAAAA").unwrap();
    assert_eq!(credentials.fresh().await.own, second);
    // The certificate of another node is no renewal.
    ca.issue("n1", &node("n2"));
    assert_eq!(credentials.fresh().await.own, second);
    assert_eq!(credentials.generation(), 1);
    ca.issue("n1", &node("n1"));
    assert_ne!(credentials.fresh().await.own, second);
    assert!(!format!("{credentials:?}").contains("PRIVATE"));
}

#[test]
fn a_certificate_that_ends_soon_is_warned_of_at_once_and_then_daily() {
    let (ca, now) = (Ca::new("one"), Instant::now());
    assert_eq!(ca.credentials(&client("young")).warning(now), None);
    let old = ca.credentials(&Application { from: -300 * DAY, ..client("old") });
    let warning = old.warning(now).unwrap();
    assert!(warning.contains("tenure certs issue --renew --client old"), "{warning}");
    // Another client of this process has nothing to add.
    let again = Credentials::load(old.0.files.clone()).unwrap();
    assert_eq!(again.warning(now + WARN_EVERY / 2), None);
    assert_eq!(old.warning(now + WARN_EVERY), Some(warning));
}
