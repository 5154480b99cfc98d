//! What the supervisor says when work stays undone.

use tenure_command::{
    error::{Exit, Failure},
    output::Output,
};
use tenure_core::ElectionName;

use super::candidacy::Candidacy;
use crate::{
    machine::{ALARM, Cause, End, FAILED, Input, LOST, UNKNOWN},
    options::SequelArgs,
    report::Event,
    settings::Settings,
    slots::SlotState,
};

/// The last words of a supervisor; `failure` is why something could not be started.
pub(super) fn part(
    code: u8,
    why: Option<Cause>,
    failure: Option<&Failure>,
    candidacy: &Candidacy,
    election: &ElectionName,
    output: Output,
) {
    let talk = |text: &str| output.talk(&format!("tenure: {election}: {text}"));
    match (code, why, candidacy.failure.as_ref().or(failure)) {
        (FAILED, _, Some(failure)) | (UNKNOWN, Some(Cause::Unknown), Some(failure)) => {
            output.failure(failure);
        }
        (UNKNOWN, Some(Cause::Unknown), None) => output.failure(&candidacy.why_unelected()),
        // No error: the work is being done.
        (_, Some(Cause::TimedOut), _) => talk(&candidacy.who_leads()),
        _ => {}
    }
    if let Some(text) = candidacy.parting_vote() {
        talk(&text);
    }
}

/// Why the process ends although there is work left, and what to do about that.
pub(super) fn why_early(settings: &Settings, why: Cause, code: u8) -> Option<String> {
    let what = why.ends_early()?;
    let SequelArgs { on_lost, lost_code, .. } = settings.options.after;
    let next = match code {
        // What the alarm says of itself is enough.
        ALARM => return None,
        _ if why == Cause::TimeLimit => "",
        // The slot was given back.
        _ if settings.work.is_some() && why == Cause::StartFailed(LOST) => "; start it again",
        _ if settings.work.is_some() => {
            "; its slot is taken and the work is not done: start it again with --again"
        }
        // Somebody wants it so.
        _ if on_lost.is_some() || lost_code.is_some() => "",
        _ => "; with --forever it contends again",
    };
    Some(format!("{what}{next}"))
}

/// The work was taken before, or cannot be now: what people hear of that, and what the machine does.
pub(super) fn of_slot(settings: &Settings, found: &SlotState, own: bool) -> Option<(Event, Input)> {
    let (work, known) = (settings.work.as_ref()?, found.known()?);
    let (told, slot, slot_token) =
        (work.tell(known), known.slot.name.to_string(), known.slot.token);
    let is_constant = work.is_constant();
    Some(match found {
        SlotState::Done(_) => {
            (Event::SlotTaken { slot, slot_token, own, is_constant, told }, Input::NothingToDo)
        }
        _ if own => {
            (Event::SlotTaken { slot, slot_token, own, is_constant, told }, Input::SlotLost)
        }
        SlotState::Undone(_) => (Event::SlotUndone { slot, slot_token, told }, Input::SlotPassed),
        _ => {
            let (later, is_stuck) = (slot, matches!(found, SlotState::Stuck(_)));
            let slot = own_slot(settings);
            (Event::SlotPassed { slot, later, slot_token, is_stuck }, Input::SlotPassed)
        }
    })
}

/// The slot that this instance was started for.
pub(super) fn own_slot(settings: &Settings) -> String {
    settings.work.as_ref().map(|work| work.shown.to_string()).unwrap_or_default()
}

/// The hook before the command has failed.
pub(super) fn hook_failed(settings: &Settings, end: End) -> Failure {
    let hook = settings.hooks.promote.as_ref().map(|hook| hook.file.display().to_string());
    let how = match end {
        End::Code(code) => format!("it ended with code {code}"),
        End::Signal(signal) => format!("it died of signal {signal}"),
    };
    Failure::new(
        Exit::Tool,
        format!("the hook {} did not succeed", hook.unwrap_or_default()),
        format!("{how}; the command was not started"),
        "fix the hook, or leave --on-promote out",
    )
}
