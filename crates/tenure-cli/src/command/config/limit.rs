//! `tenure config limit`: shows or changes the size limits for settings.

use clap::Args;
use serde_json::json;
use tenure_command::{
    args,
    cluster_client::ClusterClient,
    error::{CliResult, Exit},
    help::{client_exits, epilogue},
    output::{Output, json},
};
use tenure_core::ledger::{Command, Outcome as LedgerOutcome, records::Limits};
use tenure_quorum::wire::RecordsRequest;

use super::records::{refusal_failure, send_request, unexpected_response};

/// Show or change the size limits for settings
///
/// Every node keeps all settings in memory and in its snapshots. A limit below the current use
/// deletes nothing, but stops further growth.
#[derive(Debug, Args)]
#[command(after_help = epilogue(
    &[
        ("tenure config limit", "current use and limits"),
        ("tenure config limit --value 256KiB --together 128MiB", ""),
    ],
    &client_exits(&[
        (Exit::Success, "printed, or changed"),
        (Exit::Denied, "the limit is too high"),
    ]),
))]
pub(super) struct LimitArgs {
    /// Limit for one value
    #[arg(long, value_name = "SIZE", value_parser = parse_nonzero_size)]
    value: Option<u64>,
    /// Limit for all settings together, names included
    #[arg(long, value_name = "SIZE", value_parser = parse_nonzero_size)]
    together: Option<u64>,
}

/// Rejects 0: other programs treat it as unlimited, but here it would block all writes.
fn parse_nonzero_size(text: &str) -> Result<u64, String> {
    let size = Some(args::size(text)?).filter(|size| *size > 0);
    size.ok_or_else(|| String::from("the limit must be positive: give a size like 64KiB"))
}

pub(super) async fn run(client: &ClusterClient, args: &LimitArgs, output: Output) -> CliResult {
    let current = send_request(client, RecordsRequest::Leases).await?;
    let value = args.value.unwrap_or(current.limits.value);
    let limits = Limits { value, together: args.together.unwrap_or(current.limits.together) };
    if limits != current.limits {
        match client.command(Command::LimitRecords(limits)).await? {
            LedgerOutcome::Done => {}
            LedgerOutcome::NotTransacted(refusal) => return Err(refusal_failure(&refusal)),
            _ => return Err(unexpected_response()),
        }
    }
    let Limits { value, together } = limits;
    if output.json {
        let numbers = json!({ "value": value, "together": together, "used": current.bytes });
        output.data(&json::text(&numbers))?;
        return Ok(Exit::Success);
    }
    output.data(&format!("a value\t{value} bytes"))?;
    output.data(&format!("together\t{together} bytes, {} are used", current.bytes))?;
    Ok(Exit::Success)
}
