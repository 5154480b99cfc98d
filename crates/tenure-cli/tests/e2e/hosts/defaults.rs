//! Three hosts for which nobody has chosen any time.
//!
//! Those that measure need longer than a test may take, and run only when they are asked for. `STORE` says
//! where: `nodes` (the default), `peers`, `redis`, `long-redis`, `etcd`, `zookeeper`, `ensemble` or `postgres`.
//! They mostly wait, so several can run side by side:
//!
//! ```text
//! cargo build --profile test -p tenure-testkit --bin testkit-candidate
//! measure() { cargo test -p tenure-cli --features stores --test e2e -- --ignored --nocapture --test-threads 1 "$@"; }
//! STORE=etcd ROUNDS=20 measure defaults::lost defaults::silent
//! ROUNDS=20 WRAPPERS=100 measure defaults::a_crowd
//! ROUNDS=20 CABLE_MS=5 measure defaults::killed
//! MINUTES=10 measure defaults::under
//! ```

use std::{collections::BTreeMap, str::FromStr, thread::sleep, time::Duration};

use tenure_core::timing::Ttl;
use tenure_quorum::clock::monotonic_nanos;

use super::{
    faults,
    nodes::Field,
    site::{ALL, COMMAND, Kind, SERVICES, Site},
    stores::{Store, start_node},
};
use crate::support::hosts::Hosts;

/// Three hosts, of which one has led already, and no voter is missing.
fn settled() -> Field {
    let field = Field::with(3, ["", ""]);
    field.hosts.leads_after(0);
    field.is_whole(1);
    field
}

/// How much to measure.
fn told<T: FromStr>(name: &str, otherwise: T) -> T {
    let Ok(text) = std::env::var(name) else { return otherwise };
    text.parse().unwrap_or_else(|_| panic!("{name} is {text:?}"))
}

#[test]
fn another_host_leads_when_that_of_the_leader_is_lost() {
    let field = settled();
    let bound = field.bound();
    let last = field.hosts.goes_on(20);
    field.hosts.plug(last.host(), "down");
    faults::succeeded(&field.hosts, &last, bound);
}

/// Lets each round begin at another moment between two renewals.
fn stagger(round: u64) {
    sleep(Duration::from_millis(round * 137 % 1500));
}

/// How long it takes until somebody works whose host was not lost, round after round.
#[test]
#[ignore = "takes minutes"]
fn lost_hosts_are_replaced_in_time() {
    let site = Site::new(told("STORE", Store::Nodes), &ALL);
    let (mut gaps, mut led_quorum) = (BTreeMap::<_, Vec<_>>::new(), 0);
    for round in 0..told("ROUNDS", 20) {
        let host = site.works(Kind::Run, 0).host;
        if matches!(site.store, Store::Nodes | Store::Peers) && round % 2 == 0 {
            site.hosts.asks(host, &format!("cluster transfer n{host} --url {}", site.url));
        }
        led_quorum += u32::from(site.quorum_leader() == Some(host));
        let mut kinds = site.kinds.clone();
        kinds.retain(|kind| site.works(*kind, 0).host == host);
        stagger(round);
        site.hosts.plug(host, "down");
        let lost = monotonic_nanos();
        for kind in kinds {
            let gap = Duration::from_nanos(site.works(kind, lost).mono_ns - lost);
            println!("round {round}: {kind:?} after {gap:.2?}");
            gaps.entry(kind).or_default().push(gap);
        }
        site.hosts.plug(host, "up");
        // The host's candidates connect again. Not every store says who waits.
        sleep(Duration::from_secs(8));
        site.settles();
    }
    println!("{:?}: {led_quorum} of the lost hosts led the quorum", site.store);
    let mut late = Vec::new();
    for (kind, mut gaps) in gaps {
        gaps.sort_unstable();
        let (count, median, worst) = (gaps.len(), gaps[gaps.len() / 2], gaps[gaps.len() - 1]);
        println!(
            "{:?}, {kind:?}: {count} lost, median {median:.2?}, worst {worst:.2?}",
            site.store
        );
        let bound = match kind {
            Kind::Job => Duration::from_secs(20),
            _ => site.store.replaces_within(),
        };
        late.extend((worst > bound).then_some(kind));
    }
    assert_eq!(late, []);
}

/// The work goes on while nothing arrives at any host, and while all servers stand still. Whoever was not
/// answered after the silence has stopped within a `lease` of its beginning.
fn outlasts(site: &Site, silence: Duration, lease: Duration) {
    let (rounds, first) = (told("ROUNDS", 20), site.stops());
    for round in 0..rounds {
        let before = site.stops();
        stagger(round);
        // With `--peers`, the servers are the wrappers themselves.
        let stand_still = round % 2 == 1 && site.store != Store::Peers;
        let servers = if site.store == Store::Nodes { 1..=3 } else { 3..=3 };
        let happens = |network: &str, signal: &str| match stand_still {
            false => site.hosts.network(network),
            true => servers.clone().for_each(|host| site.hosts.signal_those(host, "n", signal)),
        };
        // The end takes as long to bring about as the beginning.
        let begun = std::time::Instant::now();
        happens("down", "STOP");
        sleep(silence.saturating_sub(begun.elapsed()));
        happens("up", "CONT");
        sleep((lease + Duration::from_secs(1)).saturating_sub(silence));
        let what = if stand_still { "all servers stood still" } else { "no packet arrived" };
        println!("round {round}: {what}, stopped: {:?}", site.stops_since(&before));
        site.settles();
    }
    let (Site { store, kinds, .. }, stopped) = (site, site.stops_since(&first));
    println!("{store:?}, {kinds:?}: {rounds} silences of {silence:?}, stopped: {stopped:?}");
    assert_eq!(stopped, []);
}

