//! Run records and attempts of jobs that `tenure run` starts.

use std::{path::Path, sync::Arc};

use rustix::process::Signal;
use serde_json::{Value, json};
use tenure_testkit::assert_safe;

use crate::support::{
    cluster::ClusterSpec,
    command::CliOutput,
    finally,
    journal::Journal,
    process::PidFd,
    tenure,
    wrapper::{OverlapDetector, SLEEPER, Wrapper, make_executable},
};

pub(super) fn file_url(dir: &Path) -> String {
    format!("file://{}", dir.join("elections").display())
}

pub(super) fn job(url: &str, flags: &str, script: &str) -> CliOutput {
    tenure(&format!("run job {flags} -- sh -c")).url(url).arg(script).run()
}

/// Slot, attempt, result and exit code of each run, oldest first.
pub(super) fn runs(url: &str) -> Value {
    let job = tenure("jobs job --json").url(url).ok().json();
    let fields =
        |run: &Value| json!([run["slot"], run["attempt"], run["result"], run["exit_code"]]);
    job["runs"].as_array().unwrap().iter().map(fields).collect()
}

fn assert_every_result_is_recorded(url: &str, dir: &Path) {
    job(url, "--once-per v1 --expect-every 1h", "true").expect(0);
    job(url, "--once-per v1", "echo twice").assert_not_run().expect(0);
    job(url, "--once-per v2", "exit 3").expect(3);
    job(url, "--once-per v3 --time-limit 100ms", "sleep 1000").expect(118);
    let flags = format!("--url {url} --once-per v4 --ttl 2s");
    let journal = Arc::<Journal>::default();
    let mut killed = Wrapper::spawn(dir, &journal, "w1", "job", &flags, SLEEPER);
    killed.wait_for_output("runs");
    assert_eq!(runs(url)[3], json!(["v4", 1, "running", null]));
    PidFd::new(killed.supervisor_pid()).signal(Signal::KILL);
    killed.process.wait();
    job(url, "--once-per v4", "echo twice").assert_not_run().expect(119);
    let expected = json!([
        ["v1", 1, "succeeded", 0],
        ["v2", 1, "failed", 3],
        ["v3", 1, "timed_out", null],
        ["v4", 1, "lost", null],
    ]);
    assert_eq!(runs(url), expected);
    assert_eq!(tenure("jobs job --json").url(url).ok().json()["last_success"]["slot"], "v1");
}

#[test]
fn every_result_is_recorded_on_nodes() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    assert_every_result_is_recorded(&cluster.url(), cluster.path());
}

#[test]
fn every_result_is_recorded_on_files() {
    let dir = tempfile::tempdir().unwrap();
    assert_every_result_is_recorded(&file_url(dir.path()), dir.path());
}

#[test]
fn lone_instance_makes_all_attempts_itself() {
    let script = "echo $TENURE_ATTEMPT; [ $TENURE_ATTEMPT = 2 ]";
    for cadence in ["--once-per v1", "--once-per 1000d", "--at-most-every 1h"] {
        let dir = tempfile::tempdir().unwrap();
        let url = file_url(dir.path());
        let flags = format!("{cadence} --attempts 3");
        assert_eq!(job(&url, &flags, script).expect(0).out, "1\n2\n", "{cadence}");
        job(&url, &flags, script).assert_not_run().expect(0);
    }
}

#[test]
fn attempts_are_bounded_over_all_instances() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    let detector = OverlapDetector::new(cluster.path());
    let _check = finally(|| assert_safe!(detector.tokens().len() <= 3, "too many attempts"));
    let flags = format!("--url {} --once-per v1 --attempts 3", cluster.url());
    let script = detector.script("exit 7");
    let start = |id| Wrapper::spawn(cluster.path(), &cluster.journal, id, "job", &flags, &script);
    for mut instance in ["a", "b", "c", "d", "e"].map(start) {
        let code = instance.process.exit_code();
        let has_run = instance.events().iter().any(|line| line.event == "child_started");
        assert_eq!(code, if has_run { 7 } else { 119 }, "{}", instance.process.stderr());
    }
    detector.assert_sequential(3);
    assert_eq!(
        runs(&cluster.url()),
        json!([1, 2, 3].map(|attempt| json!(["v1", attempt, "failed", 7])))
    );
}

