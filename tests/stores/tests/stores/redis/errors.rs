//! How Redis errors are presented to users: what happened, why, and what to do next.

use std::{
    io::{Read, Write},
    net::{Ipv4Addr, TcpListener},
    time::Duration,
};

use tenure::{Elector, Error};
use tenure_core::{
    Token, Value,
    backend::{
        AcquireRequest, Backend, Connect, ConnectError, HeldLease, RecordKind, Slot, StoreError,
    },
};
use tenure_testkit::{
    assert_safe,
    safety::VIOLATION,
    servers::{Certificate, Redis, Sentinels, free_port, redis_cli},
};

use super::IN_MEMORY;
use crate::{connect_options, first_request};

const TTL: Duration = Duration::from_millis(600);

fn start(options: &[&str]) -> (tempfile::TempDir, Redis) {
    let dir = tempfile::tempdir().expect("a directory");
    let options = [&IN_MEMORY, options].concat();
    let redis = Redis::start(dir.path(), &options).expect("Redis");
    (dir, redis)
}

fn connect_to(url: &str) -> Connect {
    connect_options(url, 1, TTL, TTL)
}

async fn connect_error(url: &str) -> ConnectError {
    let refused = tenure_redis::connect(&connect_to(url)).await;
    refused.map(|_| ()).expect_err("a connection")
}

fn assert_unusable(error: &ConnectError, expected: &str) {
    let unusable = matches!(error, ConnectError::Unusable { .. });
    assert!(
        unusable && error.to_string().contains(expected),
        "{error:?} does not mention {expected}"
    );
}

fn assert_unavailable(error: &ConnectError, expected: &str) {
    let unavailable = matches!(error, ConnectError::Unavailable { .. });
    assert!(
        unavailable && error.to_string().contains(expected),
        "{error:?} does not mention {expected}"
    );
}

#[tokio::test]
async fn closed_port_is_unavailable() {
    let port = free_port().expect("a port");
    let error = connect_error(&format!("redis://u:hunter2@127.0.0.1:{port}")).await;
    assert_unavailable(&error, &format!("127.0.0.1:{port}"));
    assert!(!error.to_string().contains("hunter2"), "{error}");
    let error = connect_error(&format!("redis+sentinel://127.0.0.1:{port}/name")).await;
    assert_unavailable(&error, &format!("sentinel 127.0.0.1:{port}"));
}

/// Starts a listener that sends these bytes on every connection, or never responds.
fn listener(response: Option<&'static [u8]>) -> u16 {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port");
    let port = listener.local_addr().expect("a port").port();
    std::thread::spawn(move || {
        let mut kept = Vec::new();
        for mut stream in listener.incoming().flatten() {
            if let Some(response) = response {
                let mut request = [0; 64];
                let _ = stream.read(&mut request);
                let _ = stream.write_all(response);
            }
            kept.push(stream);
        }
    });
    port
}

#[tokio::test]
async fn non_redis_endpoint_is_diagnosed() {
    let port = listener(Some(b"HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n"));
    assert_unusable(
        &connect_error(&format!("redis://127.0.0.1:{port}")).await,
        "Check host and port",
    );
    let port = listener(None);
    assert_unavailable(&connect_error(&format!("redis://127.0.0.1:{port}")).await, "timed out");
}

#[tokio::test]
async fn wrong_password_is_rejected_and_redacted() {
    let (_dir, redis) = start(&["requirepass", "sesame"]);
    let port = redis.port();
    let url = redis.url();
    // Regression: if a database was selected first, the error was treated as a timeout.
    for url in [&url, &format!("{url}/1")] {
        assert_unusable(&connect_error(url).await, "redis://user:password@host:port");
    }
    let wrong = connect_error(&format!("redis://:hunter2@127.0.0.1:{port}")).await;
    assert_unusable(&wrong, "user and password");
    assert!(!wrong.to_string().contains("hunter2"), "{wrong}");
    let right = connect_to(&format!("redis://:sesame@127.0.0.1:{port}"));
    assert!(tenure_redis::connect(&right).await.is_ok());
}

