//! Tolerant parsing of certificates and keys: saved by Notepad, indented, or in DER.

use alloc::{borrow::ToOwned, format, string::String, vec::Vec};

use base64::{Engine, prelude::BASE64_STANDARD};

/// The expected content of a PEM file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PemKind {
    /// One or more certificates.
    Certificates,
    /// A private key.
    Key,
}

/// Converts a file to plain PEM. Accepts PEM with a BOM, UTF-16, CRLF or indentation, or one
/// certificate in DER.
///
/// # Errors
/// What is wrong and how to fix it, worded to follow the file name.
pub fn normalize_pem(bytes: &[u8], expected: PemKind) -> Result<Vec<u8>, String> {
    let (label, kind) = match expected {
        PemKind::Certificates => ("CERTIFICATE-----", "certificate"),
        PemKind::Key => ("PRIVATE KEY-----", "private key"),
    };
    if bytes.iter().all(u8::is_ascii_whitespace) {
        return Err(format!("is empty: it should contain a {kind} in PEM (-----BEGIN ...)"));
    }
    if expected == PemKind::Certificates && is_der_certificate(bytes) {
        return Ok(der_to_pem(bytes));
    }
    let text = decode_text(bytes).unwrap_or_default();
    // Encrypted keys have a label of their own.
    if expected == PemKind::Key && text.contains("ENCRYPTED") {
        let reason = "is protected by a passphrase, which is not supported: openssl pkey -in \
                   FILE -out NEW writes it without one";
        return Err(reason.to_owned());
    }
    if !text.lines().any(|line| line.trim().starts_with("-----BEGIN") && line.contains(label)) {
        return Err(match expected {
            PemKind::Certificates => {
                String::from("contains no certificate, neither in PEM (-----BEGIN ...) nor in DER")
            }
            PemKind::Key => String::from(
                "contains no private key in PEM (-----BEGIN ...): openssl pkey -inform der -in \
                 FILE -out NEW converts one from DER",
            ),
        });
    }
    let mut normalized = String::new();
    for line in text.lines() {
        normalized.push_str(line.trim());
        normalized.push('\n');
    }
    Ok(normalized.into_bytes())
}

/// Returns a hint if this rustls error message means that the client or the server rejected a
/// certificate. Retrying such a connection does not help.
#[must_use]
pub fn tls_error_hint(error: &str) -> Option<&'static str> {
    let alert = error.split("received fatal alert: ").nth(1);
    if error.contains("invalid peer certificate") {
        Some(if error.contains("not valid for name") {
            "the host must be in the subjectAltName of the server's certificate"
        } else if error.contains("certificate expired") || error.contains("not valid yet") {
            "renew the server's certificate, or correct this host's clock"
        } else if error.contains("CertVersion") {
            "the server has an X.509 v1 certificate: reissue it with a subjectAltName"
        } else {
            "?ca=FILE names the certificates to trust"
        })
    } else if alert
        .is_some_and(|alert| alert.contains("Certificate") || alert.starts_with("UnknownCA"))
    {
        Some("the server requires a client certificate that it trusts: ?cert=FILE&key=FILE")
    } else {
        None
    }
}

/// Decodes a text file as editors and PowerShell save it: UTF-8, or UTF-16 with a BOM. Invalid
/// UTF-8 becomes U+FFFD. Returns `None` for invalid UTF-16.
#[must_use]
pub fn decode_text(bytes: &[u8]) -> Option<String> {
    let utf16 = |decode_unit: fn([u8; 2]) -> u16| {
        let units = bytes[2..].as_chunks().0.iter().copied().map(decode_unit);
        char::decode_utf16(units).collect::<Result<String, _>>().ok()
    };
    match bytes {
        [0xff, 0xfe, ..] => utf16(u16::from_le_bytes),
        [0xfe, 0xff, ..] => utf16(u16::from_be_bytes),
        [0xef, 0xbb, 0xbf, text @ ..] | text => {
            // Comments between certificates may be in any language and encoding.
            Some(String::from_utf8_lossy(text).into_owned())
        }
    }
}

/// Whether the bytes are a DER certificate: a SEQUENCE that starts with a SEQUENCE. Other DER
/// objects, such as key stores, start with an INTEGER.
fn is_der_certificate(bytes: &[u8]) -> bool {
    matches!(bytes, [0x30, 0x82, _, _, 0x30, ..] | [0x30, 0x81, _, 0x30, ..])
}

fn der_to_pem(der: &[u8]) -> Vec<u8> {
    let lines: String = der.chunks(48).map(|line| BASE64_STANDARD.encode(line) + "\n").collect();
    format!("-----BEGIN CERTIFICATE-----\n{lines}-----END CERTIFICATE-----\n").into_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLAIN: &str = "-----BEGIN CERTIFICATE-----\nMIIB\n-----END CERTIFICATE-----\n";

    fn certificates(bytes: &[u8]) -> String {
        String::from_utf8(normalize_pem(bytes, PemKind::Certificates).expect("certificates"))
            .expect("text")
    }

    #[test]
    fn bom_crlf_indentation_and_utf16_are_normalized() {
        let with_bom = [b"\xef\xbb\xbf", PLAIN.as_bytes()].concat();
        let windows = PLAIN.replace('\n', "\r\n");
        let indented = PLAIN.replace('\n', "\n    ");
        let units: Vec<u8> = PLAIN.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let utf16 = [&b"\xff\xfe"[..], &units].concat();
        for input in [PLAIN.as_bytes(), &with_bom, windows.as_bytes(), indented.as_bytes(), &utf16]
        {
            assert_eq!(certificates(input).trim(), PLAIN.trim());
        }
    }

    #[test]
    fn der_becomes_pem() {
        let der = [0x30, 0x81, 0x03, 0x30, 0x01, 0x02];
        let converted = certificates(&der);
        assert_eq!(converted, "-----BEGIN CERTIFICATE-----\nMIEDMAEC\n-----END CERTIFICATE-----\n");
        assert!(certificates(&[&der[..], &[7]].concat()).contains("MIEDMAECBw==\n"));
        assert!(certificates(&[&der[..], &[7, 8]].concat()).contains("MIEDMAECBwg=\n"));
    }

    #[test]
    fn unusable_input_is_rejected_with_a_reason() {
        let error =
            |bytes: &[u8], expected| normalize_pem(bytes, expected).expect_err("invalid input");
        assert!(error(b" \n", PemKind::Certificates).contains("empty"));
        assert!(error(b"hello", PemKind::Certificates).contains("no certificate"));
        assert!(error(PLAIN.as_bytes(), PemKind::Key).contains("no private key"));
        let encrypted = b"-----BEGIN ENCRYPTED PRIVATE KEY-----\nx\n";
        assert!(error(encrypted, PemKind::Key).contains("passphrase"));
    }
}
