//! The founding id, which a cluster gets a moment after its first quorum.

use std::time::Instant;

use super::{Cluster, PATIENCE};

impl Cluster {
    /// The founding id: waits until the cluster has one.
    #[track_caller]
    pub(crate) fn founding(&self) -> String {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let status = self.tenure("cluster status --json").run().json();
            if let Some(id) = status["founding"].as_str() {
                return id.to_owned();
            }
            assert!(Instant::now() < deadline, "no founding id: {status}");
        }
    }
}
