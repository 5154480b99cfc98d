//! What the URL targets of all stores have in common.

use std::fmt::Display;

use tenure_core::backend::StoreUrl;

use crate::Fuzzer;

/// The password to use in a corpus.
const PASSWORD: &str = "hunter2";

const DICTIONARY: &[&str] = &[
    "://",
    ":",
    "/",
    "?",
    "#",
    "@",
    "&",
    "=",
    ",",
    "[",
    "]",
    "[::1]",
    ".",
    "..",
    "'",
    "\\",
    "%",
    "%2",
    "%20",
    "%2F",
    "%25",
    "%34",
    "%40",
    "%00",
    "%C3",
    "%C3%A9",
    "%C2%85",
    "ms",
    "h",
    "&prefix=",
    "&password=",
    "?ca=",
];

/// Fuzzes a URL parser. If the password of a URL contains `hunter2`, neither the URL nor the
/// parser's error may display it.
pub fn fuzz_store_urls<T, E: Display>(corpus: &[&str], parse: impl Fn(&StoreUrl) -> Result<T, E>) {
    Fuzzer::new(corpus.iter().copied()).dictionary(DICTIONARY).run(|input| {
        let text = String::from_utf8_lossy(input);
        let url = StoreUrl::from(&*text);
        let result = parse(&url);
        let password = url.parts().ok().and_then(|parts| parts.login?.password);
        // A mutation may have copied the word to a part of the URL that is not secret.
        if !is_local_url(&url)
            && password.is_some_and(|password| password.expose().contains(PASSWORD))
            && text.to_lowercase().matches("hunter").count() == 1
        {
            let error = result.as_ref().err().map(ToString::to_string).unwrap_or_default();
            let displayed = format!("{url} {url:?} {} {error}", url.without_secrets());
            assert!(!displayed.contains(PASSWORD), "the password is displayed: {displayed}");
        }
        result.is_ok()
    });
}

/// Whether everything after the scheme is a path or a name, even if it looks like a login.
#[must_use]
pub fn is_local_url(url: &StoreUrl) -> bool {
    matches!(url.scheme(), "file" | "mem" | "tenure+unix")
}