#[test]
fn unreadable_record_is_reported_and_never_blocks_the_job() {
    let dir = tempfile::tempdir().unwrap();
    let url = file_url(dir.path());
    job(&url, "--once-per v0", "true").expect(0);
    let record = dir.path().join("elections/job.runs");
    let foreign: [&[u8]; 4] = [b"", b"\xff\xfe{", br#"{"format":1,"job":[]}"#, &[b'x'; 1 << 20]];
    for (number, bytes) in (1..).zip(foreign) {
        std::fs::write(&record, bytes).unwrap();
        assert_eq!(tenure("jobs --json").url(&url).ok().json()[0]["state"], "unreadable");
        let result = job(&url, &format!("--once-per v{number} --attempts 2"), "echo ran").expect(0);
        assert!(result.out == "ran\n" && result.err.contains("unreadable"), "{result:?}");
        assert_eq!(runs(&url), json!([[format!("v{number}"), 1, "succeeded", 0]]));
    }
    // Without a record that counts attempts, the job still runs, but only once.
    std::fs::remove_file(&record).unwrap();
    std::fs::create_dir(&record).unwrap();
    let result = job(&url, "--once-per v9 --attempts 3", "echo ran; false").expect(1);
    assert_safe!(result.out.lines().count() <= 1, "{result:?}");
    assert!(result.out == "ran\n" && result.err.contains("could not record"), "{result:?}");
}

#[test]
fn newer_record_is_left_alone_until_the_job_is_forgotten() {
    let dir = tempfile::tempdir().unwrap();
    let url = file_url(dir.path());
    job(&url, "--once-per v1", "true").expect(0);
    let record = dir.path().join("elections/job.runs");
    let newer = r#"{"format":2,"job":[]}"#;
    std::fs::write(&record, newer).unwrap();
    let result = job(&url, "--once-per v2", "echo ran").expect(0);
    assert!(result.out == "ran\n" && result.err.contains("newer version"), "{result:?}");
    assert_eq!(std::fs::read_to_string(&record).unwrap(), newer);

    let forgotten = tenure("forget --prefix j --yes --json").url(&url).ok().json();
    assert_eq!(
        (&forgotten["forgotten"], &forgotten["will_run_again"]),
        (&json!(["job"]), &json!([]))
    );
    tenure("forget job").url(&url).run().expect(6);
    job(&url, "--once-per v2", "echo twice").assert_not_run().expect(0);
}

#[test]
fn hook_gets_the_exit_code() {
    let dir = tempfile::tempdir().unwrap();
    let hook = tenure("run job --on-demote").arg("sh -c 'echo code=$TENURE_EXIT_CODE'");
    let result = hook.url(&file_url(dir.path())).arg("-c").arg("exit 3").run().expect(3);
    assert!(result.err.contains("code=3\n"), "{result:?}");
}

#[test]
fn timeout_flag_on_job_suggests_time_limit() {
    let dir = tempfile::tempdir().unwrap();
    let result = job(&file_url(dir.path()), "--once-per v1 --timeout 20s", "true").expect(0);
    assert!(result.err.contains("--time-limit"), "{result:?}");
}

#[test]
fn constant_slot_name_warns_even_when_quiet() {
    for (name, is_reported) in [("init", true), ("v1", false)] {
        let dir = tempfile::tempdir().unwrap();
        let url = file_url(dir.path());
        // Unlike the command, the library starts a job under any name.
        tokio::runtime::Runtime::new().unwrap().block_on(async {
            let elector = tenure::Elector::connect(&url).await.unwrap();
            let first = elector.candidate("job", "a").job().once_for(name);
            let _outcome = first.run(|_| async { Ok::<_, tenure::Error>(()) }).await.unwrap();
        });
        let log = job(&url, &format!("-q --once-per {name}"), "true").expect(0).err;
        assert_eq!(log.contains("never changes"), is_reported, "{name}");
    }
}

#[test]
fn program_for_another_processor_leaves_the_slot_free() {
    let dir = tempfile::tempdir().unwrap();
    let [foreign, foreign_shebang, plain] =
        ["foreign", "uses-it", "plain"].map(|name| dir.path().join(name));
    let mut elf = std::fs::read("/bin/true").unwrap();
    // `e_machine` of no architecture.
    elf[18..20].copy_from_slice(&[0xfe, 0xfe]);
    std::fs::write(&foreign, elf).unwrap();
    std::fs::write(&foreign_shebang, format!("#!{}\necho wrong\n", foreign.display())).unwrap();
    std::fs::write(&plain, "grep SigIgn /proc/self/status\n").unwrap();
    let run = |file: &Path| {
        make_executable(file);
        tenure("run job --once-per v1 --").arg(file).url(&file_url(dir.path())).run()
    };
    for file in [&foreign, &foreign_shebang] {
        let refused = run(file).expect(126);
        assert!(refused.out.is_empty() && refused.err.contains("another processor"), "{refused:?}");
    }
    // A script without `#!` still runs, and does not inherit an ignored SIGPIPE.
    let ignored = run(&plain).expect(0).out;
    let ignored = u64::from_str_radix(ignored.trim_start_matches("SigIgn:").trim(), 16).unwrap();
    assert_eq!(ignored & 1 << 12, 0);
}
