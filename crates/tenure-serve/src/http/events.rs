//! Everything that happens to elections, as server-sent events that can be resumed.
//!
//! One task records; it begins when somebody wants to know. The latest events are kept. Each becomes a
//! text when the first reader gets it, and the others get the same; they go through them at their own
//! pace: a slow one costs its own connection and nothing else. A reader that comes back with the number of its last event goes
//! on behind it. When that event is not kept any more, or was another process's, the reader is told
//! so (`resync`), and how all elections stand.

mod turns;

use std::{
    collections::VecDeque,
    fmt::Write,
    pin::pin,
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
    time::Duration,
};

use hyper::body::Bytes;
use serde_json::{Value, json};
use tenure::Elector;
use tenure_core::{
    ByName, ElectionName, Revision, Sighting, Token, View, WallTime, ledger::EventKind,
};
use tenure_quorum::{
    client::{Client, ClientError, Watch, Watched},
    clock,
    wire::{ElectionLine, Push},
};
use tokio::{
    sync::{OnceCell, OwnedSemaphorePermit, mpsc, watch},
    time::Instant,
};

use super::{
    shape,
    source::{self, SharedSource, Source},
};
use crate::{json, metrics::Numbers};
use turns::Turns;

/// Events that are kept; a value has up to 4 KB.
const KEPT: usize = 1024;
/// Events that one piece holds.
const TOGETHER: usize = 64;
/// Changes that are taken in before others have their turn on this thread.
const IN_A_ROW: usize = 64;
/// A comment is sent after so much silence, so that both ends see a connection that is dead.
const HEARTBEAT: Duration = Duration::from_secs(15);
const SIGN: &[u8] = b":\n\n";
/// Pause before recording again when the client has no runtime for it, and before asking again who
/// did not answer.
const AGAIN: Duration = Duration::from_secs(1);
/// What operators did is kept for longer than the rest.
const OPERATORS: usize = 256;
/// A store that tells nothing by itself is asked so often which elections it has.
const LOOK: Duration = Duration::from_secs(2);

/// What was told.
#[derive(Debug)]
struct Entry {
    push: Arc<Push>,
    what: EntryKind,
    /// The entry's data, once somebody reads it: a hundred thousand may come that nobody reads.
    text: OnceLock<String>,
}

#[derive(Debug)]
enum EntryKind {
    /// One of the events of the push.
    Happened(usize),
    /// How the election stands, under this name, and when that was told.
    Stands(&'static str, WallTime),
}

impl Entry {
    fn data(&self) -> Value {
        match self.what {
            EntryKind::Happened(nth) => shape::happened(&self.push, nth),
            EntryKind::Stands(word, at) => shape::stands(&self.push, word, at),
        }
    }

    fn text(&self) -> &str {
        self.text.get_or_init(|| self.data().to_string())
    }
}

#[derive(Debug, Default)]
struct Past {
    /// Number of the first event that is kept.
    first: u64,
    told: VecDeque<Entry>,
    /// How each election stood last.
    known: ByName<LastView>,
    /// What operators did, the latest last, and since when that is known.
    operators: VecDeque<Value>,
    since: Option<WallTime>,
}

/// How an election stood last: its view in one word, and whose tenure it was.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct LastView {
    view: &'static str,
    token: Option<Token>,
    /// The newest tenure that was seen so far.
    newest: Option<Token>,
    revision: Revision,
}

impl LastView {
    fn of(sighting: &Sighting, newest: Option<Token>) -> Self {
        let token = sighting.view.leader().map(|leader| leader.token);
        Self {
            view: json::view(&sighting.view),
            token,
            newest: token.max(newest),
            revision: sighting.revision,
        }
    }
}

impl Past {
    fn next(&self) -> u64 {
        self.first + self.told.len() as u64
    }

    fn add(&mut self, push: &Arc<Push>, what: EntryKind) {
        if self.told.len() >= KEPT {
            self.told.pop_front();
            self.first += 1;
        }
        let told = Entry { push: Arc::clone(push), what, text: OnceLock::new() };
        if let EntryKind::Happened(nth) = told.what
            && is_operators(&push.events[nth].kind)
        {
            if self.operators.len() >= OPERATORS {
                self.operators.pop_front();
            }
            self.operators.push_back(told.data());
        }
        self.told.push_back(told);
    }

