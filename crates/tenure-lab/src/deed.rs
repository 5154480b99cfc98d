//! What is done to the nodes of a run, and when: as values, and as the text of a link.

use std::{fmt, str::FromStr};

use crate::MS;

/// One node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Whom {
    /// The node with this number, counted from zero.
    Node(usize),
    /// The node that leads then, or led last.
    Leader,
    /// The node of the deed before this one.
    Same,
}

/// What is done.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Deed {
    /// The machine loses its power.
    Kill(Whom),
    /// The node starts (again).
    Start(Whom),
    /// The node says farewell and ends.
    Leave(Whom),
    /// The node stands still, with a write in hand if it leads.
    Pause(Whom),
    /// The node goes on where it stood: what was in its hand leaves first.
    Wake(Whom),
    /// The network between these and all others is cut, in both directions.
    Cut(Vec<Whom>),
    /// Nothing that this node sends arrives; it hears everybody.
    Mute(Whom),
    /// The network is whole, fast, and loses nothing.
    Heal,
    /// Everything from and to this node takes so many milliseconds more.
    Slow(Whom, u32),
    /// The node's clock runs at so many percent of the true rate.
    Skew(Whom, u32),
    /// So many messages of a hundred are lost.
    Lose(u32),
}

/// A deed and its time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Timed {
    /// Milliseconds since the start.
    pub at: u64,
    /// What is done.
    pub deed: Deed,
}

impl Timed {
    /// A deed at so many milliseconds.
    #[must_use]
    pub const fn new(at: u64, deed: Deed) -> Self {
        Self { at, deed }
    }

    pub(crate) const fn nanos(&self) -> u64 {
        self.at.saturating_mul(MS)
    }
}

/// A text that is no deed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DeedError(String);

impl fmt::Display for DeedError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} is no deed; one looks like kill.3@2000 or cut.1-2@4500", self.0)
    }
}

impl std::error::Error for DeedError {}

/// Deeds separated by commas, sorted by time: those of one moment stay in their order.
///
/// # Errors
/// [`DeedError`] with the part that makes no sense.
pub fn deeds(text: &str) -> Result<Vec<Timed>, DeedError> {
    let parts = text.split(',').map(str::trim).filter(|part| !part.is_empty());
    let mut deeds = parts.map(str::parse).collect::<Result<Vec<Timed>, _>>()?;
    deeds.sort_by_key(|deed| deed.at);
    Ok(deeds)
}

impl FromStr for Timed {
    type Err = DeedError;

    fn from_str(text: &str) -> Result<Self, DeedError> {
        parse(text).ok_or_else(|| DeedError(text.to_owned()))
    }
}

fn parse(text: &str) -> Option<Timed> {
    let (deed, at) = text.split_once('@')?;
    let at = at.parse().ok()?;
    let mut words = deed.split('.');
    let what = words.next()?;
    let mut whom = || words.next().and_then(whom);
    let deed = match what {
        "kill" => Deed::Kill(whom()?),
        "start" => Deed::Start(whom()?),
        "leave" => Deed::Leave(whom()?),
        "pause" => Deed::Pause(whom()?),
        "wake" => Deed::Wake(whom()?),
        "mute" => Deed::Mute(whom()?),
        "cut" => {
            let all = words.next()?.split('-').map(self::whom).collect::<Option<Vec<_>>>();
            Deed::Cut(all?)
        }
        "heal" => Deed::Heal,
        "slow" => Deed::Slow(whom()?, words.next()?.parse().ok()?),
        "skew" => Deed::Skew(whom()?, words.next()?.parse().ok()?),
        "lose" => Deed::Lose(words.next()?.parse().ok()?),
        _ => return None,
    };
    words.next().is_none().then_some(Timed { at, deed })
}

fn whom(word: &str) -> Option<Whom> {
    match word {
        "leader" => Some(Whom::Leader),
        "same" => Some(Whom::Same),
        number => number.parse::<usize>().ok()?.checked_sub(1).map(Whom::Node),
    }
}

impl fmt::Display for Whom {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(at) => write!(f, "{}", at + 1),
            Self::Leader => f.write_str("leader"),
            Self::Same => f.write_str("same"),
        }
    }
}

impl fmt::Display for Timed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.deed {
            Deed::Kill(whom) => write!(f, "kill.{whom}"),
            Deed::Start(whom) => write!(f, "start.{whom}"),
            Deed::Leave(whom) => write!(f, "leave.{whom}"),
            Deed::Pause(whom) => write!(f, "pause.{whom}"),
            Deed::Wake(whom) => write!(f, "wake.{whom}"),
            Deed::Mute(whom) => write!(f, "mute.{whom}"),
            Deed::Cut(whom) => {
                let whom: Vec<_> = whom.iter().map(ToString::to_string).collect();
                write!(f, "cut.{}", whom.join("-"))
            }
            Deed::Heal => f.write_str("heal"),
            Deed::Slow(whom, ms) => write!(f, "slow.{whom}.{ms}"),
            Deed::Skew(whom, percent) => write!(f, "skew.{whom}.{percent}"),
            Deed::Lose(percent) => write!(f, "lose.{percent}"),
        }?;
        write!(f, "@{}", self.at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_brings_the_same_deeds_back() {
        let text = "kill.3@10,start.same@20,pause.leader@20,wake.same@30,cut.1-2@40,mute.1@50,\
                    heal@60,slow.2.200@70,skew.1.150@80,lose.5@90,leave.4@100";
        let all = deeds(text).unwrap();
        let again: Vec<_> = all.iter().map(ToString::to_string).collect();
        assert_eq!(again.join(","), text);
    }

    #[test]
    fn what_makes_no_sense_is_refused() {
        for text in ["kill.0@5", "kill@5", "kill.1", "kill.1.2@5", "heal.1@5", "eat.1@5", "cut.@5"]
        {
            assert!(deeds(text).is_err(), "{text}");
        }
    }
}
