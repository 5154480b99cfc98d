//! The commands, one file each.

pub(crate) mod agent;
pub(crate) mod campaign;
pub(crate) mod certs;
pub(crate) mod check;
pub(crate) mod cluster;
pub(crate) mod completions;
pub(crate) mod config;
pub(crate) mod dev;
pub(crate) mod doctor;
mod each_node;
pub(crate) mod evict;
pub(crate) mod explain;
pub(crate) mod fence;
pub(crate) mod forget;
mod held;
pub(crate) mod history;
pub(crate) mod install;
pub(crate) mod jobs;
pub(crate) mod lab;
pub(crate) mod leader;
pub(crate) mod ls;
pub(crate) mod man;
pub(crate) mod node;
pub(crate) mod pause;
pub(crate) mod resign;
pub(crate) mod status;
pub(crate) mod succession;
pub(crate) mod top;
pub(crate) mod transfer;
pub(crate) mod version;
pub(crate) mod watch;

use std::future::Future;

use clap::Subcommand;
use tenure_command::{
    error::{Exit, Outcome},
    global::Global,
    log, place,
    runtime::{StopSignals, block_on},
};
use tenure_core::ElectionName;

/// What to do.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    Dev(dev::DevArgs),
    #[command(flatten)]
    Job(tenure_run::Job),
    Campaign(campaign::CampaignArgs),
    Leader(leader::LeaderArgs),
    Watch(watch::WatchArgs),
    Top(top::TopArgs),
    Ls(ls::LsArgs),
    Status(status::StatusArgs),
    History(history::HistoryArgs),
    Jobs(jobs::JobsArgs),
    Resign(resign::ResignArgs),
    Transfer(transfer::TransferArgs),
    Evict(evict::EvictArgs),
    Unban(evict::UnbanArgs),
    Pause(pause::PauseArgs),
    Resume(pause::ResumeArgs),
    Forget(forget::ForgetArgs),
    Config(config::ConfigArgs),
    Node(Box<node::NodeArgs>),
    Agent(agent::AgentArgs),
    Cluster(cluster::ClusterArgs),
    Certs(certs::CertsArgs),
    Fence(fence::FenceArgs),
    Check(check::CheckArgs),
    Doctor(doctor::DoctorArgs),
    Explain(explain::ExplainArgs),
    Lab(lab::LabArgs),
    Install(install::InstallArgs),
    Completions(completions::CompletionsArgs),
    Man(man::ManArgs),
    Version(version::VersionArgs),
}

impl Command {
    /// What is logged unless somebody chooses; none for a command that sets its logging up itself.
    fn usual_log(&self) -> Option<&'static str> {
        match self {
            Self::Job(_) | Self::Node(_) | Self::Dev(_) => None,
            // These end with what the store refuses.
            Self::Check(_) | Self::Leader(_) => Some(log::WITHOUT_REFUSALS),
            _ => Some("warn"),
        }
    }
}

/// Runs one command. `tree` makes the whole command line, for the commands that describe it.
pub(crate) fn run(command: Command, global: &Global, tree: fn() -> clap::Command) -> Outcome<u8> {
    if let Some(usual) = command.usual_log() {
        log::start(global, usual);
        global.warn_of_idle_dir();
    }
    let output = global.output();
    let exit = match command {
        // A job has the exit codes of what it runs, and a check those of monitoring.
        Command::Job(job) => return tenure_run::run(job, global),
        Command::Check(args) => return block_on(check::run(args, global)),
        Command::Node(args) => node::run(*args, global, output),
        Command::Agent(args) => block_on(agent::run(args, global, output)),
        Command::Dev(args) => dev::run(args, global, output),
        Command::Campaign(args) => block_on(campaign::run(args, global, output)),
        Command::Leader(args) => client(leader::run(&args, global, output)),
        Command::Watch(args) => client(watch::run(args, global, output)),
        Command::Top(args) => client(top::run(args, global, output)),
        Command::Ls(args) => client(ls::run(&args, global, output)),
        Command::Status(args) => client(status::run(&args, global, output)),
        Command::History(args) => client(history::run(&args, global, output)),
        Command::Jobs(args) => client(jobs::run(&args, global, output)),
        Command::Resign(args) => {
            operate(&args.election, global, resign::run(&args, global, output))
        }
        Command::Transfer(args) => {
            operate(&args.election, global, transfer::run(&args, global, output))
        }
        Command::Evict(args) => operate(&args.election, global, evict::run(&args, global, output)),
        Command::Unban(args) => client(evict::unban(args, global, output)),
        Command::Forget(args) => client(forget::run(args, global, output)),
        Command::Pause(args) => {
            operate(&args.election, global, pause::pause(&args, global, output))
        }
        Command::Resume(args) => {
            operate(&args.election, global, pause::resume(&args, global, output))
        }
        Command::Config(args) => config::run(args, global, output),
        Command::Cluster(args) => client(cluster::run(args, global, output)),
        Command::Certs(args) => certs::run(args, output),
        Command::Fence(args) => fence::run(args, global, output),
        Command::Doctor(args) => block_on(doctor::run(&args, global, output)),
        Command::Explain(args) => explain::run(&args, output),
        Command::Lab(args) => lab::run(args, output),
        Command::Install(args) => install::run(&args, output),
        Command::Completions(args) => completions::run(&args, tree()),
        Command::Man(args) => man::run(&args, tree(), output),
        Command::Version(args) => version::run(&args, output),
    };
    exit.map(Exit::code)
}

/// Runs an operator's word about an election.
fn operate(
    election: &ElectionName,
    global: &Global,
    word: impl Future<Output = Outcome>,
) -> Outcome {
    client(async {
        match word.await {
            Err(failure) => Err(place::or_in_files(failure, election, global).await),
            done => done,
        }
    })
}

/// Runs a command that asks a cluster; ctrl-C ends it.
fn client(command: impl Future<Output = Outcome>) -> Outcome {
    block_on(async {
        let mut stop = StopSignals::listen()?;
        tokio::select! {
            outcome = command => outcome,
            _ = stop.name() => Ok(Exit::Interrupted),
        }
    })
}
