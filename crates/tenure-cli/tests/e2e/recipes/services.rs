//! Services of which one instance works, and what only that one may do.

use std::path::PathBuf;

use serde_json::Value;

use super::{page::Recipe, stage::Stage};

const HOSTS: [(&str, &str); 2] = [("a", "10.0.0.11"), ("b", "10.0.0.12")];

/// A file of this repository.
fn tracked(file: &str) -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("../..").join(file)
}

/// What a file for Kubernetes describes.
fn described(stage: &Stage, file: &str) -> Vec<Value> {
    let read =
        "import json, sys, yaml; print(json.dumps(list(yaml.safe_load_all(open(sys.argv[1])))))";
    let parsed = stage.ok(&format!("/usr/bin/python3 -c '{read}' {}", tracked(file).display()));
    serde_json::from_str(&parsed).unwrap()
}

/// Words of a container, as a line for a shell.
fn line(words: &Value) -> String {
    let quoted = |word: &Value| format!("'{}'", word.as_str().unwrap().replace('\'', "'\\''"));
    words.as_array().into_iter().flatten().map(quoted).collect::<Vec<_>>().join(" ")
}

/// The container of a Deployment: its command, as a line for a shell.
fn container(stage: &Stage, file: &str) -> (String, Value) {
    let all = described(stage, file);
    let kind = |it: &&Value| ["Deployment", "StatefulSet"].iter().any(|kind| it["kind"] == *kind);
    let one = all.iter().find(kind).unwrap();
    let container = &one["spec"]["template"]["spec"]["containers"][0];
    (line(&container["command"]), container.clone())
}

/// There is no Kubernetes here. What it would start and ask is started and asked as the files say.
#[test]
fn one_pod_of_two_works() {
    let Some(mut stage) = Stage::without_certificates() else { return };
    let mut recipe = Recipe::of("A Kubernetes Deployment");
    let files: Vec<_> =
        recipe.typed().split_whitespace().filter(|it| it.ends_with(".yaml")).collect();
    let [quorum, worker] = files[..] else { panic!("two files in {files:?}") };
    let (_, node) = container(&stage, quorum);
    assert_eq!(node["args"][0], "node");
    let (command, worker) = container(&stage, worker);
    let names = (1..=3).map(|host| format!("10.0.0.{host} tenure-{}.tenure\n", host - 1));
    stage.write("ops/names", &names.collect::<String>());
    stage.ok("cat /etc/hosts names >hosts; mount --bind hosts /etc/hosts");
    for (pod, address) in HOSTS {
        // Each pod has an address of its own.
        stage.start(pod, &command.replace("[::]", address));
    }
    let works = |stage: &Stage, pod: &str| stage.log(pod).contains(" works");
    stage.until("a pod that works", |stage| HOSTS.iter().any(|(pod, _)| works(stage, pod)));
    for probe in ["livenessProbe", "readinessProbe"] {
        let path = worker[probe]["httpGet"]["path"].as_str().unwrap();
        let port = worker["ports"][0]["containerPort"].as_u64().unwrap();
        for (pod, address) in HOSTS {
            stage.until(&format!("{probe} of {pod}"), |stage| {
                stage.sh(&format!("curl -sf http://{address}:{port}{path}")).is_some()
            });
        }
    }
    let of = |wanted: bool| HOSTS.iter().find(|(pod, _)| works(&stage, pod) == wanted);
    let (leader, other) = (of(true).unwrap().0, of(false).expect("one waits").0);
    stage.signal(leader, "TERM");
    stage.until("work of the other pod", |stage| works(stage, other));

    stage.without_tenure();
    let replicas = ["c", "d"];
    replicas.iter().for_each(|pod| stage.start(pod, &command));
    stage.until("work of both", |stage| replicas.iter().all(|pod| works(stage, pod)));
}

