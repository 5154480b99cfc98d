//! The command line of a benchmark that has several scenarios.

use std::process::ExitCode;

/// Runs the scenarios that the command line names, in that order. Lists all of them instead if it
/// names none, or an unknown one.
pub fn run_scenarios(scenarios: &[(&str, fn())]) -> ExitCode {
    let find = |argument: String| scenarios.iter().find(|(name, _)| *name == argument);
    let selected: Option<Vec<_>> = std::env::args().skip(1).map(find).collect();
    let Some(selected) = selected.filter(|selected| !selected.is_empty()) else {
        let names: Vec<_> = scenarios.iter().map(|(name, _)| *name).collect();
        eprintln!("name one or more scenarios: {}", names.join(", "));
        return ExitCode::from(2);
    };
    selected.iter().for_each(|(_, run)| run());
    ExitCode::SUCCESS
}
