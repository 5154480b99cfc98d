//! Installs Python packages.

use std::process::{Command, Stdio};

use super::debian::package;
use super::host::{succeeds, workspace};
use crate::failure::{Failure, Outcome};

/// Python packages that Debian lacks in the required version. They are installed under the target
/// directory, where the tests expect them.
pub(super) struct Pip {
    pub(super) python: &'static str,
    pub(super) dir: &'static str,
    pub(super) packages: &'static [&'static str],
    /// The modules to import as a check of the installation.
    pub(super) modules: &'static str,
    pub(super) purpose: &'static str,
}

impl Pip {
    pub(super) fn install(&self) -> Outcome {
        let Self { python, dir, packages, modules, purpose } = self;
        let dir = workspace().join(dir);
        let works = || {
            let mut python = Command::new(python);
            python.args(["-c", &format!("import {modules}")]).stdin(Stdio::null());
            python.env("PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION", "python");
            if dir.is_dir() {
                python.env("PYTHONPATH", &dir);
            }
            succeeds(&mut python)
        };
        if works() {
            return Ok(());
        }
        let mut pip = pip(python, purpose)?;
        println!("    installing {} in {}: {purpose}", packages[0], dir.display());
        pip.arg("--target").arg(&dir).args(*packages);
        // Overwrite whatever a failed attempt left behind.
        let status = pip.arg("--upgrade").status();
        if status.is_ok_and(|status| status.success()) && works() {
            return Ok(());
        }
        Err(Failure::new(
            format!("cannot install {} ({purpose})", packages[0]),
            "pip failed; see above",
            format!(
                "run `{python} -m pip install --target {} '{}'`",
                dir.display(),
                packages.join("' '")
            ),
        ))
    }
}

/// A `pip install` command. Installs Debian's pip first if necessary.
pub fn pip(python: &str, purpose: &str) -> Outcome<Command> {
    let pip = |subcommand: &str| {
        let mut pip = Command::new(python);
        pip.args(["-m", "pip", subcommand]).stdin(Stdio::null());
        pip
    };
    if !succeeds(&mut pip("--version")) {
        package("python3-pip", purpose)?;
    }
    let mut install = pip("install");
    install.arg("--quiet");
    Ok(install)
}
