//! Authorization of client write requests.

use tenure_core::Incarnation;
use tenure_replica::{MemberRequest, WriteRequest};

/// Checks that a client may submit this write on behalf of `process`. If `client_process` is
/// `None`, the client may act for any process.
pub(super) fn check(
    client_process: Option<Incarnation>,
    process: Incarnation,
    write: &WriteRequest,
) -> Result<(), &'static str> {
    let may_act_for = |other| client_process.is_none_or(|own| own == other);
    if !may_act_for(process) {
        return Err("the request names a process other than its sender");
    }
    match write {
        WriteRequest::Command(command) if command.is_internal() => {
            Err("only the quorum itself may propose this")
        }
        WriteRequest::Command(command) => match command.session() {
            // A lease belongs to any client that knows its number.
            Some(session) if !session.is_lease() && !may_act_for(session.process) => {
                Err("the session belongs to another process")
            }
            _ => Ok(()),
        },
        WriteRequest::Member(MemberRequest::Promote { .. } | MemberRequest::Enrol { .. }) => {
            Err("only the quorum itself may promote voters")
        }
        WriteRequest::Member(_) => Ok(()),
    }
}