/// Creates a user with the password `pw`.
fn create_user(redis: &Redis, name: &str, rights: &str) {
    let set = ["ACL", "SETUSER", name, "on", ">pw"].into_iter().chain(rights.split_whitespace());
    assert_eq!(redis.cli(&set.collect::<Vec<_>>()).expect("an answer"), "OK");
}

/// The permissions recommended by the error message are sufficient.
#[tokio::test]
async fn recommended_acl_is_sufficient() {
    let (_dir, redis) = start(&[]);
    let rights = "~{tenure}:* resetchannels &{tenure}:* +@read +@write +@pubsub +@connection \
                  -@dangerous -@scripting +eval +evalsha +script|load +info +time";
    create_user(&redis, "few", rights);
    let url = format!("redis://few:pw@127.0.0.1:{}?longest=600ms", redis.port());
    let elector = Elector::builder().ttl(TTL).connect(&url).await.expect("Redis");
    assert!(elector.capabilities().pushed.is_certain());
    let mut campaign = elector.campaign("e", "c").start().expect("a campaign");
    let leadership = tokio::time::timeout(TTL * 10, campaign.elected()).await;
    assert!(leadership.expect("timed out").is_ok());
    // Regression: it could remove the application's functions and scripts.
    for command in ["FLUSHALL", "FUNCTION FLUSH", "SCRIPT FLUSH"] {
        let args = ["--user", "few", "--pass", "pw"].into_iter().chain(command.split(' '));
        let response = redis.cli(&args.collect::<Vec<_>>()).expect("a response");
        assert!(response.contains("NOPERM"), "{command}: {response}");
    }
    create_user(&redis, "none", "");
    let url = format!("redis://none:pw@127.0.0.1:{}", redis.port());
    assert_unusable(&connect_error(&url).await, "ACL SETUSER");
}

/// Retries until the election is won. No attempt may fail.
async fn elected(backend: &dyn Backend, acquire: &AcquireRequest) -> Token {
    loop {
        let state = backend.acquire(acquire.clone()).await.expect("an answer");
        match state.token_of(acquire.session) {
            Some(token) => return token,
            None => tokio::time::sleep(state.again.expect("when")).await,
        }
    }
}

/// Regression: the acquire returned an error although the lease had been granted.
#[tokio::test]
async fn user_without_publish_permission_can_lead() {
    let (_dir, redis) = start(&[]);
    let rights = "~{tenure}:* resetchannels +@read +@write +@scripting +@connection +info +time";
    create_user(&redis, "mute", rights);
    let url = format!("redis://mute:pw@127.0.0.1:{}?longest=600ms", redis.port());
    let process = connect_to(&url);
    let backend = tenure_redis::connect(&process).await.expect("Redis");
    let pushed = backend.capabilities().pushed.to_string();
    assert!(pushed.contains("no: this user may not publish"), "{pushed}");
    let acquire = first_request(&process, "e");
    let token = elected(&*backend, &acquire).await;
    let AcquireRequest { session, election, ttl, .. } = acquire;
    assert_eq!(backend.release(HeldLease { session, election, token, ttl }, None).await, Ok(true));
}

/// Regression: these errors were treated as timeouts and retried forever.
#[tokio::test]
async fn permanent_errors_are_reported_immediately() {
    let dir = tempfile::tempdir().expect("a directory");
    let more = dir.path().join("more.conf");
    std::fs::write(&more, "rename-command EVALSHA \"\"\n").expect("a file");
    let (_dir, redis) = start(&["include", more.to_str().expect("a path")]);
    assert_unusable(&connect_error(&redis.url()).await, "rename-command");
    let (_dir, redis) = start(&["databases", "2"]);
    assert_unusable(
        &connect_error(&format!("redis://127.0.0.1:{}/2", redis.port())).await,
        "databases",
    );
}

