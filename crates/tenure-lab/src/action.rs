//! Actions that inject and repair faults, and their text form in URLs and on the command line.

use std::{fmt, str::FromStr};

use crate::MS;

/// Selects the node that an action applies to.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NodeSelector {
    /// The node with this zero-based index.
    Node(usize),
    /// The current or most recent leader.
    Leader,
    /// The node of the previous action.
    Same,
}

/// An action that injects or repairs a fault.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Action {
    /// The host loses power.
    Kill(NodeSelector),
    /// The node starts or restarts.
    Start(NodeSelector),
    /// The node shuts down gracefully.
    Leave(NodeSelector),
    /// The node is paused. A leader is paused just before it sends a write.
    Pause(NodeSelector),
    /// The node resumes, and first sends the write that was pending.
    Wake(NodeSelector),
    /// These nodes are partitioned from all others, in both directions.
    Cut(Vec<NodeSelector>),
    /// All messages from this node are lost, but it still receives.
    Mute(NodeSelector),
    /// All network faults end.
    Heal,
    /// Messages to and from this node are delayed by this many milliseconds.
    Slow(NodeSelector, u32),
    /// The node's clock runs at this percentage of the true rate.
    Skew(NodeSelector, u32),
    /// This percentage of messages is lost.
    Lose(u32),
}

/// An action and its time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TimedAction {
    /// Milliseconds since the start.
    pub at: u64,
    /// The action to apply.
    pub action: Action,
}

impl TimedAction {
    /// Creates an action at `at_ms` milliseconds.
    #[must_use]
    pub const fn new(at_ms: u64, action: Action) -> Self {
        Self { at: at_ms, action }
    }

    pub(crate) const fn nanos(&self) -> u64 {
        self.at.saturating_mul(MS)
    }
}

/// The error for text that is not a valid action.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ParseActionError(String);

impl fmt::Display for ParseActionError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{:?} is not a valid action; expected something like kill.3@2000 or cut.1-2@4500",
            self.0
        )
    }
}

impl std::error::Error for ParseActionError {}

/// Parses comma-separated actions, and sorts them by time. Simultaneous actions keep their order.
///
/// # Errors
/// [`ParseActionError`] with the first invalid action.
pub fn parse_actions(text: &str) -> Result<Vec<TimedAction>, ParseActionError> {
    let parts = text.split(',').map(str::trim).filter(|part| !part.is_empty());
    let mut actions = parts.map(str::parse).collect::<Result<Vec<TimedAction>, _>>()?;
    actions.sort_by_key(|action| action.at);
    Ok(actions)
}

impl FromStr for TimedAction {
    type Err = ParseActionError;

    fn from_str(text: &str) -> Result<Self, ParseActionError> {
        parse(text).ok_or_else(|| ParseActionError(text.to_owned()))
    }
}

fn parse(text: &str) -> Option<TimedAction> {
    let (action, at) = text.split_once('@')?;
    let at_ms = at.parse().ok()?;
    let mut parts = action.split('.');
    let verb = parts.next()?;
    let mut next_target = || parts.next().and_then(parse_selector);
    let action = match verb {
        "kill" => Action::Kill(next_target()?),
        "start" => Action::Start(next_target()?),
        "leave" => Action::Leave(next_target()?),
        "pause" => Action::Pause(next_target()?),
        "wake" => Action::Wake(next_target()?),
        "mute" => Action::Mute(next_target()?),
        "cut" => {
            let items = parts.next()?.split('-').map(parse_selector).collect::<Option<Vec<_>>>();
            Action::Cut(items?)
        }
        "heal" => Action::Heal,
        "slow" => Action::Slow(next_target()?, parts.next()?.parse().ok()?),
        "skew" => Action::Skew(next_target()?, parts.next()?.parse().ok()?),
        "lose" => Action::Lose(parts.next()?.parse().ok()?),
        _ => return None,
    };
    parts.next().is_none().then_some(TimedAction { at: at_ms, action })
}

fn parse_selector(word: &str) -> Option<NodeSelector> {
    match word {
        "leader" => Some(NodeSelector::Leader),
        "same" => Some(NodeSelector::Same),
        number => number.parse::<usize>().ok()?.checked_sub(1).map(NodeSelector::Node),
    }
}

impl fmt::Display for NodeSelector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Node(index) => write!(f, "{}", index + 1),
            Self::Leader => f.write_str("leader"),
            Self::Same => f.write_str("same"),
        }
    }
}

impl fmt::Display for TimedAction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.action {
            Action::Kill(target) => write!(f, "kill.{target}"),
            Action::Start(target) => write!(f, "start.{target}"),
            Action::Leave(target) => write!(f, "leave.{target}"),
            Action::Pause(target) => write!(f, "pause.{target}"),
            Action::Wake(target) => write!(f, "wake.{target}"),
            Action::Mute(target) => write!(f, "mute.{target}"),
            Action::Cut(target) => {
                let target: Vec<_> = target.iter().map(ToString::to_string).collect();
                write!(f, "cut.{}", target.join("-"))
            }
            Action::Heal => f.write_str("heal"),
            Action::Slow(target, ms) => write!(f, "slow.{target}.{ms}"),
            Action::Skew(target, percent) => write!(f, "skew.{target}.{percent}"),
            Action::Lose(percent) => write!(f, "lose.{percent}"),
        }?;
        write!(f, "@{}", self.at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn actions_round_trip_through_text() {
        let text = "kill.3@10,start.same@20,pause.leader@20,wake.same@30,cut.1-2@40,mute.1@50,\
                    heal@60,slow.2.200@70,skew.1.150@80,lose.5@90,leave.4@100";
        let items = parse_actions(text).unwrap();
        let formatted: Vec<_> = items.iter().map(ToString::to_string).collect();
        assert_eq!(formatted.join(","), text);
    }

    #[test]
    fn invalid_actions_are_rejected() {
        for text in ["kill.0@5", "kill@5", "kill.1", "kill.1.2@5", "heal.1@5", "eat.1@5", "cut.@5"]
        {
            assert!(parse_actions(text).is_err(), "{text}");
        }
    }
}