/// All pods are started with the same words, so what a node does that has an empty volume is a setting.
#[test]
fn a_pod_of_the_quorum_that_lost_its_volume_joins_again() {
    let Some(mut stage) = Stage::without_certificates() else { return };
    let file = "packaging/kubernetes/quorum.yaml";
    let all = described(&stage, file);
    let settings = all.iter().find(|it| it["kind"] == "ConfigMap").unwrap();
    let founds = settings["data"]["TENURE_PEERS"].as_str().unwrap();
    let text = std::fs::read_to_string(tracked(file)).unwrap();
    let joins = text.split_once("#TENURE_JOIN: ").unwrap().1.lines().next().unwrap();
    let (_, node) = container(&stage, file);
    let mut variables = node["env"].as_array().unwrap().iter();
    let url = variables.find(|it| it["name"] == "TENURE_URL").unwrap()["value"].as_str().unwrap();

    let pods = [("tenure-0", "10.0.0.9"), ("tenure-1", "10.0.0.11"), ("tenure-2", "10.0.0.12")];
    let names = pods.map(|(pod, address)| format!("{address} {pod}.tenure\n")).concat();
    stage.write("ops/names", &names);
    stage.ok("cat /etc/hosts names >hosts; mount --bind hosts /etc/hosts");
    stage.write("settings", &format!("TENURE_PEERS={founds}\n"));
    let volume = |text: &str, pod: &str| text.replace("/data", &format!("/srv/{pod}/data"));
    for (pod, address) in pods {
        let words = volume(&line(&node["args"]), pod);
        let words = words.replace("$(POD)", pod).replace("[::]", address);
        let deleted = "if [ -e lost ]; then rm -rf data lost; fi";
        let script = format!("echo $$ >node.pid\n{deleted}\nexec env $(cat /srv/settings) tenure");
        stage.write(&format!("{pod}/node"), &format!("#!/bin/sh\n{script} {words}\n"));
        // As a kubelet does.
        stage.start(pod, "sh -c 'until ./node; do sleep 0.1; done'");
    }
    let url = volume(url, "tenure-0");
    let is_whole = |stage: &Stage| {
        let said = stage.sh(&format!("tenure check --url {url}"));
        said.is_some_and(|said| said.contains("3 of 3 voters"))
    };
    stage.until("quorum of pods", is_whole);

    let lose = |stage: &Stage, pod: &str| {
        stage.ok(&format!("cd /srv/{pod}; touch lost; kill -KILL $(cat node.pid) || :"));
    };
    // While the setting is still that of founders, what it writes there is of no use.
    lose(&stage, "tenure-2");
    stage.until("refusal of a founder that has forgotten", |stage| {
        stage.log("tenure-2").contains("must not vote")
    });
    stage.write("settings", &format!("TENURE_JOIN={joins}\n"));
    for pod in ["tenure-2", "tenure-1"] {
        lose(&stage, pod);
        // The pod's node has another number once it has joined anew.
        stage.until("place of the pod", |stage| {
            let said = stage.sh(&format!("tenure cluster status --json --url {url}"));
            let said = said.and_then(|said| serde_json::from_str::<Value>(&said).ok());
            let members = said.and_then(|it| it["members"].as_array().cloned()).unwrap_or_default();
            members.iter().any(|it| it["node"] == pod && it["id"].as_u64() > Some(3))
        });
        stage.until("quorum of pods again", is_whole);
    }
}

#[test]
fn haproxy_brings_clients_to_the_leader() {
    let Some(mut stage) = Stage::new() else { return };
    let mut recipe = Recipe::of("HAProxy to the leader");
    let config = recipe.file("haproxy.cfg");
    let line = recipe.typed();
    let serve = "#!/bin/sh\nexec /usr/bin/python3 -m http.server 8080 --bind $(cat address)\n";
    stage.write("app/serve", serve);
    stage.write("proxy/haproxy.cfg", config);
    for (host, address) in HOSTS {
        stage.write(&format!("{host}/address"), address);
        stage.write(&format!("{host}/who"), host);
        stage.start(host, &line.replace("0.0.0.0", address));
    }
    stage.start("proxy", "haproxy -f haproxy.cfg");
    let who = |stage: &Stage| stage.sh("curl -sf http://127.0.0.1:8000/who");
    let is = |host: &'static str| move |stage: &Stage| who(stage).as_deref() == Some(host);
    stage.until("leader behind the proxy", |stage| who(stage).is_some());
    let leader = stage.ok("tenure leader web -q");
    let (leader, other) = if leader.trim() == "a" { ("a", "b") } else { ("b", "a") };
    stage.until("the leader", is(leader));
    stage.signal(leader, "TERM");
    stage.until("the next leader", is(other));

    // Without the question who leads, clients reach both.
    stage.signal(other, "TERM");
    stage.signal("proxy", "KILL");
    stage.without_tenure();
    let ignorant = config.replace("option httpchk GET /leader", "");
    let ignorant = ignorant.replace("http-check expect status 200", "").replace("port 4040 ", "");
    stage.write("proxy/haproxy.cfg", &ignorant);
    HOSTS.iter().for_each(|(host, _)| stage.start(host, line));
    stage.start("proxy", "haproxy -f haproxy.cfg");
    stage.until("one of them", is("a"));
    stage.until("the other one", is("b"));
}

