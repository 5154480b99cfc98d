//! Asking a cluster, and turning what comes back into data or one clear message.

use std::{
    future::Future,
    sync::Arc,
    time::{Duration, Instant},
};

use tenure_core::{
    ElectionName, NodeName, Sighting, View,
    ledger::{Command, Outcome as Done, Refusal},
};
use tenure_quorum::{
    client::{Client, ClientError, ClientOptions, Endpoint, Watch, Watched},
    tls::Credentials,
    wire::{ClusterView, ElectionDetail, ElectionLine, Push, Question, Reply},
};
pub use tenure_replica::{MemberWish, RaftRole, Wish};

use crate::{
    cluster::Cluster,
    error::{Exit, Failure, Outcome},
    output::time,
};

/// Longest wait for a leader to act.
pub const LONG_PATIENCE: Duration = Duration::from_secs(10);

/// A node that has not heard a quorum for this long says so at once.
const LOST: Duration = Duration::from_secs(3);
/// For so long others are tried before that is the answer, and so often the client is told to.
const ELSEWHERE: Duration = Duration::from_secs(1);
const TRY: Duration = Duration::from_millis(50);

/// A connection, and how long to wait.
#[derive(Debug)]
pub struct Asker {
    client: Client,
    /// Longest wait for one answer.
    pub timeout: Duration,
    /// More than one address was given: the word of any node will do.
    asks_any: bool,
}

impl Asker {
    /// Connects to one node of a cluster.
    pub async fn connect(cluster: &Cluster, timeout: Duration) -> Outcome<Self> {
        let credentials = cluster.certificates.clone().map(Credentials::load).transpose();
        let credentials = credentials.map_err(|error| unanswered(&error.into()))?;
        let options =
            ClientOptions { cluster: cluster.id, credentials, timeout, ..ClientOptions::default() };
        let client = connect(cluster.endpoints.clone(), options).await?;
        Ok(Self { client, timeout, asks_any: cluster.endpoints.len() > 1 })
    }

    /// The connection itself.
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// The node that answers.
    pub fn node(&self) -> Option<NodeName> {
        self.client.connected().map(|node| node.name)
    }

    /// Asks; whatever is not an answer becomes a failure.
    pub async fn ask(&self, question: Question) -> Outcome<Reply> {
        match within(self.timeout, self.client.ask(question)).await? {
            Ok(Reply::Unavailable { why }) => Err(no_quorum(&why)),
            Ok(Reply::Denied { why }) => Err(denied(&why)),
            Ok(reply) => Ok(reply),
            Err(error) => Err(unanswered(&error)),
        }
    }

    /// Waits until a quorum has confirmed that what this node shows is current, or what another one
    /// shows that is asked from then on.
    pub async fn confirm(&self) -> Outcome<()> {
        tokio::select! {
            biased;
            confirmed = self.ask(Question::Confirm) => match confirmed {
                Ok(Reply::Confirmed) => {
                    self.client.set_late(false);
                    Ok(())
                }
                Ok(other) => Err(unexpected(&other)),
                Err(failure) => Err(self.why_unconfirmed().await.unwrap_or(failure)),
            },
            failure = self.hopeless() => Err(failure),
        }
    }

    /// A node that has been without a quorum for a while is not likely to find one in the time
    /// that somebody waits for an answer. Another one may have it.
    async fn hopeless(&self) -> Failure {
        if let Ok(sighting) = self.any_sighting().await
            && sighting.view == View::Unknown
        {
            let is_lost = sighting.age > LOST && sighting.age != Duration::MAX;
            let begun = Instant::now();
            while self.asks_any && !(is_lost && begun.elapsed() > ELSEWHERE) {
                self.client.set_late(true);
                tokio::time::sleep(TRY).await;
            }
            if is_lost {
                let why =
                    sighting.reason.as_deref().unwrap_or("this node has not heard a quorum lately");
                return no_quorum(why);
            }
        }
        std::future::pending().await
    }

    /// What this node says about its quorum.
    async fn why_unconfirmed(&self) -> Option<Failure> {
        let sighting = self.any_sighting().await.ok()?;
        sighting.reason.map(|why| no_quorum(&why))
    }

    /// What a node knows of its quorum shows in its view of any election.
    async fn any_sighting(&self) -> Outcome<Sighting> {
        let name = ElectionName::new("any");
        let election =
            name.map_err(|error| Failure::new(Exit::Tool, "a bug", error, "report it"))?;
        self.view(&election).await
    }

