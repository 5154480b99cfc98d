//! The one connection of `tenure cron` itself to the store.

use std::time::Duration;

use tenure::{
    Elector,
    internal::{ElectorExt, read_view, tenure_end},
};
use tenure_command::{
    error::{CliResult, Exit, Failure},
    global::GlobalArgs,
    log::outage,
    store::candidate_builder,
};
use tenure_core::{
    ElectionName, Span, Token,
    backend::StoreError,
    job::scheduler::{
        JobView,
        rollout::{Jobs, Request, Response},
    },
    timing::Drift,
    work::JobUpdate,
};
use tenure_quorum::wire::ClientRequest;
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};

use super::tick_log::notice;
use crate::settings::target::StoreTarget;

const STORE_CHECK_TIMEOUT: Duration = Duration::from_secs(2);
const RECONNECT_DELAY: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub(super) struct Reader {
    /// Once it is connected, the elector reconnects by itself. It is never replaced, because it
    /// remembers a jump of the server's clock.
    elector: watch::Receiver<CliResult<Elector>>,
    timeout: Duration,
}

impl Reader {
    /// Connects at the start, so that a wrong URL or login fails the deploy, and not the first tick. An
    /// outage is no error, because it may be over by then.
    pub(super) async fn connect(store: &StoreTarget, global: &GlobalArgs) -> CliResult<Self> {
        let connecting = Failure::new(Exit::Unavailable, "cannot run jobs", "still connecting", "");
        let (sender, mut elector) = watch::channel(Err(connecting));
        let (target, builder) =
            (store.clone(), candidate_builder().timeout(global.request_timeout()));
        tokio::spawn(async move {
            while sender.borrow().is_err() {
                let result = target.connect(builder.clone(), None, Drift::default(), None).await;
                let _ = sender.send(result.map(|(elector, _)| elector));
                sleep(RECONNECT_DELAY).await;
            }
        });
        let _ = timeout(STORE_CHECK_TIMEOUT, elector.changed()).await;
        if let Err(failure) = &*elector.borrow() {
            if failure.exit != Exit::Unavailable {
                return Err(Failure { exit: Exit::Usage, ..failure.clone() });
            }
            let (store, reason) = (store.describe(), &failure.reason);
            notice(global.output(), Err(format!("cannot connect to {store}, retrying: {reason}")));
            if !global.json {
                outage::record(true);
            }
        }
        // A read is up to three requests.
        Ok(Self { elector, timeout: global.request_timeout().saturating_mul(3) })
    }

    /// Waits for the connection. A store that refuses it also refuses every start, so that wait never ends.
    pub(super) async fn connected(&mut self) -> Elector {
        let elector = self.elector.wait_for(Result::is_ok).await.map(|it| it.clone());
        match elector {
            Ok(Ok(elector)) => elector,
            _ => std::future::pending().await,
        }
    }

    fn elector(&self) -> Result<Elector, StoreError> {
        self.elector.borrow().clone().map_err(|failure| match failure.exit {
            Exit::Unavailable => StoreError::Unavailable { why: failure.reason },
            _ => StoreError::Refused { why: failure.reason },
        })
    }

    pub(super) async fn read(self, name: ElectionName) -> Result<JobView, StoreError> {
        let why = format!("no response within {}", Span(self.timeout));
        let view = timeout(self.timeout, read_view(&self.elector()?, name)).await;
        view.map_err(|_| StoreError::Unavailable { why })?
    }

    pub(super) async fn update(
        &self,
        name: &ElectionName,
        update: JobUpdate,
    ) -> Result<(), tenure::Error> {
        self.elector().map_err(tenure::Error::Work)?.update_job(name.clone(), update).await
    }

    /// The jobs with this prefix whose records are readable.
    async fn list(&mut self, prefix: &str) -> Result<Jobs, tenure::Error> {
        let elector = self.connected().await;
        // A node reads its own ledger, which may lag.
        if let Some(client) = elector.client() {
            client.ask(ClientRequest::Confirm).await?;
        }
        let jobs = elector.jobs(prefix).await?.into_iter();
        Ok(jobs.filter_map(|(name, job)| Some((name, job.ok()?))).collect())
    }

    /// All jobs, once the store responds. Empty if it refuses to list them.
    pub(super) async fn jobs(mut self) -> Jobs {
        loop {
            match self.list("").await {
                Err(error) if error.is_retryable() => sleep(RECONNECT_DELAY).await,
                jobs => return jobs.unwrap_or_default(),
            }
        }
    }

    /// Sends a request of the crontab with this `--name`.
    pub(super) async fn send(
        mut self,
        app: ElectionName,
        request: Request,
    ) -> Result<Response, StoreError> {
        let response = match request {
            Request::List => self.list(&format!("{app}/")).await.map(Response::Jobs),
            Request::Read(name) => return Ok(Response::View(self.read(name).await?.into())),
            Request::Update(name, update) => {
                self.update(&name, update).await.map(|()| Response::Updated)
            }
        };
        response.map_err(|error| match error.to_string() {
            why if error.is_retryable() => StoreError::Unavailable { why },
            why => StoreError::Refused { why },
        })
    }

    /// Returns once the tenure with this token may have ended.
    pub(super) async fn watch(self, name: &ElectionName, token: Token) {
        tenure_end(self.elector().ok().as_ref(), name, token).await;
    }
}
