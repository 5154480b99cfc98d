//! The encoding of the last taken slot.
//!
//! A slot is the name or period for which a job runs once. A store keeps one string per election,
//! and replaces it only with a bytewise greater string. But `v1.10.0` sorts below `v1.9.0`, and a
//! run's result must replace its start. So a record keeps a prefix that never falls, and appends
//! markers that begin with the writer's token, which only rises:
//!
//! ```text
//! record = legacy " #" token status " " owner " !" token sign slot
//!
//! v1.9.0 #000000000000000000423 host1 !00000000000000000042>v1.10.0
//! ```
//!
//! The token has 20 digits, and the status is the next digit. So the example says that `host1` ran
//! `v1.10.0` under token 42, with status 3:
//!
//! | status | sign | meaning |
//! |---|---|---|
//! | 1 | `=` | the work has started |
//! | 2 | `>` | it has ended without success |
//! | 3 | `>` | it has succeeded |
//! | 4 | `>` | nothing was started, and the record names the previous slot again, whose result is unknown |
//!
//! The owner may begin with the name of a time zone: see `zones.rs`.
//!
//! Versions up to 0.1.1 store no status: they write a bare slot, or only the `!` marker. They also
//! preserve the text before that marker, so a status applies only if the two tokens match.
//!
//! **Invariant:** the text before the markers is never lower than what versions without markers
//! would have recorded, so they see the slot as taken. The token keeps a stale leader from
//! overwriting a later leader's record.

use alloc::{borrow::ToOwned, format, string::String};

use crate::{
    Token, Value,
    backend::Slot,
    work::{Job, RunResult},
};

/// Sorts below every slot, so trying to take it returns the current record.
pub(super) const MIN_SLOT: &str = "!";
/// Tokens are zero-padded to this width, so that they sort bytewise.
const TOKEN_DIGITS: usize = 20;
/// Maximum length of the owner field, in bytes.
const MAX_OWNER_LEN: usize = 200;

/// The status of a slot's run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RunStatus {
    /// Recorded by a version that stores no status.
    Unknown,
    /// The work has started, and no result is recorded.
    Started,
    /// The command failed, or its leader is gone.
    Failed,
    Succeeded,
}

/// A parsed slot record.
#[derive(Debug, Clone, Copy)]
pub(super) struct SlotRecord<'a> {
    /// The prefix that versions without markers compare.
    pub(super) legacy: &'a str,
    /// The last taken slot; empty if there is none.
    pub(super) slot: &'a str,
    pub(super) status: RunStatus,
    /// Who took the slot; empty if not recorded.
    pub(super) owner: &'a str,
    /// The tenure that took the slot. `None` if the record has no marker.
    pub(super) token: Option<Token>,
}

impl<'a> SlotRecord<'a> {
    pub(super) fn parse(text: &'a str) -> Self {
        let Some((prefix, token, rest)) = splits_at_marker(text, " !").next() else {
            let status = RunStatus::Unknown;
            return Self { legacy: text, slot: text, status, owner: "", token: None };
        };
        let slot = rest.strip_prefix(['=', '>']).unwrap_or_default();
        // A name that a released version recorded may contain this marker too; an owner cannot.
        let status_part = splits_at_marker(prefix, " #").last();
        let legacy = status_part.map_or(prefix, |(legacy, ..)| legacy);
        // A status with another token is stale: an older version preserved it.
        let status_part = status_part
            .filter(|(_, status_token, _)| *status_token == token)
            .map_or("", |(.., status_part)| status_part);
        let (status, owner) = match status_part.split_once(' ') {
            Some(("1", owner)) => (RunStatus::Started, owner),
            Some(("2", owner)) => (RunStatus::Failed, owner),
            Some(("3", owner)) => (RunStatus::Succeeded, owner),
            _ => (RunStatus::Unknown, ""),
        };
        Self { legacy, slot, status, owner, token: token.parse().ok().map(Token::new) }
    }

    /// Parses a stored record. Returns `None` if no slot is taken.
    pub(super) fn newest(slot: &'a Slot) -> Option<Self> {
        Some(Self::parse(slot.name.as_str())).filter(|last| !["", MIN_SLOT].contains(&last.slot))
    }

    /// This record with a result that it lacks. It keeps its token, so that a success that arrives
    /// late still replaces a failure, and nothing of a later tenure is replaced.
    pub(super) fn with_result(self, has_succeeded: bool) -> Option<String> {
        let status = match (self.status, has_succeeded) {
            (RunStatus::Started | RunStatus::Failed, true) => RunStatus::Succeeded,
            (RunStatus::Started, false) => RunStatus::Failed,
            _ => return None,
        };
        Some(encode(self.legacy, self.token?, status, self.owner, self.slot))
    }
}

