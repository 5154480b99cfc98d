//! Finds the API server and the credentials, in a pod's service account or in a kubeconfig.

#[cfg(test)]
mod tests;
mod yaml;

use std::{
    env, fs, io,
    path::{Path, PathBuf},
};

use base64::{Engine, prelude::BASE64_STANDARD};
use hyper::Uri;
use serde_json::Value as Json;
use tenure_core::backend::{Secret, decode_text};
use tenure_tls::pins;

use crate::url::KubernetesUrl;

/// The parts of the process environment that locate the cluster.
#[derive(Debug, Default)]
pub(crate) struct Environment {
    /// The files that `KUBECONFIG` lists.
    pub(crate) kubeconfigs: Vec<PathBuf>,
    /// In a pod: the API server's host and port.
    server: Option<(String, String)>,
    /// Where a pod has the files of its service account.
    service_account_dir: PathBuf,
    home: Option<PathBuf>,
}

impl Environment {
    pub(crate) fn current() -> Self {
        let env_var = |name| env::var(name).ok().filter(|env_var| !env_var.is_empty());
        let kubeconfig_var = env::var_os("KUBECONFIG").unwrap_or_default();
        Self {
            kubeconfigs: env::split_paths(&kubeconfig_var)
                .filter(|path| path != Path::new(""))
                .collect(),
            server: env_var("KUBERNETES_SERVICE_HOST").zip(env_var("KUBERNETES_SERVICE_PORT")),
            service_account_dir: PathBuf::from("/var/run/secrets/kubernetes.io/serviceaccount"),
            home: env::home_dir(),
        }
    }
}

/// A value from the downward API.
pub(crate) fn pod_variable(name: &str) -> Option<String> {
    let value = env::var(name).ok()?;
    Some(value.trim().to_owned()).filter(|value| !value.is_empty())
}

/// A certificate, a key or a token.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Source {
    /// A file that the kubeconfig names, or one of the pod's service account.
    Kubeconfig(PathBuf),
    /// A value in the kubeconfig itself, and the key that holds it.
    Inline(&'static str, Secret),
}

impl Source {
    /// The source's content, passed through `check`. An error begins with the source's name.
    pub(crate) fn read<T>(&self, check: impl Fn(&[u8]) -> Result<T, String>) -> Result<T, String> {
        match self {
            Self::Kubeconfig(path) => {
                tenure_tls::read_file(path, check).map_err(|error| error.to_string())
            }
            Self::Inline(key, text) if key.ends_with("-data") => {
                let text: String = text.expose().split_whitespace().collect();
                let bytes = BASE64_STANDARD.decode(text).map_err(|_| String::from("is not base64"));
                bytes.and_then(|bytes| check(&bytes)).map_err(|reason| format!("{key} {reason}"))
            }
            Self::Inline(key, text) => {
                check(text.expose().as_bytes()).map_err(|reason| format!("{key} {reason}"))
            }
        }
    }
}

/// A program that prints credentials.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Plugin {
    pub(crate) command: PathBuf,
    pub(crate) arguments: Vec<Secret>,
    pub(crate) variables: Vec<(String, Secret)>,
    pub(crate) version: String,
    /// The cluster's extension for the plugin, if `provideClusterInfo` is set.
    pub(crate) cluster_settings: Option<Json>,
    pub(crate) install_hint: Option<String>,
}

/// Everything needed to connect to an API server.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ClusterConfig {
    /// Where this was found, for messages.
    pub(crate) origin: String,
    /// The name of the kubeconfig's context. `None` with a pod's service account.
    pub(crate) context: Option<String>,
    pub(crate) server: Uri,
    pub(crate) namespace: String,
    /// The trusted CAs. Defaults to those of the system.
    pub(crate) ca_certs: Option<Source>,
    pub(crate) skip_tls_verify: bool,
    /// The name in the server's certificate, if it differs from the host.
    pub(crate) server_name: Option<String>,
    pub(crate) proxy: Option<Secret>,
    pub(crate) token: Option<Source>,
    /// A certificate and its key.
    pub(crate) identity: Option<(Source, Source)>,
    pub(crate) plugin: Option<Plugin>,
}

