//! etcd: the conformance suite, and failures of members, keys and authentication.

mod setups;
mod watches;

use std::{path::Path, sync::Arc, time::Duration};

use tenure::{Elector, Error};
use tenure_core::{
    ElectionName, Incarnation,
    backend::{Backend, Change, Connect},
    timing::Ttl,
};
use tenure_testkit::{
    TEST_TIMEOUT, assert_safe, assert_safe_eq,
    servers::{Etcd, Server, free_port, others},
    suite::{
        Group, check_conformance, never_two_leaders_during, unresponsive_store_expires_lease,
        unresponsive_store_has_no_known_leader,
    },
};

use crate::{acquire_request, candidate, connect_options, foreign_server, store, wait_for_change};

const TTL: Duration = Duration::from_secs(1);

fn start(dir: &Path, members: usize) -> Etcd {
    Etcd::start(dir, members).unwrap_or_else(|error| panic!("{error}"))
}

async fn backend(url: &str) -> Arc<dyn Backend> {
    let connect = connect_options(url, 0x1234_5678_9abc_def0, TTL * 10, Duration::from_secs(5));
    tenure_etcd::connect(&connect).await.unwrap_or_else(|error| panic!("{error}"))
}

async fn connect_error(url: &str) -> String {
    match Elector::builder().ttl(TTL).timeout(TTL).connect(url).await {
        Err(Error::Store(error)) => error.to_string(),
        other => panic!("{url}: {other:?}"),
    }
}

#[tokio::test]
async fn custom_channel_reaches_same_election_across_restart() {
    let dir = tempfile::tempdir().unwrap();
    let mut etcd = start(dir.path(), 1);
    let channel = tenure_etcd::Channel::from_shared(format!("http://127.0.0.1:{}", etcd.port()));
    let own =
        Elector::builder().connect_etcd(channel.unwrap().connect_lazy(), "etcd://own?prefix=p/");
    let own = own.await.unwrap();
    for election in ["before", "after"] {
        let mut campaign = own.campaign(election, "c").start().unwrap();
        let leadership =
            tokio::time::timeout(TEST_TIMEOUT, campaign.elected()).await.unwrap().unwrap();
        let other = Elector::connect(&format!("{}?prefix=p/", etcd.url())).await.unwrap();
        let seen = other.leader(election).await.unwrap();
        assert_eq!(seen.view.leader().map(|leader| leader.token), Some(leadership.token()));
        etcd.kill(0);
        etcd.restart(0).unwrap();
    }
}

conformance_tests!(one_member_conforms, three_members_conform);

async fn one_member_conforms(group: Group) {
    let dir = tempfile::tempdir().unwrap();
    let etcd = start(dir.path(), 1);
    check_conformance(&store(etcd.url(), TTL), group).await;
}

async fn three_members_conform(group: Group) {
    let dir = tempfile::tempdir().unwrap();
    let etcd = start(dir.path(), 3);
    check_conformance(&store(etcd.url(), TTL), group).await;
}

#[test]
fn member_restart_causes_no_second_leader() {
    let dir = tempfile::tempdir().unwrap();
    let mut etcd = start(dir.path(), 1);
    let store = store(etcd.url(), TTL * 2);
    never_two_leaders_during(&store, "restarted", || {
        etcd.kill(0);
        etcd.restart(0).unwrap();
    });
}

#[test]
fn killing_raft_leader_causes_no_second_leader() {
    let dir = tempfile::tempdir().unwrap();
    let mut etcd = start(dir.path(), 3);
    let store = store(etcd.url(), TTL * 2);
    for round in 0..2 {
        let mut killed = 0;
        never_two_leaders_during(&store, &format!("leader-{round}"), || {
            killed = etcd.leader().expect("etcd has a leader");
            etcd.kill(killed);
        });
        etcd.restart(killed).unwrap();
    }
}

#[test]
fn unresponsive_etcd_expires_lease() {
    let dir = tempfile::tempdir().unwrap();
    let etcd = start(dir.path(), 1);
    let signal = |signal| etcd.signal(signal);
    unresponsive_store_expires_lease(&store(etcd.url(), TTL), "silent", signal);
    unresponsive_store_has_no_known_leader(&store(etcd.url(), TTL), signal);
}

