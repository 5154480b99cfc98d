//! What Redis complains about: what happened, why, and what to do.

use redis::{ErrorKind, RedisError};
use tenure_core::backend::{ConnectError, StoreError, distrust};

/// Why Redis could not do something.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Trouble {
    pub(crate) kind: Kind,
    /// In words.
    pub(crate) why: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    /// No answer: what became of the request is unknown.
    Silent,
    /// An answer that says not now; nothing was changed.
    NotNow,
    /// The server is starting or not the primary, as during a failover.
    Failover,
    /// Another node of the Redis Cluster owns the keys.
    Redirected,
    /// Somebody must change a setting first.
    Unusable,
}

pub(crate) const REDIRECTED: &str =
    "another node of the Redis Cluster owns the slot of the keys (-MOVED)";
const MIGRATING: &str = "the Redis Cluster is moving the slot of the keys to another node";

/// How an answer of Redis begins, whether the server is the wrong one now, and what it means.
const ANSWERS: [(&str, Kind, bool, &str); 15] = [
    (
        "OOM",
        Kind::NotNow,
        false,
        "Redis is full (-OOM): it takes no new leases, what is held can still be renewed. Raise \
         maxmemory, or delete what is not needed",
    ),
    (
        "MISCONF",
        Kind::NotNow,
        false,
        "Redis cannot save its data (-MISCONF) and takes no writes, renewals neither. Look at \
         its log and at the disk it saves to; stop-writes-on-bgsave-error no lets it go on \
         without saving",
    ),
    (
        "READONLY",
        Kind::Failover,
        true,
        "this Redis is a replica (-READONLY). Name the primary, or let the sentinels find it: \
         redis+sentinel://host:port,host:port/name",
    ),
    (
        "LOADING",
        Kind::Failover,
        true,
        "Redis has just been started and loads its data (-LOADING). It is asked again",
    ),
    (
        "NOREPLICAS",
        Kind::NotNow,
        false,
        "too few replicas are in contact with Redis (-NOREPLICAS, min-replicas-to-write), so it \
         takes no writes. Bring a replica back",
    ),
    (
        "MASTERDOWN",
        Kind::Failover,
        true,
        "this Redis is a replica that has lost its primary (-MASTERDOWN). Name the primary",
    ),
    (
        "BUSY",
        Kind::NotNow,
        false,
        "Redis is busy with a script that does not end (-BUSY). SCRIPT KILL ends it",
    ),
    (
        "CLUSTERDOWN",
        Kind::Failover,
        true,
        "the Redis Cluster is down (-CLUSTERDOWN): some slot has no server",
    ),
    ("MOVED", Kind::Redirected, true, REDIRECTED),
    ("ASK", Kind::Failover, false, MIGRATING),
    ("TRYAGAIN", Kind::Failover, false, MIGRATING),
    (
        "NOAUTH",
        Kind::Unusable,
        false,
        "Redis wants a password (-NOAUTH). Give it in the URL: redis://user:password@host:port",
    ),
    (
        "WRONGPASS",
        Kind::Unusable,
        false,
        "Redis does not accept this user and password (-WRONGPASS). Check both; characters such \
         as @ : / ? % are written as %40 %3A %2F %3F %25 in a URL",
    ),
    (
        "NOPERM",
        Kind::Unusable,
        false,
        "this user may not do what is needed (-NOPERM). It needs: ACL SETUSER name on >password \
         ~{tenure}:* &{tenure}:* +@read +@write +@scripting +@pubsub +@connection +info +time, \
         where prefix=NAME makes {NAME} of {tenure}",
    ),
    (
        "DENIED",
        Kind::Unusable,
        false,
        "Redis is in protected mode (-DENIED) and answers only to its own machine. Set a \
         password, or bind it to an address of its own",
    ),
];

/// How answers read that come without their code: from Redis 7.0 and older to a script, and from the
/// client library when a database is to be selected.
const CODELESS: [(&str, &str); 3] = [
    ("NOAUTH", "Authentication required"),
    ("NOPERM", "has no permissions"),
    ("NOPERM", "user executing the script can't"),
];

/// A server that does not say which start of it this is.
pub(crate) const NAMELESS: &str = "this server does not tell a script which start of it this is (INFO with run_id), as Redis \
     Cloud, Redis Enterprise and Dragonfly do not: after a restart it could let a second candidate \
     lead. Use Redis or Valkey itself, or another store";

