//! A cluster client for commands. It converts every error into a [`Failure`].

use std::{
    fs::File,
    future::Future,
    io::ErrorKind,
    sync::Arc,
    time::{Duration, Instant},
};

use tenure_core::{
    ElectionName, NodeName, Observation, Token, View,
    ledger::{Command, Outcome as LedgerOutcome, Refusal},
    work::{JobUpdate, WorkReport},
};
use tenure_quorum::{
    client::{Client, ClientError, ClientOptions, Endpoint, Watch, WatchEvent},
    tls::{Credentials, TlsError},
    wire::{ClientRequest, ClusterView, ElectionDetail, ElectionSummary, Push, Reply},
};
pub use tenure_replica::{MemberRequest, RaftRole, WriteRequest};

use crate::{
    cluster::Cluster,
    error::{CliResult, Exit, Failure},
    output::time,
};

/// The first line of a refusal, unless the command knows a more specific one.
pub const REFUSED: &str = "request refused";

/// Default timeout for operations that wait for a leader to act.
pub const LEADER_ACTION_TIMEOUT: Duration = Duration::from_secs(10);

/// Fail early if the node has had no quorum for this long.
const QUORUM_LOSS_THRESHOLD: Duration = Duration::from_secs(3);
/// How long to try other nodes before reporting a lost quorum.
const FAILOVER_TIMEOUT: Duration = Duration::from_secs(1);
const FAILOVER_INTERVAL: Duration = Duration::from_millis(50);

/// A cluster connection with a request timeout.
#[derive(Debug)]
pub struct ClusterClient {
    client: Client,
    /// Timeout for each request.
    pub timeout: Duration,
    /// Several addresses were given, so any node may respond.
    can_fail_over: bool,
}

impl ClusterClient {
    /// Connects to one node of a cluster.
    pub async fn connect(cluster: &Cluster, timeout: Duration) -> CliResult<Self> {
        let credentials = cluster.certificates.clone().map(Credentials::load).transpose();
        let credentials = credentials.map_err(|error| client_failure(&error.into()))?;
        let options =
            ClientOptions { cluster: cluster.id, credentials, timeout, ..ClientOptions::default() };
        let client = connect(cluster.endpoints.clone(), options).await?;
        Ok(Self { client, timeout, can_fail_over: cluster.endpoints.len() > 1 })
    }

    /// The underlying client.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// The connected node.
    pub fn node(&self) -> Option<NodeName> {
        self.client.connected().map(|node| node.name)
    }

    /// Sends a request. `Unavailable` and `Denied` responses become failures.
    pub async fn request(&self, request: ClientRequest) -> CliResult<Reply> {
        match with_timeout(self.timeout, self.client.ask(request)).await? {
            Ok(Reply::Unavailable { why: reason }) => Err(no_quorum_failure(&reason)),
            Ok(Reply::Denied { why: reason }) => Err(denied_failure(&reason)),
            Ok(reply) => Ok(reply),
            Err(error) => Err(client_failure(&error)),
        }
    }

    /// Waits until a quorum confirms that the connected node's state is current. The client may
    /// switch to another node to get that confirmation.
    pub async fn confirm_with_quorum(&self) -> CliResult<()> {
        tokio::select! {
            biased;
            confirmed = self.request(ClientRequest::Confirm) => match confirmed {
                Ok(Reply::Confirmed) => {
                    self.client.set_late(false);
                    Ok(())
                }
                Ok(other) => Err(unexpected_reply(&other)),
                Err(failure) => Err(self.quorum_failure().await.unwrap_or(failure)),
            },
            failure = self.wait_for_lost_quorum() => Err(failure),
        }
    }

    /// Resolves only if the node lost its quorum a while ago, since it is then unlikely to regain
    /// it before the timeout. Tries other nodes first.
    async fn wait_for_lost_quorum(&self) -> Failure {
        if let Ok(observation) = self.probe_quorum().await
            && observation.view == View::Unknown
        {
            // An age of `Duration::MAX` means that the node has never had a quorum, so it may just be starting.
            let is_lost =
                observation.age > QUORUM_LOSS_THRESHOLD && observation.age != Duration::MAX;
            let started_at = Instant::now();
            // `set_late` makes the client try another node. Unless the quorum is lost, this goes on until
            // the caller drops this future.
            while self.can_fail_over && !(is_lost && started_at.elapsed() > FAILOVER_TIMEOUT) {
                self.client.set_late(true);
                tokio::time::sleep(FAILOVER_INTERVAL).await;
            }
            if is_lost {
                let reason = observation
                    .reason
                    .as_deref()
                    .unwrap_or("this node has no recent contact with a quorum");
                return no_quorum_failure(reason);
            }
        }
        std::future::pending().await
    }

