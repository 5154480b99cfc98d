//! Credentials, kept fresh in the background: no renewal waits for a plugin while the old ones work.

use core::time::Duration;
use std::{process::Stdio, sync::Arc};

use base64::{Engine, prelude::BASE64_STANDARD};
use hyper::header::HeaderValue;
use jiff::Timestamp;
use rustls::ClientConfig;
use serde_json::{Value as Json, json};
use tenure_core::backend::saved_text;
use tokio::{
    io::{AsyncRead, AsyncReadExt},
    process::Command,
    sync::{Notify, watch},
    task::JoinSet,
    time::{sleep, timeout},
};

use crate::{
    config::{Access, Plugin, Source},
    tls,
};

/// Files are read again after so long, as client-go reads them.
const FILES_LAST: Duration = Duration::from_secs(60);
/// Between two attempts, however many requests are rejected.
const PAUSE: Duration = Duration::from_secs(1);
const PLUGIN_TAKES: Duration = Duration::from_secs(30);
const PLUGIN_SAYS: u64 = 1 << 20;

/// What a request shows.
#[derive(Debug, Clone)]
pub(crate) struct Credentials {
    pub(crate) bearer: Option<HeaderValue>,
    pub(crate) tls: Arc<ClientConfig>,
    /// Why there are no newer ones.
    pub(crate) trouble: Option<String>,
}

#[derive(Debug)]
pub(crate) struct Login {
    current: watch::Receiver<Credentials>,
    rejected: Arc<Notify>,
    _refresher: JoinSet<()>,
}

impl Login {
    pub(crate) async fn new(access: Arc<Access>) -> Result<Self, String> {
        let (first, mut lasts) = load(&access).await?;
        let (publish, current) = watch::channel(first);
        let rejected = Arc::new(Notify::new());
        let (mut refresher, asked) = (JoinSet::new(), Arc::clone(&rejected));
        refresher.spawn(async move {
            loop {
                let _ = timeout(lasts, asked.notified()).await;
                match load(&access).await {
                    Ok((fresh, time)) => (_, lasts) = (publish.send_replace(fresh), time),
                    Err(why) => {
                        tracing::debug!(%why, "no new credentials for Kubernetes");
                        publish.send_modify(|old| old.trouble = Some(why));
                        lasts = PAUSE * 10;
                    }
                }
                sleep(PAUSE).await;
            }
        });
        Ok(Self { current, rejected, _refresher: refresher })
    }

    pub(crate) fn current(&self) -> Credentials {
        self.current.borrow().clone()
    }

    /// The server has rejected the credentials: waits for an attempt to get others.
    pub(crate) async fn refresh(&self) {
        let mut current = self.current.clone();
        current.mark_unchanged();
        self.rejected.notify_one();
        // The refresher lives as long as this does.
        let _ = current.changed().await;
    }
}

/// Credentials, and after how long to get the next ones.
async fn load(access: &Access) -> Result<(Credentials, Duration), String> {
    let (token, identity, lasts) = match &access.plugin {
        None => (access.token.clone(), access.identity.clone(), FILES_LAST),
        Some(plugin) => {
            let failed = |why| format!("the exec plugin {} {why}", plugin.command.display());
            let status = run(plugin, access).await.map_err(failed)?;
            let field = |key| {
                let text = status[key].as_str().filter(|text| !text.is_empty())?;
                Some(Source::Inline(key, text.to_owned().into()))
            };
            let identity = field("clientCertificateData").zip(field("clientKeyData"));
            (field("token"), identity, lifetime(&status))
        }
    };
    let bearer = token.map(|token| token.read(bearer)).transpose()?;
    let tls = Arc::new(tls::config(access, identity.as_ref())?);
    Ok((Credentials { bearer, tls, trouble: None }, lasts))
}

fn bearer(bytes: &[u8]) -> Result<HeaderValue, String> {
    let text = saved_text(bytes).unwrap_or_default();
    let token = Some(text.trim())
        .filter(|it| !it.is_empty() && it.bytes().all(|byte| byte.is_ascii_graphic()));
    let header = token.and_then(|token| HeaderValue::try_from(format!("Bearer {token}")).ok());
    let mut header = header.ok_or("should hold one token, and nothing else")?;
    header.set_sensitive(true);
    Ok(header)
}

/// Most of the time that a plugin's credentials have left. Without an end they last until they are rejected.
fn lifetime(status: &Json) -> Duration {
    let end = status["expirationTimestamp"].as_str().and_then(|end| end.parse::<Timestamp>().ok());
    let Some(end) = end else { return Duration::MAX };
    Duration::try_from(end.duration_since(Timestamp::now())).map_or(FILES_LAST, |left| left / 4 * 3)
}

/// The `status` that a plugin prints.
async fn run(plugin: &Plugin, access: &Access) -> Result<Json, String> {
    let mut spec = json!({"interactive": false});
    if let Some(settings) = &plugin.cluster_settings {
        let issuers =
            access.issuers.as_ref().map(|it| it.read(|bytes| Ok(BASE64_STANDARD.encode(bytes))));
        spec["cluster"] = json!({
            "server": access.server.to_string().trim_end_matches('/'),
            "tls-server-name": access.server_name,
            "insecure-skip-tls-verify": access.trusts_anybody,
            "certificate-authority-data": issuers.transpose()?,
            "config": settings,
        });
    }
    let about = json!({"apiVersion": plugin.version, "kind": "ExecCredential", "spec": spec});
    let mut command = Command::new(&plugin.command);
    command.args(plugin.arguments.iter().map(|argument| argument.expose()));
    command.envs(plugin.variables.iter().map(|(name, value)| (name, value.expose())));
    command.env("KUBERNETES_EXEC_INFO", about.to_string()).kill_on_drop(true);
    // The plugin's complaints go to the user, as with kubectl; in a message of ours they could
    // carry secrets far.
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::inherit());
    let mut child = command.spawn().map_err(|error| {
        let hint = plugin.install_hint.as_deref().unwrap_or("install it, or mend the kubeconfig");
        format!("cannot be started: {error}; {}", hint.trim())
    })?;
    let ran = async { (all_of(child.stdout.take()).await, child.wait().await) };
    let ran = timeout(PLUGIN_TAKES, ran).await;
    let (said, ended) = ran.map_err(|_| format!("has not ended within {PLUGIN_TAKES:?}"))?;
    // A program that reaps all its children, as `tenure run` does, leaves no status to wait for.
    if let Some(status) = ended.ok().filter(|status| !status.success()) {
        return Err(format!("has failed ({status}): see whether kubectl can log in"));
    }
    let said = saved_text(&said).and_then(|said| serde_json::from_str::<Json>(&said).ok());
    let status = said.map(|said| said["status"].clone());
    let is_whole = |status: &Json| {
        ["token", "clientKeyData"]
            .iter()
            .any(|key| status[key].as_str().is_some_and(|text| !text.is_empty()))
    };
    status
        .filter(is_whole)
        .ok_or_else(|| "has printed no credentials: see whether kubectl can log in".into())
}

async fn all_of(pipe: Option<impl AsyncRead + Unpin>) -> Vec<u8> {
    let mut bytes = Vec::new();
    if let Some(pipe) = pipe {
        // What is cut short is no JSON.
        let _ = pipe.take(PLUGIN_SAYS).read_to_end(&mut bytes).await;
    }
    bytes
}
