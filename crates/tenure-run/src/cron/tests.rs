//! Crontabs as people write and save them.

use clap::{Args, FromArgMatches};
use tenure_command::global::GlobalArgs;
use tenure_core::WallTime;
use tenure_fuzz::Fuzzer;

use super::crontab::Crontab;

const CLEAN: &str = "CRON_TZ=UTC\nGREETING=good day\n\n# tenure: report --attempts 3\n\
    0 3 * * mon-fri date +\\%F\n# tenure: poll\n@every 10s true\n";

fn parse(bytes: impl AsRef<[u8]>) -> Result<Crontab, Vec<String>> {
    let command = GlobalArgs::augment_args(clap::Command::new("tenure"));
    let matches = command.get_matches_from(["tenure", "--url", "mem://"]);
    Crontab::parse(bytes.as_ref(), &GlobalArgs::from_arg_matches(&matches).unwrap())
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
        ("# tenure: d\n0 3 * * * root true", "is a user"),
        ("# tenure: e\n@reboot true", "no ticks"),
        ("# tenure: a\n@daily true", "line 2"),
        ("\nCRON_TZ=Europe/Nowhere", "Europe/Nowhere"),
        ("# tenure: f\n0 0 30 feb * true", "never fires"),
        ("# tenure: g\n0 24 * * * true", "valid hour"),
        ("# tenure: h --forever\n@daily true", "--forever"),
        ("# tenure: i\n@daily", "no command"),
        ("# nightly\n@daily true", "# tenure: NAME"),
    ];
    let errors = parse(cases.map(|(text, _)| text).join("\n")).unwrap_err();
    assert_eq!(errors.len(), cases.len(), "{errors:#?}");
    for (index, (error, (_, advice))) in errors.iter().zip(cases).enumerate() {
        let line = format!("line {}: ", 2 * index + 2);
        assert!(error.starts_with(&line) && error.contains(advice), "{error}");
    }
}

#[test]
fn mail_gets_a_warning() {
    assert!(parse(format!("MAILTO=ops\n{CLEAN}")).unwrap().warnings[0].contains("no mail"));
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
    let corpus =
        [CLEAN, "# tenure: a --wait 5m\n*/5 1-3,7 29 feb 7 true", "#tenure:b\n@weekly true"];
    let dictionary =
        ["*", "/0", "-", ",", "%", "@every ", "CRON_TZ=", "# tenure: ", " --ttl ", "256"];
    let now = WallTime::from_micros(1_800_000_000_000_000);
    Fuzzer::new(corpus).dictionary(&dictionary).run(|input| {
        let Ok(crontab) = parse(input) else { return false };
        for schedule in crontab.entries.iter().map(|entry| &entry.job.schedule) {
            let next = schedule.next(now);
            assert!(schedule.latest(now) <= now && now < next);
            assert_eq!(schedule.latest(next), next);
        }
        true
    });
}
