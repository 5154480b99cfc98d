//! Checks the library on other systems: it must compile for macOS, and work for Windows under Wine.
//!
//! The scenario is `tests/stores/tests/stores/portable.rs`.

use std::{
    fs,
    path::{Path, PathBuf},
    process::{Command, Stdio},
};

use xtask::{
    failure::{Failure, Outcome},
    install,
};

use super::cross;
use super::support::{run_checked, with_path, write};

const MACOS: &str = "aarch64-apple-darwin";
const WINDOWS: &str = "x86_64-pc-windows-gnu";

/// Rust's standard library gets random numbers from `bcryptprimitives.dll`, which Wine 8 lacks. This
/// replacement forwards to `RtlGenRandom`.
const RANDOM_DLL_SOURCE: &str = "\
#include <windows.h>
#include <ntsecapi.h>

__declspec(dllexport) BOOL WINAPI ProcessPrng(BYTE *buffer, SIZE_T length) {
    return RtlGenRandom(buffer, (ULONG)length);
}
";

/// Runs the checks. `program` is a `tenure` for this host, with all stores.
pub(super) fn check(program: &Path, jobs: u16) -> Outcome {
    install::debian_program("wine", "wine", "the library on Windows")?;
    install::store_servers()?;
    let jobs = format!("--jobs={jobs}");
    let manifest = write_package()?;
    for (subcommand, target) in [("check", MACOS), ("build", WINDOWS)] {
        println!("    cargo {subcommand} for {target}");
        let mut cargo = cross::cargo(subcommand, target)?;
        run_checked(cargo.args(["--quiet", &jobs, "--manifest-path"]).arg(&manifest))?;
    }
    let output_dir = cross::target_dir().join(WINDOWS).join("debug");
    build_random_dll(&output_dir)?;

    println!("    handing over between Wine and `tenure run`");
    let wine = Wine::start()?;
    let mut test = install::cargo();
    // With `--workspace`, the test shares its build with the gate.
    test.args(["test", "--quiet", &jobs, "--workspace", "--test=stores"]);
    test.args(["--", "portable::", "--nocapture"]);
    test.env("TENURE_PROGRAM", with_path(program, std::path::absolute(program))?);
    test.env("TENURE_WINDOWS_PROGRAM", output_dir.join("portable.exe"));
    run_uncaptured(wine.configure(test.current_dir(install::workspace())))
}

/// Writes a package that depends on the library as a user's would, with its default features and
/// all stores. Returns its manifest.
fn write_package() -> Outcome<PathBuf> {
    let dir = cross::target_dir().join("portable-package");
    let workspace = install::workspace();
    let source = workspace.join("tests/stores/src/bin/portable.rs");
    let library = workspace.join("crates/tenure");
    let manifest = format!(
        r#"workspace = {{}}
package = {{ name = "portable", edition = "2024" }}
bin = [{{ name = "portable", path = {source:?} }}]
dependencies.tenure = {{ path = {library:?}, features = ["stores"] }}
profile.dev.debug = false
"#
    );
    write(&dir.join("Cargo.toml"), manifest)?;
    // Use the workspace's versions of all dependencies.
    let lock_file = dir.join("Cargo.lock");
    with_path(&lock_file, fs::copy(workspace.join("Cargo.lock"), &lock_file))?;
    Ok(dir.join("Cargo.toml"))
}

fn build_random_dll(output_dir: &Path) -> Outcome {
    write(&output_dir.join("bcryptprimitives.c"), RANDOM_DLL_SOURCE)?;
    let mut zig = cross::zig()?;
    zig.args(["cc", "-target", "x86_64-windows-gnu", "-shared", "-o", "bcryptprimitives.dll"]);
    run_checked(zig.args(["bcryptprimitives.c", "-ladvapi32"]).current_dir(output_dir))
}

/// Wine's server and services, in a prefix under the target directory. Stopped on drop.
struct Wine {
    prefix: PathBuf,
}

impl Wine {
    fn start() -> Outcome<Self> {
        let wine = Self { prefix: cross::target_dir().join("wine") };
        with_path(&wine.prefix, fs::create_dir_all(&wine.prefix))?;
        // An interrupted run may have left its server behind.
        wine.stop();
        // Start the services now: they would otherwise inherit the first program's pipes.
        for (program, argument) in [("wineserver", "--persistent"), ("wine", "wineboot")] {
            let mut command = Command::new(program);
            command.arg(argument).stdout(Stdio::null()).stderr(Stdio::null());
            run_uncaptured(wine.configure(&mut command))?;
        }
        Ok(wine)
    }

    fn configure<'a>(&self, command: &'a mut Command) -> &'a mut Command {
        command.env("WINEPREFIX", &self.prefix).env("WINEDEBUG", "-all").env_remove("DISPLAY");
        // Keep Wine from downloading Mono and Gecko, and from adding desktop menus.
        command.env("WINEDLLOVERRIDES", "mscoree,mshtml,winemenubuilder.exe=")
    }

    fn stop(&self) {
        // This fails if the prefix has no server.
        let _ = self.configure(Command::new("wineserver").arg("--kill")).output();
    }
}

impl Drop for Wine {
    fn drop(&mut self) {
        self.stop();
    }
}

/// Runs a command that must succeed, without waiting for the descendants that share its output.
fn run_uncaptured(command: &mut Command) -> Outcome {
    let reason = match command.stdin(Stdio::null()).status() {
        Ok(status) if status.success() => return Ok(()),
        Ok(status) => format!("it exited with {status}"),
        Err(error) => error.to_string(),
    };
    Err(Failure::new(format!("{command:?} failed"), reason, "see above"))
}
