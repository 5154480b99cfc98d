//! etcd clients can discover the other nodes from one node's member list.

use std::time::Instant;

use serde_json::{Value, json};

use crate::support::{
    POLL_INTERVAL, TIMEOUT,
    cluster::ClusterSpec,
    etcd::{etcd_addr, post_ok},
};

/// Returns `field` of each member in the member list served at `endpoint`.
fn member_field(endpoint: &str, field: &str) -> Vec<Value> {
    let response = post_ok(endpoint, "cluster/member/list", &json!({}));
    let members = response["members"].as_array().expect("a member list").iter();
    members.map(|member| member[field].clone()).collect()
}

/// Regression: the list was empty right after cluster start, which left clients without endpoints.
#[test]
fn member_list_has_own_node_immediately_with_correct_url_schemes() {
    for (spec, scheme) in
        [(ClusterSpec::new(1), "http://"), (ClusterSpec::new(1).with_certificates(), "https://")]
    {
        let cluster = spec.without_candidates().with_args("--etcd=127.0.0.1:0").start();
        let endpoint = etcd_addr(&cluster, "n1");
        assert_eq!(member_field(&endpoint, "clientURLs"), [json!([format!("http://{endpoint}")])]);
        let address = format!("{scheme}{}", cluster.address("n1"));
        assert_eq!(member_field(&endpoint, "peerURLs"), [json!([address])]);
    }
}

#[test]
fn member_list_shows_advertised_urls_only_while_etcd_port_is_enabled() {
    let urls = "--etcd-advertise=https://a.example:2379,b.example:2379";
    let spec =
        ClusterSpec::new(2).without_candidates().with_args("--etcd=127.0.0.1:0").with_args(urls);
    let mut cluster = spec.start();
    let endpoint = etcd_addr(&cluster, "n1");
    let wait_for_members = |names: &[&str]| {
        let started = Instant::now();
        while member_field(&endpoint, "name") != names {
            assert!(started.elapsed() < TIMEOUT, "{:?}", member_field(&endpoint, "name"));
            std::thread::sleep(POLL_INTERVAL);
        }
    };
    wait_for_members(&["n1", "n2"]);
    let advertised = json!(["https://a.example:2379", "http://b.example:2379"]);
    assert_eq!(member_field(&endpoint, "clientURLs"), [advertised.clone(), advertised]);
    // Clients skip learners.
    assert_eq!(member_field(&endpoint, "isLearner"), [Value::Null, Value::Null]);
    cluster.kill("n2");
    cluster.spec = ClusterSpec::new(2).without_candidates();
    cluster.start_node("n2");
    wait_for_members(&["n1"]);
}
