//! Client TLS for the external stores: loads certificates, reads them again for each connection,
//! and verifies servers. Without the feature `tls` only [`dns`] and [`pins`] remain, which the
//! nodes and their clients use too.
//!
//! This is an inner crate of Tenure, without a stable API.

#[cfg(feature = "tls")]
mod client;
pub mod dns;
#[cfg(feature = "tls")]
mod p521;
#[cfg(feature = "tls")]
mod pem;
pub mod pins;
#[cfg(feature = "tls")]
mod reloading;
#[cfg(feature = "tls")]
mod tcp;
#[cfg(test)]
#[cfg(feature = "tls")]
mod tests;
#[cfg(feature = "tls")]
mod verifier;

#[cfg(feature = "tls")]
pub use self::{
    client::{TlsClient, TlsFiles, client_config},
    pem::{certified_key, parse_certificates, parse_key, read_file, system_roots},
    reloading::Reloading,
    tcp::connect_tcp,
    verifier::Verification,
};
