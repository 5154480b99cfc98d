//! The manifests that install Tenure with an init container, and the Helm chart, on a real API
//! server. There is no kubelet, so the test starts containers' command lines itself.

use std::{fs, path::Path, process::Command, sync::Arc};

use rustix::process::Signal;
use serde_json::{Value, json};
use tenure_test_support::wait_until;
use tenure_testkit::{
    assert_safe,
    servers::{Kubernetes, Postgres, free_port},
};

use crate::support::{process::Process, skip_test, tenure, web::HttpClient};

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../..");
const APPLY: &str = "apply --validate=strict --warnings-as-errors --output=json -f -";

#[test]
fn init_container_cronjob_and_chart_work_in_a_restricted_namespace() {
    let server = Kubernetes::start().unwrap();
    let restricted = "label namespace default pod-security.kubernetes.io/warn=restricted";
    server.kubectl(restricted, "").unwrap();
    the_chart_renders_the_shipped_quorum(&server);
    one_pod_on_postgres_works(&server);
    if !can_start_pods() {
        return;
    }
    one_pod_with_a_copied_entrypoint_works(&server);
    two_pods_of_the_cronjob_run_it_once(&server);
    two_pods_share_the_crontab(&server);
}

#[test]
fn manifest_in_the_manual_hands_over() {
    if !can_start_pods() {
        return;
    }
    let server = Kubernetes::start().unwrap();
    let page = include_str!("../../../../docs/kubernetes.md");
    let text = page.split("```").find_map(|block| block.strip_prefix("yaml")).unwrap();
    let text = text
        .replace("[tenure,", concat!("[", env!("CARGO_BIN_EXE_tenure"), ","))
        .replace("/srv/work", "sh, -c, 'echo works; exec sleep 1000'");
    let spec = apply(&server, "", &text)["Deployment"]["spec"]["template"]["spec"].take();
    let wait_for_work = |pod: &str| {
        let output = server.dir().join(pod).join("out");
        wait_until("work", || fs::read_to_string(&output).is_ok_and(|it| it.contains("works")));
        assert!(server.kubectl("get lease worker", "").unwrap().contains(pod));
    };
    let first = start_pod(&server, &spec, "first", "");
    wait_for_work("first");
    let _second = start_pod(&server, &spec, "second", "");
    first.request_stop(Signal::TERM);
    wait_for_work("second");
}

#[test]
fn routing_manifest_points_the_service_at_the_leader() {
    if !can_start_pods() {
        return;
    }
    let server = Kubernetes::start().unwrap();
    let page = manifest("routing.md");
    let text = page.split("```").find_map(|block| block.strip_prefix("yaml")).unwrap();
    let text = text
        .replace("[tenure,", concat!("[env, POD_IP=ADDRESS, ", env!("CARGO_BIN_EXE_tenure"), ","))
        .replace("/srv/serve", "sleep, '1000'");
    let spec = apply(&server, "", &text)["Deployment"]["spec"]["template"]["spec"].to_string();
    let start = |name, address| {
        let spec = serde_json::from_str(&spec.replace("ADDRESS", address)).unwrap();
        start_pod(&server, &spec, name, "")
    };
    let wait_for_endpoint = |address| {
        wait_until("the endpoint", || {
            server.kubectl("get endpointslice web-leader", "").is_ok_and(|it| it.contains(address))
        });
    };
    let first = start("first", "10.1.0.1");
    wait_for_endpoint("10.1.0.1");
    let _second = start("second", "10.1.0.2");
    first.request_stop(Signal::TERM);
    wait_for_endpoint("10.1.0.2");

    // The page's cleanup of old endpoints must spare Tenure's own.
    let cleanup = page.lines().find_map(|line| line.strip_prefix("kubectl delete endpointslices"));
    let cleanup = format!("delete endpointslices{}", cleanup.unwrap().replace('\'', ""));
    assert!(!server.kubectl(&cleanup, "").unwrap().contains("web-leader"));
}

/// Marks the test as skipped if not.
fn can_start_pods() -> bool {
    let unshare = Command::new("unshare").args(["-Urm", "true"]).status();
    let works = unshare.is_ok_and(|exit| exit.success());
    if !works {
        skip_test("no pod can be given the files of its service account: unshare -Urm fails");
    }
    works
}

fn manifest(name: &str) -> String {
    fs::read_to_string(Path::new(ROOT).join("packaging/kubernetes").join(name)).unwrap()
}

/// Returns the objects as the server stores them, by kind.
#[track_caller]
fn apply(server: &Kubernetes, options: &str, text: &str) -> Value {
    let list = server.kubectl(format!("{APPLY} {options}").trim_end(), text).unwrap();
    let list: Value = serde_json::from_str(&list).unwrap();
    let items = list["items"].as_array().unwrap().iter();
    items.map(|item| (item["kind"].as_str().unwrap(), item.clone())).collect()
}

