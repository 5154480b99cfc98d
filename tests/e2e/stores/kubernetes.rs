//! Runs the commands against a real API server, and the shipped manifests with the RBAC permissions
//! that they grant.

mod contexts;
mod manifests;
mod plugins;
mod pods;

use std::{fs, net::TcpListener, path::Path, process::Command, sync::Arc};

use rustix::process::Signal;
use serde_json::{Value, json};
use tenure_test_support::wait_until;
use tenure_testkit::servers::{Kubernetes, Server, free_port};

use crate::support::{
    journal::Journal,
    process::{Process, program},
    skip_test, tenure,
    web::HttpClient,
    wrapper::{SLEEPER, Wrapper, make_executable},
};

#[test]
fn commands_and_shipped_manifests_work_on_real_api_server() {
    let server = Kubernetes::start().unwrap();
    commands_work_as_on_every_store(&server);
    super::services::assert_verdicts(&server.url(), server.dir());
    a_proxy_is_used_unless_the_server_is_exempt(&server);
    if !Command::new("unshare").args(["-Urm", "true"]).status().is_ok_and(|status| status.success())
    {
        return skip_test(
            "no pod can be given the files of its service account: unshare -Urm fails",
        );
    }
    crate::stores::outages::assert_dead_first_address_is_skipped(
        server.dir(),
        server.port(),
        &[],
        |host| {
            let cluster =
                json!({"server": format!("https://{host}"), "insecure-skip-tls-verify": true});
            server
                .write_kubeconfig_with_cluster(
                    "two-addresses",
                    &cluster,
                    &json!({"token": Kubernetes::ADMIN}),
                )
                .unwrap()
        },
    );
    all_shipped_pods_pass_restricted_pod_security(&server);
    one_pod_of_the_deployment_leads(&server);
    service_endpoint_follows_leading_sidecar(&server);
    super::maintenance::kubernetes_reader_and_rotation(&server);
}

