//! `--label-output`.

use std::{
    io::{BufRead, BufReader},
    process::{Child, Stdio},
    time::Instant,
};

use super::*;
use crate::support::{TIMEOUT, process::wait_timeout};

#[test]
fn each_line_of_output_becomes_a_log_line() {
    let entry = r#"@yearly echo 'a "b"'; head -c 7000 /dev/zero | tr '\0' x; echo; printf unfinished >&2; exit 3"#;
    let site = Site::new(None, "", entry);
    let flags = "cron crontab --rerun job 2020-01-01 -q";
    let plain = site.tenure(flags).run().expect(3);
    assert!(plain.out.starts_with("a \"b\"\nxxx"), "{plain:?}");

    let text = site.tenure(&format!("{flags} --label-output")).run().expect(3);
    assert!(
        text.err.contains(" INFO a \"b\" election=job entry=crontab:3 stream=stdout\n"),
        "{text:?}"
    );
    assert_eq!(text.out, "");

    let json = site.tenure(&format!("{flags} --label-output --log-format json")).run().expect(3);
    let lines = json.err.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let output = |stream: &str| {
        let lines = lines.clone().filter(|line| line["stream"] == stream);
        let end = |line: &Value| if line["partial"] == true { "" } else { "\n" };
        String::from_iter(
            lines.map(|line| format!("{}{}", line["message"].as_str().unwrap(), end(&line))),
        )
    };
    assert_eq!(output("stdout"), plain.out);
    assert_eq!(output("stderr"), "unfinished\n");
}

#[test]
fn labels_name_the_tick_and_concurrent_lines_stay_whole() {
    let site = Site::new(None, "", "@daily true");
    let entry = |word| format!("# tenure: {word}\n@every 1s yes {word} | head -n 2000\n");
    site.write("crontab", &(entry("one") + &entry("two")));
    let replica = site.start_with("a", "--label-output --log-format json");
    poll_until("two runs", || {
        (replica.stderr().matches("job finished").count() >= 2).then_some(())
    });
    stop(replica);
    let mut counts = std::collections::BTreeMap::<_, usize>::new();
    for line in site.lines("a").iter().map(|line| serde_json::from_str::<Value>(line).unwrap()) {
        if line["stream"] == "stdout" {
            assert_eq!(line["message"], line["election"]);
            *counts
                .entry(format!("{} {}", line["election"], line["tick"].as_str().unwrap()))
                .or_default() += 1;
        }
    }
    assert!(counts.len() >= 2 && counts.values().all(|count| *count == 2000), "{counts:?}");
}

#[test]
fn unread_output_holds_up_only_its_own_job() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    let site = Site::new(Some(cluster.url()), "", "@daily true");
    let loud = "# tenure: job --ttl 3s\n@every 1s echo >>loud; yes\n";
    site.write("crontab", &format!("{loud}# tenure: quiet\n@every 1s echo hello; {LOG_TICK}\n"));
    let mut command = program();
    command
        .args(["cron", "crontab", "--label-output", "--url", &site.url])
        .current_dir(site.dir.path());
    let mut replica = command.stderr(Stdio::piped()).spawn().unwrap();
    site.wait_for_lines("loud", 1);
    // That outlasts the lease of the loud job twice.
    site.wait_for_lines("ticks", site.lines("ticks").len() + 7);
    let (state, starts) = (site.job()["state"].take(), site.lines("loud").len());
    replica.kill().unwrap();
    replica.wait().unwrap();
    assert_eq!((state, starts), ("running".into(), 1));
}

/// Starts `tenure cron` with a log that nobody reads, and waits until its job has printed more than
/// the log's pipe holds.
fn start_unread(flags: &str) -> (Site, Child) {
    let site = Site::new(None, "", &format!("@every 1s test -e ticks || seq 9000; {LOG_TICK}"));
    let mut command = program();
    command.args(["cron", "crontab", "--label-output", "--url", &site.url]);
    command.args(flags.split_whitespace()).current_dir(site.dir.path());
    let child = command.stderr(Stdio::piped()).spawn().unwrap();
    site.wait_for_lines("ticks", 1);
    (site, child)
}

/// Regression: an exit gave up after five seconds.
#[test]
fn last_lines_wait_for_a_paused_reader() {
    let (_site, run) = start_unread("--run job");
    sleep(Duration::from_secs(9));
    let log = String::from_utf8(run.wait_with_output().unwrap().stderr).unwrap();
    assert_eq!(log.matches("stream=stdout").count(), 9000);
}

#[test]
fn signal_ends_the_wait_for_a_reader() {
    let (site, mut run) = start_unread("--run job");
    poll_until("the result", || (site.job()["state"] == "succeeded").then_some(()));
    PidFd::new(run.id()).signal(Signal::TERM);
    assert!(wait_timeout(&mut run, TIMEOUT).is_some());
}

#[test]
fn scheduler_reports_the_lines_that_a_job_has_dropped() {
    let (_site, mut replica) = start_unread("--log-format json");
    let jobs = children(replica.id());
    let has_exited = || children(replica.id()).iter().all(|pid| !jobs.contains(pid));
    poll_until("the job's exit", || has_exited().then_some(()));
    let deadline = Instant::now() + TIMEOUT;
    let lines = BufReader::new(replica.stderr.take().unwrap()).lines();
    let lines = lines.take_while(|_| Instant::now() < deadline);
    let mut lines = lines.map(|line| serde_json::from_str::<Value>(&line.unwrap()).unwrap());
    let mut count = 0;
    let is_complete = lines.any(|line| {
        count += line["dropped"].as_u64().unwrap_or((line["stream"] == "stdout").into());
        count >= 9000
    });
    replica.kill().unwrap();
    replica.wait().unwrap();
    assert!(is_complete, "only {count} lines were logged or reported");
}
