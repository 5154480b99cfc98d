//! Crontabs as people write and save them.

use clap::{Args, FromArgMatches};
use tenure_command::global::GlobalArgs;
use tenure_core::{
    WallTime,
    job::{Schedule, SlotRequest},
};
use tenure_fuzz::Fuzzer;

use super::{
    command,
    crontab::{Crontab, Source},
    file_watch::FileWatch,
    parser,
};

const CLEAN: &str = "CRON_TZ=UTC\nGREETING=good day\n\n# tenure: report --attempts 3\n\
    0 3 * * mon-fri date +\\%F\n# tenure: poll\n@every 10s true\n";

fn parse(bytes: impl AsRef<[u8]>) -> Result<Crontab, Vec<String>> {
    parse_as(bytes.as_ref(), false)
}

fn parse_as(bytes: &[u8], is_dry_run: bool) -> Result<Crontab, Vec<String>> {
    let command = GlobalArgs::augment_args(clap::Command::new("tenure"));
    let matches = command.get_matches_from(["tenure", "--url", "mem://"]);
    let global = &GlobalArgs::from_arg_matches(&matches).unwrap();
    parser::parse(
        bytes,
        &Source {
            path: "crontab".as_ref(),
            global,
            app: Some("shop".into()),
            is_dry_run,
            shared: Default::default(),
        },
    )
}

#[test]
fn saved_variants_give_the_same_crontab() {
    let clean = parse(CLEAN).unwrap();
    assert_eq!(clean.entries[0].text.command, "date +%F");
    let marked = format!("\u{feff}{}", CLEAN.replace('\n', "\r\n"));
    let texts = [
        marked.clone(),
        CLEAN.replace('\n', "\r"),
        CLEAN.replace('\n', " \n  "),
        CLEAN.replace(" *", "\t*").replace("# tenure: ", "#Tenure:\t"),
        CLEAN.replace("=UTC", " = 'UTC'").replace("good day", "\"good day\""),
        CLEAN.trim_end().to_owned(),
    ];
    let utf16 = [u16::to_le_bytes, u16::to_be_bytes]
        .map(|encode| marked.encode_utf16().flat_map(encode).collect::<Vec<_>>());
    for bytes in texts.map(String::into_bytes).into_iter().chain(utf16) {
        assert_eq!(parse(&bytes).as_ref(), Ok(&clean), "{}", bytes.escape_ascii());
    }
}

#[test]
fn all_errors_are_reported_with_their_lines() {
    let cases = [
        ("# tenure: a\n* * * * * date +%F", r"write \%"),
        ("# tenure: b\n0 0 3 * * mon true", "sixth field"),
        ("# tenure: c\n0 3 * * * 2027 true", "sixth field"),
        ("\n0 3 * * * no-such-user true", "neither a command nor a user"),
        ("# tenure: e\n@reboot true", "no ticks"),
        ("# tenure: a\n@daily true", "line 2"),
        ("\nCRON_TZ=Europe/Nowhere", "Europe/Nowhere"),
        ("# tenure: g\n0 24 * * * true", "valid hour"),
        ("# tenure: h --forever\n@daily true", "--forever"),
        ("# tenure: i\n@daily", "no command"),
        ("@daily true\n@daily  true", "# tenure: NAME"),
    ];
    let errors = parse(cases.map(|(text, _)| text).join("\n")).unwrap_err();
    assert_eq!(errors.len(), cases.len(), "{errors:#?}");
    for (index, (error, (_, advice))) in errors.iter().zip(cases).enumerate() {
        let line = format!("line {}: ", 2 * index + 2);
        assert!(error.starts_with(&line) && error.contains(advice), "{error}");
    }
}

/// Regression: the entry ran under a derived name, without its flags.
#[test]
fn comment_that_is_apart_from_its_entry_is_refused() {
    let with = |between| parse(format!("# tenure: a --time-limit 1h\n{between}\n@daily true"));
    for between in ["", "# nightly", "A=b"] {
        assert!(with(between).unwrap_err()[0].contains("comment of line 1"));
    }
    assert!(with("# @hourly true").is_ok() && with("\n# tenure: b").is_ok());
}

/// Regression: a remark that began with a digit, or a second comment, removed the name and flags.
#[test]
fn name_and_flags_are_never_dropped_silently() {
    let file = |middle: &str| format!("# tenure: bill --time-limit 1h\n{middle}\n@daily true");
    for middle in
        ["# 2026-12-01: moved here from there", "# @ops: ask first", "# tenure: --attempts 2"]
    {
        assert!(parse(file(middle)).unwrap_err()[0].contains("line 1"), "{middle}");
    }
    for middle in ["# @hourly true", "#-5 4 * * * true", "\n# tenure: other"] {
        assert!(parse(file(middle)).unwrap().warnings[0].contains("line 1"), "{middle}");
    }
    assert_eq!(parse(file("# @hourly true\n")).unwrap().warnings, [""; 0]);
}

