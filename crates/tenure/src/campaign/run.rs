//! The short way: leadership lasts as long as the work.

use core::{any::type_name, convert::Infallible, future::pending, pin::pin, time::Duration};
use tenure_core::ledger::Refusal;

use super::FAREWELL;
use crate::{Campaign, Candidate, Error, Event, EventKind, Lead, Leadership, Loss, Lost, system};

/// Pause before a candidate contends again whose id is taken.
const AGAIN: Duration = Duration::from_millis(200);

/// A [`Candidate`] with a hook that hears of each loss: see [`Candidate::on_lost`].
#[derive(Debug, Clone)]
#[must_use = "a campaign begins with `run`"]
pub struct Runner<H> {
    candidate: Candidate,
    /// None: an error after a loss is logged.
    on_lost: Option<H>,
}

type NoHook<E> = fn(Lost, Option<E>) -> Result<(), E>;

impl Candidate {
    /// Contends, and runs the work while this process leads: leadership lasts as long as the
    /// work's future.
    ///
    /// | what happens | what becomes of the work | and then |
    /// |---|---|---|
    /// | it ends with a value | it is done | resigns, leaves, gives the value |
    /// | it ends with an error, leading | it is done | resigns, leaves, gives the error |
    /// | leadership is lost | its future is dropped where it waits, and is never polled after the deadline | contends again; the next tenure calls `work` again |
    /// | it ends with an error after a loss | it is done | the same; the error goes to [`Candidate::on_lost`], or is dropped with a warning in the log |
    /// | it is asked to hand over | it has [`Candidate::grace`] to end after [`Lead::stop_asked`]; then it is dropped | hands over, waits in the queue again |
    ///
    /// So `lead.check()?` inside the work does what one wants. Whatever the work has spawned
    /// does not stop with it: give such tasks a [`Lead`] and [`Lead::protect`]. For a thread that
    /// blocks, contend with [`Candidate::start`] and give it the [`Leadership`] itself, which is then
    /// not given up before the thread has ended. After a loss only the thread can stop itself: it
    /// asks [`Lead::check`] before each effect.
    ///
    /// An elector has one campaign for an election. A second `run` through the same elector, or
    /// through a clone of it, ends the first with [`Error::Left`].
    ///
    /// # The work's error type
    /// A closure cannot name its error type, so end it with `Ok::<_, Error>(())`, or pass an
    /// `async fn`. `anyhow::Error` and `Box<dyn Error>` work as they are. A type of your own needs
    /// two conversions: `run` gives an [`Error`], and `lead.check()?` a [`Lost`].
    ///
    /// ```
    /// #[derive(Debug, thiserror::Error)]
    /// enum JobError {
    ///     #[error(transparent)]
    ///     Election(#[from] tenure::Error),
    ///     #[error(transparent)]
    ///     Lost(#[from] tenure::Lost),
    /// }
    ///
    /// async fn job(lead: tenure::Lead) -> Result<(), JobError> {
    ///     println!("working under token {}", lead.check()?);
    ///     Ok(())
    /// }
    ///
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), JobError> {
    /// # let elector = tenure::Elector::connect("mem://errors").await?;
    /// elector.candidate("job", "host-a").run(job).await
    /// # }
    /// ```
    ///
    /// # Errors
    /// Of the work; and [`Error::Name`] or one of [`Campaign::elected`], turned into its type, when
    /// it cannot contend. No lease is held in any of these cases, or its release is on its way. An id
    /// that is taken may be that of an earlier start of this process: it is refused after two leases.
    ///
    /// # Cancel safety
    /// The work is dropped first, then it resigns, in the background. A process that ends right after
    /// that may be gone before the store knows, and then nobody leads until the lease is over:
    /// [`Candidate::run_until`] waits.
    pub async fn run<T, E, F, W>(self, work: F) -> Result<T, E>
    where
        F: FnMut(Lead) -> W,
        W: Future<Output = Result<T, E>>,
        E: From<Error>,
    {
        self.without_hook().run(work).await
    }

    /// Like [`Candidate::run`], until `stop` is ready, as when the process is told to end
    /// ([`shutdown_signal`](crate::shutdown_signal)). Then [`Lead::stop_asked`] is ready, and the
    /// work has [`Candidate::grace`] to end by itself, still leading; after that it is dropped.
    /// This returns when the store knows that nobody leads here any more, so that the next one
    /// begins at once; it waits 5 s at most for a store that does not answer. Gives the value of
    /// the work; none when it was dropped, or never began.
    ///
    /// The value of `stop` is ignored: a `stop` that fails ends the run like one that succeeds.
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use tenure::{Elector, Error, Token};
    /// # async fn send_next_mail(_token: Token) { tokio::task::yield_now().await }
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Error> {
    /// # let elector = Elector::connect("mem://mails").await?;
    /// let stop = tenure::shutdown_signal();
    /// # let stop = async { while elector.lead_of("mailer").is_none() { tokio::task::yield_now().await } };
    /// let mailer = elector.candidate("mailer", "host-a").grace(Duration::from_secs(5));
    /// let sends = mailer.run_until(stop, |lead| async move {
    ///     while !lead.is_stop_asked() {
    ///         send_next_mail(lead.check()?).await; // has 5 s when the process is to end
    ///     }
    ///     Ok::<_, Error>(())
    /// });
    /// sends.await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`Candidate::run`].
    ///
    /// # Cancel safety
    /// As [`Candidate::run`].
    pub async fn run_until<T, E, F, W>(self, stop: impl Future, work: F) -> Result<Option<T>, E>
    where
        F: FnMut(Lead) -> W,
        W: Future<Output = Result<T, E>>,
        E: From<Error>,
    {
        self.without_hook().run_until(stop, work).await
    }

    /// Calls a hook after each loss of leadership, when the work has stopped. The hook gets the
    /// error that the work ended with, if there was one: that of `lead.check()?`, or any other. With
    /// `Ok` the candidate contends again; an `Err` ends the run. Comes after the other settings.
    ///
    /// ```
    /// # use tenure::{Elector, testing};
    /// type Failure = Box<dyn std::error::Error + Send + Sync>;
    /// # #[tokio::main(flavor = "current_thread")]
    /// # async fn main() -> Result<(), Failure> {
    /// # let elector = Elector::connect("mem://hooks").await?;
    /// # let long_statement = || tenure::blocking::wait(testing::lose_lease(&elector)).unwrap();
    /// let billing = elector.candidate("billing", "host-a").on_lost(|lost, error: Option<Failure>| {
    ///     eprintln!("{lost}");
    ///     error.filter(|error| !error.is::<tenure::Lost>()).map_or(Ok(()), Err)
    /// });
    /// let billed: Result<(), Failure> = billing
    ///     .run(|_lead| async {
    ///         long_statement(); // the lease is lost meanwhile
    ///         Err("half of the invoices were sent twice".into())
    ///     })
    ///     .await;
    /// assert_eq!(billed.unwrap_err().to_string(), "half of the invoices were sent twice");
    /// # Ok(())
    /// # }
    /// ```
    pub fn on_lost<E, H>(self, hook: H) -> Runner<H>
    where
        H: FnMut(Lost, Option<E>) -> Result<(), E>,
    {
        Runner { candidate: self, on_lost: Some(hook) }
    }

    pub(crate) fn without_hook<E>(self) -> Runner<NoHook<E>> {
        Runner { candidate: self, on_lost: None }
    }

    /// Waits until this process leads. Its id may still belong to an earlier start of it, whose lease
    /// is not over yet: whoever has the id after two leases is another process.
    async fn elected(&self, campaign: &mut Campaign) -> Result<Leadership, Error> {
        let mut until = None;
        loop {
            let elected = campaign.elected().await;
            let Err(Error::Refused(refusal @ Refusal::DuplicateCandidate { .. })) = &elected else {
                return elected;
            };
            let now = system::moment();
            let until = *until.get_or_insert_with(|| {
                let patience = 2 * self.elector.longest_ttl();
                tracing::warn!("{refusal}; the lease of an earlier start ends within {patience:?}");
                now + patience
            });
            if until <= now {
                return elected;
            }
            self.elector.shared().timers.sleep(AGAIN).await;
            *campaign = self.clone().start()?;
        }
    }

    /// The work's time to end, by the clock that the work itself waits with.
    async fn wait_out_grace(&self) {
        match !self.grace.is_zero() && system::paused_runtime().is_some() {
            true => Box::pin(tokio::time::sleep(self.grace)).await,
            false => self.elector.shared().timers.sleep(self.grace).await,
        }
    }

    /// The campaign for the next tenure. One whose work has stalled has left the contest.
    async fn go_on(&self, campaign: Campaign, former: &Lead) -> Result<Campaign, Error> {
        if !former.tenure.state().is_stalled {
            return Ok(campaign);
        }
        campaign.withdraw(FAREWELL).await;
        self.clone().start()
    }
}

impl<H> Runner<H> {
    /// [`Candidate::run`].
    ///
    /// # Errors
    /// Of the hook, and as [`Candidate::run`].
    ///
    /// # Cancel safety
    /// As [`Candidate::run`].
    pub async fn run<T, E, F, W>(self, work: F) -> Result<T, E>
    where
        H: FnMut(Lost, Option<E>) -> Result<(), E>,
        F: FnMut(Lead) -> W,
        W: Future<Output = Result<T, E>>,
        E: From<Error>,
    {
        let Ok(done) = self.lead_until(pending::<Infallible>(), work).await?;
        Ok(done)
    }

    /// [`Candidate::run_until`].
    ///
    /// # Errors
    /// Of the hook, and as [`Candidate::run`].
    ///
    /// # Cancel safety
    /// As [`Candidate::run`].
    pub async fn run_until<T, E, F, W>(self, stop: impl Future, work: F) -> Result<Option<T>, E>
    where
        H: FnMut(Lost, Option<E>) -> Result<(), E>,
        F: FnMut(Lead) -> W,
        W: Future<Output = Result<T, E>>,
        E: From<Error>,
    {
        Ok(self.lead_until(stop, work).await?.ok())
    }

    /// Gives the value of the work, or what `stop` gave.
    async fn lead_until<T, S, E, F, W>(
        self,
        stop: impl Future<Output = S>,
        mut work: F,
    ) -> Result<Result<T, S>, E>
    where
        H: FnMut(Lost, Option<E>) -> Result<(), E>,
        F: FnMut(Lead) -> W,
        W: Future<Output = Result<T, E>>,
        E: From<Error>,
    {
        let Self { candidate, mut on_lost } = self;
        let mut stop = pin!(stop);
        let mut campaign = candidate.clone().start()?;
        loop {
            let leadership = tokio::select! {
                biased;
                stopped = &mut stop => {
                    campaign.withdraw(FAREWELL).await;
                    return Ok(Err(stopped));
                }
                elected = candidate.elected(&mut campaign) => elected?,
            };
            let lead = leadership.lead();
            let outcome = {
                let mut stopped = None;
                let hands_over = async {
                    lead.handover_asked().await;
                    candidate.wait_out_grace().await;
                };
                // `stop` is heard also while the work has time to hand over: it may be what tells
                // the work to end.
                let asked = async {
                    tokio::select! {
                        () = hands_over => {}
                        by = &mut stop => {
                            stopped = Some(by);
                            lead.tenure.tell_to_stop();
                            candidate.wait_out_grace().await;
                        }
                    }
                };
                let done = tokio::select! {
                    done = lead.protect(work(lead.clone())) => done.ok(),
                    () = asked => None,
                };
                let lost = lead.holds().err();
                drop(leadership);
                let done = judge(&lead, done, lost, stopped.is_some(), on_lost.as_mut());
                done.map(|done| done.map(Ok)).or(stopped.map(|by| Ok(Err(by))))
            };
            if let Some(outcome) = outcome {
                campaign.withdraw(FAREWELL).await;
                return outcome;
            }
            drop(outcome);
            campaign = candidate.go_on(campaign, &lead).await?;
        }
    }

    /// [`Runner::run`] for work that blocks this thread, and that nothing can cut short.
    pub(crate) fn run_blocking<T, E, F>(self, mut work: F) -> Result<T, E>
    where
        H: FnMut(Lost, Option<E>) -> Result<(), E>,
        F: FnMut(&Lead) -> Result<T, E>,
        E: From<Error>,
    {
        use crate::blocking::wait;
        let Self { candidate, mut on_lost } = self;
        let mut campaign = candidate.clone().start()?;
        loop {
            let leadership = wait(candidate.elected(&mut campaign))?;
            let lead = leadership.lead();
            let done = work(&lead);
            // An error is one way for such work to give way.
            let gives_way = done.is_err() && lead.is_handover_asked();
            let lost = lead.holds().err().or(gives_way.then(|| lead.lost_by(Loss::Resigned)));
            drop(leadership);
            if let Some(outcome) = judge(&lead, Some(done), lost, false, on_lost.as_mut()) {
                wait(campaign.withdraw(FAREWELL));
                return outcome;
            }
            campaign = wait(candidate.go_on(campaign, &lead))?;
        }
    }
}

/// What ends the run after a tenure; none when the candidate may contend again. `done` is none when
/// the work was dropped.
fn judge<T, E>(
    lead: &Lead,
    done: Option<Result<T, E>>,
    lost: Option<Lost>,
    is_last: bool,
    on_lost: Option<&mut impl FnMut(Lost, Option<E>) -> Result<(), E>>,
) -> Option<Result<T, E>> {
    let is_interrupted = lead.tenure.is_heeded() && !is_last;
    let error = match done {
        Some(Ok(value)) if !is_interrupted => return Some(Ok(value)),
        Some(Err(error)) if lost.is_none() => return Some(Err(error)),
        done => done.and_then(Result::err),
    };
    let lost = lost?;
    if let Some(on_lost) = on_lost {
        return on_lost(lost, error).err().map(Err);
    }
    if error.is_some() {
        lead.shared.journal.tell(Event {
            kind: EventKind::ErrorDropped { of_type: type_name::<E>() },
            election: lost.election,
            candidate: lead.candidate().clone(),
            token: Some(lost.token),
        });
    }
    None
}
