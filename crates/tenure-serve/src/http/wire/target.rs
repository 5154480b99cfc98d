//! Parses a request's path and query string.

use std::{fmt::Display, str::FromStr};

use hyper::Uri;
use percent_encoding::percent_decode_str;

use super::problem::Problem;

/// The decoded path segments and query parameters.
#[derive(Debug)]
pub(crate) struct RequestTarget {
    pub(crate) path: Vec<String>,
    params: Vec<(String, String)>,
}

impl RequestTarget {
    pub(crate) fn from_uri(uri: &Uri) -> Result<Self, Problem> {
        let decode = |text: &str| {
            let text = percent_decode_str(text).decode_utf8();
            text.map(String::from).map_err(|error| {
                Problem::bad_request("cannot parse the URL", error, "write names in UTF-8")
            })
        };
        let segments = uri.path().split('/').filter(|segment| !segment.is_empty());
        let path = segments.map(decode).collect::<Result<_, _>>()?;
        let mut params = Vec::new();
        for pair in uri.query().unwrap_or_default().split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            params.push((decode(&name.replace('+', " "))?, decode(&value.replace('+', " "))?));
        }
        Ok(Self { path, params })
    }

    /// Rejects any parameter that is not listed, so that typos do not go unnoticed, and one that has two
    /// values, of which only one could be obeyed.
    pub(crate) fn allow_only(&self, allowed: &[&str]) -> Result<(), Problem> {
        self.allow_lists(allowed)?;
        match self.params.iter().find(|(name, value)| self.text(name) != Some(value)) {
            None => Ok(()),
            Some((name, _)) => Err(Problem::bad_request(
                format!("the parameter {name:?} has two values"),
                "it takes one on this path",
                "send one request for each value",
            )),
        }
    }

    /// Like [`Self::allow_only`], for parameters that may be repeated.
    pub(crate) fn allow_lists(&self, allowed: &[&str]) -> Result<(), Problem> {
        match self.params.iter().find(|(name, _)| !allowed.contains(&name.as_str())) {
            None => Ok(()),
            Some((name, _)) => Err(Problem::bad_request(
                format!("unknown parameter {name:?}"),
                match allowed {
                    [] => String::from("this path takes none"),
                    allowed => format!("this path takes {}", allowed.join(", ")),
                },
                "GET /openapi.json lists what each path accepts",
            )),
        }
    }

    pub(crate) fn text(&self, name: &str) -> Option<&str> {
        self.params.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// All values of a repeatable parameter.
    pub(crate) fn all_values<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.params.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    pub(crate) fn value<T: FromStr<Err: Display>>(&self, name: &str) -> Result<Option<T>, Problem> {
        self.text(name).map(|text| parse(name, text)).transpose()
    }

    /// A boolean parameter, which is false if it is absent, and true if it has no value.
    pub(crate) fn flag(&self, name: &str) -> Result<bool, Problem> {
        let Some(text) = self.text(name) else { return Ok(false) };
        match text.to_ascii_lowercase().as_str() {
            "" | "true" | "1" | "yes" => Ok(true),
            "false" | "0" | "no" => Ok(false),
            _ => parse(name, text),
        }
    }

    /// Like [`Self::value`], but treats an empty value as absent, so that a script can request the
    /// first page like any other.
    pub(crate) fn non_empty_value<T: FromStr<Err: Display>>(
        &self,
        name: &str,
    ) -> Result<Option<T>, Problem> {
        let text = self.text(name).filter(|text| !text.is_empty());
        text.map(|text| parse(name, text)).transpose()
    }
}

/// Parses a name or a number.
pub(crate) fn parse<T: FromStr<Err: Display>>(name: &str, text: &str) -> Result<T, Problem> {
    text.parse().map_err(|error| {
        Problem::bad_request(
            format!("invalid value {text:?} for {name}"),
            error,
            "see GET /openapi.json",
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn target(query: &str) -> RequestTarget {
        RequestTarget::from_uri(&format!("/?{query}").parse().unwrap()).unwrap()
    }

    /// Regression: `past=false` counted as true, and a second value was ignored.
    #[test]
    fn each_value_is_obeyed_or_refused() {
        for (queries, expected) in [
            (&["past", "past=1", "past=true", "past=True"][..], Some(true)),
            (&["", "past=0", "past=false", "past=no"], Some(false)),
            (&["past=never"], None),
        ] {
            for query in queries {
                assert_eq!(target(query).flag("past").ok(), expected, "{query}");
            }
        }
        assert!(target("id=a&id=a").allow_only(&["id"]).is_ok());
        assert!(target("id=a&id=b").allow_only(&["id"]).is_err());
        assert!(target("id=a&id=b").allow_lists(&["id"]).is_ok());
    }

    #[test]
    fn path_and_query_are_percent_decoded() {
        let uri: Uri =
            "/v1/elections/eu%2Fbilling/candidates/a?value=%3Cb%3E+%22x%22&rank=7".parse().unwrap();
        let target = RequestTarget::from_uri(&uri).unwrap();
        assert_eq!(target.path, ["v1", "elections", "eu/billing", "candidates", "a"]);
        assert_eq!(target.text("value"), Some("<b> \"x\""));
        assert_eq!(target.value::<u64>("rank").unwrap(), Some(7));
        assert!(target.value::<u64>("value").is_err());
        assert!(target.allow_only(&["value"]).is_err());
        assert!(RequestTarget::from_uri(&"/%FF".parse().unwrap()).is_err());
        let target =
            RequestTarget::from_uri(&"/v1/elections?after=&limit=7".parse().unwrap()).unwrap();
        assert_eq!(target.non_empty_value::<u64>("after").unwrap(), None);
        assert_eq!(target.non_empty_value::<u64>("limit").unwrap(), Some(7));
    }
}
