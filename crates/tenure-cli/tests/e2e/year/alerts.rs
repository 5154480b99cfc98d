//! The real Prometheus with the rules that are shipped, for which a minute lasts a second and a half.

use std::{fs, process::Command, thread::sleep};

use rustix::process::Signal;

use super::fleet::Fleet;
use crate::support::{
    ports::free_address,
    process::Process,
    prometheus::{MINUTE, Prometheus},
    wrapper::{MEEK, Wrapper},
};

const NODES: [&str; 3] = ["n1", "n2", "n3"];

/// The ports of all nodes, and these.
fn targets<'a>(fleet: &'a Fleet, workers: &'a [String]) -> Vec<&'a str> {
    let nodes = fleet.machines.values().map(|machine| &machine.http);
    nodes.chain(workers).map(String::as_str).collect()
}

fn end(instance: &mut Wrapper) {
    instance.process.ask_to_stop(Signal::TERM);
    assert_eq!(instance.process.exit_code(), 143, "{}", instance.process.stderr());
}

/// The three steps of the manual. Whoever connects makes a node look at its files.
fn change_the_ca(fleet: &Fleet) {
    let everybody_trusts = |authorities: &str| {
        for name in ["", "n1", "n2", "n3", "ops"] {
            fs::write(fleet.certificates(name).join("ca.crt"), authorities).unwrap();
        }
        fleet.is_whole();
    };
    fleet.certs("init --renew");
    let both = fs::read_to_string(fleet.certificates("ca.crt")).unwrap();
    everybody_trusts(&both);
    fleet.certs("issue --renew n1 n2 n3");
    fleet.certs("issue --renew --client ops");
    fleet.is_whole();
    everybody_trusts(both.split_inclusive("-----END CERTIFICATE-----\n").next().unwrap());
}

/// Each of three hosts has a node and an instance of `web`.
#[test]
fn a_calm_week_raises_no_alert() {
    let mut fleet = Fleet::certified();
    crate::work_views::wait_for_work_reports(&|words| fleet.tenure(words));
    let ports = [(); 3].map(|()| free_address());
    let web = |fleet: &Fleet, host: usize| {
        let words = format!("--forever --http {}", ports[host]);
        let instance = fleet.wrapper("web", &format!("w{host}"), &words, MEEK);
        fleet.journal.wait(0, "a place in the queue", |line| {
            line.run == instance.process.pid()
                && ["standby", "elected"].contains(&line.event.as_str())
        });
        instance
    };
    let mut instances = [0, 1, 2].map(|host| web(&fleet, host));
    let mailer = fleet.service("mailer", "");
    let prometheus = Prometheus::start(&targets(&fleet, &ports), &[], fleet.path());

    // Each night a job runs on five hosts, and one host reboots for some minutes.
    for (host, node) in NODES.into_iter().enumerate() {
        let words = format!("--once-per night-{host} --expect-every 26h -q --wait 12h");
        let jobs =
            ["a", "b", "c", "d", "e"].map(|id| fleet.wrapper("nightly", id, &words, "sleep 1"));
        for mut job in jobs {
            assert_eq!(job.process.exit_code(), 0, "{}", job.process.stderr());
        }
        fleet.tenure("lock import -- true").ok();
        end(&mut instances[host]);
        fleet.stop(node);
        sleep(MINUTE * 4);
        fleet.start(node);
        instances[host] = web(&fleet, host);
        fleet.is_whole();
    }
    // An upgrade in the worst order: always that one is restarted which leads.
    for _ in 0..4 {
        let leader = fleet.is_whole()["quorum_leader"].as_str().unwrap().to_owned();
        fleet.restart(&leader);
        let leader = fleet.tenure("leader web -q --wait 25s").ok().out;
        let host: usize = leader.trim().trim_start_matches('w').parse().unwrap();
        end(&mut instances[host]);
        instances[host] = web(&fleet, host);
    }
    change_the_ca(&fleet);

    prometheus.comes_to_rest();
    fleet.was_never_stopped(&mailer);
    assert_eq!(prometheus.ever("firing"), [""; 0]);
    // Prometheus did see it all.
    let pending = prometheus.ever("pending");
    assert!(pending.iter().any(|alert| alert == "NodeDown"), "{pending:?}");
}

