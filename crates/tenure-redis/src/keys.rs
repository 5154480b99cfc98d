//! Names of keys and channels.
//!
//! All keys share the hash tag `{prefix}`, so they map to one slot of a Redis Cluster. One script
//! can then renew all of a session's leases and read the key that identifies the server's run. Use
//! several prefixes to spread many elections over a Cluster.

use tenure_core::{ElectionName, backend::RecordKind};

/// The kind of key that holds an election's last token.
pub(crate) const RECORD: &str = "record:";
/// The kind of key that names an election's holder.
pub(crate) const LEASE: &str = "lease:";

/// The kind of key that holds the record of a job or a service.
pub(crate) fn work_kind(kind: RecordKind) -> &'static str {
    match kind {
        RecordKind::Runs => "runs:",
        RecordKind::Service => "service:",
    }
}

#[derive(Debug, Clone)]
pub(crate) struct Keys {
    tag: String,
    channel_prefix: String,
}

impl Keys {
    pub(crate) fn new(prefix: &str, database: i64) -> Self {
        let tag = format!("{{{prefix}}}:");
        // Channels are the same for all databases of a server.
        let channel_prefix = format!("{tag}news:{database}:");
        Self { tag, channel_prefix }
    }

    /// The key that records which run of the server (between two restarts) was last seen, and since
    /// when.
    pub(crate) fn server_run(&self) -> String {
        format!("{}server", self.tag)
    }

    /// The key for the maximum TTL that candidates have declared. It expires unless they keep
    /// declaring that TTL.
    pub(crate) fn max_ttl(&self) -> String {
        format!("{}longest", self.tag)
    }

    /// The key for an election's holder. It expires with the lease.
    pub(crate) fn lease(&self, election: &ElectionName) -> String {
        format!("{}{LEASE}{election}", self.tag)
    }

    /// The key for an election's last token, a copy of its lease, and an operator's marks. It never expires.
    pub(crate) fn record(&self, election: &ElectionName) -> String {
        format!("{}{RECORD}{election}", self.tag)
    }

    /// The `SCAN` pattern for this kind of key, of elections whose names start with `prefix`.
    pub(crate) fn pattern(&self, kind: &str, prefix: &str) -> String {
        let is_glob_char = |c: char| matches!(c, '*' | '?' | '[' | ']' | '\\' | '^');
        let mut pattern = format!("{}{kind}", self.tag);
        for c in prefix.chars() {
            pattern.extend(is_glob_char(c).then_some('\\').into_iter().chain([c]));
        }
        pattern + "*"
    }

    /// Extracts the election's name from a key of this kind.
    pub(crate) fn election_of(&self, kind: &str, key: &[u8]) -> Option<ElectionName> {
        let key = core::str::from_utf8(key).ok()?.strip_prefix(&self.tag)?;
        ElectionName::new(key.strip_prefix(kind)?).ok()
    }

    /// The key for an election's last claimed job slot. It never expires.
    pub(crate) fn slot(&self, election: &ElectionName) -> String {
        format!("{}slot:{election}", self.tag)
    }

    /// The key for the record of a job or a service. It never expires.
    pub(crate) fn work(&self, kind: RecordKind, election: &ElectionName) -> String {
        format!("{}{}{election}", self.tag, work_kind(kind))
    }

    /// A key that never exists.
    pub(crate) fn absent(&self) -> String {
        format!("{}absent", self.tag)
    }

    /// The key for the candidate for which the election is reserved.
    pub(crate) fn successor(&self, election: &ElectionName) -> String {
        format!("{}next:{election}", self.tag)
    }

    /// The channel on which the election's changes are published.
    pub(crate) fn channel(&self, election: &ElectionName) -> String {
        format!("{}{election}", self.channel_prefix)
    }

    /// A channel that belongs to no election.
    pub(crate) fn unused_channel(&self) -> &str {
        &self.channel_prefix
    }

    /// Extracts the election's name from a channel name.
    pub(crate) fn election_of_channel(&self, channel: &str) -> Option<ElectionName> {
        ElectionName::new(channel.strip_prefix(&self.channel_prefix)?).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_and_channels_round_trip() {
        let election = ElectionName::new("a:b/c").unwrap();
        let keys = Keys::new("x", 3);
        assert_eq!(keys.election_of_channel(&keys.channel(&election)), Some(election.clone()));
        assert_eq!(keys.election_of_channel(&Keys::new("x", 4).channel(&election)), None);
        assert_eq!(keys.lease(&election), "{x}:lease:a:b/c");
        assert_eq!(
            keys.election_of(RECORD, keys.record(&election).as_bytes()),
            Some(election.clone())
        );
        assert_eq!(keys.election_of(RECORD, keys.lease(&election).as_bytes()), None);
        assert_eq!(keys.pattern(RECORD, "a*"), r"{x}:record:a\**");
    }
}
