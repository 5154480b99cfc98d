//! Decides which partition `--ready-check` runs for next, and which partitions count as ready meanwhile.
//!
//! Checks run one at a time, so checking hundreds of partitions can take minutes. The last result for each
//! partition is therefore kept as its *answer*, and three rules avoid most checks:
//!
//! 1. **Sample.** A round checks a few vacant partitions. Of those that run elsewhere, it checks one that passed
//!    and one that failed. If a result has changed, the partitions that had the same old result become *stale*,
//!    and are checked too.
//! 2. **Guess.** A vacant partition with a stale answer counts as ready. A wrong guess does little harm, because
//!    the partition's process repeats the check before it starts the command.
//! 3. **Compare.** After a new failure, the next check is for a partition that should pass. If that fails too, the
//!    whole instance is unready until any check passes. A starting partition is still left to its own check.
//!
//! Suppose partition 0 runs here, 1 and 2 are vacant, and 3 runs elsewhere. All have passed. Then the backend
//! that the check tests goes down, and returns before the next round:
//!
//! | check | result | instance | ready afterwards | why |
//! |---|---|---|---|---|
//! | 1 | fails | `Suspect` | 0, 2, 3 | the result has changed, so 2 and 3 are stale |
//! | 2 | fails | `Unready` | 0 | the comparison has failed too; a running partition is always ready |
//! | 3 | fails | `Unready` | 0 | the round ends |
//! | 1 | passes | `Ready` | 0, 1, 2 | 2 and 3 are stale again, but only the vacant one is guessed to be ready |
//! | 2 | passes | `Ready` | 0, 1, 2 | the guess is confirmed |
//! | 3 | passes | `Ready` | all | 3 may now move here |
//!
//! `docs/reference/partitions.md` says what these shortcuts cost a user.

use std::cmp::Reverse;

/// The most vacant partitions in one sample.
const MAX_VACANT: usize = 4;

/// What this instance is doing with a partition. Earlier variants are checked first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Usage {
    /// Its process here has reported that its own check has failed.
    Contending,
    /// Nobody leads it.
    Vacant,
    /// Another instance leads it.
    Elsewhere,
    /// Its process here waits for a handover, or for the end of a pause. It is asked about only for a
    /// comparison, because it can start at any time.
    Waiting,
    /// Its process here runs its own check, or may already lead. It is not asked about, because the check
    /// could take a port or lock file from that process's own check or command.
    Starting,
    /// It is never asked about: a check for a free port or lock file fails while the command runs.
    Running,
}

#[derive(Debug, Clone, Copy, Default)]
struct Answer {
    has_failed: bool,
    /// It has never been checked, or another partition's result suggests that it has changed.
    is_stale: bool,
    /// It is in this round's sample.
    is_sampled: bool,
    /// The sequence number of the check that gave this answer, so lower is older. `None` before the first.
    check: Option<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Instance {
    Ready,
    /// The last check has failed unexpectedly.
    Suspect,
    Unready,
}

#[derive(Debug)]
pub(super) struct Answers {
    answers: Vec<Answer>,
    instance: Instance,
    /// Some partition is known to fail, so one answer says little about another.
    has_failures: bool,
    check_count: u64,
    /// The number of this round's first check.
    round_start: u64,
}

impl Answers {
    pub(super) fn new(partitions: u32) -> Self {
        Self {
            answers: vec![Answer { is_stale: true, ..Answer::default() }; partitions as usize],
            instance: Instance::Unready,
            has_failures: false,
            check_count: 0,
            round_start: 0,
        }
    }

    pub(super) fn is_ready(&self, partition: u32, usage: &[Usage]) -> bool {
        let answer = self.answers[partition as usize];
        match usage[partition as usize] {
            Usage::Running => true,
            Usage::Contending | Usage::Vacant | Usage::Elsewhere | Usage::Waiting
                if self.instance == Instance::Unready =>
            {
                false
            }
            // Taking it over interrupts running work, so a stale failure still counts. An unchecked
            // partition is ready only while no other is known to fail.
            Usage::Elsewhere => {
                !answer.has_failed && (answer.check.is_some() || !self.has_failures)
            }
            Usage::Contending | Usage::Vacant | Usage::Waiting | Usage::Starting => {
                !answer.has_failed || answer.is_stale
            }
        }
    }

