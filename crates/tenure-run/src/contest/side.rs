//! Contends as it is ordered: the wait, one tenure, and the end of both.

use std::{
    future::poll_fn,
    pin::pin,
    sync::Arc,
    task::Poll,
    time::{Duration, Instant},
};

use tenure::{Campaign, Elector, Error, Leadership, work::RunResult};
use tenure_command::{
    error::{Exit, Failure},
    store,
};
use tenure_core::{CandidateId, ledger::Refusal};
use tenure_serve::http::Leads;
use tokio::{
    sync::{mpsc::UnboundedReceiver, watch::Receiver},
    task::JoinSet,
};

use super::{
    lease::Lease,
    pause::tell_pauses,
    reports::{Reporter, ServiceUpdates},
    words::{News, Order, Voice},
};
use crate::{
    claim::{Claim, claim},
    preempt::{AbortOnDrop, preempt},
    settings::Settings,
    slate::Slate,
    slots::{self, OwnSlot, SlotError, SlotState},
};

/// How long to wait for the store to learn that leadership was given up.
const FAREWELL: Duration = Duration::from_secs(2);
/// Longest wait for the store to say that there is nothing to do. It is asked again while it is waited.
const BRIEFLY: Duration = Duration::from_secs(1);
/// Pause before contending again while another process of this user leads in files that are not seen here.
const ELSEWHERE: Duration = Duration::from_secs(1);
/// Pause before contending again after a refusal that may pass.
const AGAIN: Duration = Duration::from_millis(100);

/// The store's side while it is connected.
pub(super) struct Side {
    pub(super) settings: Settings,
    pub(super) candidate: CandidateId,
    pub(super) elector: Elector,
    pub(super) lease: Lease,
    pub(super) leads: Leads,
    pub(super) voice: Voice,
    /// Whether the election is known to have no leader.
    pub(super) vacant: Receiver<bool>,
    pub(super) campaigns: Vec<Campaign>,
    /// Queues that are being left.
    pub(super) declining: JoinSet<()>,
    /// Keeps this user's processes from leading that do not see the files.
    pub(super) claim: Option<Claim>,
    /// People know that one does.
    pub(super) is_elsewhere: bool,
    /// Who does the work of a slot, for people.
    pub(super) by: String,
    /// The slot that the present tenure has taken.
    pub(super) taken: Option<OwnSlot>,
    /// What was recorded when others were let go first.
    pub(super) yielded: Option<String>,
    pub(super) slate: Slate,
    pub(super) updates: ServiceUpdates,
}

/// What became of the wait.
enum WaitEnd {
    Elected(usize, Leadership),
    Refused(Error),
    /// There is nothing to do any more.
    Done(SlotState),
    /// Whatever was ordered, it is not to wait any more.
    Ordered,
    Closed,
}

impl Side {
    /// Contends until one tenure has come and gone, or the wait for it.
    pub(super) async fn contend(&mut self, orders: &mut UnboundedReceiver<Order>) {
        let (mut told, mut duplicate) = (None, None);
        self.voice.tell_when_late(News::Late { contends: true });
        let (elector, election) = (self.elector.clone(), self.settings.election.clone());
        let pauses = tell_pauses(elector, election, self.voice.clone(), self.vacant.clone());
        let mut pauses = Some(AbortOnDrop(tokio::spawn(pauses)));
        // Whoever has nothing to do is no candidate.
        let Settings { election, work, .. } = &self.settings;
        let done = slots::done_before(&self.elector, election, work.as_ref());
        if let Ok(Some(found)) = tokio::time::timeout(BRIEFLY, done).await {
            self.voice.tell(News::Slot(found, false));
            return self.obey(orders).await;
        }
        loop {
            // Nobody is in one queue twice.
            self.declining.shutdown().await;
            if let Err(error) = self.begin() {
                self.voice.tell(News::Failed(self.settings.store.failed(&error)));
                return self.obey(orders).await;
            }
            let preempting = self.settings.options.who.preempt.then(|| {
                let (elector, election) = (self.elector.clone(), self.settings.election.clone());
                AbortOnDrop(tokio::spawn(preempt(elector, election, self.candidate.clone())))
            });
            let waited = self.wait(orders).await;
            drop(preempting);
            match waited {
                WaitEnd::Elected(slot, leadership) => {
                    drop(pauses.take());
                    let campaign = self.campaigns.swap_remove(slot);
                    // One is enough: the others are for somebody else.
                    let patience = self.settings.lease.longest().get();
                    for other in std::mem::replace(&mut self.campaigns, vec![campaign]) {
                        self.declining.spawn(decline(other, patience));
                    }
                    let Some(pause) = self.hold(leadership, orders).await else { return };
                    let Settings { election, work, .. } = &self.settings;
                    let (elector, yielded) = (&self.elector, &mut self.yielded);
                    let turn = slots::let_others_go_first(
                        elector,
                        election,
                        work.as_ref(),
                        pause,
                        yielded,
                    );
                    tokio::select! {
                        () = turn => {}
                        _ = orders.recv() => return self.leave().await,
                    }
                }
                WaitEnd::Done(found) => {
                    self.voice.tell(News::Slot(found, false));
                    return self.obey(orders).await;
                }
                WaitEnd::Ordered => return self.leave().await,
                WaitEnd::Closed => return,
                WaitEnd::Refused(error)
                    if passes(&error) || self.may_be_earlier(&error, &mut duplicate) =>
                {
                    let reason = store::reason(&error);
                    if told.as_ref() != Some(&reason) && !matches!(error, Error::Left) {
                        self.voice.tell(News::Refused(reason.clone(), has_twin(&error)));
                        told = Some(reason);
                    }
                    self.campaigns.clear();
                    tokio::select! {
                        () = tokio::time::sleep(AGAIN) => {}
                        _ = orders.recv() => return self.leave().await,
                    }
                }
                WaitEnd::Refused(error) => {
                    self.voice.tell(News::Failed(self.settings.store.failed(&error)));
                    return self.obey(orders).await;
                }
            }
        }
    }