/// The last tenure that took a slot or gave one back. It falls only if the store loses writes.
pub(super) fn last_taker(slot: &Slot) -> Token {
    SlotRecord::parse(slot.name.as_str()).token.unwrap_or_default()
}

/// Within one tenure, a later status sorts higher.
fn encode(legacy: &str, token: Token, status: RunStatus, owner: &str, slot: &str) -> String {
    let token = format!("{:0TOKEN_DIGITS$}", token.get());
    let (status, sign) = match status {
        RunStatus::Started => ('1', '='),
        RunStatus::Failed => ('2', '>'),
        RunStatus::Succeeded => ('3', '>'),
        RunStatus::Unknown => ('4', '>'),
    };
    format!("{legacy} #{token}{status} {owner} !{token}{sign}{slot}")
}

/// Whether `name` follows the recorded slot in the order of names, where numbers compare as numbers.
#[must_use]
pub fn is_later_slot(name: &str, recorded: &Slot) -> bool {
    super::order::compare(name, SlotRecord::parse(recorded.name.as_str()).slot).is_gt()
}

/// Whether the slot record says that the last run of its slot did not succeed.
#[must_use]
pub fn has_failed(slot: &Slot) -> bool {
    SlotRecord::parse(slot.name.as_str()).status == RunStatus::Failed
}

/// The slot record with a success that only the run record has. Write it before clearing the runs.
#[must_use]
pub fn unrecorded_success(slot: &Slot, job: &Job) -> Option<Slot> {
    let last = SlotRecord::newest(slot)?;
    let runs = job.runs().iter().chain(job.last_success());
    runs.filter(|run| run.result == RunResult::Succeeded)
        .find(|run| Some(run.token) == last.token || run.slot.as_str() == last.slot)?;
    Some(Slot { name: Value::new(last.with_result(true)?).ok()?, ..slot.clone() })
}

/// Splits at each marker and its token. Yields the prefix, the token and the rest.
fn splits_at_marker<'a>(
    text: &'a str,
    marker: &'a str,
) -> impl Iterator<Item = (&'a str, &'a str, &'a str)> {
    text.match_indices(marker).filter_map(move |(index, marker)| {
        let (token, rest) = text[index + marker.len()..].split_at_checked(TOKEN_DIGITS)?;
        let is_token = token.bytes().all(|digit| digit.is_ascii_digit());
        let has_suffix = marker == " #" || rest.starts_with(['=', '>']);
        (is_token && has_suffix).then_some((&text[..index], token, rest))
    })
}

/// The records that one tenure may write, derived from the previous record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct EncodedRecords {
    /// The work is starting.
    pub(super) started: String,
    /// Restores the previous slot, because nothing was started.
    pub(super) rolled_back: String,
    /// The command has failed.
    pub(super) failed: String,
    pub(super) succeeded: String,
}

impl EncodedRecords {
    /// `has_failed` is the result of the `recorded` slot, by both records. `legacy_name` is what
    /// versions without markers would record.
    pub(super) fn new(
        recorded: &str,
        has_failed: bool,
        token: Token,
        (legacy_name, slot): (&str, &str),
        owner: &str,
    ) -> Self {
        let previous = (recorded != MIN_SLOT).then(|| SlotRecord::parse(recorded));
        let legacy = match previous {
            Some(previous) if legacy_name <= recorded => previous.legacy,
            _ => legacy_name,
        };
        let owner = &sanitize_owner(owner);
        let text = |status, owner: &str, slot: &str| encode(legacy, token, status, owner, slot);
        let rolled_back = match previous {
            None => text(RunStatus::Unknown, "", ""),
            Some(SlotRecord { status, owner, slot, .. }) => match status {
                RunStatus::Unknown => text(status, owner, slot),
                _ if has_failed => text(RunStatus::Failed, owner, slot),
                _ => text(RunStatus::Succeeded, owner, slot),
            },
        };
        // Omit the markers if a long name would not fit with them.
        let started = text(RunStatus::Started, owner, slot);
        let started =
            if started.len() > Value::MAX_BYTES { legacy_name.to_owned() } else { started };
        Self {
            started,
            rolled_back,
            failed: text(RunStatus::Failed, owner, slot),
            succeeded: text(RunStatus::Succeeded, owner, slot),
        }
    }
}

/// Truncates an owner to fit a record, and removes marker characters.
fn sanitize_owner(text: &str) -> String {
    let sanitize = |character: char| {
        if character.is_control() || character == '!' || character == '#' { '.' } else { character }
    };
    let mut length = 0;
    let fits = |character: &char| {
        length += character.len_utf8();
        length <= MAX_OWNER_LEN
    };
    text.chars().map(sanitize).take_while(fits).collect()
}
