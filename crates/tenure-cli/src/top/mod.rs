//! `tenure top`: who leads what, live in a terminal.
//!
//! `state.rs` decides what keys mean, `view.rs` draws, `source.rs` asks; this is the loop around
//! them.

mod action;
mod source;
mod state;
mod view;

use std::{
    io::{self, IsTerminal},
    pin::Pin,
    time::Duration,
};

use ratatui::{
    Terminal,
    backend::TestBackend,
    crossterm::event::{self, Event},
};
use tenure_command::{
    error::{Exit, Failure, Outcome},
    global::Global,
    output::Output,
};
use tenure_core::ElectionName;
use tenure_quorum::wire::ElectionDetail;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

use crate::look::Look;
use action::Action;
use source::{Snapshot, Source};
use state::{State, Wish};

/// Pause between two looks.
const EVERY: Duration = Duration::from_secs(1);
/// Size of a single frame when nothing says how large the terminal is, and its most lines.
const WIDTH: u16 = 100;
const MOST_LINES: usize = 200;

/// Shows elections until somebody has seen enough.
pub(crate) async fn run(prefix: String, once: bool, global: &Global, output: Output) -> Outcome {
    let source = Source::open(prefix, global).await?;
    if once || !io::stdout().is_terminal() {
        let seen = source.look().await?;
        output.data(&frame(&seen, output))?;
        return Ok(Exit::Yes);
    }
    let look = Look { colour: output.color.on(&io::stdout()) };
    let mut keys = keys()?;
    let mut terminal = ratatui::try_init()
        .map_err(|error| Failure::io("cannot draw on this terminal", &error, "add --once"))?;
    let (said, mut words) = unbounded_channel();
    let carry_out = |act: Action| {
        let (source, said) = (source.clone(), said.clone());
        tokio::spawn(async move {
            let _ = said.send(source.carry_out(act).await);
        });
    };
    let looks = |open| look_at(&source, open);
    let ended = live(looks, carry_out, &mut keys, &mut words, |seen, state| {
        // A frame that cannot be drawn is followed by one that perhaps can.
        let _ = terminal.draw(|frame| view::draw(frame, seen, state, look));
    });
    let ended = ended.await;
    ratatui::restore();
    ended
}

/// One frame as text, as wide as the terminal and as high as it must be.
fn frame(seen: &Snapshot, output: Output) -> String {
    let width = output.paint().columns.and_then(|columns| u16::try_from(columns).ok());
    let height = (seen.rows.len() + seen.members() + view::AROUND).min(MOST_LINES);
    let (width, height) = (width.unwrap_or(WIDTH), u16::try_from(height).unwrap_or(u16::MAX));
    // This terminal draws into memory, which never fails.
    let Ok(mut terminal) = Terminal::new(TestBackend::new(width, height));
    let (state, look) = (State::default(), Look { colour: false });
    let Ok(_) = terminal.draw(|frame| view::draw(frame, seen, &state, look));
    let buffer = terminal.backend().buffer();
    let lines = buffer.content().chunks(usize::from(width)).map(|cells| {
        let line: String = cells.iter().map(ratatui::buffer::Cell::symbol).collect();
        line.trim_end().to_owned()
    });
    lines.collect::<Vec<_>>().join("\n").trim_end().to_owned()
}

/// Reading a terminal blocks, so it has a thread; it ends with the process.
fn keys() -> Outcome<UnboundedReceiver<Event>> {
    let (pressed, keys) = unbounded_channel();
    let thread = std::thread::Builder::new().name(String::from("tenure-keys")).spawn(move || {
        while let Ok(event) = event::read() {
            if pressed.send(event).is_err() {
                break;
            }
        }
    });
    thread.map_err(|error| Failure::io("cannot start a thread", &error, "add --once"))?;
    Ok(keys)
}

/// What a look brings: everything, and the election that is open in full.
type Refresh = (Outcome<Snapshot>, Option<Box<ElectionDetail>>);

async fn look_at(source: &Source, open: Option<ElectionName>) -> Refresh {
    (source.look().await, source.detail(open.as_ref()).await)
}

/// What came of a look, if one is under way.
async fn done<L: Future<Output = Refresh>>(looking: &mut Option<Pin<Box<L>>>) -> Refresh {
    match looking {
        Some(looking) => looking.await,
        None => std::future::pending().await,
    }
}

/// Looks, draws, and does what the keys ask for. A look that takes long holds up no key.
async fn live<L: Future<Output = Refresh>>(
    look: impl Fn(Option<ElectionName>) -> L,
    carry_out: impl Fn(Action),
    keys: &mut UnboundedReceiver<Event>,
    words: &mut UnboundedReceiver<String>,
    mut draw: impl FnMut(&Snapshot, &State),
) -> Outcome {
    let (mut state, mut seen) = (State::default(), look(None).await.0?);
    let mut ticks = tokio::time::interval(EVERY);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut looking = None;
    loop {
        state.follow(&seen);
        draw(&seen, &state);
        tokio::select! {
            event = keys.recv() => {
                let Some(event) = event else { return Ok(Exit::Yes) };
                match state.key(&event, &seen) {
                    Some(Wish::Quit) => return Ok(Exit::Yes),
                    Some(Wish::Do(act)) => carry_out(act),
                    Some(Wish::Look) => looking = Some(Box::pin(look(state.wanted().cloned()))),
                    None => {}
                }
            }
            Some(word) = words.recv() => state.note = Some(word),
            (now, detail) = done(&mut looking) => {
                looking = None;
                match now {
                    Ok(now) => seen = now,
                    // What was seen last stays, and is said to be old.
                    Err(failure) => seen.trouble = Some(format!("{}: {}", failure.what, failure.why)),
                }
                // The detail may have been closed meanwhile.
                state.detail = detail.filter(|it| Some(&it.line.election) == state.wanted());
            }
            _ = ticks.tick(), if looking.is_none() => {
                looking = Some(Box::pin(look(state.wanted().cloned())));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use ratatui::crossterm::event::{KeyCode, KeyEvent, KeyModifiers};

    use super::{view::tests::three, *};

    /// Regression: keys, ctrl-C among them, waited for as long as a node said nothing.
    #[tokio::test]
    async fn keys_are_heard_while_nobody_answers() {
        let (pressed, mut keys) = unbounded_channel();
        let (_said, mut words) = unbounded_channel();
        for code in [KeyCode::Enter, KeyCode::Char('q')] {
            pressed.send(Event::Key(KeyEvent::new(code, KeyModifiers::NONE))).unwrap();
        }
        let looks = Cell::new(0);
        let look = |_: Option<ElectionName>| {
            let before = looks.replace(looks.get() + 1);
            async move {
                let now: Refresh = (Ok(three()), None);
                if before > 0 {
                    std::future::pending::<()>().await;
                }
                now
            }
        };
        let ended = live(look, |_| {}, &mut keys, &mut words, |_, _| {}).await;
        assert_eq!(ended, Ok(Exit::Yes));
    }
}