    /// Whether the id may be taken by an earlier start of this very instance, whose session has
    /// not run out: a service that is started again must not fail for that. A process that still
    /// has the id after two leases is another instance.
    fn may_be_earlier(&self, error: &Error, since: &mut Option<Instant>) -> bool {
        let patience = 2 * self.settings.lease.longest().get();
        has_twin(error) && since.get_or_insert_with(Instant::now).elapsed() < patience
    }

    /// Nothing is held any more, and the supervisor will say so.
    async fn obey(&mut self, orders: &mut UnboundedReceiver<Order>) {
        if orders.recv().await.is_some() {
            self.leave().await;
        }
    }

    /// Lines up wherever it does not wait yet: one place may have been kept after a hand-over.
    fn begin(&mut self) -> Result<(), Error> {
        let who = &self.settings.options.who;
        let value = who.value.as_ref().map_or(self.candidate.as_str(), |value| value.as_str());
        for election in self.settings.elections() {
            if self.campaigns.iter().any(|campaign| *campaign.election() == election) {
                continue;
            }
            let campaign = self.elector.campaign(election.as_str(), self.candidate.as_str());
            let campaign = campaign.value(value).priority(i32::from(who.priority)).start()?;
            self.campaigns.push(campaign);
        }
        Ok(())
    }

    async fn wait(&mut self, orders: &mut UnboundedReceiver<Order>) -> WaitEnd {
        let (mut vacant, elector) = (self.vacant.clone(), &self.elector);
        vacant.mark_unchanged();
        let Settings { election, work, .. } = &self.settings;
        // Each time that the leader changes, one may have done it.
        let done = async {
            while work.is_some() && vacant.changed().await.is_ok() {
                if let Some(found) = slots::done_before(elector, election, work.as_ref()).await {
                    return found;
                }
            }
            core::future::pending().await
        };
        let mut waits = false;
        let queue = self.elector.capabilities().queue;
        let (campaigns, voice) = (&mut self.campaigns, &self.voice);
        let elected = poll_fn(|context| {
            for (slot, campaign) in campaigns.iter_mut().enumerate() {
                // Cancel safe: what is not ready now is given by the next call.
                match pin!(campaign.elected()).poll(context) {
                    Poll::Ready(Ok(won)) => return Poll::Ready(WaitEnd::Elected(slot, won)),
                    Poll::Ready(Err(error)) => return Poll::Ready(WaitEnd::Refused(error)),
                    Poll::Pending => {}
                }
            }
            let positions: Option<Vec<_>> = campaigns.iter().map(Campaign::position).collect();
            if let Some(position) = positions.and_then(|all| all.into_iter().min())
                && !waits
            {
                waits = true;
                voice.tell(News::Waiting(position, queue));
            }
            Poll::Pending
        });
        tokio::select! {
            biased;
            order = orders.recv() => order.map_or(WaitEnd::Closed, |_| WaitEnd::Ordered),
            elected = elected => elected,
            found = done => WaitEnd::Done(found),
        }
    }

