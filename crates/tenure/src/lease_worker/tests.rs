//! Lease workers and random applications under seeded schedules, on a store that fails.
//!
//! `TENURE_SCHEDULES=FIRST..END` selects other seeds. `mem://` never frees a store, so give one
//! process at most about 10 000.

use std::sync::{Arc, Mutex};

use tenure_core::ledger::Command;
use tokio::time::{sleep, timeout};

use super::WorkerCommand;
use crate::{
    Campaign, Elector, Event, EventKind, Events, Lead, Leadership,
    system::{
        lock,
        simulation::{self, TTL, below, preempt, random_delay},
    },
};

/// Every tenure that an application has received, and whether a check of it has failed.
#[derive(Clone, Default)]
struct History(Arc<Mutex<Vec<(Lead, bool)>>>);

impl History {
    fn add(&self, lead: Lead) {
        let mut tenures = lock(&self.0);
        let is_lost = lead.check().is_err();
        for (earlier, _) in
            tenures.iter().filter(|(earlier, _)| !is_lost && earlier.election() == lead.election())
        {
            assert!(earlier.check().is_err(), "SAFETY VIOLATION: two leaders");
            assert!(earlier.token() < lead.token(), "SAFETY VIOLATION: the token did not rise");
        }
        tenures.push((lead, is_lost));
    }

    fn assert_losses_are_final(&self) {
        for (lead, was_lost) in lock(&self.0).iter_mut() {
            let is_lost = lead.check().is_err();
            assert!(is_lost || !*was_lost, "token {} is valid again after its loss", lead.token());
            *was_lost = is_lost;
        }
    }
}

/// Makes random calls for one election.
struct Application {
    elector: Elector,
    election: &'static str,
    id: &'static str,
    history: History,
    campaign: Option<Campaign>,
    leadership: Option<Leadership>,
    /// Only a resignation may end the campaign.
    has_resigned: bool,
}

impl Application {
    fn new(elector: &Elector, election: &'static str, id: &'static str, history: &History) -> Self {
        let campaign = Some(elector.candidate(election, id).start().unwrap());
        let (elector, history) = (elector.clone(), history.clone());
        Self { elector, election, id, history, campaign, leadership: None, has_resigned: false }
    }

    async fn wait_until_elected(&mut self) {
        let Some(campaign) = &mut self.campaign else { return };
        match campaign.elected().await {
            Ok(leadership) => {
                assert!(self.leadership.is_none(), "elected before the earlier work has stopped");
                self.history.add(leadership.lead());
                self.leadership = Some(leadership);
            }
            Err(error) => assert!(self.has_resigned, "the campaign has ended: {error}"),
        }
    }

    fn stop_work(&mut self) {
        if let Some(leadership) = self.leadership.take() {
            self.has_resigned |= leadership.check().is_ok() && !leadership.is_handover_asked();
        }
    }

    async fn step(&mut self) {
        let store = self.elector.shared().mem_store.get().unwrap().clone();
        let election = self.election.parse().unwrap();
        let step = below(16);
        println!("{:?}: {} in {election}: step {step}", simulation::moment(), self.id);
        match step {
            0 | 1 => {
                self.campaign =
                    Some(self.elector.candidate(self.election, self.id).start().unwrap());
                self.has_resigned = false;
            }
            2 => self.campaign = None,
            3 | 4 => self.stop_work(),
            5 => {
                if let Some(leadership) = self.leadership.take() {
                    leadership.transfer("two".parse().unwrap());
                }
            }
            6 => _ = store.apply(Command::Evict { election, if_token: None, ban: None }),
            7 => _ = store.apply(Command::Reserve { election, to: None, if_token: None }),
            8 => self.elector.send_command(WorkerCommand::LoseLease).unwrap(),
            9 => _ = timeout(random_delay(), self.elector.leader(self.election)).await,
            10 | 11 if self.leadership.is_some() => {
                // Check exactly at the deadline, where a renewal may race with the expiry.
                let remaining = self.leadership.as_ref().and_then(|lead| lead.remaining());
                sleep(remaining.unwrap_or_default()).await;
            }
            _ => _ = timeout(random_delay(), self.wait_until_elected()).await,
        }
    }

    async fn run(mut self) -> Self {
        for _ in 0..2 + below(8) {
            preempt().await;
            self.step().await;
            self.history.assert_losses_are_final();
        }
        self
    }

    /// Once the faults have stopped, each remaining campaign gets its turn.
    async fn finish(mut self) {
        self.stop_work();
        let elected = timeout(120 * TTL, self.wait_until_elected()).await;
        assert!(elected.is_ok(), "{} is never elected in {}", self.id, self.election);
    }
}

/// Collects an elector's events until it is closed. Each tenure must end exactly once.
async fn check_events(mut events: Events) -> Vec<Event> {
    let (mut all, mut open) = (Vec::new(), std::collections::BTreeMap::new());
    while let Some(event) = events.next().await {
        let Event { kind, election, candidate, token } = &event;
        println!("{:?}: {candidate} in {election}: {kind:?} {token:?}", simulation::moment());
        match kind {
            EventKind::Elected => assert_eq!(open.insert(election.clone(), *token), None),
            EventKind::Resigned | EventKind::HandedOver { .. } | EventKind::Lost(_) => {
                assert_eq!(open.remove(election), Some(*token));
            }
            _ => {}
        }
        all.push(event);
    }
    assert!(open.is_empty(), "tenures without an end: {open:?}");
    all
}

async fn scenario(url: &str) -> Vec<Event> {
    let connect = || Elector::builder().ttl(TTL).local_proof(false).connect(url);
    let (one, two) = (connect().await.unwrap(), connect().await.unwrap());
    let events = [&one, &two].map(|elector| tokio::spawn(check_events(elector.events())));
    let history = History::default();
    simulation::set_fault_percent(below(4).pow(2));
    let start = |(elector, election, id)| Application::new(elector, election, id, &history);
    let applications = [(&one, "a", "one"), (&two, "a", "two"), (&one, "b", "one")].map(start);
    let mut stopped = Vec::new();
    for task in applications.map(|application| tokio::spawn(application.run())) {
        stopped.push(task.await.unwrap());
    }
    simulation::set_fault_percent(0);
    let tasks: Vec<_> = stopped.into_iter().map(Application::finish).map(tokio::spawn).collect();
    for task in tasks {
        task.await.unwrap();
    }
    // Both electors still renew their sessions, but must hold nothing.
    let three = connect().await.unwrap();
    for election in ["a", "b"] {
        Application::new(&three, election, "three", &history).finish().await;
    }
    assert!(!one.is_closed() && !two.is_closed(), "a lease worker has panicked");
    drop((one, two));
    let mut all = Vec::new();
    for task in events {
        all.extend(timeout(120 * TTL, task).await.expect("the lease worker exits").unwrap());
    }
    all
}

#[test]
fn invariants_hold_under_seeded_schedules() {
    let seeds = std::env::var("TENURE_SCHEDULES").unwrap_or_else(|_| String::from("0..500"));
    let (first, end) = seeds.split_once("..").expect("TENURE_SCHEDULES is FIRST..END");
    for seed in first.parse::<u64>().unwrap()..end.parse().unwrap() {
        println!("TENURE_SCHEDULES={seed}..{}", seed + 1);
        simulation::run(seed, scenario(&format!("mem://schedule-{seed}")));
    }
}

#[test]
fn same_seed_gives_identical_events() {
    for seed in 0..20 {
        let run = |name| simulation::run(seed, scenario(&format!("mem://{name}-{seed}")));
        assert_eq!(run("original"), run("replay"), "seed {seed}");
    }
}
