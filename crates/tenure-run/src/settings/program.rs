//! Resolves and validates the command before campaigning, so that a command that cannot run does
//! not use up a tenure or a slot.

use std::{
    ffi::{OsStr, OsString},
    fs::{self, File},
    io::{self, Read},
    os::unix::ffi::OsStrExt,
    path::{Path, PathBuf},
};

use tenure_command::error::{Exit, Failure};

use crate::{
    address,
    machine::FAILED,
    process::launch::{self, start_failure},
    settings::options::{ChildArgs, Options},
};

/// The kernel reads at most this many bytes of a `#!` line.
const MAX_SHEBANG_LEN: usize = 256;

/// An executable, its `argv[0]` and its arguments.
#[derive(Debug, Clone)]
pub(crate) struct Program {
    pub(crate) file: PathBuf,
    pub(crate) name: OsString,
    pub(crate) arguments: Vec<OsString>,
}

/// The exit code and the error when nothing can be started.
pub(crate) type StartError = (u8, Failure);

/// Resolves the command. Returns `None` only for `--dry-run`.
pub(crate) fn resolve_program(options: &Options) -> Result<Option<Program>, StartError> {
    let dir = options.child.cwd.as_deref();
    dir.map_or(Ok(()), check_cwd).map_err(|failure| (FAILED, failure))?;
    let argv = &options.command;
    if let Some(script) = &options.child.shell {
        let mut arguments = vec![OsString::from("-c"), script.clone(), OsString::from("sh")];
        arguments.extend(argv.iter().cloned());
        let name = OsString::from("sh");
        return Ok(Some(Program { file: PathBuf::from("/bin/sh"), name, arguments }));
    }
    let Some((name, arguments)) = argv.split_first() else {
        if !options.address.is_empty() {
            return Ok(Some(Program {
                file: PathBuf::from("/proc/self/exe"),
                name: OsString::from("tenure"),
                arguments: vec![OsString::from(address::SUBCOMMAND)],
            }));
        }
        if options.dry_run {
            return Ok(None);
        }
        let failure = Failure::new(
            Exit::Internal,
            "missing command",
            "nothing follows --, and there is no -c",
            "end the line with -- and the command: -- ./job",
        );
        return Err((FAILED, failure));
    };
    let path = search_path(&options.child);
    let program = Path::new(name);
    let file = locate(program, path.as_deref(), dir)
        .map_err(|error| (launch::exit_code_for(&error), start_failure(program, &error)))?;
    check_interpreter(&file, path.as_deref(), dir)?;
    if let Some(script) = &options.script {
        let script = locate(script, None, dir).map_err(|error| {
            let advice = String::from("install it on this host, and make it executable");
            (launch::exit_code_for(&error), Failure { advice, ..start_failure(script, &error) })
        })?;
        check_interpreter(&script, path.as_deref(), dir)?;
    }
    Ok(Some(Program { file, name: name.clone(), arguments: arguments.to_vec() }))
}

/// The `PATH` for finding the command. As in a shell, one set with `--env` takes precedence.
pub(crate) fn search_path(child: &ChildArgs) -> Option<OsString> {
    let explicit = child.env.iter().rev().find(|(name, _)| name == "PATH");
    let inherited = if child.clear_env { None } else { std::env::var_os("PATH") };
    explicit.map(|(_, value)| OsString::from(value)).or(inherited)
}

/// Checks the command's working directory.
fn check_cwd(dir: &Path) -> Result<(), Failure> {
    let result = fs::metadata(dir).and_then(|metadata| {
        if metadata.is_dir() {
            Ok(rustix::fs::access(dir, rustix::fs::Access::EXEC_OK)?)
        } else {
            Err(rustix::io::Errno::NOTDIR.into())
        }
    });
    result.map_err(|error| {
        let summary = format!("cannot start the command in {}", dir.display());
        Failure::new(
            Exit::Internal,
            summary,
            error,
            "use another directory with --cwd, or create it",
        )
    })
}

/// A relative path is resolved against the command's working directory.
fn locate(program: &Path, path: Option<&OsStr>, dir: Option<&Path>) -> io::Result<PathBuf> {
    let is_path = program.as_os_str().as_encoded_bytes().contains(&b'/');
    match dir {
        Some(dir) if is_path => {
            find_program(&dir.join(program), path).and_then(std::path::absolute)
        }
        Some(_) => find_program(program, path).and_then(std::path::absolute),
        None => find_program(program, path),
    }
}

/// Returns `program` if it contains a slash, and otherwise its first match in `PATH`.
///
/// # Errors
/// The error that `exec` would return.
pub(crate) fn find_program(program: &Path, path: Option<&OsStr>) -> io::Result<PathBuf> {
    if program.as_os_str().is_empty() {
        return Err(rustix::io::Errno::NOENT.into());
    }
    if program.as_os_str().as_encoded_bytes().contains(&b'/') {
        return check_executable(program).map(|()| program.to_owned());
    }
    let default_path = OsStr::new("/usr/local/bin:/usr/bin:/bin");
    let mut last_error = io::Error::from(rustix::io::Errno::NOENT);
    for dir in std::env::split_paths(path.unwrap_or(default_path)) {
        let candidate = dir.join(program);
        match check_executable(&candidate) {
            Ok(()) => return Ok(candidate),
            // Keep searching, as the shell does: a later match may be executable.
            Err(error) if error.kind() == io::ErrorKind::PermissionDenied => last_error = error,
            Err(_) => {}
        }
    }
    Err(last_error)
}

