//! Who may ask for what.
//!
//! A page of any web site can make a browser on this machine send requests to this port, and every
//! user of this machine can connect to it. So a request without a token counts only
//!
//! - when it comes from this machine and names it by an address or as `localhost` (the name of a
//!   web site can be made to point here),
//! - and, when it changes something, from the user of this process or root, from no other origin,
//!   and in a form that no page can send elsewhere without asking first.

use std::net::SocketAddr;

use hyper::{
    Method, StatusCode,
    header::{AUTHORIZATION, CONTENT_TYPE, HOST, HeaderMap, ORIGIN},
    http::request::Parts,
};

use super::{problem::Problem, user};
use crate::near::is_called;

/// One connection.
#[derive(Debug, Clone, Copy)]
pub(super) struct Caller {
    /// Where the connection comes from.
    pub(super) other: SocketAddr,
    /// Where the connection arrived.
    pub(super) own: SocketAddr,
    /// The caller showed a certificate that this port trusts.
    pub(super) is_certified: bool,
}

impl Caller {
    fn is_here(&self) -> bool {
        self.other.ip().to_canonical().is_loopback()
    }
}

/// What opens this port to others.
#[derive(Clone)]
pub(super) struct Token {
    /// Schemes of `Authorization`, each with what may follow it.
    accepted: Vec<(&'static str, String)>,
}

impl std::fmt::Debug for Token {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Token")
    }
}

impl Token {
    /// Quotes around a secret may be left out: people do that, and `$(cat FILE)` does not.
    pub(super) fn new(secret: &str) -> Self {
        let unquoted = |quote| secret.strip_prefix(quote)?.strip_suffix(quote);
        let secrets = ['"', '\''].into_iter().filter_map(unquoted).chain([secret]);
        let forms = |secret: &str| {
            let basic = base64(format!("tenure:{secret}").as_bytes());
            [("Bearer", secret.to_owned()), ("Basic", basic)]
        };
        Self { accepted: secrets.flat_map(forms).collect() }
    }

    fn is(&self, shown: &[u8]) -> bool {
        let blank = shown.iter().position(|byte| *byte == b' ').unwrap_or(0);
        let (scheme, shown) = shown.split_at(blank);
        self.accepted.iter().any(|(name, accepted)| {
            scheme.eq_ignore_ascii_case(name.as_bytes())
                && same(shown.trim_ascii(), accepted.as_bytes())
        })
    }
}

/// Takes as long for any two texts of one length.
fn same(one: &[u8], other: &[u8]) -> bool {
    one.len() == other.len() && one.iter().zip(other).fold(0, |sum, (a, b)| sum | (a ^ b)) == 0
}

fn base64(bytes: &[u8]) -> String {
    const LETTERS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let mut text = String::new();
    for chunk in bytes.chunks(3) {
        let byte = |index: usize| u32::from(chunk.get(index).copied().unwrap_or(0));
        let all = byte(0) << 16 | byte(1) << 8 | byte(2);
        for place in 0..4 {
            let letter = LETTERS[(all >> (18 - 6 * place)) as usize & 63];
            text.push(if place <= chunk.len() { char::from(letter) } else { '=' });
        }
    }
    text
}

/// Whether this request may be answered.
pub(super) fn check(
    request: &Parts,
    caller: &Caller,
    token: Option<&Token>,
) -> Result<(), Problem> {
    let changes = !matches!(request.method, Method::GET | Method::HEAD | Method::OPTIONS);
    if changes {
        check_origin(request)?;
    }
    if caller.is_certified {
        return Ok(());
    }
    let shown = request.headers.get(AUTHORIZATION);
    match (token, shown) {
        (Some(token), Some(shown)) if token.is(shown.as_bytes()) => return Ok(()),
        (Some(_), Some(_)) => return Err(unauthorized("the token is wrong")),
        _ => {}
    }
    if !caller.is_here() {
        return Err(unauthorized(
            "the request came to an address other than 127.0.0.1 or localhost",
        ));
    }
    check_host(&request.headers)?;
    if changes && !user::is_ours(caller.other, caller.own) {
        return Err(Problem::new(
            StatusCode::FORBIDDEN,
            "other_user",
            "nothing was changed",
            "only root and the user of this process may contend or operate here",
            "ask as that user, or with a certificate; or start the port with --http-token-file, and give a \
             package a copy of that file in TENURE_HTTP_TOKEN_FILE",
        ));
    }
    Ok(())
}

