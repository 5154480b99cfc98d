//! Conversions of keys, leases and integers between etcd's types and the ledger's.

use tenure_core::{
    SessionId,
    ledger::records::{Blob, Entry, KeyRange, RangeEnd},
};

use super::{messages::KeyValue, status::Status};

/// Converts a ledger counter to etcd's integer type. Counters stay far below `i64::MAX`.
pub(super) fn to_i64(number: u64) -> i64 {
    i64::try_from(number).unwrap_or(i64::MAX)
}

/// The session behind a lease id.
pub(super) fn session_of(lease: i64) -> SessionId {
    SessionId::lease(lease.cast_unsigned())
}

/// The lease id of a session, or 0 for a native session.
pub(super) fn lease_of(session: Option<SessionId>) -> i64 {
    session
        .filter(|session| session.is_lease())
        .map_or(0, |session| session.process.get().cast_signed())
}

/// Keys with this first byte are internal: clients can neither read nor write them.
pub(super) const RESERVED_PREFIX: u8 = 0;

/// Converts a client's `key` and `range_end` to a key range.
pub(super) fn parse_range(key: &[u8], end: &[u8]) -> Result<KeyRange, Status> {
    if key.is_empty() {
        return Err(Status::invalid("etcdserver: key is not provided"));
    }
    let is_reserved = key[0] == RESERVED_PREFIX;
    // In etcd, an empty `range_end` selects one key, and a single zero byte means no upper bound.
    let end = match end {
        [] if is_reserved => return Err(reserved_key_error()),
        [] => RangeEnd::Alone,
        [RESERVED_PREFIX] => RangeEnd::Open,
        end => RangeEnd::Below(Blob::from(end)),
    };
    Ok(KeyRange {
        first: Blob::from(if is_reserved { &[RESERVED_PREFIX + 1][..] } else { key }),
        end,
    })
}

/// Validates a key that a client wants to write.
pub(super) fn key(key: Vec<u8>) -> Result<Blob, Status> {
    match key.first() {
        None => Err(Status::invalid("etcdserver: key is not provided")),
        Some(&RESERVED_PREFIX) => Err(reserved_key_error()),
        Some(_) => Ok(Blob::from(key)),
    }
}

fn reserved_key_error() -> Status {
    Status::invalid("tenure: keys that begin with a zero byte are reserved")
}

/// Converts a record to etcd's key-value message.
pub(super) fn key_value(entry: Entry) -> KeyValue {
    let Entry { key, record } = entry;
    KeyValue {
        key: key.to_vec(),
        create_revision: to_i64(record.created.get()),
        mod_revision: to_i64(record.changed.get()),
        version: to_i64(record.version),
        value: record.value.to_vec(),
        lease: lease_of(record.session),
    }
}
