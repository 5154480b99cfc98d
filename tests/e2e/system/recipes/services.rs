//! Services with a single active instance, and operations reserved for that instance.

use std::path::PathBuf;

use serde_json::Value;
use tenure_testkit::{assert_safe, assert_safe_eq};

use super::{page::Recipe, sandbox::Sandbox};

const HOSTS: [(&str, &str); 2] = [("a", "10.0.0.11"), ("b", "10.0.0.12")];

/// The path of a file in this repository.
fn repo_path(file: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../..").join(file)
}

/// The objects in a Kubernetes manifest.
fn parse_manifests(sandbox: &Sandbox, file: &str) -> Vec<Value> {
    let read =
        "import json, sys, yaml; print(json.dumps(list(yaml.safe_load_all(open(sys.argv[1])))))";
    let parsed = sandbox.ok(&format!("/usr/bin/python3 -c '{read}' {}", repo_path(file).display()));
    serde_json::from_str(&parsed).unwrap()
}

/// Quotes a container's argument list as a shell command line.
fn shell_line(args: &Value) -> String {
    let quoted = |arg: &Value| format!("'{}'", arg.as_str().unwrap().replace('\'', "'\\''"));
    args.as_array().into_iter().flatten().map(quoted).collect::<Vec<_>>().join(" ")
}

/// The command line and spec of the first container of a Deployment or StatefulSet.
fn container(sandbox: &Sandbox, file: &str) -> (String, Value) {
    let all = parse_manifests(sandbox, file);
    let kind =
        |item: &&Value| ["Deployment", "StatefulSet"].iter().any(|kind| item["kind"] == *kind);
    let workload = all.iter().find(kind).unwrap();
    let container = &workload["spec"]["template"]["spec"]["containers"][0];
    (shell_line(&container["command"]), container.clone())
}

/// Runs without Kubernetes: the test starts the commands and probes that the manifests specify.
#[test]
fn only_one_of_two_pods_works() {
    let Some(mut sandbox) = Sandbox::without_certificates() else { return };
    let mut recipe = Recipe::from_title("A Kubernetes Deployment");
    let files: Vec<_> =
        recipe.next_block().split_whitespace().filter(|item| item.ends_with(".yaml")).collect();
    let [quorum, worker] = files[..] else { panic!("two files in {files:?}") };
    let (_, node) = container(&sandbox, quorum);
    assert_eq!(node["args"][0], "node");
    let (command, worker) = container(&sandbox, worker);
    let names = (1..=3).map(|host| format!("10.0.0.{host} tenure-{}.tenure\n", host - 1));
    sandbox.write("ops/names", &names.collect::<String>());
    sandbox.ok("cat /etc/hosts names >hosts; mount --bind hosts /etc/hosts");
    for (pod, address) in HOSTS {
        // Each pod has its own address.
        sandbox.start(pod, &command.replace("[::]", address));
    }
    let is_working = |sandbox: &Sandbox, pod: &str| sandbox.log(pod).contains(" works");
    sandbox.wait_until("a pod that works", |sandbox| {
        HOSTS.iter().any(|(pod, _)| is_working(sandbox, pod))
    });
    for probe in ["livenessProbe", "readinessProbe"] {
        let path = worker[probe]["httpGet"]["path"].as_str().unwrap();
        let port = worker["ports"][0]["containerPort"].as_u64().unwrap();
        for (pod, address) in HOSTS {
            sandbox.wait_until(&format!("{probe} of {pod}"), |sandbox| {
                sandbox.sh(&format!("curl -sf http://{address}:{port}{path}")).is_some()
            });
        }
    }
    let find_pod = |wanted: bool| HOSTS.iter().find(|(pod, _)| is_working(&sandbox, pod) == wanted);
    let leader = find_pod(true).unwrap().0;
    let other = find_pod(false).expect("one waits").0;
    sandbox.signal(leader, "TERM");
    sandbox.wait_until("work of the other pod", |sandbox| is_working(sandbox, other));

    sandbox.without_tenure();
    let replicas = ["c", "d"];
    replicas.iter().for_each(|pod| sandbox.start(pod, &command));
    sandbox
        .wait_until("work of both", |sandbox| replicas.iter().all(|pod| is_working(sandbox, pod)));
}

