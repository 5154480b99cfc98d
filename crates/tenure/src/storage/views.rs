//! Reads who leads many elections of an external store.

use core::time::Duration;
use tenure_core::{
    ElectionName, Observation, View,
    backend::{Backend, StoreError},
};

/// Number of elections to read from an external store in one request.
pub(crate) const READ_BATCH_SIZE: usize = 256;

/// Reads these elections in batches, and returns them sorted by name.
pub(crate) async fn read_views(
    backend: &dyn Backend,
    mut names: Vec<ElectionName>,
) -> Result<Vec<(ElectionName, Observation)>, StoreError> {
    names.sort_unstable();
    names.dedup();
    let mut elections = Vec::new();
    for names in names.chunks(READ_BATCH_SIZE) {
        let states = backend.look(names.to_vec()).await?;
        elections.extend(names.iter().cloned().zip(states.into_iter().map(|state| Observation {
            view: state.holder.map_or(View::Vacant, |(_, leader)| View::Led(leader)),
            revision: state.revision,
            age: Duration::ZERO,
            reason: None,
        })));
    }
    Ok(elections)
}
