//! Services and labels that follow the leader's pod, and operator commands on a Kubernetes Lease.

use std::{fs, net::TcpListener, sync::Arc};

use rustix::process::Signal;
use serde_json::{Value, json};
use tenure_test_support::wait_until;
use tenure_testkit::assert_safe;
use tenure_testkit::servers::{Kubernetes, free_port};

use crate::support::{
    journal::Journal,
    process::{Process, program},
    tenure,
    wrapper::{SLEEPER, Wrapper},
};

const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/default/leases";

/// The names of the pods that have `role=leader`.
pub(super) fn leader_pods(server: &Kubernetes) -> Vec<String> {
    let list = server.get("/api/v1/namespaces/default/pods?labelSelector=role%3Dleader").unwrap();
    let pods = list["items"].as_array().unwrap().iter();
    pods.map(|pod| pod["metadata"]["name"].as_str().unwrap().to_owned()).collect()
}

#[test]
fn resign_doctor_and_sidecar_work_with_kubernetes_leases() {
    let server = Kubernetes::start().unwrap();
    resign_stops_the_work_and_hands_over(&server);
    a_service_contends_only_while_its_port_is_open(&server);
    missing_or_selector_service_is_reported(&server);
    stale_endpoints_are_named(&server);
    doctor_finds_missing_rights(&server);
    run_records_survive_a_replace(&server);
    a_terminating_namespace_is_not_blamed_on_the_role(&server);
    a_full_quota_is_not_blamed_on_the_role(&server);
}

fn resign_stops_the_work_and_hands_over(server: &Kubernetes) {
    let url = server.url();
    let resign = |options: &str| tenure(format!("resign api {options}").trim_end()).url(&url).run();
    resign("").expect(1).assert_error(&["has no leader"]);
    let journal = Arc::<Journal>::default();
    let options = format!("--url {url} --on-lost standby --ttl 6s");
    let start = |id: &str| Wrapper::spawn(server.dir(), &journal, id, "api", &options, SLEEPER);
    let first = start("a");
    let token = first.wait_for("elected").number("token");
    let mut second = start("b");
    second.wait_for("standby");

    resign(&format!("--if-token {}", token + 1)).assert_error(&["token"]);
    let lease = server.get(&format!("{LEASES}/api")).unwrap();
    assert_eq!(lease["metadata"]["annotations"]["tenure/resign"], Value::Null);

    // A leader that is paused cannot act on the request, and keeps its Lease.
    let supervisor =
        rustix::process::Pid::from_raw(first.supervisor_pid().try_into().unwrap()).unwrap();
    rustix::process::kill_process(supervisor, Signal::STOP).unwrap();
    let ignored = resign("--timeout 1s");
    let holder = server.get(&format!("{LEASES}/api")).unwrap()["spec"]["holderIdentity"].take();
    rustix::process::kill_process(supervisor, Signal::CONT).unwrap();
    ignored.expect(3).assert_error(&["did not stop", "remains in effect"]);
    assert_eq!(holder, lease["spec"]["holderIdentity"]);
    assert_safe!(second.wait_for("elected").number("token") > token);

    let change = resign("--json").expect(0).json();
    assert_eq!((&change["before"]["id"], &change["after"]["id"]), (&json!("b"), &json!("a")));
    second.process.request_stop(Signal::TERM);
    second.process.wait();
    resign("").expect(1).assert_error(&["no successor"]);
}

/// Starts `tenure campaign` in a pod with this address.
fn sidecar(
    server: &Kubernetes,
    name: &str,
    options: &[&str],
    address: &str,
) -> (Process, Arc<Journal>) {
    let mut command = program();
    command.args(["campaign", name, "--json", "--url", &server.url()]).args(options);
    command.env("POD_IP", address);
    let journal = Arc::default();
    let log = server.dir().join(format!("{name}.log"));
    (Process::start(name, command, &log, &journal), journal)
}

fn a_service_contends_only_while_its_port_is_open(server: &Kubernetes) {
    let port = free_port().unwrap();
    let service = format!("--service=shop:http={port}");
    let (_process, journal) = sidecar(server, "shop", &[&service], "127.0.0.1");
    journal.wait(0, "a failed check", |line| line.event == "check_failed");
    assert_eq!(server.get(&format!("{LEASES}/shop")).unwrap()["code"], 404);
    let program = TcpListener::bind(("127.0.0.1", port)).unwrap();
    journal.wait(0, "the election", |line| line.event == "elected");
    drop(program);
    journal.wait(0, "the resignation", |line| line.event == "resigned");
}

fn missing_or_selector_service_is_reported(server: &Kubernetes) {
    server.kubectl("create service clusterip selects --tcp=80", "").unwrap();
    for (name, warning) in
        [("absent", "does not exist"), ("selects", "remove the selector, and then delete")]
    {
        let service = format!("--service={name}:80");
        let (process, _journal) = sidecar(server, name, &[&service, "--check=true"], "10.1.0.9");
        wait_until(warning, || process.stderr().contains(warning));
    }
}

