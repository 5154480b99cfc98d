//! No message shows a password, however the URL is mistyped.
//!
//! PostgreSQL and Redis run, because their errors quote what they were sent. The other stores are down.

use std::{fs, path::Path};

use tenure_core::backend::StoreUrl;
use tenure_quorum::client::{Endpoint, QuorumUrl};
use tenure_test_support::free_port;
use tenure_testkit::servers::{Postgres, Redis};
use tenure_world::Rng;

use super::services::start_agent;
use crate::support::{prometheus::poll_until, tenure};

/// Selects other URLs than those of the default seed.
const SEED_VAR: &str = "MISTYPED_URLS_SEED";
const URLS_PER_STORE: usize = 40;

const COMMANDS: [&str; 9] = [
    "lock a -vv --wait 100ms -- true",
    "lock a --log-format json --wait 100ms -- true",
    "run a --dry-run -- true",
    "leader a --json",
    "status",
    "ls",
    "check a",
    "cluster status",
    "doctor --json",
];

/// A well-formed URL without a login, in the pieces between which a password may end up.
struct Store {
    scheme: &'static str,
    host: String,
    path: String,
    settings: Vec<String>,
}

impl Store {
    /// Whether a mistyped URL can reach no other server than this one, and needs no DNS lookup.
    fn is_only_target_of(&self, url: &str) -> bool {
        let url = StoreUrl::from(url);
        if let Ok(quorum) = QuorumUrl::parse(url.expose()) {
            let is_other = |it: &Endpoint| matches!(it, Endpoint::Tcp(host) if *host != self.host);
            return !quorum.endpoints.iter().any(is_other);
        }
        let Ok(parts) = url.parts() else { return true };
        let hosts = Vec::from_iter(parts.hosts.iter().map(|host| host.at(0)));
        self.scheme == "k8s" || hosts.join(",") == self.host
    }

