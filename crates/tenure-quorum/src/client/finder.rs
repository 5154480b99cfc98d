//! How every client finds its node: contenders, commands and relays.
//!
//! A client has at most one [`Need`] at a time, and makes one attempt after another until it is met.
//! The [`List`] says where. Two rules say when:
//!
//! - **Pauses** grow while attempts are in vain, and are never in step with other clients.
//! - **Turns**: clients that one node serves have the same need at the same moment, so each waits for
//!   a random part of a time that grows with their number. A late lease ends that wait
//!   ([`Finder::hurry`]).

mod attempt;
mod failures;
mod list;
mod survey;
#[cfg(test)]
mod tests;

use std::{pin::Pin, time::Duration};

use tokio::time::Instant;

pub(super) use attempt::Origin;
pub(super) use list::Seeker;

use super::{ClientError, Endpoint, line::Line};
use crate::{
    tls::Credentials,
    transport::{
        Distance,
        backoff::{Backoff, up_to},
        handshake::{DialError, Dialling},
        term::Term,
    },
    wire::{Hello, Rejected},
};
use attempt::{Attempt, Report};
use failures::Failures;
use list::List;
use survey::{Census, Finding, Verdict};

/// The first and the longest pause while no node serves, between two rounds of the list.
const PAUSES_WITHOUT_NODE: [Duration; 2] = [Duration::from_millis(20), Duration::from_secs(1)];
/// The first and the longest pause while a node serves, between two attempts.
const PAUSES_BESIDE_NODE: [Duration; 2] = [Duration::from_millis(250), Duration::from_secs(30)];
/// The time for turns grows by this with each client of a node: about what a connection costs.
const APART: Duration = Duration::from_micros(600);
/// So many clients need no turns: in a small cluster nobody waits.
const FEW: u32 = 8;
/// Turns take so many times longer while a node serves. Mostly the quorum is electing its leader
/// then, or has too much to do, and answers before the turn has come.
const LEISURE: u32 = 8;

/// What a client looks for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Need {
    /// The cluster that the given addresses stand for: two clusters would be two leaders.
    Cluster,
    /// Any node, since none serves.
    Node,
    /// A node with a quorum behind it: the present one answers late, or does not know who leads.
    Quorum,
    /// A nearer node, a relay's own voter, or the word of a given address that has never answered.
    Better,
    /// The present node anew. The attempt sleeps until a certificate of the connection ends soon, or
    /// has been replaced.
    Certificate,
}

/// What serves the client.
#[derive(Debug)]
enum Service {
    Nothing,
    /// The node in this process: there is none better.
    Within,
    Socket(Link),
}

#[derive(Debug)]
struct Link {
    origin: Origin,
    distance: Distance,
    /// With certificates: when to connect anew, and which generation of the files was shown.
    term: Option<(Term, u64)>,
    /// An answer is late, and has yet to come.
    is_late: bool,
    /// The node says that it does not know who leads.
    is_ignorant: bool,
}

/// Growing pauses, and when the present one ends.
#[derive(Debug)]
struct Pace {
    pauses: Backoff,
    not_before: Instant,
}

impl Pace {
    fn new([first, longest]: [Duration; 2]) -> Self {
        Self { pauses: Backoff::new(first, longest), not_before: Instant::now() }
    }

    fn rest(&mut self) {
        self.not_before = Instant::now() + self.pauses.pause();
    }

    fn is_over(&self) -> bool {
        self.not_before <= Instant::now()
    }

    fn reset(&mut self) {
        self.pauses.reset();
        self.not_before = Instant::now();
    }
}

type Running = Pin<Box<dyn Future<Output = Report> + Send>>;

/// The next attempt, or the present one. An attempt is cancelled by dropping it.
struct Search {
    need: Need,
    /// When this client's turn comes.
    turn_at: Instant,
    running: Option<Running>,
}

/// What an attempt means for the client.
#[derive(Debug)]
pub(super) enum Discovery {
    /// A connection that meets the need. [`Finder::connected`] makes it the present one.
    Node(Box<Line>, Origin),
    /// Nothing was found.
    Nothing,
    /// The given addresses belong to two clusters: the client must not go on where it is.
    TwoClusters,
}

