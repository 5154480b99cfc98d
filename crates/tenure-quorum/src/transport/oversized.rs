//! Fallbacks for frames that are too large for a client.

use tenure_core::{Revision, ledger::records::Compacted};

use crate::wire::{NodeFrame, Push, RecordsResult, Reply};

/// A smaller frame to send instead of an oversized one, if there is any.
pub(super) fn fallback_frame(frame: &NodeFrame, length: u32, max: u32) -> Option<NodeFrame> {
    match frame {
        NodeFrame::Answer { number, reply } => {
            let reason = format!(
                "the response would have {length} bytes, at most {max} are allowed: ask for less \
                 at once"
            );
            let reply = match reply {
                // The write was applied. On a retry, the ledger returns a short form of the
                // outcome.
                Reply::Outcome(_) => Reply::Unavailable { why: reason },
                _ => Reply::Denied { why: reason },
            };
            Some(NodeFrame::Answer { number: *number, reply })
        }
        // Keep the election's state and drop the events. Observers already handle missed events.
        NodeFrame::Push(push) => {
            let push = Push { events: Vec::new(), ..Push::clone(push) };
            Some(NodeFrame::Push(Box::new(push)))
        }
        NodeFrame::Contests(_) => None,
    }
}

/// Rewrites a partial response for a client that would mistake it for a whole revision. The client
/// then reloads the records, as it does after a compaction.
pub(super) fn without_parts(frame: NodeFrame) -> NodeFrame {
    let NodeFrame::Answer { number, reply: Reply::Part(mut part) } = frame else { return frame };
    if let RecordsResult::Changed(changed) = &part.answer {
        let last_revision = changed.changes.last().map_or(part.revision, |change| change.revision);
        let first = Revision::new(last_revision.get() + 1);
        part.answer = RecordsResult::Forgotten(Compacted { first });
    }
    NodeFrame::Answer { number, reply: Reply::Records(part) }
}

#[cfg(test)]
mod tests {
    use tenure_core::ledger::records::{Blob, Change, ChangeBatch};

    use super::*;
    use crate::wire::bare_reply;

    #[test]
    fn client_without_multipart_support_must_reload_the_records() {
        let to_reply = |to_reply| Box::new(bare_reply(to_reply));
        let revision = Revision::new(7);
        let change = Change { revision, key: Blob::from("a"), record: None, before: None };
        let part = RecordsResult::Changed(ChangeBatch { changes: vec![change], next: 1 });
        let part = NodeFrame::Answer { number: 3, reply: Reply::Part(to_reply(part)) };
        let compacted = RecordsResult::Forgotten(Compacted { first: Revision::new(8) });
        let expected = NodeFrame::Answer { number: 3, reply: Reply::Records(to_reply(compacted)) };
        assert_eq!(without_parts(part), expected);
        assert_eq!(without_parts(expected.clone()), expected);
    }
}
