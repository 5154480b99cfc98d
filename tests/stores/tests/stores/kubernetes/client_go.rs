//! Tenure and client-go candidates contending for one Lease.

use std::{
    collections::BTreeMap,
    path::Path,
    time::{Duration, Instant},
};

use rustix::process::Signal;
use serde_json::json;
use tenure::Elector;
use tenure_testkit::{
    TEST_TIMEOUT, assert_safe,
    candidate::{Candidate, OverlapCheck, monotonic_nanos},
    proxy::Proxy,
    servers::{Kubernetes, others},
};

use super::{TTL, assert_keeps_leading};
use crate::PROGRAM;

pub(crate) const SECOND: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fault {
    Released,
    Killed,
    CutOff,
    Paused,
}

/// A candidate with its own proxy, and the fault to inject once it leads.
pub(crate) struct Participant {
    pub(crate) candidate: Candidate,
    proxy: Proxy,
    is_ours: bool,
    fault: Fault,
}

pub(crate) struct MixedElection<'a> {
    pub(crate) server: &'a Kubernetes,
    pub(crate) client_go: &'a Path,
    pub(crate) lease: &'a str,
    /// Tenure's ttl. client-go is given the duration that Tenure writes into its Leases.
    pub(crate) ttl: Duration,
}

impl MixedElection<'_> {
    pub(crate) fn join(&self, is_ours: bool, fault: Fault) -> Participant {
        let proxy = Proxy::start(self.server.port()).unwrap();
        let id = format!("{}-{}", if is_ours { "tenure" } else { "go" }, monotonic_nanos());
        let (program, url, ttl) = if is_ours {
            let user = json!({"token": Kubernetes::ADMIN});
            let url = self.server.write_kubeconfig(&id, proxy.port(), &user).unwrap();
            (Path::new(PROGRAM), url, self.ttl)
        } else {
            let url = format!("{}@127.0.0.1:{}/default", Kubernetes::ADMIN, proxy.port());
            (self.client_go, url, self.ttl + SECOND)
        };
        let extra_args: &[&str] =
            if is_ours || fault != Fault::Released { &["lease-only"] } else { &[] };
        let candidate =
            Candidate::start_with(program, &url, self.lease, &id, ttl, extra_args).unwrap();
        candidate.wait_for("campaigning");
        Participant { candidate, proxy, is_ours, fault }
    }

    /// Runs two candidates of each kind until `is_done`. Each leader gets its fault and is
    /// replaced. Tenure sees a release sooner, and waits longer for an unresponsive client-go, so
    /// the two kinds are delayed in alternate rounds.
    pub(crate) fn run_mixed(&self, is_done: impl Fn(usize) -> bool) {
        let mut joined = [0, 0];
        let mut join = |is_ours: bool| {
            // Never pause client-go: it keeps acting after it resumes, even among its own kind.
            let faults = &[Fault::CutOff, Fault::Released, Fault::Killed, Fault::Paused]
                [..3 + usize::from(is_ours)];
            joined[usize::from(is_ours)] += 1;
            self.join(is_ours, faults[joined[usize::from(is_ours)] % faults.len()])
        };
        let mut members = Vec::from([true, true, false, false].map(&mut join));
        let mut last = None::<(Participant, u64)>;
        let mut token = 0;
        let mut counts = BTreeMap::new();
        let mut min_gap = Duration::MAX;
        for round in (0..).take_while(|round| !is_done(*round)) {
            let (index, elected) = first_elected(&members);
            members.iter().for_each(|member| _ = member.candidate.signal(Signal::CONT));
            let mut leader = members.swap_remove(index);
            if leader.is_ours {
                assert_safe!(elected.token > token, "{elected:?} after {token}");
                token = elected.token;
            }
            if let Some((previous, mut acted)) = last.take() {
                if matches!(previous.fault, Fault::CutOff | Fault::Paused) {
                    previous.candidate.signal(Signal::CONT);
                    // client-go does not check its clock, so a stall can make it late.
                    let deadline = if previous.is_ours { elected.mono_ns } else { u64::MAX };
                    acted = previous.candidate.wait_for_loss_by(deadline).acted_ns;
                }
                let previous_id = previous.candidate.id();
                let next = leader.candidate.id();
                assert!(
                    acted < elected.mono_ns,
                    "{previous_id}, {:?}, acted at {acted}; {next}: {elected:?}",
                    previous.fault
                );
                min_gap = min_gap.min(Duration::from_nanos(elected.mono_ns - acted));
                *counts.entry((previous.is_ours, previous.fault, leader.is_ours)).or_insert(0) += 1;
            }
            members.push(join(leader.is_ours));
            let ours = members.iter().chain([&leader]).filter(|member| member.is_ours);
            let _check = OverlapCheck::new(ours.map(|member| &member.candidate));
            // Vary the sub-second phase, because client-go compares renewal times in whole seconds.
            std::thread::sleep(Duration::from_millis(300 + (round as u64 * 370) % 1_500));
            let early = members.iter().find_map(|member| member.candidate.try_next());
            assert_eq!(early, None, "beside {}", leader.candidate.id());
            let late = members.iter().filter(|member| member.is_ours == (round % 2 == 0));
            late.for_each(|member| _ = member.candidate.signal(Signal::STOP));
            let acted = leader.inject_fault();
            last = Some((leader, acted));
        }
        println!("(is ours, its fault, the next is ours): {counts:?}");
        println!("{} successions, the shortest gap {min_gap:?}", counts.values().sum::<u32>());
        for (from, to) in [(true, false), (false, true)] {
            assert!(counts.keys().any(|key| (key.0, key.2) == (from, to)), "{counts:?}");
        }
    }
}

