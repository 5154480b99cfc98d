//! Lints the repository's shell scripts.

use std::fs::File;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::Command;

use xtask::install;

use crate::repository;

/// A ShellCheck command for every shell script.
pub(super) fn shellcheck() -> Result<Command, String> {
    let root = install::workspace();
    let mut command = Command::new(install::shellcheck().map_err(|failure| failure.to_string())?);
    let is_shell_script = |file: &Path| {
        let mut first_line = String::new();
        let _ = File::open(root.join(file))
            .and_then(|file| BufReader::new(file).read_line(&mut first_line));
        is_script(file, &first_line)
    };
    command.args(repository::tracked(&root)?.iter().filter(|file| is_shell_script(file)));
    command.current_dir(&root);
    Ok(command)
}

fn is_script(file: &Path, first_line: &str) -> bool {
    let is_shell = |name: &str| matches!(name, "sh" | "bash");
    let shebang = first_line.strip_prefix("#!").unwrap_or_default();
    shebang.split(['/', ' ', '\n']).any(is_shell)
        || file.extension().and_then(|extension| extension.to_str()).is_some_and(is_shell)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scripts_are_recognised_by_shebang_or_extension() {
        for (file, first_line, expected) in [
            ("check", "#!/usr/bin/env bash\n", true),
            ("postinst", "#!/bin/sh -e\n", true),
            ("init", "#!/bin/busybox sh\n", true),
            ("tools.sh", "# Sourced by the checks.\n", true),
            ("build", "#!/usr/bin/env python3\n", false),
            ("README.md", "Run it with bash\n", false),
        ] {
            assert_eq!(is_script(Path::new(file), first_line), expected, "{file}");
        }
    }
}
