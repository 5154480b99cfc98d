//! Encodes election names as file names, and decodes paths in URLs.

use std::{
    ffi::OsString,
    os::unix::ffi::{OsStrExt, OsStringExt},
    path::{Path, PathBuf},
};

use tenure_core::ElectionName;

/// Maximum length of a file name without its extension. File systems allow 255 bytes in total.
const MAX_STEM_LEN: usize = 250;
/// A longer name is truncated to this length and followed by a hash.
const SHORTENED_PREFIX_LEN: usize = 230;
/// Separates the prefix from the hash. In a name, this character would be escaped.
const HASH_SEPARATOR: char = '~';

/// Percent-encodes every byte other than letters, digits, `-` and `_`.
pub(super) fn to_file_stem(name: &str) -> String {
    let is_unescaped = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
    let escape = |byte: u8| {
        if is_unescaped(byte) { char::from(byte).to_string() } else { format!("%{byte:02X}") }
    };
    let stem: String = name.bytes().map(escape).collect();
    match stem.len() {
        ..=MAX_STEM_LEN => stem,
        _ => format!("{}{HASH_SEPARATOR}{:016x}", &stem[..SHORTENED_PREFIX_LEN], fnv1a(name)),
    }
}

/// Decodes a file name. Returns `None` for foreign files and shortened names.
pub(super) fn from_file_name(file: &str) -> Option<ElectionName> {
    let stem = file.rsplit_once('.').map(|(stem, _)| stem)?;
    ElectionName::new(String::from_utf8(percent_decode(stem)?).ok()?).ok()
}

/// Whether the election's name was too long for a file name.
pub(super) fn is_shortened(file: &str) -> bool {
    file.contains(HASH_SEPARATOR)
}

/// FNV-1a, which is stable across versions and hosts. Two elections that collide would share a
/// lock, so one would wait for the other.
fn fnv1a(name: &str) -> u64 {
    let mix = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3);
    name.bytes().fold(0xcbf2_9ce4_8422_2325, mix)
}

/// Returns `None` if a `%` is not followed by two hex digits.
fn percent_decode(text: &str) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    let mut rest = text.bytes();
    while let Some(byte) = rest.next() {
        if byte != b'%' {
            bytes.push(byte);
            continue;
        }
        let digits = [rest.next()?, rest.next()?];
        let digits = core::str::from_utf8(&digits).ok()?;
        let is_hex = digits.bytes().all(|digit| digit.is_ascii_hexdigit());
        bytes.push(u8::from_str_radix(digits, 16).ok().filter(|_| is_hex)?);
    }
    Some(bytes)
}

/// Percent-decodes a URL path. A path with an invalid escape is taken literally.
pub(super) fn decode_path(text: &str) -> PathBuf {
    percent_decode(text)
        .map_or_else(|| PathBuf::from(text), |bytes| OsString::from_vec(bytes).into())
}

/// Checks the part of a path that does not exist yet. An unexpanded template or a stray comma would
/// otherwise create a second directory with its own elections and leaders.
pub(super) fn validate_new_path(path: &Path) -> Result<(), String> {
    const PUNCTUATION: &str = "._-+=:@~#&'()";
    let is_valid = |c: char| c.is_alphanumeric() || c == ' ' || PUNCTUATION.contains(c);
    let missing = path.ancestors().take_while(|path| matches!(path.try_exists(), Ok(false)));
    for name in missing.filter_map(Path::file_name).map(|name| name.to_string_lossy()) {
        if let Some(invalid) = name.chars().find(|c| !is_valid(*c)) {
            return Err(format!(
                "the directory {name:?} does not exist, and the {invalid:?} in its name looks like \
                 a typo or an unexpanded template. A new name may contain letters, digits, spaces \
                 and {PUNCTUATION}; for any other, create the directory first"
            ));
        }
    }
    Ok(())
}

/// The encoded forms of a path: with only spaces encoded, and with all reserved characters encoded.
pub(super) fn encoded_variants(path: &Path) -> [PathBuf; 2] {
    let is_space = |byte: u8| byte == b' ';
    let is_reserved = |byte: u8| !byte.is_ascii_alphanumeric() && !b"/-_.~".contains(&byte);
    let encode = |is_encoded: &dyn Fn(u8) -> bool| {
        let bytes = path.as_os_str().as_bytes().iter();
        let encoded = bytes.flat_map(|byte| {
            if is_encoded(*byte) { format!("%{byte:02X}").into_bytes() } else { vec![*byte] }
        });
        PathBuf::from(OsString::from_vec(encoded.collect()))
    };
    [encode(&is_space), encode(&is_reserved)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_round_trip_through_file_names() {
        for name in ["demo", "orders/eu:1", "a.b"] {
            let name = ElectionName::new(name).unwrap();
            let file = format!("{}.lock", to_file_stem(name.as_str()));
            assert!(!file.contains('/'), "{file}");
            assert_eq!(from_file_name(&file), Some(name));
        }
        assert_eq!(from_file_name("a%+1.lock"), None);
    }

    #[test]
    fn file_names_are_bounded_and_distinct() {
        let mut files: Vec<_> =
            (240..=255).map(|length| to_file_stem(&"x".repeat(length))).collect();
        files.extend(["a/".repeat(120), "a/".repeat(121)].iter().map(|name| to_file_stem(name)));
        assert!(files.iter().all(|file| file.len() <= MAX_STEM_LEN), "{files:?}");
        assert_eq!(files[10], "x".repeat(250), "a name at the limit is not shortened");
        assert!(is_shortened(&files[11]) && !is_shortened(&files[10]));
        let count = files.len();
        files.sort();
        files.dedup();
        assert_eq!(files.len(), count);
    }

    #[test]
    fn url_paths_are_percent_decoded() {
        for (text, expected) in [("/a%20b", "/a b"), ("/a b", "/a b"), ("/100%/x", "/100%/x")] {
            assert_eq!(decode_path(text), PathBuf::from(expected));
        }
        let encoded = encoded_variants(Path::new("/a b/ü,c"));
        assert_eq!(encoded, ["/a%20b/ü,c", "/a%20b/%C3%BC%2Cc"].map(PathBuf::from));
    }
}
