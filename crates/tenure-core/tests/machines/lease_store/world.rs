//! The simulation: some processes, a store, true time, and fault injection.

use std::{collections::BTreeMap, time::Duration};

use tenure_core::{
    CandidateId, ElectionName, Token,
    backend::{Change, StoreError, StoreOperation, StoreResponse},
    candidate::{Notice, Phase},
    timing::Ttl,
};
use tenure_world::{Clock, Rng, Schedule};

use super::{
    Bug,
    process::{Output, Process},
    store::Store,
};

const TTL_MS: u64 = 1000;
const PROCESSES: u64 = 3;
const MS: u64 = 1_000_000;

enum Event {
    /// An operation takes effect at the store.
    Arrives {
        from: usize,
        generation: u64,
        number: u64,
        step: StoreOperation,
    },
    /// An operation completes or times out.
    Done {
        index: usize,
        generation: u64,
        number: u64,
        result: Result<StoreResponse, StoreError>,
    },
    Hint {
        index: usize,
        generation: u64,
        change: Change,
    },
    Wakeup {
        index: usize,
        generation: u64,
    },
    Stopped {
        index: usize,
        generation: u64,
        election: ElectionName,
    },
    Campaign {
        index: usize,
        generation: u64,
        election: ElectionName,
    },
    Fault,
}

struct Faults {
    loss: u32,
    delay: Duration,
    /// How long an application takes to stop.
    slowness: Duration,
    hints_lost: u32,
}

pub(super) struct World {
    rng: Rng,
    now: u64,
    queue: Schedule<Event>,
    store: Store,
    processes: Vec<Process>,
    elections: [ElectionName; 2],
    faults: Faults,
    faults_stopped: bool,
    elected: BTreeMap<ElectionName, Token>,
    bug: Option<Bug>,
}

fn clock(rng: &mut Rng) -> Clock {
    // Favour the worst-case drift, with a small margin for rounding.
    let ppm = rng.pick(&[-9_900, 9_900, 9_900, 0]);
    Clock::new(ppm, rng.below(1 << 40), 0)
}

fn ttl() -> Ttl {
    Ttl::try_from(TTL_MS).expect("a ttl")
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).expect("a short time")
}

fn unavailable() -> StoreError {
    StoreError::Unavailable { why: String::from("nothing came in time") }
}

impl World {
    pub(super) fn new(seed: u64, bug: Option<Bug>) -> Self {
        let mut rng = Rng::new(seed);
        let ms = Duration::from_millis;
        let faults = Faults {
            loss: rng.pick(&[0, 5, 20, 40]),
            delay: rng.pick(&[ms(1), ms(2), ms(50), ms(300), ms(900), ms(2500)]),
            slowness: rng.pick(&[ms(1), ms(100), ms(1500)]),
            hints_lost: rng.pick(&[0, 30, 100]),
        };
        let store = Store::new(clock(&mut rng), bug);
        let processes = (0..PROCESSES)
            .map(|index| Process::start(index, 1, clock(&mut rng), ttl(), bug))
            .collect();
        let elections = ["x", "y"].map(|name| ElectionName::new(name).expect("a name"));
        Self {
            rng,
            now: 0,
            queue: Schedule::default(),
            store,
            processes,
            elections,
            faults,
            faults_stopped: false,
            elected: BTreeMap::new(),
            bug,
        }
    }

    /// Runs with faults, then without, and finally checks liveness.
    pub(super) fn run(&mut self) -> Result<(), String> {
        for index in 0..self.processes.len() {
            self.campaign_for_all(index);
        }
        self.after(Duration::ZERO, Event::Fault);
        let ttl = nanos(ttl().get());
        self.run_until(ttl * 15)?;
        self.faults_stopped = true;
        self.run_until(self.now + ttl * 8)?;
        for election in &self.elections {
            let is_leader = |process: &&Process| process.is_valid_leader(election, self.now);
            let leaders = self.processes.iter().filter(is_leader).count();
            if leaders != 1 {
                return Err(format!("{election} has {leaders} leaders long after all faults"));
            }
        }
        Ok(())
    }

