//! Decides which partitions the ready check is asked about.
//!
//! There may be hundreds, so a round asks about a sample: some vacant partitions, one that passed
//! and one that failed. If an answer has changed, the round goes on to ask about all others.

use std::collections::VecDeque;

/// The most vacant partitions in one sample.
const MAX_VACANT: usize = 8;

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
    /// False before the first answer, and while a pass is in doubt.
    is_ready: bool,
    /// The last round that asked.
    round: u64,
}

#[derive(Debug)]
pub(super) struct Answers {
    answers: Vec<Answer>,
    round: u64,
    /// What this round still has to ask about.
    questions: VecDeque<u32>,
}

impl Answers {
    pub(super) fn new(partitions: u32) -> Self {
        let answers = vec![Answer::default(); partitions as usize];
        Self { answers, round: 0, questions: VecDeque::new() }
    }

    pub(super) fn is_ready(&self, partition: u32) -> bool {
        self.answers[partition as usize].is_ready
    }

    pub(super) fn start_round(&mut self, usage: &[Usage]) {
        self.round += 1;
        let mut sample = self.unasked(usage);
        let (mut vacant, mut is_sampled) = (0, [false; 2]);
        sample.retain(|partition| match usage[*partition as usize] {
            _ if self.round == 1 => true,
            Usage::Elsewhere => {
                !std::mem::replace(&mut is_sampled[usize::from(self.is_ready(*partition))], true)
            }
            _ => {
                vacant += 1;
                vacant <= MAX_VACANT
            }
        });
        self.ask(sample, usage);
    }

    pub(super) fn next_question(&mut self, usage: &[Usage]) -> Option<u32> {
        std::iter::from_fn(|| self.questions.pop_front())
            .find(|it| usage[*it as usize] != Usage::Running)
    }

    /// Returns whether the check has begun or ceased to fail for this partition.
    pub(super) fn record(&mut self, partition: u32, passed: bool, usage: &[Usage]) -> bool {
        let passed = passed || usage[partition as usize] == Usage::Running;
        let answer = &mut self.answers[partition as usize];
        answer.is_ready = passed;
        if std::mem::replace(&mut answer.has_failed, !passed) != passed {
            return false;
        }
        let others = self.unasked(usage);
        // The whole instance may be unready, and checks that hang take long to show it. A process
        // that has started is spared, because its command may be running already.
        for other in others.iter().filter(|it| usage[**it as usize] != Usage::Contending) {
            self.answers[*other as usize].is_ready &= passed;
        }
        self.ask(others, usage);
        true
    }

    /// The partitions that this round could still ask about, the oldest answer first.
    fn unasked(&self, usage: &[Usage]) -> Vec<u32> {
        let round_of = |partition: &u32| self.answers[*partition as usize].round;
        let idle = (0..).zip(usage).filter(|(_, usage)| **usage != Usage::Running);
        let mut partitions: Vec<_> =
            idle.map(|(it, _)| it).filter(|it| round_of(it) < self.round).collect();
        partitions.sort_by_key(round_of);
        partitions
    }

    fn ask(&mut self, mut partitions: Vec<u32>, usage: &[Usage]) {
        partitions.sort_by_key(|it| usage[*it as usize]);
        partitions.iter().for_each(|it| self.answers[*it as usize].round = self.round);
        self.questions.extend(partitions);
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
            answers.record(partition, check.as_bytes()[partition as usize] == b'+', &usage);
            count += 1;
        }
        count
    }

    fn readiness(answers: &Answers) -> String {
        answers.answers.iter().map(|it| if it.is_ready { '+' } else { '-' }).collect()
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
            assert_eq!(readiness(&answers), before, "{situation}");
            round(&mut answers, letters, check);
            assert_eq!(readiness(&answers), expected, "{situation}");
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
            assert_eq!(readiness(&answers), check);
        }
    }

    #[test]
    fn new_failure_suspends_the_passes_of_partitions_without_a_process() {
        let (mut answers, usage) = (Answers::new(4), usage("eecr"));
        round(&mut answers, "vvvv", "++++");
        answers.start_round(&usage);
        assert!(answers.record(0, false, &usage));
        assert_eq!(readiness(&answers), "--++");
    }
}
