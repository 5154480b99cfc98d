//! Names of keys and channels.
//!
//! All share the hash tag `{prefix}`, so that on a Redis Cluster they lie in one slot: one
//! script can then renew everything that a session holds, and see the witness beside it. Many
//! elections are spread over a Cluster by several prefixes.

use tenure_core::ElectionName;

#[derive(Debug, Clone)]
pub(crate) struct Keys {
    tag: String,
    channels: String,
}

impl Keys {
    pub(crate) fn new(prefix: &str, database: i64) -> Self {
        let tag = format!("{{{prefix}}}:");
        // Channels are the same for all databases of a server.
        let channels = format!("{tag}news:{database}:");
        Self { tag, channels }
    }

    /// Which start of the server was seen last, and since when.
    pub(crate) fn witness(&self) -> String {
        format!("{}server", self.tag)
    }

    /// The longest lease that candidates say any of them has; expires when nobody says so.
    pub(crate) fn longest(&self) -> String {
        format!("{}longest", self.tag)
    }

    /// Who holds an election: expires with the lease.
    pub(crate) fn lease(&self, election: &ElectionName) -> String {
        format!("{}lease:{election}", self.tag)
    }

    /// An election's last token: never expires.
    pub(crate) fn record(&self, election: &ElectionName) -> String {
        format!("{}record:{election}", self.tag)
    }

    /// What `SCAN` finds the records of elections by whose names begin with this.
    pub(crate) fn records(&self, prefix: &str) -> String {
        let special = |c: char| matches!(c, '*' | '?' | '[' | ']' | '\\' | '^');
        let mut pattern = format!("{}record:", self.tag);
        for c in prefix.chars() {
            pattern.extend(special(c).then_some('\\').into_iter().chain([c]));
        }
        pattern + "*"
    }

    /// The election of a record.
    pub(crate) fn recorded(&self, key: &[u8]) -> Option<ElectionName> {
        let key = core::str::from_utf8(key).ok()?.strip_prefix(&self.tag)?;
        ElectionName::new(key.strip_prefix("record:")?).ok()
    }

    /// The last slot of its work that was taken: never expires.
    pub(crate) fn slot(&self, election: &ElectionName) -> String {
        format!("{}slot:{election}", self.tag)
    }

    /// The run record of a job: never expires.
    pub(crate) fn runs(&self, election: &ElectionName) -> String {
        format!("{}runs:{election}", self.tag)
    }

    /// The candidate that it is kept for.
    pub(crate) fn next(&self, election: &ElectionName) -> String {
        format!("{}next:{election}", self.tag)
    }

    /// Where changes of it are told.
    pub(crate) fn channel(&self, election: &ElectionName) -> String {
        format!("{}{election}", self.channels)
    }

    /// A channel that belongs to no election.
    pub(crate) fn unused_channel(&self) -> &str {
        &self.channels
    }

    /// The election of a channel.
    pub(crate) fn election(&self, channel: &str) -> Option<ElectionName> {
        ElectionName::new(channel.strip_prefix(&self.channels)?).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn channels_name_their_election() {
        let election = ElectionName::new("a:b/c").unwrap();
        let keys = Keys::new("x", 3);
        assert_eq!(keys.election(&keys.channel(&election)), Some(election.clone()));
        assert_eq!(keys.election(&Keys::new("x", 4).channel(&election)), None);
        assert_eq!(keys.lease(&election), "{x}:lease:a:b/c");
        assert_eq!(keys.recorded(keys.record(&election).as_bytes()), Some(election.clone()));
        assert_eq!(keys.recorded(keys.lease(&election).as_bytes()), None);
        assert_eq!(keys.records("a*"), r"{x}:record:a\**");
    }
}
