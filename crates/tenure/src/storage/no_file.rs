//! A stub: `file://` relies on locks and notifications that only Linux has.

use std::sync::Arc;

use tenure_core::backend::{Backend, Connect, ConnectError};

/// Uninhabited: there are no file locks on this platform.
#[derive(Debug, Clone)]
pub(crate) enum Locks {}

pub(super) fn connect(
    _connect: &Connect,
    _read_only: bool,
) -> Result<(Arc<dyn Backend>, Locks), ConnectError> {
    let reason = String::from("this store needs Linux; mem://name elects inside the process");
    Err(ConnectError::Url { what: String::from("file://..."), why: reason })
}
