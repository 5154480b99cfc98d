//! The slots of a job: how flags and messages name them.

pub(crate) mod advice;
mod name;
mod parse;
pub(crate) mod spec;
#[cfg(test)]
mod tests;
mod zone;

use std::ffi::OsStr;

use nix::unistd::{Uid, User};
use tenure_command::args;
use tenure_core::{CandidateId, work::Deadline};

pub(crate) use name::is_constant;
pub(crate) use parse::{OncePer, once_per};
pub(crate) use zone::Zone;

/// Parses the value of `--expect-every`.
pub(crate) fn deadline(text: &str) -> Result<Deadline, String> {
    if args::trimmed(text).eq_ignore_ascii_case("never") {
        return Ok(Deadline::Never);
    }
    args::positive_duration(text).map(Deadline::Every)
}

/// Describes who takes a slot: the candidate, its user and the program.
pub(crate) fn owner_label(candidate: &CandidateId, program: Option<&OsStr>) -> String {
    let user = User::from_uid(Uid::effective()).ok().flatten();
    let user = user.map_or_else(|| Uid::effective().to_string(), |user| user.name);
    let program = program.map(OsStr::to_string_lossy).unwrap_or_default();
    format!("{candidate}, user {user}, {program}")
}
