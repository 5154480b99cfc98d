//! Parses etcd URLs: `etcd://user:password@host:port,host:port?prefix=tenure/`.

use tenure_core::backend::{ConnectError, Host, Login, Secret, StoreUrl};
use tenure_tls::TlsFiles;

const DEFAULT_PORT: u16 = 2379;
const DEFAULT_PREFIX: &str = "tenure/";

/// A parsed etcd URL.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct EtcdConfig {
    /// `host:port` of each member.
    pub(crate) members: Vec<String>,
    pub(crate) credentials: Option<Credentials>,
    pub(crate) prefix: String,
    /// `None` for plaintext connections.
    pub(crate) tls: Option<TlsFiles>,
}

/// A user and a password.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Credentials {
    pub(crate) user: String,
    pub(crate) password: Secret,
}

impl EtcdConfig {
    /// # Errors
    /// [`ConnectError::Url`], without the password.
    pub(crate) fn parse(url: &StoreUrl) -> Result<Self, ConnectError> {
        let invalid_url = |reason: &str| {
            url.refused(format!("{reason}, for example etcd://10.0.0.1:2379,10.0.0.2:2379"))
        };
        let parts = url.parts()?;
        // Like etcdctl, accept http and https.
        let uses_tls = matches!(parts.scheme.as_str(), "etcds" | "https");
        let mut hosts = parts.hosts;
        if !parts.path.is_empty() {
            let reason = "a path is not allowed; set the key prefix with ?prefix=PREFIX";
            hosts.extend(hosts_after_slash(&parts.path).ok_or_else(|| invalid_url(reason))?);
        }
        let credentials = match parts.login {
            None => None,
            Some(Login { user, password: Some(password) }) if !user.is_empty() => {
                Some(Credentials { user, password })
            }
            Some(_) => return Err(invalid_url("expected user:password before the @")),
        };
        let mut config = Self {
            members: hosts.iter().map(|host| host.at(DEFAULT_PORT)).collect(),
            credentials,
            prefix: String::from(DEFAULT_PREFIX),
            tls: uses_tls.then(TlsFiles::default),
        };
        config.apply_settings(parts.settings).map_err(|reason| url.refused(reason))?;
        Ok(config)
    }

    fn apply_settings(&mut self, settings: Vec<(String, String)>) -> Result<(), String> {
        let mut certificate = None;
        let mut key = None;
        for (name, value) in settings {
            match (name.as_str(), &mut self.tls) {
                ("prefix", _) if value.is_empty() => {
                    return Err(String::from(
                        "the prefix is empty; elections need keys of their own",
                    ));
                }
                ("prefix", _) => self.prefix = value,
                ("ca", Some(tls)) => tls.ca = Some(value.into()),
                ("cert", Some(_)) => certificate = Some(value.into()),
                ("key", Some(_)) => key = Some(value.into()),
                ("ca" | "cert" | "key", None) => {
                    return Err(format!("{name}= requires etcds://, not etcd://"));
                }
                _ => {
                    return Err(format!(
                        "there is no setting {name:?}; the settings are prefix, and ca, cert and \
                         key (files, with etcds)"
                    ));
                }
            }
        }
        match (certificate, key, &mut self.tls) {
            (Some(certificate), Some(key), Some(tls)) => tls.identity = Some((certificate, key)),
            (None, None, _) => {}
            _ => return Err(String::from("cert= and key= must be given together")),
        }
        Ok(())
    }

    /// Names the cluster in messages.
    pub(crate) fn label(&self) -> String {
        format!("etcd at {}", self.members.join(", "))
    }
}

/// Parses the remaining members when the first one has a trailing slash, as is common in endpoint
/// lists: `http://a:2379/,http://b:2379/`.
fn hosts_after_slash(path: &str) -> Option<Vec<Host>> {
    let remaining = path.strip_prefix(',')?.replace("/,", ",");
    let remaining = StoreUrl::from(format!("etcd://{remaining}")).parts().ok()?;
    let only_hosts =
        remaining.path.is_empty() && remaining.login.is_none() && remaining.settings.is_empty();
    only_hosts.then_some(remaining.hosts)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parsed(url: &str) -> EtcdConfig {
        EtcdConfig::parse(&StoreUrl::from(url)).unwrap_or_else(|error| panic!("{url}: {error}"))
    }

    #[test]
    fn parses_full_url() {
        let url = "etcds://u%40x:p%3Aw@h1:1,[::1],h3/?prefix=a%2Fb/&ca=/c.pem&cert=/d&key=/e";
        let config = parsed(url);
        assert_eq!(config.members, ["h1:1", "[::1]:2379", "h3:2379"]);
        let credentials = config.credentials.unwrap();
        assert_eq!((credentials.user.as_str(), credentials.password.expose()), ("u@x", "p:w"));
        assert_eq!(config.prefix, "a/b/");
        let identity = Some(("/d".into(), "/e".into()));
        assert_eq!(config.tls, Some(TlsFiles { ca: Some("/c.pem".into()), identity }));
        let plain = parsed("http://h1:2379,http://h2:2379");
        assert_eq!((plain.members.join(" "), plain.tls), (String::from("h1:2379 h2:2379"), None));
        assert!(parsed("https://h1:2379").tls.is_some());
        for url in
            ["http://h1:2379/,http://h2/,http://[::1]/", "http://h1/,http://h2,[::1]/?prefix=a"]
        {
            assert_eq!(parsed(url).members, ["h1:2379", "h2:2379", "[::1]:2379"], "{url}");
        }
    }

    #[test]
    fn url_errors_omit_the_password() {
        for (url, reason) in [
            ("etcd://u:secret@", "where its password ends"),
            ("etcd://u:secret@h:0", "where its password ends"),
            ("etcd://secret@h", "user:password"),
            ("etcd://u:secret@h/jobs", "?prefix="),
            ("etcd://u:secret@h/,b/jobs", "?prefix="),
            ("etcd://h/,", "?prefix="),
            ("etcd://u:secret@h?ttl=5", "no setting \"ttl\""),
            ("etcd://u:secret@h?ca=/x", "requires etcds"),
            ("etcds://u:secret@h?cert=/x", "given together"),
            ("etcd://u:secret@h?prefix=", "prefix is empty"),
        ] {
            let error = EtcdConfig::parse(&StoreUrl::from(url)).unwrap_err().to_string();
            assert!(error.contains(reason), "{url}: {error}");
            assert!(!error.contains("secret"), "{error}");
        }
        let debug = format!("{:?}", parsed("etcd://u:secret@h"));
        assert!(!debug.contains("secret"), "{debug}");
    }

    #[test]
    fn fuzz_etcd_url() {
        let corpus = [
            "etcds://me:hunter2@a:1,[::1]/?prefix=a%2Fb/&ca=/ca&cert=/cert&key=/key",
            "http://a:2379/,http://b/",
        ];
        tenure_fuzz::fuzz_store_urls(&corpus, EtcdConfig::parse);
    }
}