#[tokio::test]
async fn eviction_of_all_keys_is_rejected() {
    let (_dir, redis) = start(&["maxmemory", "100mb", "maxmemory-policy", "allkeys-lru"]);
    assert_unusable(&connect_error(&redis.url()).await, "Set it to noeviction");
    redis.cli(&["CONFIG", "SET", "maxmemory-policy", "noeviction"]).expect("an answer");
    let process = connect_to(&redis.url_for(TTL));
    let backend = tenure_redis::connect(&process).await.expect("Redis");
    let acquire = first_request(&process, "e");
    elected(&*backend, &acquire).await;

    // Regression: a policy that was set later went unnoticed, and an evicted lease was granted anew.
    redis.cli(&["CONFIG", "SET", "maxmemory-policy", "allkeys-lfu"]).expect("an answer");
    redis.cli(&["CONFIG", "SET", "maxmemory", "1"]).expect("an answer");
    while redis.cli(&["DBSIZE"]).expect("an answer") != "0" {}
    redis.cli(&["CONFIG", "SET", "maxmemory", "100mb"]).expect("an answer");
    let message = backend.acquire(acquire.clone()).await.expect_err(VIOLATION).to_string();
    assert!(message.contains("maxmemory-policy is allkeys-lfu"), "{message}");
    redis.cli(&["CONFIG", "SET", "maxmemory", "0"]).expect("an answer");
    elected(&*backend, &acquire).await;
}

/// Regression: with `replica-read-only no`, a demoted primary went on renewing.
#[tokio::test]
async fn a_writable_replica_renews_records_and_shows_nothing() {
    let (_dir, redis) = start(&["replica-read-only", "no"]);
    let process = connect_to(&redis.url_for(TTL));
    // An error closes the connection, so each operation gets its own.
    let connect = || async { tenure_redis::connect(&process).await.expect("Redis") };
    let [renewer, taker, reader] = [connect().await, connect().await, connect().await];
    let AcquireRequest { session, election, ttl, .. } = first_request(&process, "e");
    let token = elected(&*renewer, &first_request(&process, "e")).await;
    let nobody = free_port().expect("a port").to_string();
    redis.cli(&["REPLICAOF", "127.0.0.1", &nobody]).expect("an answer");
    let lease = HeldLease { session, election: election.clone(), token, ttl };
    let name = Value::new("monday").expect("a name");
    for result in [
        renewer.renew(session, vec![lease]).await.map(drop),
        taker.take(Slot { election: election.clone(), name, token }).await.map(drop),
        reader.look(vec![election]).await.map(drop),
    ] {
        assert_safe!(result.is_err());
        assert!(matches!(result, Err(StoreError::Unavailable { .. })), "{result:?}");
    }
}

#[tokio::test]
async fn wrong_server_kind_is_diagnosed() {
    let dir = tempfile::tempdir().expect("a directory");
    let group = Sentinels::start(dir.path()).expect("Redis under Sentinel");
    let sentinel = group.url();
    let port = sentinel.split([':', ',']).nth(2).expect("a port");
    assert_unusable(
        &connect_error(&format!("redis://127.0.0.1:{port}")).await,
        "redis+sentinel://",
    );
    let redis = format!("redis+sentinel://127.0.0.1:{}/mymaster", group.servers[0].port());
    assert_unusable(&connect_error(&redis).await, "is not a Sentinel");
    let other = sentinel.replace("mymaster", "other");
    assert_unusable(&connect_error(&other).await, "knows no primary named \"other\"");
    let several = format!("{},127.0.0.1:{}", group.servers[0].url(), group.servers[1].port());
    assert_unusable(&connect_error(&several).await, "not in a Redis Cluster");
    let encrypted = group.servers[0].url().replace("redis://", "rediss://");
    assert_unavailable(&connect_error(&encrypted).await, "if that port has no TLS");
    let replica = group.servers[1].url();
    assert_unavailable(&connect_error(&replica).await, "replica of 127.0.0.1");
    // Redis can only meet this requirement conditionally.
    let refused = Elector::connect(&format!("{sentinel}?require=one-holder")).await;
    let error = refused.map(|_| ()).expect_err("a promise");
    assert!(matches!(error, Error::Store(_)), "{error:?}");
    assert!(error.to_string().contains("promises one-holder as long as"), "{error}");
}