    /// The node's own explanation of why it has no quorum.
    async fn quorum_failure(&self) -> Option<Failure> {
        let observation = self.probe_quorum().await.ok()?;
        observation.reason.map(|reason| no_quorum_failure(&reason))
    }

    /// Reads the node's view of an arbitrary election, which shows whether the node has a quorum.
    async fn probe_quorum(&self) -> CliResult<Observation> {
        let name = ElectionName::new("any");
        let election = name
            .map_err(|error| Failure::new(Exit::Internal, "internal error", error, "report it"))?;
        self.view(&election).await
    }

    /// Returns the connected node's view of the election, with its revision and age.
    pub async fn view(&self, election: &ElectionName) -> CliResult<Observation> {
        match self.request(ClientRequest::View { election: election.clone() }).await? {
            Reply::View(observation) => Ok(observation),
            other => Err(unexpected_reply(&other)),
        }
    }

    /// Returns the current leader, confirmed by a quorum.
    pub async fn confirmed_view(&self, election: &ElectionName) -> CliResult<Observation> {
        self.confirm_with_quorum().await?;
        let observation = self.view(election).await?;
        match observation.view {
            View::Unknown => {
                Err(no_quorum_failure(observation.reason.as_deref().unwrap_or("no quorum")))
            }
            View::Led(_) | View::Vacant => Ok(observation),
        }
    }

    /// Lists elections by name prefix.
    pub async fn list(&self, prefix: &str) -> CliResult<Vec<ElectionSummary>> {
        self.client.list(prefix).await.map_err(|error| client_failure(&error))
    }

    /// Returns one page of elections, starting after `after`, and whether more follow.
    pub async fn page(
        &self,
        prefix: &str,
        after: Option<ElectionName>,
    ) -> CliResult<(Vec<ElectionSummary>, bool)> {
        self.client.page(prefix, after).await.map_err(|error| client_failure(&error))
    }

    /// Returns an election with its first waiting candidates.
    pub async fn summary(&self, election: &ElectionName) -> CliResult<ElectionDetail> {
        let detail = self.client.brief(election).await.map_err(|error| client_failure(&error))?;
        detail.ok_or_else(|| no_election_failure(election))
    }

    /// Returns an election with all its waiting candidates.
    pub async fn detail(&self, election: &ElectionName) -> CliResult<ElectionDetail> {
        let detail = self.client.detail(election).await.map_err(|error| client_failure(&error))?;
        detail.ok_or_else(|| no_election_failure(election))
    }

    /// Returns the connected node's view of the cluster.
    pub async fn cluster(&self) -> CliResult<ClusterView> {
        self.client.cluster().await.map_err(|error| client_failure(&error))
    }

    /// Submits a write request and waits for its outcome.
    pub async fn write(&self, write: WriteRequest) -> CliResult<LedgerOutcome> {
        let removed_node = match &write {
            WriteRequest::Member(MemberRequest::Remove { name }) => Some(name.clone()),
            _ => None,
        };
        let response = async {
            match write {
                WriteRequest::Command(command) => self.client.command(command).await,
                write => self.client.write(write).await,
            }
        };
        match with_timeout(self.timeout, response).await? {
            Ok(LedgerOutcome::Refused(refusal)) => match removed_node {
                Some(name) if self.is_removed(&name).await => Ok(LedgerOutcome::Done),
                _ => Err(refusal_failure(&refusal)),
            },
            Ok(outcome) => Ok(outcome),
            Err(error) => Err(self.with_reason(client_failure(&error)).await),
        }
    }

    /// Whether `name` is no longer a member. If the connected node removes itself, its response may
    /// be lost, and the retry is refused because the node is already gone.
    async fn is_removed(&self, name: &NodeName) -> bool {
        if self.confirm_with_quorum().await.is_err() {
            return false;
        }
        let view = self.cluster().await;
        view.is_ok_and(|view| view.members.iter().all(|member| member.name != *name))
    }

    /// Adds the node's explanation, if it has one, to the failure of a write that timed out.
    async fn with_reason(&self, failure: Failure) -> Failure {
        if failure.exit != Exit::Unavailable {
            return failure;
        }
        match tokio::time::timeout(TIMEOUT_SLACK, self.probe_quorum()).await {
            Ok(Ok(Observation { reason: Some(reason), .. })) => {
                Failure { reason: format!("{}; {reason}", failure.reason), ..failure }
            }
            _ => failure,
        }
    }

    /// Executes a ledger command.
    pub async fn command(&self, command: Command) -> CliResult<LedgerOutcome> {
        self.write(WriteRequest::Command(command)).await
    }