fn helm(arguments: &str) -> Result<String, String> {
    let mut helm = Command::new(Path::new(ROOT).join("target/servers/deployment/bin/helm"));
    let output = helm.args(arguments.split(' ')).arg("packaging/helm/tenure").current_dir(ROOT);
    let output = output.output().unwrap();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    if output.status.success() { Ok(text) } else { Err(text) }
}

fn the_chart_renders_the_shipped_quorum(server: &Kubernetes) {
    helm("lint --strict").unwrap();
    let render = |options: &str| {
        apply(server, "--dry-run=server", &helm(&format!("template tenure{options}")).unwrap())
    };
    let shipped = apply(server, "--dry-run=server", &manifest("quorum.yaml"));
    let chart = render("");
    for kind in ["StatefulSet", "NetworkPolicy", "PodDisruptionBudget", "Service"] {
        assert_eq!(chart[kind]["spec"], shipped[kind]["spec"], "{kind}");
    }
    assert_eq!(chart["ConfigMap"]["data"], shipped["ConfigMap"]["data"]);

    // Regression: the policy also closed the ports of an application with the release's name.
    let (policy, nodes) = (&chart["NetworkPolicy"]["spec"], &chart["StatefulSet"]["spec"]);
    let released_labels = json!({"app": "tenure"});
    assert_ne!(policy["podSelector"]["matchLabels"], released_labels);
    assert_eq!(policy["podSelector"]["matchLabels"], nodes["template"]["metadata"]["labels"]);
    // During an upgrade, the nodes of older charts must still find and reach the others.
    for selector in [
        &policy["ingress"][0]["from"][0]["podSelector"]["matchLabels"],
        &nodes["selector"]["matchLabels"],
        &chart["PodDisruptionBudget"]["spec"]["selector"]["matchLabels"],
        &chart["Service"]["spec"]["selector"],
    ] {
        assert_eq!(*selector, released_labels);
    }

    let founded = render(" --set=founded=true");
    assert_eq!(founded["StatefulSet"]["spec"], chart["StatefulSet"]["spec"], "pods would restart");
    let join = founded["ConfigMap"]["data"]["TENURE_JOIN"].as_str().unwrap();
    assert!(manifest("quorum.yaml").contains(&format!("#TENURE_JOIN: {join}\n")));

    let full = render(" --set=founded=true,replicas=5,certificates=true,metrics.tokenSecret=http");
    let pod = &full["StatefulSet"]["spec"]["template"]["spec"];
    assert_eq!(pod["volumes"].as_array().unwrap().len(), 6);
    assert!(!pod["containers"][0]["args"].to_string().contains("insecure"));
    assert!(helm("template tenure --set=replicas=5").unwrap_err().contains("founded=true"));

    let monitor = "template tenure --set=metrics.podMonitor=true,metrics.tokenSecret=tenure-http";
    let monitor = helm(monitor).unwrap().replace('"', "");
    assert!(monitor.contains(manifest("podmonitor.yaml").split_once("apiVersion").unwrap().1));
}

/// Runs a pod's init container, and starts its main container with only its service account.
fn start_pod(server: &Kubernetes, spec: &Value, name: &str, address: &str) -> Process {
    let dir = server.dir().join(name);
    let account = dir.join("secrets/kubernetes.io/serviceaccount");
    fs::create_dir_all(&account).unwrap();
    let token = format!("create token {}", spec["serviceAccountName"].as_str().unwrap());
    fs::write(account.join("token"), server.kubectl(&token, "").unwrap()).unwrap();
    fs::write(account.join("namespace"), "default").unwrap();
    fs::copy(server.dir().join("certs/apiserver.crt"), account.join("ca.crt")).unwrap();
    let arguments = |container: &Value, key: &str| -> Vec<String> {
        let mount = container["volumeMounts"][0]["mountPath"].as_str().unwrap_or("/no-volume");
        let volume = dir.join("volume").display().to_string();
        let words = container[key].as_array().unwrap().iter().filter_map(Value::as_str);
        words.map(|word| word.replace(mount, &volume).replace("[::]:4040", address)).collect()
    };
    if let Some(container) = spec["initContainers"].get(0) {
        tenure(&arguments(container, "args").join(" ")).ok();
    }

    let mut command = Command::new("unshare");
    command.args(["-Urm", "sh", "-c", "mount --bind \"$0\" /var/run && exec \"$@\" >>\"$0/out\""]);
    command.arg(&dir).args(arguments(&spec["containers"][0], "command"));
    command.env_clear().env("PATH", "/usr/bin:/bin").env("POD_NAME", name);
    command.env("KUBERNETES_SERVICE_HOST", "127.0.0.1");
    command.env("KUBERNETES_SERVICE_PORT", server.port().to_string());
    Process::start(name, command, &dir.join("log"), &Arc::default())
}

