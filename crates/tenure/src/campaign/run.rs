//! The high-level API: leadership lasts as long as the work.

use core::{any::type_name, convert::Infallible, future::pending, pin::pin, time::Duration};
use tenure_core::ledger::Refusal;

use super::{ServiceEnd, ServiceRecorder, WITHDRAW_TIMEOUT};
use crate::{
    Campaign, Candidate, Error, Event, EventKind, Lead, Leadership, Loss, Lost, leadership::Role,
    partitions::forms, system,
};

/// Delay before retrying a campaign whose candidate id is in use.
const DUPLICATE_ID_RETRY_DELAY: Duration = Duration::from_millis(200);

/// A [`Candidate`] with a hook that is called after each loss. See [`Candidate::on_lost`].
#[derive(Debug, Clone)]
#[must_use = "call `run` to start the campaign"]
pub struct Runner<H> {
    candidate: Candidate,
    /// Without a hook, an error after a loss is logged.
    on_lost: Option<H>,
}

type NoHook<E> = fn(Lost, Option<E>) -> Result<(), E>;

impl Candidate {
    /// Contends, and runs the work while this process leads: leadership lasts as long as the
    /// work's future.
    ///
    /// | event | effect on the work | next step |
    /// |---|---|---|
    /// | the work returns a value | finished | resigns, withdraws, returns the value |
    /// | it returns a value after a loss that it has not seen | finished | returns [`Error::Lost`]; a [service](Candidate::service) returns the value |
    /// | it returns an error while leading | finished | resigns, withdraws, returns the error |
    /// | leadership is lost | its future is dropped, and is never polled after the deadline | contends again; the next tenure calls `work` again |
    /// | it returns an error after a loss | finished | contends again; the error is passed to [`Candidate::on_lost`], or dropped with a logged warning |
    /// | a handover is requested | it has [`Candidate::grace`] to finish after [`Lead::stop_asked`], and is then dropped | hands over and rejoins the queue |
    ///
    /// So `lead.check()?` inside the work does the right thing. Tasks spawned by the work are not
    /// cancelled with it: give them a [`Lead`] and use [`Lead::protect`]. Nor is a blocking thread:
    /// use [`Candidate::spawn_blocking`], or the module [`blocking`](crate::blocking).
    ///
    /// An elector has one campaign per election. A second `run` on the same elector, or on a clone,
    /// ends the first with [`Error::Left`]. For concurrent callers, use [`Candidate::lock`].
    ///
    /// If the work should never end, set [`Candidate::service`], so that monitoring knows.
    ///
    /// # The work's error type
    /// A closure cannot name its error type, so end it with `Ok::<_, Error>(())`, or pass an
    /// `async fn`. `anyhow::Error` and `Box<dyn Error>` work as they are. A custom type needs two
    /// conversions: from [`Error`] for `run`, and from [`Lost`] for `lead.check()?`.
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
    /// The work's error. If the candidate cannot contend: [`Error::Name`] or an error of
    /// [`Campaign::elected`], converted to the work's error type. In all cases no lease is held, or
    /// its release is in progress. A duplicate id may belong to an earlier run of this process, so
    /// it is only reported after retrying for two lease TTLs.
    ///
    /// # Cancel safety
    /// The work is dropped first, and the candidate then resigns in the background. If the process
    /// exits immediately, the store may not get the resignation, and the election has no leader
    /// until the lease expires. [`Candidate::run_until`] waits for the resignation.
    pub async fn run<T, E, F, W>(self, work: F) -> Result<T, E>
    where
        F: FnMut(Lead) -> W,
        W: Future<Output = Result<T, E>>,
        E: From<Error>,
    {
        self.without_hook().run(work).await
    }

