//! Parses and edits the JSON of a Lease.

use core::time::Duration;
use std::sync::Arc;

use jiff::Timestamp;
use serde_json::{Value as Json, json};
use tenure_core::{
    ElectionName, Incarnation, Leader, SessionId, Token, Value, WallTime,
    backend::{
        Record, Slot,
        expiry_tracker::{CarriedOver, Holder, LEASE_PADDING, Lease, LeaseEdit},
    },
    timing::Ttl,
};

use crate::names;

/// A Lease as the API server returned it.
pub(crate) type Document = Arc<Json>;

const ELECTION: &str = "tenure/election";
pub(crate) const TOKEN: &str = "tenure/token";
/// The value of `leaseTransitions` when the token was granted. Every later transition was made by
/// another election library, such as client-go.
const TRANSITIONS: &str = "tenure/transitions";
const RECORD: &str = "tenure/record";
const SUCCESSOR: &str = "tenure/next";
const SLOT: &str = "tenure/slot";
pub(crate) const RUNS: &str = "tenure/runs";
pub(crate) const SERVICE: &str = "tenure/service";
/// The token of the tenure whose holder is asked to resign.
pub(crate) const RESIGN: &str = "tenure/resign";

/// The holder of a Lease that was deleted or overwritten. Other electors wait only for a named holder.
const PLACEHOLDER_HOLDER: &str = "tenure-waits-out-a-deleted-lease";
/// A Lease looks abandoned once its last write is older than its duration plus this margin. With more clock
/// skew, a live holder is shown as gone until its next renewal.
const MAX_CLOCK_SKEW: Duration = Duration::from_secs(5);

pub(crate) fn annotation<'a>(object: &'a Json, name: &str) -> Option<&'a str> {
    object["metadata"]["annotations"][name].as_str()
}

/// The name of the election that a Lease holds, with its prefix.
pub(crate) fn full_name(lease: &Json) -> &str {
    let name = lease["metadata"]["name"].as_str().unwrap_or_default();
    // A Lease that was copied under another name still has the annotations of the original.
    annotation(lease, ELECTION)
        .filter(|prefixed_name| names::lease_name(prefixed_name) == name)
        .unwrap_or(name)
}

pub(crate) fn version(object: &Json) -> Option<u64> {
    object["metadata"]["resourceVersion"].as_str()?.parse().ok()
}

/// Parses a Lease. `date` is the API server's wall-clock time.
pub(crate) fn parse_lease(
    object: Json,
    election: &ElectionName,
    date: Option<Timestamp>,
) -> Result<Lease<Document>, String> {
    let metadata = &object["metadata"];
    let spec = &object["spec"];
    let version = version(&object)
        .ok_or("the Lease's resourceVersion is not a number, so no token can be derived from it")?;
    // Editing a field of anything else would panic.
    if [spec, &metadata["annotations"]].iter().any(|part| !part.is_object() && !part.is_null()) {
        return Err(String::from("the Lease's spec or annotations are not a JSON object"));
    }
    let number = |name| annotation(&object, name).and_then(|text| text.parse::<i64>().ok());
    // Other libraries write no token, but count each of their grants in `leaseTransitions`. Add those, so
    // that their leaders get higher tokens too. The first grant has the count 0, so a Lease that Tenure has
    // never held starts from -1.
    let granted_token = number(TOKEN).and_then(|token| u64::try_from(token).ok()).unwrap_or(0);
    let foreign_grants = transitions(&object).saturating_sub(number(TRANSITIONS).unwrap_or(-1));
    let token =
        Token::new(granted_token.saturating_add(u64::try_from(foreign_grants).unwrap_or(0)));
    let holder = parse_holder(&object, token, foreign_grants == 0);
    // `renewTime` is from the holder's clock, and `managedFields` from an API server's.
    let managers = metadata["managedFields"].as_array().into_iter().flatten();
    let written_at = managers
        .map(|manager| &manager["time"])
        .chain([&spec["renewTime"]])
        .filter_map(parse_time)
        .max();
    let age = date
        .zip(written_at)
        .and_then(|(date, written_at)| date.duration_since(written_at).try_into().ok());
    Ok(Lease {
        object: metadata["uid"].to_string(),
        version,
        stamp: spec.to_string(),
        holder,
        token,
        slot: annotation(&object, SLOT).and_then(|text| Slot::from_text(election, text)),
        looks_abandoned: age
            .is_some_and(|age: Duration| age > lease_duration(&object).get() + MAX_CLOCK_SKEW),
        document: Arc::new(object),
    })
}

