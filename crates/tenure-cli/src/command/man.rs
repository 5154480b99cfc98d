//! `tenure man`: manual pages, one per command.

use std::{fs, io, path::PathBuf};

use clap::{Args, Command};
use clap_mangen::{Man, roff::Roff};
use tenure_command::{
    error::{CliResult, Exit, Failure},
    help::{ALL_EXITS, epilogue},
    output::Output,
};

/// Print the manual page of tenure, or write all pages to a directory
#[derive(Debug, Args)]
#[command(after_help = epilogue(
    &[
        ("tenure man | man -l -", "read the page of tenure"),
        ("tenure man transfer | man -l -", "read the page of one command"),
        ("tenure man --dir ~/.local/share/man/man1", "write all pages"),
    ],
    &[(Exit::Success, "printed or written"), (Exit::Usage, "no such command")],
))]
pub(crate) struct ManArgs {
    /// The command whose page to print, like `transfer` or `cluster status`
    #[arg(conflicts_with = "dir")]
    command: Vec<String>,
    /// Write all pages to this directory instead
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
}

pub(crate) fn run(args: &ManArgs, mut tree: Command, output: Output) -> CliResult {
    tree.build();
    if let Some(dir) = &args.dir {
        let page_count = write_all(&tree, dir).map_err(|error| {
            let message = format!("cannot write manual pages to {}", dir.display());
            Failure::io(message, &error, "use another directory with --dir")
        })?;
        output.info(&format!("wrote {page_count} pages to {}", dir.display()));
        return Ok(Exit::Success);
    }
    let mut command = &tree;
    for word in &args.command {
        command = command.find_subcommand(word).ok_or_else(|| {
            let message = format!("unknown command {}", args.command.join(" "));
            Failure::usage(message, format!("{word:?} is not a subcommand"), "see tenure --help")
        })?;
    }
    let text = page(command)
        .map_err(|error| Failure::io("cannot render the page", &error, "report this as a bug"))?;
    output.data(String::from_utf8_lossy(&text).trim_end())?;
    Ok(Exit::Success)
}

fn write_all(tree: &Command, dir: &std::path::Path) -> io::Result<usize> {
    fs::create_dir_all(dir)?;
    let mut page_count = 0;
    let mut commands = vec![tree];
    while let Some(command) = commands.pop() {
        fs::write(dir.join(format!("{}.1", file_name(command))), page(command)?)?;
        page_count += 1;
        commands.extend(command.get_subcommands());
    }
    Ok(page_count)
}

fn file_name(command: &Command) -> String {
    command.get_display_name().unwrap_or_else(|| command.get_name()).replace(' ', "-")
}

/// Renders one page: clap's sections, then the examples and exit codes.
fn page(command: &Command) -> io::Result<Vec<u8>> {
    let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    let examples = help.split("\nExit codes:").next().unwrap_or_default();
    let examples = examples.trim_start_matches("Examples:\n").to_owned();
    let own_exits = help.split("\nExit codes:\n").nth(1).unwrap_or_default().to_owned();
    let man = Man::new(command.clone().after_help("").after_long_help(""));
    let mut text = Vec::new();
    man.render_title(&mut text)?;
    man.render_name_section(&mut text)?;
    man.render_synopsis_section(&mut text)?;
    man.render_description_section(&mut text)?;
    man.render_options_section(&mut text)?;
    if command.has_subcommands() {
        man.render_subcommands_section(&mut text)?;
    }
    section("EXAMPLES", &examples, &mut text)?;
    section("EXIT STATUS", &own_exits, &mut text)?;
    let all_exits: String = ALL_EXITS
        .iter()
        .map(|(exit, meaning)| format!("{:>3}  {meaning}\n", exit.code()))
        .collect();
    section("EXIT CODES OF ALL COMMANDS", &all_exits, &mut text)?;
    man.render_version_section(&mut text)?;
    Ok(text)
}

/// Renders a preformatted section.
fn section(title: &str, lines: &str, text: &mut Vec<u8>) -> io::Result<()> {
    if lines.trim().is_empty() {
        return Ok(());
    }
    let mut roff = Roff::new();
    roff.control("SH", [title]).control("nf", []);
    for line in lines.lines() {
        roff.text([clap_mangen::roff::roman(line)]);
    }
    roff.control("fi", []);
    roff.to_writer(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_has_a_page_with_examples_and_exit_codes() {
        let dir = tempfile::tempdir().unwrap();
        let mut tree = crate::cli::tree();
        tree.build();
        let page_count = write_all(&tree, dir.path()).unwrap();
        assert!(page_count >= 18, "{page_count}");
        for name in ["tenure", "tenure-leader", "tenure-cluster-status", "tenure-dev-kill"] {
            let text = fs::read_to_string(dir.path().join(format!("{name}.1"))).unwrap();
            for heading in ["NAME", "SYNOPSIS", "EXAMPLES", "EXIT STATUS"] {
                assert!(text.contains(heading), "{name} has no {heading}");
            }
        }
    }
}
