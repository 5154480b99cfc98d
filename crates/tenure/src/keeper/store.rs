//! The shell around the registrar: runs its steps on a store of leases.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use core::time::Duration;
use tenure_core::{
    ElectionName, Incarnation, Moment, RequestId, SessionId, Span,
    backend::{
        Backend, Capabilities, Change, Effect, Hold, News, Registrar, Report, Slot, Step,
        StoreError, Word,
    },
    ledger::Command,
    timing::Ttl,
};
use tokio::{
    sync::{oneshot, watch},
    task::JoinSet,
};

use super::death_proof::DeathProof;
use crate::{stores::Memory, system};

type Completion = (u64, Subject, Result<Report, StoreError>);

/// What a refusal is about.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Subject {
    Contend(ElectionName),
    Look,
    Other,
}

impl Subject {
    fn by(step: &Step) -> Self {
        match step {
            Step::Acquire(bid) => Self::Contend(bid.election.clone()),
            Step::Look(_) => Self::Look,
            _ => Self::Other,
        }
    }
}

/// Questions that are under way at once. A store that answers them one after another, because
/// of its disk, say, must never have more of them before a renewal: a thousand campaigns that
/// begin together once cost the leases of those that were elected first.
const WINDOW: usize = 16;

/// The way to a store of leases.
#[derive(Debug)]
pub(super) struct StoreLine {
    backend: Arc<dyn Backend>,
    /// The store behind `backend`, when it is `mem://`.
    memory: Option<Memory>,
    registrar: Registrar,
    running: JoinSet<Completion>,
    /// Questions that may wait, and how many of them do not.
    waiting: VecDeque<(u64, Step)>,
    asked: BTreeSet<u64>,
    burials: JoinSet<ElectionName>,
    /// What the store refuses again and again, and why.
    refused: BTreeMap<Subject, String>,
    refusals: watch::Sender<Option<String>>,
    /// Why the last step failed, if it did.
    trouble: Option<StoreError>,
    news: VecDeque<News>,
    timeout: Duration,
    write_timeout: Duration,
    death_proof: DeathProof,
    /// What this process contends for.
    contended: BTreeSet<ElectionName>,
}

impl StoreLine {
    /// A step that takes longer than `timeout`, or than the lease would last, has no answer.
    pub(super) fn new(
        backend: Arc<dyn Backend>,
        memory: Option<Memory>,
        ttl: Ttl,
        timeout: Duration,
        process: Incarnation,
    ) -> Self {
        let registrar = match backend.capabilities() {
            Capabilities { queue: false, transfer: false, .. } => {
                Registrar::new(ttl).standing_back()
            }
            _ => Registrar::new(ttl),
        };
        Self {
            write_timeout: backend.write_timeout().unwrap_or(timeout).min(ttl.get()),
            backend,
            memory,
            registrar,
            trouble: None,
            running: JoinSet::new(),
            waiting: VecDeque::new(),
            asked: BTreeSet::new(),
            burials: JoinSet::new(),
            refused: BTreeMap::new(),
            refusals: watch::Sender::default(),
            news: VecDeque::new(),
            timeout: timeout.min(ttl.get()),
            death_proof: DeathProof::new(process),
            contended: BTreeSet::new(),
        }
    }

    /// Why the store refuses what it was asked last, while it does.
    pub(super) fn refusals(&self) -> watch::Receiver<Option<String>> {
        self.refusals.subscribe()
    }

    pub(super) fn trouble(&self) -> String {
        self.trouble
            .as_ref()
            .map_or_else(|| "the store gives no answer".into(), ToString::to_string)
    }

    pub(super) fn is_idle(&self) -> bool {
        self.running.is_empty() && self.news.is_empty()
    }

    /// The death of this process proves that its work has stopped.
    pub(super) fn show_oneself(&self) {
        if let Err(error) = self.death_proof.show_oneself() {
            tracing::debug!(%error, "nobody can prove the death of this process");
        }
    }

