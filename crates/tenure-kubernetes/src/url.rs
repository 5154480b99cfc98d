//! `k8s://[NAMESPACE][/PREFIX][?context=NAME&kubeconfig=FILE&service=NAME:PORT]`

use std::{path::PathBuf, str::FromStr};

use tenure_core::backend::{ConnectError, StoreUrl};

use crate::names;

/// `web:8080`, or `web:http=8080,metrics=9090` for a Service whose ports have names.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Route {
    pub(crate) service: String,
    pub(crate) ports: Vec<(String, u16)>,
}

impl FromStr for Route {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let form =
            || String::from("a service is NAME:PORT, as in web:8080 or web:http=8080,metrics=9090");
        let (service, ports) = text.split_once(':').ok_or_else(form)?;
        names::label("the service", service)?;
        let port = |text: &str| {
            let (name, number) = match text.split_once('=') {
                Some((name, number)) => names::label("the port", name).map(|()| (name, number))?,
                None => ("", text),
            };
            Ok((name.to_owned(), number.parse().ok().filter(|it| *it > 0).ok_or_else(form)?))
        };
        Ok(Self {
            service: service.to_owned(),
            ports: ports.split(',').map(port).collect::<Result<_, String>>()?,
        })
    }
}

/// What a URL says.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Target {
    /// None: that of the pod, or of the context.
    pub(crate) namespace: Option<String>,
    pub(crate) prefix: String,
    pub(crate) context: Option<String>,
    pub(crate) kubeconfig: Option<PathBuf>,
    pub(crate) service: Option<Route>,
}

impl Target {
    pub(crate) fn parse(url: &StoreUrl) -> Result<Self, ConnectError> {
        let refused = |why| url.refused(why);
        let form = || {
            refused(String::from(
                "write k8s://NAMESPACE or k8s://NAMESPACE/PREFIX. The server and the login are \
                 those of the pod, or of a kubeconfig: ?kubeconfig=FILE&context=NAME",
            ))
        };
        url.check()?;
        let parts = url.parts().map_err(|_| form())?;
        let namespace = match &parts.hosts[..] {
            _ if parts.login.is_some() => return Err(form()),
            [] => None,
            [host] if host.port.is_none() && !host.name.contains('.') => Some(host.name.clone()),
            _ => return Err(form()),
        };
        namespace.iter().try_for_each(|it| names::label("the namespace", it)).map_err(refused)?;
        let prefix = parts.path.trim_end_matches('/').to_owned();
        if !prefix.is_empty() {
            names::label("the prefix", &prefix).map_err(refused)?;
        }
        let mut target = Self { namespace, prefix, ..Self::default() };
        for (name, value) in parts.settings {
            let was_given = match name.as_str() {
                "context" | "kubeconfig" if value.is_empty() => {
                    return Err(refused(format!("{name}= is empty: fill it in, or leave it out")));
                }
                "context" => target.context.replace(value).is_some(),
                "kubeconfig" => target.kubeconfig.replace(value.into()).is_some(),
                "service" => target.service.replace(value.parse().map_err(refused)?).is_some(),
                _ => {
                    let known = "context, kubeconfig, service and require";
                    return Err(refused(format!("it has another setting than {known}")));
                }
            };
            if was_given {
                return Err(refused(format!("{name} is given twice: take one out")));
            }
        }
        Ok(target)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(url: &str) -> Result<Target, String> {
        Target::parse(&url.into()).map_err(|error| error.to_string())
    }

    #[test]
    fn every_part_may_be_left_out() {
        assert_eq!(parse("k8s://"), Ok(Target::default()));
        assert_eq!(parse("k8s:///shop/").unwrap().prefix, "shop");
        let all =
            parse("kubernetes://prod/shop?context=admin@arn:aws:eks/x&kubeconfig=/a%20b").unwrap();
        assert_eq!(all.namespace.as_deref(), Some("prod"));
        assert_eq!(all.context.as_deref(), Some("admin@arn:aws:eks/x"));
        assert_eq!(all.kubeconfig, Some(PathBuf::from("/a b")));
    }

    #[test]
    fn what_cannot_be_meant_is_told_without_secrets() {
        for (url, told) in [
            ("k8s://10.0.0.1:6443", "k8s://NAMESPACE"),
            ("k8s://me:hunter2@prod", "k8s://NAMESPACE"),
            ("k8s://Prod", "small letters"),
            ("k8s://prod/a/b", "the prefix"),
            ("k8s://prod?token=hunter2", "another setting"),
            ("k8s://prod?context=", "is empty"),
            ("k8s://?service=web", "NAME:PORT"),
            ("k8s://?service=web:0", "NAME:PORT"),
            ("k8s://?service=web:1&service=web:2", "twice"),
        ] {
            let why = parse(url).unwrap_err();
            assert!(why.contains(told) && !why.contains("hunter2"), "{url}: {why}");
        }
    }
}
