//! `tenure lock`, `etcdctl lock` and `flock` around `true`, with few and with many other processes.

use std::io;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use super::{Samples, Setup};

pub(super) const TENURE: &str = "tenure lock";
pub(super) const ETCDCTL: &str = "etcdctl lock";
const CROWD_SIZE: usize = 2000;
/// The crowd comes and goes this often, so that a slow period of the machine affects both cases.
const BLOCKS: usize = 4;
const WARM_UP_ROUNDS: usize = 5;

/// The name of a case with the crowd.
pub(super) fn crowded(case: &str) -> String {
    format!("{case} beside {CROWD_SIZE} processes")
}

pub(super) fn measure(setup: &Setup, samples: &mut Samples) -> io::Result<()> {
    let mut tenure = Command::new(&setup.program);
    tenure.args(["lock", "command", "--url", &setup.url, "--", "true"]);
    let mut etcdctl = Command::new("etcdctl");
    etcdctl.args(["lock", "command", "--endpoints", &setup.etcd_address, "--", "true"]);
    let mut flock = Command::new("flock");
    flock.arg(setup.dir.join("flock")).arg("true");
    let mut commands = [(TENURE, tenure), (ETCDCTL, etcdctl), ("flock", flock)];

    for is_crowded in [false, true].repeat(BLOCKS) {
        let _crowd = is_crowded.then(Crowd::start).transpose()?;
        for round in 0..WARM_UP_ROUNDS + setup.rounds.div_ceil(BLOCKS) {
            for (name, command) in &mut commands {
                let elapsed = time(command)?;
                if round >= WARM_UP_ROUNDS {
                    let case = if is_crowded { crowded(name) } else { (*name).to_owned() };
                    samples.add(&case, elapsed);
                }
            }
        }
    }
    Ok(())
}

fn time(command: &mut Command) -> io::Result<Duration> {
    let started_at = Instant::now();
    let output = command.output()?;
    if !output.status.success() {
        return Err(io::Error::other(format!("{command:?} failed: {output:?}")));
    }
    Ok(started_at.elapsed())
}

/// Idle processes. They read a pipe, so they also exit if this process is killed.
struct Crowd {
    pipe: Option<io::PipeWriter>,
    children: Vec<Child>,
}

impl Crowd {
    fn start() -> io::Result<Self> {
        let (reader, writer) = io::pipe()?;
        let mut crowd = Self { pipe: Some(writer), children: Vec::new() };
        let mut command = Command::new("cat");
        command.stdin(reader).stdout(Stdio::null());
        for _ in 0..CROWD_SIZE {
            crowd.children.push(command.spawn()?);
        }
        Ok(crowd)
    }
}

impl Drop for Crowd {
    fn drop(&mut self) {
        self.pipe = None;
        for child in &mut self.children {
            let _ = child.wait();
        }
    }
}