    fn run_until(&mut self, end: u64) -> Result<(), String> {
        while let Some((time, event)) = self.queue.next(end) {
            self.now = time;
            self.handle(event)?;
            self.check_single_leader()?;
        }
        self.now = end;
        Ok(())
    }

    fn check_single_leader(&self) -> Result<(), String> {
        for election in &self.elections {
            let processes = self.processes.iter().enumerate();
            let leaders: Vec<_> = processes
                .filter(|(_, process)| process.is_valid_leader(election, self.now))
                .map(|(index, _)| index)
                .collect();
            if leaders.len() > 1 {
                return Err(format!("{leaders:?} lead {election} at {} ns", self.now));
            }
        }
        Ok(())
    }

    fn after(&mut self, delay: Duration, event: Event) {
        self.queue.plan(self.now + nanos(delay), event);
    }

    fn delay(&mut self) -> Duration {
        let max = if self.faults_stopped { Duration::from_millis(2) } else { self.faults.delay };
        self.rng.up_to(max)
    }

    fn is_lost(&mut self) -> bool {
        !self.faults_stopped && self.rng.percent(self.faults.loss)
    }

    fn campaign_for_all(&mut self, index: usize) {
        for election in self.elections.clone() {
            self.processes[index].campaign(&election, self.now);
        }
        self.drive(index).expect("nothing is elected yet");
    }

    fn handle(&mut self, event: Event) -> Result<(), String> {
        match event {
            Event::Arrives { from, generation, number, step } => {
                self.arrives(from, generation, number, &step);
            }
            Event::Done { index, generation, number, result } => {
                if self.is_dead_or_paused(index, generation) {
                    let event = Event::Done { index, generation, number, result };
                    return self.defer_event(index, generation, event);
                }
                self.processes[index].done(number, result, self.now);
                return self.drive(index);
            }
            Event::Hint { index, generation, change } => {
                if self.is_dead_or_paused(index, generation) {
                    return self.defer_event(
                        index,
                        generation,
                        Event::Hint { index, generation, change },
                    );
                }
                self.processes[index].hint(change, self.now);
                return self.drive(index);
            }
            Event::Wakeup { index, generation } => {
                if self.is_dead_or_paused(index, generation) {
                    return self.defer_event(
                        index,
                        generation,
                        Event::Wakeup { index, generation },
                    );
                }
                self.processes[index].wakes_at = u64::MAX;
                return self.drive(index);
            }
            Event::Stopped { index, generation, election } => {
                if self.is_dead_or_paused(index, generation) {
                    return self.defer_event(
                        index,
                        generation,
                        Event::Stopped { index, generation, election },
                    );
                }
                self.processes[index].stopped(&election, self.now);
                return self.drive(index);
            }
            Event::Campaign { index, generation, election } => {
                if self.is_dead_or_paused(index, generation) {
                    return self.defer_event(
                        index,
                        generation,
                        Event::Campaign { index, generation, election },
                    );
                }
                self.processes[index].campaign(&election, self.now);
                return self.drive(index);
            }
            Event::Fault => return self.inject_fault(),
        }
        Ok(())
    }

    fn is_dead_or_paused(&self, index: usize, generation: u64) -> bool {
        self.processes[index].generation != generation
            || self.processes[index].paused_until > self.now
    }

    /// Delays an event for a paused process, and drops one for a dead process.
    fn defer_event(&mut self, index: usize, generation: u64, event: Event) -> Result<(), String> {
        if self.processes[index].generation == generation {
            let wait = Duration::from_nanos(self.processes[index].paused_until - self.now);
            self.after(wait, event);
        }
        Ok(())
    }

