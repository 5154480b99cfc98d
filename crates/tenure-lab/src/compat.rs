//! Aliases for released names that were renamed: see `internals/compatibility.md`.
#![allow(deprecated, missing_docs)]

use crate::Algorithm;

pub(crate) mod root {
    #[doc(hidden)]
    pub use crate::Action as Deed;
    #[doc(hidden)]
    pub use crate::Algorithm as Way;
    #[doc(hidden)]
    pub use crate::NodeSelector as Whom;
    #[doc(hidden)]
    pub use crate::ParseActionError as DeedError;
    #[doc(hidden)]
    #[deprecated = "renamed to `RunConfig`"]
    pub type Setup = crate::RunConfig;
    #[doc(hidden)]
    #[deprecated = "renamed to `RunStats`"]
    pub type Tally = crate::RunStats;
    #[doc(hidden)]
    #[deprecated = "renamed to `StateChange`"]
    pub type Change = crate::StateChange;
    #[doc(hidden)]
    #[deprecated = "renamed to `TimedAction`"]
    pub type Timed = crate::TimedAction;
    #[doc(hidden)]
    #[deprecated = "renamed to `Trace`"]
    pub type Story = crate::Trace;
    #[doc(hidden)]
    pub use crate::WriteOutcome as Verdict;
    #[doc(hidden)]
    pub use crate::parse_actions as deeds;
}

pub(crate) mod compare {
    #[doc(hidden)]
    pub use crate::compare::fault_start_ms as begins;
}

pub(crate) mod port {
    #[doc(hidden)]
    pub use crate::port::Context as Hands;
    #[doc(hidden)]
    #[deprecated = "renamed to `NodeView`"]
    pub type Belief = crate::port::NodeView;
}

#[doc(hidden)]
impl crate::compare::Fault {
    #[deprecated = "renamed to `actions`"]
    pub fn deeds(self, nodes: usize, start_ms: u64) -> Vec<crate::TimedAction> {
        self.actions(nodes, start_ms)
    }
}

#[doc(hidden)]
impl Algorithm {
    #[deprecated = "renamed to `max_nodes`"]
    pub const fn most_nodes(self) -> usize {
        self.max_nodes()
    }
}

#[doc(hidden)]
impl Algorithm {
    #[deprecated = "renamed to `description`"]
    pub const fn idea(self) -> &'static str {
        self.description()
    }
}