impl ClusterConfig {
    /// Takes the credentials from a later version of the kubeconfig, unless that is incomplete.
    pub(crate) fn update_credentials(&mut self, newer: Self) {
        self.ca_certs = newer.ca_certs.or(self.ca_certs.take());
        if newer.token.is_some() || newer.identity.is_some() {
            self.token = newer.token;
            self.identity = newer.identity;
        }
    }
}

/// Reads the current credentials. The context, server and namespace stay those that this process found first
/// (they are *pinned*), so that an edited kubeconfig cannot move a running process to other Leases.
pub(crate) fn find_pinned(
    target: &KubernetesUrl,
    environment: &Environment,
) -> Result<ClusterConfig, String> {
    let source = (&target.kubeconfig, &environment.kubeconfigs, &target.context);
    let key = |part: &str| format!("kubernetes {part} {source:?}");
    let context = pins::get(&key("context")).or_else(|| target.context.clone());
    let config = find(&KubernetesUrl { context, ..target.clone() }, environment)?;
    config.context.as_ref().inspect(|name| drop(pins::pin(&key("context"), name)));
    let server = config.server.to_string();
    let first_server = pins::pin(&key("server"), &server);
    // The credentials are now those of another server, and must not go to the first one.
    if server != first_server {
        return Err(format!(
            "{} now names the server {server}, but this process elects at {first_server}: undo \
             that change, or restart all instances",
            config.origin
        ));
    }
    Ok(ClusterConfig { namespace: pins::pin(&key("namespace"), &config.namespace), ..config })
}

/// Precedence: the URL's kubeconfig, `KUBECONFIG`, the pod, `~/.kube/config`.
fn find(target: &KubernetesUrl, environment: &Environment) -> Result<ClusterConfig, String> {
    let paths = match (&target.kubeconfig, &environment.server) {
        (Some(path), _) => vec![path.clone()],
        _ if !environment.kubeconfigs.is_empty() => environment.kubeconfigs.clone(),
        (_, Some((host, port))) if target.context.is_none() => {
            return from_service_account(host, port, &environment.service_account_dir);
        }
        _ => environment.home.iter().map(|home| home.join(".kube/config")).collect(),
    };
    let files = paths.iter().filter_map(|path| load(path).transpose());
    let files = files.collect::<Result<Vec<_>, _>>()?;
    let names: Vec<_> = paths.iter().map(|path| path.display().to_string()).collect();
    let names = names.join(", ");
    if files.is_empty() {
        return Err(format!(
            "there is no kubeconfig ({names}): name one with KUBECONFIG or ?kubeconfig=FILE. In a \
             pod none is needed"
        ));
    }
    from_context(&files, target.context.as_deref())
        .map_err(|reason| format!("kubeconfig {names}: {reason}"))
}

fn from_service_account(
    host: &str,
    port: &str,
    service_account_dir: &Path,
) -> Result<ClusterConfig, String> {
    let namespace = fs::read_to_string(service_account_dir.join("namespace")).map_err(|error| {
        format!(
            "this pod has no service account in {} ({error}): set automountServiceAccountToken: true",
            service_account_dir.display()
        )
    })?;
    let host = if host.contains(':') { format!("[{host}]") } else { host.to_owned() };
    Ok(ClusterConfig {
        origin: String::from("the service account of this pod"),
        server: parse_server(&format!("https://{host}:{port}"))?,
        namespace: namespace.trim().to_owned(),
        ca_certs: Some(Source::Kubeconfig(service_account_dir.join("ca.crt"))),
        token: Some(Source::Kubeconfig(service_account_dir.join("token"))),
        ..ClusterConfig::default()
    })
}

/// A kubeconfig, and the base directory of its relative paths.
type Kubeconfig = (Json, PathBuf);