impl Participant {
    /// Injects the fault. Returns when the leader last acted, unless it has yet to report that.
    pub(crate) fn inject_fault(&mut self) -> u64 {
        match self.fault {
            Fault::Released if self.is_ours => self.candidate.signal(Signal::TERM),
            Fault::Released => {
                self.candidate.signal(Signal::TERM);
                self.candidate.wait_for("lost").acted_ns
            }
            Fault::Killed => self.candidate.kill(),
            Fault::Paused => self.candidate.signal(Signal::STOP),
            Fault::CutOff => {
                self.proxy.blackhole();
                0
            }
        }
    }
}

fn first_elected(members: &[Participant]) -> (usize, tenure_testkit::candidate::CandidateEvent) {
    let started = Instant::now();
    loop {
        for (index, member) in members.iter().enumerate() {
            if let Some(event) = member.candidate.wait_for_within("elected", SECOND / 100) {
                return (index, event);
            }
        }
        assert!(started.elapsed() < TEST_TIMEOUT, "nobody leads");
    }
}

#[test]
fn a_lease_is_shared_with_client_go() {
    let server = &Kubernetes::start().unwrap();
    let client_go = &others::client_go().unwrap();
    let election = |lease| MixedElection { server, client_go, lease, ttl: TTL };
    election("mixed").run_mixed(|round| round > 9);
    waits_for_hanging_release(&election("release"));
    longer_ttl_does_not_contend(&election("long"));
}

/// Regression: with `ReleaseOnCancel`, a partitioned client-go keeps working while its release
/// hangs, and Tenure led at the same time.
fn waits_for_hanging_release(election: &MixedElection<'_>) {
    let releaser = election.join(false, Fault::Released);
    releaser.candidate.wait_for("elected");
    let waiter = election.join(true, Fault::Released);
    assert_keeps_leading(election.server, election.lease, &releaser.candidate);
    releaser.proxy.blackhole();
    let elected = waiter.candidate.wait_for("elected");
    let lost = releaser.candidate.wait_for("lost");
    // Not a safety assertion: client-go does not check its clock, so a stall can make it late.
    assert!(lost.acted_ns < elected.mono_ns, "{lost:?} after {elected:?}");
}

/// Tenure's lease is longer than client-go's configured one, which an old client-go would not wait
/// for.
#[tokio::main(flavor = "current_thread")]
pub(crate) async fn longer_ttl_does_not_contend(election: &MixedElection<'_>) {
    let mut first = election.join(false, Fault::Released);
    first.candidate.wait_for("elected");
    let elector =
        Elector::builder().ttl(election.ttl * 3).connect(&election.server.url()).await.unwrap();
    let seen = elector.election(election.lease).leader().await.unwrap();
    assert_eq!(seen.view.leader().map(|leader| leader.id.as_str()), Some(first.candidate.id()));
    let mut campaign = elector.campaign(election.lease, "long").start().unwrap();
    let reason =
        tokio::time::timeout(TEST_TIMEOUT, elector.refusals().next()).await.unwrap().unwrap();
    assert!(reason.contains("before 1.27") && reason.contains("at most 3 s"), "{reason}");
    let mut second = election.join(false, Fault::Released);
    first.inject_fault();
    second.candidate.wait_for("elected");
    second.inject_fault();
    assert!(tokio::time::timeout(TEST_TIMEOUT, campaign.elected()).await.unwrap().is_ok());
}