#[test]
fn rare_schedules_fire_and_impossible_ones_do_not() {
    for (schedule, fires) in [
        ("0 0 29 2 */7", true),
        ("0 0 * 2 mon#5", true),
        ("0 0 0 29 2 * 2096", true),
        ("0 0 30 2 *", false),
        ("0 0 0 29 2 * 2097", false),
    ] {
        let crontab = parse(format!("{schedule} true")).unwrap();
        assert_eq!(crontab.entries.len(), usize::from(fires), "{schedule}");
    }
}

/// Regression: the `&` ended up in quotes, so the job's processes were killed.
#[test]
fn suggested_runuser_line_still_waits_for_background_work() {
    let error = super::user::check_column("@daily", "nobody-else /srv/export &", "/bin/sh", None);
    let error = error.unwrap_err();
    assert!(
        command::ends_in_background(error.split_once("@daily").unwrap().1, "/bin/sh"),
        "{error}"
    );
}

#[test]
fn corrected_lines_are_accepted() {
    for (line, corrected) in [
        (r"0 3 * * * date +%F-\%H", r"0 3 * * * date +\%F-\%H"),
        ("30 0 3 * * mon true", "30 0 3 * * mon * true"),
        ("0 3 * * * 2031 true", "0 0 3 * * * 2031 true"),
        ("~ 2~5 * * * true", "1 2 * * * true"),
    ] {
        let error = parse(line).unwrap_err().concat();
        assert!(error.ends_with(&format!(": {corrected}")), "{error}");
        assert_eq!(parse(corrected).unwrap().entries.len(), 1);
    }
}