/// Returns none for a missing file, which `KUBECONFIG` may list.
fn load(path: &Path) -> Result<Option<Kubeconfig>, String> {
    let file_error = |reason: String| format!("kubeconfig {} {reason}", path.display());
    let bytes = match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        read => read.map_err(|error| file_error(format!("cannot be read: {error}")))?,
    };
    let text = decode_text(&bytes).filter(|text| !text.contains('\0'));
    let text = text.ok_or_else(|| file_error(String::from("is not text: save it as UTF-8")))?;
    // The parser's message could quote secrets from the file.
    let content = yaml::parse(&text).map_err(|error| {
        let line = error.marker().line();
        file_error(format!("is not YAML in line {line}: kubectl config view says more"))
    })?;
    if !content.is_object() && !content.is_null() {
        return Err(file_error(String::from(
            "has no clusters, users and contexts: is it the right file?",
        )));
    }
    let path = std::path::absolute(path).map_err(|error| file_error(error.to_string()))?;
    Ok(Some((content, path.parent().unwrap_or(&path).to_owned())))
}

/// A non-empty scalar as text. YAML parses a name that consists of digits as a number.
fn scalar_text(value: &Json) -> Option<String> {
    match value {
        Json::String(text) => Some(text.clone()).filter(|text| !text.is_empty()),
        Json::Number(_) | Json::Bool(_) => Some(value.to_string()),
        _ => None,
    }
}

pub(crate) fn items(list: &Json) -> impl Iterator<Item = &Json> {
    list.as_array().into_iter().flatten()
}

/// A cluster, a user or a context.
struct Entry<'a> {
    fields: &'a Json,
    directory: &'a Path,
}

impl<'a> Entry<'a> {
    /// The first file that has the name wins.
    fn find(files: &'a [Kubeconfig], kind: &str, name: &str) -> Result<Self, String> {
        let mut other_names = Vec::new();
        for (content, directory) in files {
            for entry in items(&content[format!("{kind}s")]) {
                match scalar_text(&entry["name"]) {
                    Some(found) if found == name => {
                        return Ok(Self { fields: &entry[kind], directory });
                    }
                    other => other_names.extend(other),
                }
            }
        }
        Err(format!("there is no {kind} {name:?}, only {other_names:?}"))
    }

    fn text(&self, key: &str) -> Option<String> {
        scalar_text(&self.fields[key])
    }

    fn file(&self, key: &str) -> Option<Source> {
        self.text(key).map(|path| Source::Kubeconfig(self.directory.join(path)))
    }

    fn inline(&self, key: &'static str) -> Option<Source> {
        self.text(key).map(|text| Source::Inline(key, text.into()))
    }

    fn data_or_file(&self, key: &'static str) -> Option<Source> {
        self.inline(key).or_else(|| self.file(key.trim_end_matches("-data")))
    }
}

