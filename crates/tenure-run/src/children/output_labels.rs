//! `--label-output`: turns each line that a child writes into a log line.
//!
//! Each pipe has its own thread, which waits for the log's reader. So a reader that stalls holds up
//! the child, as it would without the flag, and nothing else.

use std::{
    io::{self, BufReader, Read},
    process::{Child, Command, Stdio},
    sync::{
        Arc,
        atomic::{AtomicI64, Ordering::Relaxed},
    },
    thread,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use tenure_command::{log::OUTPUT_TARGET, output::queue::STDERR};

use crate::ipc;

/// A longer line is split, and all parts but the last have `partial=true`. With its fields, a log line then
/// stays within `PIPE_BUF`, so that the kernel does not mix it with those of other jobs.
const MAX_ESCAPED_LEN: usize = 3000;
/// An exit gives up on the remaining output if no line has been logged for this long. See `flush`.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(5);
/// After this long, logging a line no longer extends that wait. Otherwise the processes of a frequent job
/// would pile up behind a slow reader.
const TOTAL_FLUSH_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_POLL_INTERVAL: Duration = Duration::from_millis(100);

static OPEN_PIPES: Mutex<Vec<Arc<Pipe>>> = Mutex::new(Vec::new());

struct Pipe {
    reader: io::PipeReader,
    /// Lines that have been read, but not logged.
    backlog: AtomicI64,
    /// `tenure cron` started this process, and will report the lines that it drops.
    is_scheduled: bool,
}

impl Pipe {
    /// A process that cannot be killed may keep the pipe open forever.
    fn has_writers(&self) -> bool {
        poll(&mut [PollFd::new(&self.reader, PollFlags::HUP)], Some(&Timespec::default())) != Ok(1)
    }
}

impl Read for &Pipe {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let len = (&self.reader).read(buffer)?;
        let lines = buffer[..len].iter().map(|byte| i64::from(*byte == b'\n')).sum();
        self.backlog.fetch_add(lines, Relaxed);
        Ok(len)
    }
}

/// Starts a child whose output is logged. `hook` is the event of a hook or check.
pub(crate) fn spawn(
    command: &mut Command,
    hook: Option<&'static str>,
    is_scheduled: bool,
) -> io::Result<Child> {
    let start = |stream| start_reader(stream, hook, is_scheduled);
    let child = command.stdout(start("stdout")?).stderr(start("stderr")?).spawn();
    // The readers must see EOF when the child's processes have exited.
    command.stdout(Stdio::null()).stderr(Stdio::null());
    child
}

/// Waits for the output of children that have exited. A stalled log must hold up neither a
/// scheduler nor a shutdown: in those cases the remaining lines are counted as dropped.
pub(crate) fn flush() {
    let started_at = Instant::now();
    let (mut progress_at, mut last_backlog) = (started_at, 0);
    while !OPEN_PIPES.lock().is_empty() && progress_at.elapsed() < FLUSH_TIMEOUT {
        thread::sleep(progress_at.elapsed().clamp(Duration::from_millis(1), MAX_POLL_INTERVAL));
        let pipes = OPEN_PIPES.lock();
        let mut finished = pipes.iter().filter(|pipe| !pipe.has_writers());
        let backlog: i64 = finished.clone().map(|pipe| pipe.backlog.load(Relaxed)).sum();
        // Outside `tenure cron`, wait for a stalled reader until a stop is requested: restart the timeout
        // whenever half of it has passed.
        let keeps_waiting = progress_at.elapsed() > FLUSH_TIMEOUT / 2
            && finished.any(|pipe| !pipe.is_scheduled)
            && !ipc::is_stop_requested();
        if keeps_waiting || backlog != last_backlog && started_at.elapsed() < TOTAL_FLUSH_TIMEOUT {
            (progress_at, last_backlog) = (Instant::now(), backlog);
        }
    }
    for pipe in OPEN_PIPES.lock().iter() {
        // The last line may lack its newline.
        let is_drained = !pipe.has_writers() && io::copy(&mut &**pipe, &mut io::sink()).is_ok();
        STDERR.add_dropped(pipe.backlog.load(Relaxed).max(is_drained.into()).unsigned_abs());
    }
}

fn start_reader(
    stream: &'static str,
    hook: Option<&'static str>,
    is_scheduled: bool,
) -> io::Result<io::PipeWriter> {
    let (reader, writer) = io::pipe()?;
    let pipe = Arc::new(Pipe { reader, backlog: AtomicI64::new(0), is_scheduled });
    let entry = Arc::clone(&pipe);
    thread::Builder::new().name(stream.into()).spawn(move || {
        split_lines(&*pipe, |line, is_partial| {
            let partial = is_partial.then_some(true);
            tracing::info!(target: OUTPUT_TARGET, hook, stream, partial, "{line}");
            pipe.backlog.fetch_sub((!is_partial).into(), Relaxed);
        });
        OPEN_PIPES.lock().retain(|other| !Arc::ptr_eq(other, &pipe));
    })?;
    // The thread cannot end before `writer` is closed.
    OPEN_PIPES.lock().push(entry);
    Ok(writer)
}

/// Passes each line to `emit`, with whether it continues in the next.
fn split_lines(input: impl Read, mut emit: impl FnMut(&str, bool)) {
    let (mut line, mut escaped_len) = (Vec::new(), 0);
    for byte in BufReader::new(input).bytes().map_while(Result::ok) {
        // Do not split CRLF or a UTF-8 character. Its up to three further bytes count as 3 each, hence 9.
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

/// The most bytes that this byte takes in a JSON string: `\"` is 2, U+FFFD for invalid UTF-8 is 3, and
/// `\u001b` is 6.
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