#[test]
fn deleting_key_ends_tenure() {
    let dir = tempfile::tempdir().unwrap();
    let etcd = start(dir.path(), 1);
    let store = store(etcd.url(), TTL * 10);
    let holder = candidate(&store.url, "deleted", "c", store.ttl);
    let elected = holder.wait_for("elected");
    Etcd::ctl(etcd.port(), &["del", "--prefix", "tenure/deleted#"]).unwrap();
    let lost = holder.wait_for("lost");
    assert_eq!((lost.event.as_str(), lost.token), ("lost:ended", elected.token));
    let reelected = holder.wait_for("elected");
    assert_safe!(reelected.token > elected.token);
    let elapsed = Duration::from_nanos(lost.mono_ns - elected.mono_ns);
    assert!(elapsed < store.ttl / 2, "it was noticed after {elapsed:?} of {:?}", store.ttl);
}

/// Rewrites a candidate's key, as a delayed request would.
fn write_late(port: u16, key: &str) {
    let lease = key.split(['#', '.']).nth(1).expect("a lease in the key");
    Etcd::ctl(port, &["put", &format!("--lease={lease}"), key, "late"]).expect("a late key");
}

/// Compacts all history so far.
fn compact(port: u16) {
    let put = Etcd::ctl(port, &["put", "other", "x", "--write-out=json"]).expect("a write");
    let put: serde_json::Value = serde_json::from_str(&put).expect("its answer");
    Etcd::ctl(port, &["compact", &put["header"]["revision"].to_string()]).expect("a compaction");
}