/// Gives a node or a client a certificate that was issued 360 days ago, for a year.
fn issue_long_ago(fleet: &Fleet, kind: &str, name: &str) {
    let (place, fresh) = (fleet.certificates(name), fleet.path().join("fresh"));
    [&place, &fresh].into_iter().for_each(|dir| fs::create_dir_all(dir).unwrap());
    let words = format!(
        "-f -360d openssl req -x509 -config /dev/null -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes \
         -days 365 -subj /CN={name} -addext subjectAltName=URI:tenure:{kind}:{name} \
         -addext extendedKeyUsage=clientAuth,serverAuth -CA ../certs/ca.crt -CAkey ../certs/ca.key \
         -keyout tls.key -out tls.crt"
    );
    let made = Command::new("faketime").args(words.split_whitespace()).current_dir(&fresh).output();
    assert!(made.as_ref().unwrap().status.success(), "{made:?}");
    fs::copy(fleet.certificates("ca.crt"), place.join("ca.crt")).unwrap();
    for file in ["tls.key", "tls.crt"] {
        fs::rename(fresh.join(file), place.join(file)).unwrap();
    }
}

#[test]
fn each_real_loss_raises_an_alert() {
    let mut fleet = Fleet::certified();
    let port = free_address();
    issue_long_ago(&fleet, "client", "old");
    let old = fleet.url_of(&NODES, "old");
    let billing = fleet.service("billing", &format!("--url {old} --on-lost standby --http {port}"));
    let mut web = fleet.service("web", "");
    let prometheus = Prometheus::start(&targets(&fleet, &[]), &[&port], fleet.path());
    // A service that ends again and again.
    let mut again = Command::new("sh");
    again.args(["-c", "while \"$0\" run crashes -q --url \"$1\" -- sleep 1; do :; done"]);
    again.args([env!("CARGO_BIN_EXE_tenure"), &fleet.url]);
    let crashes =
        Process::start("crashes", again, &fleet.path().join("crashes.log"), &fleet.journal);

    // Certificates that end in five days. The service says it once, and so does a job.
    let (said, advice) = (billing.process.stderr(), "tenure certs issue --renew --client old");
    assert_eq!(said.matches(advice).count(), 1, "{said}");
    assert!(fleet.tenure("run job --once-per v1 -- true").url(&old).ok().err.contains(advice));
    prometheus.alerts("ClientCertificateEndsSoon", "client=\"old\"");
    assert!(
        fleet.tenure("cluster status").ok().out.contains("certificate of client old expires in")
    );
    assert!(fleet.tenure("check").run().expect(1).out.contains("certificate of client old"));
    fleet.certs("issue --renew --client old");
    issue_long_ago(&fleet, "node", "n1");
    // The next night's job.
    fleet.tenure("run job --once-per v2 -- true").url(&old).ok();
    prometheus.alerts("CertificateEndsSoon", "");

    // A machine is lost for good.
    fleet.kill("n3");
    prometheus.alerts("NodeDown", &format!("instance=\"{}\"", fleet.machines["n3"].http));
    prometheus.alerts("QuorumOneFailureFromLoss", "");
    prometheus.alerts("ElectionFlapping", "election=\"crashes\"");
    drop(crashes);

    // Meanwhile the service has taken its new certificate over.
    prometheus.is_silent("ClientCertificateEndsSoon", "");
    fleet.was_never_stopped(&billing);

    // More names than have numbers of their own, and then the last instance of a service is gone.
    fleet.finishes_jobs(600);
    web.process.kill();
    prometheus.alerts("ElectionLeaderless", "election=\"web\"");
    let _next = fleet.wrapper("web", "next", "", MEEK);
    prometheus.is_silent("ElectionLeaderless", "election=\"web\"");

    fleet.kill("n2");
    prometheus.alerts("QuorumLost", "");
    fleet.kill("n1");
    prometheus.alerts("StoreUnreachable", &format!("instance=\"{port}\""));
}
