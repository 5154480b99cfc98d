//! Queues in which requests wait without any cost to the store.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// One queue for each key that is in use.
#[derive(Debug, Clone)]
pub(crate) struct Turns<K> {
    queues: Arc<Mutex<BTreeMap<K, Arc<Semaphore>>>>,
    /// So many requests with one key have their turn at a time.
    width: usize,
}

/// Lasts until it is dropped.
#[derive(Debug)]
pub(crate) struct Turn<K: Ord> {
    turns: Turns<K>,
    key: K,
    permit: Option<OwnedSemaphorePermit>,
}

impl<K: Ord + Clone> Turns<K> {
    pub(crate) fn new(width: usize) -> Self {
        Self { queues: Arc::default(), width }
    }

    /// Waits for the earlier requests with this key. Cancel safe.
    pub(crate) async fn wait(&self, key: &K) -> Turn<K> {
        let mut turn = Turn { turns: self.clone(), key: key.clone(), permit: None };
        let new_queue = || Arc::new(Semaphore::new(self.width));
        let queue = Arc::clone(self.queues.lock().entry(key.clone()).or_insert_with(new_queue));
        turn.permit = queue.acquire_owned().await.ok();
        turn
    }

    pub(crate) fn is_in_use(&self, key: &K) -> bool {
        self.queues.lock().contains_key(key)
    }
}

impl<K: Ord> Drop for Turn<K> {
    fn drop(&mut self) {
        self.permit = None;
        let mut queues = self.turns.queues.lock();
        if queues.get(&self.key).is_some_and(|queue| Arc::strong_count(queue) == 1) {
            queues.remove(&self.key);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::timeout;

    use super::*;

    #[tokio::test]
    async fn queue_is_removed_with_its_last_request() {
        let turns = Turns::new(1);
        let (first, other) = (turns.wait(&1).await, turns.wait(&2).await);
        let mut second = Box::pin(turns.wait(&1));
        assert!(timeout(Duration::ZERO, &mut second).await.is_err());
        drop((first, other));
        assert_eq!(turns.queues.lock().len(), 1);
        drop(second);
        assert!(turns.queues.lock().is_empty());
    }
}
