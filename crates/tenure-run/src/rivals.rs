//! What is known of other leaders, and what to say when this process was not elected.
//!
//! **Unknown is not no.** "Somebody else does it" may be taken for success (`-n -E 0`), so it is
//! said only when the store has said so, and not when it is silent.

use tenure_command::error::{Exit, Failure};
use tenure_core::{CandidateId, Sighting, Token, View};

/// What the store has said so far.
#[derive(Debug)]
pub(crate) struct Rivals {
    own: CandidateId,
    /// The last tenure of this very process.
    held: Option<Token>,
    /// Another process contends under the same id.
    has_twin: bool,
    /// This process has contended for so long that it would know of its own grant.
    waits_long: bool,
    /// This process contends for several elections, and is shown none of them.
    many: bool,
    queued: bool,
    seen: Option<Sighting>,
    refused: Option<String>,
    /// Why the store lets nobody contend from here: no permission, a full disk.
    shut_out: Option<String>,
    /// People know that the store is silent.
    told: bool,
    /// People know why the store is silent.
    explained: bool,
}

impl Rivals {
    pub(crate) fn new(own: CandidateId, many: bool) -> Self {
        Self {
            own,
            held: None,
            has_twin: false,
            waits_long: false,
            many,
            queued: false,
            seen: None,
            refused: None,
            shut_out: None,
            told: false,
            explained: false,
        }
    }

    /// This process contends, perhaps not for the first time.
    pub(crate) fn begin(&mut self) {
        (self.queued, self.refused, self.told) = (false, None, false);
        (self.has_twin, self.waits_long) = (false, false);
    }

    /// This process has a place in the queue.
    pub(crate) fn queue(&mut self) {
        (self.queued, self.shut_out) = (true, None);
    }

    /// This process leads.
    pub(crate) fn lead(&mut self, token: Token) {
        (self.held, self.shut_out) = (Some(token), None);
    }

    /// This process has contended for a second.
    pub(crate) fn wait_long(&mut self) {
        self.waits_long = true;
    }

    /// The store refuses this process, until that is mended or it has a place in the queue.
    pub(crate) fn shut_out(&mut self, reason: &str) {
        self.shut_out = Some(reason.to_owned());
    }

    /// This process may not contend for now.
    pub(crate) fn refuse(&mut self, reason: &str, has_twin: bool) {
        self.refused = Some(reason.to_owned());
        self.has_twin |= has_twin;
    }

    /// Somebody leads, or nobody, or that is not known.
    pub(crate) fn see(&mut self, sighting: &Sighting) {
        // The next silence is news again.
        self.told &= sighting.view == View::Unknown;
        self.seen = Some(sighting.clone());
    }

    /// Whether somebody else is known to lead.
    pub(crate) fn has_rival(&self) -> bool {
        match self.seen.as_ref().map(|sighting| &sighting.view) {
            Some(View::Unknown) => false,
            Some(View::Led(_)) if self.is_seen() => true,
            Some(View::Led(_) | View::Vacant) => self.many && self.queued,
            // A store that has a queue says where one stands in it.
            None => self.queued,
        }
    }

    /// Whether somebody else was seen to lead, perhaps under the name of this process.
    pub(crate) fn is_seen(&self) -> bool {
        let leader = self.seen.as_ref().and_then(|sighting| sighting.view.leader());
        leader.is_some_and(|leader| {
            let is_twin = self.has_twin || self.waits_long;
            leader.id != self.own || (is_twin && self.held != Some(leader.token))
        })
    }

    /// Whether an instance that does not want to wait has nothing more to learn. A place in the
    /// queue alone is not enough: it is also given when nobody may be elected.
    pub(crate) fn is_settled(&self) -> bool {
        let contends = self.queued || self.has_twin;
        contends && self.has_rival() && (self.many || self.seen.is_some())
    }

    /// Whether people should hear that the store does not say anything of use: once for each silence.
    pub(crate) fn is_news_that_it_is_silent(&mut self) -> bool {
        let silent = match &self.seen {
            Some(sighting) => sighting.view == View::Unknown,
            None => !self.queued && self.refused.is_none(),
        };
        silent && !std::mem::replace(&mut self.told, silent)
    }

    /// Whether people were told that the store is silent.
    pub(crate) fn is_called_silent(&self) -> bool {
        self.told
    }

    /// People were told that the store is silent, with the reason if there was one.
    pub(crate) fn is_explained(&mut self, with_reason: bool) {
        self.explained = with_reason;
    }

    /// Whether a reason has become known that people were not told.
    pub(crate) fn can_explain(&self) -> bool {
        self.told && !self.explained && self.why_unknown().is_some()
    }

    /// Why the store does not know who leads, if it says so.
    pub(crate) fn why_unknown(&self) -> Option<String> {
        self.seen.as_ref()?.reason.clone()
    }

    /// Who leads instead, in words.
    pub(crate) fn rival(&self) -> String {
        let leader = self.seen.as_ref().and_then(|sighting| sighting.view.leader());
        match leader {
            None => String::from("somebody else"),
            Some(leader) if leader.id == self.own => format!("another process called {}", self.own),
            Some(leader) => leader.id.to_string(),
        }
    }

    /// This instance cannot lead at all: that is no lost contest.
    pub(crate) fn why_shut_out(&self, store: &str) -> Option<Failure> {
        let reason = self.shut_out.as_ref()?;
        let what = format!("cannot contend through {store}");
        Some(Failure::new(Exit::Tool, what, reason, "fix that, and start it again"))
    }