/// Determines who holds the Lease. `is_ours` means that no other election library has held the
/// Lease since Tenure wrote its annotations.
///
/// `Stranger` is a holder from another library, `Nameless` an unidentified holder that may still be
/// working, `Nobody` a released Lease, and `Blank` a Lease with no holder and no sign of a release.
fn parse_holder(object: &Json, token: Token, is_ours: bool) -> Holder {
    let spec = &object["spec"];
    let identity = spec["holderIdentity"].as_str().unwrap_or_default();
    // The heartbeat Leases of kubelets and API servers have no acquireTime.
    let acquired_at =
        parse_time(&spec["acquireTime"]).or(parse_time(&object["metadata"]["creationTimestamp"]));
    let acquired_at = acquired_at.and_then(|time| u64::try_from(time.as_microsecond()).ok());
    let acquired_at = WallTime::from_micros(acquired_at.unwrap_or(0));
    let record = annotation(object, RECORD).filter(|_| is_ours);
    let record = record.and_then(|text| serde_json::from_str::<Record>(text).ok());
    let recorded_holder =
        record.map(|record| (record.session(), record.leader(token, acquired_at)));
    match (recorded_holder, names::candidate_id(identity)) {
        (Some((session, leader)), _) if identity == identity_of(leader.id.as_str(), session) => {
            Holder::Candidate(session, leader)
        }
        // A release removes the record. So a third party cleared the holder, which may still be
        // working.
        (Some((_, leader)), None) => Holder::Nameless(leader.ttl.get()),
        _ if identity == PLACEHOLDER_HOLDER => Holder::Nameless(lease_duration(object).get()),
        (recorded_holder, Some(id)) => {
            let process = Incarnation::from_random(names::hash(identity));
            let ttl = recorded_holder
                .map_or(Ttl::MIN, |(_, leader)| leader.ttl)
                .max(lease_duration(object));
            let leader = Leader { id, value: Value::default(), token, ttl, since: acquired_at };
            Holder::Stranger(SessionId { process, number: 0 }, leader)
        }
        // Tenure and client-go both release with a duration of one second and a new renewTime.
        (None, None) if spec["leaseDurationSeconds"] != 1 || spec["renewTime"].is_null() => {
            Holder::Blank
        }
        (None, None) => {
            let successor = annotation(object, SUCCESSOR).filter(|_| is_ours);
            Holder::Nobody(successor.and_then(|successor| successor.parse().ok()))
        }
    }
}

/// The `holderIdentity`. It differs for each start of a process, because client-go takes a Lease at once if
/// it finds its own identity there.
fn identity_of(id: &str, session: SessionId) -> String {
    format!("{id}_{:016x}.{}", session.process.get(), session.number)
}

fn transitions(object: &Json) -> i64 {
    object["spec"]["leaseTransitions"].as_i64().unwrap_or(0)
}

fn lease_duration(object: &Json) -> Ttl {
    let seconds = object["spec"]["leaseDurationSeconds"].as_u64().unwrap_or(15);
    Ttl::new(Duration::from_secs(seconds.max(1))).unwrap_or(Ttl::MAX)
}

fn duration_seconds(ttl: Duration) -> Json {
    json!((ttl + LEASE_PADDING).as_millis().div_ceil(1_000))
}

fn parse_time(text: &Json) -> Option<Timestamp> {
    text.as_str()?.parse().ok()
}

/// Formats a time with the six decimals that the API server requires.
pub(crate) fn format_time(time: WallTime) -> String {
    let time = i64::try_from(time.as_micros())
        .ok()
        .and_then(|micros| Timestamp::from_microsecond(micros).ok());
    format!("{:.6}", time.unwrap_or_default())
}

pub(crate) fn new(prefixed_name: &str, carried_over: &CarriedOver, now: WallTime) -> Json {
    let mut object = json!({
        "apiVersion": "coordination.k8s.io/v1",
        "kind": "Lease",
        "metadata": {"name": names::lease_name(prefixed_name), "annotations": {ELECTION: prefixed_name}},
        "spec": {},
    });
    restore(&mut object, carried_over, &json!(format_time(now)));
    object
}

/// Copies the last known state of a deleted or overwritten Lease into a Lease that has no holder.
fn restore(object: &mut Json, carried_over: &CarriedOver, now: &Json) {
    if carried_over.token != Token::default() {
        annotate(object, TOKEN, Some(carried_over.token.to_string()));
    }
    annotate(object, SLOT, carried_over.slot.as_ref().map(Slot::to_text));
    if let Some(duration) = carried_over.held_for {
        let spec = &mut object["spec"];
        spec["holderIdentity"] = json!(PLACEHOLDER_HOLDER);
        spec["leaseDurationSeconds"] = duration_seconds(duration);
        spec["renewTime"] = now.clone();
    }
}