fn check_executable(file: &Path) -> io::Result<()> {
    if fs::metadata(file)?.is_dir() {
        return Err(rustix::io::Errno::ACCESS.into());
    }
    Ok(rustix::fs::access(file, rustix::fs::Access::EXEC_OK)?)
}

/// Checks that a script's `#!` interpreter exists. Otherwise the kernel reports "no such file" for
/// a script that does exist.
pub(crate) fn check_interpreter(
    file: &Path,
    path: Option<&OsStr>,
    dir: Option<&Path>,
) -> Result<(), StartError> {
    let mut head = [0; MAX_SHEBANG_LEN];
    // The file may be executable but not readable.
    let length = File::open(file).and_then(|mut file| file.read(&mut head)).unwrap_or(0);
    let Some(line) = head[..length].strip_prefix(b"#!") else { return Ok(()) };
    let Some(end) = line.iter().position(|byte| *byte == b'\n') else { return Ok(()) };
    let display = file.display();
    let refuse = |reason: String, advice: String| -> Result<(), StartError> {
        let summary = format!("cannot start {display}");
        Err((launch::NOT_FOUND, Failure::new(Exit::Internal, summary, reason, advice)))
    };
    let line = &line[..end];
    let mut words = line.split(|byte| matches!(byte, b' ' | b'\t')).filter(|word| !word.is_empty());
    let Some(interpreter) = words.next() else { return Ok(()) };
    let resolve = |word: &[u8]| {
        let word = Path::new(OsStr::from_bytes(word));
        dir.map_or_else(|| word.to_owned(), |dir| dir.join(word))
    };
    // A final carriage return is part of the last word. If that word is the interpreter, a file of that name
    // may exist, and the script then works.
    let is_broken = words.clone().next_back().map_or(!resolve(interpreter).exists(), |_| true);
    if line.ends_with(b"\r") && is_broken {
        let reason = "its first line ends with a carriage return, as files saved on Windows do, and no \
                   interpreter has such a name";
        return refuse(String::from(reason), format!("sed -i 's/\\r$//' {display}"));
    }
    let missing_interpreter = |word: &Path| {
        let advice = "install it, or name another one in the first line";
        refuse(format!("its interpreter {} does not exist", word.display()), String::from(advice))
    };
    if !resolve(interpreter).exists() {
        return missing_interpreter(Path::new(OsStr::from_bytes(interpreter)));
    }
    // `env` looks up its first argument. Its options and assignments are not checked.
    let is_env = interpreter.rsplit(|byte| *byte == b'/').next() == Some(b"env");
    match words.next().filter(|word| is_env && !word.starts_with(b"-") && !word.contains(&b'=')) {
        Some(word) if find_program(Path::new(OsStr::from_bytes(word)), path).is_err() => {
            missing_interpreter(Path::new(OsStr::from_bytes(word)))
        }
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn executable_file(path: &Path, text: &str) {
        fs::write(path, text).unwrap();
        let mode = std::os::unix::fs::PermissionsExt::from_mode(0o755);
        fs::set_permissions(path, mode).unwrap();
    }

    #[test]
    fn path_lookup_matches_the_shell() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("tool");
        fs::write(&path, "#!/bin/sh\n").unwrap();
        let find = |name: &str| find_program(Path::new(name), Some(dir.path().as_os_str()));
        assert_eq!(find("tool").unwrap_err().kind(), io::ErrorKind::PermissionDenied);
        assert_eq!(find("other").unwrap_err().kind(), io::ErrorKind::NotFound);
        assert_eq!(find("/").unwrap_err().kind(), io::ErrorKind::PermissionDenied);
        executable_file(&path, "#!/bin/sh\n");
        assert_eq!(find("tool").unwrap(), path);
    }

    #[test]
    fn missing_interpreter_is_detected_before_start() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("job");
        executable_file(&dir.path().join("own"), "");
        let default_path = std::env::var_os("PATH");
        for (line, reason) in [
            ("#!/bin/sh\n", ""),
            ("#! /bin/sh -e\n", ""),
            ("#!/usr/bin/env sh\n", ""),
            ("#!/usr/bin/env -S sh -e\n", ""),
            ("#!own\n", ""),
            ("echo no first line\n", ""),
            ("#!/bin/sh\r\n", "carriage return"),
            ("#!/usr/bin/env sh\r\n", "carriage return"),
            ("#!/no/such/shell\n", "/no/such/shell does not exist"),
            ("#!/usr/bin/env no-such-shell\n", "no-such-shell does not exist"),
        ] {
            executable_file(&path, line);
            let result = check_interpreter(&path, default_path.as_deref(), Some(dir.path()));
            match result {
                Ok(()) => assert_eq!(reason, "", "{line:?}"),
                Err((code, failure)) => {
                    assert!(code == 127 && !reason.is_empty(), "{line:?}: {failure:?}");
                    assert!(failure.reason.contains(reason), "{line:?}: {failure:?}");
                }
            }
        }
    }
}
