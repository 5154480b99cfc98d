//! `tenure certs show`: lists certificates and their problems.

use std::{
    fs,
    os::unix::fs::PermissionsExt,
    path::{Path, PathBuf},
};

use serde_json::json;
use tenure_command::{
    error::{CliResult, Exit, Failure},
    output::{Output, human, json, time},
};
use tenure_core::WallTime;
use tenure_quorum::tls::{self, Certificate, Files, TlsError};

struct CertReport {
    path: PathBuf,
    certificate: Certificate,
    problem: Option<String>,
}

pub(super) fn run(paths: &[PathBuf], now: WallTime, output: Output) -> CliResult {
    let mut files = Vec::new();
    paths.iter().for_each(|path| collect(path, &mut files));
    let mut reports = Vec::new();
    for path in files {
        let certificates = tls::read(&path).map_err(|error| {
            Failure::new(
                Exit::Negative,
                "cannot use a certificate file",
                error,
                "reissue its certificate",
            )
        })?;
        reports.extend(certificates.into_iter().map(|certificate| {
            let problem = find_problem(&path, &certificate, now);
            CertReport { path: path.clone(), certificate, problem }
        }));
    }
    if reports.is_empty() {
        let searched: Vec<_> = paths.iter().map(|path| path.display().to_string()).collect();
        return Err(Failure::new(
            Exit::NotFound,
            format!("there are no certificates in {}", searched.join(", ")),
            "no file there ends in .crt or .pem",
            "create a CA with tenure certs init, or name another directory: tenure certs show DIR",
        ));
    }
    let text = if output.json { to_json(&reports) } else { to_table(&reports, now, output) };
    output.data(&text)?;
    Ok(if reports.iter().all(|report| report.problem.is_none()) {
        Exit::Success
    } else {
        Exit::Negative
    })
}

/// Collects `path` if it is a file, otherwise the certificates in it and in its direct
/// subdirectories.
fn collect(path: &Path, files: &mut Vec<PathBuf>) {
    if path.is_file() {
        return files.push(path.to_owned());
    }
    let list_dir = |dir: &Path| -> Vec<PathBuf> {
        let entries = fs::read_dir(dir).into_iter().flatten().flatten();
        let mut paths: Vec<_> = entries.map(|entry| entry.path()).collect();
        paths.sort();
        paths
    };
    let is_certificate = |path: &PathBuf| {
        let extension = path.extension().and_then(|extension| extension.to_str());
        path.is_file() && matches!(extension, Some("crt" | "pem"))
    };
    let entries = list_dir(path);
    files.extend(entries.iter().filter(|path| is_certificate(path)).cloned());
    for dir in entries.iter().filter(|path| path.is_dir()) {
        // Skip the copies of the CA.
        let candidates = list_dir(dir).into_iter().filter(|path| !path.ends_with("ca.crt"));
        files.extend(candidates.filter(|path| is_certificate(path)));
    }
}

/// Checks a certificate. For a node or client certificate, also checks the key and CA next to it.
fn find_problem(path: &Path, certificate: &Certificate, now: WallTime) -> Option<String> {
    if let Err(error) = certificate.check_time(now) {
        return Some(match error {
            TlsError::Expired { .. } => String::from("has expired"),
            _ => String::from("is not valid yet"),
        });
    }
    if path.ends_with("tls.crt")
        && let Some(dir) = path.parent()
        && let Some(problem) = key_or_ca_problem(&Files::within(dir))
    {
        return Some(problem);
    }
    certificate.expires_soon(now).then(|| String::from("expires soon"))
}

/// Checks a certificate against its key and CA, and checks the key's permissions.
pub(in crate::command) fn key_or_ca_problem(files: &Files) -> Option<String> {
    if let Err(error) = tls::check(files) {
        return Some(error.to_string());
    }
    let mode = fs::metadata(&files.key).map_or(0, |file| file.permissions().mode());
    (mode & 0o007 != 0).then(|| format!("{} is world-readable", files.key.display()))
}

fn to_json(reports: &[CertReport]) -> String {
    let objects: Vec<_> = reports
        .iter()
        .map(|CertReport { path, certificate, problem }| {
            json!({
                "file": path,
                "for": certificate.identity.as_ref().map(ToString::to_string),
                "subject": certificate.subject,
                "issuer": certificate.issuer,
                "from": time::rfc3339(certificate.from),
                "until": time::rfc3339(certificate.until),
                "trouble": problem,
            })
        })
        .collect();
    json::text(&json!(objects))
}

fn to_table(reports: &[CertReport], now: WallTime, output: Output) -> String {
    let styler = output.styler();
    let row = |CertReport { path, certificate, problem }: &CertReport| {
        let subject = match &certificate.identity {
            Some(identity) => identity.to_string(),
            None => certificate.subject.trim_start_matches("CN=").to_owned(),
        };
        let remaining = time::span(certificate.until.since(now));
        let state = match problem {
            Some(problem) => styler.warning(problem),
            None => String::from("valid"),
        };
        vec![path.display().to_string(), subject, remaining, state]
    };
    let rows: Vec<_> = reports.iter().map(row).collect();
    human::table(&["file", "for", "left", "state"], &rows, styler)
}
