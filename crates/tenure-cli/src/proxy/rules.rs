//! Maps a request to its election and token. Pure.

use hyper::{HeaderMap, Method, Uri, header::HeaderName};
use tenure_core::{ElectionName, Token};

use super::{
    path::canonical_path,
    rejection::{ELECTION_HEADER, Rejection},
};

/// Headers that can make an upstream use a different path.
const PATH_OVERRIDE_HEADERS: [&str; 2] = ["x-original-url", "x-rewrite-url"];
/// WebDAV writes a copy to the path in this header, in addition to the request path.
const DESTINATION_HEADER: &str = "destination";
/// Headers that can turn a method that needs no token into one that does.
const METHOD_OVERRIDE_HEADERS: [&str; 3] =
    ["x-http-method-override", "x-http-method", "x-method-override"];

/// A path prefix, and the election whose leader may write under it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Route {
    pub(crate) prefix: String,
    pub(crate) election: ElectionName,
}

/// The guarded routes, and the header that carries the token.
#[derive(Debug, Clone)]
pub(crate) struct RoutingRules {
    pub(crate) routes: Vec<Route>,
    pub(crate) header: HeaderName,
    /// Methods that are allowed without a token.
    pub(crate) open_methods: Vec<Method>,
}

/// The kind of access that a request claims.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Claim {
    /// Access with a token, to the route with this index.
    Token(usize, Token),
    /// Access without a token, to the route with this index.
    Open(usize),
}

impl Route {
    /// Parses `NAME` or `/PREFIX=NAME`.
    pub(crate) fn parse(text: &str) -> Result<Self, String> {
        let (prefix, name) = match text.split_once('=') {
            Some((prefix, name)) => (prefix, name),
            None => ("/", text),
        };
        let prefix = canonical_path(prefix, usize::MAX)
            .ok_or_else(|| format!("{prefix:?} is not a path prefix, like /billing"))?;
        let election = ElectionName::new(name).map_err(|error| error.to_string())?;
        Ok(Self { prefix, election })
    }

    /// Whether `path` is under the prefix. The comparison is a parameter because some servers
    /// ignore case.
    fn covers(&self, path: &str, eq: fn(&str, &str) -> bool) -> bool {
        let prefix = self.prefix.trim_end_matches('/');
        let split = path.split_at_checked(prefix.len());
        split.is_some_and(|(start, rest)| {
            eq(start, prefix) && (rest.is_empty() || rest.starts_with('/'))
        })
    }
}

impl RoutingRules {
    pub(crate) fn elections(&self) -> impl Iterator<Item = &ElectionName> {
        self.routes.iter().map(|route| &route.election)
    }

    /// Determines the request's route and token, or why it must be rejected.
    pub(crate) fn claim(
        &self,
        method: &Method,
        uri: &Uri,
        headers: &HeaderMap,
    ) -> Result<Claim, Rejection> {
        if method == Method::CONNECT {
            return Err(Rejection::UnsupportedMethod);
        }
        let index = self.route_for(uri.path())?;
        if !self.has_single_route()
            && PATH_OVERRIDE_HEADERS.iter().any(|name| headers.contains_key(*name))
        {
            return Err(Rejection::AmbiguousPath);
        }
        if let Some(destination) =
            single_header(headers, DESTINATION_HEADER)?.filter(|_| !self.has_single_route())
        {
            let destination: Uri = destination.parse().map_err(|_| Rejection::AmbiguousPath)?;
            let other_route = self.route_for(destination.path())?;
            if other_route != index {
                return Err(Rejection::OtherPath {
                    election: self.routes[other_route].election.clone(),
                });
            }
        }
        let election = &self.routes[index].election;
        if let Some(claimed_election) = single_header(headers, ELECTION_HEADER)?
            && claimed_election != election.as_str()
        {
            let presented_election = claimed_election.to_owned();
            let expected = election.clone();
            return Err(Rejection::OtherElection { presented_election, expected });
        }
        match single_header(headers, self.header.as_str())? {
            Some(text) => Ok(Claim::Token(index, parse_token(text, &self.header)?)),
            None if self.open_methods.contains(method) && !has_method_override(headers) => {
                Ok(Claim::Open(index))
            }
            None => Err(Rejection::MissingToken { header: self.header.clone() }),
        }
    }