    /// Changes what is expected of a job.
    pub async fn update_job(&self, job: ElectionName, update: JobUpdate) -> CliResult<()> {
        let report = self.client.report(job, Token::default(), WorkReport::Update(update));
        match with_timeout(self.timeout, report).await?.map_err(|error| client_failure(&error))? {
            LedgerOutcome::Refused(refusal) => Err(refusal_failure(&refusal)),
            _ => Ok(()),
        }
    }

    /// Watches elections for leader changes.
    pub async fn watch(
        &self,
        elections: Vec<ElectionName>,
        prefix: Option<String>,
    ) -> CliResult<Watch> {
        let watch = with_timeout(self.timeout, self.client.watch(elections, prefix)).await?;
        watch.map_err(|error| client_failure(&error))
    }

    /// Watches elections for all events.
    pub async fn watch_events(
        &self,
        elections: Vec<ElectionName>,
        prefix: Option<String>,
    ) -> CliResult<Watch> {
        let watch = with_timeout(self.timeout, self.client.record(elections, prefix)).await?;
        watch.map_err(|error| client_failure(&error))
    }
}

/// Returns the next update that the node pushes, or the reason why the watch ended. `Lost` is only
/// logged, because a lost connection also shows in the updates.
pub async fn next_push(watch: &mut Watch) -> CliResult<Push> {
    let mut last_reason = None;
    loop {
        match watch.next().await {
            Some(WatchEvent::Push(push)) => return Ok(Arc::unwrap_or_clone(push)),
            Some(WatchEvent::Lost { why: reason }) => {
                tracing::info!(why = %reason, "no node is responding");
                last_reason = Some(reason);
            }
            // A `Lost` event just before the end carries the reason for a refusal.
            None => {
                return Err(last_reason.map_or_else(
                    || no_quorum_failure("the connection was closed"),
                    |reason| denied_failure(&reason),
                ));
            }
        }
    }
}

/// Connects to the first endpoint that responds.
async fn connect(endpoints: Vec<Endpoint>, options: ClientOptions) -> CliResult<Client> {
    Client::connect(endpoints, options).await.map_err(|error| client_failure(&error))
}

/// Slack for the outer timeout, in case the client's own, more informative one never fires.
const TIMEOUT_SLACK: Duration = Duration::from_millis(500);

async fn with_timeout<T>(timeout: Duration, future: impl Future<Output = T>) -> CliResult<T> {
    tokio::time::timeout(timeout + TIMEOUT_SLACK, future).await.map_err(|_| timed_out(timeout))
}

fn timed_out(timeout: Duration) -> Failure {
    Failure::new(
        Exit::Unavailable,
        format!("no response within {}", time::span(timeout)),
        "the node is stopped, overloaded or unreachable",
        "try again, or wait longer with --timeout",
    )
}

fn is_permission_denied(error: &TlsError) -> bool {
    let TlsError::File { path, .. } = error else { return false };
    File::open(path).is_err_and(|error| error.kind() == ErrorKind::PermissionDenied)
}

/// Converts a client error into a failure.
pub fn client_failure(error: &ClientError) -> Failure {
    match error {
        ClientError::Url { .. } | ClientError::NoEndpoint => Failure::usage(
            "invalid cluster address",
            error,
            "give --url tenure://HOST:PORT[,HOST:PORT...] with the addresses of some nodes",
        ),
        ClientError::Unreachable { .. } => Failure::new(
            Exit::Unavailable,
            "cannot connect to the cluster",
            error,
            "check that its nodes are running (for a local cluster: tenure dev status), or check \
             the addresses in --url",
        ),
        ClientError::Rejected { .. } => Failure::new(
            Exit::Denied,
            "the node rejected this client",
            error,
            "check --url, and that versions match: tenure version",
        ),
        ClientError::Certificates(reason) => Failure::new(
            Exit::Denied,
            "this client cannot use its certificates",
            reason,
            if is_permission_denied(reason) {
                "this user cannot read the file; change its owner or group"
            } else {
                "inspect them with tenure certs show DIR; tenure certs issue creates new ones"
            },
        ),
        ClientError::Untrusted { endpoint, why: reason }
            if reason.contains(&TlsError::Plain.to_string()) =>
        {
            Failure::new(
                Exit::Denied,
                format!("{endpoint} does not use TLS, but this client has a certificate"),
                reason,
                "check the port: this may be an HTTP port, and nodes use 7400 by default",
            )
        }
        ClientError::Untrusted { endpoint, why: reason } => Failure::new(
            Exit::Denied,
            format!("TLS verification with {endpoint} failed"),
            reason,
            "give a certificate of the cluster's CA: --certs DIR (tenure certs --help)",
        ),
        ClientError::Refused { why: reason } => denied_failure(reason),
        ClientError::Unavailable { why: reason } => no_quorum_failure(reason),
        ClientError::Unknown { .. } | ClientError::Busy => Failure::new(
            Exit::Unavailable,
            "the cluster did not respond in time",
            error,
            "your change may have happened: check with tenure cluster status, tenure status \
             ELECTION or tenure config get NAME, then try again",
        ),
        _ => Failure::new(
            Exit::Internal,
            "invalid response from the cluster",
            error,
            "use the same version of tenure everywhere: tenure version, tenure cluster status",
        ),
    }
}

