//! Versioned encoding for the wire and the disk.
//!
//! MessagePack with field names: a reader skips unknown fields and defaults missing ones, so
//! adjacent versions interoperate during a rolling upgrade. Log entries and snapshots must not be
//! read partially. The first byte is therefore the minimum cluster version ([`Versions`]) that a
//! reader must support, and older readers reject the whole value.

#[cfg(test)]
mod tests;

use rmp_serde::Deserializer;
use serde::{
    Deserialize, Serialize,
    de::{DeserializeOwned, IgnoredAny},
};
use tenure_core::ledger::Versions;

/// Maximum nesting depth. The deepest values are nested transactions and their responses: three
/// levels each, for up to [`tenure_core::ledger::records::MAX_STEPS`] transactions.
const MAX_DEPTH: usize = 512;

/// Bytes that this build cannot read. Nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The input is empty.
    #[error("the record is empty")]
    Empty,
    /// Written by a newer build.
    #[error(
        "it was written by a newer version of tenure (format {0}, and this program reads up to \
         {max}): start the newer program again, nothing is damaged",
        max = Versions::SUPPORTED.max
    )]
    Version(u8),
    /// The input is not a valid encoding of the expected type.
    #[error("the record cannot be read: {0}")]
    Malformed(String),
}

/// Initial buffer capacity. Most encoded values fit without a reallocation.
pub const DEFAULT_BUFFER_CAPACITY: usize = 256;

/// Encodes one of this workspace's types so that every version can read it.
#[must_use]
pub fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    encode_for(Versions::FIRST.min, value)
}

/// Like [`encode`], but only readers that support this cluster version accept it.
#[must_use]
pub(crate) fn encode_for<T: Serialize>(version: u16, value: &T) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(DEFAULT_BUFFER_CAPACITY);
    append(version, value, &mut bytes);
    // The buffer stays in the in-memory log.
    bytes.shrink_to_fit();
    bytes
}

/// Like [`encode`], but appends to `bytes`.
pub fn encode_into<T: Serialize>(value: &T, bytes: &mut Vec<u8>) {
    append(Versions::FIRST.min, value, bytes);
}

fn append<T: Serialize>(version: u16, value: &T, bytes: &mut Vec<u8>) {
    bytes.push(u8::try_from(version).unwrap_or(u8::MAX));
    let mut serializer = rmp_serde::Serializer::new(bytes).with_struct_map();
    value.serialize(&mut serializer).expect("our own types always encode into memory");
}

/// Decodes what [`encode`] wrote.
///
/// # Errors
/// [`DecodeError`] for any other input. Never panics, and never allocates more than a small
/// multiple of the input size.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    match bytes.split_first() {
        None => Err(DecodeError::Empty),
        Some((&version, _)) if u16::from(version) > Versions::SUPPORTED.max => {
            Err(DecodeError::Version(version))
        }
        Some((0, _)) => Err(DecodeError::Malformed(String::from("it has no version"))),
        Some((_, body)) => decode_bare(body),
    }
}

/// Decodes MessagePack with field names and no version prefix.
///
/// # Errors
/// [`DecodeError::Malformed`] for any other input, with the same guarantees as [`decode`].
pub fn decode_bare<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, DecodeError> {
    let malformed = |error: rmp_serde::decode::Error| DecodeError::Malformed(error.to_string());
    // `Deserialize` impls preallocate for a list's declared length and recurse as deep as the input
    // does, so validate the whole input first.
    let mut reader = Deserializer::from_read_ref(bytes);
    reader.set_max_depth(MAX_DEPTH + 1);
    IgnoredAny::deserialize(&mut reader).map_err(malformed)?;
    T::deserialize(&mut Deserializer::from_read_ref(bytes)).map_err(malformed)
}
