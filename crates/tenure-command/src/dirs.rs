//! Directories of this user that follow `HOME` and `XDG_*`.

use std::{env, ffi::OsString, path::PathBuf};

use tenure_core::NodeName;

/// Where `tenure dev` keeps a cluster that is given no directory.
pub(crate) fn default_dev_dir() -> PathBuf {
    dev_dir_by(|name| env::var_os(name))
}

fn dev_dir_by(var: impl Fn(&str) -> Option<OsString>) -> PathBuf {
    let absolute = |name: &str| var(name).map(PathBuf::from).filter(|path| path.is_absolute());
    if let Some(runtime) = absolute("XDG_RUNTIME_DIR") {
        return runtime.join("tenure/dev");
    }
    let state = absolute("XDG_STATE_HOME")
        .or_else(|| absolute("HOME").map(|home| home.join(".local/state")));
    match state {
        Some(state) => state.join("tenure/dev"),
        None => PathBuf::from(format!("/tmp/tenure-{}/dev", rustix::process::getuid().as_raw())),
    }
}

/// Where a node that is not told otherwise keeps its data.
pub fn default_data_dir(name: &NodeName) -> PathBuf {
    nodes_dir().join(name.as_str().replace('/', "_"))
}

/// The parent of all default data directories.
pub(crate) fn nodes_dir() -> PathBuf {
    state_dir().unwrap_or_else(|| PathBuf::from(".")).join("tenure/nodes")
}

/// The file that stores the name of the node that was started without one.
pub fn unnamed_node_file() -> PathBuf {
    nodes_dir().with_file_name("node-name")
}

/// Where versions up to 0.1 kept the elections of this user, by what the environment says; what
/// other commands keep beside them stays there.
pub fn elections_dir() -> PathBuf {
    let nowhere = || PathBuf::from(format!("/tmp/tenure-{}", rustix::process::getuid().as_raw()));
    state_dir().unwrap_or_else(nowhere).join("tenure/elections")
}

/// Where candidates write down which cluster they found at the addresses of a URL; none without a home.
pub(crate) fn clusters_dir() -> Option<PathBuf> {
    state_dir().map(|state| state.join("tenure/clusters"))
}

fn state_dir() -> Option<PathBuf> {
    let state = env::var_os("XDG_STATE_HOME").map(PathBuf::from).filter(|path| path.is_absolute());
    state.or_else(|| env::home_dir().map(|home| home.join(".local/state")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(variables: &[(&str, &str)]) -> String {
        let var = |name: &str| {
            variables.iter().find(|(known, _)| *known == name).map(|(_, value)| (*value).into())
        };
        dev_dir_by(var).display().to_string()
    }

    #[test]
    fn the_default_directory_follows_the_environment() {
        let home = ("HOME", "/people/x");
        assert_eq!(found(&[("XDG_RUNTIME_DIR", "/run/user/7"), home]), "/run/user/7/tenure/dev");
        assert_eq!(found(&[("XDG_STATE_HOME", "/state"), home]), "/state/tenure/dev");
        assert_eq!(found(&[home]), "/people/x/.local/state/tenure/dev");
        assert!(found(&[]).starts_with("/tmp/tenure-"));
        assert!(found(&[("XDG_RUNTIME_DIR", "relative")]).starts_with("/tmp/tenure-"));
    }
}