/// Checks the messages for rejected writes, and that held leases survive where Redis allows it.
#[tokio::test]
async fn rejected_writes_are_diagnosed() {
    let (_dir, redis) = start(&["enable-protected-configs", "yes"]);
    let process = connect_to(&redis.url_for(TTL));
    let backend = tenure_redis::connect(&process).await.expect("Redis");
    let acquire_request = |election: &str| first_request(&process, election);
    let session = acquire_request("held").session;
    let token = elected(&*backend, &acquire_request("held")).await;
    let held = |token: Token| {
        let AcquireRequest { session, election, ttl, .. } = acquire_request("held");
        vec![HeldLease { session, election, token, ttl }]
    };
    let set = |key: &str, value: &str| {
        assert_eq!(redis.cli(&["CONFIG", "SET", key, value]).expect("an answer"), "OK");
    };
    // The result of a run is worth a retry in each of these conditions.
    let assert_job_writes_are_retryable = || async {
        let AcquireRequest { election, .. } = acquire_request("held");
        let slot = Slot { election: election.clone(), name: Value::default(), token };
        for result in [
            backend.take(slot).await.map(drop),
            backend
                .swap_record(RecordKind::Runs, election, None, Some("{}".into()))
                .await
                .map(drop),
        ] {
            assert!(matches!(result, Err(StoreError::Unavailable { .. })), "{result:?}");
        }
    };
    // Out of memory: no new leases, but existing ones can be renewed and released.
    set("maxmemory", "1");
    let full = backend.acquire(acquire_request("new")).await.expect_err("a lease in a full Redis");
    assert!(full.to_string().contains("Raise maxmemory"), "{full}");
    assert_eq!(backend.renew(session, held(token)).await, Ok(Vec::new()));
    set("maxmemory", "0");
    // Too few replicas: nothing is written.
    set("min-replicas-to-write", "1");
    let alone = backend.renew(session, held(token)).await;
    assert_safe!(alone != Ok(Vec::new()), "renewed without a write");
    let alone = alone.expect_err("a write");
    assert!(alone.to_string().contains("min-replicas-to-write"), "{alone}");
    assert_job_writes_are_retryable().await;
    set("min-replicas-to-write", "0");
    set("maxmemory", "1");
    assert_job_writes_are_retryable().await;
    set("maxmemory", "0");
    // Redis cannot save its snapshot.
    set("dir", "/proc");
    set("save", "3600 1");
    redis.cli(&["BGSAVE"]).expect("an answer");
    while !redis.cli(&["INFO", "persistence"]).expect("an answer").contains("status:err") {
        tokio::time::sleep(TTL / 32).await;
    }
    let unsaved = backend.acquire(acquire_request("new")).await.expect_err("a write");
    assert!(unsaved.to_string().contains("stop-writes-on-bgsave-error"), "{unsaved}");
    assert_job_writes_are_retryable().await;
    set("stop-writes-on-bgsave-error", "no");
    backend.acquire(acquire_request("new")).await.expect("an answer");
    // Demoted: the primary must be rediscovered, and the error says that this is a replica.
    let nobody = free_port().expect("a port").to_string();
    redis.cli(&["REPLICAOF", "127.0.0.1", &nobody]).expect("an answer");
    let demoted = backend.acquire(acquire_request("new")).await.expect_err(VIOLATION);
    assert!(demoted.to_string().contains("replica"), "{demoted}");
    let away = backend.renew(session, held(token)).await.expect_err(VIOLATION);
    assert!(away.to_string().contains("replica"), "{away}");
}

#[tokio::test]
async fn run_records_are_listed_in_batches_despite_a_key_of_the_wrong_type() {
    let (_dir, redis) = start(&[]);
    let fill = "for i = 1, 600 do redis.call('SET', '{tenure}:runs:job' .. i, i) \
                redis.call('HSET', '{tenure}:record:lock' .. i, 'token', i) end";
    redis.cli(&["EVAL", fill, "0"]).expect("an answer");
    redis.cli(&["LPUSH", "{tenure}:runs:list", "x"]).expect("an answer");
    let elector = Elector::connect(&redis.url()).await.expect("Redis");
    redis.cli(&["CONFIG", "RESETSTAT"]).expect("an answer");
    let jobs = elector.jobs("").await.expect("a listing");
    assert_eq!(jobs.len(), 601);
    assert!(format!("{:?}", jobs[600]).contains("WRONGTYPE"), "{:?}", jobs[600]);
    let stats = redis.cli(&["INFO", "commandstats"]).expect("an answer");
    assert!(stats.contains("_mget:calls=3,") && stats.contains("_get:calls=1,"), "{stats}");
}

