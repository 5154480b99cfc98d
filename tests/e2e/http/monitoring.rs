//! Third-party integration: the Grafana dashboard, HAProxy, and unit tests of the Prometheus rules.
//! `year/alerts.rs` tests the rules against a live cluster.

use std::process::Command;

use serde_json::json;

use crate::support::{
    DEMO,
    cluster::ClusterSpec,
    etcd::{etcd_addr, post_ok},
    ports::free_address,
    prometheus::{MONITORING, Prometheus, poll_until, start_server},
    web::HttpClient,
    wrapper::{SLEEPER, Wrapper},
};

#[test]
fn grafana_queries_return_data_and_haproxy_routes_to_leader() {
    let mut cluster = ClusterSpec::new(3).with_args("--http=127.0.0.1:0").start();
    let clients: Vec<_> =
        cluster.names().iter().map(|name| HttpClient::of(&cluster, name)).collect();
    let names = cluster.names();
    let leader = cluster.leader();
    let targets: Vec<_> = clients.iter().map(|web| web.0.as_str()).collect();
    crate::cli::work_views::wait_for_work_reports(&|args| cluster.tenure(args));
    cluster.tenure("run nightly --once-per v1 -- true").ok();
    let args = format!("--url {} --forever", cluster.url());
    let _service = Wrapper::spawn(cluster.path(), &cluster.journal, "w", "web", &args, SLEEPER);
    let prometheus = Prometheus::start(&targets, &[], cluster.path());

    // HAProxy sends its clients to the leader.
    let frontend = free_address();
    let servers =
        clients.iter().zip(&names).map(|(web, name)| format!("  server {name} {} check", web.0));
    let config = format!(
        "defaults\n  mode http\n  timeout connect 1s\n  timeout client 9s\n  timeout server 9s\n\
         listen leader\n  bind {frontend}\n  option httpchk GET /leader?election={DEMO}\n  \
         default-server inter 100ms fall 1 rise 1 on-marked-down shutdown-sessions\n{}\n",
        servers.collect::<Vec<_>>().join("\n")
    );
    std::fs::write(cluster.path().join("haproxy.cfg"), config).unwrap();
    let _haproxy =
        start_server("haproxy", &["-f", "haproxy.cfg"].map(str::to_owned), cluster.path());
    poll_until("HAProxy answers", || std::net::TcpStream::connect(&frontend).ok());
    let frontend = HttpClient::at(&frontend);
    let wait_for_route = |leader: &str| {
        poll_until(&format!("HAProxy sends to {leader}"), || {
            let response = frontend.get("/v1/cluster");
            (response.status == 200 && response.json()["node"] == leader).then_some(())
        });
    };
    wait_for_route(&leader.id);

    // Kill the leader's node. HAProxy follows the successor.
    cluster.kill(&leader.id);
    let next = cluster.leader_after(leader.token);
    wait_for_route(&next.id);
    prometheus.wait_for_query("up == 0", true);
    let changes = "max(tenure_leader_changes_total{election=\"demo\", reason=\"died\"})";
    poll_until("the change is counted", || {
        (prometheus.query(changes)[0]["value"][1] == "1").then_some(())
    });

    // Every panel queries metrics that exist.
    let dashboard = clients.iter().map(|web| std::panic::catch_unwind(|| web.get("/grafana.json")));
    let dashboard = dashboard.flatten().next().unwrap().ok();
    let panels = dashboard["panels"].as_array().unwrap().iter();
    let queries = panels.flat_map(|panel| panel["targets"].as_array().into_iter().flatten());
    let mut count = 0;
    for target in queries {
        let expression = target["expr"].as_str().unwrap();
        let expression = expression.replace("$job", ".*").replace("$election", ".*");
        let expression = expression.replace("$__rate_interval", "1m");
        prometheus.query(&expression);
        // A rate needs two scrapes.
        if !expression.contains("refused") {
            prometheus.wait_for_query(&expression, true);
        }
        count += 1;
    }
    assert!(count > 15, "{count}");
    // The dead node is counted although it exports nothing.
    let mut panels = dashboard["panels"].as_array().unwrap().iter();
    let unreachable_panel = panels.find(|panel| panel["title"] == "Nodes down").unwrap();
    let expression =
        unreachable_panel["targets"][0]["expr"].as_str().unwrap().replace("$job", ".*");
    assert_eq!(prometheus.query(&expression)[0]["value"][1], "1", "{expression}");
}

/// These are the metrics that no other test names.
#[test]
fn node_exports_its_metrics_with_their_types() {
    let cluster = ClusterSpec::new(1).with_args("--http=127.0.0.1:0").start();
    crate::cli::work_views::wait_for_work_reports(&|args| cluster.tenure(args));
    let args = format!("--url {} --forever", cluster.url());
    let _service = Wrapper::spawn(cluster.path(), &cluster.journal, "w", "web", &args, SLEEPER);
    let web = HttpClient::of(&cluster, "n1");
    let metrics = poll_until("the service's state", || {
        Some(web.get("/metrics").text).filter(|text| text.contains("\ntenure_service_state{"))
    });
    for family in [
        "process_cpu_seconds counter",
        "process_max_fds gauge",
        "tenure_build_info gauge",
        "tenure_election_leader gauge",
        "tenure_election_lease_remaining_ratio gauge",
        "tenure_failover_seconds histogram",
        "tenure_raft_applied_index gauge",
        "tenure_raft_has_leader gauge",
        "tenure_raft_leader_changes counter",
        "tenure_raft_term gauge",
        "tenure_renewal_seconds histogram",
        "tenure_service_restarts gauge",
        "tenure_service_state gauge",
        "tenure_sessions gauge",
        "tenure_wal_fsync_seconds histogram",
    ] {
        assert!(metrics.contains(&format!("# TYPE {family}\n")), "no {family} in {metrics}");
    }
}

#[test]
fn etcd_port_reports_its_version_member_and_term() {
    let cluster = ClusterSpec::new(1).with_args("--etcd=127.0.0.1:0").start();
    let address = etcd_addr(&cluster, "n1");
    let version = HttpClient::at(&address).get("/version").ok();
    assert!(version["etcdserver"].is_string() && version["etcdcluster"].is_string(), "{version}");
    crate::cli::work_views::wait_for_work_reports(&|args| cluster.tenure(args));
    let header = post_ok(&address, "kv/range", &json!({"key": "aw=="}))["header"].take();
    assert!(header["member_id"].is_string() && header["raft_term"].is_string(), "{header}");
}

#[test]
fn alert_rules_pass_promtool_and_are_documented() {
    let mut promtool = Command::new("promtool");
    let output = promtool
        .args(["test", "rules", "alerts_test.yml"])
        .current_dir(MONITORING)
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    let read = |path: &str| std::fs::read_to_string(format!("{MONITORING}/{path}")).unwrap();
    let rules = read("alerts.yml");
    let tests = read("alerts_test.yml");
    let manual = read("../docs/reference/alerts.md");
    for rule in rules.split("- alert: ").skip(1) {
        let name = rule.lines().next().unwrap();
        assert!(tests.contains(&format!("alertname: {name}")), "{name} has no test");
        assert!(rule.contains("description: "), "{name} does not say what to do");
        assert!(manual.contains(&format!("## {name}\n")), "{name} is not in the reference");
    }
}