    /// Like [`Candidate::run`], but shuts down when `stop` completes, for example on
    /// [`shutdown_signal`](crate::shutdown_signal). [`Lead::stop_asked`] then completes, and the
    /// work has [`Candidate::grace`] to finish while still leading; after that it is dropped. Waits
    /// up to 5 s for the store to confirm the release, so that the successor starts immediately.
    /// Returns the work's value, or `None` if the work was dropped or never started.
    ///
    /// The value of `stop` is ignored: a `stop` that fails ends the run like one that succeeds.
    /// By default the work is recorded as a [service](Candidate::service).
    ///
    /// An error ends the run for good, with a warning in the log. That suits a program which then
    /// exits. Beside a server, use [`Candidate::spawn`], which contends again.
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
    /// let run = mailer.run_until(stop, |lead| async move {
    ///     while !lead.is_stop_asked() {
    ///         send_next_mail(lead.check()?).await; // has 5 s to finish on shutdown
    ///     }
    ///     Ok::<_, Error>(())
    /// });
    /// run.await?;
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

    /// Calls a hook after each loss of leadership, once the work has stopped. The hook receives the
    /// work's error, if any, whether from `lead.check()?` or elsewhere. If it returns `Ok` the
    /// candidate contends again; an `Err` ends the run. Call this after the other settings.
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

    /// Waits until this process leads. The candidate id may still be held by an earlier process
    /// whose lease has not expired. If the id is still in use after two lease TTLs, it belongs to
    /// another live process.
    pub(crate) async fn wait_until_elected(
        &self,
        campaign: &mut Campaign,
    ) -> Result<Leadership, Error> {
        let mut deadline = None;
        loop {
            let elected = campaign.elected().await;
            let Err(Error::Refused(refusal @ Refusal::DuplicateCandidate { .. })) = &elected else {
                return elected;
            };
            let now = system::moment();
            let deadline = *deadline.get_or_insert_with(|| {
                let timeout = 2 * self.elector.max_ttl();
                tracing::warn!("{refusal}; the lease of an earlier start ends within {timeout:?}");
                now + timeout
            });
            if deadline <= now {
                return elected;
            }
            self.elector.shared().timers.sleep(DUPLICATE_ID_RETRY_DELAY).await;
            *campaign = self.clone().start()?;
        }
    }

    /// Like [`Self::wait_until_elected`], but a service also waits while its name runs with partitions.
    async fn wait_until_free_to_work(&self, campaign: &mut Campaign) -> Result<Leadership, Error> {
        loop {
            let leadership = self.wait_until_elected(campaign).await?;
            let (elector, election) = (&self.elector, self.election.as_str());
            // A `mem://` store serves one program, which has one form.
            if self.is_service != Some(true) || elector.shared().mem_store.get().is_some() {
                return Ok(leadership);
            }
            let Some(other) = forms::partitioned_instance(elector, election).await else {
                return Ok(leadership);
            };
            tracing::warn!(election, %other, "waiting until the instances with partitions have stopped");
            drop(leadership);
            campaign.request_withdrawal();
            forms::wait_for_partitions(elector, election).await;
            *campaign = self.clone().start()?;
        }
    }

    /// Sleeps on the same clock that the work uses.
    pub(crate) async fn sleep(&self, duration: Duration) {
        if !duration.is_zero() && system::paused_runtime().is_some() {
            Box::pin(tokio::time::sleep(duration)).await;
        } else {
            self.elector.shared().timers.sleep(duration).await;
        }
    }

    /// Returns a function that logs the error which ends a service. The caller may not look at the result
    /// until it shuts down, so the error would go unnoticed.
    fn warn_of_error<E>(&self) -> impl FnOnce(&E) + use<E> {
        let service = (self.is_service == Some(true)).then(|| self.election.clone());
        move |_| {
            if let Some(election) = service {
                tracing::warn!(
                    election,
                    error_type = type_name::<E>(),
                    "an error ended the service on this instance; Candidate::spawn would retry"
                );
            }
        }
    }

    /// The `Lead` that the work gets. A service is `Supervised`: once it has seen a reason to stop, such as a
    /// failed `Lead::check`, an `Ok` from it does not count as finished.
    fn work_handle(&self, lead: &Lead) -> Lead {
        lead.with_role(if self.is_service == Some(true) { Role::Supervised } else { Role::Locked })
    }

    fn record_service(&self, lead: &Lead) -> ServiceRecorder {
        ServiceRecorder::start(&self.elector, lead.clone(), self.is_service == Some(true))
    }