    /// One tenure, until the supervisor says that the work has stopped; or how long others may come
    /// first.
    async fn hold(
        &mut self,
        leadership: Leadership,
        orders: &mut UnboundedReceiver<Order>,
    ) -> Option<Duration> {
        self.leads.add(self.candidate.as_str(), leadership.lead());
        let leadership = Arc::new(leadership);
        self.lease.set(Some(Arc::clone(&leadership)));
        let mut reporter = Reporter::start(leadership.lead(), &self.settings, self.updates.clone());
        match self.elected(&leadership, &mut reporter).await {
            Ok(news) => self.voice.tell(news),
            Err(pause) => {
                self.claim = None;
                self.lease.set(None);
                drop(leadership);
                for campaign in self.campaigns.drain(..) {
                    decline(campaign, AGAIN).await;
                }
                return Some(pause);
            }
        }
        let (mut lost, mut asked) = (false, false);
        let stay = loop {
            tokio::select! {
                biased;
                order = orders.recv() => match order {
                    Some(Order::Release { stay, idle, result }) => {
                        // Before the release, so that nobody else can take the slot meanwhile.
                        if idle {
                            self.give_back(&leadership).await;
                        }
                        let slot = self.taken.take();
                        self.record_result(&leadership, &mut reporter, slot, result).await;
                        break stay;
                    }
                    Some(Order::Finished(result)) => {
                        // After a failure, only the release says whether the slot is given back.
                        let slot = self.taken.take_if(|_| result == RunResult::Succeeded);
                        self.record_result(&leadership, &mut reporter, slot, result).await;
                    }
                    Some(Order::Contend) => {}
                    // The supervisor ends without a word, and the process with it: the lease is to
                    // run out by itself. What comes after this would give it up.
                    None => core::future::pending::<()>().await,
                },
                word = leadership.lost(), if !lost => {
                    lost = true;
                    self.voice.tell(News::Lost(word.loss.as_str()));
                }
                () = leadership.handover_asked(), if !asked && !lost => {
                    asked = true;
                    self.voice.tell(News::HandoverAsked);
                }
            }
        };
        reporter.flush().await;
        let asked = leadership.is_handover_asked();
        let resigns = !asked && leadership.check().is_ok();
        self.claim = None;
        self.lease.set(None);
        drop(leadership);
        if resigns {
            // The campaign is over when the store knows.
            if let Some(mut campaign) = self.campaigns.pop() {
                let _late = AbortOnDrop(self.voice.tell_when_late(News::Unheard));
                let left = async { while campaign.elected().await.is_ok() {} };
                let _ = tokio::time::timeout(FAREWELL, left).await;
            }
        }
        if stay {
            self.voice.tell(News::Released);
            return None;
        }
        if !resigns && !asked {
            // After a loss the campaign contends again by itself.
            for campaign in self.campaigns.drain(..) {
                decline(campaign, AGAIN).await;
            }
        }
        self.leave().await;
        None
    }

    /// What comes before the command may know that it leads; or how long others may come first.
    async fn elected(
        &mut self,
        leadership: &Leadership,
        reporter: &mut Reporter,
    ) -> Result<News, Duration> {
        let election = leadership.election().clone();
        let lock = match self.elector.lock_of(&election) {
            Ok(lock) => lock,
            // Without a copy the command could outlive the hold.
            Err(error) => {
                let next = "raise ulimit -n";
                return Ok(News::Failed(Failure::io("cannot copy the lock", &error, next)));
            }
        };
        if self.settings.store.among().is_some() {
            match claim(&election).await {
                Ok(claim) => self.claim = claim,
                Err(why) => {
                    if !std::mem::replace(&mut self.is_elsewhere, true) {
                        self.voice.tell(News::ShutOut(why));
                    }
                    return Err(ELSEWHERE);
                }
            }
        }
        self.is_elsewhere = false;
        self.taken = None;
        let elected = News::Elected(election, leadership.token(), lock);
        let Some(work) = &self.settings.work else {
            return Ok(self.start_run(leadership, reporter, "", 1).await.unwrap_or(elected));
        };
        let own_slot = work.shown.clone();
        // In an earlier tenure, and its work is not done.
        let taken_by = self.slate.slot_taken_by();
        let has_taken = taken_by.is_some();
        let found =
            slots::take(&self.elector, leadership, work, &self.by, &self.slate, &mut self.yielded)
                .await;
        Ok(match found {
            Ok(SlotState::Later(pause)) => return Err(pause),
            Ok(SlotState::Ours(mine)) => {
                self.taken = Some(mine.clone());
                let failed = self.start_run(leadership, reporter, &mine.label, mine.attempt).await;
                failed.unwrap_or(elected)
            }
            // A user who asks for it by hand knows of the first time.
            Ok(SlotState::Done(known) | SlotState::Undone(known) | SlotState::Passed(known))
                if self.settings.options.who.again =>
            {
                self.voice.tell(News::TakenBefore(known));
                self.start_run(leadership, reporter, own_slot.as_str(), 1).await.unwrap_or(elected)
            }
            Ok(found) => {
                let own = matches!(&found, SlotState::Undone(known) if taken_by == Some(known.slot.token));
                News::Slot(found, own)
            }
            Err(SlotError { why, may_be_recorded }) => News::Failed(Failure::new(
                Exit::Unavailable,
                "the slot of --once-per could not be taken, and nothing was started",
                why,
                match may_be_recorded || has_taken {
                    true => {
                        "it may be recorded all the same: then nobody runs it; start it by hand, \
                         without --once-per, if it must be run"
                    }
                    false => "nothing was recorded: once that is mended, start it again",
                },
            )),
        })
    }