fn commands_work_as_on_every_store(server: &Kubernetes) {
    let url = server.url();
    let dir = server.dir();
    let journal = Arc::<Journal>::default();
    let mut watch = program();
    watch.args(["watch", "Jobs/nightly", "--json", "--url", &url]);
    let _watch = Process::start("watch", watch, &dir.join("watch.log"), &journal);
    journal.wait(0, "vacancy", |line| line.event == "now" && line.text("view") == "vacant");

    // `tenure run` reaps all its children, which include the credential plugin.
    let plugin_script =
        format!("#!/bin/sh\necho '{}'\n", json!({"status": {"token": Kubernetes::ADMIN}}));
    fs::write(dir.join("plugin"), plugin_script).unwrap();
    make_executable(&dir.join("plugin"));
    let user =
        json!({"exec": {"apiVersion": "client.authentication.k8s.io/v1", "command": "./plugin"}});
    let plugin_url = server.write_kubeconfig("by-plugin", server.port(), &user).unwrap();
    let port = free_port().unwrap();
    let args = format!("--url {plugin_url} --http 127.0.0.1:{port}");
    let leader = Wrapper::spawn(dir, &journal, "w1", "Jobs/nightly", &args, SLEEPER);
    let token = leader.wait_for("elected").number("token");
    journal.wait(0, "leader", |line| line.node == "watch" && line.event == "elected");
    assert_eq!(
        tenure("leader Jobs/nightly --json").url(&url).ok().json()["leader"]["token"],
        token
    );
    assert!(tenure("ls").url(&url).ok().out.contains("Jobs/nightly"));
    assert!(server.kubectl("get leases", "").unwrap().contains(" w1_"));
    let web = HttpClient::at(&format!("http://127.0.0.1:{port}"));
    wait_until("metrics of the election", || web.get("/metrics").text.contains("Jobs/nightly"));
    let rival = tenure("run Jobs/nightly --no-wait -- echo ran").url(&url).run();
    rival.assert_excluded_by(&leader.wait_for("child_started")).expect(124);

    // Regression: the pause after a handover was blamed on an abandoned Lease.
    let mut alone = program();
    alone.args(["run", "alone", "--forever", "--ttl", "4s", "--url", &url, "--", "sleep", "600"]);
    let alone = Process::start("alone", alone, &dir.join("alone.log"), &journal);
    tenure("leader alone --wait").url(&url).ok();
    tenure("resign alone").url(&url).run();
    wait_until("the reason for the pause", || alone.stderr().contains("after a handover"));

    let run_once = || tenure("run once --once-per v1 -- echo ran").url(&url).run().out;
    assert_eq!(run_once(), "ran\n");
    tenure_test_support::assert_safe!(run_once().is_empty(), "the slot ran twice");
    let report = tenure("doctor --json").url(&url).run().json()["store"].take();
    assert_eq!((&report["store"], &report["ttl_ms"]), (&json!("kubernetes"), &json!(14_000)));
    // Leases of other electors are listed too: the API server holds one for itself.
    let list_system_leases =
        || tenure("ls").url("k8s://kube-system").env("KUBECONFIG", dir.join("admin")).ok();
    wait_until("the control plane", || list_system_leases().out.contains("apiserver-"));

    let unprivileged = server
        .write_kubeconfig("nobody", server.port(), &json!({"token": Kubernetes::NOBODY}))
        .unwrap();
    let refused = tenure("run job --no-wait -- true").url(&unprivileged).run();
    refused.assert_error(&["forbidden", "a Role must allow"]);
    assert!(tenure("doctor").url(&unprivileged).run().err.contains("name one with --election"));
    tenure("leader job")
        .url("k8s://")
        .run()
        .expect(5)
        .assert_error(&["no kubeconfig", "KUBECONFIG"]);
    tenure("campaign job --service web:80").url(&url).run().expect(5).assert_error(&["POD_IP"]);
    tenure("campaign job --service web:80")
        .url("mem://x")
        .run()
        .expect(2)
        .assert_error(&["k8s://"]);
}

fn a_proxy_is_used_unless_the_server_is_exempt(server: &Kubernetes) {
    let port = free_port().unwrap();
    let settings = server.dir().join("proxy.conf");
    fs::write(&settings, format!("Listen 127.0.0.1\nPort {port}\nBasicAuth me secret-word\n"))
        .unwrap();
    let mut command = Command::new("tinyproxy");
    command.args(["-d", "-c"]).arg(settings);
    let mut proxy =
        Server::start(&mut command, "tinyproxy-bin", &server.dir().join("proxy.log")).unwrap();
    proxy.wait_for_port(port).unwrap();
    let proxy_url = |password: &str| format!("http://me:{password}@127.0.0.1:{port}");
    // 127.0.0.1 always bypasses the proxy. `127.1` is the same address, but is treated as a
    // hostname.
    let mut cluster = json!({
        "server": format!("https://127.1:{}", server.port()),
        "certificate-authority": "certs/apiserver.crt",
        "tls-server-name": "kubernetes",
    });
    let ls = |cluster: &Value, proxy: &str, exempt: &str| {
        let url = server
            .write_kubeconfig_with_cluster("proxied", cluster, &json!({"token": Kubernetes::ADMIN}))
            .unwrap();
        tenure("ls").url(&url).env("HTTPS_PROXY", proxy).env("NO_PROXY", exempt).run()
    };
    ls(&cluster, &proxy_url("secret-word"), "other").expect(0);
    let refused = ls(&cluster, &proxy_url("secret-wrong"), "other").expect(3);
    refused.assert_error(&["HTTPS_PROXY", "it responded with"]);
    assert!(!refused.err.contains("secret-"), "{refused:?}");
    ls(&cluster, &proxy_url("secret-wrong"), "other,127.1").expect(0);
    cluster["proxy-url"] = json!(proxy_url("secret-word"));
    ls(&cluster, &proxy_url("secret-wrong"), "other").expect(0);
}

