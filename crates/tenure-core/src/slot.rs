//! The record of the last unit of work that an election's leaders have claimed.

use alloc::string::String;

use crate::{ElectionName, Token, Value};

/// A unit of an election's work, such as one tick of a schedule. The leader that claims the slot
/// does the work, and no other leader repeats it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Slot {
    /// The election.
    pub election: ElectionName,
    /// The slot's name. Later slots must sort higher in byte order, as ISO dates do.
    pub name: Value,
    /// The token of the tenure that claims it.
    pub token: Token,
}

impl Slot {
    /// The result of claiming this slot while `recorded` is stored: the later of the two, or
    /// `recorded` if their names are equal.
    #[must_use]
    pub fn after(self, recorded: Option<Self>) -> Self {
        match recorded {
            Some(recorded) if recorded.name >= self.name => recorded,
            _ => self,
        }
    }

    /// False for the placeholder that the default [`Backend::slot`](crate::backend::Backend::slot) stores, as releases up to 0.1.3
    /// did on most stores.
    #[must_use]
    pub fn is_claimed(&self) -> bool {
        self.name.as_str() != "!"
    }

    /// Encodes the slot as one line, for stores that keep text.
    #[must_use]
    pub fn to_text(&self) -> String {
        alloc::format!("{} {}", self.token, self.name)
    }

    /// Parses the output of [`Slot::to_text`]. Returns `None` if it is malformed.
    #[must_use]
    pub fn from_text(election: &ElectionName, text: &str) -> Option<Self> {
        let (token, name) = text.split_once(' ')?;
        let token = Token::new(token.parse().ok()?);
        let name = Value::new(name).ok()?;
        Some(Self { election: election.clone(), name, token })
    }
}
