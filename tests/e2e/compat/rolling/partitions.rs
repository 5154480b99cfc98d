//! Instances of two releases share the partitions of one service.

use std::{collections::VecDeque, fs, path::Path, sync::Arc};

use rustix::process::Signal;

use super::{CURRENT_BINARY, RELAXED_TIMING, released_binary};
use crate::support::{
    DEMO,
    journal::Journal,
    process::program_at,
    wrapper::{OverlapDetector, SLEEPER, Wrapper},
};

/// Upgrades three instances one at a time, and rolls them back.
fn roll(partitions: u32) {
    let Some(released) = released_binary() else { return };
    let dir = tempfile::tempdir().unwrap();
    let journal = Arc::<Journal>::default();
    let partition_dir = |partition: u32| dir.path().join(partition.to_string());
    (0..partitions).for_each(|partition| fs::create_dir(partition_dir(partition)).unwrap());
    let _detectors =
        Vec::from_iter((0..partitions).map(|it| OverlapDetector::new(&partition_dir(it))));
    let script = OverlapDetector::new(&dir.path().join("$TENURE_PARTITION"))
        .script(&format!("echo leads $TENURE_PARTITION; {SLEEPER}"));
    let args = format!("{RELAXED_TIMING} --forever --partitions {partitions} --settle 200ms");
    let mut instances = VecDeque::<Wrapper>::new();
    let programs = [released.as_path(), Path::new(CURRENT_BINARY), released.as_path()];
    for (number, program) in programs.into_iter().flat_map(|it| [it; 3]).enumerate() {
        let (command, id) = (program_at(program), format!("w{number}"));
        instances.push_back(Wrapper::with_program(
            command,
            dir.path(),
            &journal,
            &id,
            DEMO,
            &args,
            &script,
        ));
        if instances.len() > 3 {
            let mut oldest = instances.pop_front().unwrap();
            oldest.process.request_stop(Signal::TERM);
            oldest.process.wait();
        }
        for partition in 0..partitions {
            let text = format!("leads {partition}");
            journal.wait_until(&format!("{text:?} from a running instance"), |lines| {
                let last = lines.iter().rfind(|line| line.text("text") == text)?;
                instances.iter().any(|it| it.process.pid() == last.pid).then_some(())
            });
        }
    }
}

#[test]
fn partitions_run_through_an_upgrade_and_a_rollback() {
    roll(6);
}

#[test]
fn partitions_with_spares_run_through_an_upgrade_and_a_rollback() {
    roll(2);
}