/// Returns a copy of the Lease with the edit applied. The copy keeps `resourceVersion`, which makes
/// the write conditional, and `uid`, without which the write would recreate a deleted Lease.
pub(crate) fn apply_edit(
    current: &Json,
    prefixed_name: &str,
    edit: &LeaseEdit,
    now: WallTime,
) -> Result<Json, String> {
    let mut object = current.clone();
    let now = json!(format_time(now));
    match edit {
        LeaseEdit::Grant(..) | LeaseEdit::Restore(_) if current["spec"]["strategy"].is_string() => {
            return Err(format!(
                "the Lease {} has a spec.strategy, so the API server chooses its holder \
                 (coordinated leader election): give the election another name",
                names::lease_name(prefixed_name)
            ));
        }
        LeaseEdit::Grant(request, token) => {
            let is_first = current["spec"]["acquireTime"].is_null();
            // The field has 32 bits.
            let count =
                transitions(current).saturating_add(i64::from(!is_first)) % i64::from(i32::MAX);
            let spec = &mut object["spec"];
            spec["holderIdentity"] =
                json!(identity_of(request.candidate.as_str(), request.session));
            spec["leaseDurationSeconds"] = duration_seconds(request.ttl.get());
            spec["leaseTransitions"] = json!(count);
            spec["acquireTime"] = now.clone();
            spec["renewTime"] = now;
            annotate(&mut object, ELECTION, Some(prefixed_name.to_owned()));
            annotate(&mut object, TOKEN, Some(token.to_string()));
            annotate(&mut object, TRANSITIONS, Some(count.to_string()));
            annotate(&mut object, RECORD, Some(json!(Record::of(request, None)).to_string()));
            annotate(&mut object, SUCCESSOR, None);
            annotate(&mut object, RESIGN, None);
        }
        LeaseEdit::Renew => object["spec"]["renewTime"] = now,
        LeaseEdit::Release(successor) => {
            let spec = &mut object["spec"];
            // Write the same values as client-go does on release.
            spec["holderIdentity"] = json!("");
            spec["leaseDurationSeconds"] = json!(1);
            spec["renewTime"] = now;
            annotate(&mut object, RECORD, None);
            annotate(&mut object, SUCCESSOR, successor.as_ref().map(ToString::to_string));
        }
        LeaseEdit::Slot(slot) => annotate(&mut object, SLOT, Some(slot.to_text())),
        LeaseEdit::Restore(carried_over) => {
            annotate(&mut object, ELECTION, Some(prefixed_name.to_owned()));
            restore(&mut object, carried_over, &now);
        }
    }
    Ok(object)
}

pub(crate) fn annotate(object: &mut Json, name: &str, text: Option<String>) {
    let annotations = &mut object["metadata"]["annotations"];
    match text {
        Some(text) => annotations[name] = json!(text),
        None => drop(annotations.as_object_mut().map(|annotations| annotations.remove(name))),
    }
}

#[cfg(test)]
mod tests {
    use tenure_core::backend::AcquireRequest;
    use tenure_fuzz::Fuzzer;

    use super::*;

    const NOON: u64 = 1_798_200_000_000_000;

    fn parse_at(object: &Json, seconds_later: i64) -> Lease<Document> {
        let mut object = object.clone();
        object["metadata"]["resourceVersion"] = json!("50");
        let date = Timestamp::from_second(1_798_200_000 + seconds_later).ok();
        parse_lease(object, &"x".parse().unwrap(), date).unwrap()
    }

    fn acquire_request() -> AcquireRequest {
        AcquireRequest {
            session: SessionId { process: Incarnation::from_random(0xabc), number: 2 },
            election: "x".parse().unwrap(),
            candidate: "me".parse().unwrap(),
            value: "10.0.0.1".parse().unwrap(),
            ttl: Ttl::ON_KUBERNETES,
        }
    }

    fn held_lease() -> Json {
        let now = WallTime::from_micros(NOON);
        apply_edit(
            &new("x", &CarriedOver::default(), now),
            "x",
            &LeaseEdit::Grant(acquire_request(), Token::new(40)),
            now,
        )
        .unwrap()
    }

    /// Later releases must read this format, and share a Lease with those that write it.
    #[test]
    fn stored_format_is_stable() {
        let stored = json!({
            "apiVersion": "coordination.k8s.io/v1",
            "kind": "Lease",
            "metadata": {"name": "x", "annotations": {
                "tenure/election": "x",
                "tenure/token": "40",
                "tenure/transitions": "0",
                "tenure/record":
                    r#"{"id":"me","process":2748,"session":2,"ttl_ms":14000,"value":"10.0.0.1"}"#,
            }},
            "spec": {
                "holderIdentity": "me_0000000000000abc.2",
                "leaseDurationSeconds": 15,
                "leaseTransitions": 0,
                "acquireTime": "2026-12-25T12:00:00.000000Z",
                "renewTime": "2026-12-25T12:00:00.000000Z",
            },
        });
        assert_eq!(held_lease(), stored);
        let Holder::Candidate(_, leader) = parse_at(&stored, 0).holder else { panic!() };
        assert_eq!((leader.token.get(), leader.since.as_micros()), (40, NOON));
    }

