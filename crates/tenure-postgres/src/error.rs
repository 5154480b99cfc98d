//! Classifies server and connection errors, and adds suggested fixes.

use core::error::Error as _;
use std::io;

use tenure_core::backend::{ConnectError, StoreError, tls_error_hint};
use tokio_postgres::{
    Error,
    error::{DbError, SqlState},
};

use crate::row::Row;

#[derive(Debug, Clone)]
pub(crate) struct QueryError {
    pub(crate) error: StoreError,
    /// The server's response, if there was one.
    response: Option<Box<DbError>>,
}

impl QueryError {
    pub(crate) fn new(error: &Error) -> Self {
        Self { error: statement_error(error), response: error.as_db_error().cloned().map(Box::new) }
    }

    fn code(&self) -> &str {
        self.response.as_ref().map_or("", |response| response.code().code())
    }

    /// Whether it failed only because of a concurrent transaction.
    pub(crate) fn is_conflict(&self) -> bool {
        [
            SqlState::T_R_SERIALIZATION_FAILURE.code(),
            SqlState::T_R_DEADLOCK_DETECTED.code(),
            // `runs.sql` stores a new record by giving its key to an unused row. Two writers may do
            // that at once, with different rows.
            SqlState::UNIQUE_VIOLATION.code(),
        ]
        .contains(&self.code())
    }

    pub(crate) fn is_missing_table(&self) -> bool {
        [SqlState::UNDEFINED_TABLE.code(), SqlState::INVALID_SCHEMA_NAME.code()]
            .contains(&self.code())
    }

    pub(crate) fn hides_timeline(&self) -> bool {
        self.response.as_deref().is_some_and(hides_timeline)
    }

    /// The server's message, if it denied access.
    pub(crate) fn denial(&self) -> Option<&str> {
        let response = self.response.as_ref()?;
        (*response.code() == SqlState::INSUFFICIENT_PRIVILEGE).then(|| response.message())
    }

    /// Whether access to this table was denied. A denied function has the same SQLSTATE, and the server's
    /// message is localized, so this looks for the table's name in it.
    pub(crate) fn is_denied_on(&self, table: &str) -> bool {
        let name = table.rsplit('.').next().unwrap_or(table);
        self.denial().is_some_and(|message| message.contains(name))
    }

    /// Reports a conflict, a lack of resources, a lock or a timeout as `Unavailable`.
    pub(crate) fn into_retryable(self) -> StoreError {
        // 40: transaction rollback. 53: insufficient resources. 55P03: lock not available.
        // 57: operator intervention, which includes a statement timeout.
        let is_temporary =
            ["40", "53", "55P03", "57"].iter().any(|class| self.code().starts_with(class));
        match self.error {
            StoreError::Refused { why } if is_temporary => StoreError::Unavailable { why },
            error => error,
        }
    }
}

impl From<StoreError> for QueryError {
    fn from(error: StoreError) -> Self {
        Self { error, response: None }
    }
}

impl From<QueryError> for StoreError {
    fn from(error: QueryError) -> Self {
        error.error
    }
}

/// Treats "permission denied" as an empty result. An administrator may have revoked access to the
/// statistics or the catalogue.
pub(crate) fn ignore_denial(rows: Result<Vec<Row>, QueryError>) -> Result<Vec<Row>, QueryError> {
    rows.or_else(|error| if error.denial().is_some() { Ok(Vec::new()) } else { Err(error) })
}

/// Why one server cannot be used.
pub(crate) enum DialError {
    Standby,
    Failed(ConnectError),
}

impl DialError {
    /// Of several servers' errors, the lowest is reported: first what an operator must fix, and last
    /// a standby, which is healthy.
    pub(crate) fn rank(&self) -> u8 {
        match self {
            Self::Standby => 2,
            Self::Failed(ConnectError::Unavailable { .. }) => 1,
            Self::Failed(_) => 0,
        }
    }
}

impl From<ConnectError> for DialError {
    fn from(error: ConnectError) -> Self {
        Self::Failed(error)
    }
}

