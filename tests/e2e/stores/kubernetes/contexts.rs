//! A kubeconfig that changes while processes use it.

use std::{fs, io::Read, sync::Arc};

use rustix::process::Signal;
use serde_json::json;
use tenure_test_support::{assert_safe, wait_until};
use tenure_testkit::servers::Kubernetes;

use crate::support::{
    finally,
    journal::Journal,
    ports::free_address,
    process::{PidFd, Process, program},
    web::HttpClient,
    wrapper::{SLEEPER, Wrapper},
};

/// Writes a kubeconfig with the context `prod`, as given, and the context `staging`.
fn write_kubeconfig(server: &Kubernetes, [current, namespace, host]: [&str; 3], token: &str) {
    let context = |namespace| json!({"cluster": "c", "user": "u", "namespace": namespace});
    let address = format!("https://{host}:{}", server.port());
    let config = json!({
        "current-context": current,
        "contexts": [
            {"name": "prod", "context": context(namespace)},
            {"name": "staging", "context": context("staging")},
        ],
        "clusters": [{"name": "c", "cluster": {"server": address, "insecure-skip-tls-verify": true}}],
        "users": [{"name": "u", "user": {"token": token}}],
    });
    fs::write(server.dir().join("next"), config.to_string()).unwrap();
    fs::rename(server.dir().join("next"), server.dir().join("changing")).unwrap();
}

/// Regression: after `kubectl config use-context`, an agent granted a lock twice, schedulers ran
/// every tick twice, and a leader no longer read its renewed token.
#[test]
fn processes_stay_where_they_started_and_read_renewed_credentials() {
    let server = Kubernetes::start().unwrap();
    let (dir, journal) = (server.dir(), Arc::<Journal>::default());
    let kubectl = |args: &str| server.kubectl(args, "").unwrap();
    kubectl("create namespace staging");
    kubectl(
        "create clusterrolebinding all --clusterrole=cluster-admin --group=system:serviceaccounts",
    );
    kubectl("create serviceaccount old");
    let old_token = kubectl("create token old");
    write_kubeconfig(&server, ["prod", "default", "127.0.0.1"], &old_token);

    let url = format!("k8s://?kubeconfig={}", dir.join("changing").display());
    let start = |name: &str, args: &[&str]| {
        let mut command = program();
        command.args(args).env("TENURE_URL", &url).current_dir(dir);
        Process::start(name, command, &dir.join(format!("{name}.log")), &journal)
    };
    let address = free_address();
    let agent = start("agent", &["agent", "--http", &address]);
    fs::write(dir.join("crontab"), "@every 2s echo >>ticks\n").unwrap();
    let _cron = start("cron", &["cron", "crontab", "--name", "app"]);
    let _partitions = start("parts", &["run", "parts", "--partitions=1", "-c", "echo >>runs"]);
    let args = format!("--url {url} --forever --ttl 8s");
    let service = Wrapper::spawn(dir, &journal, "a", "service", &args, SLEEPER);
    service.wait_for("elected");
    wait_until("the agent", || agent.stderr().contains("listening"));

    let web = HttpClient::at(&address);
    let _not_moved = finally(|| {
        let leases = server.get("/apis/coordination.k8s.io/v1/namespaces/staging/leases").unwrap();
        assert_safe!(leases["items"] == json!([]), "a process has moved: {leases}");
    });
    let assert_all_work = |change: &str| {
        let mut status = [0; 12];
        let request = format!("PUT /v1/elections/{change}/candidates/a");
        web.send(&request, "", "").read_exact(&mut status).unwrap();
        assert_eq!(status, *b"HTTP/1.0 200", "{change}");
        for file in ["ticks", "runs"] {
            let count = || fs::read(dir.join(file)).unwrap_or_default().len();
            // The first process may have started before the change.
            let expected = count() + 2;
            wait_until(file, || count() >= expected);
        }
    };
    assert_all_work("nothing");
    for (change, config) in [
        ("namespace", ["prod", "staging", "127.0.0.1"]),
        ("context", ["staging", "default", "127.0.0.1"]),
    ] {
        write_kubeconfig(&server, config, &old_token);
        assert_all_work(change);
    }

    write_kubeconfig(&server, ["staging", "default", "127.0.0.1"], Kubernetes::ADMIN);
    kubectl("delete serviceaccount old");
    wait_until("the old token is rejected", || {
        let response = server.curl(&old_token, "/api").output().unwrap().stdout;
        String::from_utf8_lossy(&response).contains("Unauthorized")
    });
    assert_all_work("token");
    let lease = || server.get("/apis/coordination.k8s.io/v1/namespaces/default/leases/service");
    let renewed_at = lease().unwrap()["spec"]["renewTime"].take();
    wait_until("a renewal", || lease().unwrap()["spec"]["renewTime"] != renewed_at);

    let position = journal.lines().len();
    PidFd::new(service.supervisor_pid()).signal(Signal::KILL);
    service.wait_from(position, "elected");

    write_kubeconfig(&server, ["prod", "default", "localhost"], Kubernetes::ADMIN);
    let refusal = web.request("PUT /v1/elections/server/candidates/a", "", "");
    assert!(refusal.text.contains("restart"), "{refusal:?}");
}