/// All pods have the same arguments, so the ConfigMap decides what a node does with an empty
/// volume.
#[test]
fn a_pod_of_the_quorum_that_lost_its_volume_joins_again() {
    let Some(mut sandbox) = Sandbox::without_certificates() else { return };
    let file = "packaging/kubernetes/quorum.yaml";
    let all = parse_manifests(&sandbox, file);
    let settings = all.iter().find(|item| item["kind"] == "ConfigMap").unwrap();
    let peers = settings["data"]["TENURE_PEERS"].as_str().unwrap();
    let text = std::fs::read_to_string(repo_path(file)).unwrap();
    let join_addrs = text.split_once("#TENURE_JOIN: ").unwrap().1.lines().next().unwrap();
    let (_, node) = container(&sandbox, file);
    let mut variables = node["env"].as_array().unwrap().iter();
    let url =
        variables.find(|item| item["name"] == "TENURE_URL").unwrap()["value"].as_str().unwrap();

    let pods = [("tenure-0", "10.0.0.9"), ("tenure-1", "10.0.0.11"), ("tenure-2", "10.0.0.12")];
    let names = pods.map(|(pod, address)| format!("{address} {pod}.tenure\n")).concat();
    sandbox.write("ops/names", &names);
    sandbox.ok("cat /etc/hosts names >hosts; mount --bind hosts /etc/hosts");
    sandbox.write("settings", &format!("TENURE_PEERS={peers}\n"));
    let volume = |text: &str, pod: &str| text.replace("/data", &format!("/srv/{pod}/data"));
    for (pod, address) in pods {
        let args = volume(&shell_line(&node["args"]), pod);
        let args = args.replace("$(POD)", pod).replace("[::]", address);
        let deleted = "if [ -e lost ]; then rm -rf data lost; fi";
        let script = format!("echo $$ >node.pid\n{deleted}\nexec env $(cat /srv/settings) tenure");
        sandbox.write(&format!("{pod}/node"), &format!("#!/bin/sh\n{script} {args}\n"));
        // Restart on failure, like a kubelet.
        sandbox.start(pod, "sh -c 'until ./node; do sleep 0.1; done'");
    }
    let url = volume(url, "tenure-0");
    let has_all_voters = |sandbox: &Sandbox| {
        let output = sandbox.sh(&format!("tenure check --url {url}"));
        output.is_some_and(|output| output.contains("3 of 3 voters"))
    };
    sandbox.wait_until("quorum of pods", has_all_voters);

    let delete_volume = |sandbox: &Sandbox, pod: &str| {
        sandbox.ok(&format!("cd /srv/{pod}; touch lost; kill -KILL $(cat node.pid) || :"));
    };
    let worker = "tenure run work --forever --ttl 15s --url tenure://10.0.0.9:7400,10.0.0.11:7400";
    sandbox.start("worker", &format!("{worker} -- sh -c 'echo $TENURE_TOKEN >>tokens; sleep 999'"));
    sandbox.wait_until("the worker, and the founding id", |sandbox| {
        let status = sandbox.sh(&format!("tenure cluster status --json --url {url}"));
        let status = status.and_then(|output| serde_json::from_str::<Value>(&output).ok());
        status.is_some_and(|status| status["founding"].is_string())
            && !sandbox.read("worker/tokens").is_empty()
    });
    for (last_id, pod) in (3..).zip(["tenure-0", "tenure-1", "tenure-2", "tenure-1"]) {
        // The last round is that of a release with `founded=true`.
        if last_id == 6 {
            sandbox.write("settings", &format!("TENURE_JOIN={join_addrs}\n"));
        }
        let started_at = std::time::Instant::now();
        delete_volume(&sandbox, pod);
        // The node gets a new ID when it rejoins.
        sandbox.wait_until("new membership of the pod", |sandbox| {
            let output = sandbox.sh(&format!("tenure cluster status --json --url {url}"));
            let output = output.and_then(|output| serde_json::from_str::<Value>(&output).ok());
            let members =
                output.and_then(|item| item["members"].as_array().cloned()).unwrap_or_default();
            members.iter().any(|item| item["node"] == pod && item["id"].as_u64() > Some(last_id))
        });
        sandbox.wait_until("quorum of pods again", has_all_voters);
        println!("{pod} votes again after {:?}", started_at.elapsed());
    }
    let leader: Value =
        serde_json::from_str(&sandbox.ok(&format!("tenure leader work --json --url {url}")))
            .unwrap();
    assert_eq!(sandbox.read("worker/tokens").trim(), leader["leader"]["token"].to_string());
}