fn all_shipped_pods_pass_restricted_pod_security(server: &Kubernetes) {
    server.kubectl("create namespace strict", "").unwrap();
    server
        .kubectl("label namespace strict pod-security.kubernetes.io/warn=restricted", "")
        .unwrap();
    let shipped = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../packaging/kubernetes");
    let apply = "apply --namespace=strict --dry-run=server --warnings-as-errors -f -";
    for file in ["lease.yaml", "sidecar.yaml", "worker.yaml", "quorum.yaml"] {
        let text = fs::read_to_string(shipped.join(file)).unwrap();
        server.kubectl(apply, &text).unwrap_or_else(|error| panic!("{file}: {error}"));
    }
    let as_root = fs::read_to_string(shipped.join("lease.yaml"))
        .unwrap()
        .replace("NonRoot: true", "NonRoot: false");
    assert!(server.kubectl(apply, &as_root).unwrap_err().to_string().contains("PodSecurity"));
}

/// Applies a shipped manifest. There is no kubelet, so this starts two pods of the Deployment as a
/// kubelet would, each on its own port. Returns them once their probes succeed.
fn deploy(
    server: &Kubernetes,
    file: &str,
    name: &str,
    program: &str,
    journal: &Arc<Journal>,
) -> [(Process, HttpClient); 2] {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../packaging/kubernetes").join(file);
    // With the optional lines, which are shipped as comments.
    let manifest = fs::read_to_string(file).unwrap().replace("#- ", "- ");
    server.kubectl("apply --validate=strict -f -", &manifest).unwrap();
    let deployment =
        server.get(&format!("/apis/apps/v1/namespaces/default/deployments/{name}")).unwrap();
    let spec = &deployment["spec"]["template"]["spec"];
    let container = spec["initContainers"].get(0).unwrap_or(&spec["containers"][0]);
    let account = server.dir().join(format!("{name}/secrets/kubernetes.io/serviceaccount"));
    fs::create_dir_all(&account).unwrap();
    let token = format!("create token {}", spec["serviceAccountName"].as_str().unwrap());
    fs::write(account.join("token"), server.kubectl(&token, "").unwrap()).unwrap();
    fs::write(account.join("namespace"), "default").unwrap();
    fs::copy(server.dir().join("certs/apiserver.crt"), account.join("ca.crt")).unwrap();
    [1, 2].map(|number| {
        let pod = format!("{name}-{number}");
        let address = format!("127.0.0.1:{}", free_port().unwrap());
        let mut spec = spec.clone();
        spec["nodeName"] = json!("node-1");
        let object =
            json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": pod}, "spec": spec});
        let uid =
            server.kubectl("create -o=jsonpath={.metadata.uid} -f -", &object.to_string()).unwrap();
        let mut command = Command::new("unshare");
        command.args(["-Urm", "sh", "-c", "mount --bind \"$0\" /var/run && exec \"$@\""]);
        command.arg(server.dir().join(name)).arg(env!("CARGO_BIN_EXE_tenure"));
        let array_field = |key: &str| container[key].as_array().into_iter().flatten();
        for word in
            array_field("command").skip(1).chain(array_field("args")).filter_map(Value::as_str)
        {
            let word = word.replace("$(POD_NAME)", &pod).replace("[::]:4040", &address);
            command.arg(word.replace("127.0.0.1:8080", program));
        }
        command.env_clear().env("PATH", "/usr/bin:/bin");
        command.env("KUBERNETES_SERVICE_HOST", "127.0.0.1");
        command.env("KUBERNETES_SERVICE_PORT", server.port().to_string());
        for variable in array_field("env") {
            let value = match variable["valueFrom"]["fieldRef"]["fieldPath"].as_str().unwrap() {
                "metadata.name" => pod.clone(),
                "metadata.uid" => uid.clone(),
                "spec.nodeName" => String::from("node-1"),
                "status.podIP" => format!("10.1.0.{number}"),
                other => panic!("{other}"),
            };
            command.env(variable["name"].as_str().unwrap(), value);
        }
        let process =
            Process::start(&pod, command, &server.dir().join(format!("{pod}.log")), journal);
        wait_until("a port", || std::net::TcpStream::connect(&address).is_ok());
        let web = HttpClient::at(&format!("http://{address}"));
        for probe in ["livenessProbe", "readinessProbe"] {
            web.wait_for_status(container[probe]["httpGet"]["path"].as_str().unwrap(), 200);
        }
        if number == 1 {
            web.wait_for_status("/leader", 200);
        }
        (process, web)
    })
}

