//! `tenure run --partitions`: many elections, shared by the instances that are there.

use std::{fs, path::Path, sync::Arc, time::Duration};

use rustix::process::Signal;

use crate::support::{
    DEMO,
    gate::Permit,
    journal::{Journal, Line},
    process::{Other, children, program},
    wrapper::{FAST, MEEK, STUBBORN, Witness, Wrapper, make_executable},
};

const PARTITIONS: usize = 4;

/// One witness for each partition, and the script for all of them.
struct Watch(Vec<Witness>, std::path::PathBuf);

impl Watch {
    fn new(dir: &Path) -> Self {
        let place = |partition: usize| dir.join(format!("p{partition}"));
        let witness = |partition: usize| {
            fs::create_dir(place(partition)).unwrap();
            Witness::new(&place(partition))
        };
        Self((0..PARTITIONS).map(witness).collect(), dir.to_owned())
    }

    fn script(&self, rest: &str) -> String {
        Witness::new(&self.1.join("p$TENURE_PARTITION")).script(rest)
    }

    /// Never two commands of one partition at once, and so many starts in all.
    #[track_caller]
    fn saw_one_at_a_time(&self, starts: usize) {
        let mut all = 0;
        for (partition, witness) in self.0.iter().enumerate() {
            let tokens = self.1.join(format!("p{partition}/tokens"));
            let own = fs::read_to_string(tokens).unwrap_or_default().lines().count();
            witness.saw_one_at_a_time(own);
            all += own;
        }
        assert_eq!(all, starts);
    }
}

#[track_caller]
fn runs(journal: &Journal, wrapper: &Wrapper, commands: usize) {
    let run = wrapper.process.pid();
    let what = format!("{commands} commands of {}", wrapper.process.name);
    journal.wait_until(&what, |lines| {
        let own = lines.iter().filter(|line| line.run == run && line.text("text") == "runs");
        (own.count() == commands).then_some(())
    });
}

#[test]
fn partitions_are_shared_and_move_as_instances_come_and_go() {
    let _permit = Permit::take();
    let dir = tempfile::tempdir().unwrap();
    let (journal, watch) = (Arc::<Journal>::default(), Watch::new(dir.path()));
    let start = |id: &str, script: &str| {
        let words = format!("{FAST} --partitions {PARTITIONS} --settle 200ms");
        Wrapper::spawn(dir.path(), &journal, id, DEMO, &words, &watch.script(script))
    };
    let mut first = start("w1", STUBBORN);
    runs(&journal, &first, 4);
    let mut second = start("w2", MEEK);
    runs(&journal, &second, 2);
    second.process.ask_to_stop(Signal::TERM);
    assert_eq!(second.process.exit_code(), 0, "{}", second.process.stderr());
    runs(&journal, &first, 6);
    // Nothing that it started stays, descendants that ignore signals neither.
    first.process.kill();
    watch.0.iter().for_each(Witness::nothing_stays);
    let third = start("w3", MEEK);
    runs(&journal, &third, 4);
    watch.saw_one_at_a_time(12);
    third.process.ask_to_stop(Signal::TERM);
}

#[test]
fn nobody_takes_more_partitions_than_it_may() {
    let _permit = Permit::take();
    let dir = tempfile::tempdir().unwrap();
    let journal = Arc::<Journal>::default();
    let start = |id: &str, more: &str| {
        let words = format!("{FAST} --partitions {PARTITIONS} --settle 100ms {more}");
        Wrapper::spawn(dir.path(), &journal, id, DEMO, &words, MEEK)
    };
    let first = start("w1", "--max-partitions 1");
    runs(&journal, &first, 1);
    let second = start("w2", "");
    runs(&journal, &second, PARTITIONS - 1);
    let own = first.events().iter().filter(|line| line.text("text") == "runs").count();
    assert_eq!(own, 1, "it may have one");
    for wrapper in [&first, &second] {
        wrapper.process.ask_to_stop(Signal::TERM);
    }
}

