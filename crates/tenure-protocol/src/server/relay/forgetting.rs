//! What nobody here watches any more: the voter is told so, and forgets it.
//!
//! What this node remembers counts as current with every keepalive, since the voter tells all that changes.
//! So nothing is remembered of which it may tell no more. A client that wants to watch that again waits until
//! the voter has forgotten it, which takes a round trip: what is said after that is said for this client.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use tenure_core::{ElectionName, Moment};

use super::{CROWDED, IN_ONE_FRAME, Relay};
use crate::{
    server::{Outlet, subscriptions::Leftovers},
    wire::{ClientFrame, Interest, Question, Reply},
};

/// Questions that may wait for that.
const MOST: usize = 1024;

/// What the voter is about to forget.
#[derive(Debug, Default)]
pub(super) struct Forgetting {
    /// By the numbers under which it was asked to: elections, and the beginning of names.
    asked: BTreeMap<u64, (BTreeSet<ElectionName>, Option<String>)>,
    waiting: VecDeque<(u64, ClientFrame)>,
}

impl Forgetting {
    /// Whether the voter has answered such a question.
    pub(super) fn answered(&mut self, number: u64) -> bool {
        self.asked.remove(&number).is_some()
    }

    /// Another voter is asked from now on, or none.
    pub(super) fn begin_again(&mut self) {
        self.asked.clear();
    }

    pub(super) fn into_waiting(self) -> impl Iterator<Item = (u64, ClientFrame)> {
        self.waiting.into_iter()
    }

    /// Whether a question is about something of this. What a client asks after one that waits must not
    /// overtake it.
    fn holds_up(&self, client: u64, question: &Question) -> bool {
        let waits = || self.waiting.iter().any(|(other, _)| *other == client);
        match question {
            Question::Subscribe { elections, prefix, interest } => {
                *interest > Interest::Contends
                    && (waits() || self.concerns(elections, prefix.as_deref()))
            }
            Question::Unsubscribe { .. } => waits(),
            _ => false,
        }
    }

    fn concerns(&self, elections: &[ElectionName], prefix: Option<&str>) -> bool {
        self.asked.values().any(|(names, beginning)| {
            let beginning = beginning.as_deref();
            let is_one = |name: &ElectionName| {
                names.contains(name) || beginning.is_some_and(|it| name.as_str().starts_with(it))
            };
            let begins = |prefix: &str| {
                names.iter().any(|name| name.as_str().starts_with(prefix))
                    || beginning.is_some_and(|it| it.starts_with(prefix) || prefix.starts_with(it))
            };
            elections.iter().any(is_one) || prefix.is_some_and(begins)
        })
    }
}

impl<O: Outlet> Relay<O> {
    /// Gives the question back, unless it has to wait.
    pub(super) fn unless_held_up(
        &mut self,
        client: u64,
        frame: ClientFrame,
    ) -> Option<ClientFrame> {
        if !self.forgetting.holds_up(client, &frame.question) {
            return Some(frame);
        }
        if self.forgetting.waiting.len() < MOST {
            self.forgetting.waiting.push_back((client, frame));
        } else {
            let why = String::from(CROWDED);
            self.answer(client, frame.number, Reply::Unavailable { why });
        }
        None
    }

    /// Takes in again what has waited.
    pub(super) fn ask_what_waited(&mut self, now: Moment) {
        for (client, frame) in std::mem::take(&mut self.forgetting.waiting) {
            self.asked(client, frame, now);
        }
    }

    /// Nobody watches these any more.
    pub(super) fn let_go(&mut self, unwatched: Leftovers) {
        self.knowledge
            .let_go(&unwatched, |election| self.audience.subscriptions.is_observed(election));
        if !self.knowledge.has_voter() {
            return;
        }
        let Leftovers { elections, prefixes } = unwatched;
        // The voter may know of the observers alone, and would forget the contenders with them.
        let contended = elections.iter().filter(|it| self.audience.subscriptions.is_contended(it));
        let contended: Vec<_> = contended.cloned().collect();
        for names in contended.chunks(IN_ONE_FRAME) {
            let (elections, interest) = (names.to_vec(), Interest::Contends);
            self.post(Question::Subscribe { elections, prefix: None, interest });
        }
        let by_name = elections.chunks(IN_ONE_FRAME).map(|names| (names.to_vec(), None));
        let by_prefix = prefixes.into_iter().map(|prefix| (Vec::new(), Some(prefix)));
        for (elections, prefix) in by_name.chain(by_prefix) {
            let scope = (elections.iter().cloned().collect(), prefix.clone());
            let number = self.post(Question::Unsubscribe { elections, prefix });
            self.forgetting.asked.insert(number, scope);
        }
    }
}
