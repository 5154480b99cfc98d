//! The persistent nodes above the elections, and what their loss means.
//!
//! A ZooKeeper that returns without its data has forgotten leases that are still valid. A process that finds
//! `BASE/sessions` missing or replaced therefore opens no session for the longest lease that it knows.

use core::time::Duration;

use tenure_core::{Span, backend::StoreError};
use tokio::time::Instant;
use zookeeper_client::{Acls, Client, CreateMode, Error, Stat};

use crate::store::ZooKeeper;

/// Detects the loss of ZooKeeper's data, and times the wait after it.
#[derive(Debug, Default)]
pub(crate) struct GracePeriod {
    /// The zxid and the time that created `BASE/sessions`. The zxid alone repeats after a loss.
    created_at: Option<(i64, i64)>,
    /// The longest lease of this process, and of the leaders that it has seen.
    max_ttl: Duration,
    ends_at: Option<Instant>,
}

impl GracePeriod {
    pub(crate) fn observe_ttl(&mut self, ttl: Duration) {
        self.max_ttl = self.max_ttl.max(ttl);
    }

    /// Starts the grace period if `BASE/sessions` is not the node that it was. Every forgotten lease was
    /// last renewed before now.
    pub(crate) fn observe_parent(&mut self, stat: &Stat) {
        let created_at = (stat.czxid, stat.ctime);
        if self.created_at.replace(created_at).is_some_and(|previous| previous != created_at) {
            self.ends_at = Some(Instant::now() + self.max_ttl);
        }
    }

    /// Fails during the grace period.
    pub(crate) fn check(&self) -> Result<(), StoreError> {
        if self.ends_at.is_none_or(|end| end <= Instant::now()) {
            return Ok(());
        }
        let why = format!(
            "ZooKeeper has lost its data; waiting {} for earlier leases to expire",
            Span(self.max_ttl)
        );
        Err(StoreError::Unavailable { why })
    }
}

impl ZooKeeper {
    /// Creates `BASE/elections` and `BASE/sessions`, unless they exist.
    pub(crate) async fn ensure_parents(&self, client: &Client) -> Result<(), Error> {
        self.ensure_node(client, &self.paths.elections()).await?;
        let stat = self.ensure_node(client, &self.paths.sessions()).await?;
        self.grace_period.lock().observe_parent(&stat);
        Ok(())
    }

    /// Creates a node with its missing ancestors, and returns its metadata. It starts at the deepest one,
    /// because the user may have no access to those that exist.
    async fn ensure_node(&self, client: &Client, path: &str) -> Result<Stat, Error> {
        if let Some(stat) = client.check_stat(path).await? {
            return Ok(stat);
        }
        let acl = self.new_node_acl(client).await?;
        let options = CreateMode::Persistent.with_acls(Acls::new(&acl));
        let mut missing = vec![path];
        while let Some(&node) = missing.last() {
            let parent = node.rsplit_once('/').map(|(parent, _)| parent).unwrap_or_default();
            match client.create(node, &[], &options).await {
                Ok(_) | Err(Error::NodeExists) => missing.truncate(missing.len() - 1),
                Err(Error::NoNode) if !parent.is_empty() => missing.push(parent),
                Err(error) => return Err(error),
            }
        }
        client.check_stat(path).await?.ok_or(Error::NoNode)
    }
}