#[test]
fn each_order_of_a_queue_is_done_once_and_in_its_place() {
    let Some(mut stage) = Stage::new() else { return };
    let mut recipe = Recipe::of("Partitions of a queue");
    let consumer = recipe.file("consume.sh");
    let line = recipe.typed();
    stage.start_redis();
    let handle = "#!/bin/sh\nsleep 0.15\necho \"$1\" >>/srv/done\n";
    stage.write("app/handle", handle);
    for (host, _) in HOSTS {
        stage.write(&format!("{host}/consume.sh"), consumer);
        stage.start(host, line);
    }
    let put = |stage: &Stage, from: u32| {
        for queue in 0..4 {
            let orders: Vec<_> = (from..from + 3).map(|order| format!("{queue}-{order}")).collect();
            stage.ok(&format!("redis-cli -h 10.0.0.9 rpush orders:{queue} {}", orders.join(" ")));
        }
    };
    let done = |stage: &Stage| stage.read("done").lines().map(str::to_owned).collect::<Vec<_>>();
    put(&stage, 1);
    stage.until("all orders", |stage| {
        (0..4).all(|queue| stage.queued(&format!("orders:{queue}")) == 0)
    });
    let leaders = (0..4).map(|partition| stage.ok(&format!("tenure leader orders/{partition} -q")));
    let leaders: std::collections::BTreeSet<_> = leaders.collect();
    println!("the partitions are led by {leaders:?}");
    // One host is lost between two orders.
    stage.signal("a", "KILL");
    put(&stage, 4);
    stage.until("the rest", |stage| {
        (0..4).all(|queue| stage.queued(&format!("orders:{queue}")) == 0)
    });
    for queue in 0..4 {
        let own = format!("{queue}-");
        let orders: Vec<_> =
            done(&stage).into_iter().filter(|order| order.starts_with(&own)).collect();
        let wanted: Vec<_> = (1..=6).map(|order| format!("{queue}-{order}")).collect();
        assert_eq!(orders, wanted);
    }

    stage.signal("b", "TERM");
    stage.without_tenure();
    HOSTS.iter().for_each(|(host, _)| stage.start(host, line));
    let next = std::cell::Cell::new(7);
    stage.until("an order that is done twice", |stage| {
        // Both must look at the same one at the same time: sooner or later they do.
        if stage.queued("orders:0") == 0 {
            put(stage, next.replace(next.get() + 3));
        }
        let done = done(stage);
        let unique: std::collections::BTreeSet<_> = done.iter().collect();
        unique.len() < done.len()
    });
}

#[test]
fn only_the_leader_writes_its_setting() {
    let Some(mut stage) = Stage::new() else { return };
    let mut recipe = Recipe::of("Settings that only the leader writes");
    let typed = recipe.typed();
    let (run, watch) = typed.trim().split_once('\n').unwrap();
    stage.start("watch", watch);
    stage.start("a", run);
    stage.until("plan of a", |stage| stage.log("watch").contains("plan\tof a"));
    let token = stage.ok("tenure leader planner").split_whitespace().nth(2).unwrap().to_owned();
    stage.start("b", run);
    stage.signal("a", "KILL");
    stage.until("plan of b", |stage| stage.log("watch").contains("plan\tof b"));
    // What a would write if it woke up now.
    let late = format!("TENURE_TOKEN={token} tenure config set plan 'of a, late'");
    assert_eq!(stage.sh(&format!("{late} --election planner")), None);
    assert!(!stage.log("watch").contains("late"));
    stage.ok(&format!("unset TENURE_TOKEN; {}", late.split_once(' ').unwrap().1));
    stage.until("the damage", |stage| stage.log("watch").contains("late"));
}

#[test]
fn redis_has_the_keys_that_its_page_names() {
    let Some(mut stage) = Stage::without_nodes() else { return };
    let page = include_str!("../../../../../docs/stores/redis.md");
    let keys = Recipe::on(page, "What to watch").typed();
    stage.start_redis();
    let url = "env TENURE_URL=redis://10.0.0.9 tenure run billing";
    if !stage.ok("tenure run billing --dry-run --url redis://10.0.0.9 2>&1 || :").contains("ttl") {
        return crate::support::cannot("this build of tenure knows no Redis");
    }
    for (host, _) in HOSTS {
        stage.start(host, &format!("{url} -- sh -c 'echo works; exec sleep 1000'"));
    }
    let works = |stage: &Stage| HOSTS.iter().find(|(host, _)| stage.log(host).contains("works"));
    stage.until("a leader", |stage| works(stage).is_some());
    let leader = works(&stage).unwrap().0;
    let said = stage.ok(keys);
    let lines: Vec<&str> = said.lines().collect();
    // The lease has a line for its holder, and one for what the holder says of itself.
    let [lease, .., left, token] = lines[..] else { panic!("{said}") };
    assert!(lease.contains(token) && lease.contains(leader), "{said}");
    assert!((1..=5000).contains(&left.parse::<u32>().unwrap()), "{said}");
    stage.signal("redis", "KILL");
    stage.until("end of its work", |stage| stage.log(leader).contains("stops the command"));
}
