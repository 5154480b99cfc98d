//! Checks whether this user can hold elections in a directory, without modifying the directory.

use std::{
    fs::{self, File},
    io::{self, Write},
    os::unix::fs::MetadataExt,
    path::Path,
};

use rustix::{
    fs::{Access, Mode, OFlags, access, open},
    io::Errno,
    process::geteuid,
};
use tenure_command::targets::files::{directory_of, is_remote};
use tenure_core::backend::StoreUrl;

use super::Diagnostic;

/// The approximate size of an election record, in bytes.
const RECORD_SIZE: usize = 4096;

/// Checks the directory of a `file://` URL.
pub(super) fn check(url: &str) -> Option<Diagnostic> {
    let path = directory_of(url)?;
    let problem = find_problem(&path);
    let finding = match &problem {
        None => format!("{} is local and writable", path.display()),
        Some((finding, _)) => finding.clone(),
    };
    let url = StoreUrl::from(url);
    let advice = problem.map(|(_, advice)| url.redact(&advice));
    Some(Diagnostic { name: "directory", finding: url.redact(&finding), advice })
}

/// Returns the error that writing a record would hit: a full disk, a quota or an I/O error. Uses
/// `O_TMPFILE`, so the test file is invisible and is removed on return.
fn test_write(directory: &Path) -> Option<io::Error> {
    let flags = OFlags::TMPFILE | OFlags::WRONLY | OFlags::CLOEXEC;
    let file = match open(directory, flags, Mode::RUSR | Mode::WUSR) {
        Ok(file) => File::from(file),
        // A disk may have free blocks but no free inodes.
        Err(error @ (Errno::NOSPC | Errno::DQUOT | Errno::ROFS | Errno::IO)) => {
            return Some(error.into());
        }
        // Skip this test if `O_TMPFILE` is not supported.
        Err(_) => return None,
    };
    (&file).write_all(&[7; RECORD_SIZE]).and_then(|()| file.sync_all()).err()
}

/// Returns the first problem and the advice for it.
fn find_problem(directory: &Path) -> Option<(String, String)> {
    let display_path = directory.display();
    if is_remote(directory) {
        let advice = "two hosts may both lead: name a directory on a disk of this machine, or \
                      another store";
        return Some((format!("{display_path} is on a network file system"), advice.to_owned()));
    }
    let user = geteuid().as_raw();
    if access(directory, Access::READ_OK | Access::WRITE_OK | Access::EXEC_OK).is_err() {
        let finding = format!("user {user} may not write to {display_path}");
        return Some((
            finding,
            String::from("ask its owner for write access, or use another directory"),
        ));
    }
    if let Some(error) = test_write(directory) {
        let advice = "tenure cannot record a token there, so it elects no leader: free some space, or \
                      name another directory";
        return Some((
            format!("nothing can be written to {display_path}: {error}"),
            advice.to_owned(),
        ));
    }
    let metadata = fs::metadata(directory).ok()?;
    let is_sticky = metadata.mode() & 0o1000 != 0 && user != 0 && metadata.uid() != user;
    fs::read_dir(directory).ok()?.flatten().find_map(|entry| {
        let path = entry.path();
        let extension = path.extension()?.to_str()?;
        let owner = entry.metadata().ok()?.uid();
        let display_path = path.display();
        match extension {
            "lock" if access(&path, Access::READ_OK | Access::WRITE_OK).is_err() => Some((
                format!(
                    "user {user} may not write to {display_path}, which belongs to user {owner}"
                ),
                format!("other users cannot contend for it: chmod a+rw {display_path}"),
            )),
            "json" if is_sticky && owner != user => Some((
                format!("only user {owner} can replace {display_path}: the directory is sticky"),
                format!("chmod -t {}, or name a directory for each user", directory.display()),
            )),
            _ => None,
        }
    })
}
