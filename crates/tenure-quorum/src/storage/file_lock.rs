//! Releases a lock of flock(2) reliably.

use std::fs::File;

use rustix::fs::{FlockOperation, flock};

/// Unlocks a file when it is dropped. Closing is not enough: while another thread starts a child
/// process, that child shares the lock until its exec.
#[derive(Debug)]
pub struct UnlockOnDrop(pub File);

impl Drop for UnlockOnDrop {
    fn drop(&mut self) {
        let _ = flock(&self.0, FlockOperation::Unlock);
    }
}

#[cfg(test)]
mod tests {
    use crate::storage::DataDir;

    #[test]
    fn directory_is_unlocked_although_a_copy_of_the_descriptor_is_open() {
        let dir = tempfile::tempdir().unwrap();
        let _copy = DataDir::open(dir.path(), None).unwrap().lock().0.try_clone().unwrap();
        DataDir::open(dir.path(), None).unwrap();
    }
}
