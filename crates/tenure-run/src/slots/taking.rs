//! Looking at a slot, taking it while leading, and saying what became of its work.

use std::time::Duration;

use tenure::{Elector, Error, Leadership, Slot, Taken, work::Job};
use tenure_core::{ElectionName, Token, Value, backend::StoreError};
use tenure_quorum::clock;
use tokio::time::{Instant, sleep_until, timeout};

use super::{
    Answer, NOTHING, Work,
    record::{Fate, Record, Texts},
};
use crate::slate::Slate;

/// A leader that lost the election a moment ago may still write; not for ever.
const ATTEMPTS: usize = 8;
/// How often an instance that lets others go first looks how far they are.
const LOOK: Duration = Duration::from_secs(1);

/// The slot that counts, and who took it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct SlotHolder {
    pub(crate) slot: Slot,
    /// Empty where nobody says.
    pub(crate) by: String,
}

impl SlotHolder {
    fn of(recorded: &Slot) -> Self {
        let last = Record::read(recorded.name.as_str());
        // Part of one that could be recorded.
        let name = Value::new(last.meaning).unwrap_or_default();
        Self { slot: Slot { name, ..recorded.clone() }, by: last.by.to_owned() }
    }
}

/// Whose the work is.
#[derive(Debug)]
pub(crate) enum SlotState {
    /// This leader's.
    Ours(OwnSlot),
    /// The work was done before.
    Done(SlotHolder),
    /// The work was begun before, and is not done.
    Undone(SlotHolder),
    /// Something later was done before.
    Passed(SlotHolder),
    /// What was done before would keep this from being done for ever.
    Stuck(SlotHolder),
    /// Others may come first, which have waited for longer.
    Later(Duration),
}

impl SlotState {
    /// What was done before.
    pub(crate) fn known(&self) -> Option<&SlotHolder> {
        match self {
            Self::Done(known) | Self::Undone(known) | Self::Passed(known) | Self::Stuck(known) => {
                Some(known)
            }
            Self::Ours(_) | Self::Later(_) => None,
        }
    }
}

/// Why nobody knows whose the work is.
#[derive(Debug)]
pub(crate) struct SlotError {
    pub(crate) why: String,
    /// The store was asked to record the slot, and did not say what became of that.
    pub(crate) may_be_recorded: bool,
}

impl SlotError {
    /// The store was asked for nothing yet but to say what is recorded.
    fn unasked(error: &Error) -> Self {
        // The library cannot know that, and calls it unknown.
        let why = match error {
            Error::Slot(why) => why.to_string(),
            error => error.to_string(),
        };
        Self { why, may_be_recorded: false }
    }
}

impl From<Error> for SlotError {
    /// Also a refusal leaves it open: it may answer the second attempt, after a first one that went
    /// through. Only a name that cannot be used was never sent.
    fn from(error: Error) -> Self {
        Self { why: error.to_string(), may_be_recorded: !matches!(error, Error::Name(_)) }
    }
}

/// A slot that this tenure has taken.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct OwnSlot {
    texts: Texts,
    /// The slot's name in run records.
    pub(crate) label: String,
    /// The attempt at this slot, from 1.
    pub(crate) attempt: u16,
}

impl OwnSlot {
    /// Nothing was started: what counts then is what was recorded before.
    ///
    /// # Errors
    /// When the store does not say so: the slot may stay taken.
    pub(crate) async fn give_back(self, leadership: &Leadership) -> Result<(), String> {
        record(leadership, &self.texts.back).await
    }

    /// Whether the work was done, for those that wait for it, or come later.
    ///
    /// # Errors
    /// When the store does not say so: then they take it for undone.
    pub(crate) async fn end(self, leadership: &Leadership, is_done: bool) -> Result<(), String> {
        record(leadership, if is_done { &self.texts.done } else { &self.texts.undone }).await
    }
}

async fn record(leadership: &Leadership, text: &str) -> Result<(), String> {
    // A former leader must not touch what the next one has written.
    leadership.check().map_err(|lost| lost.to_string())?;
    match leadership.take(text).await {
        Ok(Taken::Ours) => Ok(()),
        Ok(Taken::Before(slot)) => Err(format!("{} was recorded meanwhile", slot.name)),
        Err(error) => Err(error.to_string()),
    }
}

/// What is known of the work without leading: only what does not change any more.
pub(crate) async fn done_before(
    elector: &Elector,
    election: &ElectionName,
    work: Option<&Work>,
) -> Option<SlotState> {
    let work = work.filter(|work| !work.again)?;
    let slot = elector.slot(election.as_str()).await.ok()??;
    let (text, known) = (slot.name.as_str(), SlotHolder::of(&slot));
    if !matches!(Record::read(text).fate, Fate::Done | Fate::Undone) {
        return None;
    }
    let answer = work.decide(Some(text), Token::default(), clock::wall(), "");
    if work.may_retry(&answer, Record::read(text)) {
        let job = runs(elector, election).await.ok()?;
        if work.next_attempt(Record::read(text), job.as_ref()).is_some() {
            return None;
        }
    }
    match answer {
        Answer::Done => Some(SlotState::Done(known)),
        Answer::Undone => Some(SlotState::Undone(known)),
        _ => None,
    }
}

