//! `tenure config import`: what a running etcd holds.

use std::path::{Path, PathBuf};

use clap::Args;
use serde_json::json;
use tenure_command::{
    ask::Asker,
    error::{Exit, Failure, Outcome},
    help::{asking, epilogue},
    output::{Output, human::count, json},
};
use tenure_core::backend::{Login, StoreUrl};
use tenure_serve::etcd::{Kept, Source, read_all};

use super::{
    records::{Precondition, put},
    shown, text,
};

/// Where etcd serves its clients unless told otherwise.
const PORT: u16 = 2379;
/// So many keys are named that were left as they are.
const NAMED: usize = 8;

/// Copy the keys of a running etcd
///
/// The import skips keys with a lease: their owners write them again here. It keeps existing
/// settings unless you pass --overwrite.
#[derive(Debug, Args)]
#[command(after_help = epilogue(
    &[
        ("tenure config import http://127.0.0.1:2379", "everything"),
        ("tenure config import http://10.0.0.5:2379 --prefix /service/", "Patroni's keys"),
        ("tenure config import https://10.0.0.5:2379 --etcd-certs /etc/etcd/pki", "an encrypted one"),
    ],
    &asking(&[
        (Exit::Yes, "copied"),
        (Exit::Conflict, "some exist here already and were left as they are"),
        (Exit::Denied, "a key does not fit: the message says which, and why"),
        (Exit::NotFound, "etcd does not answer there"),
    ]),
))]
pub(super) struct ImportArgs {
    /// Where etcd serves its clients
    #[arg(value_name = "http[s]://HOST:PORT")]
    // No `url`: that is where elections are.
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

pub(super) async fn run(asker: &Asker, args: &ImportArgs, output: Output) -> Outcome {
    let source = source(args)?;
    let all = read_all(&source, args.prefix.as_bytes()).await.map_err(|why| {
        let next = "check that etcd serves its clients there: etcdctl endpoint status; for a user, add \
                    --etcd-user, for an encrypted one --etcd-certs";
        Failure::new(Exit::NotFound, format!("cannot read the keys of {}", args.etcd), why, next)
    })?;
    if let Some(own) = all.iter().find(|kept| !kept.lease && kept.key.starts_with(&[0])) {
        let why = "Tenure reserves keys that begin with a zero byte";
        let what = format!("cannot copy {}", shown(&own.key));
        return Err(Failure::new(Exit::Denied, what, why, "leave it out with --prefix"));
    }
    // Each is a write of the quorum: that may take a while.
    output.talk(&format!("copying {} ...", count(all.len(), "key")));
    let (mut copied, mut left, mut leased) = (0_u64, Vec::new(), 0_u64);
    for Kept { key, value, lease } in all {
        if lease {
            leased += 1;
            continue;
        }
        let revision = (!args.overwrite).then(tenure_core::Revision::default);
        match put(asker, &key, value, &Precondition { revision, leads: None }).await {
            Ok(_) => copied += 1,
            Err(failure) if failure.exit == Exit::Conflict => left.push(text(&key)),
            Err(failure) => return Err(stopped(&key, copied, failure)),
        }
    }
    if output.json {
        output.data(&json::text(&json!({ "copied": copied, "left": left, "leased": leased })))?;
    }
    output.talk(&format!("{} copied", count(number(copied), "key")));
    if leased > 0 {
        output.talk(&format!("{} left out: they end with a lease", count(number(leased), "key")));
    }
    if left.is_empty() {
        return Ok(Exit::Yes);
    }
    let more = match left.len().saturating_sub(NAMED) {
        0 => String::new(),
        more => format!(" and {more} more"),
    };
    left.truncate(NAMED);
    output.talk(&format!("left as they are here: {}{more}", left.join(", ")));
    Ok(Exit::Conflict)
}

fn number(number: u64) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}

/// Why a key was not copied, and those behind it. What came before it is here.
fn stopped(key: &[u8], copied: u64, failure: Failure) -> Failure {
    let what = format!("cannot copy {}", shown(key));
    let before = count(number(copied), "key");
    Failure { what, why: format!("{}; {before} copied before it", failure.why), ..failure }
}

