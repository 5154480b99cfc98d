//! Checks that every `tenure` command line in the README and the hand-written pages parses.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use clap::error::ErrorKind;

/// Placeholders used in the docs, with the values that this test substitutes.
const PLACEHOLDERS: [(&str, &str); 5] = [
    ("$URL", "tenure://10.0.0.1:7400"),
    ("HOST:PORT", "10.0.0.1:7400"),
    ("IP@DEV", "10.0.0.5/24@eth0"),
    ("SECONDS", "5"),
    ("...", "x"),
];

fn collect_pages(dir: &Path, pages: &mut Vec<PathBuf>) {
    for entry in fs::read_dir(dir).unwrap().flatten() {
        let path = entry.path();
        if path.is_dir() {
            collect_pages(&path, pages);
        } else if path.extension().is_some_and(|kind| kind == "md") {
            pages.push(path);
        }
    }
}

/// The `tenure` invocations in fenced code blocks, with continuation lines joined.
fn extract_commands(text: &str) -> Vec<String> {
    let blocks = text.split("```").skip(1).step_by(2);
    let joined = blocks.map(|block| block.replace("\\\n", " "));
    let lines = joined.flat_map(|block| {
        // A transcript's other lines are output.
        let is_input = |line: &&str| !block.starts_with("console") || line.contains("$ ");
        block.lines().filter(is_input).map(str::to_owned).collect::<Vec<_>>()
    });
    let lines = lines.map(|line| line.trim_start().trim_start_matches("$ ").to_owned());
    lines.filter(|line| line.starts_with("tenure ")).collect()
}

/// Splits a line into arguments with a real shell, which handles quotes, comments and pipes.
fn shell_split(line: &str) -> Vec<String> {
    let script = format!("tenure() {{ printf '%s\\0' \"$@\" >&3; }}; {line}");
    let dir = tempfile::tempdir().unwrap();
    let args_file = dir.path().join("words");
    let script = format!("exec 3>'{}'\n{script}", args_file.display());
    let output = Command::new("bash")
        .args(["-c", &script])
        .env("TENURE_TOKEN", "7")
        .current_dir(&dir)
        .output()
        .unwrap();
    let text = fs::read_to_string(args_file).unwrap();
    assert!(!text.is_empty(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    text.split_terminator('\0').map(str::to_owned).collect()
}

#[test]
fn every_command_line_in_the_docs_parses() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    let mut pages = vec![root.join("README.md")];
    collect_pages(&root.join("docs"), &mut pages);
    let mut errors = Vec::new();
    let mut command_count = 0;
    for page in pages {
        let text = fs::read_to_string(&page).unwrap();
        if text.starts_with(super::reference::MARKER) {
            continue;
        }
        for call in extract_commands(&text) {
            let substitute = |call: String, (name, value): &(&str, &str)| call.replace(name, value);
            let args = shell_split(&PLACEHOLDERS.iter().fold(call.clone(), substitute));
            let parsed =
                super::tree().try_get_matches_from(core::iter::once("tenure".into()).chain(args));
            command_count += 1;
            if let Err(error) = parsed
                && !matches!(error.kind(), ErrorKind::DisplayHelp | ErrorKind::DisplayVersion)
            {
                errors.push(format!("{}: {call}\n{error}", page.display()));
            }
        }
    }
    assert!(errors.is_empty(), "{}", errors.join("\n"));
    assert!(command_count > 30, "only {command_count} were found");
}
