//! The names of entries that have none: `APP/WORD-HASH`. Replicas of different releases must derive
//! the same name, so this is a released format.

use std::path::Path;

use tenure_core::hash::fnv1a;

use super::command;

const MAX_WORD_LEN: usize = 32;
const HASH_LEN: usize = 8;

/// `APP` in the default store. Links are not followed, because a deploy may swap them.
pub(super) fn app_of(file: &Path) -> String {
    let path = std::path::absolute(file).unwrap_or_else(|_| file.into());
    format!("cron-{}", hash(path.as_os_str().as_encoded_bytes()))
}

pub(super) fn derive(app: &str, schedule: &str, zone: Option<&str>, command: &str) -> String {
    let is_valid = |word: &&str| {
        word.starts_with(|c: char| c.is_ascii_alphanumeric())
            && word.chars().all(|c| c.is_ascii_alphanumeric() || "._-".contains(c))
    };
    let word = command::program(command).map(command::base_name).filter(is_valid).unwrap_or("job");
    let hash = hash([schedule, zone.unwrap_or_default(), command].join("\n").as_bytes());
    format!("{app}/{word:.MAX_WORD_LEN$}-{hash}")
}

fn hash(bytes: &[u8]) -> String {
    let hash = fnv1a(bytes.iter().copied());
    format!("{:0HASH_LEN$x}", (hash >> 32) ^ (hash & 0xffff_ffff))
}