impl Trouble {
    pub(crate) fn silent(why: impl Into<String>) -> Self {
        Self { kind: Kind::Silent, why: why.into() }
    }

    pub(crate) fn not_now(why: impl Into<String>) -> Self {
        Self { kind: Kind::NotNow, why: why.into() }
    }

    pub(crate) fn failover(why: impl Into<String>) -> Self {
        Self { kind: Kind::Failover, why: why.into() }
    }

    pub(crate) fn unusable(why: impl Into<String>) -> Self {
        Self { kind: Kind::Unusable, why: why.into() }
    }

    /// For an operation.
    pub(crate) fn of_store(&self) -> StoreError {
        let why = self.why.clone();
        match self.kind {
            Kind::Silent | Kind::Failover | Kind::Redirected => StoreError::Unavailable { why },
            Kind::NotNow | Kind::Unusable => StoreError::Refused { why },
        }
    }

    /// For an attempt to connect.
    pub(crate) fn of_connect(&self, store: &str) -> ConnectError {
        let (store, why) = (store.to_owned(), self.why.clone());
        match self.kind {
            Kind::Unusable => ConnectError::Unusable { store, why },
            _ => ConnectError::Unavailable { store, why },
        }
    }
}

/// What an error means, and whether the connection is of no use any more.
pub(crate) fn understood(error: &RedisError) -> (Trouble, bool) {
    let said = said(error);
    if let Some((_, kind, elsewhere, means)) =
        ANSWERS.iter().find(|(begins, ..)| speaks_of(&said, begins))
    {
        return (Trouble { kind: *kind, why: String::from(*means) }, *elsewhere);
    }
    if said.contains("not allowed from script") {
        return (Trouble::unusable(NAMELESS), true);
    }
    if ["unknown command", "Unknown Redis command"].iter().any(|words| said.contains(words)) {
        // The command's arguments follow in the error, and are cut off: a whole script, perhaps.
        let said = said.split(", with args").next().unwrap_or_default();
        let why = format!(
            "a command that elections need is renamed or switched off there (rename-command): \
             {said}. Give it back, or use a Redis that has all of them"
        );
        return (Trouble::unusable(why), false);
    }
    if ["DB index", "SELECT is not allowed"].iter().any(|words| said.contains(words)) {
        let why = format!(
            "it has no database of that number ({said}). There are 16 unless its setting databases \
             says otherwise, from 0 on, and only 0 in a Redis Cluster"
        );
        return (Trouble::unusable(why), true);
    }
    if let Some(next) = distrust(&said) {
        return (Trouble::unusable(format!("{said}; {next}")), true);
    }
    match error.kind() {
        ErrorKind::AuthenticationFailed => {
            let why = format!(
                "Redis does not let this user in: {said}. Check user and password; % is written as \
                 %25 in a URL"
            );
            (Trouble::unusable(why), true)
        }
        ErrorKind::Parse => {
            let why = format!(
                "what it says is not the protocol of Redis ({said}). Check host and port: \
                 something else may listen there, or it may want TLS (rediss://)"
            );
            (Trouble::unusable(why), true)
        }
        ErrorKind::InvalidClientConfig | ErrorKind::Client => (Trouble::unusable(said), true),
        ErrorKind::Server(_) | ErrorKind::Extension | ErrorKind::UnexpectedReturnType => {
            (Trouble::not_now(format!("Redis refuses it: {said}")), false)
        }
        _ if error.is_timeout() => (Trouble::silent("no answer came in time"), true),
        _ => (Trouble::silent(said), true),
    }
}

/// Whether a server gives this answer only to clients that it has let in.
pub(crate) fn talks(error: &RedisError) -> bool {
    matches!(error.kind(), ErrorKind::Server(_) | ErrorKind::Extension)
        && !wants_login(error)
        && !speaks_of(&said(error), "DENIED")
}

/// Whether the server refuses for want of a right login, and so would let somebody else in.
pub(crate) fn wants_login(error: &RedisError) -> bool {
    let said = said(error);
    matches!(error.kind(), ErrorKind::AuthenticationFailed)
        || ["NOAUTH", "WRONGPASS"].iter().any(|code| speaks_of(&said, code))
}

