//! Resolves and validates hook programs at startup.

use std::{
    ffi::OsStr,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use tenure_command::{
    check::Check,
    command_line::CommandLine,
    error::{CliResult, Exit, Failure},
};

use crate::{
    process::{launch::start_failure, probe},
    settings::{
        options::Options,
        program::{check_interpreter, find_program, search_path},
    },
};

/// A program that runs on an event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Hook {
    /// The program's file.
    pub(crate) file: PathBuf,
    /// The program's first arguments.
    pub(crate) arguments: Vec<String>,
}

impl Hook {
    /// Whether this is the built-in check of a URL.
    pub(crate) fn is_probe(&self) -> bool {
        self.arguments.first().is_some_and(|first| first == probe::SUBCOMMAND)
    }
}

/// The configured hooks and checks.
#[derive(Debug, Clone, Default)]
pub(crate) struct Hooks {
    pub(crate) promote: Option<Hook>,
    pub(crate) demote: Option<Hook>,
    pub(crate) standby: Option<Hook>,
    pub(crate) change: Option<Hook>,
    pub(crate) loss: Option<Hook>,
    pub(crate) failure: Option<Hook>,
    pub(crate) check: Option<Hook>,
    pub(crate) ready_check: Option<Hook>,
    pub(crate) eligible_check: Option<Hook>,
}

/// Resolves the hooks and checks on the command line.
///
/// # Errors
/// If a hook or check cannot be started.
pub(super) fn find(options: &Options) -> CliResult<Hooks> {
    let hooks = options.hooks.clone();
    let health = options.health.clone();
    let path = search_path(&options.child);
    let hook = |flag, argv| resolve_hook(flag, argv, path.as_deref());
    let check = |flag, check| match check {
        Some(Check::Command(argv)) => hook(flag, Some(argv)),
        Some(Check::Probe(uri)) => Ok(Some(Hook {
            file: PathBuf::from("/proc/self/exe"),
            arguments: vec![probe::SUBCOMMAND.to_owned(), uri.to_string()],
        })),
        None => Ok(None),
    };
    Ok(Hooks {
        promote: hook("--on-promote", hooks.on_promote)?,
        demote: hook("--on-demote", hooks.on_demote)?,
        standby: hook("--on-standby", hooks.on_standby)?,
        change: hook("--on-change", hooks.on_change)?,
        loss: hook("--on-loss", hooks.on_loss)?,
        failure: find_failure_hook(options)?,
        check: check("--check", health.check)?,
        ready_check: check("--ready-check", health.ready_check)?,
        eligible_check: check("--eligible-check", health.eligible_check)?,
    })
}

/// Resolves `--on-failure`.
pub(crate) fn find_failure_hook(options: &Options) -> CliResult<Option<Hook>> {
    let path = search_path(&options.child);
    resolve_hook("--on-failure", options.hooks.on_failure.clone(), path.as_deref())
}

/// Resolves a hook on this process's `PATH`, and its `#!` interpreter on `child_path`.
fn resolve_hook(
    flag: &str,
    argv: Option<CommandLine>,
    child_path: Option<&OsStr>,
) -> CliResult<Option<Hook>> {
    let Some(CommandLine(argv)) = argv else { return Ok(None) };
    let program = Path::new(&argv[0]);
    let path = std::env::var_os("PATH");
    let file = find_program(program, path.as_deref())
        .map_err(|error| invalid_hook(flag, start_failure(program, &error)))?;
    // A check that cannot start would eventually make the leader resign.
    check_interpreter(&file, child_path, None)
        .map_err(|(_, failure)| invalid_hook(flag, failure))?;
    if rustix::process::geteuid().is_root() {
        let refuse = |reason: &str| Err(invalid_hook(flag, insecure_file(&file, reason)));
        let metadata = std::fs::metadata(&file)
            .map_err(|error| invalid_hook(flag, start_failure(program, &error)))?;
        if metadata.uid() != 0 {
            return refuse("it belongs to another user, who could change what root runs");
        }
        if metadata.mode() & 0o002 != 0 {
            return refuse("it is world-writable, so any user could change what root runs");
        }
    }
    Ok(Some(Hook { file, arguments: argv[1..].to_vec() }))
}

fn insecure_file(file: &Path, reason: &str) -> Failure {
    let advice = format!("chown root {0}; chmod go-w {0}", file.display());
    Failure::new(Exit::Internal, format!("refusing to run {}", file.display()), reason, advice)
}

fn invalid_hook(flag: &str, failure: Failure) -> Failure {
    Failure { message: format!("{flag}: {}", failure.message), ..failure }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unstartable_hook_is_rejected_at_startup() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("check");
        let resolve_script = |text: &str| {
            std::fs::write(&path, text).unwrap();
            let mode = std::os::unix::fs::PermissionsExt::from_mode(0o755);
            std::fs::set_permissions(&path, mode).unwrap();
            resolve_hook("--check", Some(CommandLine(vec![path.display().to_string()])), None)
        };
        let error = resolve_script("#!/bin/sh\r\nexit 0\r\n").unwrap_err();
        assert!(error.message.starts_with("--check: "), "{error:?}");
        assert!(error.reason.contains("carriage return"), "{error:?}");
        assert!(resolve_script("#!/bin/sh\nexit 0\n").is_ok_and(|hook| hook.is_some()));
    }
}
