//! The candidate queue: who is first, and which node each of the others watches.
//!
//! To avoid a thundering herd, a candidate watches only its predecessor. An observer watches the
//! leader's node, or the list of children while there is no leader.

use futures_util::future::try_join_all;
use tenure_core::{
    ElectionName, Revision, SessionId, Token, WallTime,
    backend::{AcquireRequest, ElectionState, Record, StoreError},
};
use zookeeper_client::{Acls, Client, CreateMode, Error, Stat};

use crate::{
    claims::{CandidateNode, NodeState},
    ensemble::with_retries,
    nodes::{is_past_sequence_limit, sort_candidates},
    store::{ZooKeeper, to_unsigned},
};

/// Maximum attempts to read a queue that keeps changing.
const MAX_READ_ATTEMPTS: usize = 16;

fn wall_time(millis: i64) -> WallTime {
    WallTime::from_micros(to_unsigned(millis).saturating_mul(1000))
}

impl ZooKeeper {
    /// Implements [`tenure_core::backend::Backend::acquire`]: joins the queue for the request
    /// `request`, and returns the election's state.
    pub(crate) async fn acquire_election(
        &self,
        request: &AcquireRequest,
    ) -> Result<ElectionState, StoreError> {
        let client = self.ensemble.client(request.session)?;
        with_retries!(self.ensemble, Some(request.session), async {
            for _ in 0..MAX_READ_ATTEMPTS {
                let own_node = self.ensure_own_node(&client, request).await?;
                if let Some(state) = self.check_position(&client, request, &own_node).await? {
                    return Ok(state);
                }
            }
            // The queue keeps changing. Report a transient error so that the caller retries.
            Err(Error::ConnectionLoss)
        })
    }

    /// Returns this candidacy's node, creating it if necessary.
    async fn ensure_own_node(
        &self,
        client: &Client,
        request: &AcquireRequest,
    ) -> Result<CandidateNode, Error> {
        let claim = self.claims.lock().get_or_create(request);
        let own_node = match claim.node {
            NodeState::Created(own_node) => Some(own_node),
            NodeState::Unknown => self.find_own_node(client, request).await?,
            NodeState::None => None,
        };
        let own_node = match own_node {
            Some(own_node) => own_node,
            None => self.create(client, request).await?,
        };
        self.claims.lock().set_node(
            request.session,
            &request.election,
            NodeState::Created(own_node.clone()),
        );
        // The request has changed since the node was written. Update it in place, to keep its position.
        if !claim.record.is_of(request) {
            let path = format!("{}/{}", self.paths.election(&request.election), own_node.name);
            client.set_data(&path, &record_json(request), None).await?;
            self.claims.lock().update_record(request);
        }
        Ok(own_node)
    }

    /// Finds the node of an attempt whose response was lost. It must be owned by this session.
    async fn find_own_node(
        &self,
        client: &Client,
        request: &AcquireRequest,
    ) -> Result<Option<CandidateNode>, Error> {
        let parent = self.paths.election(&request.election);
        for name in
            sort_candidates(self.session_nodes(client, request.session, &request.election).await?)
        {
            let path = format!("{parent}/{name}");
            if let Some(stat) = client.check_stat(&path).await?
                && stat.ephemeral_owner == client.session_id().0
            {
                return Ok(Some(candidate_node(name, &stat)));
            }
        }
        Ok(None)
    }