    /// Whether a partition counts as ready although its last check has failed.
    pub(super) fn is_guessing(&self, usage: &[Usage]) -> bool {
        (0..).zip(&self.answers).zip(usage).any(|((partition, answer), own_usage)| {
            answer.has_failed && *own_usage != Usage::Running && self.is_ready(partition, usage)
        })
    }

    /// Chooses a sample from the oldest answers.
    pub(super) fn start_round(&mut self, usage: &[Usage]) {
        self.round_start = self.check_count;
        let mut answers: Vec<_> =
            self.answers.iter_mut().zip(usage).filter(|(it, _)| !it.is_stale).collect();
        answers.sort_by_key(|(answer, _)| answer.check);
        let (mut vacant, mut failed_elsewhere, mut passed_elsewhere) = (0, 0, 0);
        for (answer, usage) in answers {
            answer.is_sampled = match usage {
                Usage::Contending | Usage::Vacant => {
                    vacant += 1;
                    vacant <= MAX_VACANT
                }
                Usage::Elsewhere => {
                    let count = if answer.has_failed {
                        &mut failed_elsewhere
                    } else {
                        &mut passed_elsewhere
                    };
                    *count += 1;
                    *count == 1
                }
                Usage::Waiting | Usage::Starting | Usage::Running => false,
            };
        }
    }

    /// Adds a partition to this round.
    pub(super) fn sample(&mut self, partition: u32) {
        self.answers[partition as usize].is_sampled = true;
    }

    /// The partition to check next, or `None` if this round is complete.
    pub(super) fn next_to_check(&self, usage: &[Usage]) -> Option<u32> {
        let all =
            (0..).zip(&self.answers).zip(usage).map(|((it, answer), usage)| (it, answer, *usage));
        let idle = all.filter(|(.., usage)| !matches!(usage, Usage::Starting | Usage::Running));
        // Rule 3: compare with the partition that is likeliest to pass, which is one that has passed before.
        // Among unchecked ones this picks the highest number. Checks begin at the lowest, and neighbours
        // are likelier to share a backend.
        let comparison = (idle.clone())
            .filter(|(_, answer, _)| self.instance == Instance::Suspect && !answer.has_failed)
            .max_by_key(|(_, answer, usage)| {
                (answer.check.is_some(), Reverse(*usage), answer.check)
            });
        // Vacant partitions go first. But if their checks hang, the others would never get a turn, so every
        // third check takes the oldest answer instead.
        let is_by_usage = self.check_count % 3 != 2;
        let due = idle
            .filter(|(.., usage)| *usage != Usage::Waiting)
            .filter(|(_, answer, _)| answer.is_stale || answer.is_sampled)
            .min_by_key(|(_, answer, usage)| (is_by_usage.then_some(*usage), answer.check));
        comparison.or(due).map(|(partition, ..)| partition)
    }

