//! Tests that a deposed leader's messages are not mistaken for a forked log.

use super::super::message::{MessageKind, RaftMessage};
use super::super::{Bootstrap, Consensus};
use super::net::{id, members, settings};
use crate::log::{Entry, EntryKind, Restored};

fn message(kind: MessageKind, from: u64, term: u64, (index, log_term): (u64, u64)) -> RaftMessage {
    RaftMessage {
        kind,
        from: id(from),
        to: id(1),
        term,
        log_term,
        index,
        entries: Vec::new(),
        commit: 0,
        commit_term: 0,
        snapshot: None,
        reject: false,
        reject_hint: 0,
        silent_ms: None,
        context: Vec::new(),
    }
}

/// Figure 8 of the Raft paper: the leader of term 3 has its own entry at index 2, while the leader
/// of term 4 commits the entry of term 2 there.
#[test]
fn entry_committed_in_a_later_term_does_not_contradict_a_deposed_leader() {
    let bootstrap = Bootstrap { membership: members(&[1, 2, 3, 4, 5]), data: Vec::new() };
    let node = Consensus::new(settings(id(1)), Restored::default(), Some(bootstrap), 1);
    let mut node = node.expect("an empty disk");
    let entry = |index| Entry { index, term: 2, kind: EntryKind::Command, data: Vec::new() };
    let entries = vec![entry(2), entry(3)];
    let append = RaftMessage { entries, ..message(MessageKind::Append, 2, 2, (1, 1)) };
    assert_eq!(node.step(append), Ok(()));
    (0..settings(id(1)).election_ticks).for_each(|_| node.tick());

    // A follower of term 4 with a shorter log asks for a pre-vote, and reveals its commit index.
    let pre_vote = message(MessageKind::PreVote, 3, 5, (2, 2));
    assert_eq!(node.step(RaftMessage { commit: 2, commit_term: 2, ..pre_vote }), Ok(()));
    assert_eq!(node.committed(), 2);

    assert_eq!(node.step(message(MessageKind::Append, 5, 3, (2, 3))), Ok(()));
    assert_eq!(node.state().leader, None);
}
