//! Uses the reply to `INFO` to check whether a server can hold leases.

use std::collections::BTreeMap;

use crate::error::{Failure, REDIRECTED};

/// The parsed reply to `INFO`.
#[derive(Debug, Clone, Default)]
pub(crate) struct ServerInfo(BTreeMap<String, String>);

impl ServerInfo {
    pub(crate) fn parse(info: &str) -> Self {
        let lines = info.lines().filter_map(|line| line.split_once(':'));
        Self(lines.map(|(key, value)| (key.to_owned(), value.trim().to_owned())).collect())
    }

    fn get(&self, key: &str) -> &str {
        self.0.get(key).map_or("", String::as_str)
    }

    fn number(&self, key: &str) -> u64 {
        self.get(key).parse().unwrap_or(0)
    }

    pub(crate) fn version(&self) -> &str {
        self.get("redis_version")
    }

    /// Identifies this run of the server, regardless of its address and role.
    pub(crate) fn run_id(&self) -> &str {
        self.get("run_id")
    }

    pub(crate) fn is_in_cluster(&self) -> bool {
        self.number("cluster_enabled") != 0
    }

    /// From the reply to `CLUSTER INFO`.
    pub(crate) fn cluster_nodes(&self) -> usize {
        self.get("cluster_known_nodes").parse().unwrap_or(0)
    }

    /// Rejects a server that could lose leases or is not a Redis primary.
    pub(crate) fn check(&self) -> Result<(), Failure> {
        // Valkey calls the field `server_mode`.
        if ["redis_mode", "server_mode"].iter().any(|mode| self.get(mode) == "sentinel") {
            return Err(Failure::unusable(
                "this is a Sentinel. Use redis+sentinel://host:port,host:port/name",
            ));
        }
        if self.version().is_empty() {
            return Err(Failure::unusable(
                "its reply to INFO is not that of a Redis server. Check host and port",
            ));
        }
        if self.number("loading") != 0 {
            return Err(Failure::failover("Redis has just started and is loading its data"));
        }
        if self.get("role") == "slave" && self.is_in_cluster() {
            return Err(Failure::failover(REDIRECTED));
        }
        if self.get("role") == "slave" {
            return Err(Failure::failover(format!(
                "this Redis is a replica of {}:{}. Name the primary, or let the sentinels find \
                 it: redis+sentinel://host:port,host:port/name",
                self.get("master_host"),
                self.get("master_port")
            )));
        }
        // For example, KeyDB's active replicas accept writes alongside the primary.
        if self.get("role") != "master" {
            return Err(Failure::unusable(format!(
                "its role is {:?}, so other servers accept writes too, and two candidates could lead. \
                 Elections need one primary (role:master)",
                self.get("role")
            )));
        }
        self.check_eviction()
    }

    pub(crate) fn check_eviction(&self) -> Result<(), Failure> {
        let policy = self.get("maxmemory_policy");
        if self.number("maxmemory") > 0 && policy != "noeviction" && !policy.starts_with("volatile")
        {
            return Err(eviction_error(policy));
        }
        Ok(())
    }
}

/// The error for a server that has a memory limit and this eviction policy.
pub(crate) fn eviction_error(policy: &str) -> Failure {
    Failure::unusable(format!(
        "maxmemory is set and maxmemory-policy is {policy}: a full Redis evicts any key, so two \
         candidates could lead, and a job could run twice. Set it to noeviction or volatile-lru, or \
         give the elections a Redis of their own"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check_info(lines: &str) -> Result<(), Failure> {
        let text = format!("# Server\r\nredis_version:7.0.15\r\nrole:master\r\n{lines}");
        ServerInfo::parse(&text).check()
    }

    #[test]
    fn only_a_primary_that_keeps_records_is_accepted() {
        check_info("maxmemory:0\r\nmaxmemory_policy:allkeys-lru\r\n").unwrap();
        check_info("maxmemory:9\r\nmaxmemory_policy:noeviction\r\n").unwrap();
        check_info("maxmemory:9\r\nmaxmemory_policy:volatile-ttl\r\n").unwrap();
        for (lines, expected) in [
            ("maxmemory:9\r\nmaxmemory_policy:allkeys-lfu\r\n", "noeviction"),
            ("role:slave\r\nmaster_host:h\r\nmaster_port:7\r\n", "replica of h:7"),
            ("redis_mode:sentinel\r\n", "redis+sentinel"),
            ("server_mode:sentinel\r\n", "redis+sentinel"),
            ("role:active-replica\r\n", "need one primary"),
            ("loading:1\r\n", "loading its data"),
        ] {
            let error = check_info(lines).unwrap_err();
            assert!(error.message.contains(expected), "{error:?}");
        }
        assert!(ServerInfo::parse("hello").check().is_err());
    }
}
