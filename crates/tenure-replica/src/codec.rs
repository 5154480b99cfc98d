//! Our own versioned encoding, for the wire and for the disk.
//!
//! MessagePack with field names: a reader skips fields that it does not know and fills in those
//! that it misses, so two neighbouring versions can talk while a cluster is upgraded. Where nothing
//! may be skipped, in the log and in the state that it leads to, the first byte helps: it is the
//! lowest version of the cluster ([`Versions`]) that a reader must speak, and one that does not
//! refuses the whole.

#[cfg(test)]
mod tests;

use rmp_serde::Deserializer;
use serde::{
    Deserialize, Serialize,
    de::{DeserializeOwned, IgnoredAny},
};
use tenure_core::ledger::Versions;

/// What is written deepest are transactions within each other, and their answers: each is three
/// values deep, and there are as many as [`tenure_core::ledger::records::MAX_STEPS`].
const DEPTH: usize = 512;

/// Bytes that this build cannot read. Nothing was changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// There is nothing to read.
    #[error("the record is empty")]
    Empty,
    /// Written by a newer build.
    #[error(
        "it was written by a newer version of tenure (format {0}, and this program reads up to \
         {most}): start the newer program again, nothing is damaged",
        most = Versions::HERE.most
    )]
    Version(u8),
    /// Not what was expected here.
    #[error("the record cannot be read: {0}")]
    Malformed(String),
}

/// Most values fit into so many bytes, so that a buffer need not grow step by step.
pub const USUAL_BYTES: usize = 256;

/// Encodes a value that this workspace defined, for readers that speak the first version.
#[must_use]
pub fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    encode_for(Versions::FIRST.least, value)
}

/// Like [`encode`], for readers that speak this version of the cluster, and for no others.
#[must_use]
pub(crate) fn encode_for<T: Serialize>(version: u16, value: &T) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(USUAL_BYTES);
    append(version, value, &mut bytes);
    // The log keeps it.
    bytes.shrink_to_fit();
    bytes
}

/// Encodes a value that this workspace defined, behind what the buffer holds already.
pub fn encode_into<T: Serialize>(value: &T, bytes: &mut Vec<u8>) {
    append(Versions::FIRST.least, value, bytes);
}

fn append<T: Serialize>(version: u16, value: &T, bytes: &mut Vec<u8>) {
    bytes.push(u8::try_from(version).unwrap_or(u8::MAX));
    let mut serializer = rmp_serde::Serializer::new(bytes).with_struct_map();
    value.serialize(&mut serializer).expect("our own types always encode into memory");
}

/// Decodes what [`encode`] wrote.
///
/// # Errors
/// [`DecodeError`] for anything else; it never panics and never allocates more than a small
/// multiple of `bytes`.
pub fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, DecodeError> {
    match bytes.split_first() {
        None => Err(DecodeError::Empty),
        Some((&version, _)) if u16::from(version) > Versions::HERE.most => {
            Err(DecodeError::Version(version))
        }
        Some((0, _)) => Err(DecodeError::Malformed(String::from("it has no version"))),
        Some((_, body)) => decode_bare(body),
    }
}

/// Decodes MessagePack with field names that no version stands before.
///
/// # Errors
/// [`DecodeError::Malformed`] for anything else, with the same promises as [`decode`].
pub fn decode_bare<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, DecodeError> {
    let malformed = |error: rmp_serde::decode::Error| DecodeError::Malformed(error.to_string());
    // A type makes room for what a list announces, and goes as deep as the bytes do. So all of them are
    // looked at before any type is.
    let mut reader = Deserializer::from_read_ref(bytes);
    reader.set_max_depth(DEPTH + 1);
    IgnoredAny::deserialize(&mut reader).map_err(malformed)?;
    T::deserialize(&mut Deserializer::from_read_ref(bytes)).map_err(malformed)
}
