//! Resource limits whose kernel defaults are too low.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Raises the open file limit to the hard limit. A node holds two descriptors for each local
/// process, and querying a thousand nodes takes a thousand. Do not call this before starting other
/// programs: some of them break with a high limit.
pub(crate) fn raise_open_files() {
    let limit = getrlimit(Resource::Nofile);
    // Ignore errors: a command that runs out of descriptors reports that itself.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit });
}
