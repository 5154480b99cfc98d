//! How the slot that was taken last is written down.
//!
//! A store keeps one text for each election and replaces it only by one that is higher, byte by
//! byte. Where the order that people mean is another one, the text says so behind a mark:
//!
//! | recorded | means |
//! |---|---|
//! | `2026-12-17` | this slot is taken; whether its work was done is not known |
//! | `v1.9.0 !TOKEN=v1.10.0` | so is `v1.10.0`, which is lower as text than what was recorded before |
//! | `v1.9.0 #TOKEN1 WHO !TOKEN=v1.10.0` | it was begun in that tenure, by WHO |
//! | `v1.9.0 #TOKEN2 WHO !TOKEN>v1.10.0` | that tenure is over, and the work was not done |
//! | `v1.9.0 #TOKEN3 WHO !TOKEN>v1.10.0` | it is done |
//!
//! The first two are what released versions write. They read the others as `v1.10.0` is taken, and keep what
//! stands before the mark: the token between the two tells whose word it is. When a slot is given back, what
//! was recorded before it counts again, in the same form.
//!
//! **Invariant:** what stands before the marks is never lower than what versions without them would
//! have recorded, so for them the slot is taken. The token keeps a leader that woke up too late
//! from replacing what a later one has written.

use std::ffi::OsStr;

use nix::unistd::{Uid, User};
use tenure_core::{CandidateId, Token, Value};

/// All tokens are written with so many, so that their order is that of their bytes.
const DIGITS: usize = 20;
/// So much is said of who took a slot, in bytes.
const LONGEST: usize = 200;

/// What became of the work of a slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fate {
    /// The version that has taken it does not say.
    Unknown,
    /// The work was begun, and its leader has not said how it ended.
    Begun,
    /// The leader that began the work is gone, or its command has failed.
    Undone,
    Done,
}

/// A text as it is recorded, taken apart.
#[derive(Debug, Clone, Copy)]
pub(super) struct Record<'a> {
    /// What versions without the marks go by.
    pub(super) front: &'a str,
    /// The last slot that counts; empty for none.
    pub(super) meaning: &'a str,
    pub(super) fate: Fate,
    /// Who took it; empty where nobody says.
    pub(super) by: &'a str,
    /// The text has no mark.
    pub(super) is_plain: bool,
}

impl<'a> Record<'a> {
    pub(super) fn read(text: &'a str) -> Self {
        let Some((before, token, rest)) = marked(text, " !") else {
            let fate = Fate::Unknown;
            return Self { front: text, meaning: text, fate, by: "", is_plain: true };
        };
        let meaning = rest.strip_prefix(['=', '>']).unwrap_or_default();
        let said = marked(before, " #");
        let front = said.map_or(before, |(front, ..)| front);
        // Of another tenure, it was left there by a version that does not know of it.
        let said = said.filter(|(_, by, _)| *by == token).map_or("", |(.., said)| said);
        let (fate, by) = match said.split_once(' ') {
            Some(("1", by)) => (Fate::Begun, by),
            Some(("2", by)) => (Fate::Undone, by),
            Some(("3", by)) => (Fate::Done, by),
            _ => (Fate::Unknown, ""),
        };
        Self { front, meaning, fate, by, is_plain: false }
    }
}

/// What stands before a mark with a token, the token, and what follows it.
fn marked<'a>(text: &'a str, mark: &str) -> Option<(&'a str, &'a str, &'a str)> {
    text.match_indices(mark).find_map(|(at, mark)| {
        let (token, rest) = text[at + mark.len()..].split_at_checked(DIGITS)?;
        let is_token = token.bytes().all(|digit| digit.is_ascii_digit());
        let ends = mark == " #" || rest.starts_with(['=', '>']);
        (is_token && ends).then_some((&text[..at], token, rest))
    })
}

/// What one tenure writes down, from what was recorded before.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Texts {
    /// The tenure begins with the work.
    pub(super) begun: String,
    /// Nothing was started.
    pub(super) back: String,
    /// The command has failed.
    pub(super) undone: String,
    pub(super) done: String,
}

impl Texts {
    /// `begin` is what versions without the marks would record.
    pub(super) fn new(
        recorded: Option<&str>,
        token: Token,
        (begin, meaning): (&str, &str),
        by: &str,
    ) -> Self {
        let before = recorded.map(Record::read);
        let front = match (recorded, before) {
            (Some(text), Some(before)) if begin <= text => before.front,
            _ => begin,
        };
        let token = format!("{:0DIGITS$}", token.get());
        // Of one tenure, whatever says more is the higher one.
        let text = |fate, by: &str, meaning: &str| {
            let (fate, sign) = match fate {
                Fate::Begun => ('1', '='),
                Fate::Undone => ('2', '>'),
                Fate::Done => ('3', '>'),
                Fate::Unknown => ('4', '>'),
            };
            format!("{front} #{token}{fate} {by} !{token}{sign}{meaning}")
        };
        let back = match before {
            None => text(Fate::Unknown, "", ""),
            Some(Record { fate: Fate::Begun, by, meaning, .. }) => text(Fate::Undone, by, meaning),
            Some(Record { fate, by, meaning, .. }) => text(fate, by, meaning),
        };
        // Without the marks a long name still has room.
        let begun = text(Fate::Begun, by, meaning);
        let begun = if begun.len() > Value::MAX_BYTES { begin.to_owned() } else { begun };
        Self {
            begun,
            back,
            undone: text(Fate::Undone, by, meaning),
            done: text(Fate::Done, by, meaning),
        }
    }
}

/// Who takes a slot, for those that come later: the candidate, its user and the program. As much as a record has
/// room for, and nothing that could be a mark.
pub(crate) fn signature(candidate: &CandidateId, program: Option<&OsStr>) -> String {
    let user = User::from_uid(Uid::effective()).ok().flatten();
    let user = user.map_or_else(|| Uid::effective().to_string(), |user| user.name);
    let program = program.map(OsStr::to_string_lossy).unwrap_or_default();
    signed(&format!("{candidate}, user {user}, {program}"))
}

fn signed(text: &str) -> String {
    let plain = |it: char| if it.is_control() || it == '!' || it == '#' { '.' } else { it };
    let mut length = 0;
    let fits = |it: &char| {
        length += it.len_utf8();
        length <= LONGEST
    };
    text.chars().map(plain).take_while(fits).collect()
}
