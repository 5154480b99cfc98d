//! One election: who leads it, and an operator's commands.

use std::sync::Arc;

use tenure_core::{
    ElectionName, Observation, Token,
    ledger::{Command, Outcome, PastTenure, Refusal},
};

use crate::{
    Elector, Error, Observer,
    internal::ElectorExt,
    storage::{StoreHandle, controls::store_error, services},
};

impl Elector {
    /// Returns a handle for the named election. The name, 1 to 255 characters of `A-Z a-z 0-9 . _ :
    /// / @ -`, is validated on use.
    pub fn election(&self, name: impl Into<String>) -> Election {
        Election::new(self.clone(), name.into())
    }

    /// Returns the current state of an election: short for [`Elector::election`] and
    /// [`Election::leader`].
    ///
    /// # Errors
    /// As [`Election::leader`].
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn leader(&self, election: &str) -> Result<Observation, Error> {
        self.election(election).leader().await
    }

    /// Follows an election without contending: short for [`Elector::election`] and
    /// [`Election::observe`].
    ///
    /// # Errors
    /// As [`Election::observe`].
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn observe(&self, election: &str) -> Result<Observer, Error> {
        self.election(election).observe().await
    }
}

/// A handle for one election. Cheap to clone.
#[derive(Debug, Clone)]
#[must_use = "this value does nothing unless it is used"]
pub struct Election {
    pub(crate) elector: Elector,
    name: String,
}

impl Election {
    fn new(elector: Elector, name: String) -> Self {
        Self { elector, name }
    }

    /// The election's name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the current state: the leader, vacant, or unknown with a reason. Queries the store;
    /// for frequent reads, [`Election::observe`] is cheaper.
    ///
    /// # Errors
    /// As [`Election::observe`].
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn leader(&self) -> Result<Observation, Error> {
        self.observe().await?.changed().await.ok_or(Error::Closed)
    }

