//! Terminal and browser front ends for the `tenure-lab` crate.

pub(crate) mod compare;
pub(crate) mod page;
pub(crate) mod play;

use std::path::Path;

use tenure_command::error::{CliResult, Failure};

/// Writes an SVG file.
fn write_svg(path: &Path, svg: &str) -> CliResult<()> {
    std::fs::write(path, svg).map_err(|error| {
        let summary = format!("cannot write the picture to {}", path.display());
        Failure::io(summary, &error, "use another file with --svg")
    })
}