fn one_pod_of_the_deployment_leads(server: &Kubernetes) {
    let [(mut first, _), (_second, web)] =
        deploy(server, "lease.yaml", "worker", "", &Arc::default());
    assert_eq!(web.get("/leader").status, 503);
    first.request_stop(Signal::TERM);
    web.wait_for_status("/leader", 200);
    first.exit_code();
    wait_until("events", || {
        let description = server.kubectl("describe lease worker", "").unwrap();
        ["worker-1 became leader", "worker-2 became leader"]
            .iter()
            .all(|event| description.contains(event))
    });
}

fn service_endpoint_follows_leading_sidecar(server: &Kubernetes) {
    let program = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = program.local_addr().unwrap().to_string();
    // Unaccepted checks would fill the listen backlog.
    std::thread::spawn(move || program.incoming().for_each(drop));
    let [(mut first, _), (mut second, web)] =
        deploy(server, "sidecar.yaml", "web", &address, &Arc::default());
    let slice = || {
        server
            .get("/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/web-leader")
            .unwrap()
    };
    let wait_for_endpoint = |address: Value| {
        wait_until("the endpoint", || slice()["endpoints"][0]["addresses"][0] == address);
    };
    wait_for_endpoint(json!("10.1.0.1"));
    assert_eq!(slice()["metadata"]["labels"]["kubernetes.io/service-name"], "web");
    let endpoint = slice()["endpoints"][0].take();
    let pod = server.get("/api/v1/namespaces/default/pods/web-1").unwrap();
    assert_eq!(endpoint["nodeName"], "node-1");
    assert_eq!(endpoint["targetRef"]["uid"], pod["metadata"]["uid"]);
    assert_eq!(slice()["metadata"]["ownerReferences"][0]["uid"], pod["metadata"]["uid"]);
    wait_until("the first pod's label", || pods::leader_pods(server) == ["web-1"]);
    assert_eq!(slice()["ports"], json!([{"name": "", "port": 8080, "protocol": "TCP"}]));
    assert_eq!(web.get("/leader").status, 503);

    // The first pod resumes as a former leader and exits. It must not update the endpoint.
    first.signal(Signal::STOP);
    wait_for_endpoint(json!("10.1.0.2"));
    assert_eq!(slice()["metadata"]["ownerReferences"][0]["name"], "web-2");
    wait_until("the second pod's label", || {
        let labelled = pods::leader_pods(server);
        assert!(labelled.len() <= 1, "{labelled:?}");
        labelled == ["web-2"]
    });
    let version = slice()["metadata"]["resourceVersion"].take();
    first.request_stop(Signal::TERM);
    first.signal(Signal::CONT);
    first.exit_code();
    assert_eq!(slice()["metadata"]["resourceVersion"], version);
    assert_eq!(pods::leader_pods(server), ["web-2"]);

    server.kubectl("delete endpointslice web-leader --wait=false", "").unwrap();
    wait_for_endpoint(json!("10.1.0.2"));
    second.request_stop(Signal::TERM);
    second.exit_code();
    wait_for_endpoint(Value::Null);
    assert!(pods::leader_pods(server).is_empty());
}
