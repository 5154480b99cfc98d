//! `--label-output`.

use std::process::Stdio;

use super::*;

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