/// Formats an error with its chain of causes.
pub(crate) fn format_with_causes(error: &Error) -> String {
    let mut text = match error.as_db_error() {
        Some(db_error) => format!("{} ({})", db_error.message(), db_error.code().code()),
        None => error.to_string(),
    };
    let mut source = error.source();
    while let Some(cause) = source {
        let cause_text = cause.to_string();
        if error.as_db_error().is_none() && !text.contains(&cause_text) {
            text = format!("{text}: {cause_text}");
        }
        source = cause.source();
    }
    text
}

/// Whether the connection must be closed. Another server, or the same server later, may succeed.
pub(crate) fn is_fatal(error: &Error) -> bool {
    match error.code() {
        None => true,
        Some(_) if error.as_db_error().is_some_and(hides_timeline) => false,
        Some(code) => is_connection_error(code) || is_standby(code),
    }
}

/// Class 08 is a connection exception, and 57 an operator intervention such as a shutdown.
fn is_connection_error(code: &SqlState) -> bool {
    matches!(code.code().get(..2), Some("08" | "57")) && *code != SqlState::QUERY_CANCELED
}

/// Whether toggling TLS may help: the handshake failed, or `pg_hba.conf` allows only the other
/// mode.
pub(crate) fn is_encryption_mismatch(error: &Error) -> bool {
    match error.code() {
        Some(code) => *code == SqlState::INVALID_AUTHORIZATION_SPECIFICATION,
        None => !error.is_closed() && mentions_tls(&format_with_causes(error)),
    }
}

fn mentions_tls(message: &str) -> bool {
    ["TLS", "certificate"].iter().any(|word| message.contains(word))
        || tls_error_hint(message).is_some()
}

fn is_standby(code: &SqlState) -> bool {
    // The error "recovery is in progress" has the code `OBJECT_NOT_IN_PREREQUISITE_STATE`.
    [&SqlState::READ_ONLY_SQL_TRANSACTION, &SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE]
        .contains(&code)
}

/// Converts the error of a statement. A statement that the server rejected has changed nothing,
/// because it was its own transaction.
fn statement_error(error: &Error) -> StoreError {
    let why = format_with_causes(error);
    let Some(code) = error.code() else { return StoreError::Unavailable { why } };
    if is_connection_error(code) || *code == SqlState::QUERY_CANCELED {
        return StoreError::Unavailable { why };
    }
    let hint = match code {
        code if is_standby(code) => {
            return StoreError::Unavailable { why: format!("{why}; {STANDBY_HINT}") };
        }
        code if *code == SqlState::LOCK_NOT_AVAILABLE => {
            "another transaction holds a lock on the row or the table, or its commit waits for a \
             synchronous standby: see pg_stat_activity and pg_locks"
        }
        code => hint_for(code).unwrap_or_default(),
    };
    match hint {
        "" => StoreError::Refused { why },
        hint => StoreError::Refused { why: format!("{why}; {hint}") },
    }
}

/// Converts an error that occurred while connecting.
pub(crate) fn connect_error(error: &Error, store: String) -> ConnectError {
    let why = format_with_causes(error);
    let Some(code) = error.code() else {
        let protocol_errors = [
            "unexpected message",
            "error parsing response",
            "invalid message",
            "bytes remaining on stream",
        ];
        if protocol_errors.iter().any(|pattern| why.contains(pattern)) {
            let why = format!("the server is not PostgreSQL ({why}); check the host and port");
            return ConnectError::Unusable { store, why };
        }
        if (mentions_tls(&why) || why.contains("channel binding")) && !is_disconnect(error) {
            let why = format!("{why}{}", certificate_hint(&why));
            return ConnectError::Unusable { store, why };
        }
        return ConnectError::Unavailable { store, why };
    };
    if *code == SqlState::TOO_MANY_CONNECTIONS {
        let why = format!(
            "{why}; raise the limit on connections, or use PgBouncer: see docs/stores/postgres.md"
        );
        return ConnectError::Unavailable { store, why };
    }
    match hint_for(code).or_else(|| pooler_hint(error.as_db_error()?)) {
        Some(hint) => ConnectError::Unusable { store, why: format!("{why}; {hint}") },
        None => ConnectError::Unavailable { store, why },
    }
}

