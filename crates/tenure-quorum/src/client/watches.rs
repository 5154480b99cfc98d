//! The watches of a client: what the node is asked for them, and which of them is told what.

use std::{
    collections::{BTreeMap, BTreeSet},
    future::pending,
    sync::Arc,
    time::Duration,
};

use tenure_core::ByName;
use tokio::{
    sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel},
    time::Instant,
};

use super::{
    ClientError,
    line::LineSender,
    watch::{Following, Scope, Watch, in_frames},
};
use crate::wire::{ClientFrame, Interest, Push, Question};

/// The subscriptions of watches count down from here, so that each watch gets its own answer.
pub(super) const SUBSCRIBE: u64 = u64::MAX - 2;
pub(super) const LAST_SUBSCRIBE: u64 = SUBSCRIBE - (1 << 40);
/// Pause before a node is asked again that had no room for another question.
const AGAIN: Duration = Duration::from_millis(100);

/// A program may begin and end watches for as long as it runs: nothing is kept of those that ended,
/// neither here nor by the node.
#[derive(Debug)]
pub(super) struct Watches {
    /// By the numbers of their subscriptions.
    all: BTreeMap<u64, Following>,
    /// The watches that name an election.
    by_name: ByName<Vec<u64>>,
    /// The watches that follow all elections whose name begins so.
    by_prefix: BTreeMap<String, Vec<u64>>,
    /// How many there ever were.
    count: u64,
    /// The present node was not asked for these yet.
    unasked: BTreeSet<u64>,
    ask_again: Option<Instant>,
    /// The numbers of those that nobody reads any more.
    ended: UnboundedReceiver<u64>,
    end: UnboundedSender<u64>,
}

impl Default for Watches {
    fn default() -> Self {
        let (end, ended) = unbounded_channel();
        Self {
            all: BTreeMap::new(),
            by_name: ByName::default(),
            by_prefix: BTreeMap::new(),
            count: 0,
            unasked: BTreeSet::new(),
            ask_again: None,
            ended,
            end,
        }
    }
}

impl Watches {
    pub(super) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }

    pub(super) fn have_prefixes(&self) -> bool {
        !self.by_prefix.is_empty()
    }

    /// Begins one, which the node is to be asked for. `lost` is why no node is heard.
    pub(super) fn begin(&mut self, scope: Scope, lost: Option<&str>) -> Watch {
        self.count += 1;
        let number = SUBSCRIBE - self.count;
        for election in &scope.elections {
            let numbers = self.by_name.get_or_default(election);
            // An election may be named twice.
            if numbers.last() != Some(&number) {
                numbers.push(number);
            }
        }
        if let Some(prefix) = &scope.prefix {
            self.by_prefix.entry(prefix.clone()).or_default().push(number);
        }
        let (following, watch) = Following::new(scope, number, self.end.clone());
        if let Some(why) = lost {
            following.lose(why);
        }
        self.all.insert(number, following);
        self.unasked.insert(number);
        watch
    }

    /// The number of the next one that nobody reads any more. Cancel safe.
    pub(super) async fn next_ended(&mut self) -> u64 {
        match self.ended.recv().await {
            Some(number) => number,
            // One sender is kept here.
            None => pending().await,
        }
    }

    /// Forgets one. Gives what to tell the node, when nobody watches something any more.
    pub(super) fn forget(&mut self, number: u64) -> Vec<Question> {
        let Some(mut following) = self.all.remove(&number) else { return Vec::new() };
        self.unasked.remove(&number);
        let mut elections = std::mem::take(&mut following.scope.elections);
        elections.retain(|it| self.by_name.get_mut(it).is_some_and(|all| take_out(all, number)));
        for election in &elections {
            self.by_name.remove(election);
        }
        let prefix = following.scope.prefix.take();
        let prefix =
            prefix.filter(|it| self.by_prefix.get_mut(it).is_some_and(|all| take_out(all, number)));
        if let Some(prefix) = &prefix {
            self.by_prefix.remove(prefix);
        }
        if elections.is_empty() && prefix.is_none() {
            return Vec::new();
        }
        in_frames(&elections, prefix)
            .map(|(elections, prefix)| Question::Unsubscribe { elections, prefix })
            .collect()
    }

    /// The node does not tell about this one. The last news is why. Gives what to tell the node: of several
    /// questions it may have taken some, for which it has no room for others now.
    pub(super) fn refuse(&mut self, number: u64, why: &str) -> Vec<Question> {
        if let Some(following) = self.all.get(&number) {
            following.lose(why);
        }
        self.forget(number)
    }

    /// Another node is connected, which was asked for none yet.
    pub(super) fn begin_again(&mut self) {
        self.unasked = self.all.keys().copied().collect();
        self.all.values().for_each(Following::begin_again);
    }

    /// The node has shown all that a watch follows. Gives the questions that make it speak of the
    /// elections that the watch knows and the node has not listed.
    pub(super) fn listed(&self, number: u64) -> Vec<Question> {
        let following = self.all.get(&number).filter(|it| it.scope.prefix.is_some());
        let mut unheard = following.map(Following::unheard).unwrap_or_default();
        unheard.retain(|election| !self.by_name.contains(election));
        let frames = in_frames(&unheard, None).filter(|(elections, _)| !elections.is_empty());
        let interest = Interest::Observes;
        frames
            .map(|(elections, prefix)| Question::Subscribe { elections, prefix, interest })
            .collect()
    }

    /// Asks the node for those that it was not asked for, as far as it takes questions.
    pub(super) fn ask(&mut self, node: Option<&LineSender>) {
        self.ask_again = None;
        let Some(node) = node else { return };
        while let Some(number) = self.unasked.pop_last() {
            let Some(following) = self.all.get(&number) else { continue };
            let ask = |question| node.send(ClientFrame { number, question });
            let asked = following.scope.questions().try_for_each(ask);
            match asked {
                Ok(()) => {}
                Err(ClientError::Busy) => {
                    self.unasked.insert(number);
                    self.ask_again = Some(Instant::now() + AGAIN);
                    return;
                }
                // The first question is too long for one message, and the node has heard of none.
                Err(error) => _ = self.refuse(number, &error.to_string()),
            }
        }
    }

    /// When [`Watches::ask`] must be called, at the latest.
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        self.ask_again
    }

    /// Tells those that are about this election, each once.
    pub(super) fn on_push(&self, push: &Arc<Push>) {
        let name = push.election.as_str();
        let by_name = self.by_name.get(&push.election).into_iter().flatten();
        let by_prefix = self.by_prefix.iter().filter(|(prefix, _)| name.starts_with(*prefix));
        let told: BTreeSet<_> = by_name.chain(by_prefix.flat_map(|(_, all)| all)).collect();
        told.into_iter().filter_map(|number| self.all.get(number)).for_each(|it| it.on_push(push));
    }

    /// No node was heard for longer than the limit.
    pub(super) fn lose(&self, why: &str) {
        self.all.values().for_each(|following| following.lose(why));
    }
}

/// Takes a watch out of a list. Gives whether the list is empty then.
fn take_out(numbers: &mut Vec<u64>, number: u64) -> bool {
    numbers.retain(|it| *it != number);
    numbers.is_empty()
}
