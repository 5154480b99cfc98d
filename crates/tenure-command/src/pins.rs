//! Passes the [pins] to the processes that repeat this command line, such as a
//! tick, a partition or a restarted supervisor. They must elect where their parent does.

use std::{collections::BTreeMap, process::Command};

use tenure_tls::pins;

pub(crate) const PINS_VAR: &str = "TENURE_RUN_PINS";

/// Makes the child use this process's store, however the files that locate it have changed.
pub fn pass_on(command: &mut Command) {
    command.env(PINS_VAR, serde_json::json!(pins::all()).to_string());
}

/// Adopts the parent's pins. Call this before anything locates a store.
pub fn inherit() {
    let text = std::env::var(PINS_VAR).unwrap_or_default();
    for (key, value) in serde_json::from_str::<BTreeMap<String, String>>(&text).unwrap_or_default()
    {
        pins::pin(&key, &value);
    }
}
