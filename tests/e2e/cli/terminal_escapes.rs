//! User-supplied text is escaped before it reaches another user's terminal.

use std::process::{Command, Stdio};

use crate::support::{DEMO, cluster::ClusterSpec, process::program, tenure};

/// Clear-screen sequences in 7-bit and 8-bit form, and bidirectional text overrides.
const CONTROL_SEQUENCES: &str = "a\u{1b}[2Jb\u{9b}2Jc\u{202e}d\u{2066}e";

#[track_caller]
fn assert_escaped(output: &str) {
    assert!(!output.contains(['\u{1b}', '\u{9b}', '\u{202e}', '\u{2066}']), "{output:?}");
    assert!(output.contains('\\'), "expected a backslash escape: {output:?}");
}

#[test]
fn settings_and_errors_escape_control_characters() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    cluster.tenure("config set motd").arg(CONTROL_SEQUENCES).ok();
    // A pipe receives the raw value, and JSON decodes to it.
    assert_eq!(cluster.tenure("config get motd").ok().out, format!("{CONTROL_SEQUENCES}\n"));
    assert_eq!(cluster.tenure("config get motd --raw").ok().out, CONTROL_SEQUENCES);
    for args in ["--json config get motd --raw", "config get --prefix m --raw"] {
        assert!(cluster.tenure(args).run().expect(2).err.contains("--raw"));
    }
    let json = cluster.tenure("config get motd --json").ok();
    assert_eq!(json.json()["value"], CONTROL_SEQUENCES);
    assert_escaped(&json.out);
    assert_escaped(&cluster.tenure("config get --prefix m").ok().out);
    let args = format!("{} config get motd", program().get_program().display());
    let mut terminal = Command::new("script");
    terminal.args(["-qec", &args, "/dev/null"]).env("TENURE_URL", cluster.url());
    assert_escaped(
        &String::from_utf8(terminal.stdin(Stdio::null()).output().unwrap().stdout).unwrap(),
    );

    for args in ["config get", "config get --json"] {
        assert_escaped(&cluster.tenure(args).arg(CONTROL_SEQUENCES).run().expect(6).err);
    }
    assert_escaped(
        &tenure("node --id n --data-dir").arg(format!("/dev/null/{CONTROL_SEQUENCES}")).run().err,
    );
}

#[test]
fn leader_value_is_escaped_and_truncated_in_tables() {
    let cluster = ClusterSpec::new(1).without_candidates().start();
    let value = format!("a\u{202e}b\u{2066}{}", "x".repeat(3000));
    let leader = cluster.candidate("one", &cluster.names(), &format!("--value {value}"));
    leader.wait_for("elected");
    for args in ["leader", "status", "leader --json", "ls", "top --once"] {
        let election = if args.starts_with("top") { "" } else { DEMO };
        assert_escaped(&cluster.tenure(&format!("{args} {election}")).ok().out);
    }
    let table = cluster.tenure("ls").ok().out;
    assert!(table.contains("x…)") && table.len() < 400, "{table}");
}