#[tokio::test]
async fn late_key_of_withdrawn_candidate_does_not_block_election() {
    let dir = tempfile::tempdir().unwrap();
    let etcd = start(dir.path(), 1);
    let backend = backend(&etcd.url()).await;
    let one = acquire_request(1, "stray", TTL * 10);
    let two = acquire_request(2, "stray", TTL * 10);
    for request in [&one, &two] {
        backend.open(request.session, request.ttl).await.unwrap();
    }
    let held = backend.acquire(one.clone()).await.unwrap();
    assert!(held.token_of(one.session).is_some());
    let listed = Etcd::ctl(etcd.port(), &["get", "--prefix", "--keys-only", "tenure/stray#"]);
    let key = listed.unwrap().trim().to_owned();
    backend.withdraw(one.session, one.election.clone()).await.unwrap();
    write_late(etcd.port(), &key);
    let acquired = async {
        loop {
            let state = backend.acquire(two.clone()).await.unwrap();
            if state.token_of(two.session).is_some() {
                return;
            }
            let never = state.token_of(one.session);
            assert_safe_eq!(never, None, "a candidacy that is over leads");
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, acquired).await.expect("the late key holds the election");
}

#[tokio::test]
async fn compacted_watch_triggers_full_resync() {
    let dir = tempfile::tempdir().unwrap();
    let mut etcd = start(dir.path(), 1);
    let backend = backend(&etcd.url()).await;
    let followed = ElectionName::new("compacted").unwrap();
    backend.follow(followed.clone());
    wait_for_change(&*backend, "the beginning", &Change::Everything).await;
    Etcd::ctl(etcd.port(), &["put", "tenure/compacted#1.1", "x"]).unwrap();
    wait_for_change(&*backend, "a key", &Change::Elections(vec![followed.clone()])).await;
    // Restart on a port that the client does not know, so that its watch falls behind.
    let hidden_port = free_port().unwrap();
    etcd.restart_on_port(0, hidden_port).unwrap();
    Etcd::ctl(hidden_port, &["del", "tenure/compacted#1.1"]).unwrap();
    compact(hidden_port);
    etcd.restart(0).unwrap();
    wait_for_change(&*backend, "the gap", &Change::Everything).await;
    Etcd::ctl(etcd.port(), &["put", "tenure/compacted#2.2", "x"]).unwrap();
    wait_for_change(&*backend, "a key", &Change::Elections(vec![followed.clone()])).await;
}

/// Regression: only a client that followed the election noticed the late key. Without one, the
/// election had no leader until the session ended.
#[tokio::test]
async fn late_key_missed_by_watch_is_deleted() {
    let dir = tempfile::tempdir().unwrap();
    let mut etcd = start(dir.path(), 1);
    let backend = backend(&etcd.url()).await;
    wait_for_change(&*backend, "the beginning", &Change::Everything).await;
    let withdrawn = acquire_request(1, "missed", TTL * 10);
    // Use a long ttl, so that session expiry cannot be what deletes the key.
    backend.open(withdrawn.session, Ttl::new(TEST_TIMEOUT * 20).expect("a ttl")).await.unwrap();
    backend.acquire(withdrawn.clone()).await.unwrap();
    let get = ["get", "--prefix", "--keys-only", "tenure/missed#"];
    let key = Etcd::ctl(etcd.port(), &get).unwrap().trim().to_owned();
    backend.withdraw(withdrawn.session, withdrawn.election.clone()).await.unwrap();
    // Restart on a port that the client does not know, so that its watch falls behind.
    let hidden_port = free_port().unwrap();
    etcd.restart_on_port(0, hidden_port).unwrap();
    write_late(hidden_port, &key);
    compact(hidden_port);
    etcd.restart(0).unwrap();
    let deleted = async {
        while !Etcd::ctl(etcd.port(), &get).unwrap().trim().is_empty() {
            tokio::time::sleep(TTL / 20).await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, deleted).await.expect("the late key holds the election");
}

/// Enables authentication. The user `worker:word@1` may run elections.
fn enable_auth(etcd: &Etcd) {
    for arguments in [
        &["user", "add", "root:pass"][..],
        &["role", "add", "jobs"],
        &["role", "grant-permission", "jobs", "readwrite", "--prefix=true", "tenure/"],
        &["user", "add", "worker:word@1"],
        &["user", "grant-role", "worker", "jobs"],
        &["user", "add", "guest:pass"],
        &["user", "grant-role", "root", "root"],
        &["auth", "enable"],
    ] {
        // Only newer versions create the root role automatically.
        let _ = Etcd::ctl(etcd.port(), &["role", "add", "root"]);
        Etcd::ctl(etcd.port(), arguments).unwrap_or_else(|error| panic!("{arguments:?} {error}"));
    }
}

/// Creates the worker again, which revokes its auth tokens. A restart does not: they are in the log.
fn recreate_worker(etcd: &Etcd) {
    for arguments in
        [&["delete", "worker"][..], &["add", "worker:pass"], &["grant-role", "worker", "jobs"]]
    {
        let root = ["--user=root:pass", "--command-timeout=60s", "user"];
        Etcd::ctl(etcd.port(), &[&root, arguments].concat()).expect("etcdctl user");
    }
}

/// etcd 3.6.0 to 3.6.11 report their version only to root.
#[tokio::test]
async fn newer_versions_work_for_non_root_users() {
    for (version, other) in others::etcd().unwrap_or_else(|error| panic!("{error}")) {
        eprintln!("etcd {version}");
        let dir = tempfile::tempdir().unwrap();
        let mut etcd = Etcd::start_program(&other, dir.path()).unwrap();
        never_two_leaders_during(&store(etcd.url(), TTL * 2), "restarted", || {
            etcd.kill(0);
            etcd.restart(0).unwrap();
        });
        enable_auth(&etcd);
        let url = etcd.url().replace("etcd://", "etcd://worker:word@1@");
        let elector = Elector::builder().ttl(TTL * 5).connect(&url).await;
        let elector = elector.unwrap_or_else(|error| panic!("{version}: {error}"));
        let mut campaign = elector.campaign("e", "c").start().unwrap();
        let elected = tokio::time::timeout(TEST_TIMEOUT, campaign.elected()).await;
        elected.expect("in time").unwrap().resign();
    }
}

#[tokio::test]
async fn logins_are_checked_and_survive_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let mut etcd = start(dir.path(), 1);
    let hosts = etcd.url().trim_start_matches("etcd://").to_owned();
    enable_auth(&etcd);
    let anonymous = connect_error(&etcd.url()).await;
    assert!(anonymous.contains("it requires authentication"), "{anonymous}");
    let wrong = connect_error(&format!("etcd://worker:wrong@{hosts}")).await;
    assert!(wrong.contains("check the user and the password"), "{wrong}");
    let guest = connect_error(&format!("etcd://guest:pass@{hosts}")).await;
    assert!(guest.contains("readwrite permission"), "{guest}");

    let url = format!("etcd://worker:word%401@{hosts}");
    let elector = Elector::builder().ttl(TTL * 5).connect(&url).await;
    let elector = elector.unwrap_or_else(|error| panic!("{error}"));
    let mut first = elector.campaign("first", "c").start().unwrap();
    let leadership = first.elected().await.unwrap();
    etcd.kill(0);
    etcd.restart(0).unwrap();
    let mut second = elector.campaign("second", "c").start().unwrap();
    let elected = tokio::time::timeout(TEST_TIMEOUT, second.elected()).await;
    drop(elected.expect("no new login").unwrap());
    assert!(leadership.check().is_ok(), "{:?}", leadership.check());
}

/// Regression: every attempt started its own login and abandoned it at its timeout. etcd hashes the
/// password all the same, so a slow etcd fell further behind with each retry.
#[tokio::test]
async fn slow_login_is_shared_and_outlives_calls() {
    let dir = tempfile::tempdir().unwrap();
    let mut etcd = start(dir.path(), 1);
    enable_auth(&etcd);
    // About a second for each login, while an attempt gets 450 ms.
    etcd.bcrypt_cost = 14;
    etcd.kill(0);
    etcd.restart(0).unwrap();
    recreate_worker(&etcd);
    let connect = Connect {
        url: etcd.url().replace("etcd://", "etcd://worker:pass@").as_str().into(),
        process: Incarnation::from_random(1),
        ttl: Ttl::new(TTL).unwrap(),
        timeout: TEST_TIMEOUT,
        only_looks: true,
    };
    let backend = tenure_etcd::connect(&connect).await.unwrap_or_else(|error| panic!("{error}"));

    recreate_worker(&etcd);
    let logins_before = etcd.logins().unwrap();
    let mut readers = tokio::task::JoinSet::new();
    for number in 0..20 {
        let backend = Arc::clone(&backend);
        let election = ElectionName::new(format!("e{number}")).unwrap();
        readers.spawn(async move { while backend.look(vec![election.clone()]).await.is_err() {} });
    }
    tokio::time::timeout(TEST_TIMEOUT, readers.join_all()).await.expect("no login succeeded");
    assert_eq!(etcd.logins().unwrap() - logins_before, 1);
}

/// A learner responds to some requests, but cannot serve elections.
#[tokio::test]
async fn learner_listed_first_is_skipped() {
    let dir = tempfile::tempdir().unwrap();
    let etcd = start(dir.path(), 1);
    let client = free_port().unwrap();
    let peer = free_port().unwrap();
    let client_url = format!("http://127.0.0.1:{client}");
    let peer_url = format!("http://127.0.0.1:{peer}");
    let peers = format!("--peer-urls={peer_url}");
    let added = Etcd::ctl(etcd.port(), &["member", "add", "late", &peers, "--learner"]).unwrap();
    let cluster = added.lines().find_map(|line| line.strip_prefix("ETCD_INITIAL_CLUSTER="));
    let mut command = std::process::Command::new("etcd");
    command
        .args(["--name", "late", "--initial-cluster-state", "existing", "--data-dir"])
        .arg(dir.path().join("late"))
        .args(["--initial-cluster", cluster.unwrap().trim_matches('"')])
        .args(["--listen-client-urls", &client_url, "--advertise-client-urls", &client_url])
        .args(["--listen-peer-urls", &peer_url, "--initial-advertise-peer-urls", &peer_url]);
    let log = dir.path().join("late.log");
    let mut learner = Server::start(&mut command, "etcd-server", &log).unwrap();
    learner.wait_for_port(client).unwrap();
    let hosts = etcd.url().trim_start_matches("etcd://").to_owned();
    // The second form is etcdctl's endpoint syntax.
    for url in
        [format!("etcd://127.0.0.1:{client},{hosts}"), format!("{client_url},http://{hosts}")]
    {
        let elector = Elector::builder().ttl(TTL * 5).connect(&url).await;
        let elector = elector.unwrap_or_else(|error| panic!("{url}: {error}"));
        let mut campaign = elector.campaign("e", "c").start().unwrap();
        let elected = tokio::time::timeout(TEST_TIMEOUT, campaign.elected()).await;
        elected.expect("in time").unwrap().resign();
    }
    let alone = connect_error(&format!("etcd://127.0.0.1:{client}")).await;
    assert!(alone.contains("voting members"), "{alone}");
}

#[tokio::test]
async fn unreachable_or_non_etcd_endpoint_is_diagnosed() {
    let port = free_port().unwrap();
    let down = connect_error(&format!("etcd://127.0.0.1:{port}")).await;
    assert!(down.contains("refused") && down.contains("is it running"), "{down}");

    let port = foreign_server(b"-ERR unknown command 'PRI'\r\n", 64);
    let other = connect_error(&format!("etcd://127.0.0.1:{port}")).await;
    assert!(other.contains("another service"), "{other}");

    // A listener that never accepts connections.
    let silent = std::net::TcpListener::bind(("127.0.0.1", 0)).unwrap();
    let silent = connect_error(&format!("etcd://{}", silent.local_addr().unwrap())).await;
    assert!(silent.contains("no response within 450 ms"), "{silent}");
}

#[tokio::test]
async fn too_short_ttl_is_rejected() {
    let dir = tempfile::tempdir().unwrap();
    let etcd = start(dir.path(), 1);
    match Elector::builder().ttl(TTL / 2).timeout(TTL * 5).connect(&etcd.url()).await {
        Err(Error::TtlTooShort { shortest, .. }) => assert_eq!(shortest, TTL),
        other => panic!("{other:?}"),
    }
}