#[test]
fn dry_run_warns_of_differences_from_cron() {
    let warnings = |text: &str| parse_as(text.as_bytes(), true).unwrap().warnings.concat();
    for (text, warning) in [
        ("MAILTO=ops", "no mail"),
        ("@daily true &>/dev/null", "hides the exit code"),
        ("HOME=/srv", "working directory"),
        ("RANDOM_DELAY=5", "ignored"),
        ("@daily -n true", "-n is ignored"),
        ("@daily bin/report", "bin/report is relative"),
        ("@daily sh report.sh", "report.sh is relative"),
        ("@daily /srv/report >>report.log 2>&1", "report.log is relative"),
        ("@daily no-such-user cd /tmp; pwd", "would be refused"),
        ("# tenure: a\n@daily no-such-user true", "neither a command nor a user"),
        ("@daily /no/such/program", "program\" is missing"),
        ("@daily cd /tmp && no-such-program now", "program\" is missing"),
        ("@daily sh /no/such/script", "script\" is missing"),
        ("@daily /bin/echo\u{a0}done", r#""/bin/echo\u{a0}done" is missing"#),
        ("@reboot true", "every replica"),
        ("0 0 31 2 * true", "never fires"),
        ("0 0 0 1 1 * 2020 true", "no further ticks"),
    ] {
        assert!(warnings(text).contains(warning), "{text}: {}", warnings(text));
    }
    assert_eq!(warnings("@daily cd /srv && ./report >log\n@daily /bin/sh >/dev/null 2>&1"), "");
}

#[test]
fn syntax_of_other_programs_gives_their_ticks() {
    // Friday, 2027-01-15T08:00:00Z.
    let now = WallTime::from_micros(1_800_000_000_000_000);
    for (expression, next) in [
        ("5/20 * * * *", "2027-01-15T08:05:00Z"),
        ("0 0 * * 1/2", "2027-01-18T00:00:00Z"),
        ("0 0 ? March Monday-Friday", "2027-03-01T00:00:00Z"),
        ("0 0 L * *", "2027-01-31T00:00:00Z"),
        ("0 0 17W * *", "2027-01-18T00:00:00Z"),
        ("0 0 * * 2L", "2027-01-26T00:00:00Z"),
        ("0 0 * * mon#1", "2027-02-01T00:00:00Z"),
        ("-0 9 * * *", "2027-01-15T09:00:00Z"),
        ("* * * * * * *", "2027-01-15T08:00:01Z"),
        ("30 10 5 * * ? 2029", "2029-01-01T05:10:30Z"),
    ] {
        let schedule = parse(format!("CRON_TZ=UTC\n{expression} true"))
            .unwrap()
            .entries
            .remove(0)
            .job
            .schedule;
        let request = SlotRequest::tick(schedule.clone(), schedule.next(now));
        assert_eq!(request.short_name(request.name()), next, "{expression}");
    }
}

#[test]
fn every_entry_of_a_system_crontab_must_name_the_current_user() {
    let Ok(Some(user)) = nix::unistd::User::from_uid(nix::unistd::Uid::effective()) else {
        return tenure_test_support::skip_test("the current user has no name");
    };
    // The user's name may also be a command in the inherited PATH.
    let own = format!("PATH=/nowhere\n@daily {} /srv/a", user.name);
    assert_eq!(parse(&own).unwrap().entries[0].text.command, "/srv/a");
    for (line, advice) in [
        (
            "@hourly no-such-user echo 'a'",
            r"root /sbin/runuser -u no-such-user -- /bin/sh -c 'echo '\''a'\'''",
        ),
        ("# tenure: named\n@hourly daemon /srv/b", "runuser -u daemon"),
        ("@reboot daemon /srv/b", "runuser -u daemon"),
        ("@hourly /srv/b", "needs it too"),
        ("@hourly echo b", "needs it too"),
    ] {
        for text in [format!("{line}\n{own}"), format!("{own}\n{line}")] {
            assert!(parse(&text).unwrap_err()[0].contains(advice), "{text}");
            assert!(parse_as(text.as_bytes(), true).unwrap().warnings.concat().contains(advice));
        }
    }
}

/// These names are a released format.
#[test]
fn derived_names_never_change() {
    for (text, name) in [
        ("0 3 * * * /srv/report --all", "shop/report-baf28b09"),
        ("0 4 * * * /srv/report --all", "shop/report-e5eb5e6c"),
        ("CRON_TZ=UTC\n0 3 * * * /srv/report --all", "shop/report-55061586"),
        ("@daily cd /srv && KEY=secret python3.11 bin/export.py", "shop/export.py-f0720d68"),
        ("@daily curl https://example.com/secret", "shop/curl-9847b6f5"),
        ("@daily KEY='a secret b' /srv/report", "shop/job-b06baae5"),
        ("@daily sh -c secret", "shop/sh-70bfe810"),
        ("@daily $HOME/bin/sync; date +\\%F", "shop/sync-62df6215"),
    ] {
        let among_others = format!("A=1\n@daily /srv/other\n{text}\n@hourly true");
        let crontab = parse_as(among_others.as_bytes(), true).unwrap();
        assert_eq!(crontab.entries[1].job.name.as_str(), name);
    }
    assert_eq!(super::names::app_of("/etc/./crontab".as_ref()), "cron-6bc6f362");
}

#[test]
fn only_a_plain_leading_path_must_exist() {
    for command in ["/a/b", "/a/b c >>log 2>&1", "/a/b && c", "/a/b | logger", "/a/b &"] {
        assert_eq!(command::leading_path(command), Some("/a/b".into()), "{command}");
    }
    for command in ["b /a", "$HOME/b", "~/b", "A=/b c", "/a/*.sh", "/a/b || c", "/a/b ; c"] {
        assert_eq!(command::leading_path(command), None, "{command}");
    }
}

#[test]
fn program_follows_its_preparations() {
    for command in ["sleep 20; /a b", "test -x /c || ( cd / && /a )", "(. /env; exec /a b)"] {
        assert_eq!(command::program(command), Some("/a"), "{command}");
    }
    assert_eq!(command::program("export KEY='a; secret b'; /a"), None);
}

/// Regression: only a final `&` counted, so the work of the other spellings was killed.
#[test]
fn background_command_is_recognized_in_each_spelling() {
    for command in ["a &", "a >b 2>&1 & # c", "(a &)", "a & >b 2>&1", "a &> /dev/null"] {
        assert!(command::ends_in_background(command, "/bin/sh"), "{command}");
    }
    for command in ["a >b 2>&1", "a && b", r"a \&", "a & b", "curl 'a?b&c'", "a &>b"] {
        assert!(!command::ends_in_background(command, "/bin/bash"), "{command}");
    }
}

#[test]
fn file_is_reloaded_once_it_has_stopped_changing() {
    let mut watch = FileWatch::new(Ok(b"a".into()));
    let due = b"aaabbccc".map(|byte| watch.is_due(&Ok(vec![byte])));
    assert_eq!(due.iter().position(|is_due| *is_due), Some(7));
}

#[test]
fn last_entry_can_be_commented_out_but_an_empty_file_is_refused() {
    assert_eq!(parse("# tenure: a\n# @daily true").unwrap().entries, []);
    assert!(parse("").unwrap_err()[0].contains("empty"));
}

#[test]
fn limits_are_enforced() {
    let entries = Vec::from_iter((0..1001).map(|n| format!("# tenure: j{n}\n@daily true\n")));
    assert_eq!(parse(entries[1..].concat()).unwrap().entries.len(), 1000);
    assert!(parse(entries.concat()).unwrap_err()[0].contains("1000 entries"));
    assert!(parse("#\n".repeat(600_000)).unwrap_err()[0].contains("1 MB"));
}

#[test]
fn fuzz_crontab() {
    let corpus = [
        CLEAN,
        "# tenure: a --wait 5m\n*/5 1-3,7 29 feb 7 true",
        "#tenure:b\n@weekly true",
        "@reboot root ./a &\n0/5 1 2 L ? 5#2 2031 root cd /a && B=1 php c",
    ];
    let dictionary = [
        "*",
        "/0",
        "-",
        ",",
        "%",
        "@every ",
        "CRON_TZ=",
        "# tenure: ",
        " --ttl ",
        "256",
        "~",
        "W",
        "monday",
    ];
    let now = WallTime::from_micros(1_800_000_000_000_000);
    Fuzzer::new(corpus).dictionary(&dictionary).run(|input| {
        let Ok(crontab) = parse_as(input, true) else { return false };
        for schedule in crontab.entries.iter().map(|entry| &entry.job.schedule) {
            let next = schedule.next(now);
            assert!(schedule.latest(now) <= now && now < next);
            assert!(next == Schedule::NEVER || schedule.latest(next) == next);
        }
        true
    });
}