    /// The newest tenure of an election that was seen so far.
    fn newest(&self, election: &ElectionName) -> Option<Token> {
        self.known.get(election)?.newest
    }

    /// What a push says that was not known before.
    fn take_in(&mut self, push: &Arc<Push>) {
        let before = self.known.get(&push.election).copied();
        let known = LastView::of(&push.sighting, self.newest(&push.election));
        self.known.insert(push.election.clone(), known);
        (0..push.events.len()).for_each(|nth| self.add(push, EntryKind::Happened(nth)));
        let word = match (before.map(|before| before.view), known.view) {
            // A store that only holds leases has no events: that there is another one is news.
            (None, _) if shape::told(push.candidates).is_none() => "now",
            (None, _) => return,
            (Some(view), "unknown") if view != "unknown" => "quorum_lost",
            (Some("unknown"), view) if view != "unknown" => "quorum_restored",
            // The election changed while no node was heard, or the store tells no more: what
            // happened meanwhile is in its history, if there is one.
            _ if push.events.is_empty() && before != Some(known) => "now",
            _ => return,
        };
        self.add(push, EntryKind::Stands(word, clock::wall()));
    }

    /// A reader is told how an election stands at such a store: that is no news any more.
    fn showed(&mut self, line: &ElectionLine) {
        if shape::told(line.candidates).is_none() && !self.known.contains(&line.election) {
            self.known.insert(line.election.clone(), LastView::of(&line.sighting, None));
        }
    }
}

/// Whether an operator did that.
fn is_operators(event: &EventKind) -> bool {
    matches!(
        event,
        EventKind::HandoverAsked { .. }
            | EventKind::HandoverCancelled { .. }
            | EventKind::Revoked { .. }
            | EventKind::BanLifted { .. }
            | EventKind::Paused { .. }
            | EventKind::Resumed { .. }
    )
}

/// The events of a cluster.
#[derive(Debug)]
pub(crate) struct Hub {
    way: SharedSource,
    numbers: Arc<Numbers>,
    /// Tells the numbers of this process from those of others.
    tag: String,
    begun: OnceCell<()>,
    past: Mutex<Past>,
    /// The number of the next event.
    news: watch::Sender<u64>,
    lists: Turns,
    heartbeat: Duration,
}

/// What a reader wants to hear.
#[derive(Debug, Default)]
pub(super) struct Filter {
    /// One election only.
    pub(super) only: Option<ElectionName>,
    /// The reader has heard everything up to this event.
    pub(super) last: Option<String>,
    /// Also what is kept from before.
    pub(super) past: bool,
}

/// What a reader gets next.
enum Delivery {
    /// These pieces, and where it is then.
    Text(String, u64),
    /// Nothing yet.
    Nothing(u64),
    /// What comes next is not kept any more.
    Forgotten,
}

impl Hub {
    pub(super) fn new(way: SharedSource, numbers: Arc<Numbers>) -> Arc<Self> {
        let tag =
            tenure_quorum::transport::random_u64().unwrap_or_else(|_| clock::monotonic_nanos());
        Arc::new(Self {
            way,
            numbers,
            tag: format!("{:08x}", tag >> 32),
            begun: OnceCell::new(),
            past: Mutex::default(),
            news: watch::Sender::new(0),
            lists: Turns::default(),
            heartbeat: HEARTBEAT,
        })
    }

    fn past(&self) -> MutexGuard<'_, Past> {
        self.past.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records from now on, if the elections have been reached. Whatever is asked of the same
    /// client afterwards is answered after the subscription began, so nothing falls between the
    /// answer and the events.
    pub(crate) async fn begin(self: &Arc<Self>) {
        let Ok(source) = self.way.source() else { return };
        let begin = async {
            self.past().since = Some(clock::wall());
            match source {
                Source::Quorum(client) => {
                    let first = client.record(Vec::new(), Some(String::new())).await;
                    tokio::spawn(Arc::clone(self).record(client.clone(), first));
                }
                Source::Leases(elector, own) => {
                    for election in own {
                        tokio::spawn(Arc::clone(self).observe(elector.clone(), election.clone()));
                    }
                    tokio::spawn(Arc::clone(self).look());
                }
            }
        };
        self.begun.get_or_init(|| begin).await;
    }

