//! One-minute interactive lessons, and checks for whether a run completes them.

use serde::Serialize;

use crate::Trace;

/// One lesson. Its texts are displayed verbatim.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct Lesson {
    /// The lesson's name in a URL.
    pub name: &'static str,
    /// The lesson's title.
    pub title: &'static str,
    /// What the lesson is about.
    pub text: &'static str,
    /// The learner's task.
    pub task: &'static str,
    /// The conclusion, shown on completion.
    pub learned: &'static str,
    /// The name of the initial algorithm.
    pub way: &'static str,
    /// The initial number of nodes.
    pub nodes: usize,
    /// The initial seed.
    pub seed: u64,
    /// Takes the trace and the algorithm's name.
    #[serde(skip)]
    done: fn(&Trace, &str) -> bool,
}

impl Lesson {
    /// Whether this run of the given algorithm completes the task.
    #[must_use]
    pub fn is_done(&self, algorithm: &str, trace: &Trace) -> bool {
        (self.done)(trace, algorithm)
    }
}

/// Looks up a lesson by name.
#[must_use]
pub fn lesson(name: &str) -> Option<&'static Lesson> {
    LESSONS.iter().find(|lesson| lesson.name == name)
}

/// With this seed, four nodes split the vote in their first term. Search for a new seed if the
/// replica's timing changes.
const SPLIT_VOTE_SEED: u64 = 246;