#[test]
fn haproxy_routes_clients_to_the_leader() {
    let Some(mut sandbox) = Sandbox::new() else { return };
    let mut recipe = Recipe::from_title("HAProxy to the leader");
    let config = recipe.take_file("haproxy.cfg");
    let line = recipe.next_block();
    let serve = "#!/bin/sh\nexec /usr/bin/python3 -m http.server 8080 --bind $(cat address)\n";
    sandbox.write("app/serve", serve);
    sandbox.write("proxy/haproxy.cfg", config);
    for (host, address) in HOSTS {
        sandbox.write(&format!("{host}/address"), address);
        sandbox.write(&format!("{host}/who"), host);
        sandbox.start(host, &line.replace("0.0.0.0", address));
    }
    sandbox.start("proxy", "haproxy -f haproxy.cfg");
    let responding_host = |sandbox: &Sandbox| sandbox.sh("curl -sf http://127.0.0.1:8000/who");
    let responds_from = |host: &'static str| {
        move |sandbox: &Sandbox| responding_host(sandbox).as_deref() == Some(host)
    };
    sandbox.wait_until("leader behind the proxy", |sandbox| responding_host(sandbox).is_some());
    let leader = sandbox.ok("tenure leader web -q");
    let (leader, other) = if leader.trim() == "a" { ("a", "b") } else { ("b", "a") };
    sandbox.wait_until("the leader", responds_from(leader));
    sandbox.signal(leader, "TERM");
    sandbox.wait_until("the next leader", responds_from(other));

    // Without the leader health check, clients reach both hosts.
    sandbox.signal(other, "TERM");
    sandbox.signal("proxy", "KILL");
    sandbox.without_tenure();
    let unchecked = config.replace("option httpchk GET /leader", "");
    let unchecked = unchecked.replace("http-check expect status 200", "").replace("port 4040 ", "");
    sandbox.write("proxy/haproxy.cfg", &unchecked);
    HOSTS.iter().for_each(|(host, _)| sandbox.start(host, line));
    sandbox.start("proxy", "haproxy -f haproxy.cfg");
    sandbox.wait_until("one of them", responds_from("a"));
    sandbox.wait_until("the other one", responds_from("b"));
}

#[test]
fn queued_orders_are_processed_once_and_in_order() {
    let Some(mut sandbox) = Sandbox::new() else { return };
    let mut recipe = Recipe::from_title("Partitions of a queue");
    let consumer = recipe.take_file("consume.sh");
    let line = recipe.next_block();
    sandbox.start_redis();
    let handle = "#!/bin/sh\nsleep 0.15\necho \"$1\" >>/srv/done\n";
    sandbox.write("app/handle", handle);
    for (host, _) in HOSTS {
        sandbox.write(&format!("{host}/consume.sh"), consumer);
        sandbox.start(host, line);
    }
    let enqueue = |sandbox: &Sandbox, from: u32| {
        for queue in 0..4 {
            let orders: Vec<_> = (from..from + 3).map(|order| format!("{queue}-{order}")).collect();
            sandbox.ok(&format!("redis-cli -h 10.0.0.9 rpush orders:{queue} {}", orders.join(" ")));
        }
    };
    let done =
        |sandbox: &Sandbox| sandbox.read("done").lines().map(str::to_owned).collect::<Vec<_>>();
    enqueue(&sandbox, 1);
    sandbox.wait_until("all orders", |sandbox| {
        (0..4).all(|queue| sandbox.queue_len(&format!("orders:{queue}")) == 0)
    });
    let leaders =
        (0..4).map(|partition| sandbox.ok(&format!("tenure leader orders/{partition} -q")));
    let leaders: std::collections::BTreeSet<_> = leaders.collect();
    println!("the partitions are led by {leaders:?}");
    // One host is lost between two orders.
    sandbox.signal("a", "KILL");
    enqueue(&sandbox, 4);
    sandbox.wait_until("the rest", |sandbox| {
        (0..4).all(|queue| sandbox.queue_len(&format!("orders:{queue}")) == 0)
    });
    for queue in 0..4 {
        let prefix = format!("{queue}-");
        let orders: Vec<_> =
            done(&sandbox).into_iter().filter(|order| order.starts_with(&prefix)).collect();
        let expected: Vec<_> = (1..=6).map(|order| format!("{queue}-{order}")).collect();
        assert_eq!(orders, expected);
    }

    sandbox.signal("b", "TERM");
    sandbox.without_tenure();
    HOSTS.iter().for_each(|(host, _)| sandbox.start(host, line));
    let next = std::cell::Cell::new(7);
    sandbox.wait_until("an order that is done twice", |sandbox| {
        // Both consumers must read the same order at the same time, which happens eventually.
        if sandbox.queue_len("orders:0") == 0 {
            enqueue(sandbox, next.replace(next.get() + 3));
        }
        let done = done(sandbox);
        let unique: std::collections::BTreeSet<_> = done.iter().collect();
        unique.len() < done.len()
    });
}

