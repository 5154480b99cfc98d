//! `tenure config edit`: edits a setting in the user's editor.

use std::{
    env, fs,
    io::{IsTerminal, Write, stdin},
    os::unix::fs::OpenOptionsExt,
    process::Command,
};

use clap::Args;
use tenure_command::{
    cluster_client::ClusterClient,
    error::{CliResult, Exit, Failure},
    help::{client_exits, epilogue},
    output::Output,
    runtime::StopSignals,
};
use tenure_core::Revision;
use tenure_quorum::clock;

use super::{fetch_all, name::parse_new_name, records::Precondition, records::put, report_write};

/// Edit a setting in your editor; refuses to overwrite a concurrent change
#[derive(Debug, Args)]
#[command(after_help = epilogue(
    &[
        ("tenure config edit billing/plan", "with $VISUAL, $EDITOR or vi"),
    ],
    &client_exits(&[
        (Exit::Success, "written, or left as it was"),
        (Exit::Conflict, "the setting was changed concurrently; your text is saved in a file"),
    ]),
))]
pub(super) struct EditArgs {
    /// The setting; a new one starts empty
    #[arg(value_parser = parse_new_name)]
    name: String,
}

pub(super) async fn run(client: &ClusterClient, args: &EditArgs, output: Output) -> CliResult {
    let name = &args.name;
    let editor = find_editor()?;
    let (entries, _) = fetch_all(client, super::key_range(Some(name), None), true).await?;
    let record = entries.first().map(|entry| &entry.record);
    let old_value = record.map(|record| record.value.to_vec()).unwrap_or_default();
    let revision = record.map_or(Revision::default(), |record| record.changed);
    let io_failure =
        |error| Failure::io("cannot create a temporary copy", &error, "free space, or set TMPDIR");
    // Catch ctrl-C: it is meant for the editor and must not discard the user's edits.
    let _stop = StopSignals::listen()?;
    // Add a timestamp: an earlier process with the same pid may have left a file behind.
    let file = format!("tenure-config-{}-{}", std::process::id(), clock::monotonic_nanos());
    let path = env::temp_dir().join(file);
    let mut options = fs::File::options();
    options.write(true).create_new(true).mode(0o600);
    let mut file = options.open(&path).map_err(io_failure)?;
    file.write_all(&old_value).map_err(io_failure)?;
    drop(file);
    // Use a shell, because the variable may contain arguments for the editor.
    let status =
        Command::new("sh").args(["-c", &format!("{editor} \"$1\""), "sh"]).arg(&path).status();
    let new_value = strip_editor_artifacts(&old_value, fs::read(&path).map_err(io_failure)?);
    let with_saved_path = |failure: Failure| {
        let advice = format!("your text is in {}: {}", path.display(), failure.advice);
        Failure { advice, ..failure }
    };
    if new_value == old_value {
        let _ = fs::remove_file(&path);
    }
    if !status.is_ok_and(|status| status.success()) {
        let advice = "set VISUAL or EDITOR to a program that works";
        let failure =
            Failure::new(Exit::Internal, "the editor failed", "the setting is unchanged", advice);
        return Err(if new_value == old_value { failure } else { with_saved_path(failure) });
    }
    if new_value == old_value {
        output.info(&format!("{name} is unchanged"));
        return Ok(Exit::Success);
    }
    let precondition = Precondition { revision: Some(revision), required_tenure: None };
    let revision =
        put(client, name.as_bytes(), new_value, &precondition).await.map_err(with_saved_path)?;
    let _ = fs::remove_file(&path);
    report_write(output, revision, &format!("wrote {name} at revision {revision}"))
}

/// Removes what the editor added: a final newline, CRLF line endings, a byte-order mark. They are
/// invisible to the user, but not to a program that reads the setting.
fn strip_editor_artifacts(old_value: &[u8], new_value: Vec<u8>) -> Vec<u8> {
    const BOM: &[u8] = b"\xef\xbb\xbf";
    let mut text = match new_value.strip_prefix(BOM) {
        Some(text) if !old_value.starts_with(BOM) => text.to_vec(),
        _ => new_value,
    };
    let count = |byte: u8| text.iter().filter(|other| **other == byte).count();
    let lf_count = count(b'\n');
    let cr_count = count(b'\r');
    let crlf_count = text.windows(2).filter(|pair| **pair == *b"\r\n").count();
    // Convert to LF only if every line ends in CRLF and the old value had no CR.
    if cr_count == lf_count && crlf_count == lf_count && !old_value.contains(&b'\r') {
        text.retain(|byte| *byte != b'\r');
    }
    // A new multi-line value keeps its final newline.
    if !old_value.ends_with(b"\n") && (lf_count == 1 || !old_value.is_empty()) {
        text.pop_if(|last| *last == b'\n');
    }
    text
}

fn find_editor() -> CliResult<String> {
    if !stdin().is_terminal() {
        return Err(Failure::usage(
            "cannot start an editor",
            "standard input is not a terminal",
            "tenure config set NAME < FILE",
        ));
    }
    let editors = ["VISUAL", "EDITOR"].iter().filter_map(|name| env::var(name).ok());
    Ok(editors.into_iter().find(|editor| !editor.is_empty()).unwrap_or_else(|| String::from("vi")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn editor_artifacts_are_stripped() {
        for (old_value, new_value, expected) in [
            // vi adds a final newline.
            ("0.19", "0.19\n", "0.19"),
            ("", "0.19\n", "0.19"),
            ("a\nb", "a\nc\n", "a\nc"),
            // Windows editors add a BOM and CRLF.
            ("0.19", "\u{feff}0.20\r\n", "0.20"),
            ("a\nb\n", "\u{feff}a\r\nc\r\n", "a\nc\n"),
            // Keep what was already there or is intentional.
            ("a\r\nb\r\n", "a\r\nc\r\n", "a\r\nc\r\n"),
            ("\u{feff}a", "\u{feff}b", "\u{feff}b"),
            ("a\n", "b\n", "b\n"),
            ("a\n", "b", "b"),
            ("", "a\nb\n", "a\nb\n"),
            ("a", "a\rb\n", "a\rb"),
            ("a", "b\n\n", "b\n"),
        ] {
            let text = strip_editor_artifacts(old_value.as_bytes(), new_value.as_bytes().to_vec());
            assert_eq!(String::from_utf8(text).unwrap(), expected, "{old_value:?} {new_value:?}");
        }
    }
}
