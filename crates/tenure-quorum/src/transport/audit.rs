//! Logs each operator action with its caller and outcome, on the node that the caller is connected
//! to.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::{Duration, Instant},
};

use tenure_core::{
    RequestId,
    ledger::{
        Command, Outcome, Refusal,
        records::{Condition, Operation},
    },
    work::{JobUpdate, WorkReport},
};
use tenure_replica::{MemberRequest, WriteRequest};

use super::{conn::Conn, owner::SocketOwner};
use crate::wire::{ClientFrame, ClientRequest, NodeFrame, Reply};

/// Maximum number of one client's actions that wait for their outcome.
const MAX_PENDING: usize = 64;
/// For this long, a retry is logged only if it has a new outcome.
const RETRY_WINDOW: Duration = Duration::from_secs(60);

/// The request, action, subject and outcome of a line. A retry may have another client address.
type LineKey = (RequestId, String, String, &'static str);

/// The latest lines of all connections, oldest first.
static RECENT_LINES: Mutex<VecDeque<(Instant, LineKey)>> = Mutex::new(VecDeque::new());

/// Remembers a line. Returns `false` if a recent line has the same request, action and subject, and the new
/// one adds nothing: its outcome is the same, or `unknown`. So the retries of an action during an outage
/// log `unknown` once, and then the real outcome once.
fn is_new_line(key: LineKey) -> bool {
    let mut lines = RECENT_LINES.lock().unwrap_or_else(PoisonError::into_inner);
    // The connection of an earlier try may close after a retry has got the outcome.
    let is_covered_by = |known: &LineKey| {
        (known.0, &known.1, &known.2) == (key.0, &key.1, &key.2)
            && [known.3, "unknown"].contains(&key.3)
    };
    if lines.iter().any(|(at, known)| is_covered_by(known) && at.elapsed() < RETRY_WINDOW) {
        return false;
    }
    if lines.len() >= MAX_PENDING {
        lines.pop_front();
    }
    lines.push_back((Instant::now(), key));
    true
}

/// An operator action in progress. It is logged when it is dropped, so a caller cannot hide it by
/// disconnecting.
#[derive(Debug)]
pub struct OperatorAction {
    action: String,
    subject: String,
    caller: String,
    /// The id that a client's retries share.
    request: Option<RequestId>,
    /// `None` if the request was not submitted, and the client will repeat it.
    outcome: Option<&'static str>,
}

impl OperatorAction {
    /// `subject` is the election, node or setting that the action concerns.
    #[must_use]
    pub fn begin(action: &str, subject: &str, caller: &str) -> Self {
        Self {
            action: action.to_owned(),
            subject: subject.to_owned(),
            caller: caller.to_owned(),
            request: None,
            outcome: Some("unknown"),
        }
    }

    /// Logs the action with the outcome in this response.
    pub fn finish(mut self, response: &Reply) {
        self.outcome = match response {
            Reply::Outcome(Outcome::Refused(Refusal::Later { .. })) => None,
            Reply::Outcome(Outcome::Transacted(result))
                if result.done.as_ref().is_some_and(|done| !done.held) =>
            {
                Some("refused")
            }
            Reply::Outcome(Outcome::Refused(_) | Outcome::NotTransacted(_))
            | Reply::Denied { .. } => Some("refused"),
            Reply::Outcome(_) | Reply::Accepted => Some("accepted"),
            _ => self.outcome,
        };
    }
}

impl Drop for OperatorAction {
    fn drop(&mut self) {
        if let Self { action, subject, caller, request, outcome: Some(outcome) } = &*self
            && request.is_none_or(|id| is_new_line((id, action.clone(), subject.clone(), outcome)))
        {
            tracing::info!(target: "tenure::audit", action, subject, caller, outcome, "operator action");
        }
    }
}

/// One client's actions in progress, by the number of the request.
#[derive(Debug, Clone, Default)]
pub(crate) struct PendingActions(Arc<Mutex<BTreeMap<u64, OperatorAction>>>);

impl PendingActions {
    pub(super) fn on_request(&self, frame: &ClientFrame, conn: &Conn) {
        if let Some((action, subject)) = describe(&frame.request)
            && !is_own_process(conn)
        {
            let mut action = OperatorAction::begin(action, &subject, &caller(conn));
            if let ClientRequest::Write { request, .. } = frame.request {
                action.request = Some(request);
            }
            let mut pending = self.lock();
            pending.insert(frame.number, action);
            if pending.len() > MAX_PENDING {
                pending.pop_first();
            }
        }
    }

    pub(super) fn on_response(&self, frame: &NodeFrame) {
        if let NodeFrame::Answer { number, reply } = frame
            && let Some(action) = self.lock().remove(number)
        {
            action.finish(reply);
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, OperatorAction>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Requests from this process are not logged here. They come from its HTTP port, which logs the real caller
/// itself, or from its etcd port, whose writes are not operator actions.
fn is_own_process(conn: &Conn) -> bool {
    matches!(conn, Conn::Unix(unix) if unix.peer_pid().map(i64::from) == Some(std::process::id().into()))
}

fn caller(conn: &Conn) -> String {
    let user = match conn {
        Conn::Secure(_) => None,
        Conn::Unix(unix) => unix.peer_uid(),
        Conn::Tcp(socket) => (socket.peer_addr().ok().zip(socket.local_addr().ok()))
            .and_then(|(peer, local)| SocketOwner::of(peer, local))
            .map(|owner| owner.user),
    };
    let address = conn.peer_description();
    match (conn.cert_identity(), user) {
        (Some(identity), _) => format!("{identity} at {address}"),
        (None, Some(user)) => format!("user {user} at {address}"),
        (None, None) => address,
    }
}

/// The action, and the election, node or setting that it concerns.
fn describe(request: &ClientRequest) -> Option<(&'static str, String)> {
    let command = match request {
        ClientRequest::TransferQuorum { to } => {
            return Some(("cluster transfer", to.iter().map(ToString::to_string).collect()));
        }
        ClientRequest::Write { write: WriteRequest::Member(change), .. } => {
            return match change {
                MemberRequest::Add { name, .. } => Some(("join", name.to_string())),
                MemberRequest::Vote { name, .. } => Some(("cluster promote", name.to_string())),
                MemberRequest::Remove { name } => Some(("cluster remove", name.to_string())),
                _ => None,
            };
        }
        ClientRequest::Write { write: WriteRequest::Command(command), .. } => command,
        _ => return None,
    };
    Some(match command {
        Command::Reserve { election, .. } => ("transfer", election.to_string()),
        Command::CancelReserve { election } => ("keep", election.to_string()),
        Command::Evict { election, .. } => ("evict", election.to_string()),
        Command::LiftBan { election, .. } => ("unban", election.to_string()),
        Command::Pause { election } => ("pause", election.to_string()),
        Command::Resume { election } => ("resume", election.to_string()),
        Command::Report {
            election,
            report: WorkReport::Update(JobUpdate::Acknowledge { .. }),
            ..
        } => ("acknowledge", election.to_string()),
        Command::Forget { election } => ("forget", election.to_string()),
        Command::LimitRecords(limits) => ("config limit", format!("{limits:?}")),
        Command::Member(change) => ("change members", format!("{change:?}")),
        // A leader's fenced writes are part of its work.
        Command::Transact(transaction)
            if !transaction
                .conditions
                .iter()
                .any(|test| matches!(test, Condition::Leads { .. })) =>
        {
            let (action, key) = transaction.then.iter().find_map(|operation| match operation {
                Operation::Put(put) => Some(("config set", &put.key)),
                Operation::Delete { keys, .. } => Some(("config rm", &keys.first)),
                _ => None,
            })?;
            (action, String::from_utf8_lossy(key).into_owned())
        }
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use tenure_core::Incarnation;

    use super::*;

    /// Regression: behind a slow disk, a write was logged as accepted, and then as unknown.
    #[test]
    fn unknown_outcome_is_not_logged_after_a_known_one() {
        let id = RequestId { process: Incarnation::from_random(1), number: 1 };
        let is_new =
            |subject: &str, outcome| is_new_line((id, "set".into(), subject.into(), outcome));
        assert!(is_new("a", "unknown") && is_new("a", "accepted"));
        assert!(is_new("b", "accepted") && !is_new("b", "unknown"));
    }
}
