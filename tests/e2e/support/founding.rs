//! The founding id, which a cluster gets shortly after it first reaches quorum.

use std::time::Instant;

use super::{Cluster, TIMEOUT};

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
        }
    }
}