fn start_ready_pod(server: &Kubernetes, spec: &Value, name: &str) -> Process {
    let address = format!("127.0.0.1:{}", free_port().unwrap());
    let process = start_pod(server, spec, name, &address);
    wait_until("the probe port", || std::net::TcpStream::connect(&address).is_ok());
    for probe in ["livenessProbe", "readinessProbe"] {
        let path = spec["containers"][0][probe]["httpGet"]["path"].as_str().unwrap();
        HttpClient::at(&format!("http://{address}")).wait_for_status(path, 200);
    }
    process
}

fn stdout(server: &Kubernetes, pod: &str) -> String {
    fs::read_to_string(server.dir().join(pod).join("out")).unwrap_or_default()
}

fn one_pod_with_a_copied_entrypoint_works(server: &Kubernetes) {
    let objects = apply(server, "", &manifest("init-container.yaml"));
    let spec = &objects["Deployment"]["spec"]["template"]["spec"];
    let start = |name| start_ready_pod(server, spec, name);
    let first = start("mailer-1");
    wait_until("work in the first pod", || stdout(server, "mailer-1").contains(" works"));
    let _second = start("mailer-2");
    // Not a safety check: the second pod rightly takes over if a stall outlasts the lease.
    assert_eq!(stdout(server, "mailer-2"), "");
    first.request_stop(Signal::TERM);
    wait_until("work in the second pod", || stdout(server, "mailer-2").contains(" works"));
}

fn one_pod_on_postgres_works(server: &Kubernetes) {
    let database = Postgres::start(&[]).unwrap();
    let objects = apply(server, "", &manifest("postgres.yaml"));
    let spec = &objects["Deployment"]["spec"]["template"]["spec"];
    let container = &spec["containers"][0];
    let variable = &container["env"][0];
    let secret = &variable["valueFrom"]["secretKeyRef"];
    assert_eq!(secret["name"], objects["Secret"]["metadata"]["name"]);
    assert!(objects["Secret"]["data"][secret["key"].as_str().unwrap()].is_string());

    let volume = server.dir().join("shop").display().to_string();
    let words = |list: &Value| -> Vec<String> {
        let words = list.as_array().unwrap().iter().filter_map(Value::as_str);
        words.map(|word| word.replace("/tools", &volume)).collect()
    };
    tenure(&words(&spec["initContainers"][0]["args"]).join(" ")).ok();
    let line = [words(&container["command"]), words(&container["args"])].concat();
    let start = |name: &str| {
        let dir = server.dir().join(name);
        fs::create_dir_all(&dir).unwrap();
        let mut command = Command::new("sh");
        command.args(["-c", "exec \"$@\" >>\"$0/out\""]).arg(&dir).args(&line);
        command.current_dir(Path::new(ROOT).join("examples/compose"));
        command.env(variable["name"].as_str().unwrap(), database.url());
        command.env("PYTHONPATH", "../../clients/python/src").env("PYTHONDONTWRITEBYTECODE", "1");
        Process::start(name, command, &dir.join("log"), &Arc::default())
    };
    let first = start("shop-1");
    wait_until("work in the first pod", || stdout(server, "shop-1").contains(" works"));
    let _second = start("shop-2");
    first.request_stop(Signal::TERM);
    wait_until("work in the second pod", || stdout(server, "shop-2").contains(" works"));
}

fn two_pods_of_the_cronjob_run_it_once(server: &Kubernetes) {
    let objects = apply(server, "", &manifest("cronjob.yaml"));
    let spec = &objects["CronJob"]["spec"]["jobTemplate"]["spec"]["template"]["spec"];
    let names = ["nightly-1", "nightly-2"];
    for mut pod in names.map(|name| start_pod(server, spec, name, "")) {
        assert_eq!(pod.exit_code(), 0, "{}", pod.stderr());
    }
    let output = names.map(|name| stdout(server, name)).concat();
    assert_safe!(output.matches("is written").count() <= 1, "the job ran twice: {output}");
    assert_eq!(output.matches("is written").count(), 1, "{output}");
    let job = tenure("jobs nightly --json").url(&server.url()).ok().json();
    assert_eq!(job["runs"][0]["result"], "succeeded");
}

fn two_pods_share_the_crontab(server: &Kubernetes) {
    let file = server.dir().join("crontab");
    let objects = apply(
        server,
        "",
        &manifest("cron.yaml").replace("/config/crontab", file.to_str().unwrap()),
    );
    let crontab = objects["ConfigMap"]["data"]["crontab"].as_str().unwrap();
    fs::write(&file, crontab).unwrap();
    let spec = &objects["Deployment"]["spec"]["template"]["spec"];
    let names = ["cron-1", "cron-2"];
    let _pods = names.map(|name| start_ready_pod(server, spec, name));
    fs::write(&file, crontab.replace("* * * * *", "@every 2s").replace("written", "sent")).unwrap();
    let output = || names.map(|name| stdout(server, name)).concat();
    wait_until("three ticks", || output().matches("is sent").count() >= 3);
    let output = output();
    assert_safe!(output.lines().all(|line| output.matches(line).count() == 1), "{output}");
}