    async fn create(
        &self,
        client: &Client,
        request: &AcquireRequest,
    ) -> Result<CandidateNode, Error> {
        let prefix = self.paths.candidacy(&request.election, request.session);
        let acl = self.new_node_acl(client).await?;
        let options = CreateMode::EphemeralSequential.with_acls(Acls::new(&acl));
        // From here on the node may exist, even if the request fails.
        self.claims.lock().set_node(request.session, &request.election, NodeState::Unknown);
        loop {
            match client.create(&prefix, &record_json(request), &options).await {
                Ok((stat, sequence)) => {
                    let tag = prefix.rsplit('/').next().unwrap_or_default();
                    self.claims.lock().update_record(request);
                    return Ok(candidate_node(format!("{tag}{sequence}"), &stat));
                }
                // ZooKeeper removes a container that has been empty for a while.
                Err(Error::NoNode) => {
                    let parent = self.paths.election(&request.election);
                    let container = CreateMode::Container.with_acls(Acls::new(&acl));
                    match client.create(&parent, &[], &container).await {
                        Ok(_) | Err(Error::NodeExists) => {}
                        Err(Error::NoNode) => self.ensure_parents(client).await?,
                        Err(error) => return Err(error),
                    }
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Finds our node's position in the queue. Returns `None` if the queue changed in the meantime.
    ///
    /// The same session lists the children after creating its node, so no earlier candidate can be
    /// missing, however far the server lags. The first node in the list is therefore the true head,
    /// and remains so until it is deleted.
    async fn check_position(
        &self,
        client: &Client,
        request: &AcquireRequest,
        own_node: &CandidateNode,
    ) -> Result<Option<ElectionState>, Error> {
        let election = &request.election;
        let parent = self.paths.election(&request.election);
        let names = match client.list_children(&parent).await {
            Ok(children) => in_creation_order(client, &parent, children).await?,
            Err(Error::NoNode) => Vec::new(),
            Err(error) => return Err(error),
        };
        let Some(index) = names.iter().position(|name| *name == own_node.name) else {
            // Another client deleted our node.
            self.claims.lock().set_node(request.session, election, NodeState::None);
            return Ok(None);
        };
        if index == 0 {
            let leader = Record::of(request, None)
                .leader(Token::new(to_unsigned(own_node.czxid)), wall_time(own_node.ctime));
            return Ok(Some(self.held_state(election, request.session, leader, 1)));
        }
        let predecessor = format!("{parent}/{}", names[index - 1]);
        if !self.watches.lock().is_watching(election, &predecessor) {
            let (stat, watcher) = client.check_and_watch_stat(&predecessor).await?;
            if stat.is_none() {
                return Ok(None);
            }
            self.watches.lock().set(election, predecessor, watcher, &self.ensemble.hints);
        }
        let head_path = format!("{parent}/{}", names[0]);
        match client.get_data(&head_path).await {
            Ok((data, stat)) => {
                let position = u32::try_from(index).unwrap_or(u32::MAX);
                Ok(Some(self.state_from_head(election, &head_path, &data, &stat, position)))
            }
            Err(Error::NoNode) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Implements [`tenure_core::backend::Backend::look`]: reads the state of each election.
    pub(crate) async fn read_elections(
        &self,
        elections: &[ElectionName],
    ) -> Result<Vec<ElectionState>, StoreError> {
        let client = self.ensemble.shared_client().await?;
        self.claims.lock().retain_sessions(|session| self.ensemble.client(session).is_ok());
        with_retries!(self.ensemble, None, async {
            // The server catches up with the leader first.
            let sync = client.sync(&self.paths.elections());
            let parents: Vec<_> =
                elections.iter().map(|election| self.paths.election(election)).collect();
            // Pipeline the requests.
            let pending: Vec<_> =
                parents.iter().map(|parent| client.get_children(parent)).collect();
            sync.await?;
            // Read the leaders' nodes concurrently: one round trip each would exceed the timeout.
            let client = &client;
            let reads = elections.iter().zip(pending).map(|(election, children)| async move {
                self.read_election(client, election, children.await).await
            });
            try_join_all(reads.collect::<Vec<_>>()).await
        })
    }

    /// Reads one election, given its children. There are three cases: it has a leader, it has no
    /// candidates, or its node is missing. The helper for each case also sets the watch, and returns `None`
    /// if the queue has changed meanwhile, in which case the children are listed again.
    async fn read_election(
        &self,
        client: &Client,
        election: &ElectionName,
        children: Result<(Vec<String>, Stat), Error>,
    ) -> Result<ElectionState, Error> {
        let parent = self.paths.election(election);
        let mut children = children;
        for _ in 0..MAX_READ_ATTEMPTS {
            // A candidate already watches its predecessor.
            let should_watch = self.follows(election) && !self.claims.lock().contains(election);
            let first = match &children {
                Ok((names, _)) => {
                    let queue = in_creation_order(client, &parent, names.clone()).await?;
                    // If all have gone meanwhile, `read_head` notices that, and they are listed again.
                    queue.into_iter().next().or_else(|| sort_candidates(names.clone()).pop())
                }
                Err(_) => None,
            };
            let done = match (&children, first) {
                (_, Some(first)) => {
                    self.read_head(client, election, &format!("{parent}/{first}"), should_watch)
                        .await?
                }
                (Ok((_, stat)), None) => {
                    self.watch_vacant(client, election, &parent, stat, should_watch).await?
                }
                (Err(Error::NoNode), None) => {
                    self.watch_missing(client, election, &parent, should_watch).await?
                }
                (Err(error), None) => return Err(error.clone()),
            };
            match done {
                Some(state) => return Ok(state),
                None => children = client.get_children(&parent).await,
            }
        }
        // The connection is fine, but the queue keeps changing. This error makes the caller retry.
        Err(Error::ConnectionLoss)
    }

    async fn read_head(
        &self,
        client: &Client,
        election: &ElectionName,
        path: &str,
        should_watch: bool,
    ) -> Result<Option<ElectionState>, Error> {
        let result = if should_watch && !self.watches.lock().is_watching(election, path) {
            client.get_and_watch_data(path).await.map(|(data, stat, watcher)| {
                let hints = &self.ensemble.hints;
                self.watches.lock().set(election, path.to_owned(), watcher, hints);
                (data, stat)
            })
        } else {
            client.get_data(path).await
        };
        match result {
            Ok((data, stat)) => Ok(Some(self.state_from_head(election, path, &data, &stat, 1))),
            Err(Error::NoNode) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// There are no candidates: watch the list of children for the next one.
    async fn watch_vacant(
        &self,
        client: &Client,
        election: &ElectionName,
        parent: &str,
        stat: &Stat,
        should_watch: bool,
    ) -> Result<Option<ElectionState>, Error> {
        // The trailing slash tells this watch from `watch_missing`'s, which is on the same node.
        let watch_key = format!("{parent}/");
        if should_watch && !self.watches.lock().is_watching(election, &watch_key) {
            match client.get_and_watch_children(parent).await {
                Ok((children, _, watcher)) if sort_candidates(children.clone()).is_empty() => {
                    self.watches.lock().set(election, watch_key, watcher, &self.ensemble.hints);
                }
                Ok(_) | Err(Error::NoNode) => return Ok(None),
                Err(error) => return Err(error),
            }
        }
        Ok(Some(self.vacant_state(election, stat.pzxid)))
    }

    /// The election's node does not exist, because it has had no recent candidates: watch for its
    /// creation.
    async fn watch_missing(
        &self,
        client: &Client,
        election: &ElectionName,
        parent: &str,
        should_watch: bool,
    ) -> Result<Option<ElectionState>, Error> {
        if should_watch && !self.watches.lock().is_watching(election, parent) {
            let (stat, watcher) = client.check_and_watch_stat(parent).await?;
            if stat.is_some() {
                return Ok(None);
            }
            self.watches.lock().set(election, parent.to_owned(), watcher, &self.ensemble.hints);
        }
        Ok(Some(self.vacant_state(election, 0)))
    }

    /// The state of a vacant election. `zxid` is that of the last change to its children, which ended the
    /// last tenure, or 0 if the election's node does not exist.
    fn vacant_state(&self, election: &ElectionName, zxid: i64) -> ElectionState {
        let max_zxid = self.watches.lock().observe_zxid(election, zxid);
        // Without a parent node, fall back to the newest known zxid as the end of that tenure.
        let zxid = if zxid == 0 { max_zxid } else { zxid };
        let revision = Revision::new(to_unsigned(zxid));
        ElectionState { holder: None, revision, position: 1, again: None }
    }

    fn state_from_head(
        &self,
        election: &ElectionName,
        path: &str,
        data: &[u8],
        stat: &Stat,
        position: u32,
    ) -> ElectionState {
        let Ok(record) = serde_json::from_slice::<Record>(data) else {
            tracing::warn!(path, "the first node in the queue was not written by a candidate");
            let revision = Revision::new(to_unsigned(stat.czxid));
            return ElectionState { holder: None, revision, position, again: None };
        };
        let session = record.session();
        let leader = record.leader(Token::new(to_unsigned(stat.czxid)), wall_time(stat.ctime));
        self.held_state(election, session, leader, position)
    }

    fn held_state(
        &self,
        election: &ElectionName,
        session: SessionId,
        leader: tenure_core::Leader,
        position: u32,
    ) -> ElectionState {
        self.grace_period.lock().observe_ttl(leader.ttl.get());
        let token = leader.token.get();
        self.watches.lock().observe_zxid(election, i64::try_from(token).unwrap_or(i64::MAX));
        let revision = Revision::new(token);
        ElectionState { holder: Some((session, leader)), revision, position, again: None }
    }
}

/// Sorts an election's candidacies in the order of their creation, which is also that of their tokens.
///
/// Once the sequence numbers have reached their limit, only each node's `czxid` shows that order. Nodes
/// that have gone meanwhile are dropped.
async fn in_creation_order(
    client: &Client,
    parent: &str,
    children: Vec<String>,
) -> Result<Vec<String>, Error> {
    let names = sort_candidates(children);
    if !names.iter().any(|name| is_past_sequence_limit(name)) {
        return Ok(names);
    }
    // Pipeline the requests.
    let pending: Vec<_> =
        names.iter().map(|name| client.check_stat(&format!("{parent}/{name}"))).collect();
    let nodes = try_join_all(pending).await?.into_iter().zip(names);
    let mut queue: Vec<_> = nodes.filter_map(|(stat, name)| Some((stat?.czxid, name))).collect();
    queue.sort();
    Ok(queue.into_iter().map(|(_, name)| name).collect())
}

fn candidate_node(name: String, stat: &Stat) -> CandidateNode {
    CandidateNode { name, czxid: stat.czxid, ctime: stat.ctime }
}

fn record_json(request: &AcquireRequest) -> Vec<u8> {
    // Serializing strings and numbers cannot fail.
    serde_json::to_vec(&Record::of(request, None)).unwrap_or_default()
}