/// The job's run records. An unreadable record counts as none: it must not block the job.
async fn runs(elector: &Elector, election: &ElectionName) -> Result<Option<Job>, Error> {
    match elector.job(election.as_str()).await {
        Err(Error::Work(StoreError::Refused { .. })) => Ok(None),
        result => result,
    }
}

/// Waits until this work is the next in turn, or until nobody has taken a slot for as long as it leaves to others.
/// `yielded` is what is recorded as far as this instance knows. Cancel safe.
pub(crate) async fn let_others_go_first(
    elector: &Elector,
    election: &ElectionName,
    work: Option<&Work>,
    pause: Duration,
    yielded: &mut Option<String>,
) {
    let mut end = Instant::now() + pause;
    let (Some(work), Some(known)) = (work, yielded) else { return sleep_until(end).await };
    while Instant::now() < end {
        sleep_until(end.min(Instant::now() + LOOK)).await;
        let Ok(Ok(Some(slot))) = timeout(LOOK, elector.slot(election.as_str())).await else {
            continue;
        };
        let recorded = slot.name.as_str();
        if recorded != NOTHING && recorded != known {
            let Some(pause) = work.yields(Some(recorded), clock::wall()) else { return };
            recorded.clone_into(known);
            end = Instant::now() + pause;
        }
    }
}

/// Finds out whether the work is to be done, and records that it is, by whom. `yielded` is what was recorded
/// when this instance let others go first.
///
/// # Errors
/// When the store does not say so.
pub(crate) async fn take(
    elector: &Elector,
    leadership: &Leadership,
    work: &Work,
    by: &str,
    slate: &Slate,
    yielded: &mut Option<String>,
) -> Result<SlotState, SlotError> {
    let asked = leadership.take(NOTHING).await;
    let mut asked = asked.map_err(|error| SlotError::unasked(&error))?;
    for _ in 0..ATTEMPTS {
        let before = match &asked {
            Taken::Before(slot) => Some(slot),
            Taken::Ours => None,
        };
        let recorded = before.map(|slot| slot.name.as_str()).filter(|text| *text != NOTHING);
        let known = |found: fn(SlotHolder) -> SlotState| before.map(SlotHolder::of).map(found);
        let now = clock::wall();
        let mut answer = work.decide(recorded, leadership.token(), now, by);
        let mut attempt = 1;
        // This instance may have finished the work, and lost its tenure before it could say so.
        let is_own_success = before.is_some_and(|slot| slate.slot_done_by() == Some(slot.token));
        if let Some(last) = recorded.map(Record::read)
            && work.may_retry(&answer, last)
            && !is_own_success
        {
            let job = runs(elector, leadership.election()).await;
            let job = job.map_err(|error| SlotError::unasked(&error))?;
            if let Some(next) = work.next_attempt(last, job.as_ref()) {
                attempt = next;
                let texts = Texts::new(recorded, leadership.token(), ("", last.meaning), by);
                answer = Answer::Take(texts);
            }
        }
        let found = match answer {
            Answer::Take(texts) => {
                let text = recorded.unwrap_or_default();
                if let Some(pause) = work.yields(recorded, now)
                    && attempt == 1
                    && yielded.as_deref() != Some(text)
                {
                    *yielded = Some(text.to_owned());
                    return Ok(SlotState::Later(pause));
                }
                // Before that: whoever dies meanwhile may have recorded it.
                slate.take_slot(leadership.token());
                asked = leadership.take(&texts.begun).await?;
                if asked == Taken::Ours {
                    let label = work.label(Record::read(&texts.begun).meaning);
                    return Ok(SlotState::Ours(OwnSlot { texts, label, attempt }));
                }
                continue;
            }
            Answer::Undone => known(SlotState::Undone),
            Answer::Done => known(SlotState::Done),
            Answer::Passed => known(SlotState::Passed),
            Answer::Stuck => known(SlotState::Stuck),
        };
        if let Some(found) = found {
            return Ok(settled(found, recorded.unwrap_or_default(), leadership, slate).await);
        }
    }
    let why = String::from("another process keeps changing the slot's record");
    Err(Error::Slot(StoreError::Refused { why }).into())
}

/// Says what became of work whose leader has not: all others then know it without leading.
async fn settled(
    found: SlotState,
    recorded: &str,
    leadership: &Leadership,
    slate: &Slate,
) -> SlotState {
    let SlotState::Undone(known) = found else { return found };
    let last = Record::read(recorded);
    if last.fate != Fate::Begun {
        return SlotState::Undone(known);
    }
    let texts = Texts::new(Some(recorded), leadership.token(), ("", last.meaning), last.by);
    // This instance did it, and lost its tenure before it could say so.
    let is_done = slate.slot_done_by() == Some(known.slot.token);
    if let Err(why) = record(leadership, if is_done { &texts.done } else { &texts.undone }).await {
        tracing::info!(%why, "tenure could not record how the slot's work ended");
    }
    if is_done { SlotState::Done(known) } else { SlotState::Undone(known) }
}
