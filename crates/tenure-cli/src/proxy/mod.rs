//! A reverse proxy that enforces fencing tokens for an HTTP service that knows nothing about them.
//!
//! `rules.rs` finds a request's election and token, and `admission.rs` decides whether to admit it.
//! Neither does I/O. `gate.rs` persists the high-water mark, `forward.rs` proxies one request, and
//! `server.rs` accepts connections.
//!
//! When a newer token arrives while requests are in flight:
//! - No new request with an older token is admitted.
//! - Requests that have not been received completely are aborted, because their sender no longer
//!   leads. The upstream sees a truncated request.
//! - If the upstream already has a complete request, the newer request waits for its response, up
//!   to the drain timeout, and then gets a 503. An unresponsive upstream is disconnected after the
//!   idle timeout, so this cannot go on forever.
//! - Responses that are still being delivered are aborted after the drain timeout.

mod admission;
mod bodies;
mod follow;
mod forward;
mod gate;
mod path;
mod rejection;
mod request_log;
mod rules;
mod server;
mod status;
mod upstream;

use std::{
    fs::{self, File},
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use rustix::fs::{FlockOperation, flock};
use serde_json::json;
use tenure_command::{
    dirs,
    error::{CliResult, Exit, Failure},
    global::GlobalArgs,
    log::VERSION,
    output::{Output, json, queue},
    runtime::StopSignals,
};
use tenure_core::ElectionName;
use tokio::sync::Semaphore;

use gate::Gate;
use request_log::RequestLog;
pub(crate) use rules::{Route, RoutingRules};
use status::RequestCounters;
pub(crate) use upstream::Upstream;

/// The proxy's command-line options.
#[derive(Debug)]
pub(crate) struct ProxyConfig {
    pub(crate) upstream: Upstream,
    pub(crate) listen: String,
    /// The listen address for probes and metrics.
    pub(crate) status_addr: Option<String>,
    pub(crate) rules: RoutingRules,
    /// The directory that holds each election's high-water mark, the highest token seen.
    pub(crate) state_dir: Option<PathBuf>,
    pub(crate) follow: bool,
    pub(crate) limits: Limits,
}

/// Timeouts and size limits.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Limits {
    /// How long to wait for in-flight requests with an older token.
    pub(crate) drain_timeout: Duration,
    /// How long the upstream, or a client in the middle of a request, may be idle.
    pub(crate) idle_timeout: Duration,
    /// Maximum size of a request body, in bytes.
    pub(crate) max_body_len: u64,
    /// Maximum number of concurrent connections. Further clients wait.
    pub(crate) max_connections: usize,
}

/// State shared by all requests.
#[derive(Debug)]
struct Proxy {
    upstream: Upstream,
    rules: RoutingRules,
    gates: Vec<Arc<Gate>>,
    limits: Limits,
    counts: RequestCounters,
    log: Mutex<RequestLog>,
    /// Limits concurrent requests. A request keeps its permit until the upstream responds, even if
    /// its client disconnects.
    request_permits: Arc<Semaphore>,
}

/// Runs the proxy until it receives a stop signal.
pub(crate) async fn run(config: ProxyConfig, global: &GlobalArgs, output: Output) -> CliResult {
    let mut signals = StopSignals::listen()?;
    queue::enable();
    let dir = config.state_dir.unwrap_or_else(|| default_dir(&config.upstream));
    let _dir_lock = lock_dir(&dir)?;
    let gates: CliResult<Vec<_>> = config
        .rules
        .elections()
        .map(|election| open_gate(&dir, election, config.limits.drain_timeout))
        .collect();
    let proxy = Arc::new(Proxy {
        upstream: config.upstream,
        rules: config.rules,
        gates: gates?,
        limits: config.limits,
        counts: RequestCounters::default(),
        log: Mutex::default(),
        request_permits: Arc::new(Semaphore::new(config.limits.max_connections)),
    });
    let listener = server::bind(&config.listen, "--listen").await?;
    let local_addr = listener.local_addr().map_err(|error| listen_error(&config.listen, &error))?;
    if let Some(address) = &config.status_addr {
        status::start(server::bind(address, "--status").await?, Arc::clone(&proxy));
    }
    let _elector =
        if config.follow { Some(follow::start(&proxy.gates, global).await?) } else { None };
    print_ready(&proxy, local_addr, &dir, output)?;
    let signal = tokio::select! {
        name = signals.recv() => name,
        never = server::serve(listener, &proxy) => match never {},
    };
    tracing::info!(reason = signal, "shutting down, draining requests");
    tokio::select! {
        () = server::wait_until_drained(&proxy) => {}
        _ = signals.recv() => {}
        () = tokio::time::sleep(config.limits.drain_timeout) => {}
    }
    Ok(Exit::Success)
}