    async fn record(self: Arc<Self>, client: Client, mut recording: Result<Watch, ClientError>) {
        let mut count = 0;
        loop {
            if let Ok(watch) = &mut recording {
                while let Some(watched) = watch.next().await {
                    if let Watched::Push(push) = watched {
                        self.on(&push);
                    }
                    count += 1;
                    // There may always be another one: then nobody else would be answered.
                    if count % IN_A_ROW == 0 {
                        tokio::task::yield_now().await;
                    }
                }
            }
            tokio::time::sleep(AGAIN).await;
            recording = client.record(Vec::new(), Some(String::new())).await;
        }
    }

    /// Follows an election of this process at a store that holds leases.
    async fn observe(self: Arc<Self>, elector: Elector, election: ElectionName) {
        let Ok(mut observer) = elector.observe(election.as_str()).await else { return };
        while let Some(sighting) = observer.changed().await {
            self.on(&push(source::line(election.clone(), sighting)).into());
        }
    }

    /// Looks again and again what else such a store has, while somebody wants to know: it may have
    /// to go through everything that it keeps.
    async fn look(self: Arc<Self>) {
        loop {
            let all = match self.news.receiver_count() {
                0 => Vec::new(),
                _ => self.way.page("", None).await.unwrap_or_default().0,
            };
            for line in all {
                let known = self.past().known.get(&line.election).copied();
                // An answer may be older than what was observed meanwhile.
                if known.is_none_or(|known| known.revision <= line.sighting.revision) {
                    self.on(&push(line).into());
                }
            }
            tokio::time::sleep(LOOK).await;
        }
    }

    fn on(&self, push: &Arc<Push>) {
        self.numbers.count(&push.events);
        let (next, follows) = {
            let mut past = self.past();
            let before = past.newest(&push.election);
            past.take_in(push);
            (past.next(), before.is_some() && past.newest(&push.election) > before)
        };
        // A store that only holds leases has no events: that somebody else leads is all it tells.
        if follows && shape::told(push.candidates).is_none() {
            self.numbers.followed(&push.election);
        }
        self.news.send_if_modified(|known| std::mem::replace(known, next) != next);
    }

    /// What operators did, and since when that is known here.
    pub(super) fn operators(&self) -> Value {
        let past = self.past();
        json!({ "since": past.since.map(json::rfc3339), "done": past.operators })
    }

    /// Where a reader goes on after this event; none when that is not known any more.
    fn resume(&self, last: &str) -> Option<u64> {
        let number = last.strip_prefix(&self.tag)?.strip_prefix('-')?.parse::<u64>().ok()?;
        let past = self.past();
        (past.first..=past.next()).contains(&number).then_some(number)
    }

    /// How many elections are led, vacant and unknown.
    pub(super) fn views(&self) -> [usize; 3] {
        let past = self.past();
        let count = |view| past.known.iter().filter(|(_, known)| known.view == view).count();
        ["led", "vacant", "unknown"].map(count)
    }

    fn after(&self, at: u64, only: Option<&ElectionName>) -> Delivery {
        let past = self.past();
        let Some(from) = at.checked_sub(past.first) else { return Delivery::Forgotten };
        let (mut text, mut at, mut count) = (String::new(), at, 0);
        for told in past.told.iter().skip(usize::try_from(from).unwrap_or(usize::MAX)) {
            at += 1;
            if only.is_none_or(|only| *only == told.push.election) {
                // JSON has no line breaks, whatever the names in it hold.
                let _ = write!(text, "id: {}-{at}\ndata: {}\n\n", self.tag, told.text());
                count += 1;
            }
            if count == TOGETHER {
                break;
            }
        }
        if text.is_empty() { Delivery::Nothing(at) } else { Delivery::Text(text, at) }
    }

