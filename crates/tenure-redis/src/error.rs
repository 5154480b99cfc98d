//! Classifies Redis errors and adds suggested fixes.

use redis::{ErrorKind, RedisError};
use tenure_core::backend::{ConnectError, StoreError, tls_error_hint};

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Failure {
    pub(crate) kind: FailureKind,
    pub(crate) message: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FailureKind {
    /// No response, so the outcome is unknown.
    NoResponse,
    /// The server rejected the request for now, and nothing was changed.
    Rejected,
    /// The server is starting or not the primary, as during a failover.
    Failover,
    /// The configuration must be changed first.
    Unusable,
}

pub(crate) const REDIRECTED: &str =
    "another node of the Redis Cluster owns the slot of the keys (-MOVED)";
const MIGRATING: &str = "the Redis Cluster is moving the slot of the keys to another node";

/// Error code, kind, whether to reconnect, and the message for the user.
const KNOWN_ERRORS: [(&str, FailureKind, bool, &str); 15] = [
    (
        "OOM",
        FailureKind::Rejected,
        false,
        "Redis is full (-OOM): it rejects new leases, but existing ones can be renewed. Raise \
         maxmemory, or delete what is not needed",
    ),
    (
        "MISCONF",
        FailureKind::Rejected,
        false,
        "Redis cannot save its data (-MISCONF) and rejects all writes, including renewals. Check \
         its log and the disk it saves to; stop-writes-on-bgsave-error no lets it go on \
         without saving",
    ),
    (
        "READONLY",
        FailureKind::Failover,
        true,
        "this Redis is a replica (-READONLY). Name the primary, or let the sentinels find it: \
         redis+sentinel://host:port,host:port/name",
    ),
    (
        "LOADING",
        FailureKind::Failover,
        true,
        "Redis has just started and is loading its data (-LOADING). Retrying",
    ),
    (
        "NOREPLICAS",
        FailureKind::Rejected,
        false,
        "too few replicas are in contact with Redis (-NOREPLICAS, min-replicas-to-write), so it \
         rejects writes. Bring a replica back",
    ),
    (
        "MASTERDOWN",
        FailureKind::Failover,
        true,
        "this Redis is a replica that has lost its primary (-MASTERDOWN). Name the primary",
    ),
    (
        "BUSY",
        FailureKind::Rejected,
        false,
        "Redis is busy with a script that does not end (-BUSY). SCRIPT KILL ends it",
    ),
    (
        "CLUSTERDOWN",
        FailureKind::Failover,
        true,
        "the Redis Cluster is down (-CLUSTERDOWN): some slot has no server, or this node cannot reach \
         a majority of the primaries",
    ),
    ("MOVED", FailureKind::Failover, true, REDIRECTED),
    ("ASK", FailureKind::Failover, false, MIGRATING),
    ("TRYAGAIN", FailureKind::Failover, false, MIGRATING),
    (
        "NOAUTH",
        FailureKind::Unusable,
        false,
        "Redis requires a password (-NOAUTH). Give it in the URL: redis://user:password@host:port",
    ),
    (
        "WRONGPASS",
        FailureKind::Unusable,
        false,
        "Redis does not accept this user and password (-WRONGPASS). Check both; characters such \
         as @ : / ? % are written as %40 %3A %2F %3F %25 in a URL",
    ),
    (
        "NOPERM",
        FailureKind::Unusable,
        false,
        "this user lacks the required permissions (-NOPERM). It needs: ACL SETUSER name on \
         >password ~{tenure}:* resetchannels &{tenure}:* +@read +@write +@pubsub +@connection \
         -@dangerous -@scripting +eval +evalsha +script|load +info +time, where prefix=NAME \
         replaces {tenure} with {NAME}. Commands that only read need no +@write",
    ),
    (
        "DENIED",
        FailureKind::Unusable,
        false,
        "Redis is in protected mode (-DENIED) and accepts only local connections. Set a password, \
         or bind it to an address of its own",
    ),
];

/// Errors that arrive without their code: in scripts on Redis 7.0 and older, and from the client
/// library when it selects a database.
const ERRORS_WITHOUT_CODE: [(&str, &str); 3] = [
    ("NOAUTH", "Authentication required"),
    ("NOPERM", "has no permissions"),
    ("NOPERM", "user executing the script can't"),
];

/// The error for a server that does not expose its run ID to scripts.
pub(crate) const NO_RUN_ID: &str = "this server does not expose its run ID to scripts (INFO with run_id), like Redis \
     Cloud, Redis Enterprise and Dragonfly: after a restart it could let a second candidate \
     lead. Use Redis or Valkey itself, or another store";

impl Failure {
    pub(crate) fn no_response(message: impl Into<String>) -> Self {
        Self { kind: FailureKind::NoResponse, message: message.into() }
    }

    pub(crate) fn rejected(message: impl Into<String>) -> Self {
        Self { kind: FailureKind::Rejected, message: message.into() }
    }

    pub(crate) fn failover(message: impl Into<String>) -> Self {
        Self { kind: FailureKind::Failover, message: message.into() }
    }

    pub(crate) fn unusable(message: impl Into<String>) -> Self {
        Self { kind: FailureKind::Unusable, message: message.into() }
    }

    pub(crate) fn to_store_error(&self) -> StoreError {
        let why = self.message.clone();
        match self.kind {
            FailureKind::NoResponse | FailureKind::Failover => StoreError::Unavailable { why },
            FailureKind::Rejected | FailureKind::Unusable => StoreError::Refused { why },
        }
    }

    pub(crate) fn to_connect_error(&self, store: &str) -> ConnectError {
        let store = store.to_owned();
        let why = self.message.clone();
        match self.kind {
            FailureKind::Unusable => ConnectError::Unusable { store, why },
            _ => ConnectError::Unavailable { store, why },
        }
    }
}

/// Classifies an error. The flag says whether the connection must be replaced.
pub(crate) fn classify(error: &RedisError) -> (Failure, bool) {
    let message = error_text(error);
    if let Some((_, kind, reconnect, explanation)) =
        KNOWN_ERRORS.iter().find(|(code, ..)| has_code(&message, code))
    {
        return (Failure { kind: *kind, message: String::from(*explanation) }, *reconnect);
    }
    if message.contains("not allowed from script") {
        return (Failure::unusable(NO_RUN_ID), true);
    }
    if ["unknown command", "Unknown Redis command"].iter().any(|pattern| message.contains(pattern))
    {
        // Strip the command's arguments, which may include a whole script.
        let message = message.split(", with args").next().unwrap_or_default();
        let why = format!(
            "a command that elections need is renamed or disabled on this server \
             (rename-command): {message}. Restore it, or use a Redis that has all of them"
        );
        return (Failure::unusable(why), false);
    }
    if ["DB index", "SELECT is not allowed"].iter().any(|pattern| message.contains(pattern)) {
        let why = format!(
            "it has no database of that number ({message}). There are 16 unless its setting databases \
             says otherwise, from 0 on, and only 0 in a Redis Cluster"
        );
        return (Failure::unusable(why), true);
    }
    if let Some(hint) = tls_error_hint(&message) {
        return (Failure::unusable(format!("{message}; {hint}")), true);
    }
    match error.kind() {
        ErrorKind::AuthenticationFailed => {
            let why = format!(
                "Redis rejected the credentials: {message}. Check user and password; % is written as \
                 %25 in a URL"
            );
            (Failure::unusable(why), true)
        }
        ErrorKind::Parse => {
            let why = format!(
                "its reply is not in the Redis protocol ({message}). Check host and port: \
                 something else may listen there, or it may want TLS (rediss://)"
            );
            (Failure::unusable(why), true)
        }
        ErrorKind::InvalidClientConfig | ErrorKind::Client => (Failure::unusable(message), true),
        ErrorKind::Server(_) | ErrorKind::Extension | ErrorKind::UnexpectedReturnType => {
            (Failure::rejected(format!("Redis returned an error: {message}")), false)
        }
        _ if error.is_timeout() => (Failure::no_response("the request timed out"), true),
        _ => (Failure::no_response(message), true),
    }
}

/// Whether the server rejects requests only for now: it is busy or full, or lacks replicas.
pub(crate) fn is_temporary(error: &RedisError) -> bool {
    let message = error_text(error);
    KNOWN_ERRORS
        .iter()
        .any(|(code, kind, ..)| *kind == FailureKind::Rejected && has_code(&message, code))
}

/// Whether rustls found that the server's certificate is for another host. The client library
/// exposes only the text.
pub(crate) fn is_name_mismatch(error: &RedisError) -> bool {
    error.to_string().contains("certificate not valid for name")
}

/// Whether the user's ACL denies the command.
pub(crate) fn is_permission_denied(error: &RedisError) -> bool {
    has_code(&error_text(error), "NOPERM")
}

/// Whether the server returns this error only to clients that it has accepted.
pub(crate) fn implies_authenticated(error: &RedisError) -> bool {
    matches!(error.kind(), ErrorKind::Server(_) | ErrorKind::Extension)
        && !is_auth_error(error)
        && !has_code(&error_text(error), "DENIED")
}

/// Whether the error is due to missing or wrong credentials, so that another login may succeed.
pub(crate) fn is_auth_error(error: &RedisError) -> bool {
    let message = error_text(error);
    matches!(error.kind(), ErrorKind::AuthenticationFailed)
        || ["NOAUTH", "WRONGPASS"].iter().any(|code| has_code(&message, code))
}

/// The code and text of an error, without the client library's wrapping.
fn error_text(error: &RedisError) -> String {
    match (error.code(), error.detail()) {
        (Some(code), Some(detail)) => format!("{code} {detail}"),
        (Some(code), None) => code.to_owned(),
        _ => error.to_string(),
    }
}

/// Redis 7 puts the code first; older versions embed it in `-ERR Error running script`.
fn has_code(message: &str, code: &str) -> bool {
    let mut words = message.split(|c: char| !c.is_ascii_uppercase());
    words.any(|word| word == code)
        || ERRORS_WITHOUT_CODE
            .iter()
            .any(|(known_code, text)| *known_code == code && message.contains(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn server_error(line: &str) -> RedisError {
        let reply = redis::parse_redis_value(format!("-{line}\r\n").as_bytes()).unwrap();
        reply.extract_error().unwrap_err()
    }

    /// Regression: a missing certificate was treated as an unreachable server, and retried.
    #[test]
    fn certificate_errors_are_not_retried() {
        for (message, kind, hint) in [
            (
                "received fatal alert: CertificateRequired",
                FailureKind::Unusable,
                "?cert=FILE&key=FILE",
            ),
            ("received fatal alert: UnknownCA", FailureKind::Unusable, "?cert=FILE&key=FILE"),
            ("invalid peer certificate: UnknownIssuer", FailureKind::Unusable, "?ca=FILE"),
            ("received fatal alert: InternalError", FailureKind::NoResponse, "InternalError"),
            ("Connection refused", FailureKind::NoResponse, "refused"),
        ] {
            let (failure, should_reconnect) = classify(&std::io::Error::other(message).into());
            assert!(
                should_reconnect && failure.kind == kind && failure.message.contains(hint),
                "{failure:?}"
            );
        }
    }

    #[test]
    fn classifies_errors_from_old_and_new_servers() {
        for (line, kind, reconnect, expected) in [
            (
                "OOM command not allowed when used memory > 'maxmemory'. script: ab, on @x:1.",
                FailureKind::Rejected,
                false,
                "maxmemory",
            ),
            (
                "ERR Error running script (call to f_ab): @user_script:12: @user_script: 12: -OOM \
              command not allowed",
                FailureKind::Rejected,
                false,
                "maxmemory",
            ),
            (
                "MISCONF Redis is configured to save RDB snapshots",
                FailureKind::Rejected,
                false,
                "disk",
            ),
            (
                "READONLY You can't write against a read only replica.",
                FailureKind::Failover,
                true,
                "primary",
            ),
            (
                "LOADING Redis is loading the dataset in memory",
                FailureKind::Failover,
                true,
                "Retrying",
            ),
            (
                "NOREPLICAS Not enough good replicas to write.",
                FailureKind::Rejected,
                false,
                "replica",
            ),
            ("NOAUTH Authentication required.", FailureKind::Unusable, false, "password"),
            ("WRONGPASS invalid username-password pair", FailureKind::Unusable, false, "%40"),
            ("NOPERM this user has no permissions", FailureKind::Unusable, false, "ACL SETUSER"),
            (
                "DENIED Redis is running in protected mode",
                FailureKind::Unusable,
                false,
                "protected",
            ),
            (
                "ERR The user executing the script can't run this command or subcommand script: ab, \
                 on @user_script:117.",
                FailureKind::Unusable,
                false,
                "ACL SETUSER",
            ),
            (
                "ERR unknown command 'SCRIPT', with args beginning with: 'LOAD' '-- Shared'",
                FailureKind::Unusable,
                false,
                "command 'SCRIPT'. Restore",
            ),
            (
                "ERR Unknown Redis command called from script script: ab, on @user_script:50.",
                FailureKind::Unusable,
                false,
                "rename-command",
            ),
            ("ERR DB index is out of range", FailureKind::Unusable, true, "databases"),
            ("ERR Authentication required.", FailureKind::Unusable, false, "password"),
            ("MOVED 3999 127.0.0.1:6381", FailureKind::Failover, true, "slot"),
            (
                "ERR This Redis command is not allowed from script script: ab, on @user_script:1.",
                FailureKind::Unusable,
                true,
                "Redis Cloud",
            ),
            ("ERR something of its own", FailureKind::Rejected, false, "something of its own"),
        ] {
            let (failure, should_reconnect) = classify(&server_error(line));
            assert_eq!((failure.kind, should_reconnect), (kind, reconnect), "{line}: {failure:?}");
            assert!(failure.message.contains(expected), "{line}: {failure:?}");
        }
    }
}
