//! What happens before a candidate's answer begins. Until then a refusal has a status of its own.

use std::time::Duration;

use hyper::StatusCode;
use tenure::{Campaign, Elector, Error, Leadership, Loss, Lost, Taken, Ticket};
use tokio::time::{Instant, timeout, timeout_at};

use super::{
    application::Application,
    candidates::{FAREWELL, LOOK, Registration},
    problem::Problem,
};

/// Longest wait for the first word of the store.
const FIRST_WORD: Duration = Duration::from_secs(5);

/// Waits until the candidate may hear that it contends, and gives its tenure if it leads by then.
pub(super) async fn begin(
    mut campaign: Campaign,
    wanted: &Application,
    shared: &Registration,
    elector: &Elector,
) -> Result<(Campaign, Option<Leadership>), Problem> {
    let begun = Instant::now();
    let first = first_word(&mut campaign).await?;
    if let Some(ticket) = wanted.ticket {
        compare(ticket, wanted, elector).await?;
    }
    let Some(wait) = wanted.wait else { return Ok((campaign, first)) };
    let leads = async {
        let leadership = match first {
            Some(leadership) => leadership,
            None => {
                let elected = timeout_at(begun + wait, campaign.elected()).await;
                elected.map_err(|_| not_elected(wanted))?.map_err(|error| failed(&error))?
            }
        };
        take_slot(&leadership, wanted).await.map(|()| leadership)
    };
    let leads = tokio::select! {
        biased;
        () = shared.stopped(wanted.process.as_ref()) => Err(not_elected(wanted)),
        leads = leads => leads,
    };
    match leads {
        Ok(leadership) => Ok((campaign, Some(leadership))),
        Err(problem) => {
            // The client may try again at once, under the same id.
            campaign.withdraw(FAREWELL).await;
            Err(problem)
        }
    }
}

/// Waits until the store lets it wait, elects it, or refuses it.
async fn first_word(campaign: &mut Campaign) -> Result<Option<Leadership>, Problem> {
    let deadline = Instant::now() + FIRST_WORD;
    while campaign.position().is_none() && Instant::now() < deadline {
        if let Ok(elected) = timeout(LOOK, campaign.elected()).await {
            return elected.map(Some).map_err(|error| failed(&error));
        }
    }
    if campaign.position().is_some() {
        return Ok(None);
    }
    Err(Problem::no_quorum(format!("no answer to the campaign within {FIRST_WORD:?}")))
}

/// A ticket that names a longer lease than its session has would make this port promise too much.
async fn compare(ticket: Ticket, wanted: &Application, elector: &Elector) -> Result<(), Problem> {
    let seen = timeout(FIRST_WORD, elector.leader(wanted.election.as_str())).await;
    let seen = seen.ok().and_then(Result::ok);
    match seen.as_ref().and_then(|seen| seen.view.leader()).filter(|it| it.token == ticket.token) {
        Some(leader) if leader.ttl == ticket.ttl => Ok(()),
        Some(_) => {
            let why = "it names another lease than its tenure has";
            Err(Problem::bad(
                "the request names no key of a tenure",
                why,
                "send the key as a check gave it",
            ))
        }
        None => Err(Problem::no_quorum("this node does not show that tenure just now")),
    }
}

async fn take_slot(leadership: &Leadership, wanted: &Application) -> Result<(), Problem> {
    let Some(slot) = &wanted.slot else { return Ok(()) };
    let unknown = |why: String| {
        let what = format!("slot {slot} may be taken now, with its work not done");
        let next = "ask again: if the answer is slot_taken, look whether the work was done";
        Problem::new(StatusCode::GATEWAY_TIMEOUT, "unknown_outcome", what, why, next)
    };
    match timeout(FIRST_WORD, leadership.take(slot.as_str())).await {
        Ok(Ok(Taken::Ours)) => Ok(()),
        Ok(Ok(Taken::Before(taken))) => Err(Problem::new(
            StatusCode::CONFLICT,
            "slot_taken",
            format!("slot {slot} of {} is not this candidate's", wanted.election),
            format!("token {} has taken {}, which is the same or later", taken.token, taken.name),
            "skip this work; slots are compared byte by byte",
        )),
        Ok(Err(error)) => Err(unknown(error.to_string())),
        Err(_) => Err(unknown(format!("the store gave no answer within {FIRST_WORD:?}"))),
    }
}

pub(super) fn not_elected(wanted: &Application) -> Problem {
    Problem::new(
        StatusCode::CONFLICT,
        "not_elected",
        format!("{} does not lead {}", wanted.id, wanted.election),
        "another candidate leads, or nobody may lead just now",
        "skip the work, or try again later",
    )
}

pub(super) fn failed(error: &Error) -> Problem {
    match error {
        Error::Refused(refusal) => Problem::refused(refusal),
        Error::Client(error) => error.clone().into(),
        // No renewal was answered: the tenure may last.
        Error::Lost(Lost { loss: Loss::Expired, .. }) => {
            Problem::no_quorum("no renewal of the lease was answered in time")
        }
        Error::Lost(lost) => {
            let next = "stop its work, then contend without resume";
            Problem::new(StatusCode::CONFLICT, "tenure_over", "that tenure is over", lost, next)
        }
        _ if error.is_retryable() => Problem::no_quorum(error),
        _ => Problem::bad("it cannot contend", error, "look at the parameters of the request"),
    }
}
