//! The conformance checks that need the program: certificate rotation, and read-only users.

use std::{fs, path::Path, process::Command, sync::Arc, time::Duration};

use tenure::Elector;
use tenure_test_support::wait_until;
use tenure_testkit::proxy::Proxy;

use crate::support::{
    journal::Journal,
    process::{Process, program},
    tenure,
    wrapper::{SLEEPER, Wrapper},
};

const TTL: Duration = Duration::from_secs(3);

pub(super) fn shell(dir: &Path, script: &str) {
    let output = Command::new("sh").args(["-ec", script]).current_dir(dir).output().unwrap();
    assert!(output.status.success(), "{script}: {output:?}");
}

/// Creates or replaces `ca.crt`, and the pairs `server` and `client`. The client's certificate is
/// X.509 v1, as many guides make it.
fn issue_certificates(dir: &Path) {
    shell(
        dir,
        "key='-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes'
         openssl req -x509 $key -subj /CN=ca-$$ -keyout ca.key -out ca.crt
         openssl req -x509 $key -subj /CN=server -CA ca.crt -CAkey ca.key -keyout server.key \
             -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=CA:FALSE -out server.crt
         openssl req $key -subj /O=system:masters/CN=app -keyout client.key |
         openssl x509 -req -CA ca.crt -CAkey ca.key -set_serial 1 -out client.crt",
    );
}

/// `url` leads through `proxy` and names the files of [`issue_certificates`] in `dir`. `install`
/// makes the server use only the current ones.
pub(super) fn service_works_through_rotation(
    dir: &Path,
    url: &str,
    proxy: &Proxy,
    mut install: impl FnMut(),
) {
    let mut rotate = || {
        issue_certificates(dir);
        install();
        wait_until("the server's new certificate", || tenure("ls").url(url).run().code == Some(0));
    };
    rotate();
    let heartbeat = dir.join("heartbeat");
    let script = format!("while :; do : >{}; sleep 0.1; done", heartbeat.display());
    let args = format!("--forever --ttl {TTL:?} --url {url}");
    let _service = Wrapper::spawn(dir, &Arc::default(), "w1", "rotated", &args, &script);
    wait_until("the service", || heartbeat.exists());
    let assert_reconnects = |description| {
        proxy.disconnect_all();
        // After one lease, the service can only be working if it has connected again.
        std::thread::sleep(TTL);
        fs::remove_file(&heartbeat).unwrap();
        wait_until(description, || heartbeat.exists());
    };
    shell(dir, "truncate --size 100 ca.crt client.crt; rm client.key; : >pgpass");
    assert_reconnects("work while the files are half written");
    rotate();
    assert_reconnects("work with the new certificates");
}

/// `reader` has the read-only role of the store's page.
pub(super) fn reading_commands_work(writer: &str, reader: &str) {
    let dir = tempfile::tempdir().unwrap();
    let journal = Arc::<Journal>::default();
    let mut watch = program();
    watch.args(["watch", "shop", "--json"]).env("TENURE_URL", reader);
    let _watch = Process::start("watch", watch, &dir.path().join("watch.log"), &journal);
    journal.wait(0, "vacancy", |line| line.event == "now" && line.text("view") == "vacant");
    tenure(&format!("run report --once-per v1 --ttl {TTL:?} -- true")).url(writer).ok();
    let args = format!("--forever --ttl {TTL:?} --url {writer}");
    let _leader = Wrapper::spawn(dir.path(), &journal, "w1", "shop", &args, SLEEPER);
    journal.wait(0, "leader", |line| line.node == "watch" && line.event == "elected");
    for (command, expected) in [
        ("leader shop", "w1"),
        ("status shop", "w1"),
        ("check shop", "OK"),
        ("ls --all", "report"),
        ("jobs", "report"),
        ("jobs report", "v1"),
        ("check report", "OK"),
    ] {
        let output = tenure(command).url(reader).ok();
        assert!(output.out.contains(expected) && output.err.is_empty(), "{command}: {output:?}");
    }
    assert!(read_slot(reader, "report").unwrap().starts_with("v1 "));
    assert_eq!(read_slot(reader, "shop"), None);
    let denied = tenure("forget report --yes").url(reader).run();
    assert!(denied.code == Some(5) && !denied.err.contains("GRANT SELECT ON"), "{denied:?}");
    tenure("forget report --yes").url(writer).ok();
    super::features::features_match_the_manual(writer);
}

#[tokio::main(flavor = "current_thread")]
async fn read_slot(url: &str, election: &str) -> Option<String> {
    let elector = Elector::builder().only_looks(true).connect(url).await.unwrap();
    elector.slot(election).await.unwrap().map(|slot| slot.name.to_string())
}