    /// Returns the campaign for the next tenure. After a stalled tenure the candidate has left the
    /// election, so it needs a new campaign.
    async fn next_campaign(&self, campaign: Campaign, previous: &Lead) -> Result<Campaign, Error> {
        if !previous.tenure.state().is_stalled() {
            return Ok(campaign);
        }
        campaign.withdraw(WITHDRAW_TIMEOUT).await;
        self.clone().start()
    }
}

impl<H> Runner<H> {
    /// See [`Candidate::run`].
    ///
    /// # Errors
    /// The hook's error, and as for [`Candidate::run`].
    ///
    /// # Cancel safety
    /// As [`Candidate::run`].
    pub async fn run<T, E, F, W>(self, mut work: F) -> Result<T, E>
    where
        H: FnMut(Lost, Option<E>) -> Result<(), E>,
        F: FnMut(Lead) -> W,
        W: Future<Output = Result<T, E>>,
        E: From<Error>,
    {
        let warn = self.candidate.warn_of_error();
        let work = move |lead: Lead| {
            let work = Box::pin(work(lead.clone()));
            async move { work.await.map(|value| lead.unless_lost_unseen(value)) }
        };
        let Ok(value) = self.lead_until(pending::<Infallible>(), work).await.inspect_err(warn)?;
        Ok(value.map_err(Error::from)?)
    }

    /// See [`Candidate::run_until`].
    ///
    /// # Errors
    /// The hook's error, and as for [`Candidate::run`].
    ///
    /// # Cancel safety
    /// As [`Candidate::run`].
    pub async fn run_until<T, E, F, W>(mut self, stop: impl Future, work: F) -> Result<Option<T>, E>
    where
        H: FnMut(Lost, Option<E>) -> Result<(), E>,
        F: FnMut(Lead) -> W,
        W: Future<Output = Result<T, E>>,
        E: From<Error>,
    {
        self.candidate.is_service.get_or_insert(true);
        let warn = self.candidate.warn_of_error();
        Ok(self.lead_until(stop, work).await.inspect_err(warn)?.ok())
    }

    /// Contends and leads in a loop. Returns `Ok(Ok(_))` with the work's value, or `Ok(Err(_))` with the
    /// output of `stop`. Each round is one tenure:
    ///
    /// 1. Wait to be elected.
    /// 2. Run the work until it returns, the lease is lost, or the grace period after a handover request or
    ///    `stop` is over.
    /// 3. Record how a service ended, release the tenure, and wait for the thread of blocking work.
    /// 4. Return if `final_result` has a result or `stop` has completed. Otherwise contend again.
    pub(crate) async fn lead_until<T, S, E, F, W>(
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
                stop_value = &mut stop => {
                    campaign.withdraw(WITHDRAW_TIMEOUT).await;
                    return Ok(Err(stop_value));
                }
                elected = candidate.wait_until_free_to_work(&mut campaign) => elected?,
            };
            let lead = leadership.lead();
            let mut recorder = candidate.record_service(&lead);
            let outcome = {
                let mut shutdown_value = None;
                let handover = async {
                    lead.handover_asked().await;
                    candidate.sleep(candidate.grace_period()).await;
                };
                // Keep polling `stop` during a handover's grace period: the work may depend on that
                // future to be told to finish.
                let stop_requested = async {
                    tokio::select! {
                        () = handover => {}
                        stop_value = &mut stop => {
                            shutdown_value = Some(stop_value);
                            lead.tenure.request_stop();
                            candidate.sleep(candidate.grace_period()).await;
                        }
                    }
                };
                let work_result = tokio::select! {
                    work_result = lead.protect(candidate.work_handle(&lead).scope(&mut work)) => work_result.ok(),
                    () = stop_requested => None,
                };
                let lost = lead.validate().err();
                let end = service_end(&lead, work_result.as_ref(), lost.is_some());
                recorder.finish(end).await;
                drop(leadership);
                lead.join_thread().await;
                let work_result = final_result(
                    &lead,
                    work_result,
                    lost,
                    shutdown_value.is_some(),
                    on_lost.as_mut(),
                );
                work_result
                    .map(|work_result| work_result.map(Ok))
                    .or(shutdown_value.map(|stop_value| Ok(Err(stop_value))))
            };
            if let Some(outcome) = outcome {
                campaign.withdraw(WITHDRAW_TIMEOUT).await;
                return outcome;
            }
            drop(outcome);
            campaign = candidate.next_campaign(campaign, &lead).await?;
        }
    }

    /// [`Runner::run`] for blocking work, which cannot be cancelled.
    pub(crate) fn run_blocking<T, E, F>(self, mut work: F) -> Result<T, E>
    where
        H: FnMut(Lost, Option<E>) -> Result<(), E>,
        F: FnMut(&Lead) -> Result<T, E>,
        E: From<Error>,
    {
        use system::wait;
        let Self { candidate, mut on_lost } = self;
        let mut campaign = candidate.clone().start()?;
        loop {
            let leadership = wait(candidate.wait_until_elected(&mut campaign))?;
            let lead = leadership.lead();
            let mut recorder = candidate.record_service(&lead);
            let handle = candidate.work_handle(&lead);
            let work_result =
                handle.sync_scope(|| work(&handle)).map(|value| handle.unless_lost_unseen(value));
            // Blocking work may respond to a handover request by returning an error.
            let is_handover_error = work_result.is_err() && lead.is_handover_asked();
            let lost = lead
                .validate()
                .err()
                .or(is_handover_error.then(|| lead.lost_error(Loss::Resigned)));
            wait(recorder.finish(service_end(&lead, Some(&work_result), lost.is_some())));
            drop(leadership);
            if let Some(outcome) =
                final_result(&lead, Some(work_result), lost, false, on_lost.as_mut())
            {
                wait(campaign.withdraw(WITHDRAW_TIMEOUT));
                return Ok(outcome?.map_err(Error::from)?);
            }
            campaign = wait(candidate.next_campaign(campaign, &lead))?;
        }
    }
}

