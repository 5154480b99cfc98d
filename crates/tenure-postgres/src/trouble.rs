//! What the server or the way to it says, in words that help.

use core::error::Error as _;
use std::io;

use tenure_core::backend::{ConnectError, StoreError};
use tokio_postgres::{Error, error::SqlState};

/// An error with all its causes.
pub(crate) fn chain(error: &Error) -> String {
    let mut text = match error.as_db_error() {
        Some(said) => format!("{} ({})", said.message(), said.code().code()),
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

/// Whether the connection must be given up: another server, or the same one later, may do what
/// this one cannot.
pub(crate) fn is_fatal(error: &Error) -> bool {
    match error.code() {
        None => true,
        Some(code) => is_going(code) || is_standby(code),
    }
}

fn is_going(code: &SqlState) -> bool {
    matches!(code.code().get(..2), Some("08" | "57")) && *code != SqlState::QUERY_CANCELED
}

/// Whether a statement was refused only because another transaction came at the same time.
pub(crate) fn is_collision(error: &Error) -> bool {
    let codes = [&SqlState::T_R_SERIALIZATION_FAILURE, &SqlState::T_R_DEADLOCK_DETECTED];
    error.code().is_some_and(|code| codes.contains(&code))
}

/// Whether connecting may succeed with encryption, or without: the handshake failed, or
/// `pg_hba.conf` lets only the other kind in.
pub(crate) fn is_about_encryption(error: &Error) -> bool {
    match error.code() {
        Some(code) => *code == SqlState::INVALID_AUTHORIZATION_SPECIFICATION,
        None => !error.is_closed() && is_about_tls(&chain(error)),
    }
}

fn is_about_tls(why: &str) -> bool {
    ["TLS", "certificate"].iter().any(|word| why.contains(word))
}

fn is_standby(code: &SqlState) -> bool {
    // "recovery is in progress" comes as the second.
    [&SqlState::READ_ONLY_SQL_TRANSACTION, &SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE]
        .contains(&code)
}

/// Why a statement has no answer. A statement that the server refused has changed nothing: it
/// was a transaction of its own.
pub(crate) fn of_statement(error: &Error) -> StoreError {
    let why = chain(error);
    let Some(code) = error.code() else { return StoreError::Unavailable { why } };
    if is_going(code) {
        return StoreError::Unavailable { why };
    }
    let hint = match code {
        _ if why.contains(NO_TIMELINE) => AURORA,
        code if is_standby(code) => {
            return StoreError::Unavailable { why: format!("{why}; {STANDBY}") };
        }
        code if *code == SqlState::LOCK_NOT_AVAILABLE => {
            "another transaction holds a lock on the row or the table: see pg_locks"
        }
        code => advice(code).unwrap_or_default(),
    };
    match hint {
        "" => StoreError::Refused { why },
        hint => StoreError::Refused { why: format!("{why}; {hint}") },
    }
}

/// Why the server cannot be connected to.
pub(crate) fn of_connecting(error: &Error, store: String) -> ConnectError {
    let why = chain(error);
    let Some(code) = error.code() else {
        let foreign = [
            "unexpected message",
            "error parsing response",
            "invalid message",
            "bytes remaining on stream",
        ];
        if foreign.iter().any(|sign| why.contains(sign)) {
            let why =
                format!("what answers there is not PostgreSQL ({why}); look at host and port");
            return ConnectError::Unusable { store, why };
        }
        if is_about_tls(&why) && !is_disconnect(error) {
            let why = format!("{why}{}", about_certificate(&why));
            return ConnectError::Unusable { store, why };
        }
        return ConnectError::Unavailable { store, why };
    };
    if why.contains(NO_TIMELINE) {
        return ConnectError::Unusable { store, why: format!("{why}; {AURORA}") };
    }
    match advice(code) {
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

/// Whether the text of a refusal ([`chain`]) names an SQLSTATE that passes by itself: a conflict,
/// a lack of resources, a lock or a timeout.
pub(crate) fn is_temporary(why: &str) -> bool {
    ["(40", "(53", "(55P03)", "(57"].iter().any(|code| why.contains(code))
}

/// The most useful of the errors of several servers: first what an operator must fix, and last a
/// standby, which is in no trouble itself.
pub(crate) fn of_all(failures: &[ConnectError]) -> Option<ConnectError> {
    let rank = |error: &&ConnectError| match error {
        ConnectError::Unavailable { why, .. } if why.contains(STANDBY) => 2,
        ConnectError::Unavailable { .. } => 1,
        _ => 0,
    };
    failures.iter().min_by_key(rank).cloned()
}

/// What to do about a certificate that libpq would have taken.
fn about_certificate(why: &str) -> &'static str {
    if why.contains("CertVersion") {
        "; it is one of the first version of X.509, as openssl x509 -req makes it without -extfile: \
         make it with subjectAltName, or encrypt without a look at it (sslmode=require)"
    } else if why.contains("not valid for") {
        "; sslmode=verify-full looks for the host in subjectAltName, never in CN: make the certificate \
         with one, or use sslmode=verify-ca"
    } else {
        ""
    }
}

/// What Aurora says instead of where its log ends.
const NO_TIMELINE: &str = "wal_level must be set to";
const AURORA: &str = "without that it does not say which branch of its history this is, and a \
     failover would go unnoticed. On Aurora set rds.logical_replication to 1 in the parameter group \
     of the cluster, and restart it";

/// Why a standby cannot be used.
pub(crate) const STANDBY: &str = "this server is in recovery or read-only. Unless a switchover is \
     in progress, the URL lacks the primary: name all hosts, as in postgres://a,b/db";

fn advice(code: &SqlState) -> Option<&'static str> {
    let known = [
        (
            &SqlState::INVALID_PASSWORD,
            "check the password in the URL, where % is written as %25, or in PGPASSWORD",
        ),
        (
            &SqlState::INVALID_AUTHORIZATION_SPECIFICATION,
            "check user and database in the URL, and the server's pg_hba.conf",
        ),
        (&SqlState::INVALID_CATALOG_NAME, "make the database, or correct its name in the URL"),
        (&SqlState::INVALID_SCHEMA_NAME, "make the schema, or name one with schema=NAME"),
        (
            &SqlState::INSUFFICIENT_PRIVILEGE,
            "it takes USAGE on the schema, CREATE there to make the tables, and SELECT, INSERT and \
             UPDATE on them afterwards",
        ),
        (&SqlState::UNDEFINED_TABLE, "the tables are missing: see migrate=yes"),
    ];
    known.iter().find(|(known, _)| *known == code).map(|(_, hint)| *hint)
}