/// All lessons, in the recommended order.
pub const LESSONS: [Lesson; 9] = [
    Lesson {
        name: "first",
        title: "A leader dies",
        text: "Five machines, the nodes, run the same program, and only one of them may do the work: the \
               leader. It holds a lease: for two seconds nobody else may lead. It renews the lease all the \
               time. The ring around it is what is left of the lease; the small squares are what it writes \
               to the file in the middle.",
        task: "Choose the leader, with a click or the number on it, and kill it. Wait until another one \
               leads.",
        learned: "Nobody can see from outside whether a machine is dead or only silent. So the others waited \
                  until the old lease had surely run out, and only then did one of them take over.",
        way: "lease",
        nodes: 5,
        seed: 1,
        done: |trace, _| {
            let killed = leaders_hit_by(trace, "kill");
            nodes_agree(trace)
                && trace.tally.leaders.iter().any(|node| !killed.contains(node))
                && !killed.is_empty()
        },
    },
    Lesson {
        name: "pause",
        title: "A leader that slept",
        text: "The leader looks at its clock, sees that its lease is good, and is about to write to the \
               file. At that moment it stands still, for seconds, and does not notice: a long garbage \
               collection, a virtual machine that is moved, a laptop that sleeps.",
        task: "Pause the leader, and wait until another one leads. Then wake the first one.",
        learned: "It went on where it had stood, and its old write went over the work of the new leader. No \
                  lease prevents that: any time may pass between looking at a clock and writing. A lease \
                  alone is not enough.",
        way: "lease",
        nodes: 5,
        seed: 1,
        done: |trace, algorithm| algorithm == "lease" && trace.tally.overwrote > 0,
    },
    Lesson {
        name: "fence",
        title: "The same with a fence",
        text: "Each new leader gets a token, a number higher than all before, and sends it with everything \
               that it writes. The file remembers the highest one, which stands below it, and refuses \
               whatever comes with a lower one. That is a fence: the dotted frame.",
        task: "Do the same again: pause the leader, wait until another one leads, wake the first one.",
        learned: "The old write came with the old token and was refused, so nothing is lost. The lease keeps \
                  two from working at the same time; the fence makes it harmless when an old leader comes \
                  too late.",
        way: "fence",
        nodes: 5,
        seed: 1,
        done: |trace, algorithm| algorithm == "fence" && trace.tally.refused > 0,
    },
    Lesson {
        name: "minority",
        title: "A minority stops",
        text: "A network can break in two, with machines alive on both sides. If each side elected a leader, \
               there would be two. So a lease counts only when more than half of all machines agree to it: \
               here three of five.",
        task: "Cut the leader off. Watch what it does, and what the four others do.",
        learned: "Alone, the leader could not renew its lease, and stopped by itself when that ended. The \
                  others elected a new one after that, and not before.",
        way: "fence",
        nodes: 5,
        seed: 2,
        done: |trace, algorithm| {
            let was_partitioned =
                trace.actions.iter().any(|(_, action)| action.starts_with("cut."));
            let changes = leader_sequence(trace);
            matches!(algorithm, "lease" | "fence" | "raft")
                && was_partitioned
                && changes.len() > 1
                && trace.tally.doubled == 0
                && !trace.tally.leaders.is_empty()
        },
    },
    Lesson {
        name: "bully",
        title: "The Bully with two leaders",
        text: "Many textbooks teach another election, the Bully: of all nodes that answer, the one with the \
               highest number leads. A node that does not answer is taken for dead. There are no leases.",
        task: "Cut the leader off.",
        learned: "Silence is not death. Each side took the other one for dead, and now two lead and write. \
                  The article that introduced the Bully says that it needs a network that never fails.",
        way: "bully",
        nodes: 5,
        seed: 1,
        done: |trace, algorithm| algorithm == "bully" && trace.tally.doubled > 0,
    },
    Lesson {
        name: "ring",
        title: "A ring with two holes",
        text: "In a ring each node speaks only to the next one. Each sends its number round, and only the \
               highest comes all the way back to its owner, which then leads.",
        task: "Kill the leader, and the node with the number before it. Does the ring close again?",
        learned: "A neighbour that does not answer is skipped, and the next one too. That takes one waiting \
                  time for each: a ring is cheap in messages and slow.",
        way: "ring",
        nodes: 7,
        seed: 1,
        done: |trace, algorithm| {
            let killed =
                trace.actions.iter().filter(|(_, action)| action.starts_with("kill.")).count();
            algorithm == "ring"
                && killed >= 2
                && !leaders_hit_by(trace, "kill").is_empty()
                && nodes_agree(trace)
        },
    },
    Lesson {
        name: "split",
        title: "A vote that nobody wins",
        text: "Raft is the election inside many databases: a node that misses a leader asks for votes, and \
               leads with those of more than half. Here two ask at the same time: each gets two of four votes, and \
               nobody leads. Then each waits for a time of its own and asks again.",
        task: "Choose the speed 1/10, and press ↺ to see it from the start. Then press \"Another seed\": the \
               same nodes, with other luck.",
        learned: "This time one asked alone and won at once. Chance splits the votes, rarely, and chance ends \
                  it. That is why an election has no fixed length.",
        way: "raft",
        nodes: 4,
        seed: SPLIT_VOTE_SEED,
        done: |trace, algorithm| {
            algorithm == "raft" && nodes_agree(trace) && !has_split_vote(trace)
        },
    },
    Lesson {
        name: "clock",
        title: "A slow clock",
        text: "A lease is measured with two clocks: that of the leader and that of the others. One may run \
               up to 1 % faster than the other, and Tenure is still safe. To a leader with a much slower \
               clock, all others are too fast: they count its lease as over while its own clock does not, \
               so it may lead on with no ring left.",
        task: "Slow the leader's clock down, then cut the leader off at once.",
        learned: "By its own clock its lease was still good when the others had elected a new leader. Two \
                  led. Only the fence kept the old one's writes out.",
        way: "fence",
        nodes: 5,
        seed: 3,
        done: |trace, algorithm| {
            let skewed = trace.actions.iter().any(|(_, action)| action.starts_with("skew."));
            // The conclusion refers to the rejected write, so wait for it.
            algorithm == "fence" && skewed && trace.tally.doubled > 0 && trace.tally.refused > 0
        },
    },
    Lesson {
        name: "rolling",
        title: "A new version, one by one",
        text: "To install a new version, each machine is stopped in order and started again. A leader that \
               is stopped in order says farewell, and the others need not wait for the end of its lease.",
        task: "Choose node 1 and press \"Shut down\". When it is down, start it again. Then the same \
               with node 2, and with node 3.",
        learned: "A leader that is stopped in order gives its lease back, and the next one leads within \
                  milliseconds.",
        way: "fence",
        nodes: 3,
        seed: 1,
        done: |trace, _| {
            let applied_to_all = |verb: &str| {
                let nodes = trace.changes.iter().map(|change| change.node).max().unwrap_or(0);
                (0..=nodes).all(|node| {
                    let expected_label = format!("{verb}.{}", node + 1);
                    trace.actions.iter().any(|(_, action)| *action == expected_label)
                })
            };
            applied_to_all("leave")
                && applied_to_all("start")
                && nodes_agree(trace)
                && trace.tally.leaderless < 1_500_000
        },
    },
];