/// Redis replies `-LOADING` while it loads its data. This test slows the loading down.
#[tokio::test]
async fn loading_server_is_unavailable() {
    let slowly = ["key-load-delay", "2000", "loading-process-events-interval-bytes", "1024"];
    let (_dir, mut redis) = start(&[&slowly[..], &["enable-debug-command", "yes"]].concat());
    assert_eq!(redis.cli(&["DEBUG", "POPULATE", "5000"]).expect("an answer"), "OK");
    assert_eq!(redis.cli(&["SAVE"]).expect("an answer"), "OK");
    redis.kill();
    redis.spawn(None).expect("Redis again");
    let error = loop {
        let error = connect_error(&redis.url()).await;
        if !error.to_string().contains("refused") {
            break error;
        }
    };
    assert_unavailable(&error, "loading its data");
}

/// Covers self-signed certificates with a BOM or in DER, a server that requires a client
/// certificate, and a plaintext URL for a TLS port.
#[tokio::test]
async fn tls_connections_work_and_failures_are_diagnosed() {
    let dir = tempfile::tempdir().expect("a directory");
    let generated = Certificate::generate(dir.path(), "IP:127.0.0.1").expect("a certificate");
    let port = free_port().expect("a port").to_string();
    let key = generated.key.display().to_string();
    let cert = generated.certificate.display().to_string();
    let tls = [
        "tls-port",
        &port,
        "tls-key-file",
        &key,
        "tls-cert-file",
        &cert,
        "tls-ca-cert-file",
        &cert,
    ];
    let (_data, _redis) = start(&tls);
    let own = format!("cert={cert}&key={key}");
    let ca_path = dir.path().join("notepad.pem");
    let saved = ca_path.display();
    let with_bom =
        [b"\xef\xbb\xbf".to_vec(), std::fs::read(&cert).expect("a certificate")].concat();
    for bytes in [with_bom, generated.der().expect("DER")] {
        std::fs::write(&ca_path, bytes).expect("a file");
        let url = format!("rediss://127.0.0.1:{port}?ca={saved}&{own}");
        let connected = tenure_redis::connect(&connect_to(&url)).await;
        assert!(connected.is_ok(), "{connected:?}");
    }
    std::fs::write(&ca_path, "").expect("a file");
    assert_unusable(
        &connect_error(&format!("rediss://127.0.0.1:{port}?ca={saved}")).await,
        "pem is empty",
    );
    let nobody = connect_error(&format!("rediss://127.0.0.1:{port}?ca={cert}")).await;
    assert!(nobody.to_string().contains("ertificate"), "{nobody}");
    let url = format!("rediss://127.0.0.1:{port}?ca={cert}&{own}&longest=600ms");
    let elector = Elector::builder().ttl(TTL).connect(&url).await.expect("Redis");
    let mut campaign = elector.campaign("e", "c").start().expect("a campaign");
    let leadership = tokio::time::timeout(TTL * 10, campaign.elected()).await;
    assert!(leadership.expect("timed out").is_ok());
    // The certificate is not signed by any CA that the host trusts.
    let untrusted = connect_error(&format!("rediss://127.0.0.1:{port}?{own}")).await;
    assert!(untrusted.to_string().contains("ertificate"), "{untrusted}");
    for (value, connects) in [("none", true), ("CERT_NONE", true), ("required", false), ("", false)]
    {
        let url = format!("rediss://127.0.0.1:{port}?{own}&ssl_cert_reqs={value}");
        assert_eq!(tenure_redis::connect(&connect_to(&url)).await.is_ok(), connects, "{value}");
    }
    let plain = connect_error(&format!("redis://127.0.0.1:{port}")).await;
    assert!(plain.to_string().contains(&port), "{plain}");
    let tls = ["--tls", "--insecure", "--cert", &cert, "--key", &key];
    let text = redis_cli(port.parse().expect("a port"), &tls, &["PING"]);
    assert_eq!(text.expect("an answer"), "PONG");
}
