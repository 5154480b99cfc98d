//! The commands at a real API server, and the shipped files under the rights that they give.

mod manifests;

use std::{fs, path::Path, process::Command, sync::Arc};

use rustix::process::Signal;
use serde_json::{Value, json};
use tenure_testkit::servers::{Kubernetes, Server, free_port};

use crate::support::{
    PATIENCE, cannot,
    journal::Journal,
    process::{Process, program},
    tenure,
    web::Web,
    wrapper::{MEEK, Wrapper, make_executable},
};

pub(crate) fn until(what: &str, is_so: impl Fn() -> bool) {
    let begun = std::time::Instant::now();
    while !is_so() {
        assert!(begun.elapsed() < PATIENCE * 2, "never: {what}");
        std::thread::sleep(std::time::Duration::from_millis(200));
    }
}

#[test]
fn the_commands_and_the_shipped_files_at_an_api_server() {
    let server = Kubernetes::start().unwrap();
    commands_work_as_on_every_store(&server);
    a_proxy_is_used_unless_the_server_is_exempt(&server);
    if !Command::new("unshare").args(["-Urm", "true"]).status().is_ok_and(|it| it.success()) {
        return cannot("no pod can be given the files of its service account: unshare -Urm fails");
    }
    crate::store_outages::a_dead_first_address_is_passed_over(
        server.dir(),
        server.port(),
        |host| {
            let cluster =
                json!({"server": format!("https://{host}"), "insecure-skip-tls-verify": true});
            server.url_at("two-addresses", &cluster, &json!({"token": Kubernetes::ADMIN})).unwrap()
        },
    );
    all_shipped_pods_pass_restricted_pod_security(&server);
    one_pod_of_the_deployment_works(&server);
    the_service_follows_the_sidecar_that_leads(&server);
}

fn commands_work_as_on_every_store(server: &Kubernetes) {
    let (url, dir, journal) = (server.url(), server.dir(), Arc::<Journal>::default());
    let mut watch = program();
    watch.args(["watch", "Jobs/nightly", "--json", "--url", &url]);
    let _watch = Process::start("watch", watch, &dir.join("watch.log"), &journal);
    journal.wait(0, "vacancy", |line| line.event == "now" && line.text("view") == "vacant");

    // `tenure run` reaps all its children, and a plugin is one.
    let prints = format!("#!/bin/sh\necho '{}'\n", json!({"status": {"token": Kubernetes::ADMIN}}));
    fs::write(dir.join("plugin"), prints).unwrap();
    make_executable(&dir.join("plugin"));
    let user =
        json!({"exec": {"apiVersion": "client.authentication.k8s.io/v1", "command": "./plugin"}});
    let (by_plugin, port) =
        (server.url_of("by-plugin", server.port(), &user).unwrap(), free_port().unwrap());
    let words = format!("--url {by_plugin} --http 127.0.0.1:{port}");
    let leader = Wrapper::spawn(dir, &journal, "w1", "Jobs/nightly", &words, MEEK);
    let token = leader.says("elected").number("token");
    journal.wait(0, "leader", |line| line.node == "watch" && line.event == "elected");
    assert_eq!(
        tenure("leader Jobs/nightly --json").url(&url).ok().json()["leader"]["token"],
        token
    );
    assert!(tenure("ls").url(&url).ok().out.contains("Jobs/nightly"));
    assert!(server.kubectl("get leases", "").unwrap().contains(" w1_"));
    let web = Web::at(&format!("http://127.0.0.1:{port}"));
    until("metrics of the election", || web.get("/metrics").text.contains("Jobs/nightly"));
    tenure("run Jobs/nightly --no-wait -- true").url(&url).run().expect(124);

    let once = || tenure("run once --once-per v1 -- echo ran").url(&url).run().out;
    assert_eq!([once(), once()], ["ran\n", ""]);
    let sheet = tenure("doctor --json").url(&url).run().json()["store"].take();
    assert_eq!((&sheet["store"], &sheet["ttl_ms"]), (&json!("kubernetes"), &json!(14_000)));
    // Another elector: the API server keeps a Lease for itself.
    let system = || tenure("ls").url("k8s://kube-system").env("KUBECONFIG", dir.join("admin")).ok();
    until("the control plane", || system().out.contains("apiserver-"));

    let nobody =
        server.url_of("nobody", server.port(), &json!({"token": Kubernetes::NOBODY})).unwrap();
    let refused = tenure("run job --no-wait -- true").url(&nobody).run();
    refused.explains(&["forbidden", "a Role must allow"]);
    assert!(tenure("doctor").url(&nobody).run().err.contains("name one with --election"));
    tenure("leader job").url("k8s://").run().expect(5).explains(&["no kubeconfig", "KUBECONFIG"]);
    tenure("campaign job --service web:80").url(&url).run().expect(5).explains(&["POD_IP"]);
    tenure("campaign job --service web:80").url("mem://x").run().expect(2).explains(&["k8s://"]);
}

