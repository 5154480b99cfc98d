//! Names of elections as names of files, and paths as parts of URLs.

use std::{
    ffi::OsString,
    os::unix::ffi::{OsStrExt, OsStringExt},
    path::{Path, PathBuf},
};

use tenure_core::ElectionName;

/// Longest name of a file without its extension: file systems allow 255 bytes in all.
const LONGEST: usize = 250;
/// So much of a longer one is kept; the rest becomes a number.
const KEPT: usize = 230;
/// Stands between the two. No name has it: it would have been escaped.
const SHORTENED: char = '~';

/// A name as a file name: what is not a letter, a digit, `-` or `_` becomes `%` and two digits.
pub(super) fn escaped(name: &str) -> String {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
    let escape = |byte: u8| match plain(byte) {
        true => char::from(byte).to_string(),
        false => format!("%{byte:02X}"),
    };
    let file: String = name.bytes().map(escape).collect();
    match file.len() {
        ..=LONGEST => file,
        _ => format!("{}{SHORTENED}{:016x}", &file[..KEPT], number(name)),
    }
}

/// The name again; none for a file that is not ours, or whose name was shortened.
pub(super) fn unescaped(file: &str) -> Option<ElectionName> {
    let stem = file.rsplit_once('.').map(|(stem, _)| stem)?;
    ElectionName::new(String::from_utf8(decoded(stem)?).ok()?).ok()
}

/// Whether the name of an election was too long for that of its file.
pub(super) fn is_shortened(file: &str) -> bool {
    file.contains(SHORTENED)
}

/// FNV-1a: the same in every version, on every machine. Two elections that share one would also
/// share their lock, so one would wait for the other.
fn number(name: &str) -> u64 {
    let mix = |sum: u64, byte: u8| (sum ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3);
    name.bytes().fold(0xcbf2_9ce4_8422_2325, mix)
}

/// What `%` and two digits stand for; none when something else follows a `%`.
fn decoded(text: &str) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    let mut rest = text.bytes();
    while let Some(byte) = rest.next() {
        if byte != b'%' {
            bytes.push(byte);
            continue;
        }
        let digits = [rest.next()?, rest.next()?];
        let digits = core::str::from_utf8(&digits).ok()?;
        let plain = digits.bytes().all(|digit| digit.is_ascii_hexdigit());
        bytes.push(u8::from_str_radix(digits, 16).ok().filter(|_| plain)?);
    }
    Some(bytes)
}

/// The path that a URL names, as in every URL: `%20` is a space. A `%` that means nothing is one.
pub(super) fn path(text: &str) -> PathBuf {
    decoded(text).map_or_else(|| PathBuf::from(text), |bytes| OsString::from_vec(bytes).into())
}

/// Checks the part of a path that does not exist yet. A template that nobody expanded, or a stray
/// comma, would otherwise create a second directory with elections and leaders of its own.
pub(super) fn check_new(path: &Path) -> Result<(), String> {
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

/// How a URL may spell that path: with its blanks encoded, or with all that is not plain.
pub(super) fn spellings(path: &Path) -> [PathBuf; 2] {
    let blanks = |byte: u8| byte == b' ';
    let strange = |byte: u8| !byte.is_ascii_alphanumeric() && !b"/-_.~".contains(&byte);
    let spell = |is_encoded: &dyn Fn(u8) -> bool| {
        let bytes = path.as_os_str().as_bytes().iter();
        let spelled = bytes.flat_map(|byte| match is_encoded(*byte) {
            true => format!("%{byte:02X}").into_bytes(),
            false => vec![*byte],
        });
        PathBuf::from(OsString::from_vec(spelled.collect()))
    };
    [spell(&blanks), spell(&strange)]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_survive_as_file_names() {
        for name in ["demo", "orders/eu:1", "a.b"] {
            let name = ElectionName::new(name).unwrap();
            let file = format!("{}.lock", escaped(name.as_str()));
            assert!(!file.contains('/'), "{file}");
            assert_eq!(unescaped(&file), Some(name));
        }
        assert_eq!(unescaped("a%+1.lock"), None);
    }

    #[test]
    fn every_name_fits_into_a_file_name_and_no_two_into_one() {
        let mut files: Vec<_> = (240..=255).map(|length| escaped(&"x".repeat(length))).collect();
        files.extend(["a/".repeat(120), "a/".repeat(121)].iter().map(|name| escaped(name)));
        assert!(files.iter().all(|file| file.len() <= LONGEST), "{files:?}");
        assert_eq!(files[10], "x".repeat(250), "what fitted before keeps its name");
        assert!(is_shortened(&files[11]) && !is_shortened(&files[10]));
        let count = files.len();
        files.sort();
        files.dedup();
        assert_eq!(files.len(), count);
    }

    #[test]
    fn a_path_means_the_same_as_in_every_url() {
        for (text, expected) in [("/a%20b", "/a b"), ("/a b", "/a b"), ("/100%/x", "/100%/x")] {
            assert_eq!(path(text), PathBuf::from(expected));
        }
        let spelled = spellings(Path::new("/a b/ü,c"));
        assert_eq!(spelled, ["/a%20b/ü,c", "/a%20b/%C3%BC%2Cc"].map(PathBuf::from));
    }
}