    /// Who leads, as this node knows it.
    pub async fn view(&self, election: &ElectionName) -> Outcome<Sighting> {
        match self.ask(Question::View { election: election.clone() }).await? {
            Reply::View(sighting) => Ok(sighting),
            other => Err(unexpected(&other)),
        }
    }

    /// Who leads, confirmed by a quorum.
    pub async fn confirmed_view(&self, election: &ElectionName) -> Outcome<Sighting> {
        self.confirm().await?;
        let sighting = self.view(election).await?;
        match sighting.view {
            View::Unknown => Err(no_quorum(sighting.reason.as_deref().unwrap_or("no quorum"))),
            View::Led(_) | View::Vacant => Ok(sighting),
        }
    }

    /// Elections by the beginning of their names.
    pub async fn list(&self, prefix: &str) -> Outcome<Vec<ElectionLine>> {
        self.client.list(prefix).await.map_err(|error| unanswered(&error))
    }

    /// As many of them as fit into one answer, behind `after`, and whether there are more.
    pub async fn page(
        &self,
        prefix: &str,
        after: Option<ElectionName>,
    ) -> Outcome<(Vec<ElectionLine>, bool)> {
        self.client.page(prefix, after).await.map_err(|error| unanswered(&error))
    }

    /// One election, and those who wait first.
    pub async fn brief(&self, election: &ElectionName) -> Outcome<ElectionDetail> {
        let detail = self.client.brief(election).await.map_err(|error| unanswered(&error))?;
        detail.ok_or_else(|| no_election(election))
    }

    /// One election in full.
    pub async fn detail(&self, election: &ElectionName) -> Outcome<ElectionDetail> {
        let detail = self.client.detail(election).await.map_err(|error| unanswered(&error))?;
        detail.ok_or_else(|| no_election(election))
    }

    /// The nodes, as this node knows them.
    pub async fn cluster(&self) -> Outcome<ClusterView> {
        self.client.cluster().await.map_err(|error| unanswered(&error))
    }

    /// Has a wish carried out.
    pub async fn wish(&self, wish: Wish) -> Outcome<Done> {
        let removed = match &wish {
            Wish::Member(MemberWish::Remove { name }) => Some(name.clone()),
            _ => None,
        };
        let done = async {
            match wish {
                Wish::Command(command) => self.client.command(command).await,
                wish => self.client.wish(wish).await,
            }
        };
        match within(self.timeout, done).await? {
            Ok(Done::Refused(refusal)) => match removed {
                Some(name) if self.is_gone(&name).await => Ok(Done::Done),
                _ => Err(refused(&refusal)),
            },
            Ok(outcome) => Ok(outcome),
            Err(error) => Err(self.with_reason(unanswered(&error)).await),
        }
    }

    /// Whether a node is no member. When the node that was asked is the one that goes, the
    /// answer may go with it, and the second attempt finds nothing left to do.
    async fn is_gone(&self, name: &NodeName) -> bool {
        if self.confirm().await.is_err() {
            return false;
        }
        let view = self.cluster().await;
        view.is_ok_and(|view| view.members.iter().all(|member| member.name != *name))
    }

    /// The node that took a wish and had no answer in time may know why.
    async fn with_reason(&self, failure: Failure) -> Failure {
        if failure.exit != Exit::Unavailable {
            return failure;
        }
        match tokio::time::timeout(NET, self.any_sighting()).await {
            Ok(Ok(Sighting { reason: Some(reason), .. })) => {
                Failure { why: format!("{}; {reason}", failure.why), ..failure }
            }
            _ => failure,
        }
    }

    /// Has a command carried out.
    pub async fn command(&self, command: Command) -> Outcome<Done> {
        self.wish(Wish::Command(command)).await
    }

    /// Follows who leads elections.
    pub async fn watch(
        &self,
        elections: Vec<ElectionName>,
        prefix: Option<String>,
    ) -> Outcome<Watch> {
        let watch = within(self.timeout, self.client.watch(elections, prefix)).await?;
        watch.map_err(|error| unanswered(&error))
    }

    /// Follows elections, and hears of every change.
    pub async fn record(
        &self,
        elections: Vec<ElectionName>,
        prefix: Option<String>,
    ) -> Outcome<Watch> {
        let watch = within(self.timeout, self.client.record(elections, prefix)).await?;
        watch.map_err(|error| unanswered(&error))
    }
}

