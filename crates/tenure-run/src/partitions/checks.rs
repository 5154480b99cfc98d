//! Runs `--eligible-check` for `--partitions`.

use std::{
    collections::BTreeSet,
    io,
    os::{
        linux::net::SocketAddrExt,
        unix::net::{SocketAddr, UnixDatagram},
        unix::process::ExitStatusExt,
    },
    sync::Arc,
};

use rustix::process::Signal;
use tenure::Participant;
use tenure_core::CandidateId;
use tokio::{
    io::AsyncReadExt,
    process::{Child, Command},
    sync::mpsc::UnboundedSender,
};

use crate::{
    checks::CheckExit,
    children::{self, environment::HookContext},
    machine::End,
    process::signals,
    report::Event,
    settings::{Settings, hooks::Hook},
};

/// The name that an instance's holders share for their permits. Not passed on to the command.
pub(super) const PERMITS_VAR: &str = "TENURE_RUN_PERMITS";
/// How many holders of one instance run their check after the grant at once.
const PERMIT_COUNT: u32 = 8;

/// The right to run one check after a grant. Without it, an instance that wins a thousand partitions
/// would run a thousand checks at once.
///
/// A permit is the name of an abstract unix socket, which the kernel frees if its holder dies.
pub(crate) struct CheckPermit {
    _socket: Option<UnixDatagram>,
}

impl CheckPermit {
    /// `None` while the holder of another partition has the permit.
    pub(crate) fn try_acquire(settings: &Settings) -> Option<Self> {
        let name = settings.partition.zip(std::env::var(PERMITS_VAR).ok());
        let name =
            name.map(|((partition, _), name)| format!("{name}/{}", partition % PERMIT_COUNT));
        let bind = |name| UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(name)?);
        match name.map(bind) {
            Some(Err(error)) if error.kind() == io::ErrorKind::AddrInUse => None,
            socket => Some(Self { _socket: socket.and_then(Result::ok) }),
        }
    }
}

/// Gives the participant its `--eligible-check`, and sends each result to `results`.
pub(super) fn add_eligible_check(
    participant: Participant,
    settings: &Settings,
    id: &CandidateId,
    results: UnboundedSender<(u32, bool)>,
) -> Participant {
    let Some(check) = settings.hooks.eligible_check.clone() else { return participant };
    let shared = Arc::new((settings.clone(), id.clone(), check));
    participant.eligible_check(settings.options.health.check_interval, move |partition| {
        let shared = Arc::clone(&shared);
        let mut result = CheckResult { partition, passed: false, results: results.clone() };
        async move {
            let (settings, id, check) = &*shared;
            let Ok(settings) = settings.clone().for_partition(partition) else { return false };
            result.set(matches!(run_check(&settings, id, check).await, Ok((End::Code(0), _))))
        }
    })
}

/// Reports its result when dropped, so that a check that is cancelled at its time limit counts as failed.
struct CheckResult {
    partition: u32,
    passed: bool,
    results: UnboundedSender<(u32, bool)>,
}

impl CheckResult {
    fn set(&mut self, passed: bool) -> bool {
        self.passed = passed;
        passed
    }
}

impl Drop for CheckResult {
    fn drop(&mut self) {
        let _ = self.results.send((self.partition, self.passed));
    }
}

/// The partitions whose check fails, for the log.
#[derive(Default)]
pub(super) struct FailingChecks {
    current: BTreeSet<u32>,
    reported: BTreeSet<u32>,
}

impl FailingChecks {
    pub(super) fn record(&mut self, partition: u32, passed: bool) {
        _ = if passed { self.current.remove(&partition) } else { self.current.insert(partition) };
    }

    /// The event for the failing partitions, if they have changed.
    pub(super) fn report(&mut self) -> Option<Event> {
        (self.current != self.reported).then(|| {
            self.reported.clone_from(&self.current);
            Event::Ineligible { partitions: self.current.iter().copied().collect() }
        })
    }
}

/// Kills the process group of a check that is dropped before it has exited.
struct RunningCheck(Child);

impl Drop for RunningCheck {
    fn drop(&mut self) {
        self.0.id().inspect(|pid| children::signal_group(*pid, Signal::KILL));
    }
}

pub(super) async fn run_check(settings: &Settings, id: &CandidateId, check: &Hook) -> CheckExit {
    let context = HookContext::new("check", settings.election.clone());
    let setup = (None, signals::current_mask());
    let command = children::hook_command(settings, id, check, &context, setup);
    let mut running = RunningCheck(Command::from(command?).spawn()?);
    let mut output = String::new();
    if let Some(pipe) = &mut running.0.stdout {
        pipe.read_to_string(&mut output).await?;
    }
    let status = running.0.wait().await?;
    let byte = |number: Option<i32>| u8::try_from(number?).ok();
    Ok((
        byte(status.code()).map_or(End::Signal(byte(status.signal()).unwrap_or(0)), End::Code),
        output,
    ))
}
