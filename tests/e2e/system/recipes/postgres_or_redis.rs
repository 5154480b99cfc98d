//! `docs/postgres-or-redis.md` from top to bottom, and the commands of `docs/programs.md` and
//! `docs/operate.md`, once on each of the two servers.

use tenure_testkit::assert_safe;

use super::{
    page::{Recipe, titles},
    sandbox::Sandbox,
};

const PAGE: &str = include_str!("../../../../docs/postgres-or-redis.md");
const PROGRAMS: &str = include_str!("../../../../docs/programs.md");
const OPERATE: &str = include_str!("../../../../docs/operate.md");

const DATABASE: &str = "1. Name your database";
const SERVICE: &str = "2. Run a service";
const CRONTAB: &str = "3. Run a crontab";
const CHECK: &str = "4. Check that everything runs";
const REMOVE: &str = "Remove Tenure";

pub(super) const START_POSTGRES: &str = r#"sh -c 'bin=$(ls -dv /usr/lib/postgresql/*/bin | tail -n 1)
install -d -o postgres data; echo secret >password
as="setpriv --reuid=postgres --regid=postgres --init-groups"
$as $bin/initdb -D data -N -U app --pwfile password -A scram-sha-256
echo "host all all 10.0.0.0/24 scram-sha-256" >>data/pg_hba.conf
exec $as $bin/postgres -D data -h 10.0.0.9 -k ""'"#;

/// Logs the text of each request.
const WEBHOOK: &str = r#"python3 -u -c 'import http.server as h, json
class Hook(h.BaseHTTPRequestHandler):
    def do_POST(self):
        print(json.loads(self.rfile.read(int(self.headers["Content-Length"])))["text"])
        self.send_response(204)
        self.end_headers()
server = h.socketserver.TCPServer(("127.0.0.1", 9000), Hook)
print("listening")
server.serve_forever()'"#;

/// The page's two blocks in a section that has one for PostgreSQL and one for Redis.
fn alternatives(step: &mut Recipe) -> [&'static str; 2] {
    [step.next_block(), step.next_block()]
}

/// A reader's machines, which share one directory and the page's `export` line.
struct Reader {
    sandbox: Sandbox,
    export: &'static str,
}

impl Reader {
    fn script(&self, lines: &str) -> String {
        let package = concat!(env!("CARGO_MANIFEST_DIR"), "/../../clients/python/src");
        format!(
            "set -e; cd /srv/app; unset TENURE_ID\n{}\
             export WEBHOOK_URL=http://127.0.0.1:9000 PYTHONPATH={package}\n\
             export PYTHONDONTWRITEBYTECODE=1\n{lines}",
            self.export
        )
    }

    fn start(&mut self, host: &str, line: &str) {
        self.sandbox.write(&format!("{host}/start"), &self.script(&format!("exec {line}")));
        self.sandbox.start(host, "sh start");
    }

    #[track_caller]
    fn ok(&self, lines: &str) -> String {
        self.sandbox.ok(&self.script(lines))
    }

    #[track_caller]
    fn wait_for_exit_code(&self, line: &str, code: u8, text: &str) {
        let script = self.script(&format!("set +e\n{line}echo code $?"));
        self.sandbox.wait_until(&format!("{text:?} with code {code} from {line}"), |sandbox| {
            let output = sandbox.sh(&script).unwrap();
            output.contains(text) && output.ends_with(&format!("code {code}\n"))
        });
    }

    /// Starts `line` on two hosts, and sends `signal` to the one that prints `text`.
    fn assert_takeover(&mut self, hosts: [&str; 2], line: &str, text: &str, signal: &str) {
        self.start(hosts[0], line);
        self.sandbox.wait_until(text, |sandbox| sandbox.log(hosts[0]).contains(text));
        self.start(hosts[1], line);
        // Long enough for a second leader to show itself.
        self.sandbox.wait_until(text, |sandbox| sandbox.log(hosts[0]).matches(text).count() > 3);
        assert_safe!(!self.sandbox.log(hosts[1]).contains(text), "both instances worked");
        self.sandbox.signal(hosts[0], signal);
        self.sandbox.wait_until("takeover", |sandbox| sandbox.log(hosts[1]).contains(text));
    }
}