/// The next change, or why there will be none. That no node was heard shows in the pushes, too.
pub async fn next_push(watch: &mut Watch) -> Outcome<Push> {
    let mut last = None;
    loop {
        match watch.next().await {
            Some(Watched::Push(push)) => return Ok(Arc::unwrap_or_clone(push)),
            Some(Watched::Lost { why }) => {
                tracing::info!(%why, "no node answers");
                last = Some(why);
            }
            // A reason that came before the end is that of a refusal.
            None => {
                return Err(
                    last.map_or_else(|| no_quorum("the connection ended"), |why| denied(&why))
                );
            }
        }
    }
}

/// Connects to the first of these that answers.
async fn connect(endpoints: Vec<Endpoint>, options: ClientOptions) -> Outcome<Client> {
    within(options.timeout, Client::connect(endpoints, options))
        .await?
        .map_err(|error| unanswered(&error))
}

/// The client keeps its own deadline and says more when it passes; this is the net below it.
const NET: Duration = Duration::from_millis(500);

async fn within<T>(timeout: Duration, future: impl Future<Output = T>) -> Outcome<T> {
    tokio::time::timeout(timeout + NET, future).await.map_err(|_| silent(timeout))
}

fn silent(timeout: Duration) -> Failure {
    Failure::new(
        Exit::Unavailable,
        format!("no answer within {}", time::span(timeout)),
        "the node is stopped, overloaded or cut off",
        "try again, or wait longer with --timeout",
    )
}

/// An HTTP response begins with "HTTP", which the client takes for the length of a frame.
fn is_http_response(error: &ClientError) -> bool {
    error.to_string().contains(&format!(" {} bytes", u32::from_be_bytes(*b"HTTP")))
}

/// What a failed question says.
pub fn unanswered(error: &ClientError) -> Failure {
    match error {
        ClientError::Url { .. } | ClientError::NoEndpoint => Failure::usage(
            "that does not say where a cluster is",
            error,
            "give --url tenure://HOST:PORT[,HOST:PORT...] with the addresses of some nodes",
        ),
        ClientError::Unreachable { .. } if is_http_response(error) => Failure::new(
            Exit::Unavailable,
            "no node of the cluster answers",
            error,
            "this is an HTTP port; give the node's own, which is 7400 by default",
        ),
        ClientError::Unreachable { .. } => Failure::new(
            Exit::Unavailable,
            "no node of the cluster answers",
            error,
            "check that its nodes run (tenure dev status shows those of tenure dev), or check the \
             addresses in --url",
        ),
        ClientError::Rejected { .. } => Failure::new(
            Exit::Denied,
            "the node does not serve this client",
            error,
            "check --url, and that versions match: tenure version",
        ),
        ClientError::Certificates(why) => Failure::new(
            Exit::Denied,
            "this client cannot use its certificates",
            why,
            if why.to_string().contains("os error 13") {
                "this user cannot read the file; change its owner or group"
            } else {
                "inspect them with tenure certs show DIR; tenure certs issue makes new ones"
            },
        ),
        ClientError::Untrusted { endpoint, why }
            if why.contains(&tenure_quorum::tls::TlsError::Plain.to_string()) =>
        {
            Failure::new(
                Exit::Denied,
                format!("{endpoint} does not speak TLS, but this client has a certificate"),
                why,
                "check the port: this may be an HTTP port, and nodes use 7400 by default",
            )
        }
        ClientError::Untrusted { endpoint, why } => Failure::new(
            Exit::Denied,
            format!("{endpoint} and this client do not trust each other"),
            why,
            "give a certificate of the cluster's CA: --certs DIR (tenure certs --help)",
        ),
        ClientError::Refused { why } => denied(why),
        ClientError::Unavailable { why } => no_quorum(why),
        ClientError::Unknown { .. } | ClientError::Busy => Failure::new(
            Exit::Unavailable,
            "the cluster gave no answer in time",
            error,
            "your change may have happened: check with tenure cluster status, tenure status \
             ELECTION or tenure config get NAME, then try again",
        ),
        _ => Failure::new(
            Exit::Tool,
            "tenure does not understand the cluster's answer",
            error,
            "use the same version of tenure everywhere: tenure version, tenure cluster status",
        ),
    }
}

