//! Parses the replies of the Lua scripts.

use core::time::Duration;
use redis::{ErrorKind, FromRedisValue, ParsingError, RedisError, Value};
use tenure_core::{
    CandidateId, Incarnation, Leader, Revision, SessionId, Token, WallTime, backend::ElectionState,
    timing::Ttl,
};

/// The state of one election, as reported by a script.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ElectionReply {
    /// The server's clock, in microseconds.
    pub(crate) now: u64,
    /// The last token, or `None` if the server has no record of the election.
    pub(crate) token: Option<u64>,
    pub(crate) holder: Option<(SessionId, Leader)>,
    pub(crate) retry_after: Option<Duration>,
    /// From 1, or 0 if the candidate would be kept out even if it were first.
    position: u32,
}

impl ElectionReply {
    pub(crate) fn is_blocked(&self) -> bool {
        self.position == 0
    }

    /// Converts to the backend's form of an election's state. `min_revision` is the
    /// highest revision seen so far: a server that has lost data may report a lease that has since
    /// ended.
    pub(crate) fn into_state(self, min_revision: u64) -> ElectionState {
        let revision = self.token.unwrap_or(self.now).max(min_revision);
        let holder = self.holder.filter(|(_, leader)| leader.token.get() >= min_revision);
        ElectionState {
            holder,
            revision: Revision::new(revision),
            position: self.position.max(1),
            again: self.retry_after,
        }
    }
}

/// The outcome of a script.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ScriptReply<T> {
    /// The server was restarted or replaced since the connection's handshake.
    ServerChanged,
    /// The server may have lost data, so the holder is not known yet.
    GracePeriod,
    /// Other candidates declared this maximum TTL, which exceeds ours.
    MaxTtlMismatch(Duration),
    /// The server may evict keys, with this policy.
    EvictionEnabled(String),
    Done(T),
}

fn unexpected_reply(context: &str, value: &Value) -> RedisError {
    let detail = format!("{context}: {value:?}");
    RedisError::from((ErrorKind::Parse, "unexpected reply from Lua script", detail))
}

pub(crate) fn optional<T: FromRedisValue>(value: Value) -> Result<Option<T>, ParsingError> {
    match value {
        // Lua's false.
        Value::Nil | Value::Boolean(false) => Ok(None),
        value => T::from_redis_value(value).map(Some),
    }
}

/// The cause of the grace period, if that keeps the election in this reply to `acquire.lua` vacant.
pub(crate) fn grace_period_cause(value: &Value) -> Option<&'static str> {
    match String::from_redis_value_ref(value.as_sequence()?.first()?).ok()?.as_str() {
        "empty" => Some("Redis is new, or has lost its data, including the records of jobs"),
        "restarted" => Some(
            "Redis was restarted, promoted, backed up or given another maxmemory policy, and may have lost leases",
        ),
        "uncopied" => {
            Some("Redis may have evicted the lease of a leader that runs Tenure 0.1.8 or earlier")
        }
        _ => None,
    }
}

/// The first element of the reply is a status word. All but the four below are followed by the server's
/// time and the election's state.
pub(crate) fn parse_acquire(value: Value) -> Result<ScriptReply<ElectionReply>, RedisError> {
    let Value::Array(mut parts) = value else { return Err(unexpected_reply("acquire", &value)) };
    let Some(first) = (!parts.is_empty()).then(|| parts.remove(0)) else {
        return Err(unexpected_reply("acquire", &Value::Array(parts)));
    };
    match String::from_redis_value(first)?.as_str() {
        "moved" => Ok(ScriptReply::ServerChanged),
        "quiet" => Ok(ScriptReply::GracePeriod),
        "evicts" => Ok(ScriptReply::EvictionEnabled(String::from_redis_value(
            parts.pop().unwrap_or(Value::Nil),
        )?)),
        "shorter" => {
            let millis = u64::from_redis_value(parts.pop().unwrap_or(Value::Nil))?;
            Ok(ScriptReply::MaxTtlMismatch(Duration::from_millis(millis)))
        }
        _ => {
            let [now, state @ ..] = <[Value; 5]>::try_from(parts)
                .map_err(|parts| unexpected_reply("acquire", &Value::Array(parts)))?;
            parse_state(u64::from_redis_value(now)?, state).map(ScriptReply::Done)
        }
    }
}

/// Returns the request for each lease, or `None` if it could not be renewed.
pub(crate) fn parse_renew(value: Value) -> Result<ScriptReply<Vec<Option<String>>>, RedisError> {
    let Value::Array(mut parts) = value else { return Err(unexpected_reply("renew", &value)) };
    let Some(first) = (!parts.is_empty()).then(|| parts.remove(0)) else {
        return Err(unexpected_reply("renew", &Value::Array(parts)));
    };
    if String::from_redis_value(first)? == "moved" {
        return Ok(ScriptReply::ServerChanged);
    }
    Ok(ScriptReply::Done(parts.into_iter().map(optional).collect::<Result<_, _>>()?))
}