    pub(super) async fn next(&mut self) -> Option<News> {
        if self.news.is_empty() {
            tokio::select! {
                Some(done) = self.running.join_next() => self.on_done(done),
                change = self.backend.changed() => self.registrar.changed(change, system::moment()),
                Some(buried) = self.burials.join_next() => self.on_buried(buried.ok()),
                holds = self.death_proof.death() => holds.into_iter().for_each(|hold| self.bury(hold)),
            }
            self.act();
        }
        self.news.pop_front()
    }

    fn on_done(&mut self, done: Result<Completion, tokio::task::JoinError>) {
        match done {
            Ok((number, asked, result)) => {
                self.asked.remove(&number);
                self.trouble = result.as_ref().err().cloned();
                self.complain(asked, &result);
                self.registrar.done(number, result, system::moment());
            }
            // Nothing aborts a step, so it has panicked: a lease must not be renewed by half.
            Err(error) => std::panic::resume_unwind(error.into_panic()),
        }
    }

    /// A refused request is repeated in the background; the reason is told once.
    fn complain(&mut self, asked: Subject, result: &Result<Report, StoreError>) {
        match result {
            Err(StoreError::Refused { why }) => {
                let told = self.refused.insert(asked, why.clone()).as_ref() == Some(why);
                // Looking and contending are refused for the same reason.
                if !told && self.refusals.borrow().as_ref() != Some(why) {
                    let what = "the store refuses; this process keeps asking";
                    tracing::warn!(target: "tenure::refusals", %why, "{what}");
                    self.refusals.send_replace(Some(why.clone()));
                }
            }
            Err(error) => tracing::debug!(%error, "no answer from the store"),
            Ok(_) => self.mended(&asked),
        }
    }

    fn mended(&mut self, asked: &Subject) {
        if self.refused.is_empty() {
            return;
        }
        self.refused.remove(asked);
        if matches!(asked, Subject::Contend(_)) {
            // To contend takes a look, too; a process that contends does not look apart from that.
            self.refused.remove(&Subject::Look);
        }
        // What others are refused was told already.
        if self.refused.is_empty() {
            self.refusals.send_replace(None);
        }
    }

    fn act(&mut self) {
        while let Some(effect) = self.registrar.poll() {
            match effect {
                Effect::Run { number, step } if may_wait(&step) => {
                    self.waiting.push_back((number, step));
                }
                Effect::Run { number, step } => self.begin(number, step),
                Effect::Follow(election) => self.backend.follow(election),
                Effect::Unfollow(election) => self.backend.unfollow(&election),
                Effect::Say(mut news) => {
                    if let News::Seen(word) = &mut news {
                        if let Some(memory) = &self.memory {
                            memory.complete(word);
                        }
                        self.mind_holder(word);
                    }
                    self.news.push_back(news);
                }
            }
        }
        while self.asked.len() < WINDOW {
            let Some((number, step)) = self.waiting.pop_front() else { break };
            self.asked.insert(number);
            self.begin(number, step);
        }
    }

    fn begin(&mut self, number: u64, step: Step) {
        let backend = Arc::clone(&self.backend);
        let asked = Subject::by(&step);
        let timeout = if asked == Subject::Look { self.timeout } else { self.write_timeout };
        self.running.spawn(async move {
            let result = tokio::time::timeout(timeout, run(&*backend, step)).await;
            (number, asked, result.unwrap_or_else(|_| Err(too_slow(timeout))))
        });
    }

    /// Watches the holder of an election that this process follows, if it runs on this machine.
    fn mind_holder(&mut self, word: &Word) {
        let held = word.seen.as_ref().and_then(|seen| seen.holder).zip(word.sighting.view.leader());
        let election = word.election.clone();
        match held {
            Some(((session, token), leader)) => {
                let hold = Hold { session, election, token, ttl: leader.ttl };
                if let Some(hold) = self.death_proof.sees(hold) {
                    self.bury(hold);
                }
            }
            None => self.death_proof.forget(&election),
        }
    }

