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
    /// Waits for all earlier callers. The turn lasts until the result is dropped. Cancel safe.
    pub(crate) async fn wait_for_turn<'a>(&'a self, election: &'a str) -> impl Sized + 'a {
        let (caller, turn) = {
            let mut queues = lock(&self.0);
            let queue = queues.entry(election.to_owned()).or_default();
            queue.caller_count += 1;
            (Caller { queues: self, election }, Arc::clone(&queue.turn))
        };
        (turn.lock_owned().await, caller)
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
