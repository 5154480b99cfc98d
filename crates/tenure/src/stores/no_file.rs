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
    Err(super::linux_required_error("file"))
}
