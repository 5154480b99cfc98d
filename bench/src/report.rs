//! Shared by all benchmark reports: options, statistics, tables and goals.

use std::fmt::Write;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use clap::Args;
use serde::Serialize;
use serde_json::{Value, json};
use xtask::failure::{Failure, Outcome};
use xtask::install;

/// Options shared by all benchmarks.
#[derive(Args)]
pub(crate) struct CommonArgs {
    /// Print the report as JSON
    #[arg(long)]
    json: bool,
    /// Directory for data and logs; use a real disk, or fsync times are meaningless
    #[arg(long)]
    out: Option<PathBuf>,
    /// Measure this `tenure` binary instead of building one
    #[arg(long)]
    tenure: Option<PathBuf>,
}

impl CommonArgs {
    /// The directory for data and logs. The path is absolute, because children have another working
    /// directory.
    pub(crate) fn dir(&self) -> Outcome<PathBuf> {
        let dir = self.out.clone().unwrap_or_else(|| install::target().join("bench"));
        fs::create_dir_all(&dir).and_then(|()| dir.canonicalize()).map_err(|cause| {
            Failure::new(
                format!("cannot write to {}", dir.display()),
                cause,
                "choose another --out",
            )
        })
    }

    /// The program that is measured.
    pub(crate) fn tenure(&self) -> Outcome<PathBuf> {
        if let Some(path) = &self.tenure {
            return resolve_program(path);
        }
        eprintln!("building tenure: cargo build --profile dist -p tenure-cli -j2");
        let hint = "fix the build, or pass a binary with --tenure";
        let status = install::cargo()
            .args(["build", "--profile", "dist", "-p", "tenure-cli", "-j2"])
            .current_dir(install::workspace())
            .status()
            .map_err(|cause| Failure::new("cannot run cargo", cause, hint))?;
        if !status.success() {
            let cause = format!("cargo ended with {status}");
            return Err(Failure::new("cannot build tenure", cause, hint));
        }
        resolve_program(&install::target().join("dist/tenure"))
    }

    /// Prints a report as text followed by the goal results, or as JSON.
    pub(crate) fn print(&self, text: &str, mut figures: Value, goals: &[Goal]) {
        if self.json {
            figures["goals"] = json!(goals);
            figures["load_average"] = json!(load_average());
            println!("{figures:#}");
            return;
        }
        println!("{text}load average {}\n", load_average());
        for goal in goals {
            println!("{}", goal.status_line());
        }
    }
}

/// Resolves a program path from a flag to an absolute path.
pub(crate) fn resolve_program(program: &Path) -> Outcome<PathBuf> {
    program.canonicalize().map_err(|cause| {
        Failure::new(format!("cannot find {}", program.display()), cause, "give another path")
    })
}

/// Creates an empty directory `name` in `dir`, replacing any existing one.
pub(crate) fn fresh_dir(dir: &Path, name: &str) -> Outcome<PathBuf> {
    let dir = dir.join(name);
    let _ = fs::remove_dir_all(&dir);
    fs::create_dir_all(&dir).map_err(|cause| {
        Failure::new(format!("cannot create {}", dir.display()), cause, "choose another --out")
    })?;
    Ok(dir)
}

/// Minimum (`min`), median, 99th percentile and maximum (`max`) of a set of samples.
#[derive(Clone, Copy, Debug, PartialEq, Serialize)]
pub(crate) struct Summary {
    pub(crate) n: usize,
    pub(crate) min: f64,
    pub(crate) median: f64,
    pub(crate) p99: f64,
    pub(crate) max: f64,
}

impl Summary {
    /// Returns `None` if there are no samples.
    pub(crate) fn from_samples(samples: impl IntoIterator<Item = f64>) -> Option<Self> {
        let mut sorted: Vec<f64> = samples.into_iter().collect();
        sorted.sort_by(f64::total_cmp);
        // Nearest-rank method: with few samples, the 99th percentile is the maximum.
        let rank = |percent: usize| {
            let rank = (sorted.len() * percent).div_ceil(100).max(1);
            sorted.get(rank - 1).copied()
        };
        let min = *sorted.first()?;
        let max = *sorted.last()?;
        Some(Self { n: sorted.len(), min, median: rank(50)?, p99: rank(99)?, max })
    }
}

/// A performance goal: a measured value and its bound.
#[derive(Debug, Serialize)]
pub(crate) struct Goal {
    /// A description of the goal.
    claim: String,
    /// The measured value.
    figure: f64,
    bound: f64,
    /// Whether the goal is met.
    holds: bool,
}

