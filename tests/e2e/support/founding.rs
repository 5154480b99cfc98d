//! Waits for a cluster's founding id, which tells it apart from a cluster that was later
//! bootstrapped with the same peers. It is assigned shortly after the first quorum.

use std::time::Instant;

use super::{Cluster, POLL_INTERVAL, TIMEOUT};

impl Cluster {
    /// Waits until the cluster has a founding id, and returns it.
    #[track_caller]
    pub(crate) fn founding_id(&self) -> String {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let status = self.tenure("cluster status --json").run().json();
            if let Some(id) = status["founding"].as_str() {
                return id.to_owned();
            }
            assert!(Instant::now() < deadline, "no founding id: {status}");
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}