/// The only block of a section on the page about operating.
fn operation(title: &'static str) -> &'static str {
    Recipe::from_page(OPERATE, title).next_block()
}

/// Leaves the service running on `web3`, and the job healthy.
fn operate(reader: &mut Reader, run_now: &str) {
    reader.ok(operation("Pause for maintenance"));

    reader.sandbox.write("app/report", "#!/bin/sh\necho hanging; exec sleep 600\n");
    reader.start("run", run_now.lines().next().unwrap());
    reader.sandbox.wait_until("a run", |sandbox| sandbox.log("run").contains("hanging"));
    reader.ok(operation("Stop a run that hangs"));
    reader.wait_for_exit_code("tenure check shop/report\n", 2, "shop/report");
    reader.sandbox.write("app/report", "#!/bin/sh\n");
    reader.ok(run_now);

    reader.start("web3", Recipe::from_page(PAGE, SERVICE).next_block());
    reader.wait_for_exit_code("tenure check web --standbys 1\n", 0, "OK");
    assert!(reader.ok(operation("Drain a host")).contains(" -> "));
    reader.sandbox.wait_until("takeover", |sandbox| sandbox.log("web3").contains("serving"));
}

/// Follows the steps with the `store`th alternative, and stops all processes of Tenure.
fn follow_steps(sandbox: Sandbox, store: usize) -> Reader {
    assert!(titles(PAGE).eq([DATABASE, SERVICE, CRONTAB, CHECK, REMOVE]));
    let step = |title| Recipe::from_page(PAGE, title);
    let check = step(CHECK).next_block();
    sandbox.write("app/serve", "#!/bin/sh\nwhile echo serving; do sleep 0.5; done\n");
    sandbox.write("app/report", "#!/bin/sh\ntest ! -e broken || exit 3\n");

    let mut database = step(DATABASE);
    let mut reader = Reader { sandbox, export: alternatives(&mut database)[store] };
    // The exit code also depends on this machine's load.
    let report = reader.ok(&format!("set +e\n{}true", database.next_block()));
    assert!(report.contains("OK    mutual exclusion"), "{report}");

    reader.assert_takeover(["web1", "web2"], step(SERVICE).next_block(), "serving", "TERM");
    assert!(reader.ok("tenure status web").contains("led by"));

    let mut crontab = step(CRONTAB);
    reader.sandbox.write("app/crontab", crontab.next_block());
    reader.sandbox.write("app/notify", crontab.next_block());
    reader.sandbox.start("webhook", WEBHOOK);
    reader.start("cron", crontab.next_block());
    reader.sandbox.wait_until("scheduler and webhook", |sandbox| {
        sandbox.log("cron").contains("scheduled job")
            && sandbox.log("webhook").contains("listening")
    });
    let run_now = crontab.next_block();
    assert!(reader.sandbox.sh(&reader.script(&format!("touch broken\n{run_now}"))).is_none());
    reader.sandbox.wait_until("call of the webhook", |sandbox| {
        sandbox.log("webhook").contains("shop/report failed with code 3")
    });
    reader.wait_for_exit_code(check, 2, "shop/report");
    assert!(reader.ok(&format!("rm broken\n{run_now}")).contains("succeeded"));

    reader.sandbox.write("app/long", operation("When the database fails over"));
    let parameters = ["", "?prefix=long&longest=3m"][store];
    assert!(OPERATE.contains(parameters));
    reader.ok(&format!("tenure cron long --name long --dry-run --url \"$TENURE_URL{parameters}\""));

    let mut program = Recipe::from_page(PROGRAMS, "Run a loop on one instance");
    reader.sandbox.write("app/bill.py", program.take_file("bill.py"));
    reader.assert_takeover(["bill1", "bill2"], program.next_block(), "billing with token", "KILL");
    reader.start("agent", Recipe::from_page(PROGRAMS, "The agent").next_block());
    let pages = "curl -fs http://127.0.0.1:7480 http://127.0.0.1:7480/metrics";
    reader.sandbox.wait_until("the shared agent", |sandbox| sandbox.sh(pages).is_some());

    reader.wait_for_exit_code(check, 0, "OK");
    operate(&mut reader, run_now);
    for host in ["web2", "web3"] {
        reader.sandbox.signal(host, "TERM");
    }
    reader.wait_for_exit_code(check, 2, "web has no leader");
    reader.wait_for_exit_code(operation("Retire a service or job"), 0, "");
    reader.wait_for_exit_code(check, 0, "OK");

    reader.sandbox.signal("bill2", "TERM");
    reader.wait_for_exit_code(check, 2, "billing has no leader");
    for host in ["cron", "agent"] {
        reader.sandbox.signal(host, "TERM");
    }
    reader.sandbox.wait_until("end of Tenure", |sandbox| sandbox.sh("pgrep tenure").is_none());
    reader
}

#[test]
fn guide_works_on_postgres() {
    let Some(mut sandbox) = Sandbox::without_nodes() else { return };
    sandbox.start("postgres", START_POSTGRES);
    let create = "psql postgres://app:secret@10.0.0.9/postgres -c 'CREATE DATABASE app'";
    sandbox.wait_until("PostgreSQL", |sandbox| sandbox.sh(create).is_some());

    let reader = follow_steps(sandbox, 0);
    let psql = "psql ${TENURE_URL%%\\?*} -qAt -v ON_ERROR_STOP=1";
    let objects = format!(
        "{psql} -c \"SELECT relname FROM pg_class WHERE relname ~ 'tenure' \
         UNION SELECT proname FROM pg_proc WHERE proname ~ 'tenure'\""
    );
    reader.ok(&format!("tenure fence sql | {psql}"));
    assert_ne!(reader.ok(&objects), "");
    let [remove, _] = alternatives(&mut Recipe::from_page(PAGE, REMOVE));
    assert_eq!(reader.ok(&format!("{psql} <<'END'\n{remove}END\n{objects}")), "");
}

#[test]
fn guide_works_on_redis() {
    let Some(mut sandbox) = Sandbox::without_nodes() else { return };
    sandbox.start_redis();

    let reader = follow_steps(sandbox, 1);
    let key_count = "redis-cli -h 10.0.0.9 -n 5 dbsize";
    assert_ne!(reader.ok(key_count), "0\n");
    let [_, remove] = alternatives(&mut Recipe::from_page(PAGE, REMOVE));
    reader.ok(remove);
    assert_eq!(reader.ok(key_count), "0\n");
}
