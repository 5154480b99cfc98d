//! Fuzzes the slot record, and the flags that name slots.

use std::time::Duration;

use tenure_core::{
    Moment, Token, Value, WallTime,
    backend::Slot,
    job::{
        Calendar, JobMachine, JobSpec, Machine, Now, Request, Response, SkipReason, SlotRequest,
        Step,
    },
    work::RunResult,
};
use tenure_fuzz::Fuzzer;

use super::*;

/// 2026-12-17T12:00:00Z.
const NOON: WallTime = WallTime::from_micros(1_797_508_800_000_000);
const DAY: Duration = Duration::from_secs(24 * 3600);

fn drive<M: Machine>(machine: &mut M, slot: &mut Slot) -> M::Output {
    loop {
        let response =
            match machine.poll(Now { moment: Moment::default(), wall: NOON, is_leader: true }) {
                Step::Send(Request::TakeSlot(text), _) => {
                    slot.name = Value::new(text).unwrap().max(slot.name.clone());
                    Response::Slot(slot.clone())
                }
                Step::Send(Request::ReadRuns, _) => Response::Runs(None),
                Step::Send(Request::Report(_), _) => Response::Reported,
                Step::Sleep(_) => unreachable!("no request fails"),
                Step::Done(output) => return output,
            };
        machine.on_response(Ok(response));
    }
}

#[test]
fn fuzz_slot_record() {
    let requests = [
        SlotRequest::named("v1.10.0-rc1").unwrap(),
        SlotRequest::period(DAY, Calendar::UTC, NOON),
        SlotRequest::min_interval(DAY, NOON),
    ];
    let token = "00000000000000000007";
    let slots = ["v1.9.0", "2026-12-17T11:30:00.000Z", "2026-12-16T12:00:00+01:00"];
    let records =
        |slot| [1, 2, 4].map(|status| format!("{slot} #{token}{status} me !{token}>{slot}"));
    let corpus: Vec<_> = slots.into_iter().flat_map(records).collect();
    let dictionary = [" !", " #", "=", ">", "~", token, "9999", "-009999"];
    Fuzzer::new(corpus).dictionary(&dictionary).run(|input| {
        // The library passes on only valid values.
        let Ok(text) = Value::new(String::from_utf8_lossy(input)) else { return false };
        let _ = once_per(text.as_str());
        for request in &requests {
            let _ = request.select(text.as_str());
            let election = "job".parse().unwrap();
            let mut slot = Slot { election, name: text.clone(), token: Token::new(8) };
            let spec =
                JobSpec { slot: Some(request.clone()), owner: "you".into(), ..JobSpec::default() };
            let mut machine = JobMachine::new(spec.clone(), None);
            machine.on_elected(slot.token, DAY);
            drive(&mut machine, &mut slot);
            let recorded = drive(&mut machine.finish(RunResult::Succeeded.into(), NOON), &mut slot);
            if recorded.slot == Some(Ok(())) {
                let skip = JobMachine::new(spec, None).settled(&slot, None, NOON).unwrap();
                assert_eq!((skip.reason, skip.holder.owner.as_str()), (SkipReason::Done, "you"));
            }
        }
        text.as_str().contains(token)
    });
}
