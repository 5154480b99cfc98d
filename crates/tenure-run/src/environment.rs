//! What the command and the hooks find in their environment.

use std::{ffi::OsString, process::Command};

use tenure_command::{error::Outcome, name::random_id, output::time};
use tenure_core::{CandidateId, ElectionName, Token};

use crate::{
    notify::{Notify, VARIABLES},
    parse::{Compat, Listen},
    settings::Settings,
};

/// Set for whatever a leader starts, and by nobody else.
pub(crate) const EVENT: &str = "TENURE_EVENT";

/// Whether this process was started by another `tenure run`, whose id is in the environment.
pub fn is_inside() -> bool {
    std::env::var_os(EVENT).is_some()
}

/// The name under which this instance contends; `front` is the process that the user started.
pub(crate) fn candidate_id(settings: &Settings, front: u32) -> Outcome<CandidateId> {
    if let Some(id) = &settings.options.who.id {
        return Ok(id.clone());
    }
    // Inside another `tenure run` the name of the pod is taken.
    let pod = std::env::var("POD_NAME").ok().filter(|_| !is_inside());
    let pod = pod.and_then(|name| CandidateId::new(name).ok());
    pod.map_or_else(|| random_id(front), Ok)
}

/// Why something is started, and in which role.
#[derive(Debug, Clone)]
pub(crate) struct Occasion {
    pub(crate) event: &'static str,
    pub(crate) leads: bool,
    pub(crate) election: ElectionName,
    pub(crate) token: Option<Token>,
    /// Who leads as far as is known, and who did before.
    pub(crate) leader: Option<CandidateId>,
    pub(crate) previous: Option<CandidateId>,
    pub(crate) reason: Option<&'static str>,
    pub(crate) attempt: Option<u16>,
    /// The exit code of the command, for the hooks after it.
    pub(crate) exit_code: Option<u8>,
}

impl Occasion {
    pub(crate) fn role(&self) -> &'static str {
        if self.leads { "leader" } else { "standby" }
    }
}

/// Sets up the environment.
///
/// Nothing of Tenure's own settings gets through: a variable of ours may hold a secret or point
/// at one, also one that a later version invents. What the command may know is set anew.
pub(crate) fn prepare(
    command: &mut Command,
    settings: &Settings,
    id: &CandidateId,
    occasion: &Occasion,
) {
    let child = &settings.options.child;
    if child.clear_env {
        command.env_clear();
    }
    for (name, _) in std::env::vars_os() {
        if is_ours(&name) || (settings.options.outside.notify != Notify::Pass && is_manager(&name))
        {
            command.env_remove(name);
        }
    }
    for (name, value) in &child.env {
        command.env(name, value);
    }
    let value = settings.options.who.value.as_ref().map_or(id.as_str(), |value| value.as_str());
    command
        .env("TENURE_ELECTION", occasion.election.as_str())
        .env("TENURE_ID", id.as_str())
        .env("TENURE_VALUE", value)
        .env("TENURE_TTL_MS", time::millis(settings.budget.ttl.get()).to_string())
        .env(EVENT, occasion.event)
        .env("TENURE_ROLE", occasion.role());
    if let Some(token) = occasion.token {
        command.env("TENURE_TOKEN", token.to_string());
    }
    if let Some(work) = &settings.work {
        command.env("TENURE_SLOT", work.shown.as_str());
        command.envs(occasion.attempt.map(|attempt| ("TENURE_ATTEMPT", attempt.to_string())));
    }
    command.envs(occasion.exit_code.map(|code| ("TENURE_EXIT_CODE", code.to_string())));
    if let Some((partition, count)) = settings.partition {
        command.env("TENURE_PARTITION", partition.to_string());
        command.env("TENURE_PARTITIONS", count.to_string());
    }
    if let Some(leader) = &occasion.leader {
        command.env("TENURE_LEADER", leader.as_str());
    }
    if let Some(previous) = &occasion.previous {
        command.env("TENURE_PREV_LEADER", previous.as_str());
    }
    if let Some(reason) = occasion.reason {
        command.env("TENURE_REASON", reason);
    }
    if let Some(url) = settings.store.url() {
        command.env("TENURE_URL", url);
    }
    match &settings.options.outside.listen {
        Some(Listen::Tcp(address)) => _ = command.env("TENURE_API", format!("http://{address}")),
        Some(Listen::Unix(path)) => {
            command.env("TENURE_API", format!("unix:{}", path.display()));
        }
        None => {}
    }
    if let (true, Some(token)) = (occasion.leads, occasion.token) {
        for compat in &child.compat_env {
            match compat {
                Compat::Consul => _ = command.env("CONSUL_LOCK_HELD", "true"),
                Compat::Etcd => {
                    let key = format!("{}/{token}", occasion.election);
                    command.env("ETCD_LOCK_KEY", key).env("ETCD_LOCK_REV", token.to_string());
                }
            }
        }
    }
}

fn is_ours(name: &OsString) -> bool {
    name.as_encoded_bytes().starts_with(b"TENURE_")
}

fn is_manager(name: &OsString) -> bool {
    VARIABLES.iter().any(|variable| name == variable)
}
