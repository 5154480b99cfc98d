//! Lets the callers of one lock take turns, because an elector has one campaign per election.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
};

use crate::system::lock;

/// Has an entry only while an election has callers, since there may be one for each customer.
#[derive(Debug, Default)]
pub(crate) struct LockQueues(Mutex<BTreeMap<String, Queue>>);

#[derive(Debug, Default)]
struct Queue {
    turn: Arc<tokio::sync::Mutex<()>>,
    caller_count: usize,
}

struct Caller<'a> {
    queues: &'a LockQueues,
    election: &'a str,
}

impl LockQueues {
    /// Runs the future after those of earlier callers have ended. Cancel safe.
    pub(crate) async fn in_turn<T>(&self, election: &str, future: impl Future<Output = T>) -> T {
        let (_caller, turn) = {
            let mut queues = lock(&self.0);
            let queue = queues.entry(election.to_owned()).or_default();
            queue.caller_count += 1;
            (Caller { queues: self, election }, Arc::clone(&queue.turn))
        };
        let _turn = turn.lock().await;
        future.await
    }
}

impl Drop for Caller<'_> {
    fn drop(&mut self) {
        let mut queues = lock(&self.queues.0);
        match queues.get_mut(self.election) {
            Some(queue) if queue.caller_count > 1 => queue.caller_count -= 1,
            _ => _ = queues.remove(self.election),
        }
    }
}
