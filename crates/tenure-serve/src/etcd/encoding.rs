//! Message encodings: length-prefixed protobuf for gRPC, or JSON.

use hyper::{HeaderMap, body::Bytes, header::HeaderValue};
use serde::{Serialize, de::DeserializeOwned};

use super::status::Status;

/// A message that supports both encodings.
pub(super) trait Message: prost::Message + Default + Serialize + DeserializeOwned {}
impl<T: prost::Message + Default + Serialize + DeserializeOwned> Message for T {}

/// The encoding that a client uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Encoding {
    Grpc,
    Json,
}

impl Encoding {
    /// Encodes one message of a streaming response.
    pub(super) fn encode<T: Message>(self, message: &T) -> Bytes {
        match self {
            Self::Grpc => encode_grpc_frame(message),
            Self::Json => [br#"{"result":"#, &to_json(message)[..], b"}\n"].concat().into(),
        }
    }
}

pub(super) fn encode_grpc_frame<T: Message>(message: &T) -> Bytes {
    let length = message.encoded_len();
    // The header is one byte for "not compressed", and four for the length.
    let mut bytes = Vec::with_capacity(5 + length);
    bytes.push(0);
    bytes.extend_from_slice(&u32::try_from(length).unwrap_or(u32::MAX).to_be_bytes());
    // Encoding into a `Vec` cannot fail.
    let _ = message.encode(&mut bytes);
    bytes.into()
}

pub(super) fn to_json(value: &impl Serialize) -> Vec<u8> {
    // Cannot fail: these types have only string map keys.
    serde_json::to_vec(value).unwrap_or_default()
}

pub(super) fn grpc_trailers(status: Option<&Status>) -> HeaderMap {
    let mut headers = HeaderMap::new();
    let code = status.map_or(0, |status| status.code as i32);
    headers.insert("grpc-status", HeaderValue::from(code));
    let message = status
        .map(|status| percent_encoding::utf8_percent_encode(&status.message, GRPC_MESSAGE_ESCAPES));
    if let Some(message) =
        message.and_then(|encoded| HeaderValue::from_str(&encoded.to_string()).ok())
    {
        headers.insert("grpc-message", message);
    }
    headers
}

/// The bytes to percent-encode in `grpc-message`: control characters and `%`.
const GRPC_MESSAGE_ESCAPES: &percent_encoding::AsciiSet = &percent_encoding::CONTROLS.add(b'%');