    /// Why this process was not elected although nobody else is known to lead. `rests` says when
    /// the store lets nobody lead for a while.
    pub(crate) fn failure(&self, store: &str, connected: bool, rests: Option<&str>) -> Failure {
        let what = "not elected in time, and whether somebody else leads is not known: nothing ran";
        let vacant = self.seen.as_ref().is_some_and(|sighting| sighting.view == View::Vacant);
        let (why, next) = if !connected {
            (format!("{store} was not reached"), "check --url, and that the store runs")
        } else if let Some(refused) = &self.refused {
            (format!("this candidate was refused: {refused}"), "see tenure status")
        } else if vacant {
            return Failure::new(
                Exit::Unavailable,
                "not elected in time, and nobody else leads: nothing ran",
                format!("{store} has not let any candidate lead so far"),
                match rests {
                    Some(why) => format!("allow more time with --wait: {why}"),
                    None => String::from(
                        "check with tenure status whether the election is paused, or allow more \
                         time with \
                         --wait",
                    ),
                },
            );
        } else {
            let why = self.why_unknown().unwrap_or_else(|| String::from("no answer in time"));
            (format!("{store}: {why}"), "check that a majority of its nodes runs")
        };
        let next = format!("{next}; then start this again, or allow more time with --wait");
        Failure::new(Exit::Unavailable, what, why, next)
    }
}

#[cfg(test)]
mod tests {
    use core::time::Duration;

    use tenure_core::{Leader, Revision, Token, Value, WallTime, timing::Ttl};

    use super::*;

    fn seen(view: View) -> Sighting {
        let (revision, age) = (Revision::default(), Duration::ZERO);
        Sighting { view, revision, age, reason: None }
    }

    fn led(id: &str) -> View {
        let id = CandidateId::new(id).unwrap();
        let (value, ttl) = (Value::default(), Ttl::try_from(1000).unwrap());
        View::Led(Leader { id, value, token: Token::default(), ttl, since: WallTime::default() })
    }

    fn rivals(many: bool) -> Rivals {
        Rivals::new(CandidateId::new("me").unwrap(), many)
    }

    #[test]
    fn silence_is_no_rival() {
        let mut rivals = rivals(false);
        assert!(rivals.is_news_that_it_is_silent() && !rivals.is_news_that_it_is_silent());
        assert!(!rivals.has_rival() && !rivals.is_settled());
        rivals.begin();
        rivals.see(&seen(View::Unknown));
        assert!(rivals.is_news_that_it_is_silent() && !rivals.has_rival());
        rivals.see(&seen(led("other")));
        assert!(rivals.has_rival() && !rivals.is_settled(), "it may be elected yet");
        rivals.queue();
        assert!(rivals.is_settled());
        rivals.see(&seen(View::Unknown));
        assert!(!rivals.has_rival(), "what was known is not known any more");
        assert!(rivals.is_news_that_it_is_silent() && !rivals.is_news_that_it_is_silent());
    }

    /// "waits for an answer", and for hours not a word of the reason.
    #[test]
    fn a_reason_that_comes_after_the_news_is_told() {
        let mut rivals = rivals(false);
        let why = |why: &str| Sighting { reason: Some(why.to_owned()), ..seen(View::Unknown) };
        rivals.see(&why("the disk hangs"));
        assert!(!rivals.can_explain(), "nobody has asked");
        assert!(rivals.is_news_that_it_is_silent());
        rivals.is_explained(false);
        assert!(rivals.can_explain());
        rivals.is_explained(true);
        rivals.see(&why("still"));
        assert!(!rivals.can_explain());
    }

    #[test]
    fn who_was_let_in_is_not_shut_out_any_more() {
        let mut rivals = rivals(false);
        assert_eq!(rivals.why_shut_out("file:///d"), None);
        let ways: [fn(&mut Rivals); 2] = [Rivals::queue, |rivals| rivals.lead(Token::default())];
        for let_in in ways {
            rivals.shut_out("the disk is full");
            rivals.begin();
            let why = rivals.why_shut_out("file:///d").unwrap();
            assert_eq!((why.exit, why.why.as_str()), (Exit::Tool, "the disk is full"));
            let_in(&mut rivals);
            assert_eq!(rivals.why_shut_out("file:///d"), None);
        }
    }

    #[test]
    fn a_place_in_the_queue_of_nobody_is_no_rival() {
        let mut one = rivals(false);
        one.queue();
        assert!(one.has_rival() && !one.is_settled());
        one.see(&seen(View::Vacant));
        assert!(!one.has_rival());
        one.see(&seen(led("me")));
        assert!(!one.has_rival(), "that was this one, before");
        // Somebody else may have the same name; what this process held is no rival.
        one.wait_long();
        assert!(one.is_settled() && one.rival().contains("another process"));
        one.lead(Token::default());
        assert!(!one.has_rival());
        one.begin();
        one.lead(Token::new(7));
        one.refuse("taken", true);
        assert!(one.is_settled(), "it has no place in the queue, and never will");
        let mut many = rivals(true);
        many.see(&seen(View::Vacant));
        assert!(!many.has_rival());
        many.queue();
        assert!(many.is_settled(), "nobody leads the family itself");
    }
}
