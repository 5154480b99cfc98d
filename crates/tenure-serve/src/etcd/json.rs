//! How etcd writes its messages as JSON: 64-bit numbers and bytes as text, defaults left out, and
//! names of fields in either spelling when they come in.

use serde::{Deserialize, Deserializer, Serializer, de::DeserializeOwned};
use serde_json::{Map, Value};

/// What is left out.
pub(super) fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

/// Reads a message: `requestPut` is `request_put`, and null is as good as nothing.
pub(super) fn read<T: DeserializeOwned + Default>(text: &[u8]) -> Result<T, serde_json::Error> {
    if text.trim_ascii().is_empty() {
        return Ok(T::default());
    }
    serde_json::from_value(plain(serde_json::from_slice(text)?))
}

/// Like [`read`], for a message that was parsed already.
pub(super) fn understand<T: DeserializeOwned>(message: Value) -> Result<T, serde_json::Error> {
    serde_json::from_value(plain(message))
}

fn plain(value: Value) -> Value {
    match value {
        Value::Object(fields) => {
            let fields = fields.into_iter().filter(|(_, value)| !value.is_null());
            let fields: Map<_, _> =
                fields.map(|(name, value)| (snake(&name), plain(value))).collect();
            Value::Object(fields)
        }
        Value::Array(all) => Value::Array(all.into_iter().map(plain).collect()),
        value => value,
    }
}

/// `requestPut` as `request_put`; `ID` and `TTL` stay.
fn snake(name: &str) -> String {
    if name.starts_with(|first: char| first.is_ascii_uppercase()) {
        return name.to_owned();
    }
    let mut snake = String::with_capacity(name.len() + 4);
    for letter in name.chars() {
        if letter.is_ascii_uppercase() {
            snake.push('_');
        }
        snake.push(letter.to_ascii_lowercase());
    }
    snake
}

/// 64-bit numbers: text when they go out, either when they come in.
pub(super) mod number {
    use core::{fmt::Display, str::FromStr};

    use super::{Deserialize, Deserializer, Serializer, Value};
    use serde::de::Error as _;

    pub(in crate::etcd) fn serialize<T: Display, S: Serializer>(
        number: &T,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.collect_str(number)
    }

    pub(in crate::etcd) fn deserialize<'de, T: FromStr, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<T, D::Error> {
        let text = match Value::deserialize(deserializer)? {
            Value::String(text) => text,
            Value::Number(number) => number.to_string(),
            other => return Err(D::Error::custom(format!("expected a number, found {other}"))),
        };
        text.parse().map_err(|_| {
            D::Error::custom(format!("expected a number of 64 bits in decimal, found {text:?}"))
        })
    }
}

/// Bytes in base64.
pub(super) mod bytes {
    use super::{Deserialize, Deserializer, Serializer, base64};

    pub(in crate::etcd) fn serialize<S: Serializer>(
        bytes: &[u8],
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&base64::encode(bytes))
    }

    pub(in crate::etcd) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Vec<u8>, D::Error> {
        base64::decode(&String::deserialize(deserializer)?)
    }
}

/// Several of them.
pub(super) mod many_bytes {
    use super::{Deserialize, Deserializer, Serializer, base64};

    pub(in crate::etcd) fn serialize<S: Serializer>(
        all: &[Vec<u8>],
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(all.iter().map(|bytes| base64::encode(bytes)))
    }

    pub(in crate::etcd) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Vec<Vec<u8>>, D::Error> {
        let all = Vec::<String>::deserialize(deserializer)?;
        all.iter().map(|text| base64::decode(text)).collect()
    }
}

pub(super) mod base64 {
    use serde::de::Error;

    const LETTERS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";

    pub(in crate::etcd) fn encode(bytes: &[u8]) -> String {
        let mut text = String::with_capacity(bytes.len().div_ceil(3) * 4);
        for three in bytes.chunks(3) {
            let at = |index: usize| u32::from(three.get(index).copied().unwrap_or(0));
            let bits = at(0) << 16 | at(1) << 8 | at(2);
            for letter in 0..4 {
                let index = (bits >> (18 - 6 * letter)) & 63;
                let is_there = letter <= three.len();
                text.push(if is_there { char::from(LETTERS[index as usize]) } else { '=' });
            }
        }
        text
    }

