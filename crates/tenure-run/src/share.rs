//! `tenure run --partitions`: this instance's share of many elections, each with a command of its
//! own.
//!
//! This process only decides what to contend for ([`tenure::Shares`]). Each partition is held by
//! a whole `tenure run` of its own: the same program with the same arguments, which finds in
//! [`PARTITION`] which one it is. So whatever `tenure run` promises about one command goes for
//! each of them, also when this process is killed: then they are asked to stop (by the kernel).

mod ready;

use std::{
    collections::BTreeMap, io, os::unix::process::CommandExt, process::Stdio, time::Instant,
};

use rustix::process::{Signal, getpid, kill_process, set_child_subreaper};
use tenure::{Elector, Error, ShareAction, Shares};
use tenure_command::{
    args,
    error::{Exit, Failure, Outcome},
    output::Output,
    process::{self, pid_of},
    realtime,
};
use tenure_core::{CandidateId, ElectionName, View, partitions::partition_name};
use tokio::{
    process::{Child, Command},
    signal::unix::{SignalKind, signal},
    task::{AbortHandle, JoinSet},
};
use tracing::{info, warn};

use crate::{
    connection,
    environment::candidate_id,
    machine::SAME_REQUEST,
    notify::{self, Manager, Notify},
    report::{Event, Report},
    settings::Settings,
    tree::{self, Change},
};

/// Which partition a process holds for which parent: `7:4711`. Nothing of the kind reaches the
/// command.
const PARTITION: &str = "TENURE_RUN_PARTITION";

/// Which partition this process holds, if it is one of those that hold one.
///
/// # Errors
/// When the parent has gone.
pub(super) fn held() -> Outcome<Option<u32>> {
    let Some(word) = std::env::var(PARTITION).ok() else { return Ok(None) };
    let numbers = word.split_once(':');
    let numbers = numbers.and_then(|(one, other)| Some((one.parse().ok()?, other.parse().ok()?)));
    let Some((partition, parent)) = numbers else {
        let why = format!("{PARTITION} is {word:?}");
        return Err(Failure::usage(
            "this is an internal command",
            why,
            "remove it from the environment",
        ));
    };
    if std::env::var_os(super::front::SUPERVISOR).is_none() {
        process::end_with(parent, Signal::TERM).map_err(|error| {
            Failure::io("a partition cannot be tied to its parent", &error, "start it again")
        })?;
    }
    Ok(Some(partition))
}

/// What happens to a process that holds a partition.
enum HolderEvent {
    /// Others see that it leads.
    Leads,
    Ended(io::Result<std::process::ExitStatus>),
}

/// A process that holds, or contends for, a partition.
struct Holder {
    process: u32,
    /// The process was asked to end.
    leaves: bool,
    /// Waits until others see that it leads, which may never be.
    looks: AbortHandle,
}

struct Sharer {
    elector: Elector,
    id: CandidateId,
    family: ElectionName,
    partitions: u32,
    report: Report,
    shares: Shares,
    holders: BTreeMap<u32, Holder>,
    words: JoinSet<(u32, u32, HolderEvent)>,
}

/// Takes this instance's share until it is asked to stop; gives the exit code.
pub(super) fn run(settings: Settings, partitions: u32, output: Output) -> Outcome<u8> {
    tenure_command::runtime::block_on(share(settings, partitions, output))
}