#[test]
#[ignore = "takes minutes"]
fn silent_stores_stop_no_service() {
    let site = Site::new(told("STORE", Store::Nodes), &SERVICES);
    outlasts(&site, Duration::from_millis(told("SILENT_MS", 3000)), site.store.replaces_within());
}

#[test]
#[ignore = "takes minutes"]
fn silent_stores_stop_no_job() {
    let store = told("STORE", Store::Nodes);
    // A process that comes and goes is no member of a quorum.
    if store != Store::Peers {
        outlasts(&Site::new(store, &[Kind::Job]), store.silence_for_jobs(), Ttl::OF_JOBS.get());
    }
}

/// The wrappers are on a host of their own, and each has an election.
#[test]
#[ignore = "takes minutes"]
fn a_crowd_works_on_whatever_happens_to_the_quorum_leader() {
    let (rounds, wrappers) = (told("ROUNDS", 20), told("WRAPPERS", 100));
    let mut site = Site::empty(Store::Nodes, 4);
    let names: Vec<_> = (1..=wrappers).map(|number| format!("w{number}")).collect();
    for name in &names {
        let words = format!("run {name} --id {name} --url {} --forever {COMMAND}", site.url);
        let work = if name == "w1" { site.work() } else { String::from("exec sleep 1d") };
        site.hosts.start(4, name, &words, Some(&work));
        site.hosts.says(name, "child_started");
    }
    let stops = |site: &Site| -> usize {
        names.iter().map(|name| site.hosts.said(name).matches("\"demoting\"").count()).sum()
    };
    for (round, what) in (0..rounds * 3).zip(["killed", "stopped", "cut off"].iter().cycle()) {
        site.settles();
        stagger(round);
        let host = site.quorum_leader().unwrap();
        match *what {
            "killed" => site.hosts.end(host, &format!("n{host}"), "KILL"),
            "stopped" => site.hosts.signal_those(host, "n", "STOP"),
            _ => site.hosts.plug(host, "down"),
        }
        sleep(Ttl::USUAL.get() + Duration::from_secs(1));
        match *what {
            "killed" => start_node(&mut site.hosts, host),
            "stopped" => site.hosts.signal_those(host, "n", "CONT"),
            _ => site.hosts.plug(host, "up"),
        }
        println!("round {round}: n{host} was {what}, {} commands stopped so far", stops(&site));
    }
    assert_eq!(stops(&site), 0);
}

/// How soon another node leads the quorum when its leader is killed far away from the others.
#[test]
#[ignore = "takes minutes"]
fn killed_quorum_leaders_are_followed_after_a_few_round_trips() {
    let (rounds, cable) = (told("ROUNDS", 20), Duration::from_millis(told("CABLE_MS", 5)));
    let mut field = Field::with(3, ["--json", ""]);
    (1..=3).for_each(|host| field.hosts.lengthen_cable(host, cable));
    let mut gaps = Vec::new();
    for _ in 0..rounds {
        field.is_whole(1);
        // Between hosts, a broken connection makes a node vote at once, but not twice in 250 ms.
        sleep(Duration::from_millis(300));
        let name = field.shows(1, "cluster status")["quorum_leader"].as_str().unwrap().to_owned();
        let host = name.trim_start_matches('n').parse().unwrap();
        let begun = monotonic_nanos();
        field.hosts.end(host, &name, "KILL");
        let at = field.hosts.until("next quorum leader", || {
            let others = (1..=3).filter(|other| *other != host);
            others
                .filter_map(|other| led_since(&field.hosts.said(&format!("n{other}"))))
                .find(|at| *at > begun)
        });
        gaps.push(Duration::from_nanos(at - begun));
        field.start_node(host);
    }
    gaps.sort_unstable();
    println!(
        "{:?} from host to host: median {:?}, worst {:?}",
        cable * 2,
        gaps[rounds / 2],
        gaps[rounds - 1]
    );
}

/// When the node that has said this last began to lead the quorum.
fn led_since(said: &str) -> Option<u64> {
    let events = said.lines().rev().filter_map(|line| serde_json::from_str(line).ok());
    let mut events = events.filter(|event: &serde_json::Value| event["role"] == "leader");
    events.next()?["mono_ns"].as_u64()
}

/// How many leaderships it costs when this happens for a while.
fn measure(what: &str, happens: impl FnOnce(&mut Hosts)) {
    let minutes = told("MINUTES", 10.0);
    let mut site = Site::new(told("STORE", Store::Nodes), &ALL);
    happens(&mut site.hosts);
    // To bring it about may cut hosts off for a moment.
    sleep(Ttl::USUAL.get());
    site.settles();
    let before = site.stops();
    sleep(Duration::from_secs_f64(minutes * 60.0));
    let (Site { store, kinds, .. }, stopped) = (&site, site.stops_since(&before));
    println!("{store:?}, {kinds:?}: {what} for {minutes} minutes, stopped: {stopped:?}");
    assert_eq!(stopped, []);
}

#[test]
#[ignore = "takes minutes"]
fn under_load() {
    measure("four loops on each processor", |hosts| hosts.keep_busy(4));
}

#[test]
#[ignore = "takes minutes"]
fn under_loss() {
    measure("5 % of all packets lost", |hosts| {
        (1..=3).for_each(|host| hosts.lose_packets(host, 5));
    });
}

#[test]
#[ignore = "takes minutes"]
fn under_delay() {
    // Half of it on each side of the switch.
    measure("50 ms each way", |hosts| {
        (1..=3).for_each(|host| hosts.lengthen_cable(host, Duration::from_millis(25)));
    });
}
