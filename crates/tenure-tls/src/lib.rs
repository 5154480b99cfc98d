//! Loads the TLS files of every port and store, and keeps them current. Also resolves names.
//!
//! | feature | adds |
//! |---|---|
//! | none | [`dns`], [`pins`], and [`Reloading`], which follows files that change |
//! | `tls` | the parsers of certificates and keys, and what all TLS servers share |
//! | `client` | the TLS client of the external stores |
//!
//! This is an inner crate of Tenure, without a stable API.

#[cfg(feature = "client")]
mod client;
pub mod dns;
#[cfg(feature = "tls")]
mod p521;
#[cfg(feature = "tls")]
mod pem;
pub mod pins;
mod reloading;
#[cfg(feature = "tls")]
mod server;
mod snapshot;
#[cfg(feature = "client")]
mod tcp;
#[cfg(test)]
#[cfg(feature = "client")]
mod tests;
#[cfg(feature = "client")]
mod verifier;

#[cfg(feature = "client")]
pub use self::{
    client::{TlsClient, TlsFiles, client_config, system_roots},
    tcp::connect_tcp,
    verifier::Verification,
};
#[cfg(feature = "tls")]
pub use self::{
    p521::provider,
    pem::{certified_key, parse_certificates, parse_key},
    server::{client_verifier, parse_client_cas, server_config},
};
pub use self::{
    reloading::Reloading,
    snapshot::{FileError, Snapshot, read_file},
};
