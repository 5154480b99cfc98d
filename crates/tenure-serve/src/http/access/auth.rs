//! Access control for the HTTP port.
//!
//! Any web page can make a local browser send requests to this port, and any local user can connect
//! to it. So a request without a token or a client certificate is accepted only
//!
//! - if it comes from this host, and its `Host` is an IP address or `localhost` (a web site's name
//!   could be rebound to this host),
//! - and, for a write or on a private port, if it comes from this process's user or root.
//!
//! Every write must also be same-origin, and have a form that browsers do not send cross-origin without a
//! CORS preflight.

use base64::{Engine, prelude::BASE64_STANDARD};
use hyper::{
    Method,
    header::{AUTHORIZATION, CONTENT_TYPE, HOST, HeaderMap, ORIGIN},
    http::request::Parts,
};
use subtle::ConstantTimeEq;

use super::caller::{Caller, is_same_user_or_root};
use crate::{
    http::wire::{ErrorCode, Problem},
    local_node::is_ip_or_localhost,
};

/// The secrets that grant access to this port.
#[derive(Clone)]
pub(crate) struct AcceptedTokens {
    /// The accepted `Authorization` schemes, each with its credentials.
    accepted_credentials: Vec<(&'static str, String)>,
}

impl std::fmt::Debug for AcceptedTokens {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Token")
    }
}

impl AcceptedTokens {
    /// Accepts each of the secrets: as a bearer token, and as the password of the user `tenure`.
    pub(super) fn any_of(secrets: &[String]) -> Self {
        let to_credentials = |secret: &String| {
            let basic = BASE64_STANDARD.encode(format!("tenure:{secret}"));
            [("Bearer", secret.clone()), ("Basic", basic)]
        };
        Self { accepted_credentials: secrets.iter().flat_map(to_credentials).collect() }
    }

    pub(super) fn accepts(&self, authorization: &[u8]) -> bool {
        let space = authorization.iter().position(|byte| *byte == b' ').unwrap_or(0);
        let (scheme, credentials) = authorization.split_at(space);
        self.accepted_credentials.iter().any(|(name, accepted)| {
            scheme.eq_ignore_ascii_case(name.as_bytes())
                && credentials.trim_ascii().ct_eq(accepted.as_bytes()).into()
        })
    }
}

/// Applies the rules above. `token` holds the port's secrets, if it has any and the request presents one.
pub(crate) fn authorize(
    request: &Parts,
    caller: &Caller,
    token: Option<&AcceptedTokens>,
) -> Result<(), Problem> {
    let is_write = !matches!(request.method, Method::GET | Method::HEAD | Method::OPTIONS);
    if is_write {
        refuse_cross_site(request)?;
    }
    if caller.has_client_cert {
        return Ok(());
    }
    let authorization = request.headers.get(AUTHORIZATION);
    match (token, authorization) {
        (Some(token), Some(authorization)) if token.accepts(authorization.as_bytes()) => {
            return Ok(());
        }
        (Some(_), Some(_)) => return Err(unauthorized("invalid token")),
        _ => {}
    }
    if !caller.is_local() {
        return Err(unauthorized(
            "the request came to an address other than 127.0.0.1 or localhost",
        ));
    }
    check_host(&request.headers)?;
    if (is_write || caller.is_private) && !is_same_user_or_root(caller.peer, caller.local) {
        return Err(Problem::new(
            ErrorCode::OtherUser,
            "request refused",
            "only root and the user of this process may contend or operate here",
            "send the request as that user, or with a certificate; or start the server with \
             --http-token-file, and give the client package a copy of that file in \
             TENURE_HTTP_TOKEN_FILE",
        ));
    }
    Ok(())
}

fn unauthorized(reason: &str) -> Problem {
    Problem::new(
        ErrorCode::Unauthorized,
        "this request needs a token",
        reason,
        "send Authorization: Bearer TOKEN, with the contents of --http-token-file, or present a \
         certificate from the CA in --http-certs; a client package reads the token from \
         TENURE_HTTP_TOKEN_FILE, and a browser asks for a name and a password: tenure, and the \
         token",
    )
}

fn check_host(headers: &HeaderMap) -> Result<(), Problem> {
    let Some(host) = headers.get(HOST) else { return Ok(()) };
    let host = host.to_str().unwrap_or_default();
    if is_ip_or_localhost(host) {
        return Ok(());
    }
    Err(Problem::new(
        ErrorCode::OtherHost,
        "this server does not accept that host name",
        format!("{host:?} may be the name of a web site that points here"),
        "connect to 127.0.0.1 or localhost, or use a token",
    ))
}

