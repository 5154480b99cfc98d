//! A holder that is partitioned together with its primary.

use tenure_testkit::{
    assert_safe,
    candidate::OverlapCheck,
    proxy::Proxy,
    servers::{Sentinels, redis_cli},
};

use super::store;
use crate::candidate;

const TTL: u64 = 800;

/// The holder can still reach the primary, but the sentinels can reach neither. The primary keeps
/// renewing the lease, but renewals do not count without a majority of the sentinels, so the holder
/// has lost before the other side elects a leader.
#[test]
fn holder_partitioned_with_primary_loses_lease() {
    let dir = tempfile::tempdir().expect("a directory");
    let group = Sentinels::start(dir.path()).expect("Redis under Sentinel");
    let old = group.primary().expect("a primary");
    let proxies: Vec<_> = group.ports().map(|port| Proxy::start(port).expect("a proxy")).collect();
    let inside = proxies.iter().map(|proxy| format!("127.0.0.1:{}", proxy.port()));
    let inside = inside.collect::<Vec<_>>().join(",");
    let outside = store(&group.url(), TTL);
    let start = |url: &str, id: &str| candidate(url, "cut-off", id, outside.ttl);
    let holder = start(&format!("redis+sentinel://{inside}/mymaster?longest={TTL}ms"), "holder");
    let token = holder.wait_for("elected").token;

    proxies.iter().for_each(Proxy::blackhole);
    group.cut_off(old).expect("a primary without sentinels");
    group.wait_for_switch(old).expect("a failover");
    let other = start(&outside.url, "other");
    let _check = OverlapCheck::new([&holder, &other]);
    let elected = other.wait_for("elected");
    assert_safe!(elected.token > token, "token {} after {token}", elected.token);
    holder.wait_for_loss_by(elected.mono_ns);
    // The old primary is alive and would grant it.
    let port = group.servers[old].port();
    let role = redis_cli(port, &["-a", Sentinels::PASSWORD], &["ROLE"]).expect("an answer");
    assert!(role.starts_with("master"), "{role}");
    std::thread::sleep(outside.ttl * 4);
    let next = holder.try_next();
    assert_safe!(
        next.is_none_or(|it| it.event != "elected" || it.mono_ns < elected.mono_ns),
        "elected by a replaced primary"
    );
    assert_eq!(other.try_next(), None);
}
