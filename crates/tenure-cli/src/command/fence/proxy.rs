//! `tenure fence proxy`: a fence in front of an HTTP server.

use std::{path::PathBuf, time::Duration};

use clap::Args;
use hyper::{Method, header::HeaderName};
use tenure_command::{
    args,
    error::{CliResult, Exit, Failure},
    global::GlobalArgs,
    help::epilogue,
    output::Output,
};

use crate::proxy::{self, Limits, ProxyConfig, Route, RoutingRules, Upstream};

/// Protect an HTTP server: forward only requests with the newest token
///
/// This is a reverse proxy. Clients send their fencing token in a header. Once the proxy has seen a
/// token, it rejects all lower ones, even after a crash. It cannot check requests that bypass it,
/// so make sure that only the proxy can reach the upstream.
///
/// A rejected request gets a JSON body, an error code in the Tenure-Fence header, and one of these
/// statuses: 412 stale token, 428 no token, 400 malformed token, 409 token of another election, 404
/// unguarded path, 413 body too long, 503 a request with an older token is still in progress
/// (retry). 502 and 504 mean that the proxy could not reach the upstream or got no response.
#[derive(Debug, Args)]
#[command(after_help = epilogue(
    &[
        ("tenure fence proxy --upstream http://127.0.0.1:9000 --state marks", "on 127.0.0.1:7480"),
        ("curl -H \"Tenure-Token: $TENURE_TOKEN\" -T report http://127.0.0.1:7480/report", ""),
        ("tenure fence proxy --upstream unix:/run/app.sock --open GET,HEAD", "reads need no token"),
        (
            "tenure fence proxy --upstream http://127.0.0.1:9000 --election /a=jobs/a --election /b=jobs/b",
            "",
        ),
    ],
    &[
        (Exit::Success, "stopped by a signal"),
        (Exit::Usage, "invalid command line"),
        (Exit::Unavailable, "--follow: the store at --url did not respond"),
        (Exit::Conflict, "the port or the state directory is in use"),
        (Exit::Denied, "no permission for the address or the state directory"),
        (Exit::Internal, "a stored token cannot be read or written"),
    ],
))]
pub(crate) struct ProxyArgs {
    /// Address of the service to protect: http://HOST:PORT or unix:PATH
    #[arg(long, value_name = "URL", value_parser = Upstream::parse)]
    upstream: Upstream,
    /// Address to listen on
    #[arg(long, value_name = "HOST:PORT", value_parser = args::host_port, default_value = "127.0.0.1:7480")]
    listen: String,
    /// The election whose leader may write to paths that start with PREFIX. Repeatable; the longest
    /// prefix wins
    #[arg(
        long = "election",
        value_name = "[/PREFIX=]NAME",
        value_parser = Route::parse,
        default_value = "default"
    )]
    elections: Vec<Route>,
    /// Request header that carries the fencing token
    #[arg(long, value_name = "NAME", value_parser = parse_header, default_value = "Tenure-Token")]
    token_header: HeaderName,
    /// HTTP methods that need no token, like GET,HEAD
    #[arg(long, value_name = "METHODS", value_delimiter = ',', value_parser = parse_method)]
    open: Vec<Method>,
    /// Watch the election at --url, and reject a former leader as soon as its successor is elected,
    /// without waiting for the successor's first request
    #[arg(long)]
    follow: bool,
    /// Local directory that stores each election's highest token, used by one proxy at a time
    /// [default: one per upstream, in your state directory]
    #[arg(long, value_name = "DIR")]
    state: Option<PathBuf>,
    /// How long a new leader's requests wait for the former leader's requests to finish
    #[arg(long, value_name = "DUR", value_parser = args::duration, default_value = "5s")]
    drain: Duration,
    /// Idle timeout for the upstream, and for a client that is sending a request
    #[arg(long = "patience", value_name = "DUR", value_parser = args::positive_duration,
          default_value = "30s")]
    idle_timeout: Duration,
    /// Maximum size of a request body. Bodies are streamed, not buffered
    #[arg(long, value_name = "SIZE", value_parser = args::size, default_value = "1GiB")]
    max_body: u64,
    /// Maximum number of open connections; further clients wait
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..), default_value_t = 256)]
    connections: u16,
    /// Serve /livez, /readyz and /metrics on this address
    #[arg(long, value_name = "HOST:PORT", value_parser = args::host_port)]
    status: Option<String>,
    /// Allow listening on an address that other machines can reach. Any of them can then lock out
    /// the leader by sending a high token
    #[arg(long)]
    insecure_listen: bool,
}

pub(crate) fn run(args: ProxyArgs, global: &GlobalArgs, output: Output) -> CliResult {
    for address in [Some(&args.listen), args.status.as_ref()].into_iter().flatten() {
        if !args.insecure_listen && !tenure_quorum::client::is_loopback(address) {
            return Err(Failure::usage(
                format!("{address} is reachable from other machines"),
                "connections are neither encrypted nor authenticated: every machine that reaches \
                 the proxy can send a high token and lock out the leader",
                "listen on 127.0.0.1, or, on a trusted network, add \
                 --insecure-listen",
            ));
        }
    }
    for (index, route) in args.elections.iter().enumerate() {
        let earlier_routes = &args.elections[..index];
        let conflicts =
            |other: &&Route| other.election == route.election || other.prefix == route.prefix;
        if let Some(other) = earlier_routes.iter().find(conflicts) {
            return Err(Failure::usage(
                format!(
                    "{}={} and {}={} conflict with each other",
                    other.prefix, other.election, route.prefix, route.election
                ),
                "a prefix belongs to one election, and an election guards one prefix",
                "give one of them, or run a second proxy",
            ));
        }
    }
    let header = args.token_header;
    let open_methods = args.open;
    let settings = ProxyConfig {
        upstream: args.upstream,
        listen: args.listen,
        status_addr: args.status,
        rules: RoutingRules { routes: args.elections, header, open_methods },
        state_dir: args.state,
        follow: args.follow,
        limits: Limits {
            drain_timeout: args.drain,
            idle_timeout: args.idle_timeout,
            max_body_len: args.max_body,
            max_connections: usize::from(args.connections),
        },
    };
    tenure_command::runtime::block_on(proxy::run(settings, global, output))
}

fn parse_header(text: &str) -> Result<HeaderName, String> {
    let reserved = ["host", "content-length", "connection", "transfer-encoding", "expect"];
    match text.parse::<HeaderName>() {
        Ok(name) if reserved.contains(&name.as_str()) => {
            Err(format!("{text:?} is a reserved header"))
        }
        Ok(name) => Ok(name),
        Err(_) => Err(format!("{text:?} is not a valid header name")),
    }
}

fn parse_method(text: &str) -> Result<Method, String> {
    let safe_methods = ["GET", "HEAD", "OPTIONS", "TRACE", "PROPFIND", "REPORT", "SEARCH"];
    if safe_methods.contains(&text) {
        text.parse().map_err(|_| format!("{text:?} is not a method"))
    } else {
        Err(format!("{text:?} is not one of {}, which change nothing", safe_methods.join(", ")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_safe_methods_and_unreserved_headers_are_accepted() {
        assert!(
            parse_method("GET").is_ok()
                && parse_method("PUT").is_err()
                && parse_method("get").is_err()
        );
        assert!(
            parse_header("X-My-Token").is_ok()
                && parse_header("Host").is_err()
                && parse_header("a b").is_err()
        );
    }
}
