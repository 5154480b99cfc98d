//! The supervisor's end of the thread that talks to the store: whether that is connected, what it
//! is to do, and what people are told while this instance waits.

use std::sync::mpsc;

use rustix::event::{PollFd, PollFlags};
use tenure_command::{
    error::{Failure, Outcome},
    runtime::block_on,
};
use tenure_core::{CandidateId, Sighting, View, work::ServiceStatus};
use tenure_serve::http::Leads;
use tokio::sync::watch;

use crate::{
    contest::{self, Bell, Lease, News, Order, Orders, Shared, Voice},
    http::{self, SharedStatus},
    report::Event,
    rivals::Rivals,
    settings::Settings,
    slate::Slate,
    store::Store,
};

/// How this instance stands with its store.
pub(super) struct Candidacy {
    store: Store,
    bell: Bell,
    news: mpsc::Receiver<News>,
    orders: Orders,
    pub(super) rivals: Rivals,
    pub(super) is_connected: bool,
    /// False while the store does not say who leads.
    pub(super) knows_leader: bool,
    leads: Leads,
    service: watch::Sender<Option<ServiceStatus>>,
    contends_when_connected: bool,
    /// Why the quorum lacks the vote of this process.
    pub(super) no_vote: Option<String>,
    /// Why the store is not reached, or cannot be used.
    pub(super) failure: Option<Failure>,
}

impl Candidacy {
    /// Opens the ports for others, and starts the thread, which also answers there.
    pub(super) fn start(
        settings: &Settings,
        id: &CandidateId,
        lease: &Lease,
        slate: Slate,
        status: SharedStatus,
    ) -> Outcome<Self> {
        let outside = &settings.options.outside;
        let listener = outside.listen.as_ref().map(http::bind).transpose()?;
        let web = outside.web.bind()?;
        let bell = Bell::new().map_err(|error| Failure::lacking("cannot make an event", error))?;
        let (tell, news) = mpsc::channel();
        let (orders, ordered) = tokio::sync::mpsc::unbounded_channel();
        let voice = Voice { news: tell, bell: bell.clone() };
        let (service, updates) = watch::channel(None);
        let leads = Leads::default();
        leads.set_work(None, false);
        let shared = Shared { lease: lease.clone(), leads: leads.clone(), updates };
        let side = (settings.clone(), id.clone());
        let talk = move || {
            let (settings, id) = side;
            let outcome = block_on(async {
                // Also while it connects: until then the answer is that it is not ready.
                if let Some(listener) = listener {
                    http::start(listener, status);
                }
                voice.tell_when_late(News::Late { contends: false });
                contest::serve(settings, id, shared, web, voice.clone(), slate, ordered).await;
                Ok(())
            });
            if let Err(failure) = outcome {
                voice.tell(News::Failed(failure));
            }
        };
        let thread = std::thread::Builder::new().name("contest".into());
        thread.spawn(talk).map_err(|error| Failure::lacking("cannot start a thread", error))?;
        Ok(Self {
            store: settings.store.clone(),
            bell,
            news,
            orders,
            rivals: Rivals::new(id.clone(), settings.options.who.slots > 1),
            is_connected: false,
            knows_leader: true,
            leads,
            service,
            contends_when_connected: false,
            no_vote: None,
            failure: None,
        })
    }