#[test]
fn only_the_leader_writes_its_setting() {
    let Some(mut sandbox) = Sandbox::new() else { return };
    let mut recipe = Recipe::from_title("Settings that only the leader writes");
    let block = recipe.next_block();
    let (run, watch) = block.trim().split_once('\n').unwrap();
    sandbox.start("watch", watch);
    sandbox.start("a", run);
    sandbox.wait_until("plan of a", |sandbox| sandbox.log("watch").contains("plan\tof a"));
    let token = sandbox.ok("tenure leader planner").split_whitespace().nth(2).unwrap().to_owned();
    sandbox.start("b", run);
    sandbox.signal("a", "KILL");
    sandbox.wait_until("plan of b", |sandbox| sandbox.log("watch").contains("plan\tof b"));
    // The write that `a` would make if it resumed now.
    let stale_write = format!("TENURE_TOKEN={token} tenure config set plan 'of a, late'");
    assert_safe_eq!(sandbox.sh(&format!("{stale_write} --election planner")), None);
    assert_safe!(!sandbox.log("watch").contains("of a, late"));
    sandbox.ok(&format!("unset TENURE_TOKEN; {}", stale_write.split_once(' ').unwrap().1));
    sandbox.wait_until("unfenced stale write", |sandbox| sandbox.log("watch").contains("late"));
}

#[test]
fn redis_has_the_documented_keys() {
    let Some(mut sandbox) = Sandbox::without_nodes() else { return };
    let page = include_str!("../../../../docs/stores/redis.md");
    let keys = Recipe::from_page(page, "What to watch").next_block();
    sandbox.start_redis();
    let url = "env TENURE_URL=redis://10.0.0.9/5 tenure run billing";
    if !sandbox.ok("tenure run billing --dry-run --url redis://10.0.0.9 2>&1 || :").contains("ttl")
    {
        return crate::support::skip_test("this build of tenure has no Redis support");
    }
    for (host, _) in HOSTS {
        sandbox.start(host, &format!("{url} -- sh -c 'echo works; exec sleep 1000'"));
    }
    let is_working =
        |sandbox: &Sandbox| HOSTS.iter().find(|(host, _)| sandbox.log(host).contains("works"));
    sandbox.wait_until("a leader", |sandbox| is_working(sandbox).is_some());
    let leader = is_working(&sandbox).unwrap().0;
    let output = sandbox.ok(keys);
    let lines: Vec<&str> = output.lines().collect();
    // The lease has one line for its holder and one for the holder's metadata.
    let [lease, .., remaining_ms, token] = lines[..] else { panic!("{output}") };
    assert!(lease.contains(token) && lease.contains(leader), "{output}");
    assert!((1..=5000).contains(&remaining_ms.parse::<u32>().unwrap()), "{output}");
    sandbox.signal("redis", "KILL");
    sandbox
        .wait_until("end of its work", |sandbox| sandbox.log(leader).contains("stopping command"));
}
