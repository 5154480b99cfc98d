//! Metrics of elections, and of this process's candidates.

use tenure_core::View;

use super::{
    ScrapeSnapshot,
    registry::{FloatGauges, Gauges, Scrape, label, labels, to_i64},
};
use crate::health::{Condition, Kind};

pub(super) fn add_own_candidates(scrape: &mut Scrape, snapshot: &ScrapeSnapshot) {
    let help = "Whether a candidate of this process leads";
    let is_leader: Gauges = scrape.family("tenure_is_leader", help);
    let help = "Whether this process leads, under client-go's metric name";
    let master_status: Gauges = scrape.family("leader_election_master_status", help);
    let help = "How long the lease of a leader in this process lasts if it is never renewed again";
    let remaining: FloatGauges = scrape.family("tenure_lease_remaining_seconds", help);
    let help = "Length of the lease of a leader in this process";
    let ttl: FloatGauges = scrape.family("tenure_lease_ttl_seconds", help);
    for (election, candidate) in &snapshot.own_candidates {
        let labels = labels(election, &[("candidate", candidate)]);
        let mut held = snapshot.held_tenures.iter();
        let held = held.find(|held| held.election == *election && held.candidate == *candidate);
        let leads = i64::from(held.is_some() || snapshot.delegated.contains(election));
        is_leader.get_or_create(&labels).set(leads);
        let master = master_status.get_or_create_owned(&vec![label("name", election.as_str())]);
        master.set(master.get() | leads);
        if let Some(held) = held {
            remaining.get_or_create(&labels).set(held.remaining.as_secs_f64());
            ttl.get_or_create(&labels).set(held.ttl.as_secs_f64());
        }
    }
}

pub(super) fn add_elections(scrape: &mut Scrape, snapshot: &ScrapeSnapshot) {
    let help = "Whether an election has a leader, as seen by this node; for a service with \
                partitions, whether all of them have one";
    let has_leader: Gauges = scrape.family("tenure_election_has_leader", help);
    let help = "1 for the candidate that leads an election; absent for jobs and locks";
    let leaders: Gauges = scrape.family("tenure_election_leader", help);
    let help = "Fraction of the leader's lease that is left; only the quorum leader exports it";
    let lease_ratio: FloatGauges = scrape.family("tenure_election_lease_remaining_ratio", help);
    let token: Gauges =
        scrape.family("tenure_election_token", "Fencing token of the current leader");
    let help = "Number of candidates, including the leader";
    let candidates: Gauges = scrape.family("tenure_election_candidates", help);
    let help = "Whether an operator paused the election, so that it elects no new leader";
    let paused: Gauges = scrape.family("tenure_election_paused", help);
    let help = "1 for the service to which a partition, a seat or a count belongs";
    let part_of: Gauges = scrape.family("tenure_election_part_of", help);
    // On an external store, a job is not among the elections.
    for job in snapshot.jobs.iter().filter(|job| job.summary.paused) {
        paused.get_or_create(&labels(job.name(), &[])).set(1);
    }
    for entry in &snapshot.elections {
        let (name, own) = (entry.name(), labels(entry.name(), &[]));
        if let Some(service) = &entry.service {
            part_of.get_or_create(&labels(name, &[("service", service.as_str())])).set(1);
        }
        if let Some(count) = entry.candidates() {
            candidates.get_or_create(&own).set(count.into());
            paused.get_or_create(&own).set(entry.summary.paused.into());
        }
        let is_intermittent = matches!(entry.kind, Kind::Job | Kind::Lock);
        let has_service = entry.summary.work.as_ref().is_some_and(|work| work.service.is_some());
        let is_led = match (entry.view(), entry.kind) {
            // An unknown view has no series: it must not look like a vacancy.
            _ if entry.condition == Condition::Unknown => None,
            (_, Kind::Partitioned(coverage)) => Some(coverage.leaderless == 0),
            (View::Led(_), _) => Some(true),
            _ if is_intermittent && entry.candidates().unwrap_or(0) == 0 => None,
            // A service that has finished needs no leader. One that should still run has the
            // condition `Stopped`, and reports 0.
            _ if has_service && entry.condition == Condition::Idle => None,
            _ => Some(false),
        };
        if let Some(is_led) = is_led {
            has_leader.get_or_create(&own).set(is_led.into());
        }
        let Some(leader) = entry.view().leader() else { continue };
        token.get_or_create(&own).set(to_i64(leader.token.get()));
        if let Some(left) = entry.summary.left {
            lease_ratio.get_or_create(&own).set(left.div_duration_f64(leader.ttl.get()).min(1.0));
        }
        // Leave out jobs and locks: each run would start a new series.
        if !is_intermittent {
            leaders.get_or_create(&labels(name, &[("candidate", leader.id.as_str())])).set(1);
        }
    }
    let help = "Number of elections by state: led, vacant, unknown";
    let totals: Gauges = scrape.family("tenure_elections", help);
    for (view, count) in ["led", "vacant", "unknown"].into_iter().zip(snapshot.view_counts) {
        totals.get_or_create(&vec![label("view", view)]).set(to_i64(count as u64));
    }
    let help = "Whether candidates contend for elections that have no metrics of their own here";
    scrape.gauge("tenure_elections_left_out", help, Some(i64::from(snapshot.omits_elections)));
}
