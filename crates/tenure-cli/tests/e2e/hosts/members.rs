//! Three hosts with a wrapper each, and the quorum inside these.

use std::time::Duration;

use serde_json::{Value, json};

use super::faults;
use crate::support::{DEMO, hosts::Hosts};

struct Field {
    hosts: Hosts,
    /// Where each is.
    at: Vec<String>,
}

impl Field {
    fn new() -> Self {
        let at = (1..=3).map(Hosts::ip).collect();
        let mut field = Self { hosts: Hosts::new(3), at };
        for host in 1..=3 {
            field.start(host, "");
        }
        field
    }

    fn start(&mut self, host: usize, more: &str) {
        let peers = (1..).zip(&self.at).map(|(n, ip)| format!("n{n}={ip}:7400"));
        let peers = peers.collect::<Vec<_>>().join(",");
        let (name, work) = (format!("n{host}"), self.hosts.work());
        let words = format!(
            "run {DEMO} --id w{host} --node-id {name} --peers {peers} --data-dir {}/data --certs {} \
             --etcd 127.0.0.1:2379 --http 127.0.0.1:7480 --ttl 2s --stop-timeout 300ms \
             --kill-margin 200ms --events-fd 2 {more} -- sh -c",
            self.hosts.disk().display(),
            self.hosts.certificates(&name).display(),
        );
        self.hosts.start(host, &name, &words, Some(&work));
    }

    fn at(&self, host: usize, words: &str) -> String {
        let certs = self.hosts.certificates("ops").display().to_string();
        format!("{words} --url tenure://{}:7400?certs={certs}", self.at[host - 1])
    }

    fn tenure(&self, host: usize, words: &str) {
        self.hosts.tenure(host, &self.at(host, words));
    }

    /// Waits until the quorum has so many voters, and hears all of them.
    fn is_whole(&self, by: usize) {
        self.hosts.until("quorum of three", || {
            let said = self.hosts.asks(by, &self.at(by, "check"));
            said.contains("3 of 3 voters are heard").then_some(())
        });
    }

    /// A host that does not lead, and another one.
    fn followers(&self) -> (usize, usize) {
        let others = faults::others(3, self.hosts.goes_on(1).host());
        (others[0], others[1])
    }
}

#[test]
fn a_quorum_of_wrappers_has_one_leader_whatever_happens_around_it() {
    let field = Field::new();
    field.hosts.leads_after(0);
    field.is_whole(1);
    let said = field.hosts.asks(1, &field.at(1, "doctor --ttl 2s --json"));
    let sheet: Value = serde_json::from_str(&said).unwrap();
    let bound = Duration::from_millis(sheet["store"]["worst_failover_ms"].as_u64().unwrap());
    faults::take_the_leader_away(&field.hosts, bound);
    faults::disturb_the_network(&field.hosts);

    // Two of three are away, and come back after the third has lost its lease: it, too, leads
    // again.
    let last = field.hosts.goes_on(20);
    let others = faults::others(3, last.host());
    for other in &others {
        field.hosts.plug(*other, "down");
    }
    field.hosts.rests_for(Duration::from_secs(3));
    for other in &others {
        field.hosts.plug(*other, "up");
    }
    let next = field.hosts.leads_after(last.token);
    assert_eq!(field.hosts.goes_on(40).token, next.token, "it resigned as soon as it was elected");
}

#[test]
fn a_vote_that_was_lost_comes_back() {
    let mut field = Field::new();
    field.hosts.leads_after(0);
    field.is_whole(1);

    // A full disk stops the node, and the wrapper goes on; there is room again, and so is the vote.
    let (host, other) = field.followers();
    let (name, disk) = (format!("n{host}"), field.hosts.disk().display().to_string());
    field.hosts.sh(host, &format!("cat /dev/zero >{disk}/rubbish 2>/dev/null || true"));
    let value = "x".repeat(20_000);
    field.hosts.until("full disk", || {
        field.tenure(other, &format!("config set big {value}"));
        field.hosts.said(&name).contains("vote_missing").then_some(())
    });
    assert!(field.hosts.said(&name).contains("disk full"), "{}", field.hosts.said(&name));
    // A kubelet that started the process again would end a healthy command, and make no room.
    let probe = "curl -s -m 10 -o /dev/null -w '%{http_code}' 127.0.0.1:7480/livez";
    assert_eq!(field.hosts.sh(host, probe), "200");
    field.hosts.sh(host, &format!("rm {disk}/rubbish"));
    field.hosts.says(&name, "vote_back");
    field.is_whole(other);
    // Clients of etcd find it at the same port, with what was written meanwhile.
    let ask = "curl -s -m 10 127.0.0.1:2379/v3/kv/range -d '{\"key\": \"Ymln\"}' || :";
    field.hosts.until("port for clients of etcd", || {
        field.hosts.sh(host, ask).contains("\"kvs\"").then_some(())
    });
    // And so do browsers, which are shown this node and no other.
    let (ask, own) = ("curl -s -m 10 127.0.0.1:7480/v1/cluster || :", json!(name));
    field.hosts.until("port for HTTP", || {
        let said = serde_json::from_str::<Value>(&field.hosts.sh(host, ask));
        said.is_ok_and(|said| said["node"] == own).then_some(())
    });

    // The node's data is lost: it says what to do, and that helps.
    let token = field.hosts.goes_on(1).token;
    field.hosts.end(host, &name, "KILL");
    field.hosts.sh(host, &format!("rm -r {disk}/data"));
    field.start(host, "");
    field.hosts.says(&name, "tenure node --join");
    field.hosts.end(host, &name, "TERM");
    field.hosts.sh(host, &format!("rm -r {disk}/data"));
    field.start(host, "--join");
    field.is_whole(other);

    // Another address: the host that moved says so, with a list that only it was given.
    field.hosts.end(host, &name, "TERM");
    field.at[host - 1] = Hosts::ip(host + 30);
    field.hosts.place_at(host, &field.at[host - 1]);
    field.start(host, "");
    field.is_whole(other);
    assert!(field.hosts.goes_on(1).token >= token);
}
