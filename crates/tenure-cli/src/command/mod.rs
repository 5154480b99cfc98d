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
    cluster_client,
    error::{CliResult, Exit},
    global::GlobalArgs,
    log,
    runtime::{StopSignals, block_on},
    targets,
};
use tenure_core::ElectionName;

/// A subcommand of `tenure`.
#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    Dev(dev::DevArgs),
    #[command(flatten)]
    Job(tenure_run::Job),
    Cron(tenure_run::CronArgs),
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
    /// Sets up the log. Commands that keep running log what they do, and the others only problems.
    pub(crate) fn init_log(&self, global: &GlobalArgs) {
        let roles = if global.json { "warn" } else { "info" };
        let service = &*format!("warn,tenure=info,tenure_quorum::roles={roles}");
        let (filter, duplicates) = match self {
            Self::Job(_) => return tenure_run::init_log(global, false),
            Self::Cron(_) => return tenure_run::init_log(global, true),
            Self::Node(_) => (service, log::NODE_FILTER),
            Self::Agent(_) => (service, ""),
            Self::Dev(args) if args.has_screen(global) => ("off", ""),
            Self::Dev(_) | Self::Campaign(_) | Self::Fence(_) if !global.json => {
                (service, log::WITHOUT_ELECTIONS)
            }
            // These commands report a store's refusal as their result.
            Self::Check(_) | Self::Leader(_) => ("warn,tenure::notice=info", log::WITHOUT_REFUSALS),
            _ => ("warn,tenure::notice=info", log::WITHOUT_ELECTIONS),
        };
        log::init(global, filter, duplicates, false);
    }
}

/// Runs one command. `tree` builds the command tree for completions and man pages.
pub(crate) fn run(
    command: Command,
    global: &GlobalArgs,
    tree: fn() -> clap::Command,
) -> CliResult<u8> {
    if !matches!(command, Command::Job(_) | Command::Cron(_) | Command::Node(_) | Command::Dev(_)) {
        global.warn_if_dir_ignored();
    }
    let output = global.output();
    let exit = match command {
        // A job returns its child's exit code, and a check returns a Nagios code.
        Command::Job(job) => return tenure_run::run(job, global),
        Command::Cron(args) => return tenure_run::cron(&args, global),
        Command::Check(args) => return block_on(check::run(args, global)),
        Command::Node(args) => node::run(*args, global, output),
        Command::Agent(args) => return agent::run(args, global, output),
        Command::Dev(args) => dev::run(args, global, output),
        Command::Campaign(args) => block_on(campaign::run(args, global, output)),
        Command::Leader(args) => run_client_command(leader::run(&args, global, output)),
        Command::Watch(args) => run_client_command(watch::run(args, global, output)),
        Command::Top(args) => run_client_command(top::run(args, global, output)),
        Command::Ls(args) => run_client_command(ls::run(&args, global, output)),
        Command::Status(args) => run_client_command(status::run(&args, global, output)),
        Command::History(args) => run_client_command(history::run(&args, global, output)),
        Command::Jobs(args) => run_client_command(jobs::run(&args, global, output)),
        Command::Resign(args) => run_operator_command(
            "resign",
            &args.election,
            global,
            resign::run(&args, global, output),
        ),
        Command::Transfer(args) => run_operator_command(
            "transfer",
            &args.election,
            global,
            transfer::run(&args, global, output),
        ),
        Command::Evict(args) => {
            run_operator_command("evict", &args.election, global, evict::run(&args, global, output))
        }
        Command::Unban(args) => run_client_command(evict::unban(args, global, output)),
        Command::Forget(args) => run_client_command(forget::run(args, global, output)),
        Command::Pause(args) => run_operator_command(
            "pause",
            args.election.as_ref(),
            global,
            pause::pause(&args, global, output),
        ),
        Command::Resume(args) => run_operator_command(
            "resume",
            args.election.as_ref(),
            global,
            pause::resume(&args, global, output),
        ),
        Command::Config(args) => config::run(args, global, output),
        Command::Cluster(args) => run_client_command(cluster::run(args, global, output)),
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

/// Runs an operator command on an election. On failure, checks whether the election is in local
/// files instead.
fn run_operator_command<'a>(
    name: &str,
    election: impl Into<Option<&'a ElectionName>>,
    global: &GlobalArgs,
    command: impl Future<Output = CliResult>,
) -> CliResult {
    run_client_command(async {
        match command.await {
            Err(mut failure) => {
                if failure.message == cluster_client::REFUSED {
                    failure.message = format!("{name} failed");
                }
                let Some(election) = election.into() else { return Err(failure) };
                Err(targets::explain_if_in_files(failure, election, global).await)
            }
            outcome => outcome,
        }
    })
}

/// Runs a client command until it finishes or ctrl-C interrupts it.
fn run_client_command(command: impl Future<Output = CliResult>) -> CliResult {
    block_on(async {
        let mut stop = StopSignals::listen()?;
        tokio::select! {
            outcome = command => outcome,
            _ = stop.recv() => Ok(Exit::Interrupted),
        }
    })
}