    fn arrives(&mut self, from: usize, generation: u64, number: u64, step: &StoreOperation) {
        let report = self.store.run(step, self.now);
        for election in std::mem::take(&mut self.store.changed) {
            for index in 0..self.processes.len() {
                if self.rng.percent(self.faults.hints_lost) {
                    continue;
                }
                let delay = self.delay();
                let generation = self.processes[index].generation;
                let change = Change::Elections(vec![election.clone()]);
                self.after(delay, Event::Hint { index, generation, change });
            }
        }
        if !self.is_lost() {
            let delay = self.delay();
            self.after(delay, Event::Done { index: from, generation, number, result: Ok(report) });
        }
    }

    /// Runs a process and dispatches its outputs.
    fn drive(&mut self, index: usize) -> Result<(), String> {
        for out in self.processes[index].run(self.now) {
            match out {
                Output::Step(number, step) => self.send(index, number, step),
                Output::Notice(notice) => self.on_notice(index, notice)?,
            }
        }
        let process = &self.processes[index];
        let deadlines = process.contender.next_deadline().into_iter();
        let next = deadlines.chain(process.adapter.next_deadline()).min();
        let next = next.map(|next| process.clock.when(next).max(self.now + 1));
        if let Some(next) = next.filter(|next| *next < process.wakes_at) {
            let generation = process.generation;
            self.processes[index].wakes_at = next;
            let late = if self.faults_stopped {
                Duration::ZERO
            } else {
                self.rng.up_to(Duration::from_millis(3))
            };
            let wait = Duration::from_nanos(next - self.now) + late;
            self.after(wait, Event::Wakeup { index, generation });
        }
        Ok(())
    }

    fn send(&mut self, index: usize, number: u64, step: StoreOperation) {
        let generation = self.processes[index].generation;
        if !self.is_lost() {
            let delay = self.delay();
            self.after(delay, Event::Arrives { from: index, generation, number, step });
        }
        let result = Err(unavailable());
        self.after(
            Duration::from_millis(TTL_MS / 2),
            Event::Done { index, generation, number, result },
        );
    }

    fn on_notice(&mut self, index: usize, notice: Notice) -> Result<(), String> {
        let generation = self.processes[index].generation;
        match notice {
            Notice::Elected { election, token } => {
                let last = self.elected.entry(election.clone()).or_default();
                if token <= *last {
                    return Err(format!("p{index} leads {election} with {token} after {last}"));
                }
                *last = token;
                self.processes[index].working.insert(election, token);
            }
            Notice::Lost { election, .. } | Notice::HandoverAsked { election, .. } => {
                let wait = self.rng.up_to(self.faults.slowness);
                self.after(wait, Event::Stopped { index, generation, election });
            }
            Notice::Left { election } | Notice::Refused { election, .. } => {
                let wait = self.rng.up_to(Duration::from_millis(TTL_MS / 4));
                self.after(wait, Event::Campaign { index, generation, election });
            }
            Notice::Waiting { .. } => {}
        }
        Ok(())
    }

    fn inject_fault(&mut self) -> Result<(), String> {
        if self.faults_stopped {
            return Ok(());
        }
        let wait = self.rng.up_to(Duration::from_millis(TTL_MS / 2));
        self.after(wait, Event::Fault);
        let index = usize::try_from(self.rng.below(PROCESSES)).expect("an index");
        match self.rng.below(10) {
            0..4 => {
                let length = self.rng.below(2 * TTL_MS * MS);
                self.processes[index].paused_until = self.now + length;
            }
            4..6 => {
                let generation = self.processes[index].generation + 1;
                let clock = self.processes[index].clock;
                let number = u64::try_from(index).expect("an index");
                self.processes[index] = Process::start(number, generation, clock, ttl(), self.bug);
                self.campaign_for_all(index);
            }
            _ if self.processes[index].paused_until <= self.now => self.resign(index)?,
            _ => {}
        }
        Ok(())
    }

    fn resign(&mut self, index: usize) -> Result<(), String> {
        let election = self.elections[usize::from(self.rng.percent(50))].clone();
        if self.processes[index].contender.phase(&election) != Phase::Leading {
            return Ok(());
        }
        let to = CandidateId::new("p0").expect("a name");
        let to = self.rng.percent(50).then_some(to);
        self.processes[index].resign(&election, to);
        self.drive(index)
    }
}
