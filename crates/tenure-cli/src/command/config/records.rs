//! Reads records from a cluster and writes them conditionally.

use tenure_command::{
    cluster_client::{ClusterClient, unexpected_reply},
    error::{CliResult, Exit, Failure},
};
use tenure_core::{
    ElectionName, Revision, Token,
    ledger::{
        Command, Outcome as LedgerOutcome,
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
    pub(super) required_tenure: Option<(ElectionName, Token)>,
}

/// All keys except those that start with a zero byte, which are reserved for the nodes.
pub(super) fn all_user_keys() -> KeyRange {
    KeyRange { first: Blob::from(&[1][..]), end: RangeEnd::Open }
}

pub(super) async fn send_request(
    client: &ClusterClient,
    request: RecordsRequest,
) -> CliResult<RecordsReply> {
    match client.request(ClientRequest::Records(request)).await? {
        Reply::Records(reply) => Ok(*reply),
        other => Err(unexpected_reply(&other)),
    }
}

/// Writes one record and returns the revision.
pub(super) async fn put(
    client: &ClusterClient,
    key: &[u8],
    value: Vec<u8>,
    precondition: &Precondition,
) -> CliResult<Revision> {
    let keys = KeyRange::one(key);
    let key = Blob::from(key);
    let value = Some(value.into());
    let put = Put { key, value, session: SessionBinding::Nothing, prev_kv: false };
    let (revision, _) = transact(client, keys, Operation::Put(put), precondition).await?;
    Ok(revision)
}

/// Deletes records. Returns the revision and the number deleted.
pub(super) async fn delete(
    client: &ClusterClient,
    keys: KeyRange,
    precondition: &Precondition,
) -> CliResult<(Revision, u64)> {
    let delete = Operation::Delete { keys: keys.clone(), prev_kv: false };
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
) -> CliResult<(Revision, OperationResult)> {
    let mut conditions = Vec::new();
    if let Some((election, token)) = precondition.required_tenure.clone() {
        conditions.push(Condition::Leads { election, token });
    }
    if let Some(revision) = precondition.revision {
        let property = Property::Changed(revision);
        let relation = Relation::Equal;
        conditions.push(Condition::Record { keys, target: property, result: relation });
    }
    let transaction = Transaction { conditions, then: vec![operation], otherwise: Vec::new() };
    match client.command(Command::Transact(transaction)).await? {
        LedgerOutcome::Transacted(result) => match result.done {
            Some(executed) if !executed.held => Err(precondition_failed(precondition)),
            Some(mut executed) => executed
                .steps
                .pop()
                .map(|step| (result.revision, step))
                .ok_or_else(unexpected_response),
            None => Err(unexpected_response()),
        },
        LedgerOutcome::NotTransacted(refusal) => Err(refusal_failure(&refusal)),
        _ => Err(unexpected_response()),
    }
}

fn precondition_failed(precondition: &Precondition) -> Failure {
    let reason = match (&precondition.required_tenure, precondition.revision) {
        (Some((election, token)), None) => {
            format!("token {token} is not the current token of {election}")
        }
        (None, Some(revision)) if revision == Revision::default() => {
            String::from("it already exists")
        }
        (None, Some(revision)) => format!("its revision is not {revision}"),
        _ => String::from("the leader changed, or there was a concurrent write"),
    };
    let advice = "check the current state: tenure config get NAME --json, tenure leader ELECTION; then retry if needed";
    Failure::new(Exit::Conflict, "precondition failed", reason, advice)
}

pub(super) fn refusal_failure(refusal: &RecordRefusal) -> Failure {
    let (exit, advice) = match refusal {
        RecordRefusal::TooLong { what, length, .. }
            if what == "the value" && *length <= Limits::MAX.value =>
        {
            let advice = "tenure config limit --value SIZE allows longer ones; better store large data elsewhere, and its address here";
            (Exit::Denied, advice)
        }
        RecordRefusal::TooLong { .. } | RecordRefusal::TooManySteps { .. } => {
            (Exit::Denied, "store large data elsewhere, and its address here")
        }
        RecordRefusal::Full { .. } => {
            (Exit::Denied, "remove unused settings with tenure config rm")
        }
        RecordRefusal::Leads { .. } => (Exit::Denied, "check tenure status ELECTION"),
        RecordRefusal::Overtaken => {
            (Exit::Unavailable, "check whether the write happened, then try again")
        }
        _ => (Exit::Conflict, "check the current state, then retry if needed"),
    };
    Failure::new(exit, "write failed", refusal, advice)
}

/// The error for a response that a node of this version never sends.
pub(super) fn unexpected_response() -> Failure {
    Failure::new(
        Exit::Internal,
        "the node sent an unexpected response",
        "the node runs another version",
        "use the same version of tenure everywhere: tenure version, tenure cluster status",
    )
}
