//! Decides which partitions the ready check is asked about.
//!
//! There may be hundreds, so a round asks about a sample: some vacant partitions, one that passed
//! and one that failed. If an answer has changed, all others are stale, and the round asks for them too.

/// The most vacant partitions in one sample.
const MAX_VACANT: usize = 4;

/// What a partition is to this instance, in the order in which it needs answers.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Usage {
    /// Its process has started here, and is not known to lead.
    Contending,
    Vacant,
    Elsewhere,
    /// It is never asked about: a check for a free port or lock file fails while the command runs.
    Running,
}

#[derive(Debug, Clone, Copy, Default)]
struct Answer {
    has_failed: bool,
    is_stale: bool,
    is_sampled: bool,
    /// The round in which it was given.
    round: u64,
}

#[derive(Debug)]
pub(super) struct Answers {
    answers: Vec<Answer>,
    round: u64,
    last_passed: bool,
}

impl Answers {
    pub(super) fn new(partitions: u32) -> Self {
        let answers = vec![Answer { is_stale: true, ..Answer::default() }; partitions as usize];
        Self { answers, round: 0, last_passed: false }
    }

    pub(super) fn is_ready(&self, partition: u32, usage: &[Usage]) -> bool {
        let answer = self.answers[partition as usize];
        match usage[partition as usize] {
            Usage::Running => true,
            // Slow checks must not delay a failover, and the partition's process runs the check too.
            Usage::Vacant if answer.is_stale => self.last_passed,
            // Running work does not move on a guess.
            Usage::Elsewhere if answer.is_stale => false,
            _ => answer.is_stale || !answer.has_failed,
        }
    }

    /// Chooses a sample from the oldest answers.
    pub(super) fn start_round(&mut self, usage: &[Usage]) {
        self.round += 1;
        let mut answers: Vec<_> = self.answers.iter_mut().zip(usage).collect();
        answers.sort_by_key(|(answer, _)| answer.round);
        let (mut vacant, mut has_sample) = (0, [false; 2]);
        for (answer, usage) in answers {
            answer.is_sampled = match usage {
                Usage::Contending | Usage::Vacant => {
                    vacant += 1;
                    vacant <= MAX_VACANT
                }
                Usage::Elsewhere => {
                    !std::mem::replace(&mut has_sample[usize::from(answer.has_failed)], true)
                }
                Usage::Running => false,
            };
        }
    }

    /// `None` at the end of the round.
    pub(super) fn next_question(&self, usage: &[Usage]) -> Option<u32> {
        (0..)
            .zip(self.answers.iter().zip(usage))
            .filter(|(_, (it, usage))| (it.is_stale || it.is_sampled) && **usage != Usage::Running)
            .min_by_key(|(_, (_, usage))| **usage)
            .map(|(partition, _)| partition)
    }

    /// Returns whether the check has begun or ceased to fail for this partition.
    pub(super) fn record(&mut self, partition: u32, passed: bool) -> bool {
        self.last_passed = passed;
        let answer = &mut self.answers[partition as usize];
        let has_changed = answer.has_failed == passed;
        *answer = Answer { has_failed: !passed, round: self.round, ..Answer::default() };
        for other in self.answers.iter_mut().filter(|it| has_changed && it.round < self.round) {
            other.is_stale = true;
        }
        has_changed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn usage(letters: &str) -> Vec<Usage> {
        let all = [Usage::Contending, Usage::Vacant, Usage::Elsewhere, Usage::Running];
        letters.chars().map(|letter| all["cver".find(letter).unwrap()]).collect()
    }

    /// Runs one round with a check that passes where `check` has a plus. Returns the number of checks.
    fn round(answers: &mut Answers, letters: &str, check: &str) -> usize {
        let (usage, mut count) = (usage(letters), 0);
        answers.start_round(&usage);
        while let Some(partition) = answers.next_question(&usage) {
            assert_ne!(usage[partition as usize], Usage::Running);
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
            assert_eq!(round(&mut answers, &letters, &check), 400);
            assert_eq!(readiness(&answers, &letters), check);
        }
    }

    #[test]
    fn only_vacant_partitions_follow_the_latest_answer_until_they_have_their_own() {
        for (before, passed, expected) in [("+++++", false, "---++"), ("-----", true, "+-+++")] {
            let mut answers = Answers::new(5);
            round(&mut answers, "vvvvv", before);
            answers.start_round(&usage("eevcr"));
            assert!(answers.record(0, passed));
            assert_eq!(readiness(&answers, "eevcr"), expected);
        }
    }
}
