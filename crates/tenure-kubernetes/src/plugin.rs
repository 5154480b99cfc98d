//! Runs credential plugins. As in client-go, all connections of a process share a plugin's
//! credentials, until those expire or are rejected.

use core::time::Duration;
use std::{process::Stdio, sync::Arc, thread, time::Instant};

use base64::{Engine, prelude::BASE64_STANDARD};
use hyper::Uri;
use jiff::Timestamp;
use parking_lot::Mutex;
use serde_json::{Value as Json, json};
use tenure_core::backend::{StoreError, decode_text};
use tokio::{
    io::{AsyncRead, AsyncReadExt},
    process::Command,
    runtime,
    sync::watch,
    time::timeout,
};

use crate::{
    config::{ClusterConfig, Plugin},
    dial::unavailable,
};

/// Minimum time between two runs of a plugin, however many connections ask for credentials.
const MIN_RUN_INTERVAL: Duration = Duration::from_secs(1);
const PLUGIN_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_PLUGIN_OUTPUT: u64 = 1 << 20;

/// The `status` of the `ExecCredential` that a plugin printed.
pub(crate) type Status = Arc<Json>;
type RunResult = Result<Status, StoreError>;

/// The credentials of one plugin for one server.
pub(crate) struct PluginCache {
    plugin: Plugin,
    server: (Uri, Option<String>),
    state: Mutex<CacheState>,
}

#[derive(Default)]
struct CacheState {
    status: Option<Status>,
    /// The result of the run in progress.
    pending: Option<watch::Receiver<RunResult>>,
    last_run_ended_at: Option<Instant>,
    has_last_run_failed: bool,
}

impl PluginCache {
    /// This process's cache for the cluster's plugin, if it has a plugin.
    pub(crate) fn of(cluster: &ClusterConfig) -> Option<Arc<Self>> {
        static CACHES: Mutex<Vec<Arc<PluginCache>>> = Mutex::new(Vec::new());
        let plugin = cluster.plugin.clone()?;
        let server = (cluster.server.clone(), cluster.server_name.clone());
        let mut caches = CACHES.lock();
        let known = caches.iter().find(|cache| cache.plugin == plugin && cache.server == server);
        known.cloned().or_else(|| {
            caches.push(Arc::new(Self { plugin, server, state: Mutex::default() }));
            caches.last().cloned()
        })
    }

    /// Returns the cached credentials, unless they have expired or are the `stale` ones that the
    /// caller wants to replace. Then it waits for a run of the plugin, which all callers share.
    pub(crate) async fn get(
        self: &Arc<Self>,
        cluster: &Arc<ClusterConfig>,
        stale: Option<&Status>,
    ) -> RunResult {
        let mut pending = {
            let mut state = self.state.lock();
            if let Some(status) = &state.status
                && stale.is_none_or(|stale| !Arc::ptr_eq(stale, status))
                && expires_at(status).is_none_or(|at| Timestamp::now() < at)
            {
                return Ok(Arc::clone(status));
            }
            let pending = match state.pending.take() {
                Some(pending) => pending,
                None => self.start_run(Arc::clone(cluster), state.last_run_ended_at)?,
            };
            state.pending.insert(pending).clone()
        };
        pending.changed().await.map_err(|error| unavailable(&error))?;
        pending.borrow().clone()
    }

    /// Drops credentials that cannot be used.
    pub(crate) fn clear(&self) {
        self.state.lock().status = None;
    }

    /// Runs the plugin on a thread of its own. A caller that times out drops its runtime, so a plugin that is
    /// slower than its callers would never finish there.
    fn start_run(
        self: &Arc<Self>,
        cluster: Arc<ClusterConfig>,
        last_run_ended_at: Option<Instant>,
    ) -> Result<watch::Receiver<RunResult>, StoreError> {
        let (sender, receiver) = watch::channel(Ok(Status::default()));
        let cache = Arc::clone(self);
        let thread = thread::Builder::new().name(String::from("tenure-login")).spawn(move || {
            if let Some(at) = last_run_ended_at {
                thread::sleep(MIN_RUN_INTERVAL.saturating_sub(at.elapsed()));
            }
            let result = match runtime::Builder::new_current_thread().enable_all().build() {
                Ok(runtime) => runtime.block_on(run(&cache.plugin, &cluster)).map(Arc::new),
                Err(error) => Err(unavailable(&format!("cannot run the exec plugin: {error}"))),
            };
            let mut state = cache.state.lock();
            // Log the first of a series of failed refreshes here, because no caller may report it: a refresh
            // runs in the background, and a request that waits for it may time out first.
            if let Err(StoreError::Unavailable { why }) = &result
                && state.status.is_some()
                && !state.has_last_run_failed
            {
                tracing::warn!(%why, "cannot renew the credentials for Kubernetes; retrying");
            }
            // After a failed refresh, the previous credentials may still be valid.
            let status = result.clone().ok().or(state.status.take());
            *state = CacheState {
                status,
                pending: None,
                last_run_ended_at: Some(Instant::now()),
                has_last_run_failed: result.is_err(),
            };
            drop(sender.send_replace(result));
        });
        thread.map_err(|error| unavailable(&format!("cannot run the exec plugin: {error}")))?;
        Ok(receiver)
    }
}