    /// Returns whether the check has begun or ceased to fail for this partition.
    pub(super) fn record(&mut self, partition: u32, passed: bool) -> bool {
        let previous = self.answers[partition as usize];
        let has_changed = previous.has_failed == passed;
        let has_recovered = passed && self.instance == Instance::Unready;
        for other in &mut self.answers {
            // Rule 1: an answer from an earlier round that was the same may have changed too.
            let was_alike =
                other.has_failed == previous.has_failed && other.check < Some(self.round_start);
            other.is_stale |= has_changed && !previous.is_stale && was_alike;
            // When the instance recovers, any failure may be over.
            other.is_stale |= has_recovered && other.has_failed;
        }
        self.answers[partition as usize] =
            Answer { has_failed: !passed, check: Some(self.check_count), ..Answer::default() };
        self.check_count += 1;
        self.has_failures = self.answers.iter().any(|it| it.has_failed && !it.is_stale);
        self.instance = match self.instance {
            _ if passed => Instance::Ready,
            unchanged if !has_changed => unchanged,
            Instance::Ready => Instance::Suspect,
            Instance::Suspect | Instance::Unready => Instance::Unready,
        };
        has_changed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn usage(letters: &str) -> Vec<Usage> {
        use Usage::{Contending, Elsewhere, Running, Starting, Vacant, Waiting};
        let all = [Contending, Vacant, Elsewhere, Waiting, Starting, Running];
        letters.chars().map(|letter| all["cvewsr".find(letter).unwrap()]).collect()
    }

    /// Runs one round with a check that passes where `check` has a plus. Returns the number of checks.
    fn round(answers: &mut Answers, letters: &str, check: &str) -> usize {
        let (usage, mut count) = (usage(letters), 0);
        answers.start_round(&usage);
        while let Some(partition) = answers.next_to_check(&usage) {
            assert!(!matches!(usage[partition as usize], Usage::Starting | Usage::Running));
            answers.record(partition, check.as_bytes()[partition as usize] == b'+');
            count += 1;
        }
        count
    }

    fn readiness(answers: &Answers, letters: &str) -> String {
        let usage = usage(letters);
        (0..)
            .take(usage.len())
            .map(|it| if answers.is_ready(it, &usage) { '+' } else { '-' })
            .collect()
    }

    #[test]
    fn each_partition_has_its_own_answer_after_one_round() {
        for (situation, before, letters, check, expected) in [
            ("the instance becomes unready", "++++", "reee", "----", "+---"),
            ("it recovers", "----", "eeee", "++++", "++++"),
            ("it recovered during a round", "++--", "eeee", "++++", "++++"),
            ("a lock that its own command holds", "++++", "rrvv", "--++", "++++"),
            ("one backend is down", "++++", "rvve", "+-++", "+-++"),
            ("that of a waiting process", "++++", "reec", "+++-", "+++-"),
            ("two of them, while the others start", "++++", "sscc", "++--", "++--"),
            ("it becomes unready before a handover", "++++", "rrew", "----", "++--"),
            ("only another backend fails then", "++++", "rrew", "++-+", "++-+"),
            ("partition 0 is lacking", "-+++", "vvvv", "-+++", "-+++"),
            ("a port on a shared host becomes free", "----", "eeev", "---+", "---+"),
        ] {
            let mut answers = Answers::new(4);
            round(&mut answers, "vvvv", before);
            assert_eq!(readiness(&answers, "vvvv"), before, "{situation}");
            round(&mut answers, letters, check);
            assert_eq!(readiness(&answers, letters), expected, "{situation}");
        }
    }

    #[test]
    fn rounds_are_small_until_an_answer_changes_and_reach_every_partition() {
        for (letter, size) in [("e", 1), ("v", MAX_VACANT)] {
            let (mut answers, letters) = (Answers::new(400), letter.repeat(400));
            assert_eq!(round(&mut answers, &letters, &"+".repeat(400)), 400);
            let check = "+".repeat(399) + "-";
            (1..400 / size).for_each(|_| assert_eq!(round(&mut answers, &letters, &check), size));
            assert!((400..=401).contains(&round(&mut answers, &letters, &check)));
            assert_eq!(readiness(&answers, &letters), check);
        }
    }

    #[test]
    fn recovery_is_a_guess_for_vacant_partitions_until_they_run_or_fail() {
        let mut answers = Answers::new(6);
        for check in ["++++--", "------"] {
            round(&mut answers, "rreevv", check);
        }
        answers.record(2, true);
        assert_eq!(readiness(&answers, "rreevv"), "+++-++");
        assert!(answers.is_guessing(&usage("rreecv")) && !answers.is_guessing(&usage("rreere")));
        round(&mut answers, "rreecv", "++++--");
        assert!(!answers.is_guessing(&usage("rreecv")));
    }

    #[test]
    fn slow_checks_give_a_useful_answer_early() {
        for (situation, before, letters, check, count, expected) in [
            ("a start", "", "eeevvv", "++++++", 1, "++++++"),
            ("some backends hang", "", "vvvvvv", "+--+++", 5, "+--+++"),
            ("running work then waits", "", "eeeeee", "+--+++", 3, "+-----"),
            ("every check hangs", "++++++", "rcccve", "------", 2, "+-----"),
            ("one of two backends is back", "+-----", "rvvvvv", "++++++", 1, "++++++"),
            ("the backend is back", "------", "vvvvee", "++++++", 1, "++++--"),
        ] {
            let (mut answers, usage) = (Answers::new(6), usage(letters));
            if !before.is_empty() {
                round(&mut answers, "vvvvvv", before);
            }
            for _ in 0..count {
                answers.start_round(&usage);
                let partition = answers.next_to_check(&usage).unwrap();
                answers.record(partition, check.as_bytes()[partition as usize] == b'+');
            }
            assert_eq!(readiness(&answers, letters), expected, "{situation}");
        }
    }
}