fn unauthorized(why: &str) -> Problem {
    Problem::new(
        StatusCode::UNAUTHORIZED,
        "unauthorized",
        "this takes a token",
        why,
        "send Authorization: Bearer TOKEN, with what --http-token-file holds, or show a certificate of \
         the CA in --http-certs; a package reads the token from TENURE_HTTP_TOKEN_FILE, and a browser asks \
         for a name and a password: tenure, and the token",
    )
}

fn check_host(headers: &HeaderMap) -> Result<(), Problem> {
    let Some(host) = headers.get(HOST) else { return Ok(()) };
    let host = host.to_str().unwrap_or_default();
    if is_called(host) {
        return Ok(());
    }
    Err(Problem::new(
        StatusCode::MISDIRECTED_REQUEST,
        "other_host",
        "this server does not answer to that name",
        format!("{host:?} may be the name of a web site that points here"),
        "ask for 127.0.0.1 or localhost, or use a token",
    ))
}

/// No page of another site changes anything here.
fn check_origin(request: &Parts) -> Result<(), Problem> {
    let header = |name: &str| request.headers.get(name).map(|value| value.as_bytes());
    let own = |origin: &[u8]| {
        let host = request.headers.get(HOST).map(|host| host.as_bytes()).unwrap_or_default();
        [&b"http://"[..], b"https://"]
            .iter()
            .any(|scheme| origin.strip_prefix(*scheme) == Some(host))
    };
    let foreign = header(ORIGIN.as_str()).is_some_and(|origin| !own(origin))
        || header("sec-fetch-site").is_some_and(|site| site != b"same-origin" && site != b"none");
    if foreign {
        return Err(Problem::new(
            StatusCode::FORBIDDEN,
            "other_origin",
            "nothing was changed",
            "the request comes from a page of another site",
            "use the dashboard of this port, or a program",
        ));
    }
    let kind = request.headers.get(CONTENT_TYPE).map(|kind| kind.as_bytes()).unwrap_or_default();
    // Forms can send other types to anywhere; this one takes a permission that nobody gives.
    let json = kind.split(|byte| *byte == b';').next().unwrap_or_default().trim_ascii();
    if request.method == Method::POST && !json.eq_ignore_ascii_case(b"application/json") {
        return Err(Problem::new(
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            "not_json",
            "nothing was changed",
            "the request does not say that it is JSON",
            "add the header Content-Type: application/json (curl --json '{}')",
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use hyper::Request;

    fn asked(method: &str, headers: &[(&str, &str)]) -> Parts {
        let mut request = Request::builder().method(method).uri("/v1/elections/e/pause");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        request.body(()).unwrap().into_parts().0
    }

    fn from(ip: &str) -> Caller {
        let address = |port| SocketAddr::new(ip.parse().unwrap(), port);
        Caller { other: address(1), own: address(2), is_certified: false }
    }

    fn code(request: &Parts, ip: &str, token: Option<&Token>) -> &'static str {
        check(request, &from(ip), token).err().map_or("ok", |problem| problem.code)
    }

    /// Programs that are made from the description leave out what it does not require.
    #[test]
    fn what_is_refused_without_json_is_described_with_a_body() {
        let described: serde_json::Value =
            serde_json::from_str(include_str!("openapi.json")).unwrap();
        for (path, methods) in described["paths"].as_object().unwrap() {
            if let Some(post) = methods.get("post") {
                assert_eq!(post["requestBody"]["required"], true, "{path}");
            }
        }
        assert_eq!(code(&asked("POST", &[("host", "127.0.0.1")]), "127.0.0.1", None), "not_json");
    }

    #[test]
    fn no_page_of_another_site_changes_anything() {
        let json = ("content-type", "application/json");
        let host = ("host", "127.0.0.1:7480");
        for (headers, expected) in [
            (vec![host, json, ("origin", "http://evil.example")], "other_origin"),
            (vec![host, json, ("origin", "null")], "other_origin"),
            (vec![host, json, ("origin", "http://127.0.0.1:8080")], "other_origin"),
            (vec![host, json, ("sec-fetch-site", "same-site")], "other_origin"),
            (vec![host, ("content-type", "text/plain")], "not_json"),
            (vec![host], "not_json"),
            (vec![("host", "evil.example"), json], "other_host"),
            (vec![("host", "evil.example"), json, ("origin", "http://evil.example")], "other_host"),
            // This request would be let in, but it has no real connection, and so no user.
            (vec![host, json, ("origin", "http://127.0.0.1:7480")], "other_user"),
        ] {
            assert_eq!(code(&asked("POST", &headers), "127.0.0.1", None), expected, "{headers:?}");
        }
        let put = asked("PUT", &[host, ("origin", "http://evil.example")]);
        assert_eq!(code(&put, "127.0.0.1", None), "other_origin");
    }

    #[test]
    fn other_machines_need_the_token() {
        let token = Token::new("secret");
        let with = |shown| asked("GET", &[("host", "n1.example"), ("authorization", shown)]);
        assert_eq!(code(&with("Bearer secret"), "192.0.2.1", Some(&token)), "ok");
        assert_eq!(code(&with("Basic dGVudXJlOnNlY3JldA=="), "192.0.2.1", Some(&token)), "ok");
        for shown in ["bearer secret", "BEARER  secret", "basic dGVudXJlOnNlY3JldA=="] {
            assert_eq!(code(&with(shown), "192.0.2.1", Some(&token)), "ok", "{shown}");
        }
        for shown in ["secret", "Bearer", "Bearer ", "Basic secret", "Token secret"] {
            assert_eq!(code(&with(shown), "192.0.2.1", Some(&token)), "unauthorized", "{shown}");
        }
        assert_eq!(code(&with("Bearer secreT"), "192.0.2.1", Some(&token)), "unauthorized");
        assert_eq!(code(&with("Bearer secret"), "192.0.2.1", None), "unauthorized");
        assert_eq!(code(&asked("GET", &[]), "192.0.2.1", Some(&token)), "unauthorized");
        assert_eq!(code(&asked("GET", &[]), "127.0.0.1", Some(&token)), "ok");
        assert_eq!(code(&asked("GET", &[("host", "[::1]:7480")]), "::1", None), "ok");
        // So does a certificate, and pages of other sites cannot borrow it.
        let certified = Caller { is_certified: true, ..from("192.0.2.1") };
        let page = ("origin", "http://evil.example");
        assert!(check(&asked("PUT", &[]), &certified, None).is_ok());
        assert!(check(&asked("PUT", &[page]), &certified, None).is_err());
    }

    #[test]
    fn quotes_around_a_token_may_be_left_out() {
        for secret in ["\"secret\"", "'secret'"] {
            let token = Token::new(secret);
            assert!(token.is(b"Bearer secret") && token.is(format!("Bearer {secret}").as_bytes()));
        }
        assert!(!Token::new("\"secret").is(b"Bearer secret"));
    }

    /// The node's own user was told that he comes from another machine.
    #[test]
    fn a_request_to_the_outer_address_of_this_machine_hears_of_the_loopback() {
        let refused = check(&asked("GET", &[]), &from("192.0.2.1"), None).unwrap_err();
        assert!(
            refused.why.contains("127.0.0.1") && !refused.why.contains("machine"),
            "{refused:?}"
        );
    }
}
