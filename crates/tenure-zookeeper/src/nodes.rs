//! The node layout in ZooKeeper.
//!
//! ```text
//! BASE/elections/NAME/SESSION-0000000042    a candidacy: ephemeral, sequential
//! BASE/slots/NAME                           the election's last claimed slot
//! BASE/runs/NAME                            the run record of a job
//! BASE/services/NAME                        the record of a service
//! BASE/sessions/SESSION                     a session: ephemeral, written to by each renewal
//! ```
//!
//! `SESSION` is Tenure's session ID, so a node's name identifies its creator even if the response
//! to the create request was lost.

use tenure_core::{ElectionName, SessionId, backend::RecordKind};

/// Builds the paths under one base node.
#[derive(Debug, Clone)]
pub(crate) struct Paths(String);

impl Paths {
    pub(crate) fn new(base: String) -> Self {
        Self(base)
    }

    pub(crate) fn elections(&self) -> String {
        format!("{}/elections", self.0)
    }

    pub(crate) fn slots(&self) -> String {
        format!("{}/slots", self.0)
    }

    pub(crate) fn slot(&self, election: &ElectionName) -> String {
        self.election(election).replacen(&self.elections(), &self.slots(), 1)
    }

    pub(crate) fn records(&self, kind: RecordKind) -> String {
        match kind {
            RecordKind::Runs => format!("{}/runs", self.0),
            RecordKind::Service => format!("{}/services", self.0),
        }
    }

    pub(crate) fn record(&self, kind: RecordKind, election: &ElectionName) -> String {
        self.election(election).replacen(&self.elections(), &self.records(kind), 1)
    }

    pub(crate) fn sessions(&self) -> String {
        format!("{}/sessions", self.0)
    }

    pub(crate) fn session(&self, session: SessionId) -> String {
        format!("{}/{}", self.sessions(), session_tag(session))
    }

    /// Encodes `/` as `!` and a leading dot as `%`, since nodes cannot be named `.` or `..`.
    /// Election names contain neither `!` nor `%`.
    pub(crate) fn election(&self, election: &ElectionName) -> String {
        let mut name = election.as_str().replace('/', "!");
        if name.starts_with('.') {
            name.replace_range(..1, "%");
        }
        format!("{}/{name}", self.elections())
    }

    /// Decodes a node name into its election.
    pub(crate) fn election_of(node: &str) -> Option<ElectionName> {
        ElectionName::new(node.replace('!', "/").replacen('%', ".", 1)).ok()
    }

    /// The path prefix of a session's candidacies. ZooKeeper appends the sequence number.
    pub(crate) fn candidacy(&self, election: &ElectionName, session: SessionId) -> String {
        format!("{}/{}-", self.election(election), session_tag(session))
    }
}

fn session_tag(session: SessionId) -> String {
    format!("{:016x}-{}", session.process.get(), session.number)
}

/// Sorts an election's children by sequence number, dropping those that are not candidacies.
pub(crate) fn sort_candidates(children: Vec<String>) -> Vec<String> {
    let mut queue: Vec<(i32, String)> =
        children.into_iter().filter_map(|child| Some((sequence_number(&child)?, child))).collect();
    queue.sort();
    queue.into_iter().map(|(_, child)| child).collect()
}

/// Whether the node was created with its parent's counter at the limit, so that its number does not show
/// its position.
///
/// The stored counter stays at `i32::MAX`, and later nodes all get that number. Only those that are
/// created while another is still uncommitted get a negative one.
pub(crate) fn is_past_sequence_limit(child: &str) -> bool {
    sequence_number(child).is_some_and(|number| !(0..i32::MAX).contains(&number))
}

/// Parses the trailing sequence number, which may be negative.
fn sequence_number(child: &str) -> Option<i32> {
    let digits_start = child.char_indices().rev().take_while(|(_, c)| c.is_ascii_digit()).last()?.0;
    let rest = child.get(..digits_start)?;
    let start = if rest.ends_with("--") { digits_start - 1 } else { digits_start };
    rest.contains('-').then(|| child.get(start..)?.parse().ok()).flatten()
}

/// Whether a node is a candidacy of a session.
pub(crate) fn belongs_to(child: &str, session: SessionId) -> bool {
    child.strip_prefix(&session_tag(session)).is_some_and(|rest| rest.starts_with('-'))
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use tenure_core::Incarnation;

    fn session(process: u64, number: u32) -> SessionId {
        SessionId { process: Incarnation::from_random(process), number }
    }

    #[test]
    fn election_names_map_to_unique_nodes() {
        let paths = Paths::new(String::from("/t"));
        let path = |name| paths.election(&ElectionName::new(name).unwrap());
        assert_eq!(path("a/b"), "/t/elections/a!b");
        assert_eq!(path(".."), "/t/elections/%.");
        assert_eq!(path("."), "/t/elections/%");
        assert_eq!(path("a.b"), "/t/elections/a.b");
        for name in ["a/b", "..", ".a/.b"] {
            let election = ElectionName::new(name).unwrap();
            let path = paths.election(&election);
            assert_eq!(Paths::election_of(path.rsplit('/').next().unwrap()), Some(election));
        }
        let election = ElectionName::new("a").unwrap();
        let prefix = paths.candidacy(&election, session(255, 3));
        assert_eq!(prefix, "/t/elections/a/00000000000000ff-3-");
    }

    #[test]
    fn session_tag_does_not_match_longer_session_numbers() {
        assert!(belongs_to("00000000000000ff-3-0000000001", session(255, 3)));
        assert!(!belongs_to("00000000000000ff-30-0000000001", session(255, 3)));
        assert!(!belongs_to("00000000000000fe-3-0000000001", session(255, 3)));
    }

    #[test]
    fn candidacies_are_sorted_by_sequence_number() {
        let names = |numbers: &[&str]| -> Vec<String> {
            numbers.iter().map(|number| format!("ab-1-{number}")).collect()
        };
        let shuffled = names(&["0000000012", "0000000003", "0000000100"]);
        assert_eq!(sort_candidates(shuffled), names(&["0000000003", "0000000012", "0000000100"]));
        assert_eq!(
            sort_candidates(vec![String::from("lock"), String::from("7")]),
            Vec::<String>::new()
        );
    }

    #[test]
    fn numbers_at_or_past_the_limit_are_recognized() {
        for (number, is_past) in
            [(0, false), (i32::MAX - 1, false), (i32::MAX, true), (i32::MIN, true)]
        {
            assert_eq!(is_past_sequence_limit(&format!("ab-1-{number:010}")), is_past, "{number}");
        }
    }

    proptest! {
        #[test]
        fn queue_is_in_creation_order(start in 0..i32::MAX - 40, count in 1usize..40, seed in 0usize..40) {
            let created: Vec<String> = (0..count)
                .map(|index| start + i32::try_from(index).unwrap())
                .map(|number| format!("ab-1-{number:010}"))
                .collect();
            let mut shuffled = created.clone();
            shuffled.rotate_left(seed % count);
            prop_assert_eq!(sort_candidates(shuffled), created);
        }
    }
}
