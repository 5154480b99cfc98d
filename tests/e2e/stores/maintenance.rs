//! Routine maintenance of each store: new certificates and passwords, monitoring users, backups.

use std::{fs, path::Path, process::Command, sync::Arc};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use tenure_testkit::{
    proxy::Proxy,
    servers::{Etcd, Kubernetes, Postgres, Redis, Server, ZooKeeper, free_port},
};

use super::conformance::{reading_commands_work, service_works_through_rotation, shell};
use crate::support::{
    journal::Journal,
    process::{Process, program},
    tenure,
    wrapper::{SLEEPER, Wrapper},
};

fn tls_url(scheme: &str, proxy: &Proxy, dir: &Path) -> String {
    let files = format!("ca={0}/ca.crt&cert={0}/client.crt&key={0}/client.key", dir.display());
    format!("{scheme}://127.0.0.1:{}?{files}", proxy.port())
}

#[test]
fn etcd_rotation_reader_and_restore() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let [tls_port, port, peer_port] = [(); 3].map(|()| free_port().unwrap());
    let clients = format!("https://127.0.0.1:{tls_port},http://127.0.0.1:{port}");
    let peer = format!("http://127.0.0.1:{peer_port}");
    let args = format!(
        "--listen-client-urls {clients} --advertise-client-urls {clients} --listen-peer-urls {peer} \
         --initial-advertise-peer-urls {peer} --initial-cluster default={peer} --bcrypt-cost 4 \
         --cert-file server.crt --key-file server.key --trusted-ca-file ca.crt --client-cert-auth"
    );
    let proxy = Proxy::start(tls_port).unwrap();
    let mut server = None;
    let mut restart = |data_dir| {
        drop(server.take());
        let mut etcd = Command::new("etcd");
        etcd.args(args.split(' ')).args(["--data-dir", data_dir]).current_dir(dir);
        server = Some(Server::start(&mut etcd, "etcd-server", &dir.join("log")).unwrap());
    };
    // etcd reads its CA only when it starts.
    service_works_through_rotation(dir, &tls_url("etcds", &proxy, dir), &proxy, || restart("data"));
    for command in [
        "user add root:secret",
        "user grant-role root root",
        "user add reader:secret",
        "role add reads",
        "role grant-permission reads read --prefix=true tenure/",
        "user grant-role reader reads",
        "auth enable",
    ] {
        Etcd::ctl(port, &command.split(' ').collect::<Vec<_>>()).unwrap();
    }
    let url = |user| format!("etcd://{user}:secret@127.0.0.1:{port}");
    reading_commands_work(&url("root"), &url("reader"));
    tenure("doctor").url(&url("reader")).run().assert_error(&["readwrite"]);

    // Regression: a restored etcd never responded to requests with a token from before.
    let ctl = format!("ETCDCTL_API=3 etcdctl --endpoints 127.0.0.1:{port} --user root:secret");
    let cluster = format!("--initial-advertise-peer-urls {peer} --initial-cluster default={peer}");
    shell(dir, &format!("{ctl} snapshot save backup"));
    shell(dir, &format!("{ctl} snapshot restore backup --data-dir restored {cluster}"));
    let journal = Arc::default();
    let service = Wrapper::spawn(
        dir,
        &journal,
        "w1",
        "web",
        &format!("--forever --ttl 3s --url {}", url("root")),
        SLEEPER,
    );
    service.wait_for("elected");
    let position = journal.position();
    restart("restored");
    service.wait_from(position, "elected");
}