/// Code and text of an error, without the words that the client library puts around them.
fn said(error: &RedisError) -> String {
    match (error.code(), error.detail()) {
        (Some(code), Some(detail)) => format!("{code} {detail}"),
        (Some(code), None) => code.to_owned(),
        _ => error.to_string(),
    }
}

/// Redis 7 puts the code first, older ones quote it inside of `-ERR Error running script`.
fn speaks_of(said: &str, code: &str) -> bool {
    let mut words = said.split(|c: char| !c.is_ascii_uppercase());
    words.any(|word| word == code)
        || CODELESS.iter().any(|(of, text)| *of == code && said.contains(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn server_error(line: &str) -> RedisError {
        let answer = redis::parse_redis_value(format!("-{line}\r\n").as_bytes()).unwrap();
        answer.extract_error().unwrap_err()
    }

    /// Regression: a missing certificate was taken for a server that is away, and waited for.
    #[test]
    fn a_certificate_that_is_missing_is_not_waited_for() {
        for (said, kind, next) in [
            ("received fatal alert: CertificateRequired", Kind::Unusable, "?cert=FILE&key=FILE"),
            ("received fatal alert: UnknownCA", Kind::Unusable, "?cert=FILE&key=FILE"),
            ("invalid peer certificate: UnknownIssuer", Kind::Unusable, "?ca=FILE"),
            ("received fatal alert: InternalError", Kind::Silent, "InternalError"),
            ("Connection refused", Kind::Silent, "refused"),
        ] {
            let (trouble, broken) = understood(&std::io::Error::other(said).into());
            assert!(broken && trouble.kind == kind && trouble.why.contains(next), "{trouble:?}");
        }
    }

    #[test]
    fn answers_are_understood_from_old_and_new_servers() {
        for (line, kind, elsewhere, says) in [
            (
                "OOM command not allowed when used memory > 'maxmemory'. script: ab, on @x:1.",
                Kind::NotNow,
                false,
                "maxmemory",
            ),
            (
                "ERR Error running script (call to f_ab): @user_script:12: @user_script: 12: -OOM \
              command not allowed",
                Kind::NotNow,
                false,
                "maxmemory",
            ),
            ("MISCONF Redis is configured to save RDB snapshots", Kind::NotNow, false, "disk"),
            (
                "READONLY You can't write against a read only replica.",
                Kind::Failover,
                true,
                "primary",
            ),
            ("LOADING Redis is loading the dataset in memory", Kind::Failover, true, "asked again"),
            ("NOREPLICAS Not enough good replicas to write.", Kind::NotNow, false, "replica"),
            ("NOAUTH Authentication required.", Kind::Unusable, false, "password"),
            ("WRONGPASS invalid username-password pair", Kind::Unusable, false, "%40"),
            ("NOPERM this user has no permissions", Kind::Unusable, false, "ACL SETUSER"),
            ("DENIED Redis is running in protected mode", Kind::Unusable, false, "protected"),
            (
                "ERR The user executing the script can't run this command or subcommand script: ab, \
                 on @user_script:117.",
                Kind::Unusable,
                false,
                "ACL SETUSER",
            ),
            (
                "ERR unknown command 'SCRIPT', with args beginning with: 'LOAD' '-- Shared'",
                Kind::Unusable,
                false,
                "command 'SCRIPT'. Give",
            ),
            (
                "ERR Unknown Redis command called from script script: ab, on @user_script:50.",
                Kind::Unusable,
                false,
                "rename-command",
            ),
            ("ERR DB index is out of range", Kind::Unusable, true, "databases"),
            ("ERR Authentication required.", Kind::Unusable, false, "password"),
            ("MOVED 3999 127.0.0.1:6381", Kind::Redirected, true, "slot"),
            (
                "ERR This Redis command is not allowed from script script: ab, on @user_script:1.",
                Kind::Unusable,
                true,
                "Redis Cloud",
            ),
            ("ERR something of its own", Kind::NotNow, false, "something of its own"),
        ] {
            let (trouble, broken) = understood(&server_error(line));
            assert_eq!((trouble.kind, broken), (kind, elsewhere), "{line}: {trouble:?}");
            assert!(trouble.why.contains(says), "{line}: {trouble:?}");
        }
    }
}
