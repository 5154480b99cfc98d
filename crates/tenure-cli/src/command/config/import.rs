//! `tenure config import`: copies keys from a running etcd.

use std::path::{Path, PathBuf};

use clap::Args;
use serde_json::json;
use tenure_command::{
    cluster_client::ClusterClient,
    error::{CliResult, Exit, Failure},
    help::{client_exits, epilogue},
    output::{Output, human::count, json},
};
use tenure_core::backend::{Login, StoreUrl};
use tenure_serve::etcd::{EtcdEntry, EtcdSource, read_all};

use super::{
    escape_line, lossy_text,
    records::{Precondition, put},
};

/// The default client port of etcd.
const DEFAULT_ETCD_PORT: u16 = 2379;
/// Maximum number of skipped keys to list by name.
const MAX_LISTED_KEYS: usize = 8;

/// Copy the keys of a running etcd
///
/// The import skips keys with a lease: their owners will recreate them. It keeps existing
/// settings unless you pass --overwrite.
#[derive(Debug, Args)]
#[command(after_help = epilogue(
    &[
        ("tenure config import http://127.0.0.1:2379", "everything"),
        ("tenure config import http://10.0.0.5:2379 --prefix /service/", "Patroni's keys"),
        ("tenure config import https://10.0.0.5:2379 --etcd-certs /etc/etcd/pki", "an encrypted one"),
    ],
    &client_exits(&[
        (Exit::Success, "copied"),
        (Exit::Conflict, "some exist here already and were left as they are"),
        (Exit::Denied, "a key cannot be imported; the message says which and why"),
        (Exit::NotFound, "etcd did not respond"),
    ]),
))]
pub(super) struct ImportArgs {
    /// Client URL of etcd
    #[arg(value_name = "http[s]://HOST:PORT")]
    // Not named `url`: that is the global flag for the election store.
    etcd: StoreUrl,
    /// For https: ca.crt, and tls.crt and tls.key if etcd asks for a certificate
    #[arg(long, value_name = "DIR")]
    etcd_certs: Option<PathBuf>,
    /// Log in to etcd as this user
    #[arg(long, value_name = "NAME:PASSWORD", env = "ETCDCTL_USER", hide_env_values = true)]
    etcd_user: Option<String>,
    /// Only keys that begin with this
    #[arg(long, value_name = "PREFIX", default_value = "")]
    prefix: String,
    /// Overwrite existing settings
    #[arg(long)]
    overwrite: bool,
}

pub(super) async fn run(client: &ClusterClient, args: &ImportArgs, output: Output) -> CliResult {
    let source = parse_source(args)?;
    let entries = read_all(&source, args.prefix.as_bytes()).await.map_err(|reason| {
        let advice = "check that etcd serves its clients there: etcdctl endpoint status; for a user, add \
                    --etcd-user, for an encrypted one --etcd-certs";
        Failure::new(Exit::NotFound, format!("cannot read the keys of {}", args.etcd), reason, advice)
    })?;
    if let Some(reserved) = entries.iter().find(|entry| !entry.lease && entry.key.starts_with(&[0]))
    {
        let reason = "Tenure reserves keys that begin with a zero byte";
        let message = format!("cannot copy {}", escape_line(&reserved.key));
        return Err(Failure::new(Exit::Denied, message, reason, "leave it out with --prefix"));
    }
    // Each key is a separate quorum write, so this may take a while.
    output.info(&format!("copying {} ...", count(entries.len(), "key")));
    let mut copied_count = 0_u64;
    let mut skipped_keys = Vec::new();
    let mut leased_count = 0_u64;
    for EtcdEntry { key, value, lease } in entries {
        if lease {
            leased_count += 1;
            continue;
        }
        let revision = (!args.overwrite).then(tenure_core::Revision::default);
        match put(client, &key, value, &Precondition { revision, required_tenure: None }).await {
            Ok(_) => copied_count += 1,
            Err(failure) if failure.exit == Exit::Conflict => skipped_keys.push(lossy_text(&key)),
            Err(failure) => return Err(copy_failure(&key, copied_count, failure)),
        }
    }
    if output.json {
        output.data(&json::text(
            &json!({ "copied": copied_count, "left": skipped_keys, "leased": leased_count }),
        ))?;
    }
    output.info(&format!("{} copied", count(to_usize(copied_count), "key")));
    if leased_count > 0 {
        output.info(&format!(
            "{} skipped: attached to a lease",
            count(to_usize(leased_count), "key")
        ));
    }
    if skipped_keys.is_empty() {
        return Ok(Exit::Success);
    }
    let more = match skipped_keys.len().saturating_sub(MAX_LISTED_KEYS) {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    skipped_keys.truncate(MAX_LISTED_KEYS);
    output.info(&format!("skipped existing keys: {}{more}", skipped_keys.join(", ")));
    Ok(Exit::Conflict)
}

fn to_usize(number: u64) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}

/// The error for a key that stopped the import. The keys before it were copied.
fn copy_failure(key: &[u8], copied_count: u64, failure: Failure) -> Failure {
    let message = format!("cannot copy {}", escape_line(key));
    let copied_text = count(to_usize(copied_count), "key");
    Failure {
        message,
        reason: format!("{}; {copied_text} copied before it", failure.reason),
        ..failure
    }
}

