//! Handshakes in memory.

use std::{fs, path::Path, sync::Arc};

use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair, date_time_ymd};
use rustls::{
    ClientConfig, ServerConfig,
    sign::{CertifiedKey, SingleCertAndKey},
};
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::*;

/// A certificate for `db` as `openssl req -x509` makes it, and its key.
fn self_signed(expiry_year: i32) -> (String, String) {
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new([String::from("db")]).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.not_after = date_time_ymd(expiry_year, 1, 1);
    (params.self_signed(&key).unwrap().pem(), key.serialize_pem())
}

async fn connects(config: ClientConfig, host: &'static str, server: &(String, String)) -> bool {
    let chain = parse_certificates(server.0.as_bytes()).unwrap();
    let identity = CertifiedKey::new(chain, parse_key(server.1.as_bytes()).unwrap());
    let server = ServerConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_no_client_auth()
        .with_cert_resolver(Arc::new(SingleCertAndKey::from(identity)));
    let (near, far) = tokio::io::duplex(1 << 16);
    let client = TlsConnector::from(Arc::new(config)).connect(host.try_into().unwrap(), near);
    tokio::join!(client, TlsAcceptor::from(Arc::new(server)).accept(far)).0.is_ok()
}

#[tokio::test]
async fn each_level_verifies_what_it_promises() {
    use Verification::{Disabled, Host, Issuer, Signature};
    let [trusted, expired, unknown] = [4000, 2000, 4000].map(self_signed);
    let wrong_key = (trusted.0.clone(), unknown.1.clone());
    let ca = tempfile::NamedTempFile::new().unwrap();
    fs::write(&ca, format!("{}{}", trusted.0, expired.0)).unwrap();
    let files = TlsFiles { ca: Some(ca.path().into()), identity: None };
    for (case, server, host, highest_level) in [
        ("trusted", &trusted, "db", Host),
        ("other host", &trusted, "other", Issuer),
        ("expired", &expired, "db", Signature),
        ("unknown", &unknown, "db", Signature),
        ("wrong key", &wrong_key, "db", Disabled),
    ] {
        for level in [Disabled, Signature, Issuer, Host] {
            for version in rustls::ALL_VERSIONS {
                let client = TlsClient::with_options(files.clone(), level, &[version]).unwrap();
                let is_accepted = connects(client.config().await, host, server).await;
                assert_eq!(is_accepted, level <= highest_level, "{case}, {level:?}, {version:?}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn files_are_reloaded_unless_they_are_half_written() {
    let dir = tempfile::tempdir().unwrap();
    let [ca, certificate, key] = ["ca", "crt", "key"].map(|name| dir.path().join(name));
    let write = |path: &Path, text: &str| fs::write(path, text).unwrap();
    let [old, new] = [4000; 2].map(self_signed);
    write(&ca, &old.0);
    write(&certificate, &old.0);
    write(&key, &old.1);
    let files =
        TlsFiles { ca: Some(ca.clone()), identity: Some((certificate.clone(), key.clone())) };
    let client = TlsClient::new(files.clone()).unwrap();
    let presents = async |pem: &str| {
        let identity = client.config().await.client_auth_cert_resolver.resolve(&[], &[]);
        identity.unwrap().cert == parse_certificates(pem.as_bytes()).unwrap()
    };
    for length in [0, 10, 28, 200] {
        write(&ca, &new.0[..length]);
        write(&certificate, &new.0[..length]);
        assert!(connects(client.config().await, "db", &old).await && presents(&old.0).await);
    }
    write(&ca, &new.0);
    write(&certificate, &new.0);
    assert!(presents(&old.0).await, "the new key is still missing");
    assert!(TlsClient::new(files).unwrap_err().contains("does not match"));
    assert!(connects(client.config().await, "db", &new).await);
    assert!(!connects(client.config().await, "db", &old).await);
    write(&key, &new.1);
    assert!(presents(&new.0).await);
}

#[tokio::test(start_paused = true)]
async fn value_is_replaced_exactly_when_usable_contents_change() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("file");
    let write = |text: Option<&str>| match text {
        None => fs::remove_file(&path).unwrap(),
        Some(text) => {
            fs::write(&path, text).unwrap();
            // Neither the time nor the size shows the change.
            let file = fs::File::options().write(true).open(&path).unwrap();
            file.set_modified(std::time::UNIX_EPOCH).unwrap();
        }
    };
    write(Some("1"));
    let file = path.clone();
    let number = Reloading::from_files([&path], move |files, _| {
        files.parse(&file, |bytes| {
            str::from_utf8(bytes).unwrap().parse::<u8>().map_err(|_| "?".into())
        })
    });
    let number = number.unwrap();
    for (text, value, generation, is_refused) in [
        (Some("1"), 1, 0, false),
        (Some("2"), 2, 1, false),
        (Some("x"), 2, 1, true),
        (None, 2, 1, true),
        (Some("2"), 2, 1, false),
        (Some("3"), 3, 2, false),
    ] {
        write(text);
        // Callers that arrive together share reloads, and all see the new contents.
        assert_eq!(
            tokio::join!(number.reload(), number.reload(), number.reload()),
            (value, value, value)
        );
        assert_eq!(
            (number.generation(), number.error().is_some()),
            (generation, is_refused),
            "{text:?}"
        );
    }
}