/// Regression: revisions from before the restore made processes ignore the store for good.
#[test]
fn services_and_observers_follow_a_restored_etcd() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let [port, peer_port] = [(); 2].map(|()| free_port().unwrap());
    let [client, peer] = [port, peer_port].map(|port| format!("http://127.0.0.1:{port}"));
    let cluster = format!("--initial-advertise-peer-urls {peer} --initial-cluster default={peer}");
    let start_etcd = |data_dir| {
        let args = format!(
            "--listen-client-urls {client} --advertise-client-urls {client} \
             --listen-peer-urls {peer} {cluster} --data-dir {data_dir}"
        );
        let mut etcd = Command::new("etcd");
        etcd.args(args.split(' ')).current_dir(dir);
        Server::start(&mut etcd, "etcd-server", &dir.join("log")).unwrap()
    };
    let server = start_etcd("data");
    let ctl = format!("ETCDCTL_API=3 etcdctl --endpoints {client}");
    let write = |count| shell(dir, &format!("for n in $(seq {count}); do {ctl} put k v; done"));
    write(1);
    shell(dir, &format!("{ctl} snapshot save backup"));
    shell(dir, &format!("{ctl} snapshot restore backup --data-dir restored {cluster}"));
    write(50);

    let journal: Arc<Journal> = Arc::default();
    let mut watch = program();
    watch.args(["watch", "web", "--json", "--url", &client]);
    let watch = Process::start("watch", watch, &dir.join("watch.log"), &journal);
    let sees_leader = |from, id: &str| {
        journal.wait(from, &format!("the observer sees {id}"), |line| {
            line.pid == watch.pid() && line.body["leader"]["id"] == id
        });
    };
    let args = format!("--forever --ttl 3s --url {client}");
    let start = |id| Wrapper::spawn(dir, &journal, id, "web", &args, SLEEPER);
    let mut first = start("first");
    sees_leader(0, "first");
    let standby = start("standby");
    standby.wait_for("standby");

    // The standby must queue behind another leader at the restored store.
    standby.process.signal(Signal::STOP);
    let supervisor = Pid::from_raw(standby.supervisor_pid().try_into().unwrap()).unwrap();
    kill_process(supervisor, Signal::STOP).unwrap();
    drop(server);
    first.process.kill();
    let _server = start_etcd("restored");
    let second = start("second");
    second.wait_for("elected");
    let position = journal.position();
    standby.process.signal(Signal::CONT);
    kill_process(supervisor, Signal::CONT).unwrap();
    sees_leader(0, "second");
    second.process.request_stop(Signal::TERM);
    standby.wait_from(position, "elected");
    sees_leader(position, "standby");
}

#[test]
fn redis_rotation_reader_and_backup() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let redis = Redis::start(dir, &["save", "", "repl-diskless-sync-delay", "0"]).unwrap();
    let cli = |command: &str| redis.cli(&command.split(' ').collect::<Vec<_>>()).unwrap();
    let url = format!("{}?longest=3s", redis.url());
    tenure("ls").url(&url).ok();
    assert_eq!(cli("DBSIZE"), "0");

    let port = free_port().unwrap();
    let proxy = Proxy::start(port).unwrap();
    service_works_through_rotation(
        dir,
        &(tls_url("rediss", &proxy, dir) + "&longest=3s"),
        &proxy,
        || {
            let files = "tls-cert-file server.crt tls-key-file server.key tls-ca-cert-file ca.crt";
            assert_eq!(cli(&format!("CONFIG SET {files} tls-port {port}")), "OK");
        },
    );
    let rights = "~{tenure}:* &{tenure}:* +@read +@pubsub +@connection -@dangerous \
                  -@scripting +eval +evalsha +script|load +info +time";
    cli(&format!("ACL SETUSER reader on >secret {rights}"));
    reading_commands_work(&url, &url.replace("://", "://reader:secret@"));

    tenure("run nightly --ttl 3s -- true")
        .url(&url.replace("://", "://reader:secret@"))
        .run()
        .expect(125);

    // Regression: a backup changes the replication id, and the job gave up during the wait for that.
    cli(&format!("--rdb {}/backup.rdb", dir.display()));
    tenure("run nightly --no-wait --timeout 2s -- true").url(&url).ok();
}

