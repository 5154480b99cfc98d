//! etcd clients can discover the other nodes from one node's member list.

use std::time::Instant;

use serde_json::{Value, json};

use crate::support::{
    TIMEOUT,
    cluster::ClusterSpec,
    etcd::{etcd_addr, post_ok},
};

/// Returns `field` of each member in the member list served on `port`.
fn member_field(port: &str, field: &str) -> Vec<Value> {
    let response = post_ok(port, "cluster/member/list", &json!({}));
    let members = response["members"].as_array().expect("there is always one").iter();
    members.map(|member| member[field].clone()).collect()
}

/// Regression: the list was empty right after cluster start, which left clients without endpoints.
#[test]
fn member_list_has_own_node_immediately_with_correct_url_schemes() {
    for (plan, scheme) in
        [(ClusterSpec::new(1), "http://"), (ClusterSpec::new(1).with_certificates(), "https://")]
    {
        let cluster = plan.without_candidates().with_args("--etcd=127.0.0.1:0").start();
        let port = etcd_addr(&cluster, "n1");
        assert_eq!(member_field(&port, "clientURLs"), [json!([format!("http://{port}")])]);
        let address = format!("{scheme}{}", cluster.address("n1"));
        assert_eq!(member_field(&port, "peerURLs"), [json!([address])]);
    }
}

#[test]
fn member_list_shows_advertised_urls_only_while_etcd_port_is_enabled() {
    let urls = "--etcd-advertise=https://a.example:2379,b.example:2379";
    let plan =
        ClusterSpec::new(2).without_candidates().with_args("--etcd=127.0.0.1:0").with_args(urls);
    let mut cluster = plan.start();
    let port = etcd_addr(&cluster, "n1");
    let wait_for_members = |names: &[&str]| {
        let started = Instant::now();
        while member_field(&port, "name") != names {
            assert!(started.elapsed() < TIMEOUT, "{:?}", member_field(&port, "name"));
        }
    };
    wait_for_members(&["n1", "n2"]);
    let both = json!(["https://a.example:2379", "http://b.example:2379"]);
    assert_eq!(member_field(&port, "clientURLs"), [both.clone(), both]);
    // Clients skip learners.
    assert_eq!(member_field(&port, "isLearner"), [Value::Null, Value::Null]);
    cluster.kill("n2");
    cluster.plan = ClusterSpec::new(2).without_candidates();
    cluster.start_node("n2");
    wait_for_members(&["n1"]);
}