fn nodes_agree(trace: &Trace) -> bool {
    trace.tally.agree_since.is_some()
}

/// The leaders, in order.
fn leader_sequence(trace: &Trace) -> Vec<usize> {
    let mut leaders: Vec<usize> =
        trace.changes.iter().filter(|change| change.leads).map(|change| change.node).collect();
    leaders.dedup();
    leaders
}

/// The nodes that were leading when the given action was applied to them.
fn leaders_hit_by(trace: &Trace, verb: &str) -> Vec<usize> {
    let targets = trace.actions.iter().filter_map(|(at, action)| {
        let node = action.strip_prefix(verb)?.strip_prefix('.')?.parse::<usize>().ok()?;
        Some((*at, node.checked_sub(1)?))
    });
    targets
        .filter(|(at, node)| {
            let is_earlier =
                |change: &&crate::StateChange| change.node == *node && change.at <= *at;
            // The last change is the action itself. The one before it holds the previous state.
            let mut changes = trace.changes.iter().filter(is_earlier).rev();
            changes.find(|change| change.life == "runs").is_some_and(|change| change.leads)
        })
        .map(|(_, node)| node)
        .collect()
}

fn has_split_vote(trace: &Trace) -> bool {
    let mut candidates = Vec::new();
    for change in &trace.changes {
        candidates.retain(|node| *node != change.node);
        if change.stands == "asks for votes" {
            candidates.push(change.node);
        }
        if candidates.len() > 1 {
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Algorithm, RunConfig, WriteOutcome, parse_actions, run};

    /// The actions that complete each lesson.
    const SOLUTIONS: [(&str, &str); 9] = [
        ("first", "kill.leader@3000"),
        ("pause", "pause.leader@3000,wake.same@7000"),
        ("fence", "pause.leader@3000,wake.same@7000"),
        ("minority", "cut.leader@3000"),
        ("bully", "cut.leader@3000"),
        ("ring", "kill.7@3000,kill.6@3000"),
        ("split", ""),
        ("clock", "skew.leader.50@3000,cut.same@3100"),
        (
            "rolling",
            "leave.1@3000,start.1@4000,leave.2@5000,start.2@6000,leave.3@7000,start.3@8000",
        ),
    ];

    fn is_done(lesson: &Lesson, seed: u64, text: &str) -> bool {
        let config = RunConfig {
            actions: parse_actions(text).unwrap(),
            recorded: Some(0),
            ..RunConfig::new(lesson.nodes, seed, 12_000)
        };
        lesson.is_done(lesson.way, &run(lesson.way.parse().unwrap(), config))
    }

    #[test]
    fn each_lesson_is_completed_only_by_its_solution() {
        for (lesson, (name, text)) in LESSONS.iter().zip(SOLUTIONS) {
            assert_eq!(lesson.name, name);
            assert!(!is_done(lesson, lesson.seed, ""), "{name} is done before it begins");
            if name == "split" {
                assert!(
                    is_done(lesson, lesson.seed + 1, text),
                    "the next seed also splits the vote"
                );
            } else {
                assert!(is_done(lesson, lesson.seed, text), "{name} is not done by {text}");
            }
        }
    }

    #[test]
    fn slow_clock_lesson_completes_at_the_first_rejected_write() {
        let lesson = lesson("clock").unwrap();
        let run_until = |length| {
            let actions = parse_actions("skew.leader.50@3000,cut.same@3100").unwrap();
            let config =
                RunConfig { actions, recorded: Some(0), ..RunConfig::new(5, lesson.seed, length) };
            run(Algorithm::Fence, config)
        };
        let trace = run_until(12_000);
        let refused =
            trace.writes.iter().find(|write| write.verdict == WriteOutcome::Refused).unwrap();
        let at = refused.arrived / 1000;
        let before = run_until(at - 1);
        let after = run_until(at + 1);
        assert!(before.tally.doubled > 0, "two lead already: {:?}", before.tally);
        assert!(!lesson.is_done("fence", &before));
        assert!(lesson.is_done("fence", &after));
    }
}
