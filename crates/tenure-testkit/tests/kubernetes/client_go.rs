//! Our candidates and those of client-go on one Lease.
//!
//! What takes minutes runs by name, and prints its figures:
//! `cargo test -p tenure-testkit --test kubernetes -- --ignored --nocapture NAME`.

use std::{
    collections::BTreeMap,
    path::{Path, PathBuf},
    process::Command,
    time::{Duration, Instant},
};

use rustix::process::Signal;
use serde_json::json;
use tenure::Elector;
use tenure_testkit::{
    PATIENCE, assert_safe,
    candidate::{Candidate, monotonic_nanos},
    proxy::Proxy,
    servers::{Kubernetes, others},
    stall::steadily,
};

use crate::{TTL, leads_on, program};

const SECOND: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Fate {
    Released,
    Killed,
    CutOff,
    Paused,
}

/// A candidate with a line of its own, and what will happen to it once it leads.
struct Member {
    candidate: Candidate,
    line: Proxy,
    is_ours: bool,
    fate: Fate,
}

struct Field<'a> {
    server: &'a Kubernetes,
    client_go: &'a Path,
    lease: &'a str,
    /// Ours. client-go gets what our Leases state.
    ttl: Duration,
}

impl Field<'_> {
    fn join(&self, is_ours: bool, fate: Fate) -> Member {
        let line = Proxy::before(self.server.port()).unwrap();
        let id = format!("{}-{}", if is_ours { "tenure" } else { "go" }, monotonic_nanos());
        let (program, url, ttl) = if is_ours {
            let user = json!({"token": Kubernetes::ADMIN});
            (program(), self.server.url_of(&id, line.port(), &user).unwrap(), self.ttl)
        } else {
            let url = format!("{}@127.0.0.1:{}/default", Kubernetes::ADMIN, line.port());
            (self.client_go, url, self.ttl + SECOND)
        };
        let more: &[&str] = if is_ours || fate != Fate::Released { &["lease-only"] } else { &[] };
        let candidate = Candidate::start_with(program, &url, self.lease, &id, ttl, more).unwrap();
        candidate.says("campaigning");
        Member { candidate, line, is_ours, fate }
    }

    /// Two of each kind contend; whoever leads meets its fate and is replaced, until `enough`.
    /// Ours hear of a release first, and wait longer for a silent client-go. So the kinds take turns
    /// at coming late.
    fn mix(&self, enough: impl Fn(usize) -> bool) {
        let mut joined = [0, 0];
        let mut join = |is_ours: bool| {
            // A paused client-go acts on when it wakes, beside its own kind as well.
            let fates = &[Fate::CutOff, Fate::Released, Fate::Killed, Fate::Paused]
                [..3 + usize::from(is_ours)];
            joined[usize::from(is_ours)] += 1;
            self.join(is_ours, fates[joined[usize::from(is_ours)] % fates.len()])
        };
        let mut members = Vec::from([true, true, false, false].map(&mut join));
        let (mut last, mut token) = (None::<(Member, u64)>, 0);
        let (mut counts, mut shortest) = (BTreeMap::new(), Duration::MAX);
        for round in (0..).take_while(|round| !enough(*round)) {
            let (at, elected) = first_elected(&members);
            members.iter().for_each(|member| _ = member.candidate.signal(Signal::CONT));
            let mut leader = members.swap_remove(at);
            if let Some((before, mut acted)) = last.take() {
                if matches!(before.fate, Fate::CutOff | Fate::Paused) {
                    before.candidate.signal(Signal::CONT);
                    acted = before.candidate.says("lost").acted_ns;
                }
                let (one, next) = (before.candidate.id(), leader.candidate.id());
                assert!(
                    acted < elected.mono_ns,
                    "{one}, {:?}, acted at {acted}; {next}: {elected:?}",
                    before.fate
                );
                shortest = shortest.min(Duration::from_nanos(elected.mono_ns - acted));
                *counts.entry((before.is_ours, before.fate, leader.is_ours)).or_insert(0) += 1;
            }
            if leader.is_ours {
                assert_safe!(elected.token > token, "{elected:?} after {token}");
                token = elected.token;
            }
            members.push(join(leader.is_ours));
            // At all moments of a second: client-go sees no more than that of a renewal's time.
            std::thread::sleep(Duration::from_millis(300 + (round as u64 * 370) % 1_500));
            let early = members.iter().find_map(|member| member.candidate.has_said());
            assert_eq!(early, None, "beside {}", leader.candidate.id());
            let late = members.iter().filter(|member| member.is_ours == (round % 2 == 0));
            late.for_each(|member| _ = member.candidate.signal(Signal::STOP));
            let acted = leader.meet_fate();
            last = Some((leader, acted));
        }
        println!("(is ours, its fate, the next is ours): {counts:?}");
        println!("{} successions, the shortest gap {shortest:?}", counts.values().sum::<u32>());
        for (from, to) in [(true, false), (false, true)] {
            assert!(counts.keys().any(|key| (key.0, key.2) == (from, to)), "{counts:?}");
        }
    }
}

impl Member {
    /// Gives the moment until which it has acted, unless it has yet to say so.
    fn meet_fate(&mut self) -> u64 {
        match self.fate {
            Fate::Released if self.is_ours => self.candidate.signal(Signal::TERM),
            Fate::Released => {
                self.candidate.signal(Signal::TERM);
                self.candidate.says("lost").acted_ns
            }
            Fate::Killed => self.candidate.kill(),
            Fate::Paused => self.candidate.signal(Signal::STOP),
            Fate::CutOff => {
                self.line.silence();
                0
            }
        }
    }
}