    /// Sends events until nobody reads them any more.
    pub(super) async fn follow(
        self: Arc<Self>,
        Filter { only, last, past }: Filter,
        to: mpsc::Sender<Bytes>,
        _place: OwnedSemaphorePermit,
    ) {
        self.begin().await;
        let mut news = self.news.subscribe();
        let mut at = last.as_deref().and_then(|last| self.resume(last));
        let mut is_new = last.is_none();
        // Others may change all the time while the reader of one election hears nothing.
        let mut silence = pin!(tokio::time::sleep(self.heartbeat));
        loop {
            let Some(here) = at else {
                let here = match self.past() {
                    kept if is_new && past => kept.first,
                    kept => kept.next(),
                };
                if self.tell_all(only.as_ref(), here, is_new, &to).await.is_none() {
                    return;
                }
                (at, is_new) = (Some(here), false);
                continue;
            };
            news.mark_unchanged();
            match self.after(here, only.as_ref()) {
                Delivery::Forgotten => at = None,
                Delivery::Text(text, next) => {
                    at = Some(next);
                    if to.send(text.into()).await.is_err() {
                        return;
                    }
                    silence.as_mut().reset(Instant::now() + self.heartbeat);
                }
                Delivery::Nothing(next) => {
                    at = Some(next);
                    tokio::select! {
                        _ = news.changed() => {}
                        () = to.closed() => return,
                        () = silence.as_mut() => {
                            if to.send(Bytes::from_static(SIGN)).await.is_err() {
                                return;
                            }
                            silence.as_mut().reset(Instant::now() + self.heartbeat);
                        }
                    }
                }
            }
        }
    }

    /// How all elections stand now. None when nobody reads it. The number comes last: a reader whose
    /// connection breaks before hears all of it again.
    async fn tell_all(
        &self,
        only: Option<&ElectionName>,
        at: u64,
        is_new: bool,
        to: &mpsc::Sender<Bytes>,
    ) -> Option<()> {
        let mut text = String::new();
        if !is_new {
            let why = "this node no longer has the events after your last one; the current state of everything follows";
            let _ = write!(text, "data: {}\n\n", json!({ "v": 1, "event": "resync", "why": why }));
        }
        let mut after = None;
        loop {
            let (lines, more) = match only {
                Some(only) => (vec![self.one(only).await], false),
                None => self.page(after, to).await?,
            };
            after = lines.last().map(|line| line.election.clone());
            for line in lines {
                // Whoever asks for one may name any, and names are kept.
                if only.is_none() {
                    self.past().showed(&line);
                }
                let _ = write!(text, "data: {}\n\n", now(line));
                // Not more than a piece at a time, however many there are.
                if text.len() > 64 << 10 {
                    to.send(std::mem::take(&mut text).into()).await.ok()?;
                }
            }
            if !more {
                break;
            }
        }
        let _ = write!(text, "id: {}-{at}\n\n", self.tag);
        to.send(text.into()).await.ok()
    }

    /// Elections behind this one. Asks until somebody answers: what is left out now may not change
    /// for days.
    async fn page(
        &self,
        after: Option<ElectionName>,
        to: &mpsc::Sender<Bytes>,
    ) -> Option<(Vec<ElectionLine>, bool)> {
        loop {
            let asked = self.way.page("", after.clone());
            let asked = self.lists.take(asked, |page| matches!(page, Ok((_, true))));
            tokio::select! {
                page = asked => if let Ok(page) = page {
                    return Some(page);
                },
                () = to.closed() => return None,
            }
            to.send(Bytes::from_static(SIGN)).await.ok()?;
            tokio::time::sleep(AGAIN).await;
        }
    }

    async fn one(&self, election: &ElectionName) -> ElectionLine {
        if let Ok(client) = self.way.quorum()
            && let Ok(Some(detail)) = client.brief(election).await
        {
            return detail.line;
        }
        let sighting = self.way.view(election).await.unwrap_or_else(|problem| Sighting {
            view: View::Unknown,
            revision: Revision::default(),
            age: Duration::MAX,
            reason: Some(problem.why),
        });
        source::line(election.clone(), sighting)
    }
}

/// How an election stands, as if it were told.
fn push(line: ElectionLine) -> Push {
    Push {
        election: line.election,
        sighting: line.sighting,
        holder: None,
        next: None,
        handover: false,
        revoked: false,
        candidates: line.candidates,
        events: Vec::new(),
        mono_ns: 0,
    }
}

fn now(line: ElectionLine) -> Value {
    let paused = shape::told(line.candidates).map(|_| line.paused);
    let mut data = shape::stands(&push(line), "now", clock::wall());
    if let Some(data) = data.as_object_mut() {
        data.insert("paused".into(), json!(paused));
    }
    data
}

#[cfg(test)]
mod tests;
