//! The JSON document of a run record.
//!
//! **Invariant:** a write never drops what a newer version wrote. It keeps unknown fields, and is
//! refused if the record has a newer format or an unknown value.

use serde::{Deserialize, Serialize};
use serde_json::{Value as Json, json};
use tenure_core::{
    ElectionName,
    backend::StoreError,
    work::{Job, Work, WorkReport},
};

const FORMAT_VERSION: u64 = 1;
/// Runs kept for each job. Kubernetes sends the record along with every renewal.
const MAX_RUNS: usize = 8;

#[derive(Serialize, Deserialize)]
struct Document<J> {
    format: u64,
    job: J,
}

pub(crate) fn decode(election: &ElectionName, bytes: &[u8]) -> Result<Job, StoreError> {
    let cause = match serde_json::from_slice(bytes) {
        Ok(Document { format: FORMAT_VERSION, job }) => return Ok(job),
        Ok(Document { format, .. }) => format!("it has format {format}, not {FORMAT_VERSION}"),
        Err(error) => error.to_string(),
    };
    let advice = if is_newer(&serde_json::from_slice(bytes).unwrap_or_default()) {
        "it seems to be from a newer version: upgrade Tenure here, or forget the job"
    } else {
        "the next run replaces it"
    };
    let reason = format!("the run record of {election} is unreadable ({cause}); {advice}");
    Err(StoreError::Refused { why: reason })
}

/// Whether an unreadable document is well-formed, and so is newer rather than damaged.
fn is_newer(document: &Json) -> bool {
    let format = document["format"].as_u64().unwrap_or(0);
    format > FORMAT_VERSION || (format == FORMAT_VERSION && document["job"]["runs"].is_array())
}

/// Returns the stored record with the report added. A damaged record is logged and replaced.
pub(super) fn merge(
    election: &ElectionName,
    stored: Option<&[u8]>,
    report: WorkReport,
) -> Result<String, StoreError> {
    let mut original = serde_json::from_slice(stored.unwrap_or_default()).unwrap_or_default();
    let mut work = Work::default();
    match stored.map(|bytes| decode(election, bytes)).transpose() {
        Ok(job) => work.job = job,
        Err(error) if is_newer(&original) => return Err(error),
        Err(error) => {
            tracing::warn!(%error, "replacing an unreadable run record");
            original = Json::Null;
        }
    }
    let encode = |work: &Work| json!(Document { format: FORMAT_VERSION, job: &work.job });
    let known = encode(&work);
    work.apply(report, MAX_RUNS);
    let mut updated = encode(&work);
    restore_unknown(&original, &known, &mut updated);
    Ok(updated.to_string())
}

/// A three-way merge: adds to `updated` what was lost when `original` was decoded as `known`. Runs
/// are matched by their tokens.
pub(crate) fn restore_unknown(original: &Json, known: &Json, updated: &mut Json) {
    if original.is_null() || known.get("token") != updated.get("token") {
        return;
    }
    match (original, updated) {
        (_, updated) if updated == known => updated.clone_from(original),
        (Json::Object(original), Json::Object(updated)) => {
            for (key, value) in original {
                match (known.get(key), updated.get_mut(key)) {
                    (Some(known), Some(updated)) => restore_unknown(value, known, updated),
                    (None, None) => drop(updated.insert(key.clone(), value.clone())),
                    _ => {}
                }
            }
        }
        (Json::Array(original), Json::Array(updated)) => {
            for (index, run) in original.iter().enumerate() {
                updated.iter_mut().for_each(|updated| restore_unknown(run, &known[index], updated));
            }
        }
        _ => {}
    }
}

#[cfg(test)]
mod tests {
    use tenure_core::{
        Token, WallTime,
        work::{Run, RunResult},
    };

    use super::*;

    fn add_success(stored: Option<&Json>, token: u64) -> Result<Json, StoreError> {
        let at = WallTime::from_micros(token);
        let run =
            Run::start("v1", 1, "host", Token::new(token), at).finish(RunResult::Succeeded, at);
        let stored = stored.map(|stored| stored.to_string().into_bytes());
        let report = WorkReport::Run { run, expect_every: None };
        let record = merge(&"job".parse().unwrap(), stored.as_deref(), report)?;
        Ok(serde_json::from_str(&record).unwrap())
    }

    #[test]
    fn newer_record_is_refused_and_damaged_one_is_replaced() {
        let fresh = add_success(None, 1).unwrap();
        let mut unknown_result = fresh.clone();
        unknown_result["job"]["runs"][0]["result"] = json!("skipped");
        for newer in [json!({ "format": 2 }), unknown_result] {
            let result = add_success(Some(&newer), 2);
            assert!(
                matches!(&result, Err(StoreError::Refused { why }) if why.contains("newer")),
                "{result:?}"
            );
        }
        for damaged in [json!([]), json!({ "other": 1 }), json!({ "format": 1, "job": 7 })] {
            assert_eq!(add_success(Some(&damaged), 1).unwrap(), fresh);
        }
    }

    #[test]
    fn unknown_fields_stay_with_their_runs() {
        let add = |record, token| add_success(Some(&record), token).unwrap();
        let mut record = (2..=8).fold(add_success(None, 1).unwrap(), add);
        let mut expected = add(record.clone(), 9);
        for path in ["", "/job", "/job/runs/0", "/job/runs/3", "/job/last_success"] {
            record.pointer_mut(path).unwrap()["future"] = json!(true);
        }
        // The first run is dropped, and the last success is another run.
        for path in ["", "/job", "/job/runs/2"] {
            expected.pointer_mut(path).unwrap()["future"] = json!(true);
        }
        assert_eq!(add(record, 9), expected);
    }
}
