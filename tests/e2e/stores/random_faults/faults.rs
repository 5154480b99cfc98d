//! The faults that every store gets. Those of the network last into the following ones.

use tenure_world::Rng;

use super::{
    Run, holds_within, log,
    network::Disruption::{self, Forget, Hang, Late, LateCampaign, LoseResponses, Reset, Slow},
    now,
    replicas::{LONG_JOB, REPLICAS},
    sleep,
};

/// The elections that the operator pauses and evicts.
pub(super) const OPERATED: [&str; 5] = ["service", "program", "parts/1", "often", "mutex"];

#[derive(Debug, Clone, Copy)]
enum Fault {
    /// For some replicas, and for one of these numbers of seconds.
    Network(Disruption, &'static [f64]),
    SilentServer,
    Outage,
    KillReplica,
    Operator,
    Failover,
    TwoFailovers,
    OfThisStore,
    FailoverDuringRun,
    Failback,
    LateRequests,
}

/// A fault that is listed twice is twice as likely.
const FAULTS: &[Fault] = &[
    Fault::Network(Hang, &[2.0, 4.0, 8.0, 18.0]),
    Fault::Network(Reset, &[0.3, 3.0, 12.0]),
    Fault::Network(LoseResponses, &[0.5, 2.0, 6.0, 16.0]),
    Fault::Network(Forget, &[600.0]),
    Fault::Network(Late, &[4.0, 6.0, 9.0]),
    Fault::Network(Slow, &[10.0, 20.0]),
    Fault::SilentServer,
    Fault::Outage,
    Fault::KillReplica,
    Fault::Operator,
    Fault::Operator,
    Fault::Failover,
    Fault::Failover,
    Fault::TwoFailovers,
    Fault::OfThisStore,
    Fault::OfThisStore,
    Fault::OfThisStore,
];

/// These need running work, so they can only begin a round.
const OPENING_FAULTS: &[Fault] = &[Fault::FailoverDuringRun, Fault::Failback, Fault::LateRequests];

impl Run {
    /// Returns the number of faults.
    pub(super) fn inject_round(&mut self, rng: &mut Rng) -> u64 {
        let count = rng.between(2, 6);
        for index in 0..count {
            let choices = if index == 0 && rng.percent(50) { OPENING_FAULTS } else { FAULTS };
            // A fault's own draws can depend on the servers, and must not change the later faults.
            self.inject(rng.pick(choices), &mut Rng::new(rng.draw()));
            sleep(rng.pick(&[0.0, 0.5, 2.0, 6.0]));
        }
        count
    }

    fn inject(&mut self, fault: Fault, rng: &mut Rng) {
        log(format!("{fault:?}"));
        match fault {
            Fault::Network(disruption, durations) => {
                let clients = &REPLICAS[rng.index(REPLICAS.len())..];
                let clients = &clients[..=rng.index(clients.len())];
                self.network.disrupt(disruption, clients, None, rng.pick(durations));
            }
            Fault::SilentServer => self.network.silence_server(rng),
            Fault::Outage => {
                let seconds = rng.pick(&[12.0, 20.0, 65.0]);
                self.network.disrupt(rng.pick(&[Hang, Reset]), &REPLICAS, None, seconds);
                sleep(seconds - 5.0);
            }
            Fault::KillReplica => {
                let index = rng.index(REPLICAS.len());
                self.history.on_restart(REPLICAS[index]);
                self.replicas.restart(index, rng.pick(&[0.0, 1.0, 3.0]));
            }
            Fault::Operator => self.act_as_operator(rng),
            Fault::Failover => self.fail_over_with_lag(rng),
            Fault::TwoFailovers => {
                self.fail_over_with_lag(rng);
                sleep(rng.pick(&[0.0, 2.0, 6.0, 17.0]));
                self.fail_over_with_lag(rng);
            }
            Fault::OfThisStore => {
                let start = now();
                if self.store.inject_own_fault(rng) {
                    self.history.on_lost_writes(start);
                }
            }
            Fault::FailoverDuringRun => self.fail_over_during_run(rng),
            Fault::Failback => self.fail_back(rng),
            Fault::LateRequests => self.deliver_requests_late(rng),
        }
    }

    fn act_as_operator(&self, rng: &mut Rng) {
        let election = rng.pick(&OPERATED);
        let evict = format!("evict {election} --yes");
        let commands = match rng.below(4) {
            0 => vec![format!("pause {election}"), evict],
            1 => vec![evict],
            2 => vec![format!("transfer service --to {}", rng.pick(&REPLICAS))],
            _ => vec![String::from("resign program")],
        };
        for command in commands {
            log(format!("  {command} exited with {:?}", self.operate(&command).code));
        }
    }

    fn fail_over_with_lag(&mut self, rng: &mut Rng) {
        let start = now();
        self.store.stop_replication();
        sleep(rng.pick(&[0.0, 0.5, 3.0, 8.0]));
        // A leader that is cut off does not hear of the failover.
        if rng.percent(50) {
            self.inject(Fault::Network(Hang, &[8.0, 18.0]), rng);
        }
        self.store.fail_over(rng.percent(50), rng);
        self.history.on_lost_writes(start);
    }

    /// Loses the start of a run that every scheduler has had time to see, and the renewals of a
    /// replica that is then cut off.
    fn fail_over_during_run(&mut self, rng: &mut Rng) {
        let start = now();
        self.store.stop_replication();
        let has_started = holds_within(60, || self.history.last_started_at(LONG_JOB) > start);
        assert!(has_started, "{LONG_JOB} does not start");
        sleep(4.0);
        for replica in self.replicas.under_test() {
            self.history.on_run_seen(LONG_JOB, replica);
        }
        self.network.disrupt(Hang, &[rng.pick(&REPLICAS)], None, 8.0);
        self.store.fail_over(true, rng);
        self.history.on_lost_writes(start);
    }

    /// Holds requests until each agent has a new connection and its next client. A late request may
    /// find that client leading, or find the lock free, so this is repeated.
    fn deliver_requests_late(&mut self, rng: &mut Rng) {
        for _ in 0..2 {
            let seconds = rng.pick(&[6.0, 7.0, 8.0]);
            self.network.disrupt(LateCampaign, &REPLICAS, None, seconds);
            sleep(seconds + 2.0);
        }
    }

    /// Two failovers, a little more than a lease apart. One replica cannot reach the first primary.
    fn fail_back(&mut self, rng: &mut Rng) {
        let (start, former) = (now(), self.store.primary());
        self.store.fail_over(true, rng);
        self.network.disrupt(Hang, &[rng.pick(&REPLICAS)], Some(former), 18.0);
        sleep(5.5);
        self.store.fail_over(true, rng);
        self.history.on_lost_writes(start);
    }
}