/// Regression: after the selector was removed, its last endpoints kept getting traffic unnoticed.
fn stale_endpoints_are_named(server: &Kubernetes) {
    let create = |object: Value| server.kubectl("create -f -", &object.to_string()).unwrap();
    let metadata = json!({"name": "web"});
    let spec = json!({"ports": [{"port": 80}]});
    create(json!({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec}));
    create(json!({"apiVersion": "v1", "kind": "Endpoints", "metadata": metadata}));
    create(json!({
        "apiVersion": "discovery.k8s.io/v1",
        "kind": "EndpointSlice",
        "metadata": {"name": "web-old", "labels": {
            "kubernetes.io/service-name": "web",
            "endpointslice.kubernetes.io/managed-by": "endpointslice-controller.k8s.io",
        }},
        "addressType": "IPv4",
        "endpoints": [{"addresses": ["10.1.0.2"]}],
    }));
    let (process, _) = sidecar(server, "web", &["--service=web:80", "--check=true"], "10.1.0.9");
    wait_until("the warning", || process.stderr().contains("sends traffic to 10.1.0.2: "));
    let selector = "kubernetes.io/service-name=web,endpointslice.kubernetes.io/managed-by!=tenure";
    let slices =
        || server.kubectl("get endpointslices -l kubernetes.io/service-name=web -o name", "");
    assert_eq!(slices().unwrap().lines().count(), 2, "Tenure must delete nothing");
    for advice in ["endpoints web", &format!("endpointslices -l '{selector}'")] {
        let advice = format!("-n default delete {advice}");
        assert!(process.stderr().contains(&advice), "{}", process.stderr());
        server.kubectl(&advice.replace('\'', ""), "").unwrap();
    }
    assert_eq!(slices().unwrap().trim(), "endpointslice.discovery.k8s.io/web-leader");
}

fn doctor_finds_missing_rights(server: &Kubernetes) {
    server.kubectl("create role reads --verb=get,watch --resource=leases", "").unwrap();
    server.kubectl("create rolebinding reads --role=reads --user=nobody", "").unwrap();
    let reader = json!({"token": Kubernetes::NOBODY});
    let reader = server.write_kubeconfig("reader", server.port(), &reader).unwrap();
    let report = |url: &str| tenure("doctor --election new --json").url(url).run().out;
    wait_until("missing rights", || {
        report(&reader).contains("update on leases/new, create on leases")
    });
    let report: Value = serde_json::from_str(&report(&server.url())).unwrap();
    assert!(!report.to_string().contains("update on"), "{report}");
    // A lookup in memory takes some microseconds, and no request to an API server is that fast.
    assert!(report["store"]["answers_in_us"].as_u64().unwrap() > 300, "{report}");
}

fn run_records_survive_a_replace(server: &Kubernetes) {
    let url = server.url();
    tenure("run report --once-per v1 -- true").url(&url).ok();
    let runs = || {
        let mut lease = server.get(&format!("{LEASES}/report")).unwrap();
        lease["metadata"]["annotations"]["tenure/runs"].take()
    };
    let before = runs();
    assert!(before.is_string());
    let (_process, journal) = sidecar(server, "report", &["--ttl=3s"], "");
    journal.wait(0, "the election", |line| line.event == "elected");
    let empty = json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"name": "report"}});
    // kubectl reads the version first, and a renewal may come between.
    wait_until("the replace", || server.kubectl("replace -f -", &empty.to_string()).is_ok());
    wait_until("the run record", || runs() == before);
}

fn a_terminating_namespace_is_not_blamed_on_the_role(server: &Kubernetes) {
    server.kubectl("create namespace ending", "").unwrap();
    server.kubectl("delete namespace ending --wait=false", "").unwrap();
    let mut command = program();
    command.args(["campaign", "x", "--url", &server.url().replace("k8s://", "k8s://ending")]);
    let log = server.dir().join("ending.log");
    let _process = Process::start("ending", command, &log, &Arc::default());
    wait_until("the refusal", || fs::read_to_string(&log).unwrap().contains("being terminated"));
    assert!(!fs::read_to_string(&log).unwrap().contains("a Role must"));
}

fn a_full_quota_is_not_blamed_on_the_role(server: &Kubernetes) {
    let kubectl = |args: &str| server.kubectl(args, "").unwrap();
    kubectl("create namespace full");
    kubectl("-n full create quota leases --hard=count/leases.coordination.k8s.io=1");
    // No controller runs that would count them.
    let count = json!({"count/leases.coordination.k8s.io": "1"});
    let status = json!({"status": {"hard": count, "used": count}});
    kubectl(&format!("-n full patch quota leases --subresource=status --type=merge -p {status}"));
    let url = server.url().replace("k8s://", "k8s://full");
    let mut attempt = 0;
    wait_until("the refusal", || {
        attempt += 1;
        let log = tenure(&format!("lock new-{attempt} --no-wait -- true")).url(&url).run().err;
        let is_refused = log.contains("exceeded quota");
        assert!(!is_refused || (log.contains("ResourceQuota") && !log.contains("Role")), "{log}");
        is_refused
    });
}
