//! What there is to learn, a minute each, and whether a run shows that the learner did it.

use serde::Serialize;

use crate::Story;

/// One lesson. Its texts are shown as they are.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct Lesson {
    /// The lesson's name in a link.
    pub name: &'static str,
    /// The lesson's title.
    pub title: &'static str,
    /// What the lesson is about.
    pub text: &'static str,
    /// What to do.
    pub task: &'static str,
    /// What was learned, once it is done.
    pub learned: &'static str,
    /// With which election it begins.
    pub way: &'static str,
    /// With how many nodes.
    pub nodes: usize,
    /// From which seed.
    pub seed: u64,
    #[serde(skip)]
    done: fn(&Story, &str) -> bool,
}

impl Lesson {
    /// Whether this run, of this way, shows what was to be done.
    #[must_use]
    pub fn is_done(&self, way: &str, story: &Story) -> bool {
        (self.done)(story, way)
    }
}

/// The lesson of this name.
#[must_use]
pub fn lesson(name: &str) -> Option<&'static Lesson> {
    LESSONS.iter().find(|lesson| lesson.name == name)
}

/// With this seed, four nodes do not elect anybody in their first term. When the replica's times
/// change, look for another one.
const SPLIT: u64 = 246;

/// All lessons, in the order in which they are best taken.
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
        done: |story, _| {
            let killed = leaders_when(story, "kill");
            agreed(story)
                && story.tally.leaders.iter().any(|at| !killed.contains(at))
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
        done: |story, way| way == "lease" && story.tally.overwrote > 0,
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
        done: |story, way| way == "fence" && story.tally.refused > 0,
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
        done: |story, way| {
            let cut = story.deeds.iter().any(|(_, deed)| deed.starts_with("cut."));
            let changes = led(story);
            matches!(way, "lease" | "fence" | "raft")
                && cut
                && changes.len() > 1
                && story.tally.doubled == 0
                && !story.tally.leaders.is_empty()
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
        done: |story, way| way == "bully" && story.tally.doubled > 0,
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
        done: |story, way| {
            let killed = story.deeds.iter().filter(|(_, deed)| deed.starts_with("kill.")).count();
            way == "ring" && killed >= 2 && !leaders_when(story, "kill").is_empty() && agreed(story)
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
        seed: SPLIT,
        done: |story, way| way == "raft" && agreed(story) && !two_ask(story),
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
        done: |story, way| {
            let skewed = story.deeds.iter().any(|(_, deed)| deed.starts_with("skew."));
            // The refused write is what the last words are about.
            way == "fence" && skewed && story.tally.doubled > 0 && story.tally.refused > 0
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
        done: |story, _| {
            let all = |what: &str| {
                let nodes = story.changes.iter().map(|change| change.node).max().unwrap_or(0);
                (0..=nodes).all(|at| {
                    let wanted = format!("{what}.{}", at + 1);
                    story.deeds.iter().any(|(_, deed)| *deed == wanted)
                })
            };
            all("leave") && all("start") && agreed(story) && story.tally.leaderless < 1_500_000
        },
    },
];

fn agreed(story: &Story) -> bool {
    story.tally.agree_since.is_some()
}

/// The leaders, one after another.
fn led(story: &Story) -> Vec<usize> {
    let mut led: Vec<usize> =
        story.changes.iter().filter(|change| change.leads).map(|change| change.node).collect();
    led.dedup();
    led
}

/// The nodes that led when this was done to them.
fn leaders_when(story: &Story, what: &str) -> Vec<usize> {
    let done = story.deeds.iter().filter_map(|(at, deed)| {
        let who = deed.strip_prefix(what)?.strip_prefix('.')?.parse::<usize>().ok()?;
        Some((*at, who.checked_sub(1)?))
    });
    done.filter(|(at, who)| {
        let before = |change: &&crate::Change| change.node == *who && change.at <= *at;
        // What was done is the last change; the one before says how it stood.
        let mut changes = story.changes.iter().filter(before).rev();
        changes.find(|change| change.life == "runs").is_some_and(|change| change.leads)
    })
    .map(|(_, who)| who)
    .collect()
}

fn two_ask(story: &Story) -> bool {
    let mut asking = Vec::new();
    for change in &story.changes {
        asking.retain(|node| *node != change.node);
        if change.stands == "asks for votes" {
            asking.push(change.node);
        }
        if asking.len() > 1 {
            return true;
        }
    }
    false
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Setup, Verdict, Way, deeds, run};

    /// What a learner does. Each lesson must be done by it, and by nothing less.
    const DONE: [(&str, &str); 9] = [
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
        let setup = Setup {
            deeds: deeds(text).unwrap(),
            recorded: Some(0),
            ..Setup::new(lesson.nodes, seed, 12_000)
        };
        lesson.is_done(lesson.way, &run(lesson.way.parse().unwrap(), setup))
    }

    #[test]
    fn each_lesson_is_done_by_what_it_asks_for_and_not_before() {
        for (lesson, (name, text)) in LESSONS.iter().zip(DONE) {
            assert_eq!(lesson.name, name);
            assert!(!is_done(lesson, lesson.seed, ""), "{name} is done before it begins");
            if name == "split" {
                assert!(is_done(lesson, lesson.seed + 1, text), "the next seed is no better");
            } else {
                assert!(is_done(lesson, lesson.seed, text), "{name} is not done by {text}");
            }
        }
    }

    #[test]
    fn the_slow_clock_is_learned_when_the_fence_has_refused_a_write_and_not_before() {
        let lesson = lesson("clock").unwrap();
        let until = |length| {
            let deeds = deeds("skew.leader.50@3000,cut.same@3100").unwrap();
            let setup = Setup { deeds, recorded: Some(0), ..Setup::new(5, lesson.seed, length) };
            run(Way::Fence, setup)
        };
        let story = until(12_000);
        let refused = story.writes.iter().find(|write| write.verdict == Verdict::Refused).unwrap();
        let at = refused.arrived / 1000;
        let (before, after) = (until(at - 1), until(at + 1));
        assert!(before.tally.doubled > 0, "two lead already: {:?}", before.tally);
        assert!(!lesson.is_done("fence", &before));
        assert!(lesson.is_done("fence", &after));
    }
}
