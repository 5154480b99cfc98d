//! Client TLS for the external stores: loads certificates, reads them again for each connection,
//! and verifies servers.
//!
//! This is an inner crate of Tenure, without a stable API.

mod client;
mod p521;
mod pem;
mod reloading;
mod tcp;
#[cfg(test)]
mod tests;
mod verifier;

pub use client::{TlsClient, TlsFiles, client_config};
pub use pem::{certified_key, parse_certificates, parse_key, read_file, system_roots};
pub use reloading::Reloading;
pub use tcp::connect_tcp;
pub use verifier::Verification;
