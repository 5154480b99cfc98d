//! TLS, with libpq's semantics for `sslmode`.

use tenure_tls::{TlsClient, TlsFiles, Verification};
use tokio_postgres::config::{ChannelBinding, SslNegotiation};
use tokio_postgres_rustls::MakeRustlsConnect;

use crate::{address::ConnectionSettings, ssl_settings::Roots};

/// Creates the TLS client, and checks its files.
pub(crate) fn client(settings: &ConnectionSettings) -> Result<TlsClient, String> {
    match configured_client(settings) {
        Err(_) if settings.ssl.is_best_effort => TlsClient::with_options(
            TlsFiles::default(),
            verification(settings),
            rustls::DEFAULT_VERSIONS,
        ),
        result => result,
    }
}

fn configured_client(settings: &ConnectionSettings) -> Result<TlsClient, String> {
    let ssl = &settings.ssl;
    let versions = [(2, &rustls::version::TLS12), (3, &rustls::version::TLS13)].into_iter();
    let versions: Vec<_> = versions
        .filter_map(|(minor, version)| ssl.versions.contains(&minor).then_some(version))
        .collect();
    if versions.is_empty() {
        return Err(String::from(
            "ssl_min_protocol_version and ssl_max_protocol_version must allow TLS 1.2 or 1.3",
        ));
    }
    let ca = match &ssl.roots {
        Roots::System => None,
        Roots::File(path) => Some(path.clone()),
    };
    TlsClient::with_options(
        TlsFiles { ca, identity: ssl.identity.clone() },
        verification(settings),
        &versions,
    )
}

fn verification(settings: &ConnectionSettings) -> Verification {
    match settings.config.get_channel_binding() {
        // The login is bound to the certificate, which is public: the server must have its key.
        ChannelBinding::Require => settings.ssl.verification.max(Verification::Signature),
        _ => settings.ssl.verification,
    }
}

/// The connector for one connection.
pub(crate) async fn connector(
    client: &TlsClient,
    settings: &ConnectionSettings,
) -> MakeRustlsConnect {
    let mut config = client.config().await;
    config.enable_sni = settings.ssl.sni;
    if settings.config.get_ssl_negotiation() == SslNegotiation::Direct {
        // The server closes a direct TLS connection that does not name the protocol.
        config.alpn_protocols = vec![b"postgresql".to_vec()];
    }
    MakeRustlsConnect::new(config)
}