/// Whether a file was given, as `settings.yaml`. Hosts have names like those of programs, too.
fn is_file(given: &str) -> bool {
    given.contains(['.', '/']) && Path::new(given).is_file()
}

/// What was given, in words that a person may write: as for elections, a password may be in it.
fn source(args: &ImportArgs) -> Outcome<Source> {
    let unclear = |why: &dyn std::fmt::Display| {
        let next = "tenure config import http://127.0.0.1:2379";
        Failure::usage(format!("{} is not where an etcd is", args.etcd), why, next)
    };
    if is_file(args.etcd.expose()) {
        let why = "it is a file, and this copies the keys of an etcd that runs";
        let next = "tenure config set NAME < FILE keeps what is in a file as one setting";
        return Err(Failure { next: String::from(next), ..unclear(&why) });
    }
    let url = match (args.etcd.scheme(), args.etcd_certs.is_some()) {
        ("", true) => StoreUrl::from(format!("https://{}", args.etcd.expose())),
        ("", false) => StoreUrl::from(format!("http://{}", args.etcd.expose())),
        _ => args.etcd.clone(),
    };
    let parts = url.parts().map_err(|error| unclear(&error))?;
    let encrypted = match parts.scheme.as_str() {
        "https" | "etcds" => true,
        "http" | "etcd" => false,
        other => return Err(unclear(&format!("{other}:// is something else"))),
    };
    // One member knows as much as all of them.
    let host = parts.hosts.first().filter(|_| parts.path.is_empty());
    let host = host.ok_or_else(|| unclear(&"it takes a host and a port, and no path"))?;
    if encrypted != args.etcd_certs.is_some() {
        return Err(Failure::usage(
            "https:// and --etcd-certs belong together",
            "tenure verifies an encrypted etcd with the ca.crt in that directory",
            "tenure config import https://10.0.0.5:2379 --etcd-certs /etc/etcd/pki",
        ));
    }
    let given = args.etcd_user.as_ref().map(|user| match user.split_once(':') {
        Some((name, word)) => (name.to_owned(), Some(word.to_owned())),
        None => (user.clone(), None),
    });
    let in_url = parts.login.map(|Login { user, password }| {
        (user, password.map(|password| password.expose().to_owned()))
    });
    let user = in_url.or(given).map(|(name, word)| {
        let word = word.ok_or_else(|| {
            let next = "--etcd-user root:PASSWORD, or the same in ETCDCTL_USER";
            Failure::usage("there is no password", "the user is not NAME:PASSWORD", next)
        });
        word.map(|word| (name, word))
    });
    let (address, certificates) = (host.at(PORT), args.etcd_certs.clone());
    Ok(Source { address, certificates, user: user.transpose()? })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn import(etcd: &str, user: Option<&str>) -> Outcome<Source> {
        let (etcd, etcd_user) = (StoreUrl::from(etcd), user.map(str::to_owned));
        let (etcd_certs, prefix, overwrite) = (None, String::new(), false);
        source(&ImportArgs { etcd, etcd_certs, etcd_user, prefix, overwrite })
    }

    #[test]
    fn an_etcd_is_named_as_for_elections_and_no_password_is_repeated() {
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
            let Err(failure) = import(url, None) else { panic!("{url} is taken") };
            assert!(!format!("{failure:?}").contains("W7zk"), "{failure:?}");
        }
        assert!(import("http://h", Some("root")).is_err());
    }

    /// Regression: the import looked for a host called `settings.yaml`.
    #[test]
    fn a_file_is_told_from_a_host() {
        let file = tempfile::Builder::new().suffix(".yaml").tempfile().unwrap();
        let Err(failure) = import(file.path().to_str().unwrap(), None) else { panic!("taken") };
        assert!(failure.why.contains("a file") && failure.next.contains("< FILE"), "{failure:?}");
        assert!(import("settings.yaml", None).is_ok(), "nothing of that name is there");
    }
}