#[test]
fn postgres_rotation_reader_and_channel_binding() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let mut server = Postgres::start(&[]).unwrap();
    let data = server.sql("SHOW data_directory").unwrap();
    for statement in [
        "CREATE ROLE app LOGIN SUPERUSER PASSWORD 'secret'; CREATE ROLE reader LOGIN PASSWORD 'secret'",
        "ALTER SYSTEM SET ssl = on",
        "ALTER SYSTEM SET ssl_ca_file = 'ca.crt'",
    ] {
        server.sql(statement).unwrap();
    }
    let rules = "hostssl all app all scram-sha-256 clientcert=verify-ca\n\
                 host all reader all scram-sha-256\nhost all postgres all trust\n";
    fs::write(format!("{data}/pg_hba.conf"), rules).unwrap();
    let install = |server: &mut Postgres| {
        shell(dir, &format!("install -m 600 -o $(stat -c %u {data}) server.* ca.crt {data}"));
        shell(dir, "echo '*:*:*:app:secret' >pgpass; chmod 600 pgpass");
        server.stop();
        server.restart().unwrap();
    };
    let proxy = Proxy::start(server.port()).unwrap();
    let address = format!("127.0.0.1:{}/postgres", proxy.port());
    let url = format!(
        "postgres://app@{address}?sslmode=verify-full&sslrootcert={0}/ca.crt\
         &sslcert={0}/client.crt&sslkey={0}/client.key&passfile={0}/pgpass",
        dir.display()
    );
    service_works_through_rotation(dir, &url, &proxy, || install(&mut server));

    // Regression: only the error of the fallback without TLS was shown.
    let without_certificate = format!("postgres://app:secret@{address}?sslmode=prefer");
    tenure("ls").url(&without_certificate).run().assert_error(&["valid client certificate"]);

    let reader = format!("postgres://reader:secret@{address}?sslmode=require");
    server.sql("GRANT SELECT ON tenure_lease, tenure_lease_line TO reader").unwrap();
    let advice = tenure("jobs rotated").url(&reader).run().out;
    let grant = advice[advice.find("GRANT SELECT ON").expect(&advice)..].split(';').next();
    server.sql(grant.unwrap()).unwrap();
    reading_commands_work(&url, &reader);

    let ls_with_binding = |url| tenure("ls").url(url).env("PGCHANNELBINDING", "require").run();
    ls_with_binding(&reader).expect(0);
    let without_password = server.url();
    ls_with_binding(&without_password)
        .expect(5)
        .assert_error(&["scram-sha-256", "PGCHANNELBINDING"]);
    // Regression: a self-signed certificate was refused without advice.
    shell(
        dir,
        "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=db -keyout server.key -out server.crt",
    );
    install(&mut server);
    let jdbc = format!("jdbc:postgresql://{address}?user=reader&password=secret&ssl=true");
    tenure("ls").url(&jdbc).run().expect(5).assert_error(&["self-signed", "sslrootcert="]);
    // The handshake of a server with an X.509 v1 certificate cannot be verified.
    shell(dir, "cp client.crt server.crt; cp client.key server.key");
    install(&mut server);
    tenure("ls").url(&reader).ok();
    ls_with_binding(&reader).expect(5).assert_error(&["X.509 v1"]);
}

/// The server's sessions are shorter than a reader's default ttl.
#[test]
fn zookeeper_reader_and_new_password() {
    let dir = tempfile::tempdir().unwrap();
    let dir = dir.path();
    let server = ZooKeeper::start(dir, 1).unwrap();
    let url = |login| format!("zk://{login}@{}/jobs", server.hosts());
    // If this created the path, the candidates would have no access to it.
    tenure("jobs").url(&url("reader:secret")).ok();
    let start = |id, login| {
        let args = format!("--forever --ttl 3s --url {}", url(login));
        Wrapper::spawn(dir, &Arc::default(), id, "web", &args, SLEEPER)
    };
    let mut old = start("old", "app:old");
    old.wait_for("elected");
    tenure("ls").url(&url("reader:secret")).run().expect(5);
    let script = format!(
        "hash=$(printf reader:secret | openssl sha1 -binary | base64)
         printf '%s\\n' 'addauth digest app:old' 'addauth digest app:new' \
             \"setAcl -R /jobs auth::cdrwa,digest:reader:$hash:r\" quit |
         /usr/share/zookeeper/bin/zkCli.sh -server {}",
        server.hosts()
    );
    shell(dir, &script);
    reading_commands_work(&url("app:old"), &url("reader:secret"));
    let new = start("new", "app:new");
    new.wait_for("standby");
    old.process.kill();
    new.wait_for("elected");
    assert!(tenure("leader web").url(&url("app:old")).ok().out.contains("new"));
    tenure("run report --once-per v2 --ttl 3s -- true").url(&url("app:new")).ok();
}

/// Replaces the server's certificates, so no other scenario can follow.
pub(super) fn kubernetes_reader_and_rotation(server: &Kubernetes) {
    server.kubectl("create role reads --verb=get,list,watch --resource=leases", "").unwrap();
    server.kubectl("create rolebinding reads --role=reads --user=nobody", "").unwrap();
    let user = json!({"token": Kubernetes::NOBODY});
    let reader = server.write_kubeconfig("reader", server.port(), &user).unwrap();
    reading_commands_work(&server.url(), &reader);

    let proxy = Proxy::start(server.port()).unwrap();
    let address = format!("https://127.0.0.1:{}", proxy.port());
    let cluster = json!({"server": address, "certificate-authority": "ca.crt"});
    let user = json!({"client-certificate": "client.crt", "client-key": "client.key"});
    let url = server.write_kubeconfig_with_cluster("rotated", &cluster, &user).unwrap();
    service_works_through_rotation(server.dir(), &url, &proxy, || {
        shell(
            server.dir(),
            "cp ca.crt issuer.crt; for x in key crt; do cp server.$x certs/apiserver.$x; done",
        );
    });
}
