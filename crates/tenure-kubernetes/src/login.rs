//! Credentials. Files are read for each connection. A plugin runs in the background, so that
//! renewals do not wait for it.

use core::time::Duration;
use std::sync::Arc;

use futures_util::FutureExt;
use hyper::header::HeaderValue;
use jiff::Timestamp;
use parking_lot::Mutex;
use rustls::ClientConfig;
use serde_json::Value as Json;
use tenure_core::backend::{StoreError, decode_text};
use tenure_tls::Reloading;
use tokio::{
    sync::{Notify, watch},
    task::JoinSet,
    time::{sleep, timeout},
};

use crate::{
    config::{self, ClusterConfig, Environment, Source},
    plugin::{self, PluginCache, Status},
    tls,
    url::KubernetesUrl,
};

/// How often a token file is reloaded for open connections, as in client-go.
const FILE_RELOAD_INTERVAL: Duration = Duration::from_secs(60);
/// Minimum time between refreshes, however many requests are rejected.
const MIN_REFRESH_INTERVAL: Duration = Duration::from_secs(1);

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
    plugin_error: watch::Receiver<Option<StoreError>>,
    refresh_trigger: Arc<Notify>,
    _refresher: JoinSet<()>,
}

impl Login {
    pub(crate) async fn new(
        cluster: Arc<ClusterConfig>,
        url: KubernetesUrl,
    ) -> Result<Self, StoreError> {
        let plugin_output = Arc::new(Mutex::new(None));
        let mut refresh_after = refresh_plugin(&cluster, &plugin_output).await?;
        let load = loader((*cluster).clone(), url, Arc::clone(&plugin_output));
        let credentials = Arc::new(Reloading::new(load).map_err(|why| {
            // Malformed credentials never reach the server, so no rejection would replace them.
            PluginCache::of(&cluster).inspect(|cache| cache.clear());
            StoreError::Refused { why }
        })?);
        let (sender, plugin_error) = watch::channel(None);
        let refresh_trigger = Arc::new(Notify::new());
        let mut refresher = JoinSet::new();
        let trigger = Arc::clone(&refresh_trigger);
        let shared_credentials = Arc::clone(&credentials);
        // Refreshes when the credentials are due, or earlier if the server has rejected them.
        refresher.spawn(async move {
            loop {
                let _ = timeout(refresh_after, trigger.notified()).await;
                let result = refresh_plugin(&cluster, &plugin_output).await;
                tracing::debug!(?result, "refreshed the credentials for Kubernetes");
                shared_credentials.reload().await;
                refresh_after = result.clone().unwrap_or(MIN_REFRESH_INTERVAL * 10);
                // This refresh also serves the requests that were rejected while it ran.
                trigger.notified().now_or_never();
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
        match &*self.plugin_error.borrow() {
            Some(StoreError::Refused { why } | StoreError::Unavailable { why }) => {
                Some(why.clone())
            }
            _ => self.credentials.error(),
        }
    }

    /// Triggers a refresh after the server rejected the credentials, and waits for its result.
    /// Fails if the plugin has an outage.
    pub(crate) async fn refresh(&self) -> Result<(), StoreError> {
        let mut refreshed = self.plugin_error.clone();
        refreshed.mark_unchanged();
        self.refresh_trigger.notify_one();
        // Cannot fail: the refresh task lives as long as `self`.
        let _ = refreshed.changed().await;
        match &*refreshed.borrow() {
            Some(error @ StoreError::Unavailable { .. }) => Err(error.clone()),
            _ => Ok(()),
        }
    }
}

/// Returns the function that reads the kubeconfig and the files that it names.
fn loader(
    mut cluster: ClusterConfig,
    url: KubernetesUrl,
    plugin_output: Arc<Mutex<Option<Status>>>,
) -> impl FnMut() -> Result<Credentials, String> {
    let environment = Environment::current();
    move || {
        if let Ok(newer) = config::find_pinned(&url, &environment) {
            cluster.update_credentials(newer);
        }
        let sources = plugin_output.lock().as_deref().map(plugin_sources);
        let (token, identity) =
            sources.unwrap_or_else(|| (cluster.token.clone(), cluster.identity.clone()));
        let bearer = token.map(|token| token.read(bearer_header)).transpose()?;
        Ok(Credentials { bearer, tls: Arc::new(tls::config(&cluster, identity.as_ref())?) })
    }
}

/// Replaces `output` with newer credentials of the plugin, if there is one. Returns the time until
/// the next refresh.
async fn refresh_plugin(
    cluster: &Arc<ClusterConfig>,
    output: &Mutex<Option<Status>>,
) -> Result<Duration, StoreError> {
    let Some(cache) = PluginCache::of(cluster) else { return Ok(FILE_RELOAD_INTERVAL) };
    let stale = output.lock().clone();
    let status = cache.get(cluster, stale.as_ref()).await?;
    Ok(refresh_delay(output.lock().insert(status)))
}

fn plugin_sources(status: &Json) -> UserSources {
    let field = |key| {
        let text = status[key].as_str().filter(|text| !text.is_empty())?;
        Some(Source::Inline(key, text.to_owned().into()))
    };
    (field("token"), field("clientCertificateData").zip(field("clientKeyData")))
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

/// Credentials are refreshed after three quarters of their remaining lifetime. Those without an expiry are
/// used until they are rejected.
fn refresh_delay(status: &Json) -> Duration {
    let Some(expires_at) = plugin::expires_at(status) else { return Duration::MAX };
    Duration::try_from(expires_at.duration_since(Timestamp::now()))
        .map_or(FILE_RELOAD_INTERVAL, |remaining| remaining / 4 * 3)
}