    /// Records the start of a run. Returns a failure if the run must not start: only the record
    /// bounds the number of attempts, so a retry needs it.
    async fn start_run(
        &mut self,
        leadership: &Leadership,
        reporter: &mut Reporter,
        slot: &str,
        attempt: u16,
    ) -> Option<News> {
        match reporter.start_run(slot, attempt).await {
            Ok(()) => {}
            Err(reason) if attempt == 1 => self.voice.tell(News::NotRecorded(reason)),
            Err(reason) => {
                let taken = self.taken.take();
                self.record_result(leadership, reporter, taken, RunResult::Lost).await;
                return Some(News::Failed(Failure::new(
                    Exit::Unavailable,
                    format!("attempt {attempt} could not be recorded, and was not started"),
                    reason,
                    "start it again when that is fixed, or run it by hand with --again",
                )));
            }
        }
        self.voice.tell(News::Attempt(attempt));
        None
    }

    /// Records the result of a run, and of its slot for the instances that wait or come later.
    async fn record_result(
        &self,
        leadership: &Leadership,
        reporter: &mut Reporter,
        slot: Option<OwnSlot>,
        result: RunResult,
    ) {
        let end_slot = async {
            let ended = slot?.end(leadership, result == RunResult::Succeeded);
            let ended = tokio::time::timeout(FAREWELL, ended).await;
            ended.unwrap_or_else(|_| Err(String::from("the store did not respond"))).err()
        };
        let (slot_error, run) = tokio::join!(end_slot, reporter.finish_run(result));
        if let Some(why) = slot_error {
            tracing::info!(%why, %result, "could not record the result of the slot");
        }
        if let Err(reason) = run {
            self.voice.tell(News::NotRecorded(reason));
        }
    }

    /// Nothing was started for the slot that was taken.
    async fn give_back(&mut self, leadership: &Leadership) {
        let Some(back) = self.taken.take() else { return };
        let given = tokio::time::timeout(FAREWELL, back.give_back(leadership)).await;
        let given = given.unwrap_or_else(|_| Err(String::from("the store gives no answer")));
        self.voice.tell(News::GivenBack(given));
    }

    /// Leaves every queue.
    pub(super) async fn leave(&mut self) {
        let waits = !self.campaigns.is_empty();
        let _late = waits.then(|| AbortOnDrop(self.voice.tell_when_late(News::Unheard)));
        // Together: a store that is silent is waited for once, however many there are.
        let left = self.campaigns.drain(..).map(|campaign| campaign.withdraw(FAREWELL));
        left.collect::<JoinSet<()>>().join_all().await;
        self.voice.tell(News::Released);
    }
}

/// Leaves a queue. What was won before that is known is given up at once: a grant that nobody
/// takes in would be held for as long as this process lives.
async fn decline(mut campaign: Campaign, patience: Duration) {
    let declined = async { while campaign.elected().await.is_ok() {} };
    if tokio::time::timeout(patience, declined).await.is_err() {
        campaign.withdraw(FAREWELL).await;
    }
}

/// Whether another process has the id of this one.
fn has_twin(error: &Error) -> bool {
    matches!(error, Error::Refused(Refusal::DuplicateCandidate { .. }))
}

/// Whether a refusal may pass without anybody's doing.
fn passes(error: &Error) -> bool {
    match error {
        Error::Left => true,
        Error::Refused(refusal) => {
            matches!(refusal, Refusal::Banned { .. } | Refusal::Limit { .. })
        }
        _ => false,
    }
}