pub(super) struct Finder {
    list: List,
    census: Census,
    failures: Failures,
    /// Holds the only cluster that will do, once that is known.
    hello: Hello,
    how: Dialling,
    service: Service,
    /// Clients that the node serves, or served before it was lost.
    crowd: u32,
    search: Option<Search>,
    /// The attempt before the present one, which may still find a quorum.
    overtaken: Option<Running>,
    /// The last answer was late, on whichever connection, or has yet to come.
    was_late: bool,
    /// Rests after a round in vain. The other two rest from the beginning of each attempt.
    for_node: Pace,
    for_quorum: Pace,
    for_better: Pace,
}

impl Finder {
    /// Nothing is dialled before [`Finder::advance`].
    pub(super) fn new(
        seeker: Seeker,
        given: Vec<Endpoint>,
        preference: Option<u64>,
        hello: Hello,
        how: Dialling,
    ) -> Self {
        let list = List::new(seeker, given, preference);
        // Nodes know their cluster.
        let compared = if seeker == Seeker::Relay { &[] } else { list.given() };
        Self {
            census: Census::new(compared, hello.cluster),
            list,
            failures: Failures::default(),
            hello,
            how,
            service: Service::Nothing,
            crowd: 0,
            search: None,
            overtaken: None,
            was_late: false,
            for_node: Pace::new(PAUSES_WITHOUT_NODE),
            for_quorum: Pace::new(PAUSES_BESIDE_NODE),
            for_better: Pace::new(PAUSES_BESIDE_NODE),
        }
    }

    pub(super) fn credentials(&self) -> Option<&Credentials> {
        self.how.credentials.as_ref()
    }

    pub(super) fn is_of_relay(&self) -> bool {
        self.list.seeker == Seeker::Relay
    }

    // What is needed, and when

    fn need(&self) -> Option<Need> {
        let link = match &self.service {
            Service::Nothing if self.census.is_settled() => return Some(Need::Node),
            Service::Nothing => return Some(Need::Cluster),
            Service::Within => return None,
            Service::Socket(link) => link,
        };
        let generation = self.credentials().map(Credentials::generation);
        if link.is_late || link.is_ignorant {
            Some(Need::Quorum)
        } else if link.term.is_some_and(|(term, shown)| term.is_over() || Some(shown) != generation)
        {
            Some(Need::Certificate)
        } else if self.better().is_some() || !self.census.unheard().is_empty() {
            Some(Need::Better)
        } else {
            link.term.map(|_| Need::Certificate)
        }
    }

    fn better(&self) -> Option<Endpoint> {
        self.list.better(self.link()?.distance)
    }

    /// How long this client waits for its turn. In the first third of the time nobody has one: the
    /// quorum may have to elect its leader, or grant an election, and needs the processor for that.
    fn turn(&self, need: Need) -> Duration {
        // Leases must be renewed meanwhile.
        let all = (APART * self.crowd.saturating_sub(FEW)).min(self.how.deadline / 4);
        let all = if matches!(need, Need::Cluster | Need::Node) { all } else { all * LEISURE };
        all / 3 + up_to(all * 2 / 3)
    }