/// The failure for a cluster without a quorum.
pub fn no_quorum_failure(reason: &str) -> Failure {
    Failure::new(
        Exit::Unavailable,
        "no quorum is reachable",
        reason,
        "start more of its nodes, or ask another one; tenure leader ELECTION --all shows each node's view. If a \
         majority is permanently lost: tenure cluster recover --help",
    )
}

fn denied_failure(reason: &str) -> Failure {
    let next = "change the request, or who sends it";
    Failure::new(Exit::Denied, "the node refused the request", reason, next)
}

/// The failure for a response of the wrong type.
pub fn unexpected_reply(reply: &Reply) -> Failure {
    Failure::new(
        Exit::Internal,
        "the node sent an unexpected response",
        format!("{reply:?}"),
        "use the same version of tenure everywhere: tenure version, tenure cluster status",
    )
}

/// The failure for an unknown election.
pub fn no_election_failure(election: &ElectionName) -> Failure {
    Failure::new(
        Exit::NotFound,
        format!("election {election} not found"),
        "it never had a candidate, or was removed",
        "list the elections with: tenure ls",
    )
}

/// Converts a ledger refusal into a failure.
pub fn refusal_failure(refusal: &Refusal) -> Failure {
    let (exit, next) = match refusal {
        Refusal::NoElection { .. } => (Exit::NotFound, "list the elections with: tenure ls"),
        Refusal::NoSuchCandidate { .. } => {
            (Exit::NotFound, "list the candidates with: tenure status ELECTION")
        }
        Refusal::Vacant { .. } => {
            (Exit::Negative, "list the candidates with: tenure status ELECTION")
        }
        Refusal::NoSuccessor { .. } | Refusal::NothingReserved { .. } => {
            (Exit::Negative, "start another candidate first")
        }
        Refusal::TokenChanged { .. } | Refusal::NotLeader { .. } | Refusal::Leads { .. } => {
            (Exit::Conflict, "check the current leader with tenure leader ELECTION, then retry")
        }
        Refusal::DuplicateCandidate { .. } => {
            (Exit::Conflict, "give every process a unique id with --id")
        }
        Refusal::InUse { .. } => {
            (Exit::Conflict, "check tenure status ELECTION, then run tenure resume or tenure unban")
        }
        Refusal::Banned { .. } => (Exit::Denied, "wait for the ban to end"),
        Refusal::Limit { .. } => (Exit::Denied, "close what you no longer need"),
        Refusal::NoSession { .. }
        | Refusal::SessionUsed { .. }
        | Refusal::Overtaken { .. }
        | Refusal::NotCandidate { .. } => (Exit::Conflict, "start the process again"),
        Refusal::Unsupported { .. } => {
            (Exit::Usage, "use a quorum of Tenure nodes; to try one, run tenure dev")
        }
        Refusal::Member { .. } => (Exit::Conflict, "list the nodes with: tenure cluster status"),
        Refusal::Later { .. } => (Exit::Unavailable, "try again in a moment"),
        Refusal::Denied { why } => return denied_failure(why),
    };
    Failure::new(exit, REFUSED, refusal, next)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tenure_core::{CandidateId, Token};

    #[test]
    fn refusals_map_to_exit_codes() {
        let election = ElectionName::new("e").unwrap();
        let candidate = CandidateId::new("c").unwrap();
        let exit_of = |refusal: Refusal| refusal_failure(&refusal).exit;
        assert_eq!(exit_of(Refusal::Vacant { election: election.clone() }), Exit::Negative);
        assert_eq!(
            exit_of(Refusal::TokenChanged { expected: Token::new(1), current: None }),
            Exit::Conflict
        );
        assert_eq!(exit_of(Refusal::NoElection { election: election.clone() }), Exit::NotFound);
        assert_eq!(exit_of(Refusal::Banned { election, candidate }), Exit::Denied);
    }

    #[test]
    fn timeout_message_rounds_duration() {
        assert_eq!(
            timed_out(Duration::from_nanos(5_000_000_100)).message,
            "no response within 5 s"
        );
    }

    #[test]
    fn refusal_message_includes_reason_and_hint() {
        let refusal =
            Refusal::TokenChanged { expected: Token::new(7), current: Some(Token::new(9)) };
        insta::assert_snapshot!(refusal_failure(&refusal).to_text(false), @r"
        error: request refused
          why: expected token 7, but the current token is 9
          next: check the current leader with tenure leader ELECTION, then retry
        ");
    }
}