    /// With a single route for `/`, it does not matter how the upstream interprets a path.
    fn has_single_route(&self) -> bool {
        self.routes.len() == 1 && self.routes[0].prefix == "/"
    }

    /// Returns the index of the route with the longest matching prefix.
    pub(crate) fn route_for(&self, path: &str) -> Result<usize, Rejection> {
        if self.has_single_route() {
            return Ok(0);
        }
        let depth = |route: &Route| route.prefix.trim_end_matches('/').matches('/').count();
        let depth = self.routes.iter().map(depth).max().unwrap_or(0);
        let path = canonical_path(path, depth).ok_or(Rejection::AmbiguousPath)?;
        // Some upstreams ignore case. Reject a path whose route depends on that.
        let exact_match = self.longest_match(&path, |a, b| a == b);
        if exact_match != self.longest_match(&path, str::eq_ignore_ascii_case) {
            return Err(Rejection::AmbiguousPath);
        }
        exact_match.ok_or(Rejection::Unguarded)
    }

    fn longest_match(&self, path: &str, eq: fn(&str, &str) -> bool) -> Option<usize> {
        let routes = self.routes.iter().enumerate();
        let matching_routes = routes.filter(|(_, route)| route.covers(path, eq));
        matching_routes.max_by_key(|(_, route)| route.prefix.len()).map(|(index, _)| index)
    }
}

/// Whether the upstream might execute a different method from the one that was checked.
fn has_method_override(headers: &HeaderMap) -> bool {
    METHOD_OVERRIDE_HEADERS.iter().any(|name| headers.contains_key(*name))
}

/// Returns the value of a header that may appear at most once.
fn single_header<'a>(headers: &'a HeaderMap, name: &str) -> Result<Option<&'a str>, Rejection> {
    let mut values = headers.get_all(name).iter();
    let Some(value) = values.next() else { return Ok(None) };
    let text = value.to_str().ok().filter(|_| values.next().is_none());
    text.map(|text| Some(text.trim()))
        .ok_or_else(|| Rejection::MalformedHeader { header: name.to_owned() })
}

/// Parses a token as all fences do: digits only, without a leading zero.
fn parse_token(text: &str, header: &HeaderName) -> Result<Token, Rejection> {
    let is_canonical = text.bytes().all(|byte| byte.is_ascii_digit()) && !text.starts_with('0');
    let value = text.parse().ok().filter(|_| is_canonical);
    value.map(Token::new).ok_or_else(|| Rejection::MalformedHeader { header: header.to_string() })
}

#[cfg(test)]
impl RoutingRules {
    pub(super) fn from_routes(routes: &[&str]) -> Self {
        Self {
            routes: routes.iter().map(|text| Route::parse(text).unwrap()).collect(),
            header: HeaderName::from_static("tenure-token"),
            open_methods: vec![Method::GET],
        }
    }