/// Refuses a write that comes from another site, or has a form that a browser would send from one.
fn refuse_cross_site(request: &Parts) -> Result<(), Problem> {
    let header = |name: &str| request.headers.get(name).map(|value| value.as_bytes());
    let is_same_origin = |origin: &[u8]| {
        let host = header(HOST.as_str()).unwrap_or_default();
        [&b"http://"[..], b"https://"]
            .iter()
            .any(|scheme| origin.strip_prefix(*scheme) == Some(host))
    };
    let is_cross_site = header(ORIGIN.as_str()).is_some_and(|origin| !is_same_origin(origin))
        || header("sec-fetch-site").is_some_and(|site| site != b"same-origin" && site != b"none");
    if is_cross_site {
        return Err(Problem::new(
            ErrorCode::OtherOrigin,
            "request refused",
            "the request comes from a page of another site",
            "use the dashboard of this port, or a program",
        ));
    }
    let content_type = header(CONTENT_TYPE.as_str()).unwrap_or_default();
    // Forms can post other types anywhere. JSON needs a CORS preflight, which this server never
    // grants.
    let media_type =
        content_type.split(|byte| *byte == b';').next().unwrap_or_default().trim_ascii();
    if request.method == Method::POST && !media_type.eq_ignore_ascii_case(b"application/json") {
        return Err(Problem::new(
            ErrorCode::NotJson,
            "request refused",
            "the request's content type is not JSON",
            "add the header Content-Type: application/json (curl --json '{}')",
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::net::SocketAddr;

    use hyper::Request;

    use super::*;

    fn request(method: &str, headers: &[(&str, &str)]) -> Parts {
        let mut request = Request::builder().method(method).uri("/v1/elections/e/pause");
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        request.body(()).unwrap().into_parts().0
    }

    fn caller_at(ip: &str) -> Caller {
        let address = |port| SocketAddr::new(ip.parse().unwrap(), port);
        Caller { peer: address(1), local: address(2), has_client_cert: false, is_private: false }
    }

    fn code(request: &Parts, ip: &str, token: Option<&AcceptedTokens>) -> &'static str {
        authorize(request, &caller_at(ip), token)
            .err()
            .map_or("ok", |problem| problem.code.status_and_name().1)
    }

    /// Generated clients omit a body that the specification does not require.
    #[test]
    fn openapi_requires_a_body_for_every_post() {
        let spec: serde_json::Value =
            serde_json::from_str(include_str!("../api/openapi.json")).unwrap();
        for (path, methods) in spec["paths"].as_object().unwrap() {
            if let Some(post) = methods.get("post") {
                assert_eq!(post["requestBody"]["required"], true, "{path}");
            }
        }
        assert_eq!(code(&request("POST", &[("host", "127.0.0.1")]), "127.0.0.1", None), "not_json");
    }

    #[test]
    fn cross_site_writes_are_refused() {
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
            // This request passes the other checks, but has no real connection and therefore no
            // uid.
            (vec![host, json, ("origin", "http://127.0.0.1:7480")], "other_user"),
        ] {
            assert_eq!(
                code(&request("POST", &headers), "127.0.0.1", None),
                expected,
                "{headers:?}"
            );
        }
        let put = request("PUT", &[host, ("origin", "http://evil.example")]);
        assert_eq!(code(&put, "127.0.0.1", None), "other_origin");
    }

    #[test]
    fn remote_callers_need_a_token_or_certificate() {
        let token = AcceptedTokens::any_of(&[String::from("secret")]);
        let with_authorization = |authorization| {
            request("GET", &[("host", "n1.example"), ("authorization", authorization)])
        };
        assert_eq!(code(&with_authorization("Bearer secret"), "192.0.2.1", Some(&token)), "ok");
        assert_eq!(
            code(&with_authorization("Basic dGVudXJlOnNlY3JldA=="), "192.0.2.1", Some(&token)),
            "ok"
        );
        for authorization in ["bearer secret", "BEARER  secret", "basic dGVudXJlOnNlY3JldA=="] {
            assert_eq!(
                code(&with_authorization(authorization), "192.0.2.1", Some(&token)),
                "ok",
                "{authorization}"
            );
        }
        for authorization in ["secret", "Bearer", "Bearer ", "Basic secret", "Token secret"] {
            assert_eq!(
                code(&with_authorization(authorization), "192.0.2.1", Some(&token)),
                "unauthorized",
                "{authorization}"
            );
        }
        assert_eq!(
            code(&with_authorization("Bearer secreT"), "192.0.2.1", Some(&token)),
            "unauthorized"
        );
        assert_eq!(code(&with_authorization("Bearer secret"), "192.0.2.1", None), "unauthorized");
        assert_eq!(code(&request("GET", &[]), "192.0.2.1", Some(&token)), "unauthorized");
        assert_eq!(code(&request("GET", &[]), "127.0.0.1", Some(&token)), "ok");
        assert_eq!(code(&request("GET", &[("host", "[::1]:7480")]), "::1", None), "ok");
        // A certificate also grants access, but not to cross-site requests.
        let certified = Caller { has_client_cert: true, ..caller_at("192.0.2.1") };
        let page = ("origin", "http://evil.example");
        assert!(authorize(&request("PUT", &[]), &certified, None).is_ok());
        assert!(authorize(&request("PUT", &[page]), &certified, None).is_err());
    }

    /// Regression: the node's own user was told that the request came from another machine.
    #[test]
    fn non_loopback_refusal_suggests_the_loopback_address() {
        let refused = authorize(&request("GET", &[]), &caller_at("192.0.2.1"), None).unwrap_err();
        assert!(
            refused.detail.contains("127.0.0.1") && !refused.detail.contains("machine"),
            "{refused:?}"
        );
    }
}
