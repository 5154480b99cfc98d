//! `--label-output`: turns each line that a child writes into a log line.
//!
//! Each pipe has its own thread, which waits for the log's reader. So a reader that stalls holds up
//! the child, as it would without the flag, and nothing else.

use std::{
    io::{self, BufReader, Read},
    process::{Child, Command, Stdio},
    sync::atomic::{AtomicUsize, Ordering},
    thread,
    time::{Duration, Instant},
};

use tenure_command::log::OUTPUT_TARGET;

/// A longer line is split. With its fields, a log line then stays within `PIPE_BUF`, so that the
/// kernel does not mix it with those of other jobs.
const MAX_ESCAPED_LEN: usize = 3000;
/// How long an exit waits for the last lines.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);

static OPEN_PIPES: AtomicUsize = AtomicUsize::new(0);

/// Starts a child whose output is logged. `hook` is the event of a hook or check.
pub(crate) fn spawn(command: &mut Command, hook: Option<&'static str>) -> io::Result<Child> {
    let (stdout, stderr) = (start_reader("stdout", hook)?, start_reader("stderr", hook)?);
    let child = command.stdout(stdout).stderr(stderr).spawn();
    // The readers must see EOF when the child's processes have exited.
    command.stdout(Stdio::null()).stderr(Stdio::null());
    child
}

/// Waits for the output of children that have exited.
pub(crate) fn flush() {
    let deadline = Instant::now() + FLUSH_TIMEOUT;
    while OPEN_PIPES.load(Ordering::Acquire) > 0 && Instant::now() < deadline {
        thread::sleep(Duration::from_millis(1));
    }
}

fn start_reader(stream: &'static str, hook: Option<&'static str>) -> io::Result<io::PipeWriter> {
    let (reader, writer) = io::pipe()?;
    thread::Builder::new().name(stream.into()).spawn(move || {
        split_lines(reader, |line, is_partial| {
            let partial = is_partial.then_some(true);
            tracing::info!(target: OUTPUT_TARGET, hook, stream, partial, "{line}");
        });
        OPEN_PIPES.fetch_sub(1, Ordering::Release);
    })?;
    // The thread cannot end before `writer` is closed.
    OPEN_PIPES.fetch_add(1, Ordering::Relaxed);
    Ok(writer)
}

/// Passes each line to `emit`, with whether it continues in the next.
fn split_lines(input: impl Read, mut emit: impl FnMut(&str, bool)) {
    let (mut line, mut escaped_len) = (Vec::new(), 0);
    for byte in BufReader::new(input).bytes().map_while(Result::ok) {
        // Keep a character's bytes together, and CRLF.
        let slack = if byte == b'\r' || byte & 0xC0 == 0x80 { 9 } else { 0 };
        let is_partial = byte != b'\n';
        if !is_partial || escaped_len >= MAX_ESCAPED_LEN + slack {
            line.pop_if(|last| *last == b'\r' && !is_partial);
            emit(&String::from_utf8_lossy(&line), is_partial);
            line.clear();
            escaped_len = 0;
        }
        if is_partial {
            line.push(byte);
            escaped_len += max_escaped_len(byte);
        }
    }
    if !line.is_empty() {
        emit(&String::from_utf8_lossy(&line), false);
    }
}

fn max_escaped_len(byte: u8) -> usize {
    match byte {
        b'"' | b'\\' => 2,
        b' '..=b'~' => 1,
        0x80.. => 3,
        _ => 6,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(input: &[u8]) -> Vec<(String, bool)> {
        let mut lines = Vec::new();
        split_lines(input, |line, is_partial| lines.push((line.to_owned(), is_partial)));
        lines
    }

    #[test]
    fn empty_unfinished_and_invalid_lines_are_kept() {
        let expected = ["a", "", "\u{fffd}b"].map(|line| (line.to_owned(), false));
        assert_eq!(split(b"a\r\n\n\xffb"), expected);
    }

    #[test]
    fn long_line_is_split_between_characters() {
        for unit in ["x", "\"", "\u{1}", "xä€😀"] {
            let line = unit.repeat(10_000);
            let parts = split(format!("{line}\n").as_bytes());
            assert_eq!(String::from_iter(parts.iter().map(|(text, _)| text.as_str())), line);
            assert_eq!(parts.iter().position(|(_, is_partial)| !is_partial), Some(parts.len() - 1));
            let fits = |text| serde_json::json!(text).to_string().len() < MAX_ESCAPED_LEN + 20;
            assert!(parts.iter().all(|(text, _)| fits(text)), "{unit:?}");
        }
    }
}