impl Goal {
    /// A goal with an upper bound. Returns `None` if nothing was measured.
    pub(crate) fn at_most(
        claim: impl Into<String>,
        figure: Option<f64>,
        bound: f64,
    ) -> Option<Self> {
        let figure = figure?;
        Some(Self { claim: claim.into(), figure, bound, holds: figure <= bound })
    }

    /// A goal with a lower bound. Returns `None` if nothing was measured.
    pub(crate) fn at_least(
        claim: impl Into<String>,
        figure: Option<f64>,
        bound: f64,
    ) -> Option<Self> {
        let figure = figure?;
        Some(Self { claim: claim.into(), figure, bound, holds: figure >= bound })
    }

    fn status_line(&self) -> String {
        let verdict = if self.holds { "holds " } else { "MISSED" };
        format!("{verdict}  {}: {:.2}, goal {:.2}", self.claim, self.figure, self.bound)
    }
}

/// Formats a Markdown table. The first column is left-aligned, and the others are right-aligned.
pub(crate) fn table<const N: usize>(head: [&str; N], rows: &[[String; N]]) -> String {
    let head = head.map(str::to_owned);
    let width = |column: usize| {
        let cells = rows.iter().chain([&head]).map(|row| row[column].chars().count());
        cells.max().unwrap_or_default()
    };
    let widths: [usize; N] = std::array::from_fn(width);
    let mut text = String::new();
    let mut line = |cells: &[String; N]| {
        for (column, (cell, width)) in cells.iter().zip(widths).enumerate() {
            // Writing to a string cannot fail.
            let _ = match column {
                0 => write!(text, "| {cell:<width$} "),
                _ => write!(text, "| {cell:>width$} "),
            };
        }
        text += "|\n";
    };
    line(&head);
    line(&widths.map(|width| "-".repeat(width)));
    rows.iter().for_each(line);
    text
}

/// Formats a time in milliseconds for display.
pub(crate) fn ms(ms: f64) -> String {
    match ms {
        _ if ms >= 10_000.0 => format!("{:.1} s", ms / 1000.0),
        _ if ms >= 100.0 => format!("{ms:.0} ms"),
        _ if ms >= 10.0 => format!("{ms:.1} ms"),
        _ => format!("{ms:.2} ms"),
    }
}

/// The three load averages.
fn load_average() -> String {
    let text = fs::read_to_string("/proc/loadavg").unwrap_or_default();
    text.split(' ').take(3).collect::<Vec<_>>().join(" ")
}

/// Runs `program --version` and returns the text after `prefix`.
pub(crate) fn version(program: &Path, prefix: &str) -> Outcome<String> {
    let failure = |cause: String| {
        let summary = format!("{} did not report its version", program.display());
        Failure::new(summary, cause, "give another program")
    };
    let output = Command::new(program).arg("--version").output();
    let output = output.map_err(|error| failure(error.to_string()))?;
    let output = String::from_utf8_lossy(&output.stdout);
    let version = output.lines().find_map(|line| line.strip_prefix(prefix));
    version.map(str::to_owned).ok_or_else(|| failure(format!("it printed {output:?}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_are_nearest_ranks() {
        let quantiles = |n: u32| {
            Summary::from_samples((1..=n).rev().map(f64::from))
                .map(|summary| (summary.median, summary.p99))
        };
        assert_eq!(quantiles(0), None);
        assert_eq!(quantiles(1), Some((1.0, 1.0)));
        assert_eq!(quantiles(4), Some((2.0, 4.0)));
        assert_eq!(quantiles(200), Some((100.0, 198.0)));
    }

    #[test]
    fn table_columns_fit_their_widest_cell() {
        let rows = [["put", "0.44"], ["watch event", "7"]].map(|row| row.map(str::to_owned));
        let expected = "| work        |   µs |\n\
                        | ----------- | ---- |\n\
                        | put         | 0.44 |\n\
                        | watch event |    7 |\n";
        assert_eq!(table(["work", "µs"], &rows), expected);
    }

    #[test]
    fn goal_without_a_measurement_is_omitted() {
        assert!(Goal::at_most("x", None, 1.0).is_none());
        let holds = |goal: Option<Goal>| goal.map(|goal| goal.holds);
        assert_eq!(holds(Goal::at_most("x", Some(2.0), 1.0)), Some(false));
        assert_eq!(holds(Goal::at_least("x", Some(2.0), 1.0)), Some(true));
    }
}
