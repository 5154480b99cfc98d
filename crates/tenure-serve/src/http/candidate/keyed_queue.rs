//! A semaphore for each key, such as an election. Requests wait in their order of arrival.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Clients choose the keys, so a key's semaphore exists only while a request holds or awaits it.
#[derive(Debug, Clone)]
pub(super) struct KeyedQueue<K> {
    queues: Arc<Mutex<BTreeMap<K, Arc<Semaphore>>>>,
    /// How many requests with one key have their turn at a time.
    width: usize,
}

/// The turn of one request, which lasts until it is dropped.
#[derive(Debug)]
pub(super) struct Turn<K: Ord> {
    owner: KeyedQueue<K>,
    key: K,
    permit: Option<OwnedSemaphorePermit>,
}

impl<K: Ord + Clone> KeyedQueue<K> {
    pub(super) fn new(width: usize) -> Self {
        Self { queues: Arc::default(), width }
    }

    /// Waits for the earlier requests with this key. Cancel safe.
    pub(super) async fn wait(&self, key: &K) -> Turn<K> {
        // The turn exists before the wait, so that it also cleans up after a request that gives up.
        let mut turn = Turn { owner: self.clone(), key: key.clone(), permit: None };
        let new_queue = || Arc::new(Semaphore::new(self.width));
        let queue = Arc::clone(self.queues.lock().entry(key.clone()).or_insert_with(new_queue));
        turn.permit = queue.acquire_owned().await.ok();
        turn
    }

    /// Whether a request holds or awaits this key.
    pub(super) fn contains(&self, key: &K) -> bool {
        self.queues.lock().contains_key(key)
    }

    #[cfg(test)]
    pub(super) fn is_empty(&self) -> bool {
        self.queues.lock().is_empty()
    }
}

impl<K: Ord> Drop for Turn<K> {
    fn drop(&mut self) {
        self.permit = None;
        let mut queues = self.owner.queues.lock();
        // Each permit and each waiter has a reference, so the last one is that of the map.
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
        let queue = KeyedQueue::new(1);
        let (first, other) = (queue.wait(&1).await, queue.wait(&2).await);
        let mut second = Box::pin(queue.wait(&1));
        assert!(timeout(Duration::ZERO, &mut second).await.is_err());
        drop((first, other));
        assert_eq!(queue.queues.lock().len(), 1);
        drop(second);
        assert!(queue.queues.lock().is_empty());
    }
}
