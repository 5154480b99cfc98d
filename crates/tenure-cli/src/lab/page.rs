//! The web page of `tenure lab`. The server is stateless: a request holds all parameters of a run,
//! and the same request always gets the same response.

use std::{
    net::{Ipv4Addr, TcpListener},
    process::{Command, Stdio},
};

use serde_json::json;
use tenure_command::{
    error::{CliResult, Exit, Failure},
    output::Output,
    runtime::{StopSignals, block_on},
};
use tenure_lab::{
    Algorithm, RunConfig,
    lesson::{LESSONS, lesson},
    parse_actions, run,
};
use tenure_serve::http::StandalonePage;

const PAGE: StandalonePage = StandalonePage {
    files: &[
        ("index.html", "text/html; charset=utf-8", include_str!("page/index.html")),
        ("lab.css", "text/css; charset=utf-8", include_str!("page/lab.css")),
        ("lab.js", "text/javascript; charset=utf-8", include_str!("page/lab.js")),
        ("draw.js", "text/javascript; charset=utf-8", include_str!("page/draw.js")),
        ("run.js", "text/javascript; charset=utf-8", include_str!("page/run.js")),
    ],
    answer: handle_api,
};

/// Maximum length of a run, in simulated milliseconds.
const MAX_RUN_MS: u64 = 600_000;

/// Serves the page until Ctrl-C.
pub(crate) fn open(port: u16, should_open_browser: bool, output: Output) -> CliResult {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).map_err(|error| {
        let exit = Exit::from_bind_error(&error);
        let advice = "omit --port to use a free one";
        Failure::new(exit, format!("cannot use port {port}"), error, advice)
    })?;
    let serve_error = |error| Failure::io("cannot serve the page", &error, "try again");
    let url = format!("http://{}/", listener.local_addr().map_err(serve_error)?);
    output.data(&url)?;
    output.info("open it in a browser; press Ctrl-C to stop");
    if should_open_browser {
        open_browser(&url);
    }
    block_on(async {
        let mut stop = StopSignals::listen()?;
        tokio::select! {
            served = PAGE.serve(listener) => served.map_err(serve_error).map(|()| Exit::Success),
            _ = stop.recv() => Ok(Exit::Interrupted),
        }
    })
}

/// Opens the URL in a browser if there is a desktop. The URL has been printed either way.
fn open_browser(url: &str) {
    let has_desktop =
        ["DISPLAY", "WAYLAND_DISPLAY"].iter().any(|name| std::env::var_os(name).is_some());
    if has_desktop {
        let mut command = Command::new("xdg-open");
        command.arg(url).stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null());
        let _ = command.spawn();
    }
}

/// Handles the page's API requests.
fn handle_api(name: &str, query: &str) -> Option<Result<String, String>> {
    match name {
        "about" => {
            let algorithms = Algorithm::ALL.map(|algorithm| {
                json!({
                    "name": algorithm.name(), "title": algorithm.title(), "idea": algorithm.description(),
                    "source": algorithm.source(), "most": algorithm.max_nodes(),
                })
            });
            Some(Ok(json!({ "ways": algorithms, "lessons": LESSONS }).to_string()))
        }
        "run" => Some(run_query(query)),
        _ => None,
    }
}

/// Runs one simulation. Query parameters: way, nodes, seed, do, length, from and lesson.
fn run_query(query: &str) -> Result<String, String> {
    let param = |name: &str| {
        let parts = query.split('&').filter_map(|part| part.split_once('='));
        parts.into_iter().find(|(key, _)| *key == name).map(|(_, value)| value)
    };
    let number = |name: &str, default: u64, min: u64, max: u64| {
        let Some(text) = param(name) else { return Ok(default) };
        let number = text.parse::<u64>().ok().filter(|number| (min..=max).contains(number));
        number.ok_or_else(|| format!("{name} is a number from {min} to {max}, not {text:?}"))
    };
    let algorithm: Algorithm = param("way").unwrap_or("fence").parse()?;
    let nodes = number("nodes", 5, 2, algorithm.max_nodes() as u64)?;
    let text = param("do").unwrap_or_default().replace("%2C", ",").replace("%40", "@");
    let config = RunConfig {
        actions: parse_actions(&text).map_err(|error| error.to_string())?,
        recorded: Some(number("from", 0, 0, MAX_RUN_MS)?),
        ..RunConfig::new(
            usize::try_from(nodes).unwrap_or(5),
            number("seed", 1, 0, u64::MAX)?,
            number("length", 20_000, 1, MAX_RUN_MS)?,
        )
    };
    let trace = run(algorithm, config);
    let is_lesson_done =
        param("lesson").and_then(lesson).map(|lesson| lesson.is_done(algorithm.name(), &trace));
    let mut trace = serde_json::to_value(&trace).map_err(|error| error.to_string())?;
    trace["done"] = json!(is_lesson_done);
    Ok(trace.to_string())
}
