//! What a request asks for: its path in pieces, and the words behind the question mark.

use std::{fmt::Display, str::FromStr};

use hyper::Uri;
use percent_encoding::percent_decode_str;

use super::problem::Problem;

/// Pieces of a path and words behind it, decoded.
#[derive(Debug)]
pub(super) struct Target {
    pub(super) path: Vec<String>,
    words: Vec<(String, String)>,
}

impl Target {
    pub(super) fn of(uri: &Uri) -> Result<Self, Problem> {
        let decode = |text: &str| {
            let text = percent_decode_str(text).decode_utf8();
            text.map(String::from).map_err(|error| {
                Problem::bad("the address cannot be understood", error, "write names in UTF-8")
            })
        };
        let pieces = uri.path().split('/').filter(|piece| !piece.is_empty());
        let path = pieces.map(decode).collect::<Result<_, _>>()?;
        let mut words = Vec::new();
        for pair in uri.query().unwrap_or_default().split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            words.push((decode(&name.replace('+', " "))?, decode(&value.replace('+', " "))?));
        }
        Ok(Self { path, words })
    }

    /// The words that this path knows; another one is a mistake that should not pass unseen.
    pub(super) fn knows(&self, known: &[&str]) -> Result<(), Problem> {
        match self.words.iter().find(|(name, _)| !known.contains(&name.as_str())) {
            None => Ok(()),
            Some((name, _)) => Err(Problem::bad(
                format!("there is no parameter {name:?} here"),
                match known {
                    [] => String::from("this path takes none"),
                    known => format!("this path takes {}", known.join(", ")),
                },
                "GET /openapi.json says what each path takes",
            )),
        }
    }

    pub(super) fn text(&self, name: &str) -> Option<&str> {
        self.words.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
    }

    /// All values of a word that may come several times.
    pub(super) fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        let own =
            move |(known, value): &'a (String, String)| (known == name).then_some(value.as_str());
        self.words.iter().filter_map(own)
    }

    pub(super) fn value<T: FromStr<Err: Display>>(&self, name: &str) -> Result<Option<T>, Problem> {
        self.text(name).map(|text| parse(name, text)).transpose()
    }

    /// Like [`Self::value`], but a word with nothing behind it says as much as no word: a script
    /// asks for the first page as for the others.
    pub(super) fn value_if_any<T: FromStr<Err: Display>>(
        &self,
        name: &str,
    ) -> Result<Option<T>, Problem> {
        let text = self.text(name).filter(|text| !text.is_empty());
        text.map(|text| parse(name, text)).transpose()
    }
}

/// Reads a name or a number.
pub(super) fn parse<T: FromStr<Err: Display>>(what: &str, text: &str) -> Result<T, Problem> {
    text.parse().map_err(|error| {
        Problem::bad(format!("{what} cannot be {text:?}"), error, "see GET /openapi.json")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_come_through_whatever_they_hold() {
        let uri: Uri =
            "/v1/elections/eu%2Fbilling/candidates/a?value=%3Cb%3E+%22x%22&rank=7".parse().unwrap();
        let asked = Target::of(&uri).unwrap();
        assert_eq!(asked.path, ["v1", "elections", "eu/billing", "candidates", "a"]);
        assert_eq!(asked.text("value"), Some("<b> \"x\""));
        assert_eq!(asked.value::<u64>("rank").unwrap(), Some(7));
        assert!(asked.value::<u64>("value").is_err());
        assert!(asked.knows(&["value"]).is_err());
        assert!(Target::of(&"/%FF".parse().unwrap()).is_err());
        let asked = Target::of(&"/v1/elections?after=&limit=7".parse().unwrap()).unwrap();
        assert_eq!(asked.value_if_any::<u64>("after").unwrap(), None);
        assert_eq!(asked.value_if_any::<u64>("limit").unwrap(), Some(7));
    }
}