/// What a cluster without a quorum says.
pub fn no_quorum(why: &str) -> Failure {
    Failure::new(
        Exit::Unavailable,
        "no quorum stands behind an answer",
        why,
        "start more of its nodes; tenure leader ELECTION --all shows what each one believes. When \
         most are gone for good: tenure cluster recover --help",
    )
}

fn denied(why: &str) -> Failure {
    Failure::new(Exit::Denied, "the node refused the question", why, "ask for something else")
}

/// What an answer of the wrong kind says.
pub fn unexpected(reply: &Reply) -> Failure {
    Failure::new(
        Exit::Tool,
        "the node gave an answer that does not fit the question",
        format!("{reply:?}"),
        "use the same version of tenure everywhere: tenure version, tenure cluster status",
    )
}

/// What an election nobody ever contended for says.
pub fn no_election(election: &ElectionName) -> Failure {
    Failure::new(
        Exit::NotFound,
        format!("there is no election {election}"),
        "it never had a candidate, or the cluster has forgotten it",
        "tenure ls lists the elections there are",
    )
}

/// What the ledger's refusal says.
pub fn refused(refusal: &Refusal) -> Failure {
    let (exit, next) = match refusal {
        Refusal::NoElection { .. } => (Exit::NotFound, "tenure ls lists the elections there are"),
        Refusal::NoSuchCandidate { .. } => {
            (Exit::NotFound, "tenure status ELECTION lists the candidates in their order")
        }
        Refusal::Vacant { .. } => (Exit::No, "tenure status ELECTION says who waits"),
        Refusal::NoSuccessor { .. } | Refusal::NothingReserved { .. } => {
            (Exit::No, "start another candidate first: tenure campaign ELECTION")
        }
        Refusal::TokenChanged { .. } | Refusal::NotLeader { .. } | Refusal::Leads { .. } => {
            (Exit::Conflict, "look again: tenure leader ELECTION; then decide anew")
        }
        Refusal::DuplicateCandidate { .. } => {
            (Exit::Conflict, "give every process an id of its own with --id")
        }
        Refusal::InUse { .. } => (
            Exit::Conflict,
            "tenure status ELECTION shows what holds it; tenure resume, tenure unban",
        ),
        Refusal::Banned { .. } => (Exit::Denied, "wait for the ban to end"),
        Refusal::Limit { .. } => (Exit::Denied, "close what you no longer need"),
        Refusal::NoSession { .. }
        | Refusal::SessionUsed { .. }
        | Refusal::Overtaken { .. }
        | Refusal::NotCandidate { .. } => (Exit::Conflict, "start the process again"),
        Refusal::Unsupported { .. } => {
            (Exit::Usage, "use a quorum of Tenure nodes: tenure dev shows one")
        }
        Refusal::Member { .. } => (Exit::Conflict, "tenure cluster status shows the nodes"),
        Refusal::Later { .. } => (Exit::Unavailable, "ask again in a moment"),
    };
    Failure::new(exit, "nothing was changed", refusal, next)
}

#[cfg(test)]
mod tests {
    use super::*;
    use tenure_core::{CandidateId, Token};

    #[test]
    fn refusals_end_with_their_exit_codes() {
        let election = ElectionName::new("e").unwrap();
        let candidate = CandidateId::new("c").unwrap();
        let of = |refusal: Refusal| refused(&refusal).exit;
        assert_eq!(of(Refusal::Vacant { election: election.clone() }), Exit::No);
        assert_eq!(
            of(Refusal::TokenChanged { expected: Token::new(1), current: None }),
            Exit::Conflict
        );
        assert_eq!(of(Refusal::NoElection { election: election.clone() }), Exit::NotFound);
        assert_eq!(of(Refusal::Banned { election, candidate }), Exit::Denied);
    }

    #[test]
    fn a_time_is_written_for_people() {
        assert_eq!(silent(Duration::from_nanos(5_000_000_100)).what, "no answer within 5 s");
    }

    #[test]
    fn a_refusal_is_said_in_full() {
        let refusal =
            Refusal::TokenChanged { expected: Token::new(7), current: Some(Token::new(9)) };
        insta::assert_snapshot!(refused(&refusal).human(false), @r"
        error: nothing was changed
          why: the condition on token 7 does not hold: token 9 does
          next: look again: tenure leader ELECTION; then decide anew
        ");
    }
}