/// Whether the connection broke, as it does in the middle of a handshake when the server stops.
fn is_disconnect(error: &Error) -> bool {
    use io::ErrorKind::{BrokenPipe, ConnectionAborted, ConnectionReset, TimedOut, UnexpectedEof};
    let kinds = [BrokenPipe, ConnectionAborted, ConnectionReset, TimedOut, UnexpectedEof];
    let cause = error.source().and_then(|cause| cause.downcast_ref::<io::Error>());
    cause.is_some_and(|cause| kinds.contains(&cause.kind()))
}

/// PgBouncer uses one SQLSTATE for outages and for logins that can never succeed, so only its
/// message tells them apart.
fn pooler_hint(response: &DbError) -> Option<&'static str> {
    match response.message().split(':').next()? {
        _ if *response.code() != SqlState::PROTOCOL_VIOLATION => None,
        text if text.ends_with("authentication failed") || text == "no such user" => {
            hint_for(&SqlState::INVALID_PASSWORD)
        }
        "no such database" => hint_for(&SqlState::INVALID_CATALOG_NAME),
        text if text.starts_with("unsupported startup parameter") => {
            Some("remove it; an empty options= in the URL overrides PGOPTIONS")
        }
        _ => None,
    }
}

/// Whether PgBouncer closed the connection because its `pool_mode` is `statement`.
pub(crate) fn is_statement_pool(error: &ConnectError) -> bool {
    error.to_string().contains("not allowed in statement pooling mode")
}

/// A suggested fix for an error of the TLS library.
fn certificate_hint(message: &str) -> &'static str {
    if message.contains("CertVersion") {
        "; it is an X.509 v1 certificate, as created by openssl x509 -req without -extfile: \
         reissue it with subjectAltName, or skip verification (sslmode=require without \
         channel_binding=require)"
    } else if message.contains("not valid for") {
        "; sslmode=verify-full looks for the host in subjectAltName, never in CN: make the certificate \
         with one, or use sslmode=verify-ca"
    } else if message.contains("UnknownIssuer") {
        "; sslrootcert=FILE names the certificates to trust"
    } else if message.contains("CaUsedAsEndEntity") {
        "; the server's certificate is probably self-signed: to trust it, name a copy with \
         sslrootcert=FILE"
    } else if message.contains("fatal alert") && tls_error_hint(message).is_some() {
        "; the server rejects this client's certificate: check sslcert= and sslkey="
    } else if message.contains("HandshakeFailure") {
        "; the server may require a client certificate, or have a key that is not supported: reissue \
         its certificate with RSA, P-256 or P-384"
    } else if message.contains("channel binding") {
        "; channel_binding=require needs TLS, and scram-sha-256 in pg_hba.conf"
    } else {
        ""
    }
}

/// Whether the server refused to report its WAL position, as Aurora does. The connection is still
/// usable, and the statement is retried in a form that does not need the timeline.
fn hides_timeline(response: &DbError) -> bool {
    response.message().contains("wal_level must be set to")
}

/// Why a standby cannot be used.
pub(crate) const STANDBY_HINT: &str = "this server is in recovery or read-only. Unless a switchover is \
     in progress, the URL lacks the primary: name all hosts, as in postgres://a,b/db";

fn hint_for(code: &SqlState) -> Option<&'static str> {
    let hints = [
        (
            &SqlState::INVALID_PASSWORD,
            "check the password in the URL, where % is written as %25, in PGPASSWORD or in ~/.pgpass",
        ),
        (
            &SqlState::INVALID_AUTHORIZATION_SPECIFICATION,
            "check user, database and sslcert= in the URL, and the server's pg_hba.conf",
        ),
        (&SqlState::INVALID_CATALOG_NAME, "create the database, or correct its name in the URL"),
        (&SqlState::INVALID_SCHEMA_NAME, "create the schema, or name one with schema=NAME"),
        (
            &SqlState::INSUFFICIENT_PRIVILEGE,
            "the user needs USAGE on the schema, CREATE to create the tables, and SELECT, INSERT and \
             UPDATE on them afterwards",
        ),
        (&SqlState::RAISE_EXCEPTION, "a trigger in the database raised this error"),
        (
            &SqlState::UNDEFINED_TABLE,
            "the tables are missing; a candidate creates them again, unless it has migrate=no",
        ),
    ];
    hints.iter().find(|(known, _)| *known == code).map(|(_, hint)| *hint)
}
