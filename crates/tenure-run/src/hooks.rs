//! The programs that are run when something happens, found before anything starts.

use std::{
    ffi::OsStr,
    os::unix::fs::MetadataExt,
    path::{Path, PathBuf},
};

use tenure_command::{
    check::Check,
    command_line::CommandLine,
    error::{Exit, Failure, Outcome},
};

use crate::{
    launch::not_started,
    options::Options,
    probe,
    program::{find_program, interpreter, search_path},
};

/// A program that is run when something happens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Hook {
    /// The program's file.
    pub(crate) file: PathBuf,
    /// The program's first arguments.
    pub(crate) arguments: Vec<String>,
}

/// The hooks there are.
#[derive(Debug, Clone, Default)]
pub(crate) struct Hooks {
    pub(crate) promote: Option<Hook>,
    pub(crate) demote: Option<Hook>,
    pub(crate) standby: Option<Hook>,
    pub(crate) change: Option<Hook>,
    pub(crate) loss: Option<Hook>,
    pub(crate) check: Option<Hook>,
    pub(crate) ready_check: Option<Hook>,
}

/// The programs that the command line names.
///
/// # Errors
/// When one of them could not be started.
pub(super) fn find(options: &Options) -> Outcome<Hooks> {
    let (hooks, health) = (options.hooks.clone(), options.health.clone());
    let path = search_path(&options.child);
    let hook = |flag, words| hook(flag, words, path.as_deref());
    let check = |flag, check| match check {
        Some(Check::Command(words)) => hook(flag, Some(words)),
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
        check: check("--check", health.check)?,
        ready_check: check("--ready-check", health.ready_check)?,
    })
}

/// A hook whose program can be run. It is looked for on the `PATH` of this process; what its first
/// line names, on `inner`.
fn hook(flag: &str, words: Option<CommandLine>, inner: Option<&OsStr>) -> Outcome<Option<Hook>> {
    let Some(CommandLine(words)) = words else { return Ok(None) };
    let program = Path::new(&words[0]);
    let path = std::env::var_os("PATH");
    let file = find_program(program, path.as_deref())
        .map_err(|error| wrong_hook(flag, not_started(program, &error)))?;
    // A check that cannot be started would cost the leadership after a while.
    interpreter(&file, inner, None).map_err(|(_, failure)| wrong_hook(flag, failure))?;
    if rustix::process::geteuid().is_root() {
        let refuse = |why: &str| Err(wrong_hook(flag, refused(&file, why)));
        let about = std::fs::metadata(&file)
            .map_err(|error| wrong_hook(flag, not_started(program, &error)))?;
        if about.uid() != 0 {
            return refuse("it belongs to another user, who could change what root runs");
        }
        if about.mode() & 0o002 != 0 {
            return refuse("everybody may write to it, and so could change what root runs");
        }
    }
    Ok(Some(Hook { file, arguments: words[1..].to_vec() }))
}

fn refused(file: &Path, why: &str) -> Failure {
    let next = format!("chown root {0}; chmod go-w {0}", file.display());
    Failure::new(Exit::Tool, file.display(), why, next)
}

fn wrong_hook(flag: &str, failure: Failure) -> Failure {
    Failure { what: format!("{flag}: {} is refused", failure.what), ..failure }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hook_that_cannot_be_started_is_refused_before_anything_is() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("check");
        let of = |text: &str| {
            std::fs::write(&path, text).unwrap();
            let mode = std::os::unix::fs::PermissionsExt::from_mode(0o755);
            std::fs::set_permissions(&path, mode).unwrap();
            hook("--check", Some(CommandLine(vec![path.display().to_string()])), None)
        };
        let refused = of("#!/bin/sh\r\nexit 0\r\n").unwrap_err();
        assert!(refused.what.starts_with("--check: "), "{refused:?}");
        assert!(refused.why.contains("carriage return"), "{refused:?}");
        assert!(of("#!/bin/sh\nexit 0\n").is_ok_and(|hook| hook.is_some()));
    }
}