async fn share(settings: Settings, partitions: u32, output: Output) -> Outcome<u8> {
    let io = |what: &str, error: &io::Error| Failure::io(what, error, "see tenure run --help");
    let mut ends = Ends::take().map_err(|error| io("cannot take signals", &error))?;
    // Children that it was started with (`helper & exec tenure run ...`) are not waited for.
    let is_alone = tree::next_change() == Change::Empty;
    let id = candidate_id(&settings, std::process::id())?;
    let (who, budget) = (&settings.options.who, settings.budget);
    let how = tenure_command::store::contender().adaptive_ttl(args::bounds(settings.lease));
    let how = realtime::elector(how, settings.realtime).drift(budget.drift);
    let store = &settings.store;
    // Only a seat hangs on this process: the commands belong to others, which hold their partitions
    // until those are dead. So its own death may be told at once.
    let how = how.timeout(settings.patience).local_proof(true);
    let tell = |failure: Failure| {
        warn!("{}: {}; tries again", failure.what, failure.why);
    };
    // This process is no quorum's member: that goes with one command, see `Settings`.
    let (elector, _) = tokio::select! {
        connected = connection::open(&settings, &how, tell) => connected?,
        () = ends.next() => return Ok(Exit::Interrupted.code()),
    };
    let failed = |error: Error| store.failed(&error);
    let family = elector.partitions(settings.election.as_str(), partitions).map_err(failed)?;
    let mut participant = family.participant(id.as_str()).map_err(failed)?.weight(who.weight);
    if let Some(max) = who.max_partitions {
        participant = participant.max(max);
    }
    let (name, outside) = (settings.election.clone(), &settings.options.outside);
    let mut report = Report::start(name, id.clone(), std::process::id(), outside, output)?;
    tokio::select! {
        ready = ready::wait(&settings, &id, &mut report) => ready?,
        () = ends.next() => {
            report.finish();
            return Ok(Exit::Yes.code());
        }
    }
    let mut sharer = Sharer {
        report,
        partitions,
        shares: participant.settle(who.settle).shares(),
        elector,
        id,
        family: settings.election.clone(),
        holders: BTreeMap::new(),
        words: JoinSet::new(),
    };
    // The commands come and go, so only this process can speak for the unit.
    let how =
        if settings.options.outside.notify == Notify::Off { Notify::Off } else { Notify::Auto };
    let mut manager = Manager::find(how)?;
    manager.tell("READY=1\nSTATUS=takes its share of the partitions");
    let (mut asked, mut hurries) = (None::<Instant>, false);
    // Once it was asked, it ends when nothing is left.
    while !(asked.is_some() && sharer.holders.is_empty()) {
        if manager.asks() {
            manager.heard();
        }
        let watchdog = manager.due();
        tokio::select! {
            () = tokio::time::sleep(watchdog.unwrap_or_default()), if watchdog.is_some() => {}
            () = ends.next() => match asked {
                // One request that was sent to this process and to its group.
                Some(first) if first.elapsed() < SAME_REQUEST => {}
                Some(_) => {
                    hurries = true;
                    sharer.hurry();
                }
                None => {
                    info!("asked to stop: others line up, then every partition is handed over");
                    sharer.shares.leave();
                    asked = Some(Instant::now());
                }
            },
            actions = sharer.shares.next() => {
                for action in actions.map_err(failed)? {
                    sharer.act(&action);
                }
            }
            Some(word) = sharer.words.join_next() => {
                // A task that waited in vain for its holder to lead was cut short, and has no word.
                if let Ok((partition, process, word)) = word {
                    sharer.on_word(partition, process, word);
                }
            }
        }
    }
    if hurries && is_alone {
        no_child_is_left().await.map_err(|error| io("cannot take signals", &error))?;
    }
    sharer.shares.close().await;
    sharer.report.finish();
    Ok(Exit::Yes.code())
}

impl Sharer {
    fn act(&mut self, action: &ShareAction) {
        match action {
            ShareAction::Contend(partition) => self.contend(*partition),
            ShareAction::Leave(partition) => self.ask_to_end(*partition),
            ShareAction::HandOver(partition, to) => {
                match to {
                    Some(to) => info!("partition {partition} goes to {to}"),
                    None => info!("partition {partition} is given up"),
                }
                self.ask_to_end(*partition);
            }
            ShareAction::Wait(who, count) => {
                let reason = format!(
                    "{who} divides it into {count} partitions, and this was started with {}; it begins \
                     when the last of the others has gone",
                    self.partitions
                );
                self.report.tell(&Event::Refused { reason });
            }
        }
    }

    fn contend(&mut self, partition: u32) {
        if self.holders.contains_key(&partition) {
            // The one before it is still ending: two under one id would be in each other's way.
            return self.shares.ended(partition, true);
        }
        match self.start(partition) {
            Ok(child) => {
                let process = child.id().unwrap_or_default();
                self.words.spawn(wait(child, partition, process));
                let looks = self.words.spawn(seen(
                    self.elector.clone(),
                    self.family.clone(),
                    self.id.clone(),
                    partition,
                    process,
                ));
                self.holders.insert(partition, Holder { process, leaves: false, looks });
            }
            Err(error) => {
                warn!("partition {partition} cannot be contended for: {error}");
                self.shares.failed(partition);
            }
        }
    }