fn a_proxy_is_used_unless_the_server_is_exempt(server: &Kubernetes) {
    let (port, settings) = (free_port().unwrap(), server.dir().join("proxy.conf"));
    fs::write(&settings, format!("Listen 127.0.0.1\nPort {port}\nBasicAuth me secret-word\n"))
        .unwrap();
    let mut command = Command::new("tinyproxy");
    command.args(["-d", "-c"]).arg(settings);
    let mut proxy =
        Server::start(&mut command, "tinyproxy-bin", &server.dir().join("proxy.log")).unwrap();
    proxy.wait_for_port(port).unwrap();
    let login = |password: &str| format!("http://me:{password}@127.0.0.1:{port}");
    // No proxy is used for 127.0.0.1. This is the same address, under a name.
    let mut cluster = json!({
        "server": format!("https://127.1:{}", server.port()),
        "certificate-authority": "certs/apiserver.crt",
        "tls-server-name": "kubernetes",
    });
    let ls = |cluster: &Value, proxy: &str, exempt: &str| {
        let url = server.url_at("proxied", cluster, &json!({"token": Kubernetes::ADMIN})).unwrap();
        tenure("ls").url(&url).env("HTTPS_PROXY", proxy).env("NO_PROXY", exempt).run()
    };
    ls(&cluster, &login("secret-word"), "other").expect(0);
    let refused = ls(&cluster, &login("secret-wrong"), "other").expect(3);
    refused.explains(&["HTTPS_PROXY", "it answers"]);
    assert!(!refused.err.contains("secret-"), "{refused:?}");
    ls(&cluster, &login("secret-wrong"), "other,127.1").expect(0);
    cluster["proxy-url"] = json!(login("secret-word"));
    ls(&cluster, &login("secret-wrong"), "other").expect(0);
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

/// Applies a shipped file. There is no kubelet, so two pods of its Deployment are started as one
/// would start them, each with a port of its own. Gives them when their probes succeed.
fn deploy(
    server: &Kubernetes,
    file: &str,
    name: &str,
    journal: &Arc<Journal>,
) -> [(Process, Web); 2] {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../packaging/kubernetes").join(file);
    server.kubectl("apply --validate=strict -f -", &fs::read_to_string(file).unwrap()).unwrap();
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
        let (pod, address) =
            (format!("{name}-{number}"), format!("127.0.0.1:{}", free_port().unwrap()));
        let mut command = Command::new("unshare");
        command.args(["-Urm", "sh", "-c", "mount --bind \"$0\" /var/run && exec \"$@\""]);
        command.arg(server.dir().join(name)).arg(env!("CARGO_BIN_EXE_tenure"));
        let words = |key: &str| container[key].as_array().into_iter().flatten();
        for word in words("command").skip(1).chain(words("args")).filter_map(Value::as_str) {
            command.arg(word.replace("$(POD_NAME)", &pod).replace("[::]:4040", &address));
        }
        command.env_clear().env("PATH", "/usr/bin:/bin");
        command.env("KUBERNETES_SERVICE_HOST", "127.0.0.1");
        command.env("KUBERNETES_SERVICE_PORT", server.port().to_string());
        for variable in words("env") {
            let value = match variable["valueFrom"]["fieldRef"]["fieldPath"].as_str().unwrap() {
                "metadata.name" => pod.clone(),
                "status.podIP" => format!("10.1.0.{number}"),
                other => panic!("{other}"),
            };
            command.env(variable["name"].as_str().unwrap(), value);
        }
        let process =
            Process::start(&pod, command, &server.dir().join(format!("{pod}.log")), journal);
        until("a port", || std::net::TcpStream::connect(&address).is_ok());
        let web = Web::at(&format!("http://{address}"));
        for probe in ["livenessProbe", "readinessProbe"] {
            web.becomes(container[probe]["httpGet"]["path"].as_str().unwrap(), 200);
        }
        if number == 1 {
            web.becomes("/leader", 200);
        }
        (process, web)
    })
}

fn one_pod_of_the_deployment_works(server: &Kubernetes) {
    let [(mut first, _), (_second, web)] = deploy(server, "lease.yaml", "worker", &Arc::default());
    assert_eq!(web.get("/leader").status, 503);
    first.ask_to_stop(Signal::TERM);
    web.becomes("/leader", 200);
    first.exit_code();
    until("events", || {
        let said = server.kubectl("describe lease worker", "").unwrap();
        ["worker-1 became leader", "worker-2 became leader"].iter().all(|it| said.contains(it))
    });
}

fn the_service_follows_the_sidecar_that_leads(server: &Kubernetes) {
    let [(mut first, _), (mut second, web)] =
        deploy(server, "sidecar.yaml", "web", &Arc::default());
    let slice = || {
        server
            .get("/apis/discovery.k8s.io/v1/namespaces/default/endpointslices/web-leader")
            .unwrap()
    };
    let leads_to = |address: Value| {
        until("the endpoint", || slice()["endpoints"][0]["addresses"][0] == address);
    };
    leads_to(json!("10.1.0.1"));
    assert_eq!(slice()["metadata"]["labels"]["kubernetes.io/service-name"], "web");
    assert_eq!(slice()["ports"], json!([{"name": "", "port": 8080, "protocol": "TCP"}]));
    assert_eq!(web.get("/leader").status, 503);

    // The first one comes back as a former leader, and leaves.
    first.signal(Signal::STOP);
    leads_to(json!("10.1.0.2"));
    let version = slice()["metadata"]["resourceVersion"].take();
    first.ask_to_stop(Signal::TERM);
    first.signal(Signal::CONT);
    first.exit_code();
    assert_eq!(slice()["metadata"]["resourceVersion"], version);

    server.kubectl("delete endpointslice web-leader --wait=false", "").unwrap();
    leads_to(json!("10.1.0.2"));
    second.ask_to_stop(Signal::TERM);
    second.exit_code();
    leads_to(Value::Null);
}
