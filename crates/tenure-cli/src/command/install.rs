//! `tenure install`: copies the running program into a directory. The container image has no `cp`.

use std::{
    fs::{self, Permissions},
    io,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use clap::Args;
use tenure_command::{
    error::{CliResult, Exit, Failure},
    help::epilogue,
    output::Output,
};

/// Copy this program into a directory, for example a volume
///
/// Run it in an init container to use `tenure run` in an image that does not contain Tenure. An
/// existing copy is replaced atomically, even while it runs.
#[derive(Debug, Args)]
#[command(after_help = epilogue(
    &[("tenure install /tools", "write /tools/tenure")],
    &[(Exit::Success, "copied")],
))]
pub(crate) struct InstallArgs {
    /// The directory; it is created if it does not exist
    dir: PathBuf,
}

pub(crate) fn run(args: &InstallArgs, output: Output) -> CliResult {
    let path = copy_self(&args.dir).map_err(|error| {
        let message = format!("cannot copy the program to {}", args.dir.display());
        Failure::io(message, &error, "name a directory that this user may write to")
    })?;
    output.info(&format!("wrote {}", path.display()));
    Ok(Exit::Success)
}

fn copy_self(dir: &Path) -> io::Result<PathBuf> {
    fs::create_dir_all(dir)?;
    let path = dir.join("tenure");
    let temp_path = dir.join(format!(".tenure.{}", std::process::id()));
    let result = fs::copy("/proc/self/exe", &temp_path)
        // The main container may run as another user.
        .and_then(|_| fs::set_permissions(&temp_path, Permissions::from_mode(0o755)))
        .and_then(|()| fs::rename(&temp_path, &path));
    if result.is_err() {
        let _ = fs::remove_file(&temp_path);
    }
    result.map(|()| path)
}