    fn start(&self, partition: u32) -> io::Result<Child> {
        let mut command = std::process::Command::new("/proc/self/exe");
        // In a list of processes all would look alike.
        command.arg0(format!("tenure[{}/{partition}]", self.family));
        command.args(std::env::args_os().skip(1));
        command.env("TENURE_ID", self.id.as_str());
        // Said by this process, and not inherited from one around it.
        command.env_remove(super::environment::EVENT);
        notify::VARIABLES.iter().for_each(|variable| _ = command.env_remove(variable));
        command.env(PARTITION, format!("{partition}:{}", std::process::id()));
        // What is typed is meant for this process, and it has the standard input.
        command.process_group(0).stdin(Stdio::null());
        Command::from(command).spawn()
    }

    fn ask_to_end(&mut self, partition: u32) {
        if let Some(holder) = self.holders.get_mut(&partition).filter(|holder| !holder.leaves) {
            holder.leaves = true;
            tell(holder.process, Signal::TERM);
        }
    }

    /// Asked twice: the user does not want to wait for commands that do not stop. Their supervisors
    /// kill them, and become children of this process, which stays until that is done.
    fn hurry(&mut self) {
        if let Err(error) = set_child_subreaper(Some(getpid())) {
            warn!(%error, "commands may still be ending when this process has ended");
        }
        for holder in self.holders.values() {
            tell(holder.process, Signal::KILL);
        }
    }

    fn on_word(&mut self, partition: u32, process: u32, word: HolderEvent) {
        let known = self.holders.get(&partition).filter(|holder| holder.process == process);
        let Some(holder) = known else { return };
        match word {
            HolderEvent::Leads => {
                // Leaving already, it ends by itself.
                if !self.shares.granted(partition) {
                    self.ask_to_end(partition);
                }
            }
            HolderEvent::Ended(status) => {
                let leaves = holder.leaves;
                holder.looks.abort();
                self.holders.remove(&partition);
                match &status {
                    Ok(status) if !leaves => info!("partition {partition}: ended with {status}"),
                    Err(error) => warn!("partition {partition}: {error}"),
                    Ok(_) => {}
                }
                if leaves || status.is_ok_and(|status| status.success()) {
                    self.shares.ended(partition, !leaves);
                } else {
                    self.shares.failed(partition);
                }
            }
        }
    }
}

fn tell(process: u32, signal: Signal) {
    let pid = pid_of(process);
    if let Some(pid) = pid {
        // The holder is not waited for yet, so the number is still its own; dead, it needs no word.
        let _ = kill_process(pid, signal);
    }
}

/// Waits for the supervisors of holders that were killed: each ends when nothing of its command is
/// left.
async fn no_child_is_left() -> io::Result<()> {
    let mut ends = signal(SignalKind::child())?;
    loop {
        match tree::next_change() {
            Change::Empty => return Ok(()),
            Change::Nothing => _ = ends.recv().await,
            Change::Ended(..) | Change::Stopped(..) => {}
        }
    }
}

async fn wait(mut child: Child, partition: u32, process: u32) -> (u32, u32, HolderEvent) {
    (partition, process, HolderEvent::Ended(child.wait().await))
}

/// Waits until others see that this instance leads a partition.
async fn seen(
    elector: Elector,
    family: ElectionName,
    id: CandidateId,
    partition: u32,
    process: u32,
) -> (u32, u32, HolderEvent) {
    if let Ok(election) = partition_name(family.as_str(), partition)
        && let Ok(mut observer) = elector.observe(election.as_str()).await
    {
        while let Some(sighting) = observer.changed().await {
            if matches!(&sighting.view, View::Led(leader) if leader.id == id) {
                return (partition, process, HolderEvent::Leads);
            }
        }
    }
    core::future::pending().await
}

/// The signals that ask this process to end.
struct Ends([tokio::signal::unix::Signal; 3]);

impl Ends {
    fn take() -> io::Result<Self> {
        Ok(Self([
            signal(SignalKind::interrupt())?,
            signal(SignalKind::terminate())?,
            signal(SignalKind::hangup())?,
        ]))
    }

    async fn next(&mut self) {
        let [interrupt, terminate, hangup] = &mut self.0;
        tokio::select! {
            _ = interrupt.recv() => {}
            _ = terminate.recv() => {}
            _ = hangup.recv() => {}
        }
    }
}
