//! Credentials. Files are read for each connection. A plugin runs in the background, so that
//! renewals do not wait for it.

use core::time::Duration;
use std::{process::Stdio, sync::Arc};

use base64::{Engine, prelude::BASE64_STANDARD};
use hyper::header::HeaderValue;
use jiff::Timestamp;
use parking_lot::Mutex;
use rustls::ClientConfig;
use serde_json::{Value as Json, json};
use tenure_core::backend::decode_text;
use tenure_tls::Reloading;
use tokio::{
    io::{AsyncRead, AsyncReadExt},
    process::Command,
    sync::{Notify, watch},
    task::JoinSet,
    time::{sleep, timeout},
};

use crate::{
    config::{self, ClusterConfig, Environment, Plugin, Source},
    tls,
    url::KubernetesUrl,
};

/// How often a token file is reloaded for open connections, as in client-go.
const FILE_RELOAD_INTERVAL: Duration = Duration::from_secs(60);
/// Minimum time between refreshes, however many requests are rejected.
const MIN_REFRESH_INTERVAL: Duration = Duration::from_secs(1);
const PLUGIN_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_PLUGIN_OUTPUT: u64 = 1 << 20;

/// The credentials for a request.
#[derive(Debug, Clone)]
pub(crate) struct Credentials {
    pub(crate) bearer: Option<HeaderValue>,
    pub(crate) tls: Arc<ClientConfig>,
}

/// A token, and a certificate with its key.
type UserSources = (Option<Source>, Option<(Source, Source)>);

#[derive(Debug)]
pub(crate) struct Login {
    credentials: Arc<Reloading<Credentials>>,
    /// Why the plugin's last run failed. Updated after every refresh.
    plugin_error: watch::Receiver<Option<String>>,
    refresh_trigger: Arc<Notify>,
    _refresher: JoinSet<()>,
}

impl Login {
    pub(crate) async fn new(
        cluster: Arc<ClusterConfig>,
        url: KubernetesUrl,
    ) -> Result<Self, String> {
        let plugin_output = Arc::new(Mutex::new(None));
        let mut refresh_after = refresh_plugin(&cluster, &plugin_output).await?;
        let load = loader((*cluster).clone(), url, Arc::clone(&plugin_output));
        let credentials = Arc::new(Reloading::new(load)?);
        let (sender, plugin_error) = watch::channel(None);
        let refresh_trigger = Arc::new(Notify::new());
        let mut refresher = JoinSet::new();
        let trigger = Arc::clone(&refresh_trigger);
        let shared_credentials = Arc::clone(&credentials);
        refresher.spawn(async move {
            loop {
                let _ = timeout(refresh_after, trigger.notified()).await;
                let result = refresh_plugin(&cluster, &plugin_output).await;
                tracing::debug!(?result, "refreshed the credentials for Kubernetes");
                shared_credentials.reload().await;
                refresh_after = result.clone().unwrap_or(MIN_REFRESH_INTERVAL * 10);
                sender.send_replace(result.err());
                sleep(MIN_REFRESH_INTERVAL).await;
            }
        });
        Ok(Self { credentials, plugin_error, refresh_trigger, _refresher: refresher })
    }

    pub(crate) fn current(&self) -> Credentials {
        self.credentials.current()
    }

    /// Reads the files again, for a new connection.
    pub(crate) async fn reload(&self) -> Credentials {
        self.credentials.reload().await
    }

    /// Why the last refresh failed.
    pub(crate) fn refresh_error(&self) -> Option<String> {
        self.plugin_error.borrow().clone().or_else(|| self.credentials.error())
    }

    /// Triggers a refresh after the server rejected the credentials, and waits for its result.
    pub(crate) async fn refresh(&self) {
        let mut refreshed = self.plugin_error.clone();
        refreshed.mark_unchanged();
        self.refresh_trigger.notify_one();
        // Cannot fail: the refresh task lives as long as `self`.
        let _ = refreshed.changed().await;
    }
}

