//! Parses Kubernetes URLs:
//! `k8s://[NAMESPACE][/PREFIX][?context=NAME&kubeconfig=FILE&service=NAME:PORT&label=KEY=VALUE]`

use std::{fmt, path::PathBuf, str::FromStr};

use tenure_core::backend::{ConnectError, StoreUrl};

use crate::names;

/// `KEY=VALUE`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Label {
    pub(crate) key: String,
    pub(crate) value: String,
}

impl FromStr for Label {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let is_name = |name: &str| {
            name.len() <= 63
                && name.starts_with(|c: char| c.is_ascii_alphanumeric())
                && name.ends_with(|c: char| c.is_ascii_alphanumeric())
                && name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c))
        };
        let is_key = |key: &str| match key.split_once('/') {
            Some((prefix, name)) => names::is_subdomain(prefix) && is_name(name),
            None => is_name(key),
        };
        let (key, value) = text
            .split_once('=')
            .filter(|(key, value)| is_key(key) && is_name(value))
            .ok_or("a label is KEY=VALUE in the syntax of Kubernetes, as in role=leader")?;
        Ok(Self { key: key.to_owned(), value: value.to_owned() })
    }
}

impl fmt::Display for Label {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.key, self.value)
    }
}

/// `web:8080`, or `web:http=8080,metrics=9090` for a Service whose ports have names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ServiceSpec {
    pub(crate) service: String,
    pub(crate) ports: Vec<(String, u16)>,
}

impl FromStr for ServiceSpec {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let syntax_error =
            || String::from("a service is NAME:PORT, as in web:8080 or web:http=8080,metrics=9090");
        let (service, ports) = text.split_once(':').ok_or_else(syntax_error)?;
        names::validate_label("the service", service)?;
        let port = |text: &str| {
            let (name, number) = match text.split_once('=') {
                Some((name, number)) => {
                    names::validate_label("the port", name).map(|()| (name, number))?
                }
                None => ("", text),
            };
            Ok((
                name.to_owned(),
                number.parse().ok().filter(|port| *port > 0).ok_or_else(syntax_error)?,
            ))
        };
        Ok(Self {
            service: service.to_owned(),
            ports: ports.split(',').map(port).collect::<Result<_, String>>()?,
        })
    }
}

/// A parsed URL.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct KubernetesUrl {
    /// Defaults to the namespace of the pod, or of the context.
    pub(crate) namespace: Option<String>,
    pub(crate) prefix: String,
    pub(crate) context: Option<String>,
    pub(crate) kubeconfig: Option<PathBuf>,
    pub(crate) service: Option<ServiceSpec>,
    pub(crate) label: Option<Label>,
}

impl KubernetesUrl {
    pub(crate) fn parse(url: &StoreUrl) -> Result<Self, ConnectError> {
        let invalid_url = |reason| url.refused(reason);
        let syntax_error = || {
            invalid_url(String::from(
                "write k8s://NAMESPACE or k8s://NAMESPACE/PREFIX. The server and the login are \
                 those of the pod, or of a kubeconfig: ?kubeconfig=FILE&context=NAME",
            ))
        };
        url.check()?;
        let parts = url.parts().map_err(|_| syntax_error())?;
        let namespace = match &parts.hosts[..] {
            _ if parts.login.is_some() => return Err(syntax_error()),
            [] => None,
            [host] if host.port.is_none() && !host.name.contains('.') => Some(host.name.clone()),
            _ => return Err(syntax_error()),
        };
        namespace
            .iter()
            .try_for_each(|name| names::validate_label("the namespace", name))
            .map_err(invalid_url)?;
        let prefix = parts.path.trim_end_matches('/').to_owned();
        if !prefix.is_empty() {
            names::validate_label("the prefix", &prefix).map_err(invalid_url)?;
        }
        let mut target = Self { namespace, prefix, ..Self::default() };
        for (name, value) in parts.settings {
            let is_duplicate = match name.as_str() {
                "context" | "kubeconfig" if value.is_empty() => {
                    return Err(invalid_url(format!("{name}= is empty: fill it in, or omit it")));
                }
                "context" => target.context.replace(value).is_some(),
                "kubeconfig" => target.kubeconfig.replace(value.into()).is_some(),
                "service" => target.service.replace(value.parse().map_err(invalid_url)?).is_some(),
                "label" => target.label.replace(value.parse().map_err(invalid_url)?).is_some(),
                _ => {
                    let known_names = "context, kubeconfig, service, label and require";
                    return Err(invalid_url(format!("unknown parameter; expected {known_names}")));
                }
            };
            if is_duplicate {
                return Err(invalid_url(format!("{name} is given twice: remove one")));
            }
        }
        Ok(target)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(url: &str) -> Result<KubernetesUrl, String> {
        KubernetesUrl::parse(&url.into()).map_err(|error| error.to_string())
    }

    #[test]
    fn every_part_is_optional() {
        assert_eq!(parse("k8s://"), Ok(KubernetesUrl::default()));
        assert_eq!(parse("k8s:///shop/").unwrap().prefix, "shop");
        let parsed =
            parse("kubernetes://prod/shop?context=admin@arn:aws:eks/x&kubeconfig=/a%20b").unwrap();
        assert_eq!(parsed.namespace.as_deref(), Some("prod"));
        assert_eq!(parsed.context.as_deref(), Some("admin@arn:aws:eks/x"));
        assert_eq!(parsed.kubeconfig, Some(PathBuf::from("/a b")));
    }

    #[test]
    fn invalid_urls_are_reported_without_secrets() {
        for (url, expected) in [
            ("k8s://10.0.0.1:6443", "k8s://NAMESPACE"),
            ("k8s://me:hunter2@prod", "k8s://NAMESPACE"),
            ("k8s://Prod", "lowercase letters"),
            ("k8s://prod/a/b", "the prefix"),
            ("k8s://prod?token=hunter2", "unknown parameter"),
            ("k8s://prod?context=", "is empty"),
            ("k8s://?service=web", "NAME:PORT"),
            ("k8s://?service=web:0", "NAME:PORT"),
            ("k8s://?service=web:1&service=web:2", "twice"),
            ("k8s://?label=leader", "KEY=VALUE"),
            ("k8s://?label=role=a,b", "KEY=VALUE"),
            ("k8s://?label=Example.com/role=leader", "KEY=VALUE"),
        ] {
            let reason = parse(url).unwrap_err();
            assert!(reason.contains(expected) && !reason.contains("hunter2"), "{url}: {reason}");
        }
    }

    #[test]
    fn fuzz_kubernetes_url() {
        let corpus = [
            "k8s://prod/shop?context=admin&kubeconfig=/a%20b",
            "k8s://?service=web:http=8080,metrics=9090&label=example.com/role=leader",
        ];
        tenure_fuzz::fuzz_store_urls(&corpus, KubernetesUrl::parse);
    }
}