    /// Follows the election without contending.
    ///
    /// # Errors
    /// [`Error::Name`] for an invalid name; [`Error::Client`] if no quorum node responds in time;
    /// [`Error::Closed`] if the elector is closed.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn observe(&self) -> Result<Observer, Error> {
        self.elector.start_observer(ElectionName::new(self.name.as_str())?).await
    }

    /// Asks the leader to hand over to the given candidate, or to the next in line, like `tenure
    /// transfer`. The leader keeps leading until its work has stopped. Returns the leader's token.
    ///
    /// # Errors
    /// [`Error::Refused`] if there is no leader or no such successor, or if the store does not
    /// support handover requests. A quorum, PostgreSQL, Redis and `mem://` support them, and so
    /// does Kubernetes if `to` is `None`. [`Error::Name`] for an invalid name. After any other
    /// error, the request may have been delivered.
    ///
    /// # Cancel safety
    /// If the future is dropped, the request may or may not be delivered.
    pub async fn ask_handover(&self, to: Option<&str>) -> Result<Token, Error> {
        let election = self.name.parse()?;
        let to = to.map(str::parse).transpose()?;
        self.run_admin_command(
            "handover on request",
            Command::Reserve { election, to, if_token: None },
        )
        .await
    }

    /// Like [`Election::ask_handover`] without a named successor, but only if `token` still leads.
    ///
    /// # Errors
    /// As [`Election::ask_handover`], and [`Error::Refused`] if another token leads.
    ///
    /// # Cancel safety
    /// If the future is dropped, the leader may or may not have been asked.
    pub async fn ask_handover_if(&self, token: Token) -> Result<Token, Error> {
        let command =
            Command::Reserve { election: self.name.parse()?, to: None, if_token: Some(token) };
        self.run_admin_command("handover on request", command).await
    }

    /// The permissions that a candidate would lack. Only Kubernetes reports any.
    ///
    /// # Errors
    /// [`Error::Name`] for an invalid name, and [`Error::Store`] if the store cannot be asked.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn missing_permissions(&self) -> Result<Vec<String>, Error> {
        let election = self.name.parse()?;
        let backend = match self.elector.store() {
            #[cfg(has = "client")]
            StoreHandle::Quorum(_) => return Ok(Vec::new()),
            StoreHandle::Store(backend, ..) => Arc::clone(backend),
        };
        let request = async move {
            backend
                .missing_permissions(election)
                .await
                .map_err(|error| store_error(&*backend, error))
        };
        self.elector.run_on_worker(request).await
    }

    /// Evicts the leader, like `tenure evict`. It loses leadership with
    /// [`Loss::Evicted`](crate::Loss::Evicted), and may contend again. The successor starts once
    /// the work has stopped or the lease has expired. Returns the revoked token.
    ///
    /// # Errors
    /// As [`Election::ask_handover`], except that an eviction needs no successor.
    ///
    /// # Cancel safety
    /// If the future is dropped, the leader may or may not be evicted.
    pub async fn evict(&self) -> Result<Token, Error> {
        let election = self.name.parse()?;
        self.run_admin_command(
            "an eviction",
            Command::Evict { election, if_token: None, ban: None },
        )
        .await
    }

    /// Elects no new leader until [`Election::resume`], like `tenure pause`. The current leader
    /// stays, and a scheduled job starts no run; its latest tick may still start late, after the
    /// pause. The pause is stored, and never expires.
    ///
    /// # Errors
    /// [`Error::Refused`] if the store does not know the election, or has no pauses. A quorum,
    /// PostgreSQL, Redis and `mem://` have them. [`Error::Name`] for an invalid name. After any
    /// other error, the election may be paused.
    ///
    /// # Cancel safety
    /// If the future is dropped, the election may or may not be paused. It is safe to call again.
    pub async fn pause(&self) -> Result<(), Error> {
        self.operate("a pause", Command::Pause { election: self.name.parse()? }).await.map(drop)
    }

    /// Ends a pause, like `tenure resume`. Does nothing if there is none.
    ///
    /// # Errors
    /// As [`Election::pause`].
    ///
    /// # Cancel safety
    /// As [`Election::pause`].
    pub async fn resume(&self) -> Result<(), Error> {
        self.operate("a pause", Command::Resume { election: self.name.parse()? }).await.map(drop)
    }

    /// Returns the tenures that have ended, oldest first, like `tenure history`. A quorum and
    /// `mem://` keep 32 of any election. PostgreSQL and Redis keep eight of a
    /// [service](crate::Candidate::service); if they did not see a leader's end,
    /// [`PastTenure::ended`] equals its start. An unknown name has an empty history, and
    /// [`Elector::job`] has the runs of a job.
    ///
    /// # Errors
    /// [`Error::Refused`] on other stores. [`Error::Name`] for an invalid name. [`Error::Work`] or
    /// [`Error::Client`] if the store does not respond.
    ///
    /// # Cancel safety
    /// Safe.
    pub async fn history(&self) -> Result<Vec<PastTenure>, Error> {
        let election: ElectionName = self.name.parse()?;
        match (self.elector.store(), self.elector.shared().mem_store.get()) {
            #[cfg(has = "client")]
            (StoreHandle::Quorum(client), _) => {
                client.ask(tenure_quorum::wire::ClientRequest::Confirm).await?;
                Ok(client.brief(&election).await?.map(|detail| detail.history).unwrap_or_default())
            }
            (_, Some(mem_store)) => Ok(mem_store.history(&election)),
            _ if !self.elector.has_controls() => Err(unsupported("a history")),
            _ => self.elector.with_backend(|backend| services::history(backend, election)).await,
        }
    }

    async fn operate(&self, operation: &str, command: Command) -> Result<Outcome, Error> {
        match self.elector.operate(command).await?.ok_or_else(|| unsupported(operation))? {
            Outcome::Refused(refusal) => Err(Error::Refused(refusal)),
            outcome => Ok(outcome),
        }
    }

    async fn run_admin_command(&self, operation: &str, command: Command) -> Result<Token, Error> {
        match self.operate(operation, command).await? {
            Outcome::Asked { token } => Ok(token),
            other => Err(Error::Refused(Refusal::Later {
                why: format!("unexpected response: {other:?}"),
            })),
        }
    }
}

fn unsupported(operation: &str) -> Error {
    Error::Refused(Refusal::Unsupported { what: operation.to_owned() })
}