    /// What becomes readable when there is news.
    pub(super) fn source(&self) -> PollFd<'_> {
        PollFd::new(&self.bell, PollFlags::IN)
    }

    /// Comes before a look at the lease and at the news: what happens later rings again.
    pub(super) fn silence_bell(&self) {
        self.bell.silence();
    }

    pub(super) fn next_news(&self) -> Option<News> {
        self.news.try_recv().ok()
    }

    /// Gives an order; says whether the thread is there to hear it.
    pub(super) fn order(&self, order: Order) -> bool {
        self.orders.send(order).is_ok()
    }

    /// Publishes the state of the work if `next` returns a new one, and returns the latest.
    pub(super) fn publish_service(
        &self,
        is_serving: bool,
        next: impl FnOnce(Option<&ServiceStatus>) -> Option<ServiceStatus>,
    ) -> Option<ServiceStatus> {
        self.service.send_if_modified(|status| {
            next(status.as_ref()).map(|next| *status = Some(next)).is_some()
        });
        let latest = self.service.borrow().clone();
        self.leads.set_work(latest.clone(), is_serving);
        latest
    }

    /// A campaign begins; says whether it can be ordered now.
    pub(super) fn begin(&mut self) -> bool {
        self.rivals.begin();
        self.contends_when_connected |= !self.is_connected;
        self.is_connected
    }

    /// The store was reached; says whether a campaign has waited for that.
    pub(super) fn connect(&mut self) -> bool {
        (self.is_connected, self.failure) = (true, None);
        std::mem::take(&mut self.contends_when_connected)
    }

    /// The store was not reached. People may have heard that this instance waits before anybody knew why.
    pub(super) fn miss(&mut self, failure: Failure) -> Option<Event> {
        let is_first = self.failure.replace(failure).is_none();
        (is_first && self.rivals.is_called_silent()).then(|| self.silence())
    }

    /// A store that answers would have done so by now.
    pub(super) fn be_late(&mut self) -> Option<Event> {
        self.rivals.is_news_that_it_is_silent().then(|| self.silence())
    }

    /// The store says who leads, or why it does not know.
    pub(super) fn see(&mut self, sighting: &Sighting) -> Option<Event> {
        self.knows_leader = sighting.view != View::Unknown;
        self.rivals.see(sighting);
        self.rivals.can_explain().then(|| self.silence())
    }

    /// This instance has a place in the queue.
    pub(super) fn queue(&mut self, position: u32, queue: bool, waits: bool) -> Event {
        self.rivals.queue();
        let (rival, rests) = (self.rivals.is_seen(), self.store.rests());
        Event::Standby { position, queue, waits, rival, rests }
    }

    /// Whether this instance waits, and somebody else was seen to lead.
    pub(super) fn awaits_rival(&self, settings: &Settings) -> bool {
        !settings.options.time.no_wait && self.rivals.is_seen()
    }

    /// This instance may not contend for now.
    pub(super) fn refuse(&mut self, reason: String, has_twin: bool) -> Event {
        self.rivals.refuse(&reason, has_twin);
        Event::Refused { reason }
    }

    /// The quorum has the vote of this process again, or lacks it.
    pub(super) fn vote(&mut self, vote: Result<(), String>) -> Event {
        self.no_vote = vote.err();
        self.no_vote.clone().map_or(Event::VoteBack, |reason| Event::VoteMissing { reason })
    }

    /// Takes the store's refusal for the failure of this instance, if there was one; says whether.
    pub(super) fn fails_if_shut_out(&mut self) -> bool {
        let failure = self.rivals.why_shut_out(&self.store.describe());
        failure.map(|failure| self.failure = Some(failure)).is_some()
    }

    /// What is waited for, and why nothing comes.
    pub(super) fn silence(&mut self) -> Event {
        // What the instances of a quorum of their own need is said with it.
        let is_member = self.store.voters().is_some();
        let reason = match &self.failure {
            _ if is_member => None,
            Some(failure) if !self.is_connected => Some(failure.why.clone()),
            _ => self.rivals.why_unknown(),
        };
        self.rivals.is_explained(is_member || reason.is_some());
        Event::Unanswered { store: self.store.awaited(), reason }
    }

    /// Why this instance was not elected although nobody else is known to lead.
    pub(super) fn why_unelected(&self) -> Failure {
        self.rivals.failure(&self.store.describe(), self.is_connected, self.store.rests())
    }

    /// Who does the work instead.
    pub(super) fn who_leads(&self) -> String {
        let among = self.store.among().map(|among| format!(" (among {among})")).unwrap_or_default();
        format!("not elected, nothing ran: {} leads{among}", self.rivals.rival())
    }

    /// What the end of this process means for a quorum of which it is a member.
    pub(super) fn parting_vote(&self) -> Option<String> {
        // A process that was never connected had no node that could vote.
        let voters = self.store.voters().filter(|voters| self.is_connected && *voters > 1)?;
        let needed = voters / 2 + 1;
        Some(match &self.no_vote {
            Some(why) => format!("this process had no vote any more ({why})"),
            None => format!(
                "this process had one of {voters} votes, and the others need {needed} to elect a \
                 leader: \
                 start it again soon"
            ),
        })
    }
}
