//! The environment variables of the command and the hooks.

use std::{ffi::OsString, process::Command};

use tenure_command::{error::CliResult, login, name::random_id, output::time};
use tenure_core::{CandidateId, ElectionName, Token, work::RunResult};

use crate::{
    machine::{FAILED, LOST, TIME_LIMIT},
    process::notify::{NOTIFY_VARS, Notify},
    settings::{
        Settings,
        parse::{CompatEnv, ListenAddress},
        target::StoreTarget,
    },
};

/// Set only for processes that `tenure run` starts.
pub(crate) const EVENT_VAR: &str = "TENURE_EVENT";
/// The slot of a crontab's job, as the log spells it.
pub(crate) const TICK_VAR: &str = "TENURE_TICK";
// The events of the background hooks.
pub(crate) const FAILURE_EVENT: &str = "failure";
pub(crate) const STANDBY_EVENT: &str = "standby";
pub(crate) const CHANGE_EVENT: &str = "change";
pub(crate) const LOSS_EVENT: &str = "loss";

/// Whether this process was started by another `tenure run`, whose id is in the environment.
pub fn is_nested() -> bool {
    std::env::var_os(EVENT_VAR).is_some()
}

/// The candidate id of this instance. `front_pid` is the PID of the front process.
pub(crate) fn candidate_id(settings: &Settings, front_pid: u32) -> CliResult<CandidateId> {
    if let Some(id) = &settings.options.candidate.id {
        return Ok(id.clone());
    }
    // An outer `tenure run`, or an earlier tick, may already use the pod name as its id.
    let is_unique = !is_nested() && settings.options.tick.is_none();
    let pod = std::env::var("POD_NAME").ok().filter(|_| is_unique);
    let pod = pod.and_then(|name| CandidateId::new(name).ok());
    pod.map_or_else(|| random_id(front_pid), Ok)
}

/// The event and the election state that are passed to a child process.
#[derive(Debug, Clone)]
pub(crate) struct HookContext {
    pub(crate) event: &'static str,
    pub(crate) is_leader: bool,
    pub(crate) election: ElectionName,
    pub(crate) token: Option<Token>,
    /// The last known leader, and the one before it.
    pub(crate) leader: Option<CandidateId>,
    pub(crate) previous_leader: Option<CandidateId>,
    pub(crate) reason: Option<&'static str>,
    /// The slot and the attempt, once a run has started.
    pub(crate) attempt: Option<(String, u16)>,
    /// The command's exit code, for hooks that run after the command.
    pub(crate) exit_code: Option<u8>,
    /// How the run ended, for `--on-failure`.
    pub(crate) result: Option<RunResult>,
}

impl HookContext {
    /// The context outside a tenure.
    pub(crate) fn new(event: &'static str, election: ElectionName) -> Self {
        Self {
            event,
            is_leader: false,
            election,
            token: None,
            leader: None,
            previous_leader: None,
            reason: None,
            attempt: None,
            exit_code: None,
            result: None,
        }
    }

    /// The context of `--on-failure`. Its exit code is never 0, although the command's may be.
    pub(crate) fn into_failure(self, result: RunResult) -> Self {
        let code = match result {
            RunResult::Failed(Some(status)) => status.code(),
            RunResult::TimedOut => TIME_LIMIT,
            RunResult::Lost => LOST,
            _ => FAILED,
        };
        Self { event: FAILURE_EVENT, exit_code: Some(code), result: Some(result), ..self }
    }

    pub(crate) fn role(&self) -> &'static str {
        if self.is_leader { "leader" } else { "standby" }
    }
}

/// Sets up the environment.
///
/// All inherited `TENURE_` variables are removed, because any of them, including future ones, may
/// hold or point to a secret. Those that the command needs are set again.
pub(crate) fn prepare(
    command: &mut Command,
    settings: &Settings,
    id: &CandidateId,
    context: &HookContext,
) {
    let child_args = &settings.options.child;
    if child_args.clear_env {
        command.env_clear();
    }
    for (name, _) in std::env::vars_os() {
        if is_tenure_var(&name)
            || (settings.options.monitoring.notify != Notify::Pass && is_notify_var(&name))
        {
            command.env_remove(name);
        }
    }
    // The command gets `TENURE_URL`, so a `tenure` inside it does not read the machine's defaults.
    let default_certs = tenure_command::client_env::applied().and_then(|file| file.certs.as_ref());
    command.envs(default_certs.map(|certs| ("TENURE_CERTS", certs)));
    for (name, value) in &child_args.env {
        command.env(name, value);
    }
    let value =
        settings.options.candidate.value.as_ref().map_or(id.as_str(), |value| value.as_str());
    command
        .env("TENURE_ELECTION", context.election.as_str())
        .env("TENURE_ID", id.as_str())
        .env("TENURE_VALUE", value)
        .env("TENURE_TTL_MS", time::millis(settings.budget.ttl.get()).to_string())
        .env(EVENT_VAR, context.event)
        .env("TENURE_ROLE", context.role());
    if let Some(token) = context.token {
        command.env("TENURE_TOKEN", token.to_string());
    }
    if let Some(request) = &settings.job.slot {
        let (slot, attempt) = context.attempt.clone().unzip();
        let slot = slot.as_deref().unwrap_or(request.name());
        command.env("TENURE_SLOT", slot);
        command.envs(settings.options.is_cron.then(|| (TICK_VAR, request.short_name(slot))));
        command.envs(attempt.map(|attempt| ("TENURE_ATTEMPT", attempt.to_string())));
    }
    command.envs(context.exit_code.map(|code| ("TENURE_EXIT_CODE", code.to_string())));
    command.envs(context.result.map(|result| ("TENURE_RESULT", result.as_str())));
    command.envs(settings.options.entry.iter().map(|entry| ("TENURE_ENTRY", entry)));
    if let Some((partition, count)) = settings.partition {
        command.env("TENURE_PARTITION", partition.to_string());
        command.env("TENURE_PARTITIONS", count.to_string());
    }
    if let Some(leader) = &context.leader {
        command.env("TENURE_LEADER", leader.as_str());
    }
    if let Some(previous_leader) = &context.previous_leader {
        command.env("TENURE_PREV_LEADER", previous_leader.as_str());
    }
    if let Some(reason) = context.reason {
        command.env("TENURE_REASON", reason);
    }
    if let Some(url) = settings.store.url() {
        command.env("TENURE_URL", url);
    }
    if let StoreTarget::Url(url, _) = &settings.store {
        login::offer(command, url);
    }
    match &settings.options.monitoring.listen {
        Some(ListenAddress::Tcp(address)) => {
            _ = command.env("TENURE_API", format!("http://{address}"));
        }
        Some(ListenAddress::Unix(path)) => {
            command.env("TENURE_API", format!("unix:{}", path.display()));
        }
        None => {}
    }
    if let (true, Some(token)) = (context.is_leader, context.token) {
        for compat in &child_args.compat_env {
            match compat {
                CompatEnv::Consul => _ = command.env("CONSUL_LOCK_HELD", "true"),
                CompatEnv::Etcd => {
                    let key = format!("{}/{token}", context.election);
                    command.env("ETCD_LOCK_KEY", key).env("ETCD_LOCK_REV", token.to_string());
                }
            }
        }
    }
}

pub(crate) fn is_tenure_var(name: &OsString) -> bool {
    name.as_encoded_bytes().starts_with(b"TENURE_")
}

fn is_notify_var(name: &OsString) -> bool {
    NOTIFY_VARS.iter().any(|variable| name == variable)
}