/// Regression: the others left such an instance a share, and nobody led that until it was ready.
#[test]
fn an_instance_that_is_not_ready_takes_no_share() {
    let _permit = Permit::take();
    let dir = tempfile::tempdir().unwrap();
    let journal = Arc::<Journal>::default();
    let [check, ready] = ["check", "ready"].map(|name| dir.path().join(name));
    // The ready check is asked about a partition, as it was before there was this wait.
    let text = format!("#!/bin/sh\ntest $TENURE_PARTITION -lt 4 && test -e {}\n", ready.display());
    fs::write(&check, text).unwrap();
    make_executable(&check);
    let start = |id: &str, more: &str| {
        let words = format!("{FAST} --partitions {PARTITIONS} --settle 200ms {more}");
        Wrapper::spawn(dir.path(), &journal, id, DEMO, &words, MEEK)
    };
    let first = start("w1", "");
    runs(&journal, &first, PARTITIONS);
    let late = start("w2", &format!("--ready-check {}", check.display()));
    assert!(late.says("refused").text("reason").contains("--ready-check"));
    let third = start("w3", "");
    // The third instance would get one of four if the second had a share, too.
    runs(&journal, &third, PARTITIONS / 2);
    fs::write(&ready, "").unwrap();
    runs(&journal, &late, 1);
    for wrapper in [&first, &late, &third] {
        wrapper.process.ask_to_stop(Signal::TERM);
    }
}

/// Regression: the instance kept its share for ever, and nobody did that work.
#[test]
fn an_instance_whose_command_fails_loses_its_share_until_it_is_needed() {
    let _permit = Permit::take();
    let dir = tempfile::tempdir().unwrap();
    let journal = Arc::<Journal>::default();
    let start = |id: &str, script: &str| {
        let words = format!("{FAST} --partitions {PARTITIONS}");
        Wrapper::spawn(dir.path(), &journal, id, DEMO, &words, script)
    };
    let mended = dir.path().join("mended");
    let script = format!("echo tries; test -e {} || exit 1; {MEEK}", mended.display());
    let sick = start("w1", &script);
    sick.command_says("tries");
    let mut well = start("w2", MEEK);
    runs(&journal, &well, PARTITIONS / 2);
    // Losing the share takes longer than the journal waits for one thing; much happens meanwhile.
    let mut seen = 0;
    while well.events().iter().filter(|line| line.text("text") == "runs").count() < PARTITIONS {
        let more = |lines: &[Line]| (lines.len() > seen).then_some(lines.len());
        seen = journal.wait_until("another try", more);
    }
    fs::write(&mended, "").unwrap();
    well.process.kill();
    runs(&journal, &sick, PARTITIONS);
    sick.process.ask_to_stop(Signal::TERM);
}

/// One piece of work may belong to partition 1 of 2 and to 2 of 3.
#[test]
fn who_comes_with_another_number_of_partitions_waits_and_says_so() {
    let _permit = Permit::take();
    let dir = tempfile::tempdir().unwrap();
    let journal = Arc::<Journal>::default();
    let start = |id: &str, partitions: usize| {
        let words = format!("{FAST} --partitions {partitions} --settle 200ms");
        Wrapper::spawn(dir.path(), &journal, id, DEMO, &words, MEEK)
    };
    let mut old = start("old", 2);
    runs(&journal, &old, 2);
    let mut new = start("new", 3);
    let why = new.says("refused").text("reason").to_owned();
    assert!(why.contains("old divides it into 2") && why.contains("with 3"), "{why}");
    // More of the old ones may come while there are any.
    let second = start("second", 2);
    runs(&journal, &second, 1);
    old.process.ask_to_stop(Signal::TERM);
    assert_eq!(old.process.exit_code(), 0);
    runs(&journal, &second, 2);
    assert!(new.events().iter().all(|line| line.text("text") != "runs"));
    second.process.ask_to_stop(Signal::TERM);
    runs(&journal, &new, 3);
    new.process.ask_to_stop(Signal::TERM);
    assert_eq!(new.process.exit_code(), 0);
    assert!(new.process.stderr().contains(&why), "{}", new.process.stderr());
}

