//! Who is calling, and what they may do.

pub(crate) mod auth;
pub(crate) mod process;
pub(crate) mod token_file;
pub(crate) mod user;
