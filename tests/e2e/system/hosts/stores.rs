//! Runs each store on simulated hosts, with its default settings.

use std::{path::Path, str::FromStr, time::Duration};

use crate::support::hosts::SimulatedHosts;

/// The host that runs third-party stores.
const SERVER_HOST: usize = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Store {
    /// A node on each of the first three hosts.
    Nodes,
    /// `tenure run --peers`, with an embedded node, on each of the first three hosts.
    Peers,
    Redis,
    /// Redis, with `longest=15s` for all candidates.
    LongRedis,
    /// Three etcd members.
    Etcd,
    ZooKeeper,
    /// Three ZooKeeper servers.
    Ensemble,
    Postgres,
}

impl FromStr for Store {
    type Err = ();

    fn from_str(name: &str) -> Result<Self, ()> {
        Ok(match name {
            "nodes" => Self::Nodes,
            "peers" => Self::Peers,
            "redis" => Self::Redis,
            "long-redis" => Self::LongRedis,
            "etcd" => Self::Etcd,
            "zookeeper" => Self::ZooKeeper,
            "ensemble" => Self::Ensemble,
            "postgres" => Self::Postgres,
            _ => return Err(()),
        })
    }
}

impl Store {
    /// The maximum failover time for a service whose host is lost. etcd rounds to whole seconds,
    /// and ZooKeeper to two-second ticks.
    pub(super) fn failover_bound(self) -> Duration {
        Duration::from_secs(match self {
            Self::Etcd => 6,
            Self::ZooKeeper => 10,
            Self::Ensemble => 13,
            _ => 5,
        })
    }

    /// The longest store outage that a job survives. Redis leases are capped by `longest=`.
    pub(super) fn tolerated_job_outage(self) -> Duration {
        Duration::from_secs(if self == Self::Redis { 6 } else { 10 })
    }

    /// Starts the store's servers, under names that begin with `n`. Returns its URL.
    pub(super) fn start(self, hosts: &mut SimulatedHosts) -> String {
        let ip = SimulatedHosts::ip(SERVER_HOST);
        let endpoints = |port: &str| [1, 2, 3].map(|n| format!("{ip}:{port}{n}")).join(",");
        hosts.sh(SERVER_HOST, "mount -t tmpfs none /mnt");
        match self {
            Self::Nodes | Self::Peers => {
                for host in (1..=3).filter(|_| self == Self::Nodes) {
                    start_node(hosts, host);
                }
                let all =
                    [1, 2, 3].map(|host| format!("{}:7400", SimulatedHosts::ip(host))).join(",");
                format!("tenure://{all}?certs={}", hosts.certificates("ops").display())
            }
            Self::Redis | Self::LongRedis => {
                start_server(hosts, 1, "exec redis-server --dir /mnt --protected-mode no");
                format!("redis://{ip}{}", if self == Self::Redis { "" } else { "?longest=15s" })
            }
            Self::Etcd => {
                (1..=3).for_each(|number| start_server(hosts, number, &etcd_script(&ip, number)));
                format!("etcd://{}", endpoints("237"))
            }
            Self::ZooKeeper => {
                start_server(hosts, 1, &zookeeper_script(1, ""));
                format!("zk://{ip}:2181")
            }
            Self::Ensemble => {
                let all = [1, 2, 3].map(|n| format!("server.{n}={ip}:288{n}:388{n}")).join(" ");
                (1..=3).for_each(|number| {
                    start_server(hosts, number, &zookeeper_script(number, &all));
                });
                format!("zk://{}", endpoints("218"))
            }
            Self::Postgres => {
                start_server(hosts, 1, POSTGRES);
                format!("postgres://postgres@{ip}/postgres?sslmode=disable")
            }
        }
    }
}

/// The node flags for a host, for `tenure node` and `tenure run`.
pub(super) fn node_flags(hosts: &SimulatedHosts, host: usize) -> String {
    let peers = [1, 2, 3].map(|n| format!("n{n}={}:7400", SimulatedHosts::ip(n))).join(",");
    let disk = hosts.disk();
    let certs = hosts.certificates(&format!("n{host}"));
    format!("--peers {peers} --data-dir {}/data --certs {}", disk.display(), certs.display())
}

pub(super) fn start_node(hosts: &mut SimulatedHosts, host: usize) {
    let args = format!("node --id n{host} --http 127.0.0.1:7480 {}", node_flags(hosts, host));
    hosts.start(host, &format!("n{host}"), &args, None);
}

fn start_server(hosts: &mut SimulatedHosts, number: usize, script: &str) {
    hosts.start_program(SERVER_HOST, &format!("n{number}"), Path::new("sh"), "-ec", Some(script));
}

fn etcd_script(ip: &str, number: usize) -> String {
    let all = [1, 2, 3].map(|n| format!("e{n}=http://{ip}:238{n}")).join(",");
    let clients = format!("http://{ip}:237{number}");
    let peers = format!("http://{ip}:238{number}");
    format!(
        "exec etcd --name e{number} --data-dir /mnt/{number} --initial-cluster {all} \
         --listen-client-urls {clients} --advertise-client-urls {clients} \
         --listen-peer-urls {peers} --initial-advertise-peer-urls {peers}"
    )
}

fn zookeeper_script(number: usize, servers: &str) -> String {
    format!(
        "mkdir /mnt/{number}; cd /mnt/{number}; echo {number} >myid
         printf '%s\\n' tickTime=2000 initLimit=10 syncLimit=5 dataDir=$PWD clientPort=218{number} \
         admin.enableServer=false {servers} >zoo.cfg
         exec java -Xmx256m -XX:+UseSerialGC -cp /usr/share/java/zookeeper.jar \
         org.apache.zookeeper.server.quorum.QuorumPeerMain $PWD/zoo.cfg"
    )
}

const POSTGRES: &str = "cd /mnt; bin=$(ls -dv /usr/lib/postgresql/*/bin | tail -n 1)
    user='setpriv --reuid=postgres --regid=postgres --init-groups'
    $user $bin/initdb -D data -U postgres -A trust --no-locale -E UTF8
    echo host all all samenet trust >>data/pg_hba.conf
    exec $user $bin/postgres -D data -h '*' -k /mnt -c dynamic_shared_memory_type=mmap";
