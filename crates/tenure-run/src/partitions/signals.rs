//! The signals of `--partitions`, which mean the same as for a single command.

use std::{collections::BTreeSet, fs::File, future::poll_fn, io, task::Poll};

use rustix::process::{Signal, getpid, kill_process};
use tokio::signal::unix::{self, SignalKind};

use crate::{machine::STOP_SIGNALS, process::signals::handled_signals};

/// What a signal asks for.
pub(super) enum SignalRequest {
    /// Stop the commands with this signal, and exit.
    Stop(Signal),
    Forward(Signal),
}

pub(super) struct Signals {
    streams: Vec<(Signal, unix::Signal)>,
    had_terminal: bool,
}

impl Signals {
    pub(super) fn register(forwarded: &[i32]) -> io::Result<Self> {
        // The holders must not inherit an ignored SIGTERM, which is their parent-death signal.
        let numbers: BTreeSet<_> =
            handled_signals(forwarded).chain([Signal::TERM.as_raw()]).collect();
        let streams = numbers
            .into_iter()
            .filter_map(Signal::from_named_raw)
            .map(|signal| Ok((signal, unix::signal(SignalKind::from_raw(signal.as_raw()))?)));
        Ok(Self { streams: streams.collect::<io::Result<_>>()?, had_terminal: has_terminal() })
    }

    /// Cancel safety: safe.
    pub(super) async fn next(&mut self) -> SignalRequest {
        let signal = poll_fn(|context| {
            let received = self.streams.iter_mut().find_map(|(signal, stream)| {
                stream.poll_recv(context).is_ready().then_some(*signal)
            });
            received.map_or(Poll::Pending, Poll::Ready)
        })
        .await;
        if STOP_SIGNALS.contains(&signal.as_raw()) {
            SignalRequest::Stop(signal)
        } else if signal == Signal::HUP && self.had_terminal && !has_terminal() {
            // The terminal was closed. Commands that died of this signal would be started again.
            SignalRequest::Stop(Signal::TERM)
        } else {
            SignalRequest::Forward(signal)
        }
    }

    /// Waits for a stop signal while there are no commands.
    pub(super) async fn stopped(&mut self) {
        while let SignalRequest::Forward(signal) = self.next().await {
            self.suspend_after(signal);
        }
    }

    /// After Ctrl-Z, returns the terminal to the shell.
    pub(super) fn suspend_after(&self, signal: Signal) {
        if signal == Signal::TSTP && self.had_terminal {
            let _ = kill_process(getpid(), Signal::STOP);
        }
    }
}

fn has_terminal() -> bool {
    File::open("/dev/tty").is_ok()
}
