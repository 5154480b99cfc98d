//! Credential plugins that are slow, fail, or leave a process behind.

use std::{fs, io::Read, sync::Arc};

use serde_json::json;
use tenure_test_support::wait_until;
use tenure_testkit::servers::Kubernetes;

use crate::support::{
    ports::free_address,
    process::{Process, program},
    tenure,
    web::HttpClient,
    wrapper::make_executable,
};

#[test]
fn credential_plugins_are_treated_as_by_client_go() {
    let server = Kubernetes::start().unwrap();
    fs::write(server.dir().join("token"), Kubernetes::ADMIN).unwrap();
    slow_plugin_runs_once_for_all_locks(&server);
    expired_token_is_not_reused(&server);
    failing_plugin_is_an_outage(&server);
    missing_plugin_is_an_error(&server);
    background_process_is_not_the_commands(&server);
    rejected_token_is_replaced_after_an_outage(&server);
}

/// Returns the URL for a plugin that runs `script`, and then prints the content of the file `token`.
fn plugin_url(server: &Kubernetes, name: &str, script: &str) -> String {
    let path = server.dir().join(format!("{name}.sh"));
    let print = r#"printf '{"status": {"token": "%s"%s}}' "$(cat token)" "$expiry""#;
    let text = format!("#!/bin/sh\ncd \"${{0%/*}}\"\necho >>{name}.runs\n{script}\n{print}\n");
    fs::write(&path, text).unwrap();
    make_executable(&path);
    let user = json!({"exec": {"apiVersion": "client.authentication.k8s.io/v1", "command": path}});
    server.write_kubeconfig(name, server.port(), &user).unwrap()
}

fn count_lines(server: &Kubernetes, file: &str) -> usize {
    fs::read_to_string(server.dir().join(file)).unwrap_or_default().lines().count()
}

fn start(server: &Kubernetes, url: &str, name: &str, args: &[&str]) -> Process {
    let mut command = program();
    command.args(args).env("TENURE_URL", url).current_dir(server.dir());
    Process::start(name, command, &server.dir().join(format!("{name}.log")), &Arc::default())
}

fn start_agent(server: &Kubernetes, url: &str, name: &str) -> (Process, HttpClient) {
    let address = free_address();
    let agent = start(server, url, name, &["agent", "--http", &address]);
    wait_until("the agent", || agent.stderr().contains("listening"));
    (agent, HttpClient::at(&address))
}

/// The status with which the agent responds to a new candidate.
fn campaign(agent: &HttpClient, election: &str) -> String {
    let mut line = [0; 12];
    let request = format!("PUT /v1/elections/{election}/candidates/a");
    agent.send(&request, "", "").read_exact(&mut line).unwrap();
    String::from_utf8_lossy(&line[9..]).into_owned()
}

/// Regression: each lock ran the plugin, and killed it if it took longer than the agent's timeout.
fn slow_plugin_runs_once_for_all_locks(server: &Kubernetes) {
    let (_agent, web) = start_agent(server, &plugin_url(server, "slow", "sleep 6"), "slow");
    std::thread::scope(|scope| {
        for election in ["one", "two", "three"] {
            let web = &web;
            scope.spawn(move || wait_until(election, || campaign(web, election) == "200"));
        }
    });
    assert_eq!(campaign(&web, "four"), "200");
    assert_eq!(count_lines(server, "slow.runs"), 1);
}

fn expired_token_is_not_reused(server: &Kubernetes) {
    let script = r#"expiry=', "expirationTimestamp": "2020-01-01T00:00:00Z"'"#;
    let (_agent, web) = start_agent(server, &plugin_url(server, "expired", script), "expired");
    for election in ["five", "six"] {
        let runs = count_lines(server, "expired.runs");
        wait_until(election, || campaign(&web, election) == "200");
        assert!(count_lines(server, "expired.runs") > runs);
    }
}

/// Regression: all of these exited at once.
fn failing_plugin_is_an_outage(server: &Kubernetes) {
    let url = |name| plugin_url(server, name, "[ -e provider-is-up ] || exit 1");
    tenure("leader x")
        .url(&url("reader"))
        .run()
        .expect(3)
        .assert_error(&["exec plugin", "restore the plugin's login"]);
    fs::write(server.dir().join("crontab"), "@every 2s echo >>cron.work\n").unwrap();
    let service = ["run", "service", "--forever", "-c", "echo >>service.work; sleep 600"];
    let _service = start(server, &url("service"), "service", &service);
    let _cron = start(server, &url("cron"), "cron", &["cron", "crontab", "--name", "app"]);
    let sidecar = ["campaign", "sidecar", "--http", &free_address()];
    let _sidecar = start(server, &url("sidecar"), "sidecar", &sidecar);
    let (_agent, web) = start_agent(server, &url("agent"), "agent");
    assert_eq!(campaign(&web, "seven"), "503");
    for file in ["service.runs", "cron.runs", "sidecar.runs"] {
        wait_until(file, || count_lines(server, file) > 1);
    }

    fs::write(server.dir().join("provider-is-up"), "").unwrap();
    for file in ["service.work", "cron.work"] {
        wait_until(file, || count_lines(server, file) > 0);
    }
    tenure("leader sidecar --wait").url(&server.url()).ok();
    wait_until("a lock", || campaign(&web, "seven") == "200");
}

fn missing_plugin_is_an_error(server: &Kubernetes) {
    let url = plugin_url(server, "missing", "");
    fs::remove_file(server.dir().join("missing.sh")).unwrap();
    let service = tenure("run x --forever -- true").url(&url).run();
    service.expect(125).assert_error(&["cannot be started"]);
}

/// Regression: it was reported as the command's leftover, and then as "killed the command".
fn background_process_is_not_the_commands(server: &Kubernetes) {
    let url = plugin_url(server, "daemon", "setsid sleep 600 >/dev/null 2>&1 &");
    let log = tenure("lock backup -- true").url(&url).ok().err;
    assert!(log.contains("credential plugin") && !log.contains("command"), "{log}");

    let log = tenure("lock backup -- setsid --fork tail -f /dev/null").url(&url).ok().err;
    let leftovers = log.lines().find(|line| line.contains("leftover")).expect(&log);
    assert!(!leftovers.contains("sleep"), "{log}");
}

/// Changes the file `token`, so this must be the last scenario.
fn rejected_token_is_replaced_after_an_outage(server: &Kubernetes) {
    let kubectl = |args: &str| server.kubectl(args, "").unwrap();
    kubectl("create serviceaccount old");
    kubectl(
        "create clusterrolebinding old --clusterrole=cluster-admin --serviceaccount=default:old",
    );
    fs::write(server.dir().join("token"), kubectl("create token old")).unwrap();
    let url = plugin_url(server, "revoked", "[ ! -e provider-is-down ] || exit 1");
    let (agent, web) = start_agent(server, &url, "revoked");
    wait_until("a lock", || campaign(&web, "eight") == "200");

    fs::write(server.dir().join("provider-is-down"), "").unwrap();
    kubectl("delete serviceaccount old");
    wait_until("the rejection", || {
        web.get("/v1/elections/nine");
        count_lines(server, "revoked.runs") > 1
    });
    assert_eq!(campaign(&web, "nine"), "503");
    // Regression: the log only said that requests had timed out.
    wait_until("the warning", || agent.stderr().contains("cannot renew the credentials"));

    fs::write(server.dir().join("token"), Kubernetes::ADMIN).unwrap();
    fs::remove_file(server.dir().join("provider-is-down")).unwrap();
    wait_until("a lock", || campaign(&web, "nine") == "200");
}
