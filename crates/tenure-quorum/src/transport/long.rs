//! What clients are told in place of what is too long for them.

use tenure_core::{Revision, ledger::records::Forgotten};

use crate::wire::{NodeFrame, Push, RecordsAnswer, Reply};

/// What is said in place of a frame that has more bytes than are allowed, if anything can be.
pub(super) fn in_short(frame: &NodeFrame, length: u32, max: u32) -> Option<NodeFrame> {
    match frame {
        NodeFrame::Answer { number, reply } => {
            let why = format!(
                "the answer would have {length} bytes, at most {max} are allowed: ask for less at \
                 once"
            );
            let reply = match reply {
                // The wish was carried out. Asked again, the ledger says so in short.
                Reply::Outcome(_) => Reply::Unavailable { why },
                _ => Reply::Denied { why },
            };
            Some(NodeFrame::Answer { number: *number, reply })
        }
        // How the election stands counts; followers are used to hear only that of many changes.
        NodeFrame::Push(push) => {
            let push = Push { events: Vec::new(), ..Push::clone(push) };
            Some(NodeFrame::Push(Box::new(push)))
        }
        NodeFrame::Contests(_) | NodeFrame::Board { .. } => None,
    }
}

/// Rewrites a frame for a program that would take a part of a revision for the whole: that program
/// reads the records again, as it does when changes were forgotten.
pub(super) fn without_parts(frame: NodeFrame) -> NodeFrame {
    let NodeFrame::Answer { number, reply: Reply::Part(mut part) } = frame else { return frame };
    if let RecordsAnswer::Changed(changed) = &part.answer {
        let last = changed.changes.last().map_or(part.revision, |change| change.revision);
        let first = Revision::new(last.get() + 1);
        part.answer = RecordsAnswer::Forgotten(Forgotten { first });
    }
    NodeFrame::Answer { number, reply: Reply::Records(part) }
}

#[cfg(test)]
mod tests {
    use tenure_core::ledger::records::{Blob, Change, Changed};

    use super::*;
    use crate::wire::bare_reply;

    #[test]
    fn a_program_that_reads_no_parts_reads_the_records_again() {
        let answer = |answer| Box::new(bare_reply(answer));
        let revision = Revision::new(7);
        let change = Change { revision, key: Blob::from("a"), record: None, before: None };
        let part = RecordsAnswer::Changed(Changed { changes: vec![change], next: 1 });
        let part = NodeFrame::Answer { number: 3, reply: Reply::Part(answer(part)) };
        let forgotten = RecordsAnswer::Forgotten(Forgotten { first: Revision::new(8) });
        let expected = NodeFrame::Answer { number: 3, reply: Reply::Records(answer(forgotten)) };
        assert_eq!(without_parts(part), expected);
        assert_eq!(without_parts(expected.clone()), expected);
    }
}