    /// Ends a tenure whose holder is proved dead, if this process contends for it; an observer
    /// changes nothing.
    fn bury(&mut self, hold: Hold) {
        if !self.contended.contains(&hold.election) {
            return;
        }
        let (backend, timeout) = (Arc::clone(&self.backend), self.timeout);
        tracing::info!(election = %hold.election, token = %hold.token, "the holder has died");
        self.burials.spawn(async move {
            // Without an answer the lease runs out all the same.
            let buried = tokio::time::timeout(timeout, async {
                while backend.bury(hold.clone()).await.is_err() {
                    tokio::time::sleep(timeout / 16).await;
                }
            });
            let _ = buried.await;
            hold.election
        });
    }

    /// A store need not tell this process of what this process did.
    fn on_buried(&mut self, election: Option<ElectionName>) {
        let change = Change::Elections(election.into_iter().collect());
        self.registrar.changed(change, system::moment());
    }

    pub(super) fn ask(&mut self, request: RequestId, command: Command, now: Moment) {
        if let Command::Campaign { election, .. } = &command {
            self.contended.insert(election.clone());
        }
        self.registrar.ask(request, command, now);
        self.act();
    }

    pub(super) fn renew(&mut self, session: SessionId, renewal: u64) {
        self.registrar.renew(session, renewal);
        self.act();
    }

    pub(super) fn take(&self, slot: Slot, reply: oneshot::Sender<Result<Slot, StoreError>>) {
        let backend = Arc::clone(&self.backend);
        let timeout = self.write_timeout;
        tokio::spawn(async move {
            let taken = tokio::time::timeout(timeout, backend.take(slot)).await;
            // The caller may have gone.
            let _ = reply.send(taken.unwrap_or_else(|_| Err(too_slow(timeout))));
        });
    }

    pub(super) fn follow(&mut self, election: &ElectionName, now: Moment) {
        self.registrar.follow(election, now);
        self.act();
    }

    pub(super) fn unfollow(&mut self, election: &ElectionName) {
        self.contended.remove(election);
        self.mended(&Subject::Contend(election.clone()));
        self.death_proof.forget(election);
        self.registrar.unfollow(election);
        self.act();
    }

    pub(super) fn tick(&mut self, now: Moment) {
        self.registrar.tick(now);
        self.act();
    }

    pub(super) fn next_deadline(&self) -> Option<Moment> {
        match self.news.is_empty() {
            true => self.registrar.next_deadline(),
            false => Some(Moment::default()),
        }
    }

    pub(super) fn has_open_requests(&self) -> bool {
        self.registrar.has_open_requests()
    }
}

/// Whether a step may wait for others. Renewals and releases do not.
fn may_wait(step: &Step) -> bool {
    matches!(step, Step::Acquire(_) | Step::Look(_) | Step::Withdraw { .. })
}

async fn run(backend: &dyn Backend, step: Step) -> Result<Report, StoreError> {
    Ok(match step {
        Step::Open { session, ttl } => backend.open(session, ttl).await.map(|()| Report::Done)?,
        Step::Close { session } => backend.close(session).await.map(|()| Report::Done)?,
        Step::Acquire(bid) => Report::Stood(vec![backend.acquire(bid).await?]),
        Step::Withdraw { session, election } => {
            backend.withdraw(session, election).await.map(|()| Report::Done)?
        }
        Step::Renew { session, holds } => Report::Lapsed(backend.renew(session, holds).await?),
        Step::Release { hold, successor } => {
            Report::Released(backend.release(hold, successor).await?)
        }
        Step::Look(elections) => Report::Stood(backend.look(elections).await?),
    })
}

fn too_slow(timeout: Duration) -> StoreError {
    StoreError::Unavailable { why: format!("nothing came within {}", Span(timeout)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A third of a lease was told to the nanosecond.
    #[test]
    fn it_is_told_how_long_a_store_was_silent_and_no_more() {
        let error = too_slow(Duration::from_secs(5) / 3);
        assert_eq!(error.to_string(), "the store gives no answer: nothing came within 1.6 s");
    }
}