pub(crate) fn expires_at(status: &Json) -> Option<Timestamp> {
    status["expirationTimestamp"].as_str()?.parse().ok()
}

/// Runs a plugin, and returns the `status` that it prints. One that cannot be started needs an
/// operator. One that fails may only have lost its identity provider, so that is an outage.
async fn run(plugin: &Plugin, cluster: &ClusterConfig) -> Result<Json, StoreError> {
    let describe = |reason: &str| format!("the exec plugin {} {reason}", plugin.command.display());
    let refused = |reason: String| StoreError::Refused { why: describe(&reason) };
    let failed = |reason: &str| unavailable(&describe(reason));
    let mut spec = json!({"interactive": false});
    if let Some(settings) = &plugin.cluster_settings {
        let ca_certs = cluster
            .ca_certs
            .as_ref()
            .map(|source| source.read(|bytes| Ok(BASE64_STANDARD.encode(bytes))));
        spec["cluster"] = json!({
            "server": cluster.server.to_string().trim_end_matches('/'),
            "tls-server-name": cluster.server_name,
            "insecure-skip-tls-verify": cluster.skip_tls_verify,
            "certificate-authority-data": ca_certs.transpose().map_err(refused)?,
            "config": settings,
        });
    }
    let exec_info = json!({"apiVersion": plugin.version, "kind": "ExecCredential", "spec": spec});
    let mut command = Command::new(&plugin.command);
    command.args(plugin.arguments.iter().map(|argument| argument.expose()));
    command.envs(plugin.variables.iter().map(|(name, value)| (name, value.expose())));
    command.env("KUBERNETES_EXEC_INFO", exec_info.to_string()).kill_on_drop(true);
    // `tenure run` adopts the plugin's background processes, and tells them from the command's by this.
    command.env("TENURE_PLUGIN_PARENT", std::process::id().to_string());
    // Pass stderr through, as kubectl does. In our error messages it could leak secrets.
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::inherit());
    let mut child = command.spawn().map_err(|error| {
        let hint = plugin.install_hint.as_deref().unwrap_or("install it, or fix the kubeconfig");
        refused(format!("cannot be started: {error}; {}", hint.trim()))
    })?;
    let completion = async { (read_all(child.stdout.take()).await, child.wait().await) };
    let completion = timeout(PLUGIN_TIMEOUT, completion).await;
    let (output, exit) =
        completion.map_err(|_| failed(&format!("timed out after {PLUGIN_TIMEOUT:?}")))?;
    // A program that reaps all its children, as `tenure run` does, leaves no status to wait for.
    if let Some(status) = exit.ok().filter(|status| !status.success()) {
        return Err(failed(&format!("has failed ({status}): check whether kubectl can log in")));
    }
    let output = decode_text(&output).and_then(|output| serde_json::from_str::<Json>(&output).ok());
    let status = output.map(|output| output["status"].clone());
    let has_credentials = |status: &Json| {
        ["token", "clientKeyData"]
            .iter()
            .any(|key| status[key].as_str().is_some_and(|text| !text.is_empty()))
    };
    status
        .filter(has_credentials)
        .ok_or_else(|| failed("has printed no credentials: check whether kubectl can log in"))
}

async fn read_all(pipe: Option<impl AsyncRead + Unpin>) -> Vec<u8> {
    let mut bytes = Vec::new();
    if let Some(pipe) = pipe {
        // Truncated output fails to parse as JSON.
        let _ = pipe.take(MAX_PLUGIN_OUTPUT).read_to_end(&mut bytes).await;
    }
    bytes
}
