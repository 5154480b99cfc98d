//! Executes the steps of the pure [`Rollout`], and holds its two leases.

use std::{future::pending, time::Duration};

use tenure::{Campaign, Elector};
use tenure_command::{
    error::{CliResult, Failure},
    name::random_id,
    output::{Output, human},
};
use tenure_core::{
    CandidateId, ElectionName, Moment, Value, View,
    backend::{StoreError, StoreProfile},
    job::scheduler::rollout::{Request, Response, Rollout, Step, version_name, waiting_name},
    work::WorkReport,
};
use tenure_quorum::clock;
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{sleep, timeout},
};

use super::{reader::Reader, reconciler::log_removal, tick_log::notice};
use crate::settings::target::StoreTarget;

const RETRY_DELAY: Duration = Duration::from_secs(1);
/// How long a shutdown waits for the release, which lets the next version take over sooner.
const WITHDRAW_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) struct RolloutDriver {
    pub(super) rollout: Rollout,
    app: ElectionName,
    reader: Reader,
    output: Output,
    is_file_store: bool,
    views: watch::Receiver<View>,
    version: Claim,
    alarm: Claim,
    /// The observer, and one task for each claim.
    tasks: JoinSet<()>,
    request: JoinSet<(u64, Result<Response, StoreError>)>,
}

/// The value with which a task contends for an election. Dropping it ends that task.
type Claim = watch::Sender<Option<Value>>;

impl RolloutDriver {
    pub(super) fn start(
        app: ElectionName,
        reader: &Reader,
        store: &StoreTarget,
        output: Output,
    ) -> CliResult<Self> {
        let too_long = |error| Failure::usage("--name is too long", error, "use a shorter name");
        let names = [version_name(&app).map_err(too_long)?, waiting_name(&app).map_err(too_long)?];
        let id = random_id(std::process::id())?;
        let mut tasks = JoinSet::new();
        let (views_tx, views) = watch::channel(View::Unknown);
        tasks.spawn(observe(reader.clone(), names[0].clone(), views_tx));
        let [version, alarm] = names.map(|election| {
            let (claim, values) = watch::channel(None);
            tasks.spawn(contend(reader.clone(), election, id.clone(), values, output));
            claim
        });
        let url = match store {
            StoreTarget::Url(url, _) | StoreTarget::Files(url) => Some(url),
            StoreTarget::Local(_) | StoreTarget::Quorum(_) => None,
        };
        let is_kubernetes = url.map(StoreProfile::of) == Some(StoreProfile::KUBERNETES);
        let is_file_store = url.is_some_and(|url| url.scheme() == "file");
        let rollout = Rollout::new(app.clone(), !is_kubernetes);
        let (reader, request) = (reader.clone(), JoinSet::new());
        Ok(Self {
            rollout,
            app,
            reader,
            output,
            is_file_store,
            views,
            version,
            alarm,
            tasks,
            request,
        })
    }

    /// Returns the next step that concerns the scheduler, and executes the others.
    pub(super) fn poll(&mut self) -> Option<Step> {
        let now = clock::moment();
        while let Some(step) = self.rollout.poll(now) {
            match step {
                Step::Send(id, request) => self.send(id, request),
                Step::Retired(name) => log_removal(&name, self.output),
                Step::Waiting(count) => {
                    let text = format!(
                        "waiting to take over the crontab, with {}; any schedulers of another version must stop, and {}/ must not be paused",
                        human::count(count, "new job"),
                        self.app
                    );
                    notice(self.output, Ok(text));
                }
                Step::Open(..) | Step::Close(_) | Step::TookOver => return Some(step),
            }
        }
        self.update_claims(now);
        None
    }

    /// Files cannot change the record of a job while it runs, which may take hours. That counts as a refusal, so
    /// the takeover goes on, and the reconciler removes the job after its run.
    fn send(&mut self, id: u64, request: Request) {
        let may_be_locked = self.is_file_store && matches!(request, Request::Update(..));
        let response = self.reader.clone().send(self.app.clone(), request);
        self.request = JoinSet::from_iter([async move {
            let response = response.await.map_err(|error| match error {
                StoreError::Unavailable { why } if may_be_locked => StoreError::Refused { why },
                error => error,
            });
            (id, response)
        }]);
    }

