//! Health checks: `--check` as a command, an HTTP request or a TCP connection.

use std::{process::Stdio, time::Duration};

use http_body_util::Empty;
use hyper::{
    Request, Uri,
    body::Bytes,
    client::conn::http1,
    header::{HOST, USER_AGENT},
};
use hyper_util::rt::TokioIo;
use tokio::{net::TcpStream, process::Command, time::timeout};

use crate::{
    args,
    command_line::{self, CommandLine},
};

/// A health check.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Check {
    /// Passes if the program exits with 0.
    Command(CommandLine),
    /// `http://` passes with a status from 200 to 399, and `tcp://` if a connection is accepted.
    Probe(Uri),
}

/// Parses the value of `--check`.
pub fn parse(text: &str) -> Result<Check, String> {
    let url = args::trimmed(text);
    let is_scheme = |scheme: &str| scheme.chars().all(|c| c.is_ascii_alphanumeric() || c == '+');
    let Some((scheme, rest)) = url.split_once("://").filter(|(scheme, _)| is_scheme(scheme)) else {
        let address = url.split(['/', '?']).next().unwrap_or_default();
        if args::host_port(address).is_ok() {
            return Err(format!(
                "an address needs a scheme: tcp://{address} or http://{address}/PATH"
            ));
        }
        return command_line::parse(text).map(Check::Command);
    };
    let scheme = scheme.to_ascii_lowercase();
    let uri: Uri =
        format!("{scheme}://{rest}").parse().map_err(|error| format!("invalid URL: {error}"))?;
    let authority = uri.authority().map_or("", |authority| authority.as_str());
    let has_valid_port =
        uri.port().is_some() || (scheme == "http" && uri.host() == Some(authority));
    match scheme.as_str() {
        "http" | "tcp" if authority.contains('@') => {
            Err(String::from("a URL with a login is not supported; use a command such as curl"))
        }
        "http" | "tcp" if has_valid_port && uri.host().is_some_and(|host| !host.is_empty()) => {
            Ok(Check::Probe(uri))
        }
        "http" | "tcp" => {
            Err(format!("expected a host and a port, as in {scheme}://127.0.0.1:8080"))
        }
        _ => Err(format!("{scheme}:// is not supported; use http://, tcp://, or a command")),
    }
}

impl Check {
    /// Runs the check once; the error says why it failed. A command that is too slow is killed.
    pub async fn run(&self, time_limit: Duration) -> Result<(), String> {
        let result = match self {
            Self::Command(command) => timeout(time_limit, execute(command)).await,
            Self::Probe(uri) => timeout(time_limit, probe(uri)).await,
        };
        result.map_err(|_| format!("timed out after {time_limit:?}"))?
    }
}

async fn execute(CommandLine(argv): &CommandLine) -> Result<(), String> {
    let mut command = Command::new(&argv[0]);
    crate::login::prepare_child(command.as_std_mut());
    // Redirect the check's stdout to stderr: this process's stdout is reserved for events.
    command.args(&argv[1..]).stdin(Stdio::null()).stdout(std::io::stderr()).kill_on_drop(true);
    match command.status().await {
        Ok(status) if status.success() => Ok(()),
        Ok(status) => Err(format!("{}: {status}", argv[0])),
        Err(error) => Err(format!("cannot start {}: {error}", argv[0])),
    }
}

/// Sends one probe, without a time limit.
pub async fn probe(uri: &Uri) -> Result<(), String> {
    // The query may hold a token.
    let url = uri.to_string();
    let url = url.split('?').next().unwrap_or_default();
    let describe_error = |error: &dyn std::fmt::Display| format!("{url}: {error}");
    let address = format!("{}:{}", uri.host().unwrap_or_default(), uri.port_u16().unwrap_or(80));
    let stream = TcpStream::connect(&address).await.map_err(|error| describe_error(&error))?;
    if uri.scheme_str() == Some("tcp") {
        return Ok(());
    }
    let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    let request = Request::get(format!("{}{query}", uri.path()))
        .header(HOST, uri.authority().map_or("", |authority| authority.as_str()))
        .header(USER_AGENT, "tenure-check")
        .body(Empty::<Bytes>::new())
        .map_err(|error| describe_error(&error))?;
    let handshake = http1::handshake(TokioIo::new(stream)).await;
    let (mut sender, connection) = handshake.map_err(|error| describe_error(&error))?;
    // Drive the connection; `send_request` returns its errors.
    let drive = async {
        let _ = connection.await;
        std::future::pending().await
    };
    let response = tokio::select! {
        response = sender.send_request(request) => response,
        never = drive => never,
    };
    match response.map_err(|error| describe_error(&error))?.status() {
        status if status.is_success() || status.is_redirection() => Ok(()),
        status => Err(describe_error(&status)),
    }
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncReadExt, AsyncWriteExt},
        net::TcpListener,
    };

    use super::*;

    const TIME_LIMIT: Duration = Duration::from_secs(20);

    #[test]
    fn urls_are_probes_and_everything_else_is_a_command() {
        for url in ["http://localhost/up?a=1&b=2", "HTTP://[::1]:80", " tcp://db:5432\r\n"] {
            assert!(matches!(parse(url), Ok(Check::Probe(_))), "{url}");
        }
        assert!(matches!(parse("curl -f https://localhost/"), Ok(Check::Command(_))));
        assert!(matches!(parse("probe db:5432"), Ok(Check::Command(_))));
        for address in ["127.0.0.1:8080", "localhost:80/up", "[::1]:80"] {
            assert!(parse(address).is_err_and(|error| error.contains("tcp://")), "{address}");
        }
        for url in
            ["tcp://db", "http://", "http://a:99999", "https://a", "http://u:p@a", "udp://a:1"]
        {
            assert!(parse(url).is_err(), "{url}");
        }
    }

    #[tokio::test]
    async fn http_probe_passes_below_status_400() {
        for (status, passes) in [(200, true), (302, true), (404, false), (503, false)] {
            let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let check = parse(&format!("http://{}?deep", listener.local_addr().unwrap())).unwrap();
            let serve = async {
                let (mut stream, _) = listener.accept().await.unwrap();
                let mut request = [0; 1024];
                let length = stream.read(&mut request).await.unwrap();
                assert!(request[..length].starts_with(b"GET /?deep HTTP/1.1\r\n"));
                let response = format!("HTTP/1.1 {status} X\r\ncontent-length: 0\r\n\r\n");
                stream.write_all(response.as_bytes()).await.unwrap();
            };
            let (result, ()) = tokio::join!(check.run(TIME_LIMIT), serve);
            assert_eq!(result.is_ok(), passes, "{status}: {result:?}");
            assert!(!format!("{result:?}").contains("deep"), "the query is logged: {result:?}");
        }
    }

    #[tokio::test]
    async fn server_that_hangs_passes_tcp_and_fails_http() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let check = |scheme| parse(&format!("{scheme}://{}", listener.local_addr().unwrap()));
        assert_eq!(check("tcp").unwrap().run(TIME_LIMIT).await, Ok(()));
        let result = check("http").unwrap().run(Duration::from_millis(50)).await;
        assert_eq!(result, Err(String::from("timed out after 50ms")));
    }
}
