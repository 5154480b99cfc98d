//! Who is calling, and what they may do.

mod auth;
mod caller;
mod connection;
mod process;
mod token_file;

pub(super) use auth::authorize;
pub(super) use caller::{Caller, CertificateName};
pub(super) use connection::{CheckedStream, ConnectionAccess, Credential};
pub(super) use process::{ClaimedProcess, Process};
pub(super) use token_file::TokenFile;