    /// When [`Finder::advance`] must be called at the latest.
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        let search = self.search.as_ref().filter(|search| search.running.is_none())?;
        let pace = match search.need {
            Need::Cluster | Need::Node => &self.for_node,
            Need::Quorum => &self.for_quorum,
            Need::Better | Need::Certificate => &self.for_better,
        };
        Some(search.turn_at.max(pace.not_before))
    }

    /// Follows the present need, and begins the attempt that is due.
    pub(super) fn advance(&mut self) {
        let need = self.need();
        self.overtaken.take_if(|_| !matches!(need, Some(Need::Node | Need::Quorum)));
        if need != self.search.as_ref().map(|search| search.need) {
            let turn_at = |need| Instant::now() + self.turn(need);
            self.search = need.map(|need| Search { need, turn_at: turn_at(need), running: None });
        }
        if let Some(need) = need
            && self.next_deadline().is_some_and(|at| at <= Instant::now())
        {
            let attempt = self.attempt(need);
            let term = self.link().and_then(|link| link.term);
            let wait = term.zip(self.credentials().cloned()).filter(|_| need == Need::Certificate);
            let running = Box::pin(async move {
                if let Some(((term, shown), credentials)) = wait {
                    tokio::select! {
                        () = term.over() => {}
                        () = credentials.replaced(shown) => {}
                    }
                }
                attempt.run().await
            });
            self.search = Some(Search { need, turn_at: Instant::now(), running: Some(running) });
        }
    }

    /// Lets the next attempt begin beside the one that looks for a quorum.
    fn overtake(&mut self) {
        let is_running =
            |search: &mut Search| search.need == Need::Quorum && search.running.is_some();
        if let Some(search) = self.search.take_if(is_running) {
            self.overtaken = search.running;
        }
    }

    /// Where to look for this need now.
    fn attempt(&mut self, need: Need) -> Attempt {
        let is_served = self.link().is_some();
        let (survey, target) = match need {
            Need::Cluster => (self.list.given().to_vec(), None),
            Need::Node | Need::Quorum => {
                (Vec::new(), self.list.choose().map(|it| self.list.note_attempt(it)))
            }
            Need::Better => {
                (self.census.unheard(), self.better().map(|it| self.list.note_attempt(it)))
            }
            Need::Certificate => (Vec::new(), self.link().map(|link| link.origin.clone())),
        };
        match need {
            // Only the first attempt after a loss waits for a turn: the crowd is spread from then on.
            Need::Cluster | Need::Node => self.crowd = 0,
            Need::Quorum => self.for_quorum.rest(),
            Need::Better | Need::Certificate => self.for_better.rest(),
        }
        Attempt { survey, target, is_served, hello: self.hello.clone(), how: self.how.clone() }
    }

    // What attempts bring

    /// Waits for the end of the present attempt, or for the success of the one before. Cancel safe.
    pub(super) async fn next(&mut self) -> Discovery {
        loop {
            let running = self.search.as_mut().and_then(|search| search.running.as_mut());
            tokio::select! {
                report = or_never(running) => {
                    self.search = None;
                    return self.take_in(report);
                }
                report = or_never(self.overtaken.as_mut()) => {
                    self.overtaken = None;
                    if let Some((origin, Ok(line))) = report.dialled {
                        return Discovery::Node(Box::new(line), origin);
                    }
                }
            }
        }
    }

    fn take_in(&mut self, Report { findings, dialled }: Report) -> Discovery {
        let is_served = self.link().is_some();
        if !findings.is_empty() {
            if let Verdict::One(cluster) = self.census.add(&findings, self.hello.cluster) {
                self.hello.cluster = Some(cluster);
            }
            let knew_better = self.better().is_some();
            findings.into_iter().for_each(|finding| self.note(finding));
            if !self.census.is_settled() {
                self.for_node.rest();
                return if is_served { Discovery::TwoClusters } else { Discovery::Nothing };
            }
            if !knew_better && self.better().is_some() {
                self.for_better.reset();
            }
        }
        match dialled {
            Some((origin, Ok(line))) => return Discovery::Node(Box::new(line), origin),
            Some((origin, Err(error))) if !is_served => self.failed(origin.endpoint, error),
            _ => {}
        }
        Discovery::Nothing
    }

    fn failed(&mut self, endpoint: Endpoint, error: DialError) {
        tracing::debug!(%endpoint, "no connection: {error}");
        self.failures.add(endpoint, error);
        // A client that has just begun gets the same as an error.
        if self.hello.cluster.is_some()
            && let Some(warning) = self.failures.warning(self.list.len(), self.census.is_named())
        {
            tracing::warn!("{warning}");
        }
        self.rest_after_round();
    }

    fn rest_after_round(&mut self) {
        if self.list.is_round_over() {
            self.for_node.rest();
        }
    }

    /// Notes how far away the node at a given address is, or why it will not do.
    fn note(&mut self, Finding { endpoint, address, answer }: Finding) {
        match (answer, self.hello.cluster) {
            (Ok((ours, _)), Some(theirs)) if ours != theirs => {
                let why = Rejected::Cluster { ours, theirs, replaced: false };
                let before = self.failures.add(endpoint, DialError::Rejected(why));
                if !matches!(before, Some(DialError::Rejected(Rejected::Cluster { .. }))) {
                    tracing::warn!(
                        "{address} belongs to cluster {ours} and not to {theirs}: it is not used"
                    );
                }
            }
            (Ok((_, distance)), _) => {
                self.failures.remove(&endpoint);
                self.list.note_distance(endpoint, distance);
            }
            (Err(_), _) if self.census.has_heard(&endpoint) => {}
            (Err(error), _) => _ = self.failures.add(endpoint, error),
        }
    }

    /// The reason to give up, when waiting would not help.
    pub(super) fn hopeless(&self) -> Option<ClientError> {
        let Some(why) = self.census.conflict() else {
            return self.failures.hopeless(self.list.len());
        };
        let all: Vec<_> = self.list.given().iter().map(ToString::to_string).collect();
        Some(ClientError::Url { url: format!("tenure://{}", all.join(",")), why: why.to_owned() })
    }

    /// Why no node was found, in words.
    pub(super) fn why(&self) -> String {
        let conflict = self.census.conflict().map(str::to_owned);
        conflict.into_iter().chain(self.failures.words()).collect::<Vec<_>>().join("; ")
    }

    // What becomes of the connection

    fn link(&self) -> Option<&Link> {
        match &self.service {
            Service::Socket(link) => Some(link),
            Service::Nothing | Service::Within => None,
        }
    }

    /// This line serves from now on, and only its cluster will do. Without an origin, it leads to the
    /// node in this process.
    pub(super) fn connected(&mut self, line: &Line, origin: Option<Origin>) {
        self.hello.cluster = line.about.as_ref().map(|about| about.cluster).or(self.hello.cluster);
        (self.crowd, self.failures, self.search) = (line.clients, Failures::default(), None);
        self.service = origin.map_or(Service::Within, |origin| {
            let term = line.term.zip(self.credentials().map(Credentials::generation));
            self.list.note_served(origin.endpoint.clone(), line.distance);
            let (distance, is_late, is_ignorant) = (line.distance, false, false);
            Service::Socket(Link { origin, distance, term, is_late, is_ignorant })
        });
        // The better node is mostly the one that was just left.
        self.for_better.rest();
        self.advance();
    }

    /// The connection has ended. A node that ends connections without a word counts as a failed
    /// attempt: dialled again at once, it might do nothing else.
    pub(super) fn lost(&mut self, has_spoken: bool) {
        self.service = Service::Nothing;
        self.list.note_lost();
        self.overtake();
        if has_spoken {
            self.list.begin_round();
            self.for_node.reset();
        }
        self.rest_after_round();
        self.advance();
    }

    /// The node serves so many by now; an older node says 0. The first clients were told of few others.
    pub(super) fn set_crowd(&mut self, clients: u32) {
        if clients > 0 {
            self.crowd = clients;
        }
    }

    /// The nodes that keep the log are at these addresses.
    pub(super) fn learn(&mut self, addresses: Vec<String>) {
        self.list.learn(addresses);
    }

    /// An answer is late: other nodes are tried until [`Finder::answered`].
    pub(super) fn late(&mut self) {
        self.was_late = true;
        let Service::Socket(link) = &mut self.service else { return };
        link.is_late = true;
        if self.for_quorum.is_over() {
            // A lease cannot wait for the end of an attempt at a host that is gone.
            self.overtake();
        }
        self.advance();
    }

    /// An answer has come, late or in time.
    pub(super) fn answered(&mut self) {
        let was_late = std::mem::take(&mut self.was_late);
        let Service::Socket(link) = &mut self.service else { return };
        link.is_late = false;
        if was_late {
            self.advance();
        } else if !link.is_ignorant {
            // An answer in time, which a quorum with too much to do cannot manage. The next late one
            // may be lost on the way, and its lease does not last until the end of a long pause.
            self.for_quorum.reset();
            self.list.begin_round();
        }
    }

    /// The node says that it knows who leads, or that it does not. Then other nodes are tried.
    pub(super) fn set_knows(&mut self, knows: bool) {
        let Service::Socket(link) = &mut self.service else { return };
        if std::mem::replace(&mut link.is_ignorant, !knows) == knows {
            if !knows && !link.is_late && self.for_quorum.is_over() {
                // The node may know again soon, when the quorum has elected its leader.
                self.for_quorum.reset();
                self.for_quorum.rest();
            }
            self.advance();
        }
    }

    /// A leadership depends on the next node: the attempt does not wait for its turn. It does wait
    /// for the end of a pause, or a client in a hurry would do nothing but dial.
    pub(super) fn hurry(&mut self) {
        if let Some(search) = &mut self.search
            && matches!(search.need, Need::Cluster | Need::Node | Need::Quorum)
        {
            search.turn_at = Instant::now();
            self.advance();
        }
    }
}

/// What comes of a future, if there is one.
pub(super) async fn or_never<T>(future: Option<impl Future<Output = T>>) -> T {
    match future {
        Some(future) => future.await,
        None => std::future::pending().await,
    }
}