/// Returns the function that reads the kubeconfig and the files that it names.
fn loader(
    mut cluster: ClusterConfig,
    url: KubernetesUrl,
    plugin_output: Arc<Mutex<Option<UserSources>>>,
) -> impl FnMut() -> Result<Credentials, String> {
    let environment = Environment::current();
    move || {
        if let Ok(newer) = config::find_pinned(&url, &environment) {
            cluster.update_credentials(newer);
        }
        let sources = plugin_output.lock().clone();
        let (token, identity) =
            sources.unwrap_or_else(|| (cluster.token.clone(), cluster.identity.clone()));
        let bearer = token.map(|token| token.read(bearer_header)).transpose()?;
        Ok(Credentials { bearer, tls: Arc::new(tls::config(&cluster, identity.as_ref())?) })
    }
}

/// Runs the plugin, if there is one. Returns the time until the next refresh.
async fn refresh_plugin(
    cluster: &ClusterConfig,
    output: &Mutex<Option<UserSources>>,
) -> Result<Duration, String> {
    let Some(plugin) = &cluster.plugin else { return Ok(FILE_RELOAD_INTERVAL) };
    let plugin_error = |reason| format!("the exec plugin {} {reason}", plugin.command.display());
    let status = run(plugin, cluster).await.map_err(plugin_error)?;
    let field = |key| {
        let text = status[key].as_str().filter(|text| !text.is_empty())?;
        Some(Source::Inline(key, text.to_owned().into()))
    };
    let identity = field("clientCertificateData").zip(field("clientKeyData"));
    *output.lock() = Some((field("token"), identity));
    Ok(refresh_delay(&status))
}

fn bearer_header(bytes: &[u8]) -> Result<HeaderValue, String> {
    let text = decode_text(bytes).unwrap_or_default();
    let token = Some(text.trim())
        .filter(|token| !token.is_empty() && token.bytes().all(|byte| byte.is_ascii_graphic()));
    let header = token.and_then(|token| HeaderValue::try_from(format!("Bearer {token}")).ok());
    let mut header = header.ok_or("should hold one token, and nothing else")?;
    header.set_sensitive(true);
    Ok(header)
}

/// Three quarters of the remaining lifetime. Credentials without an expiry are used until they are
/// rejected.
fn refresh_delay(status: &Json) -> Duration {
    let expires_at = status["expirationTimestamp"]
        .as_str()
        .and_then(|expires_at| expires_at.parse::<Timestamp>().ok());
    let Some(expires_at) = expires_at else { return Duration::MAX };
    Duration::try_from(expires_at.duration_since(Timestamp::now()))
        .map_or(FILE_RELOAD_INTERVAL, |remaining| remaining / 4 * 3)
}

/// Runs a plugin, and returns the `status` that it prints.
async fn run(plugin: &Plugin, cluster: &ClusterConfig) -> Result<Json, String> {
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
            "certificate-authority-data": ca_certs.transpose()?,
            "config": settings,
        });
    }
    let exec_info = json!({"apiVersion": plugin.version, "kind": "ExecCredential", "spec": spec});
    let mut command = Command::new(&plugin.command);
    command.args(plugin.arguments.iter().map(|argument| argument.expose()));
    command.envs(plugin.variables.iter().map(|(name, value)| (name, value.expose())));
    command.env("KUBERNETES_EXEC_INFO", exec_info.to_string()).kill_on_drop(true);
    // Pass stderr through, as kubectl does. In our error messages it could leak secrets.
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::inherit());
    let mut child = command.spawn().map_err(|error| {
        let hint = plugin.install_hint.as_deref().unwrap_or("install it, or fix the kubeconfig");
        format!("cannot be started: {error}; {}", hint.trim())
    })?;
    let completion = async { (read_all(child.stdout.take()).await, child.wait().await) };
    let completion = timeout(PLUGIN_TIMEOUT, completion).await;
    let (output, exit) = completion.map_err(|_| format!("timed out after {PLUGIN_TIMEOUT:?}"))?;
    // A program that reaps all its children, as `tenure run` does, leaves no status to wait for.
    if let Some(status) = exit.ok().filter(|status| !status.success()) {
        return Err(format!("has failed ({status}): check whether kubectl can log in"));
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
        .ok_or_else(|| "has printed no credentials: check whether kubectl can log in".into())
}

async fn read_all(pipe: Option<impl AsyncRead + Unpin>) -> Vec<u8> {
    let mut bytes = Vec::new();
    if let Some(pipe) = pipe {
        // Truncated output fails to parse as JSON.
        let _ = pipe.take(MAX_PLUGIN_OUTPUT).read_to_end(&mut bytes).await;
    }
    bytes
}