    fn update_claims(&self, now: Moment) {
        let set = |claim: &Claim, value: Option<Value>| {
            claim.send_if_modified(|old| std::mem::replace(old, value.clone()) != value)
        };
        set(&self.version, self.rollout.claim(now).cloned());
        let is_overdue = self.rollout.has_waited_too_long(now);
        if set(&self.alarm, is_overdue.then(Value::default)) && is_overdue {
            let text = format!(
                "this crontab has not taken over for ten minutes; stop the other version or resume {}/, and give different crontabs different names",
                self.app
            );
            notice(self.output, Err(text));
        }
    }

    /// Waits for an input of the rollout, or for its deadline. Cancel safe.
    pub(super) async fn changed(&mut self) {
        let now = clock::moment();
        let deadline = self.rollout.next_deadline(now);
        tokio::select! {
            Ok(()) = self.views.changed() => {
                self.rollout.observe(self.views.borrow_and_update().clone(), clock::moment());
            }
            Some(Ok((id, response))) = self.request.join_next() => {
                self.rollout.on_response(id, response, clock::moment(), clock::wall_time());
            }
            () = sleep(deadline.unwrap_or(now).since(now)), if deadline.is_some() => {}
            else => pending().await,
        }
    }

    /// Releases the leases.
    pub(super) async fn close(self) {
        let Self { views, version, alarm, tasks, .. } = self;
        drop((views, version, alarm));
        let _ = timeout(WITHDRAW_TIMEOUT, tasks.join_all()).await;
    }
}

async fn observe(mut reader: Reader, election: ElectionName, views: watch::Sender<View>) {
    let forward = async {
        loop {
            if let Ok(mut observer) = reader.connected().await.observe(election.as_str()).await {
                while let Some(observation) = observer.changed().await {
                    views.send_replace(observation.view);
                }
            }
            sleep(RETRY_DELAY).await;
        }
    };
    tokio::select! {
        _ = forward => {}
        () = views.closed() => {}
    }
}

/// Contends with the latest of `values`, while that is not `None`.
async fn contend(
    mut reader: Reader,
    election: ElectionName,
    id: CandidateId,
    mut values: watch::Receiver<Option<Value>>,
    output: Output,
) {
    let mut has_warned = false;
    loop {
        let Ok(Some(value)) = values.wait_for(Option::is_some).await.map(|it| it.clone()) else {
            return;
        };
        let mut campaign = None;
        let lead = async {
            let elector = reader.connected().await;
            let candidate = elector.campaign(election.as_str(), id.as_str()).value(value.as_str());
            let error = match candidate.start() {
                Ok(started) => hold(&elector, campaign.insert(started)).await,
                Err(error) => error,
            };
            if !error.is_retryable() && !std::mem::replace(&mut has_warned, true) {
                notice(output, Err(format!("cannot campaign for {election}, retrying: {error}")));
            }
            sleep(RETRY_DELAY).await;
        };
        tokio::select! {
            () = lead => {}
            _ = values.changed() => {}
        }
        if let Some(campaign) = campaign {
            campaign.withdraw(WITHDRAW_TIMEOUT).await;
        }
        if values.has_changed().is_err() {
            return;
        }
    }
}

/// Holds each tenure of the campaign until it is lost. Returns why the campaign has ended.
async fn hold(elector: &Elector, campaign: &mut Campaign) -> tenure::Error {
    loop {
        let leadership = match campaign.elected().await {
            Ok(leadership) => leadership,
            Err(error) => return error,
        };
        // A node would otherwise alert when all schedulers have stopped.
        if elector.client().is_some() {
            let _ = leadership.report(WorkReport::Lock).await;
        }
        tokio::select! {
            _ = leadership.lost() => {}
            () = leadership.handover_asked() => {}
        }
    }
}