    /// A URL with the password in it, and one mistake.
    fn mistype(&self, password: &str, rng: &mut Rng) -> String {
        let Self { scheme, host, path, settings } = self;
        let query = settings.concat();
        let url = format!("{scheme}://{host}{path}{query}");
        match rng.below(10) {
            0 => match rng.below(5) {
                0 => format!(r#"{{"username":"app","password":"{password}","host":"{host}"}}"#),
                1 => format!(r#"{{"password":"{password}","url":"{url}"}}"#),
                2 => format!("redis-cli -a {password} -u {url}"),
                3 => format!("app:{password}@{url}"),
                _ => password.to_owned(),
            },
            1 => {
                let slashes = rng.pick(&[":/", "//", ":", ";//", "::/", " ://", "x://"]);
                format!("{scheme}{slashes}app:{password}@{host}{path}{query}")
            }
            2 | 3 if !host.is_empty() => {
                let colon = rng.pick(&[":", ":", ";", " ", "=", "%3A", "::"]);
                let at = rng.pick(&["@", "@", "@@", " @", "@ "]);
                format!("{scheme}://app{colon}{password}{at}{host}{path}{query}")
            }
            _ => {
                let separator = rng.pick(&["&", "&", ";", "?", ",", " ", "#", "/", "", "%3F"]);
                let name = rng.pick(&["password", "password", "Pwd", "sentinel_password"]);
                let mut pieces = Vec::from_iter([host, path].into_iter().chain(settings).cloned());
                let index = rng.index(pieces.len());
                pieces[index] += &format!("{separator}{name}={password}");
                format!("{scheme}://{}", pieces.concat())
            }
        }
    }
}

fn stores(dir: &Path, postgres: u16, redis: u16) -> Vec<Store> {
    let at = |port: u16| format!("127.0.0.1:{port}");
    let (postgres, redis, down) = (at(postgres), at(redis), at(free_port().unwrap()));
    let kubeconfig = format!(
        "current-context: c\n\
         contexts: [{{name: c, context: {{cluster: c, user: u}}}}]\n\
         clusters: [{{name: c, cluster: {{server: 'http://{down}'}}}}]\n\
         users: [{{name: u, user: {{}}}}]\n"
    );
    fs::write(dir.join("kubeconfig"), kubeconfig).unwrap();
    let stores: [(_, &str, _, &[&str]); 13] = [
        ("postgres", &postgres, "/postgres", &["?user=postgres", "&schema=public"]),
        ("jdbc:postgresql", &postgres, "/postgres", &["?user=postgres", "&options=-c%20jit%3Doff"]),
        ("postgres", &down, "/app", &["?sslmode=verify-ca", "&sslrootcert=DIR/ca"]),
        ("redis", &redis, "/0", &["?prefix=app", "&require=push"]),
        ("rediss", &down, "", &["?ca=DIR/ca"]),
        ("redis+sentinel", &redis, "/main", &["?db=1"]),
        ("redis+unix", "", "DIR/redis.sock", &["?db=1"]),
        ("etcds", &down, "/", &["?prefix=app/", "&ca=DIR/ca"]),
        ("zk", &down, "/jobs", &["?tick=200ms"]),
        ("k8s", "prod", "/shop", &["?context=c", "&kubeconfig=DIR/kubeconfig"]),
        ("tenure", &down, "", &["?cluster=0123456789abcdef", "&certs=DIR/certs"]),
        ("tenure+unix", "", "DIR/node.sock", &[]),
        ("file", "", "DIR/locks", &["?also=DIR/old"]),
    ];
    let expand = |text: &str| text.replace("DIR", dir.to_str().unwrap());
    Vec::from_iter(stores.map(|(scheme, host, path, settings)| Store {
        scheme,
        host: host.to_owned(),
        path: expand(path),
        settings: settings.iter().copied().map(expand).collect(),
    }))
}

/// Two words that occur in no message, even in lower case.
fn secret_words(rng: &mut Rng) -> [String; 2] {
    [(); 2].map(|()| (0..7).map(|_| rng.pick(&['Q', 'x', 'Z', 'j', 'K', 'w', '7'])).collect())
}

#[test]
fn no_message_shows_the_password_of_a_mistyped_url() {
    let dir = tempfile::tempdir().unwrap();
    let postgres = Postgres::start(&[]).unwrap();
    let redis = Redis::start(dir.path(), &[]).unwrap();
    let mut rng = Rng::new(std::env::var(SEED_VAR).map_or(1, |seed| seed.parse().unwrap()));
    let mut leaks = Vec::new();
    for store in stores(dir.path(), postgres.port(), redis.port()) {
        let urls = std::iter::repeat_with(|| {
            let words = secret_words(&mut rng);
            let punctuation = ["", "", "&", "/", "@", "#", "?", ";", ":", "=", ",", " ", "%", "\""];
            let password = words.join(rng.pick(&punctuation));
            (store.mistype(&password, &mut rng), words, rng.pick(&COMMANDS), rng.percent(10))
        });
        let urls = urls.filter(|(url, ..)| store.is_only_target_of(url));
        for (url, words, args, is_stray) in urls.take(URLS_PER_STORE) {
            // Without a scheme, a stray argument cannot be told from a name or a command.
            let command = if is_stray && url.starts_with(&format!("{}://", store.scheme)) {
                tenure("leader a").arg(&url)
            } else {
                tenure(&format!("--timeout 150ms {args}")).env("TENURE_URL", &url)
            };
            let command = command.env("KUBECONFIG", dir.path().join("kubeconfig"));
            let output = command.run();
            let printed = format!("{}{}", output.out, output.err);
            if words.iter().any(|word| printed.to_lowercase().contains(&word.to_lowercase())) {
                leaks.push(format!("{args} with {url}\n{printed}"));
            }
        }
    }
    assert!(leaks.is_empty(), "{} leaks:\n{}", leaks.len(), leaks.join("\n"));
}

/// Regression: `/readyz`, which needs no credentials, showed the password.
#[test]
fn readiness_shows_no_password() {
    let dir = tempfile::tempdir().unwrap();
    let url = format!("postgres://127.0.0.1:{}/app&password=W7zk", free_port().unwrap());
    let (agent, web) = start_agent(&url, dir.path());
    let body = poll_until("the reason", || {
        Some(web.get("/readyz").text).filter(|body| body.contains("postgres://"))
    });
    let printed = body + &agent.stderr();
    assert!(printed.contains("/app&...") && !printed.contains("W7zk"), "{printed}");
}

/// A name that looks like a typo may be intended, so it works, and the command gets it unchanged.
#[test]
fn unusual_directory_works_and_is_passed_on_but_not_shown() {
    let dir = tempfile::tempdir().unwrap();
    let url = format!("file://{}/locks&password=W7zk", dir.path().display());
    let output = tenure("lock a -vv -- printenv TENURE_URL").url(&url).ok();
    assert_eq!(output.out.trim_end(), url);
    let printed = output.err + &tenure("doctor").url(&url).run().out;
    assert!(printed.contains("password=... is local") && !printed.contains("W7zk"), "{printed}");
}