    /// The route of an already normalized path, on a server that ignores case.
    pub(super) fn route_ignoring_case(&self, path: &str) -> Option<usize> {
        self.longest_match(path, str::eq_ignore_ascii_case)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rules(routes: &[&str]) -> RoutingRules {
        RoutingRules::from_routes(routes)
    }

    fn claim(rules: &RoutingRules, method: &str, path: &str, headers: &[(&str, &str)]) -> String {
        let mut map = HeaderMap::new();
        for (name, value) in headers {
            map.append(HeaderName::try_from(*name).unwrap(), value.parse().unwrap());
        }
        let claim = rules.claim(&method.parse().unwrap(), &path.parse().unwrap(), &map);
        match claim {
            Ok(Claim::Token(index, token)) => format!("{index} {token}"),
            Ok(Claim::Open(index)) => format!("{index} open"),
            Err(rejection) => rejection.code().to_owned(),
        }
    }

    #[test]
    fn write_needs_exactly_one_valid_token() {
        let rules = rules(&["billing"]);
        let put = |headers: &[(&str, &str)]| claim(&rules, "PUT", "/a//../b", headers);
        assert_eq!(put(&[("Tenure-Token", "42")]), "0 42");
        assert_eq!(put(&[("tenure-token", " 18446744073709551615 ")]), "0 18446744073709551615");
        assert_eq!(put(&[]), "missing");
        assert_eq!(put(&[("tenure-token", "1"), ("tenure-token", "2")]), "malformed");
        for bad in ["", "0", "007", "-1", "+1", "1.5", "x", "18446744073709551616", "1, 2"] {
            assert_eq!(put(&[("tenure-token", bad)]), "malformed", "{bad}");
        }
        let named = |name| put(&[("tenure-token", "1"), ("tenure-election", name)]);
        assert_eq!(named("billing"), "0 1");
        assert_eq!(named("other"), "other_election");
    }

    #[test]
    fn open_methods_need_no_token_but_a_given_one_is_checked() {
        let rules = rules(&["billing"]);
        assert_eq!(claim(&rules, "GET", "/a", &[]), "0 open");
        assert_eq!(claim(&rules, "GET", "/a", &[("tenure-token", "7")]), "0 7");
        assert_eq!(claim(&rules, "HEAD", "/a", &[]), "missing");
        assert_eq!(claim(&rules, "GET", "/a", &[("x-http-method-override", "PUT")]), "missing");
        assert_eq!(claim(&rules, "CONNECT", "h:1", &[("tenure-token", "7")]), "not_forwarded");
    }

    #[test]
    fn longest_whole_segment_prefix_selects_the_route() {
        let rules = rules(&["/a=one", "/a/b=two", "/a/bc/=three"]);
        let put = |path: &str| claim(&rules, "PUT", path, &[("tenure-token", "1")]);
        for (path, expected) in [
            ("/a", "0 1"),
            ("/a/x?y=/a/b", "0 1"),
            ("/a/b", "1 1"),
            ("/a/b/", "1 1"),
            ("/a/bc", "2 1"),
            ("/a/bcd", "0 1"),
            ("/ab", "unguarded"),
            ("/", "unguarded"),
            ("/a/b%20c", "0 1"),
            ("/a/../a/b", "ambiguous_path"),
            ("/a/./b", "ambiguous_path"),
            ("/a//b", "ambiguous_path"),
            ("/a%2Fb", "ambiguous_path"),
            ("/a/%2e%2E/c", "ambiguous_path"),
            ("/a/%62", "ambiguous_path"),
            ("/a/%zz", "ambiguous_path"),
            ("/a/..;/c", "ambiguous_path"),
            ("/a/..%3b/c", "ambiguous_path"),
            ("/A/b", "ambiguous_path"),
        ] {
            assert_eq!(put(path), expected, "{path}");
        }
        let elsewhere = [("tenure-token", "1"), ("X-Original-URL", "/a/b")];
        assert_eq!(claim(&rules, "PUT", "/a/x", &elsewhere), "ambiguous_path");
        for (destination, expected) in [
            ("http://h/a/y", "0 1"),
            ("/a/y", "0 1"),
            ("http://h/a/b/y", "other_path"),
            ("/a/..;/a/b", "ambiguous_path"),
            ("/elsewhere", "unguarded"),
        ] {
            let copies = [("tenure-token", "1"), ("Destination", destination)];
            assert_eq!(claim(&rules, "COPY", "/a/x", &copies), expected, "{destination}");
        }
    }

    #[test]
    fn invalid_routes_are_rejected() {
        for bad in ["a=one", "=one", "/a/../b=one", "/a?b=one", "/a=", ""] {
            assert!(Route::parse(bad).is_err(), "{bad}");
        }
    }
}