fn first_elected(members: &[Member]) -> (usize, tenure_testkit::candidate::Line) {
    let begun = Instant::now();
    loop {
        for (at, member) in members.iter().enumerate() {
            if let Some(line) = member.candidate.says_within("elected", SECOND / 100) {
                return (at, line);
            }
        }
        assert!(begun.elapsed() < PATIENCE, "nobody leads");
    }
}

#[test]
fn a_lease_is_shared_with_client_go() {
    let (server, client_go) = (&Kubernetes::start().unwrap(), &others::client_go().unwrap());
    steadily(TTL, |attempt| {
        Field { server, client_go, lease: &format!("mixed-{attempt}"), ttl: TTL }
            .mix(|round| round > 9);
    });
    steadily(TTL, |attempt| {
        let lease = &format!("release-{attempt}");
        a_hanging_release_is_waited_for(&Field { server, client_go, lease, ttl: TTL });
    });
    steadily(TTL, |attempt| {
        a_longer_ttl_stands_back(&Field {
            server,
            client_go,
            lease: &format!("long-{attempt}"),
            ttl: TTL,
        });
    });
}

/// Regression: with `ReleaseOnCancel`, a client-go that is cut off works on while its release hangs,
/// and Tenure led beside it.
fn a_hanging_release_is_waited_for(field: &Field<'_>) {
    let releases = field.join(false, Fate::Released);
    releases.candidate.says("elected");
    let waiter = field.join(true, Fate::Released);
    leads_on(field.server, field.lease, &releases.candidate);
    releases.line.silence();
    let elected = waiter.candidate.says("elected");
    let lost = releases.candidate.says("lost");
    // Not a safety assertion: client-go does not check its clock, so a stall can make it late.
    assert!(lost.acted_ns < elected.mono_ns, "{lost:?} after {elected:?}");
}

/// Our candidate states more than client-go was told, which an old one would not wait for.
#[tokio::main(flavor = "current_thread")]
async fn a_longer_ttl_stands_back(field: &Field<'_>) {
    let mut first = field.join(false, Fate::Released);
    first.candidate.says("elected");
    let elector = Elector::builder().ttl(field.ttl * 3).connect(&field.server.url()).await.unwrap();
    let seen = elector.election(field.lease).leader().await.unwrap();
    assert_eq!(seen.view.leader().map(|leader| leader.id.as_str()), Some(first.candidate.id()));
    let mut campaign = elector.campaign(field.lease, "long").start().unwrap();
    let why = tokio::time::timeout(PATIENCE, elector.refusals().next()).await.unwrap().unwrap();
    assert!(why.contains("before 1.27") && why.contains("at most 3 s"), "{why}");
    let mut second = field.join(false, Fate::Released);
    first.meet_fate();
    second.candidate.says("elected");
    second.meet_fate();
    assert!(tokio::time::timeout(PATIENCE, campaign.elected()).await.unwrap().is_ok());
}

#[test]
#[ignore = "takes minutes"]
fn ten_minutes_beside_client_go() {
    let (server, client_go) = (&Kubernetes::start().unwrap(), &others::client_go().unwrap());
    let begun = Instant::now();
    Field { server, client_go, lease: "mixed", ttl: TTL }.mix(|_| begun.elapsed() > SECOND * 600);
}

#[test]
#[ignore = "takes minutes"]
fn beside_client_go_before_1_27() {
    let client_go = &PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join("client-go-1.26");
    let mut go = Command::new("go");
    go.args([
        "build",
        "-buildvcs=false",
        "-modfile=old.mod",
        "-gcflags=k8s.io/...=-N -l -dwarf=false",
        "-o",
    ]);
    go.arg(client_go)
        .env("CGO_ENABLED", "0")
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/client-go"));
    assert!(go.status().unwrap().success());
    let server = &Kubernetes::start().unwrap();
    Field { server, client_go, lease: "mixed", ttl: TTL }.mix(|round| round > 40);
    a_longer_ttl_stands_back(&Field { server, client_go, lease: "long", ttl: TTL });
}

/// A leader and one waiter of the same kind, each kind with its defaults, all at the same time.
#[test]
#[ignore = "takes minutes"]
fn failover_beside_client_go() {
    let (server, client_go) = (&Kubernetes::start().unwrap(), &others::client_go().unwrap());
    let measure = |is_ours: bool, fate: Fate| {
        let lease = &format!("{is_ours}-{fate:?}").to_lowercase();
        let field = Field { server, client_go, lease, ttl: SECOND * 14 };
        let mut leader = field.join(is_ours, fate);
        leader.candidate.says("elected");
        let mut gaps = Vec::from_iter((0..11).map(|round| {
            let next = field.join(is_ours, fate);
            std::thread::sleep(SECOND * 2 + SECOND * round * 2 / 11);
            let ended = leader.meet_fate();
            let gap = next.candidate.says("elected").mono_ns - ended;
            leader = next;
            Duration::from_nanos(gap)
        }));
        gaps.sort();
        println!("ours: {is_ours}, {fate:?}: {:?}, median {:?}, {:?}", gaps[0], gaps[5], gaps[10]);
    };
    std::thread::scope(|scope| {
        for (is_ours, fate) in
            [true, false].into_iter().flat_map(|it| [(it, Fate::Released), (it, Fate::Killed)])
        {
            scope.spawn(move || measure(is_ours, fate));
        }
    });
}
