//! The bytes of every frame, log entry and snapshot that a release wrote.
//!
//! The codec writes the names of fields and variants. A rename without its `#[serde(rename)]` passes
//! every test whose two ends are one build, and with `serde(default)` it loses the value in silence.
//! So today's code must decode each recorded value, and encode it to the same bytes.
#![allow(clippy::unwrap_used)]

mod generator;
mod samples;

use std::{env, fmt::Write as _, fs, path::Path};

use base64::{Engine, engine::general_purpose::STANDARD as BASE64};
use rmpv::Value;
use serde::{Serialize, de::DeserializeOwned};
use tenure_core::ledger::Ledger;
use tenure_quorum::{
    storage::Backup,
    wire::{ClientFrame, Hello, HelloResponse, NodeFrame},
};
use tenure_replica::{DecodeError, MemberProposal, PeerFrame, Proposal, decode, encode};

/// One file for each release. A line has the name of a format, and a value in Base64.
const RECORDINGS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/released/formats");

/// Keys that today's code no longer writes. The last release accepts each value without them.
const DROPPED_KEYS: [&str; 2] = ["near", "reads_boards"];

/// A type that is encoded as a whole.
struct Format {
    name: &'static str,
    round_trip: fn(&[u8]) -> Result<Vec<u8>, DecodeError>,
    samples: fn() -> Vec<Vec<u8>>,
}

const fn format<T: Serialize + DeserializeOwned>(name: &'static str) -> Format {
    let round_trip = |bytes: &[u8]| decode::<T>(bytes).map(|value| encode(&value));
    Format { name, round_trip, samples: samples::covering::<T> }
}

const FORMATS: [Format; 9] = [
    format::<Hello>("hello"),
    format::<HelloResponse>("hello_response"),
    format::<ClientFrame>("client_frame"),
    format::<NodeFrame>("node_frame"),
    format::<PeerFrame>("peer_frame"),
    format::<Proposal>("command_entry"),
    format::<MemberProposal>("membership_entry"),
    format::<Ledger>("snapshot"),
    format::<Backup>("backup"),
];

/// Parses the MessagePack after the version byte.
fn parse(bytes: &[u8]) -> Value {
    rmpv::decode::read_value(&mut &bytes[1..]).unwrap()
}

fn remove_dropped_keys(value: &mut Value) {
    if let Value::Map(fields) = value {
        fields.retain(|(key, _)| !key.as_str().is_some_and(|key| DROPPED_KEYS.contains(&key)));
        fields.iter_mut().for_each(|(_, value)| remove_dropped_keys(value));
    }
}

fn without_dropped_keys(recorded: &[u8]) -> Vec<u8> {
    let mut value = parse(recorded);
    remove_dropped_keys(&mut value);
    let mut bytes = vec![recorded[0]];
    rmpv::encode::write_value(&mut bytes, &value).unwrap();
    bytes
}

#[test]
fn recorded_values_decode_and_encode_to_the_same_bytes() {
    let files = Vec::from_iter(fs::read_dir(RECORDINGS).unwrap().map(|file| file.unwrap().path()));
    assert!(!files.is_empty(), "{RECORDINGS} is empty");
    for file in files {
        for (line, number) in fs::read_to_string(&file).unwrap().lines().zip(1..) {
            let (name, text) = line.split_once(' ').unwrap();
            let format = FORMATS.iter().find(|format| format.name == name).unwrap();
            let recorded = BASE64.decode(text).unwrap();
            let context = format!("{}:{number}\nrecorded: {}", file.display(), parse(&recorded));
            let encoded =
                (format.round_trip)(&recorded).unwrap_or_else(|error| panic!("{context}\n{error}"));
            let is_same = encoded == without_dropped_keys(&recorded);
            assert!(is_same, "{context}\n encoded: {}", parse(&encoded));
        }
    }
}

/// With `TENURE_RECORD_FORMATS=COMMIT`, this also writes the recording of a release.
#[test]
fn samples_cover_every_field_and_variant() {
    let mut recording = String::new();
    for format in &FORMATS {
        for sample in (format.samples)() {
            writeln!(recording, "{} {}", format.name, BASE64.encode(sample)).unwrap();
        }
    }
    if let Ok(commit) = env::var("TENURE_RECORD_FORMATS") {
        fs::write(Path::new(RECORDINGS).join(format!("{commit}.txt")), recording).unwrap();
    }
}
