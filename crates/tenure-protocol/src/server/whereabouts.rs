//! Who has asked where the nodes are that keep the log. They are told again when that changes: by the time that
//! a client has lost its node, all that it knew may have been replaced.

use std::collections::BTreeMap;

use crate::wire::Reply;

/// What was said last, and to whom.
#[derive(Debug, Default)]
pub(super) struct Whereabouts {
    known: Vec<String>,
    /// Under which number each client asked last.
    asked: BTreeMap<u64, u64>,
}

impl Whereabouts {
    /// A client asks.
    pub(super) fn ask(&mut self, client: u64, number: u64) {
        self.asked.insert(client, number);
    }

    /// A client is gone.
    pub(super) fn forget(&mut self, client: u64) {
        self.asked.remove(&client);
    }

    /// The nodes that keep the log are at these addresses now. Gives what is to be said, to which
    /// client, and under which number.
    pub(super) fn learn(&mut self, addresses: &[String]) -> Vec<(u64, u64, Reply)> {
        if self.known == addresses {
            return Vec::new();
        }
        let is_news = !std::mem::replace(&mut self.known, addresses.to_vec()).is_empty();
        let asked = self.asked.iter().filter(|_| is_news);
        asked
            .map(|(client, number)| (*client, *number, Reply::Voters(addresses.to_vec())))
            .collect()
    }
}