fn from_context(files: &[Kubeconfig], context_name: Option<&str>) -> Result<ClusterConfig, String> {
    let current = || files.iter().find_map(|(content, _)| scalar_text(&content["current-context"]));
    let name = context_name.map(String::from).or_else(current);
    let name = name.ok_or("there is no current-context: name one with ?context=NAME")?;
    let context = Entry::find(files, "context", &name)?;
    let cluster = Entry::find(files, "cluster", &context.text("cluster").unwrap_or_default())?;
    let ca_certs = cluster.data_or_file("certificate-authority-data");
    let skip_tls_verify = yaml::is_true(&cluster.fields["insecure-skip-tls-verify"]);
    let mut address = cluster.text("server").unwrap_or_default();
    // Without a scheme, kubectl uses HTTP, for example with `kubectl proxy`. Earlier releases of
    // Tenure used HTTPS, so keep HTTPS if any other setting suggests TLS.
    let is_local = address.starts_with("localhost:") || address.starts_with("127.0.0.1:");
    let may_use_tls =
        ca_certs.is_some() || skip_tls_verify || (context.text("user").is_some() && !is_local);
    if !address.contains("://") && !may_use_tls {
        address = format!("http://{}", address.trim());
    }
    let mut config = ClusterConfig {
        origin: format!("the context {name:?}"),
        context: Some(name),
        server: parse_server(&address)?,
        namespace: context.text("namespace").unwrap_or_else(|| String::from("default")),
        ca_certs,
        skip_tls_verify,
        server_name: cluster.text("tls-server-name"),
        proxy: cluster.text("proxy-url").map(Secret::from),
        ..ClusterConfig::default()
    };
    if config.skip_tls_verify && config.ca_certs.is_some() {
        return Err(
            "a cluster has certificate-authority and insecure-skip-tls-verify: remove one".into()
        );
    }
    // As with kubectl, no credentials go over a connection that is not encrypted.
    let user = context.text("user").filter(|_| config.server.scheme_str() == Some("https"));
    let Some(name) = user else { return Ok(config) };
    let user = Entry::find(files, "user", &name)?;
    let is_missing = |source: &Source| matches!(source, Source::Kubeconfig(path) if !path.exists());
    config.token = match (user.file("tokenFile"), user.inline("token")) {
        (Some(file), Some(inline)) if is_missing(&file) => Some(inline),
        (file, inline) => file.or(inline),
    };
    let certificate = user.data_or_file("client-certificate-data");
    let key = user.data_or_file("client-key-data");
    config.identity = certificate.clone().zip(key.clone());
    if config.token.is_none() && config.identity.is_none() {
        config.plugin = parse_plugin(&user, &cluster)?;
    }
    // A leftover key or user name does no harm beside another way to log in.
    let can_log_in = config.token.is_some() || config.identity.is_some() || config.plugin.is_some();
    if config.identity.is_none() && (certificate.is_some() || (key.is_some() && !can_log_in)) {
        return Err(format!("the user {name:?} needs both client-certificate and client-key"));
    }
    let mut unsupported =
        ["auth-provider", "as"].into_iter().chain((!can_log_in).then_some("username"));
    if let Some(key) = unsupported.find(|key| !user.fields[key].is_null() && user.fields[key] != "")
    {
        return Err(format!(
            "the user {name:?} has {key}, which Tenure does not support: use a token, a client \
             certificate or an exec plugin (for OIDC, kubelogin)"
        ));
    }
    Ok(config)
}

fn parse_plugin(user: &Entry<'_>, cluster: &Entry<'_>) -> Result<Option<Plugin>, String> {
    let exec = &user.fields["exec"];
    if exec.is_null() {
        return Ok(None);
    }
    let required_fields = scalar_text(&exec["command"]).zip(scalar_text(&exec["apiVersion"]));
    let (command, version) = required_fields.ok_or("exec needs a command and an apiVersion")?;
    if exec["interactiveMode"] == "Always" {
        return Err(format!(
            "the plugin {command} needs a terminal (interactiveMode: Always), so it cannot refresh \
             a token unattended: use a non-interactive login"
        ));
    }
    let secret = |value| Secret::from(scalar_text(value).unwrap_or_default());
    let variables = items(&exec["env"])
        .filter_map(|variable| Some((scalar_text(&variable["name"])?, secret(&variable["value"]))));
    let mut extensions = items(&cluster.fields["extensions"]);
    let settings =
        extensions.find(|extension| extension["name"] == "client.authentication.k8s.io/exec");
    let settings = settings.map(|entry| entry["extension"].clone()).unwrap_or_default();
    Ok(Some(Plugin {
        // A bare name is looked up in PATH.
        command: if command.contains(std::path::is_separator) {
            user.directory.join(command)
        } else {
            command.into()
        },
        arguments: items(&exec["args"]).map(secret).collect(),
        variables: variables.collect(),
        version,
        cluster_settings: yaml::is_true(&exec["provideClusterInfo"]).then_some(settings),
        install_hint: scalar_text(&exec["installHint"]),
    }))
}

fn parse_server(text: &str) -> Result<Uri, String> {
    let text = text.trim();
    let text = if text.contains("://") { text.to_owned() } else { format!("https://{text}") };
    let is_usable =
        |uri: &Uri| matches!(uri.scheme_str(), Some("http" | "https")) && !text.contains('@');
    // Do not echo the address: it may contain a password.
    text.parse().ok().filter(is_usable).ok_or_else(|| "the server is not https://HOST:PORT".into())
}
