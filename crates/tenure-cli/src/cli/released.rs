//! Scripts depend on the released commands, flags, values, environment variables and exit codes.
//! `released.txt` lists them. Never remove a line: `tests/released/record.sh` adds to it.

use std::{collections::BTreeSet, ffi::OsStr};

use clap::{Arg, Command};

fn describe_argument(argument: &Arg, path: &str, lines: &mut BTreeSet<String>) {
    let longs =
        argument.get_long().into_iter().chain(argument.get_all_aliases().unwrap_or_default());
    let shorts = argument.get_short().into_iter();
    let shorts = shorts.chain(argument.get_all_short_aliases().unwrap_or_default());
    let names = longs
        .map(|long| format!("{path} --{long}"))
        .chain(shorts.map(|short| format!("{path} -{short}")))
        .chain(argument.get_index().map(|index| format!("{path} [{index}]")));
    // Variables that the program reads without clap are named in the help text.
    let help = argument.get_help().map(ToString::to_string).unwrap_or_default();
    let documented = help.split_once("[env: ").and_then(|(_, rest)| rest.split(['=', ']']).next());
    let variable = argument.get_env().and_then(OsStr::to_str).or(documented);
    for name in names {
        lines.extend(variable.map(|variable| format!("{name} ${variable}")));
        for value in argument.get_possible_values() {
            lines.extend(value.get_name_and_aliases().map(|value| format!("{name} ={value}")));
        }
        lines.insert(name);
    }
}

fn describe(command: &Command, path: &str, lines: &mut BTreeSet<String>) {
    lines.insert(path.to_owned());
    for argument in command.get_arguments() {
        describe_argument(argument, path, lines);
    }
    let help = command.get_after_long_help().or(command.get_after_help());
    let help = help.map(ToString::to_string).unwrap_or_default();
    let exit_codes = help.lines().skip_while(|line| *line != "Exit codes:");
    for (code, _) in exit_codes.filter_map(|line| line.trim_start().split_once("  ")) {
        lines.insert(format!("{path} exit {code}"));
    }
    for child in command.get_subcommands() {
        for name in child.get_all_aliases().chain([child.get_name()]) {
            describe(child, &format!("{path} {name}"), lines);
        }
    }
}

#[test]
fn released_command_line_still_exists() {
    let mut tree = super::tree();
    tree.build();
    let mut current = BTreeSet::new();
    describe(&tree, "tenure", &mut current);
    let released = include_str!("released.txt").lines().filter(|line| !line.starts_with('#'));
    let missing: Vec<_> = released.filter(|line| !current.contains(*line)).collect();
    assert!(missing.is_empty(), "released, but missing now: {missing:#?}");
}