    /// Both alphabets, with or without the padding.
    pub(in crate::etcd) fn decode<E: Error>(text: &str) -> Result<Vec<u8>, E> {
        let letters = text.trim_end_matches('=').as_bytes();
        let mut bytes = Vec::with_capacity(letters.len() * 3 / 4);
        let (mut bits, mut count) = (0_u32, 0);
        for letter in letters {
            let value = match letter {
                b'A'..=b'Z' => letter - b'A',
                b'a'..=b'z' => letter - b'a' + 26,
                b'0'..=b'9' => letter - b'0' + 52,
                b'+' | b'-' => 62,
                b'/' | b'_' => 63,
                _ => return Err(E::custom(format!("{text:?} is not base64"))),
            };
            bits = bits << 6 | u32::from(value);
            count += 6;
            if count >= 8 {
                count -= 8;
                bytes.push(u8::try_from(bits >> count & 0xff).unwrap_or(0));
            }
        }
        if letters.len() % 4 == 1 {
            return Err(E::custom(format!("{text:?} is not base64: it is cut off")));
        }
        Ok(bytes)
    }
}

/// Choices: their names when they go out, names or numbers when they come in.
fn choice<E: serde::de::Error>(value: &Value, names: &[&str]) -> Result<i32, E> {
    let found = match value {
        Value::String(name) => names.iter().position(|it| it == name),
        Value::Number(number) => number.as_u64().and_then(|number| usize::try_from(number).ok()),
        _ => None,
    };
    let found = found.filter(|index| *index < names.len()).and_then(|it| i32::try_from(it).ok());
    found.ok_or_else(|| E::custom(format!("{value} is none of {}", names.join(", "))))
}

macro_rules! choices {
    ($($name:ident: $($choice:literal)*;)*) => {$(
        pub(super) mod $name {
            use super::{Deserialize, Deserializer, Serializer, Value, choice};

            const NAMES: &[&str] = &[$($choice),*];

            pub(in crate::etcd) fn serialize<S: Serializer>(
                value: &i32,
                serializer: S,
            ) -> Result<S::Ok, S::Error> {
                let name = usize::try_from(*value).ok().and_then(|index| NAMES.get(index));
                match name {
                    Some(name) => serializer.serialize_str(name),
                    None => serializer.serialize_i32(*value),
                }
            }

            pub(in crate::etcd) fn deserialize<'de, D: Deserializer<'de>>(
                deserializer: D,
            ) -> Result<i32, D::Error> {
                choice(&Value::deserialize(deserializer)?, NAMES)
            }
        }
    )*};
}

choices! {
    sort_order: "NONE" "ASCEND" "DESCEND";
    sort_target: "KEY" "VERSION" "CREATE" "MOD" "VALUE";
    compare_result: "EQUAL" "GREATER" "LESS" "NOT_EQUAL";
    compare_target: "VERSION" "CREATE" "MOD" "VALUE" "LEASE";
    event_type: "PUT" "DELETE";
}

/// What a watch leaves out.
pub(super) mod filters {
    use super::{Deserialize, Deserializer, Serializer, Value, choice};

    const NAMES: &[&str] = &["NOPUT", "NODELETE"];

    pub(in crate::etcd) fn serialize<S: Serializer>(
        all: &[i32],
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        serializer.collect_seq(all)
    }

    pub(in crate::etcd) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Vec<i32>, D::Error> {
        let all = Vec::<Value>::deserialize(deserializer)?;
        all.iter().map(|value| choice(value, NAMES)).collect()
    }
}

#[cfg(test)]
mod tests {
    use crate::etcd::messages::LeaseRequest;

    /// `etcdctl` shows the id of a lease in hexadecimal.
    #[test]
    fn the_id_of_a_lease_in_hexadecimal_is_told_from_nonsense() {
        let error = super::read::<LeaseRequest>(br#"{"ID":"7727defec83bb555"}"#).unwrap_err();
        assert!(error.to_string().contains("64 bits in decimal"), "{error}");
        assert_eq!(super::read::<LeaseRequest>(br#"{"ID":"77"}"#).unwrap().id, 77);
    }
}