pub(crate) fn parse_election_states(value: Value) -> Result<Vec<ElectionReply>, RedisError> {
    let Value::Array(parts) = value else { return Err(unexpected_reply("look", &value)) };
    let mut parts = parts.into_iter();
    let now = u64::from_redis_value(parts.next().unwrap_or(Value::Nil))?;
    let states = parts.map(|part| match part {
        Value::Array(part) => {
            let state = <[Value; 4]>::try_from(part)
                .map_err(|part| unexpected_reply("look", &Value::Array(part)))?;
            parse_state(now, state)
        }
        part => Err(unexpected_reply("look", &part)),
    });
    states.collect()
}

fn parse_state(
    now: u64,
    [token, lease, retry_after, position]: [Value; 4],
) -> Result<ElectionReply, RedisError> {
    let token = optional::<u64>(token)?;
    let holder = match optional::<String>(lease)? {
        Some(text) => {
            Some(parse_lease(&text).ok_or_else(|| unexpected_reply("lease", &Value::Nil))?)
        }
        None => None,
    };
    let retry_after = i64::from_redis_value(retry_after)?;
    let retry_after = u64::try_from(retry_after).ok().map(Duration::from_millis);
    Ok(ElectionReply {
        now,
        token,
        holder,
        retry_after,
        position: u32::from_redis_value(position)?,
    })
}

/// Parses `token process session ttl since candidate`, followed by the value on a second line.
pub(crate) fn parse_lease(text: &str) -> Option<(SessionId, Leader)> {
    let (head, value) = text.split_once('\n')?;
    let parts: Vec<_> = head.split(' ').collect();
    let [token, process, session, ttl, since, candidate] = parts.as_slice() else { return None };
    let process = Incarnation::from_random(process.parse().ok()?);
    let session = SessionId { process, number: session.parse().ok()? };
    let leader = Leader {
        id: CandidateId::new(*candidate).ok()?,
        value: tenure_core::Value::new(value).ok()?,
        token: Token::new(token.parse().ok()?),
        ttl: Ttl::new(Duration::from_millis(ttl.parse().ok()?)).ok()?,
        since: WallTime::from_micros(since.parse().ok()?),
    };
    Some((session, leader))
}

#[cfg(test)]
mod tests {
    use super::*;

    const LEASE: &str = "7 18446744073709551615 3 400 1795262866537373 c0\n10.0.0.1:80 x";

    fn text(text: &str) -> Value {
        Value::BulkString(text.as_bytes().to_vec())
    }

    fn acquire_reply(token: Value, lease: Value, retry_after: i64) -> Value {
        let [now, retry_after, position] = [900, retry_after, 3].map(Value::Int);
        Value::Array(vec![text("stands"), now, token, lease, retry_after, position])
    }

    #[test]
    fn parses_lease() {
        let reply = parse_acquire(acquire_reply(Value::Int(7), text(LEASE), 12)).unwrap();
        let ScriptReply::Done(reply) = reply else { panic!("{reply:?}") };
        let state = reply.into_state(0);
        let (session, leader) = state.holder.clone().unwrap();
        assert_eq!((session.process.get(), session.number), (u64::MAX, 3));
        assert_eq!((leader.id.as_str(), leader.value.as_str()), ("c0", "10.0.0.1:80 x"));
        assert_eq!((leader.token.get(), state.revision.get()), (7, 7));
        assert_eq!((state.again, state.position), (Some(Duration::from_millis(12)), 3));
    }

    #[test]
    fn lease_below_the_revision_floor_is_ignored() {
        let ScriptReply::Done(stale_state) =
            parse_acquire(acquire_reply(Value::Int(7), text(LEASE), 12)).unwrap()
        else {
            panic!("expected an election state")
        };
        let state = stale_state.into_state(8);
        assert_eq!((state.holder, state.revision.get()), (None, 8));
        let without_record = Value::Array(vec![
            Value::Int(900),
            Value::Array(vec![Value::Nil, Value::Nil, Value::Int(-1), Value::Int(1)]),
        ]);
        let without_record = parse_election_states(without_record).unwrap().remove(0);
        assert_eq!(without_record.clone().into_state(8).revision.get(), 900);
        assert_eq!(without_record.into_state(901).revision.get(), 901);
    }

    #[test]
    fn malformed_replies_are_errors() {
        for lease in ["", "7", "7 1 1 400 9 c0", "x 1 1 400 9 c0\n", "7 1 1 400 9 c 0\nv"] {
            assert!(
                parse_acquire(acquire_reply(Value::Int(7), text(lease), 12)).is_err(),
                "{lease}"
            );
        }
        assert!(parse_acquire(Value::Array(vec![])).is_err());
        assert!(parse_renew(Value::Okay).is_err());
        assert!(parse_election_states(Value::Array(vec![Value::Int(1), Value::Int(2)])).is_err());
    }

    #[test]
    fn renew_reply_lists_lost_holds() {
        let reply = Value::Array(vec![text("renewed"), Value::Nil, text(""), text("evict")]);
        let requests = vec![None, Some(String::new()), Some(String::from("evict"))];
        assert_eq!(parse_renew(reply).unwrap(), ScriptReply::Done(requests));
        let server_changed = Value::Array(vec![text("moved"), text("x-y")]);
        assert_eq!(parse_renew(server_changed).unwrap(), ScriptReply::ServerChanged);
    }
}
