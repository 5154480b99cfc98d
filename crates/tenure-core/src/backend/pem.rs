//! Certificates and keys as they come: saved by Notepad, indented, or not in PEM at all.

use alloc::{borrow::ToOwned, format, string::String, vec::Vec};
use core::fmt::Write as _;

/// What a file is to hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Pem {
    /// One certificate or more.
    Certificates,
    /// A private key.
    Key,
}

/// Reads such a file: PEM, whatever an editor has done to it, or one certificate in DER. Gives
/// plain PEM.
///
/// # Errors
/// Why there is nothing of that kind in it, and what to do, in words that follow the file's name.
pub fn pem(bytes: &[u8], what: Pem) -> Result<Vec<u8>, String> {
    let (label, kind) = match what {
        Pem::Certificates => ("CERTIFICATE-----", "certificate"),
        Pem::Key => ("PRIVATE KEY-----", "private key"),
    };
    if bytes.iter().all(u8::is_ascii_whitespace) {
        return Err(format!("is empty: it should hold a {kind} in PEM (-----BEGIN ...)"));
    }
    if what == Pem::Certificates && is_certificate(bytes) {
        return Ok(armoured(bytes));
    }
    let text = saved_text(bytes).unwrap_or_default();
    // Encrypted keys have a label of their own.
    if what == Pem::Key && text.contains("ENCRYPTED") {
        let why = "is protected by a passphrase, and nobody is there to type it: openssl pkey -in \
                   FILE -out NEW writes it without one";
        return Err(why.to_owned());
    }
    if !text.lines().any(|line| line.trim().starts_with("-----BEGIN") && line.contains(label)) {
        return Err(match what {
            Pem::Certificates => {
                String::from("holds no certificate, neither in PEM (-----BEGIN ...) nor in DER")
            }
            Pem::Key => String::from(
                "holds no private key in PEM (-----BEGIN ...): openssl pkey -inform der -in FILE \
                 -out NEW converts one from DER",
            ),
        });
    }
    let mut plain = String::new();
    for line in text.lines() {
        plain.push_str(line.trim());
        plain.push('\n');
    }
    Ok(plain.into_bytes())
}

/// What to do when the two ends of an encrypted connection do not trust each other, by the words of rustls.
/// None when that is not the trouble. Asked again, both would say the same.
#[must_use]
pub fn distrust(said: &str) -> Option<&'static str> {
    let alert = said.split("received fatal alert: ").nth(1);
    if said.contains("invalid peer certificate") {
        Some("?ca=FILE names the certificates to trust")
    } else if alert.is_some_and(|it| it.contains("Certificate") || it.starts_with("UnknownCA")) {
        Some("it asks this end for a certificate that it trusts: ?cert=FILE&key=FILE")
    } else {
        None
    }
}

/// The text of a file as editors and PowerShell save it: in UTF-8, or in UTF-16 when the mark in front says so.
/// Other bytes become U+FFFD. None for broken UTF-16.
#[must_use]
pub fn saved_text(bytes: &[u8]) -> Option<String> {
    let wide = |pair: fn([u8; 2]) -> u16| {
        let units = bytes[2..].chunks_exact(2).map(|unit| pair([unit[0], unit[1]]));
        char::decode_utf16(units).collect::<Result<String, _>>().ok()
    };
    match bytes {
        [0xff, 0xfe, ..] => wide(u16::from_le_bytes),
        [0xfe, 0xff, ..] => wide(u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, text @ ..] | text => {
            // Comments between certificates may be in any language and encoding.
            Some(String::from_utf8_lossy(text).into_owned())
        }
    }
}

/// Whether the bytes are a certificate in DER: a sequence that begins with a sequence. Other things
/// in DER, such as key stores, begin with a number.
fn is_certificate(bytes: &[u8]) -> bool {
    matches!(bytes, [0x30, 0x82, _, _, 0x30, ..] | [0x30, 0x81, _, 0x30, ..])
}

fn armoured(der: &[u8]) -> Vec<u8> {
    const DIGITS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let mut text = String::from("-----BEGIN CERTIFICATE-----\n");
    for line in der.chunks(48) {
        for group in line.chunks(3) {
            let byte = |at: usize| u32::from(group.get(at).copied().unwrap_or(0));
            let bits = (byte(0) << 16) | (byte(1) << 8) | byte(2);
            for digit in 0..4 {
                let value = (bits >> (18 - 6 * digit)) & 63;
                let value = char::from(DIGITS[usize::try_from(value).unwrap_or(0)]);
                text.push(if digit <= group.len() { value } else { '=' });
            }
        }
        text.push('\n');
    }
    // Writing to a text cannot fail.
    let _ = writeln!(text, "-----END CERTIFICATE-----");
    text.into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLAIN: &str = "-----BEGIN CERTIFICATE-----\nMIIB\n-----END CERTIFICATE-----\n";

    fn certificates(bytes: &[u8]) -> String {
        String::from_utf8(pem(bytes, Pem::Certificates).expect("certificates")).expect("text")
    }

    #[test]
    fn what_editors_do_is_undone() {
        let marked = [b"\xef\xbb\xbf", PLAIN.as_bytes()].concat();
        let windows = PLAIN.replace('\n', "\r\n");
        let indented = PLAIN.replace('\n', "\n    ");
        let units: Vec<u8> = PLAIN.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let wide = [&b"\xff\xfe"[..], &units].concat();
        for given in [PLAIN.as_bytes(), &marked, windows.as_bytes(), indented.as_bytes(), &wide] {
            assert_eq!(certificates(given).trim(), PLAIN.trim());
        }
    }

    #[test]
    fn der_becomes_pem() {
        let der = [0x30, 0x81, 0x03, 0x30, 0x01, 0x02];
        let made = certificates(&der);
        assert_eq!(made, "-----BEGIN CERTIFICATE-----\nMIEDMAEC\n-----END CERTIFICATE-----\n");
        assert!(certificates(&[&der[..], &[7]].concat()).contains("MIEDMAECBw==\n"));
        assert!(certificates(&[&der[..], &[7, 8]].concat()).contains("MIEDMAECBwg=\n"));
    }

    #[test]
    fn what_holds_none_is_told() {
        let why = |bytes: &[u8], what| pem(bytes, what).expect_err("nothing");
        assert!(why(b" \n", Pem::Certificates).contains("empty"));
        assert!(why(b"hello", Pem::Certificates).contains("no certificate"));
        assert!(why(PLAIN.as_bytes(), Pem::Key).contains("no private key"));
        let locked = b"-----BEGIN ENCRYPTED PRIVATE KEY-----\nx\n";
        assert!(why(locked, Pem::Key).contains("passphrase"));
    }
}
