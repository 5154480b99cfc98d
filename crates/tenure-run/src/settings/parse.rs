//! Value parsers for flags that only `tenure run` has.

use std::path::PathBuf;

use clap::ValueEnum;
use rustix::process::Signal;
use tenure_command::args;

/// Signal names, without the optional `SIG` prefix.
const SIGNALS: [(&str, Signal); 14] = [
    ("HUP", Signal::HUP),
    ("INT", Signal::INT),
    ("QUIT", Signal::QUIT),
    ("KILL", Signal::KILL),
    ("TERM", Signal::TERM),
    ("USR1", Signal::USR1),
    ("USR2", Signal::USR2),
    ("ABRT", Signal::ABORT),
    ("ALRM", Signal::ALARM),
    ("WINCH", Signal::WINCH),
    ("TSTP", Signal::TSTP),
    ("CONT", Signal::CONT),
    ("TTIN", Signal::TTIN),
    ("TTOU", Signal::TTOU),
];

/// A list of signals. The newtype keeps clap from treating it as a repeated flag.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SignalList(pub(crate) Vec<i32>);

/// The address of `--listen`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ListenAddress {
    /// On a port.
    Tcp(String),
    /// On a unix socket.
    Unix(PathBuf),
}

/// The tool whose environment variables are also set.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum CompatEnv {
    /// CONSUL_LOCK_HELD.
    Consul,
    /// ETCD_LOCK_KEY and ETCD_LOCK_REV.
    Etcd,
}

/// Parses a signal name.
pub(crate) fn signal(text: &str) -> Result<i32, String> {
    let upper = text.trim().to_ascii_uppercase();
    let unprefixed = upper.strip_prefix("SIG").unwrap_or(&upper);
    let entry = SIGNALS.iter().find(|(name, _)| *name == unprefixed);
    entry.map(|(_, signal)| signal.as_raw()).ok_or_else(|| {
        let names: Vec<_> = SIGNALS.iter().map(|(name, _)| *name).collect();
        format!("{text:?} is not one of {}", names.join(", "))
    })
}

/// A list of signals, or `none`.
pub(crate) fn signals(text: &str) -> Result<SignalList, String> {
    if text == "none" {
        return Ok(SignalList(Vec::new()));
    }
    text.split(',').map(signal).collect::<Result<_, _>>().map(SignalList)
}

/// `K=V`.
pub(crate) fn assignment(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((name, value)) if !name.is_empty() => Ok((name.to_owned(), value.to_owned())),
        _ => Err(format!("{text:?} is not NAME=VALUE")),
    }
}

/// An address with a port, or `unix:PATH`.
pub(crate) fn listen(text: &str) -> Result<ListenAddress, String> {
    if let Some(path) = text.strip_prefix("unix:") {
        return Ok(ListenAddress::Unix(PathBuf::from(path)));
    }
    args::host_port(text).map(ListenAddress::Tcp)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_signal_names() {
        assert_eq!(signal("TERM"), Ok(15));
        assert_eq!(signal("sigusr1"), Ok(10));
        assert!(signal("15").is_err());
        assert_eq!(signals("none"), Ok(SignalList(Vec::new())));
        assert_eq!(signals("HUP,INT"), Ok(SignalList(vec![1, 2])));
        assert!(signals("HUP,").is_err());
    }

    #[test]
    fn listen_address_needs_a_port_or_a_path() {
        assert_eq!(listen("unix:/run/x"), Ok(ListenAddress::Unix("/run/x".into())));
        assert!(matches!(listen("127.0.0.1:0"), Ok(ListenAddress::Tcp(_))));
        assert!(listen("4040").is_err());
    }

    #[test]
    fn assignment_needs_a_name() {
        assert!(assignment("A=b=c").is_ok_and(|(name, value)| name == "A" && value == "b=c"));
        assert!(assignment("=b").is_err());
    }
}