    #[test]
    fn record_annotation_applies_only_to_the_holder_that_wrote_it() {
        let mut object = held_lease();
        object["spec"]["holderIdentity"] = json!("");
        assert_eq!(parse_at(&object, 0).holder, Holder::Nameless(Ttl::ON_KUBERNETES.get()));
        object["spec"]["leaseTransitions"] = json!(2);
        assert_eq!(parse_at(&object, 0).holder, Holder::Blank, "client-go's holder was cleared");
        object["spec"]["leaseDurationSeconds"] = json!(1);
        assert_eq!(parse_at(&object, 0).holder, Holder::Nobody(None), "client-go has released");
        object["spec"]["holderIdentity"] = json!("pod 7");
        let Holder::Stranger(_, leader) = parse_at(&object, 0).holder else { panic!() };
        assert_eq!((leader.id.as_str(), leader.token.get()), ("pod_7", 42));
    }

    /// Regression: `tenure ls` showed it as held since 1970.
    #[test]
    fn creation_time_replaces_missing_acquire_time() {
        let object = json!({
            "metadata": {"creationTimestamp": "2026-12-25T12:00:00Z"},
            "spec": {"holderIdentity": "node-1"},
        });
        let Holder::Stranger(_, leader) = parse_at(&object, 0).holder else { panic!() };
        assert_eq!(leader.since.as_micros(), NOON);
    }

    #[test]
    fn a_lease_whose_holder_the_server_chooses_is_not_taken() {
        let object = json!({"spec": {"strategy": "OldestEmulationVersion"}});
        let result = apply_edit(
            &object,
            "x",
            &LeaseEdit::Grant(acquire_request(), Token::new(1)),
            WallTime::default(),
        );
        assert!(result.unwrap_err().contains("spec.strategy"));
    }

    #[test]
    fn abandoned_only_if_both_clocks_agree() {
        let mut object = held_lease();
        assert!(!parse_at(&object, 20).looks_abandoned && parse_at(&object, 21).looks_abandoned);
        object["metadata"]["managedFields"] = json!([{"time": "2026-12-25T12:00:20Z"}]);
        assert!(!parse_at(&object, 21).looks_abandoned);
    }

    /// Regression: editing these Leases panicked.
    #[test]
    fn malformed_lease_is_rejected_or_edited() {
        let metadata = json!({"resourceVersion": "1"});
        for object in [
            json!({"metadata": metadata, "spec": 7}),
            json!({"metadata": {"resourceVersion": "1", "annotations": []}}),
        ] {
            assert!(parse_lease(object, &acquire_request().election, None).is_err());
        }
        let mut object = held_lease();
        object["spec"]["leaseTransitions"] = json!(i64::MAX);
        let grant = LeaseEdit::Grant(acquire_request(), Token::new(41));
        assert!(apply_edit(&object, "x", &grant, WallTime::default()).is_ok());
    }

    #[test]
    fn fuzz_lease() {
        let now = WallTime::from_micros(NOON);
        let election = acquire_request().election;
        let slot = Slot::from_text(&election, "40 2026-12-25").unwrap();
        let edits = [
            LeaseEdit::Grant(acquire_request(), Token::new(41)),
            LeaseEdit::Renew,
            LeaseEdit::Slot(slot),
            LeaseEdit::Release(Some(acquire_request().candidate)),
            LeaseEdit::Restore(CarriedOver::default()),
        ];
        let mut object = held_lease();
        object["metadata"]["resourceVersion"] = json!("50");
        object["metadata"]["managedFields"] = json!([{"time": "2026-12-25T12:00:20Z"}]);
        let corpus =
            edits.iter().map(|edit| apply_edit(&object, "x", edit, now).unwrap().to_string());
        Fuzzer::new(corpus).dictionary(&["{}", "[]", "7"]).quick_inputs(500).run(|input| {
            let parse = |object| parse_lease(object, &election, Some(Timestamp::MAX));
            let Ok(Ok(lease)) = serde_json::from_slice(input).map(parse) else { return false };
            let _ = full_name(&lease.document);
            for edit in &edits {
                let Ok(edited) = apply_edit(&lease.document, "x", edit, now) else { continue };
                let edited = parse(edited).unwrap();
                if let LeaseEdit::Grant(request, token) = edit {
                    let Holder::Candidate(session, leader) = edited.holder else {
                        panic!("{edited:?}")
                    };
                    assert_eq!((session, leader.token), (request.session, *token));
                }
            }
            true
        });
    }
}