fn print_ready(
    proxy: &Proxy,
    local_addr: std::net::SocketAddr,
    dir: &Path,
    output: Output,
) -> CliResult<()> {
    let newest_tokens =
        proxy.gates.iter().map(|gate| (gate.election().as_str(), gate.newest_token().get()));
    if output.json {
        let newest_tokens: serde_json::Map<_, _> =
            newest_tokens.map(|(name, token)| (name.to_owned(), token.into())).collect();
        let line = json!({
            "v": json::VERSION, "event": "listening", "listen": local_addr.to_string(),
            "upstream": proxy.upstream.to_string(), "state": dir, "newest": newest_tokens,
        });
        return output.data(&json::text(&line));
    }
    tracing::info!(http = %format!("http://{local_addr}"), upstream = %proxy.upstream, version = VERSION, "listening");
    for (election, token) in newest_tokens {
        match token {
            0 => {
                tracing::warn!(election, state = %dir.display(), "no stored token found in --state, accepting any token");
            }
            _ => tracing::info!(election, token, "loaded the highest token"),
        }
    }
    Ok(())
}

/// Locks the state directory. If two proxies shared a mark, each would admit requests that the
/// other rejects.
fn lock_dir(dir: &Path) -> CliResult<File> {
    let dir_error = |error: &io::Error| {
        let summary = format!("cannot use the state directory {}", dir.display());
        Failure::io(summary, error, "use another directory with --state, on a local file system")
    };
    fs::create_dir_all(dir).map_err(|error| dir_error(&error))?;
    let mut options = File::options();
    let lock = options.create(true).truncate(false).write(true).open(dir.join("lock"));
    let lock = lock.map_err(|error| dir_error(&error))?;
    match flock(&lock, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(lock),
        Err(rustix::io::Errno::WOULDBLOCK) => Err(Failure::new(
            Exit::Conflict,
            format!("the state directory {} is in use", dir.display()),
            "another proxy uses it, and two proxies cannot fence each other's requests",
            "send all requests through that one, or guard another resource with another --state",
        )),
        Err(error) => Err(dir_error(&error.into())),
    }
}

fn open_gate(dir: &Path, election: &ElectionName, drain_timeout: Duration) -> CliResult<Arc<Gate>> {
    let path = dir.join(file_name(election));
    let gate = Gate::open(path, election.clone(), drain_timeout);
    gate.map(Arc::new).map_err(|error| {
        let summary = format!("cannot read the stored token of {election}");
        Failure::new(
            Exit::Internal,
            summary,
            error,
            "fix that, or use another directory with --state",
        )
    })
}

/// Percent-encodes everything except letters, digits, dots, dashes and underscores.
fn file_name(election: &ElectionName) -> String {
    let mut name = String::from("mark-");
    for byte in election.as_str().bytes() {
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'.' | b'-' | b'_' => {
                name.push(char::from(byte));
            }
            other => name.push_str(&format!("%{other:02X}")),
        }
    }
    name
}

/// The upstream's own directory, or else an existing one of another spelling of its address.
fn default_dir(upstream: &Upstream) -> PathBuf {
    let own = dir_named_after(upstream);
    if own.exists() {
        return own;
    }
    upstream.aliases().iter().map(dir_named_after).find(|dir| dir.exists()).unwrap_or(own)
}

fn dir_named_after(upstream: &Upstream) -> PathBuf {
    let sanitize = |c: char| if c.is_ascii_alphanumeric() || c == '.' { c } else { '_' };
    let name: String = upstream.to_string().chars().map(sanitize).collect();
    dirs::elections_dir().with_file_name("fences").join(name)
}

fn listen_error(address: &str, error: &io::Error) -> Failure {
    let exit = Exit::from_bind_error(error);
    let advice = if address.contains(":7480 ") {
        "the web page of tenure dev or of a node may be there: use another port, like --listen 127.0.0.1:7481"
    } else {
        "stop the process that uses the port, or use another address"
    };
    Failure::new(exit, format!("cannot listen on {address}"), error, advice)
}