/// Regression: the commands had stopped at once, and then nobody led for as long as the lease of
/// the dead instance lasted.
#[test]
fn a_killed_instance_leaves_its_partitions_to_others_at_once() {
    let cluster = crate::support::cluster::Plan::new(1).without_candidates().start();
    let start = |id: &str| {
        let words = "--ttl 30s --settle 100ms --partitions 4";
        let words = format!("--url {} {words}", cluster.url());
        Wrapper::spawn(cluster.path(), &cluster.journal, id, "shared", &words, MEEK)
    };
    let mut first = start("w1");
    runs(&cluster.journal, &first, 4);
    let second = start("w2");
    runs(&cluster.journal, &second, 2);
    first.process.kill();
    // Well within the lease: a wait for its end would make this fail.
    runs(&cluster.journal, &second, 4);
    second.process.ask_to_stop(Signal::TERM);
}

/// A service manager asks all processes of a group at once; so does `timeout`, and twice.
#[test]
fn commands_of_partitions_end_gracefully_when_everybody_is_asked() {
    let _permit = Permit::take();
    let dir = tempfile::tempdir().unwrap();
    let journal = Arc::<Journal>::default();
    let script = "trap 'sleep 0.5; echo graceful; exit 0' TERM; echo runs\n\
                  while :; do sleep 0.02; done";
    let words = format!("--ttl 20s --stop-timeout 10s --partitions {PARTITIONS} --settle 200ms");
    let mut first = Wrapper::spawn(dir.path(), &journal, "w1", DEMO, &words, script);
    runs(&journal, &first, PARTITIONS);
    let holders: Vec<_> = children(first.process.pid()).into_iter().map(Other::new).collect();
    assert_eq!(holders.len(), PARTITIONS);
    first.process.ask_to_stop(Signal::TERM);
    first.process.signal(Signal::INT);
    holders.iter().for_each(|holder| holder.signal(Signal::TERM));
    first.process.exit_code();
    let said = journal.lines().iter().filter(|line| line.text("text") == "graceful").count();
    assert_eq!(said, PARTITIONS, "{}", first.process.stderr());
}

/// Regression: the instance ended, with 0, while commands were still being killed.
#[test]
fn whoever_asks_twice_gets_an_end_when_all_commands_are_dead() {
    let _permit = Permit::take();
    let dir = tempfile::tempdir().unwrap();
    let (journal, watch) = (Arc::<Journal>::default(), Watch::new(dir.path()));
    let words = format!("--ttl 60s --stop-timeout 30s --partitions {PARTITIONS} --settle 200ms");
    let script = watch.script(STUBBORN);
    let mut first = Wrapper::spawn(dir.path(), &journal, "w1", DEMO, &words, &script);
    runs(&journal, &first, PARTITIONS);
    let started = journal.wait(0, "a command", |line| line.event == "child_started");
    let supervisor = Other::new(u32::try_from(started.number("warden")).unwrap());
    let holder = Other::new(started.run);
    // The supervisor kills nothing until it is let go on.
    supervisor.signal(Signal::STOP);
    while holder.runs() {
        first.process.ask_to_stop(Signal::INT);
        std::thread::sleep(Duration::from_millis(20));
    }
    let goes_on = std::thread::spawn(move || {
        std::thread::sleep(Duration::from_millis(300));
        supervisor.signal(Signal::CONT);
    });
    first.process.exit_code();
    watch.0.iter().for_each(Witness::nothing_is_left);
    goes_on.join().unwrap();
}

#[test]
fn what_cannot_be_shared_is_refused() {
    let refused = |words: &str, said: &str| {
        let mut command = program();
        command.args(["run", DEMO]).args(words.split_whitespace()).args(["--", "true"]);
        let output = command.output().unwrap();
        let text = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(!output.status.success() && text.contains(said), "{words}: {text}");
    };
    refused("--partitions 0", "1..=4096");
    refused("--partitions 3 --slots 2", "--slots");
    refused("--weight 2", "--partitions");
    refused("--partitions 2 --peers a=127.0.0.1:1,b=127.0.0.1:2 --node-id a", "--peers");
}