/// Whether the argument is a file, such as `settings.yaml`. Requires a dot or slash, because a host
/// may share its name with a program.
fn is_file(argument: &str) -> bool {
    argument.contains(['.', '/']) && Path::new(argument).is_file()
}

/// Parses the etcd address. Like a store URL, it may contain a password.
fn parse_source(args: &ImportArgs) -> CliResult<EtcdSource> {
    let invalid_url = |reason: &dyn std::fmt::Display| {
        let advice = "tenure config import http://127.0.0.1:2379";
        Failure::usage(format!("{} is not an etcd endpoint", args.etcd), reason, advice)
    };
    if is_file(args.etcd.expose()) {
        let reason = "it is a file, and this command copies keys from a running etcd";
        let advice = "to store a file as one setting: tenure config set NAME < FILE";
        let message = format!("{} is not an etcd endpoint", args.etcd.expose());
        return Err(Failure::usage(message, reason, advice));
    }
    let url = match (args.etcd.scheme(), args.etcd_certs.is_some()) {
        ("", true) => StoreUrl::from(format!("https://{}", args.etcd.expose())),
        ("", false) => StoreUrl::from(format!("http://{}", args.etcd.expose())),
        _ => args.etcd.clone(),
    };
    let parts = url.parts().map_err(|error| invalid_url(&error))?;
    let uses_tls = match parts.scheme.as_str() {
        "https" | "etcds" => true,
        "http" | "etcd" => false,
        _ => return Err(invalid_url(&"its scheme is not http, https, etcd or etcds")),
    };
    // Any member has all keys, so use the first.
    let host = parts.hosts.first().filter(|_| parts.path.is_empty());
    let host = host.ok_or_else(|| invalid_url(&"it takes a host and a port, and no path"))?;
    if uses_tls != args.etcd_certs.is_some() {
        return Err(Failure::usage(
            "https:// and --etcd-certs must be used together",
            "tenure verifies an encrypted etcd with the ca.crt in that directory",
            "tenure config import https://10.0.0.5:2379 --etcd-certs /etc/etcd/pki",
        ));
    }
    let flag_login = args.etcd_user.as_ref().map(|user| match user.split_once(':') {
        Some((name, secret)) => (name.to_owned(), Some(secret.to_owned())),
        None => (user.clone(), None),
    });
    let url_login = parts.login.map(|Login { user, password }| {
        (user, password.map(|password| password.expose().to_owned()))
    });
    let user = url_login.or(flag_login).map(|(name, secret)| {
        let secret = secret.ok_or_else(|| {
            let advice = "--etcd-user root:PASSWORD, or the same in ETCDCTL_USER";
            Failure::usage("missing password", "the user is not NAME:PASSWORD", advice)
        });
        secret.map(|secret| (name, secret))
    });
    let address = host.at(DEFAULT_ETCD_PORT);
    let certificates = args.etcd_certs.clone();
    Ok(EtcdSource { address, certificates, user: user.transpose()? })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn import(etcd: &str, user: Option<&str>) -> CliResult<EtcdSource> {
        let etcd = StoreUrl::from(etcd);
        let etcd_user = user.map(str::to_owned);
        let etcd_certs = None;
        let prefix = String::new();
        let overwrite = false;
        parse_source(&ImportArgs { etcd, etcd_certs, etcd_user, prefix, overwrite })
    }

    #[test]
    fn source_accepts_store_urls_and_errors_omit_the_password() {
        for (url, user) in [
            ("http://root:Qxv/W7zk@h:1,h2:1", None),
            ("etcd://h:1/", Some("root:Qxv/W7zk")),
            (" h:1\n", Some("root:Qxv/W7zk")),
        ] {
            let source = import(url, user).unwrap();
            assert_eq!(source.address, "h:1", "{url}");
            let user = source.user.unwrap();
            assert_eq!((user.0.as_str(), user.1.as_str()), ("root", "Qxv/W7zk"), "{url}");
        }
        assert_eq!(import("http://[::1]", None).unwrap().address, "[::1]:2379");
        for url in [
            "http://root:W7zk@h:1/path",
            "ftp://root:W7zk@h:1",
            "root:W7zk@h:x",
            "https://u:W7zk@h",
        ] {
            let Err(failure) = import(url, None) else { panic!("{url} was accepted") };
            assert!(!format!("{failure:?}").contains("W7zk"), "{failure:?}");
        }
        assert!(import("http://h", Some("root")).is_err());
    }

    /// Regression: the import looked for a host called `settings.yaml`.
    #[test]
    fn existing_file_is_not_treated_as_a_host() {
        let file = tempfile::Builder::new().suffix(".yaml").tempfile().unwrap();
        let Err(failure) = import(file.path().to_str().unwrap(), None) else { panic!("accepted") };
        assert!(
            failure.reason.contains("a file") && failure.advice.contains("< FILE"),
            "{failure:?}"
        );
        assert!(import("settings.yaml", None).is_ok(), "no such file exists");
    }
}