/// How a service's tenure is recorded. An error counts as a failure only while leading, because a loss may
/// have caused it. `work_result` is `None` if the work was dropped.
fn service_end<T, E>(lead: &Lead, work_result: Option<&Result<T, E>>, is_lost: bool) -> ServiceEnd {
    match work_result {
        _ if lead.tenure.state().is_stop_requested => ServiceEnd::Stopped,
        Some(Ok(_)) if !lead.tenure.is_stop_observed() => ServiceEnd::Finished,
        _ if lead.tenure.state().is_stalled() => ServiceEnd::Failed,
        Some(Err(_)) if !is_lost => ServiceEnd::Failed,
        _ => ServiceEnd::Stopped,
    }
}

/// [`final_result`] for the work of a partition. Call it before the tenure is released.
pub(crate) fn partition_result<E>(
    lead: &Lead,
    work_result: Option<Result<(), E>>,
) -> Option<Result<(), E>> {
    final_result(lead, work_result, lead.validate().err(), false, None::<&mut NoHook<E>>)
}

/// Returns the result that ends the run after a tenure, or `None` to contend again. `work_result` is
/// `None` if the work was dropped.
fn final_result<T, E>(
    lead: &Lead,
    work_result: Option<Result<T, E>>,
    lost: Option<Lost>,
    is_shutting_down: bool,
    on_lost: Option<&mut impl FnMut(Lost, Option<E>) -> Result<(), E>>,
) -> Option<Result<T, E>> {
    // Work that returns `Ok` because it was told to stop has not finished, and must run again in the next
    // tenure. At a shutdown there is no next tenure, so its value is returned.
    let is_interrupted = lead.tenure.is_stop_observed() && !is_shutting_down;
    let error = match work_result {
        Some(Ok(value)) if !is_interrupted => return Some(Ok(value)),
        Some(Err(error)) if lost.is_none() => return Some(Err(error)),
        work_result => work_result.and_then(Result::err),
    };
    // The work was interrupted or dropped, or has failed after a loss. Only the hook can still end the run.
    let lost = lost?;
    if let Some(on_lost) = on_lost {
        return on_lost(lost, error).err().map(Err);
    }
    if error.is_some() {
        lead.shared.events.emit(Event {
            kind: EventKind::ErrorDropped { of_type: type_name::<E>() },
            election: lost.election,
            candidate: lead.candidate().clone(),
            token: Some(lost.token),
        });
    }
    None
}
