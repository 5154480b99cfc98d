//! Whether a test has paused the clock of its runtime.

use std::time::Instant;

use tokio::runtime::{Handle, RuntimeFlavor};

/// Tokio does not say whether its clock is paused, so this looks whether it moves with the real one.
pub(crate) fn paused_runtime() -> Option<Handle> {
    let runtime = Handle::try_current().ok();
    let runtime = runtime.filter(|it| it.runtime_flavor() == RuntimeFlavor::CurrentThread)?;
    let (before, real) = (tokio::time::Instant::now(), Instant::now());
    // Some systems count in steps of many nanoseconds.
    let moves = (0..10_000).any(|_| Instant::now() > real);
    (moves && tokio::time::Instant::now() == before).then_some(runtime)
}
