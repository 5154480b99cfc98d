//! Reads records from a cluster and writes them conditionally.

use tenure_command::{
    cluster_client::{ClusterClient, unexpected},
    error::{Exit, Failure, Outcome},
};
use tenure_core::{
    ElectionName, Revision, Token,
    ledger::{
        Command, Outcome as Done,
        records::{
            Blob, Condition, KeyRange, Limits, Operation, OperationResult, Property, Put, RangeEnd,
            RecordRefusal, Relation, SessionBinding, Transaction,
        },
    },
};
use tenure_quorum::wire::{ClientRequest, RecordsReply, RecordsRequest, Reply};

/// Preconditions for a write.
#[derive(Debug, Clone, Default)]
pub(super) struct Precondition {
    /// The revision of the record's last write; 0 if it must not exist.
    pub(super) revision: Option<Revision>,
    /// The tenure that must still be current.
    pub(super) leads: Option<(ElectionName, Token)>,
}

/// All keys except the reserved ones.
pub(super) fn all_user_keys() -> KeyRange {
    KeyRange { first: Blob::from(&[1][..]), end: RangeEnd::Open }
}

pub(super) async fn send_request(
    client: &ClusterClient,
    request: RecordsRequest,
) -> Outcome<RecordsReply> {
    match client.request(ClientRequest::Records(request)).await? {
        Reply::Records(reply) => Ok(*reply),
        other => Err(unexpected(&other)),
    }
}

/// Writes one record and returns the revision.
pub(super) async fn put(
    client: &ClusterClient,
    key: &[u8],
    value: Vec<u8>,
    precondition: &Precondition,
) -> Outcome<Revision> {
    let keys = KeyRange::one(key);
    let key = Blob::from(key);
    let value = Some(value.into());
    let put = Put { key, value, session: SessionBinding::Nothing, tell: false };
    let (revision, _) = transact(client, keys, Operation::Put(put), precondition).await?;
    Ok(revision)
}

/// Deletes records. Returns the revision and the number deleted.
pub(super) async fn delete(
    client: &ClusterClient,
    keys: KeyRange,
    precondition: &Precondition,
) -> Outcome<(Revision, u64)> {
    let delete = Operation::Delete { keys: keys.clone(), tell: false };
    match transact(client, keys, delete, precondition).await? {
        (revision, OperationResult::Deleted { count, .. }) => Ok((revision, count)),
        _ => Err(unexpected_response()),
    }
}

async fn transact(
    client: &ClusterClient,
    keys: KeyRange,
    operation: Operation,
    precondition: &Precondition,
) -> Outcome<(Revision, OperationResult)> {
    let mut conditions = Vec::new();
    if let Some((election, token)) = precondition.leads.clone() {
        conditions.push(Condition::Leads { election, token });
    }
    if let Some(revision) = precondition.revision {
        let with = Property::Changed(revision);
        let is = Relation::Equal;
        conditions.push(Condition::Record { keys, with, is });
    }
    let transaction = Transaction { conditions, then: vec![operation], otherwise: Vec::new() };
    match client.command(Command::Transact(transaction)).await? {
        Done::Transacted(result) => match result.done {
            Some(done) if !done.held => Err(precondition_failed(precondition)),
            Some(mut done) => {
                done.steps.pop().map(|step| (result.revision, step)).ok_or_else(unexpected_response)
            }
            None => Err(unexpected_response()),
        },
        Done::NotTransacted(refusal) => Err(refusal_failure(&refusal)),
        _ => Err(unexpected_response()),
    }
}

fn precondition_failed(precondition: &Precondition) -> Failure {
    let why = match (&precondition.leads, precondition.revision) {
        (Some((election, token)), None) => {
            format!("token {token} does not lead {election} (any more)")
        }
        (None, Some(revision)) if revision == Revision::default() => {
            String::from("it exists already")
        }
        (None, Some(revision)) => format!("it was not last written at revision {revision}"),
        _ => String::from("another candidate leads, or another writer was faster"),
    };
    let next = "check the current state: tenure config get NAME --json, tenure leader ELECTION; then retry if needed";
    Failure::new(Exit::Conflict, "nothing was written", why, next)
}

pub(super) fn refusal_failure(refusal: &RecordRefusal) -> Failure {
    let (exit, next) = match refusal {
        RecordRefusal::TooLong { what, length, .. }
            if what == "the value" && *length <= Limits::MAX.value =>
        {
            let next = "tenure config limit --value SIZE allows longer ones; better store large data elsewhere, and its address here";
            (Exit::Denied, next)
        }
        RecordRefusal::TooLong { .. } | RecordRefusal::TooManySteps { .. } => {
            (Exit::Denied, "store large data elsewhere, and its address here")
        }
        RecordRefusal::Full { .. } => (Exit::Denied, "tenure config rm removes what is not needed"),
        RecordRefusal::Leads { .. } => (Exit::Denied, "tenure status ELECTION says more"),
        RecordRefusal::Overtaken => {
            (Exit::Unavailable, "check whether the write happened, then try again")
        }
        _ => (Exit::Conflict, "check the current state, then retry if needed"),
    };
    Failure::new(exit, "nothing was written", refusal, next)
}

/// The error for a response that a node of this version never sends.
pub(super) fn unexpected_response() -> Failure {
    Failure::new(
        Exit::Tool,
        "the node sent an unexpected response",
        "the node runs another version",
        "use the same version of tenure everywhere: tenure version, tenure cluster status",
    )
}
