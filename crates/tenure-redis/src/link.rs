//! The connection to the primary, made anew whenever it is of no use any more.

use std::sync::Arc;

use core::time::Duration;
use futures_util::{StreamExt, stream::FuturesUnordered};
use redis::{ScriptInvocation, Value};
use tenure_core::backend::StoreError;
use tokio::{
    sync::{
        mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel},
        watch,
    },
    task::JoinSet,
};

use crate::{
    dial::{Connection, Dialer},
    location::Address,
    sentinel::{SWITCH, Sentinels},
    trouble::{Trouble, understood},
};

/// First and longest pause between two attempts to connect.
const PAUSES: (Duration, Duration) = (Duration::from_millis(20), Duration::from_millis(500));

/// A renewal is slow after this share of the longest wait for an answer, and no sooner than this.
const SLOW: (u32, Duration) = (6, Duration::from_millis(200));

/// Whether there is a connection.
#[derive(Debug, Clone)]
pub(crate) enum State {
    Live(Arc<Connection>),
    Away(Trouble),
}

/// A reason to look for a better connection.
#[derive(Debug)]
enum Doubt {
    /// The connection of this number is of no use.
    Of(u64, Trouble),
    /// The primary is there, by the word of a sentinel.
    Elsewhere(Address),
    /// The connection of this number is slow to answer a renewal.
    Slow(u64),
}

/// The way to the primary. Its tasks end when it is dropped.
#[derive(Debug)]
pub(crate) struct Link {
    dialer: Arc<Dialer>,
    state: watch::Receiver<State>,
    doubts: UnboundedSender<Doubt>,
    _tasks: JoinSet<()>,
}

impl Link {
    /// Connects, and keeps connected.
    pub(crate) async fn new(dialer: Dialer) -> Result<(Self, Arc<Connection>), Trouble> {
        let first = Arc::new(dialer.dial().await?);
        let dialer = Arc::new(dialer);
        let (tell, state) = watch::channel(State::Live(Arc::clone(&first)));
        let (doubts, doubted) = unbounded_channel();
        let mut tasks = JoinSet::new();
        tasks.spawn(supervise(Arc::clone(&dialer), tell, doubted));
        if let Some(sentinels) = &dialer.sentinels {
            for sentinel in sentinels.configured() {
                let (sentinels, doubts) = (Arc::clone(sentinels), doubts.clone());
                tasks.spawn(listen(sentinels, sentinel.clone(), doubts, dialer.patience));
            }
        }
        Ok((Self { dialer, state, doubts, _tasks: tasks }, first))
    }

    pub(crate) fn state(&self) -> watch::Receiver<State> {
        self.state.clone()
    }

    pub(crate) fn patience(&self) -> Duration {
        self.dialer.patience
    }

    /// The connection, if there is one now.
    pub(crate) fn present(&self) -> Result<Arc<Connection>, StoreError> {
        match &*self.state.borrow() {
            State::Live(live) => Ok(Arc::clone(live)),
            State::Away(trouble) => Err(trouble.of_store()),
        }
    }

    /// The connection, as soon as there is one.
    pub(crate) async fn live(&self) -> Result<Arc<Connection>, StoreError> {
        let mut state = self.state.clone();
        let live = state.wait_for(|state| matches!(state, State::Live(_)));
        // The result is not needed: `present` tells whether a connection came.
        let _ = tokio::time::timeout(self.patience(), live).await;
        self.present()
    }

    /// Another connection to the same start of the same server, once this one has been slow. It may never come.
    /// Cancel safe.
    pub(crate) async fn beside(&self, slow: &Connection) -> Arc<Connection> {
        tokio::time::sleep((self.patience() / SLOW.0).max(SLOW.1)).await;
        let _ = self.doubts.send(Doubt::Slow(slow.number));
        let mut state = self.state.clone();
        loop {
            if let State::Live(live) = &*state.borrow_and_update()
                && live.number != slow.number
                && (&live.server, &live.address) == (&slow.server, &slow.address)
            {
                return Arc::clone(live);
            }
            if state.changed().await.is_err() {
                return core::future::pending().await;
            }
        }
    }

    /// This connection is of no use any more.
    pub(crate) fn doubt(&self, live: &Connection, trouble: Trouble) -> StoreError {
        let error = trouble.of_store();
        // The supervisor outlives every caller.
        let _ = self.doubts.send(Doubt::Of(live.number, trouble));
        error
    }

    /// Finds out whether this connection is of use.
    pub(crate) async fn check(&self, live: &Connection) {
        let mut connection = live.connection.clone();
        if let Err(error) = redis::cmd("PING").query_async::<Value>(&mut connection).await {
            self.failed(live, &error);
        }
    }

    /// The server behind this connection is another start than the one that was talked to.
    pub(crate) fn moved(&self, live: &Connection) -> StoreError {
        let why = format!("Redis at {} was restarted, or another one was promoted", live.address);
        self.doubt(live, Trouble::silent(why))
    }

    /// Runs a script.
    pub(crate) async fn call(
        &self,
        live: &Connection,
        script: &ScriptInvocation<'_>,
    ) -> Result<Value, StoreError> {
        let mut connection = live.connection.clone();
        script.invoke_async(&mut connection).await.map_err(|error| self.failed(live, &error))
    }

    pub(crate) fn failed(&self, live: &Connection, error: &redis::RedisError) -> StoreError {
        let (mut trouble, broken) = understood(error);
        trouble.why = format!("{}: {}", live.address, trouble.why);
        match broken {
            true => self.doubt(live, trouble),
            false => trouble.of_store(),
        }
    }

    /// Checks that what this server has just granted counts: see [`Dialer::confirm`].
    pub(crate) async fn confirm(&self, live: &Connection) -> Result<(), StoreError> {
        self.dialer.confirm(live).await.map_err(|trouble| self.doubt(live, trouble))
    }
}

async fn supervise(
    dialer: Arc<Dialer>,
    tell: watch::Sender<State>,
    mut doubts: UnboundedReceiver<Doubt>,
) {
    loop {
        let State::Live(present) = tell.borrow().clone() else { return };
        let trouble = match mind(&dialer, &present, &mut doubts).await {
            Some(Ok(better)) => {
                tracing::debug!(live = ?better, "connected to Redis beside a slow connection");
                tell.send_replace(State::Live(Arc::new(better)));
                continue;
            }
            Some(Err(trouble)) => trouble,
            None => return,
        };
        let address = present.address.clone();
        drop(present);
        tracing::debug!(why = %trouble.why, "the connection to Redis is given up");
        tell.send_replace(State::Away(trouble));
        let mut pause = PAUSES.0;
        let live = loop {
            // Sentinels and Cluster nodes may name another server at any moment.
            if dialer.is_fixed(&address) && !Dialer::knock(&address).await {
                continue;
            }
            match dialer.dial().await {
                Ok(live) => break live,
                Err(trouble) => {
                    tracing::debug!(why = %trouble.why, "no connection to Redis");
                    tell.send_replace(State::Away(trouble));
                }
            }
            tokio::select! {
                () = tokio::time::sleep(pause) => pause = (pause * 2).min(PAUSES.1),
                // News of a sentinel, perhaps.
                doubt = doubts.recv() => if doubt.is_none() { return },
            }
        };
        tracing::debug!(?live, "connected to Redis");
        tell.send_replace(State::Live(Arc::new(live)));
    }
}

/// Waits until this connection is of no use, or until there is a better one because it was slow. None when
/// nobody needs one any more.
async fn mind(
    dialer: &Dialer,
    live: &Connection,
    doubts: &mut UnboundedReceiver<Doubt>,
) -> Option<Result<Connection, Trouble>> {
    let dial_beside = || async {
        Dialer::knock(&live.address).await;
        dialer.dial_at(live.address.clone()).await
    };
    let mut beside = FuturesUnordered::new();
    loop {
        tokio::select! {
            doubt = doubts.recv() => match doubt? {
                Doubt::Of(number, trouble) if number == live.number => return Some(Err(trouble)),
                Doubt::Elsewhere(address) if address != live.address => {
                    let why = format!("a sentinel has named {address} as the new primary");
                    return Some(Err(Trouble::silent(why)));
                }
                Doubt::Slow(number) if number == live.number && beside.is_empty() => {
                    beside.push(dial_beside());
                }
                _ => {}
            },
            Some(dialled) = beside.next() => match dialled {
                Ok(better) if better.server == live.server => return Some(Ok(better)),
                // The present connection finds out by itself what is wrong.
                _ => {}
            },
        }
    }
}

/// Listens to what one sentinel announces.
async fn listen(
    sentinels: Arc<Sentinels>,
    sentinel: Address,
    doubts: UnboundedSender<Doubt>,
    patience: Duration,
) {
    loop {
        let listening = tokio::time::timeout(patience * 2, async {
            let (client, _) = sentinels.enter(&sentinel).await?;
            let mut listening = client.get_async_pubsub().await?;
            listening.subscribe(SWITCH).await?;
            Ok::<_, redis::RedisError>(listening)
        });
        if let Ok(Ok(listening)) = listening.await {
            let mut messages = listening.into_on_message();
            while let Some(message) = messages.next().await {
                let text = message.get_payload::<String>().unwrap_or_default();
                if let Some(address) = switched(&text, sentinels.name())
                    && doubts.send(Doubt::Elsewhere(address)).is_err()
                {
                    return;
                }
            }
        }
        tokio::time::sleep(PAUSES.1).await;
    }
}

/// `NAME OLD-HOST OLD-PORT NEW-HOST NEW-PORT`.
fn switched(text: &str, name: &str) -> Option<Address> {
    let words: Vec<_> = text.split(' ').collect();
    let [named, _, _, host, port] = words.as_slice() else { return None };
    let port = port.parse().ok()?;
    (*named == name).then(|| Address { host: (*host).to_owned(), port })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn announcements_of_other_primaries_are_passed_over() {
        let text = "mymaster 10.0.0.1 6379 10.0.0.2 6380";
        let address = Address { host: String::from("10.0.0.2"), port: 6380 };
        assert_eq!(switched(text, "mymaster"), Some(address));
        assert_eq!(switched(text, "other"), None);
        assert_eq!(switched("mymaster 10.0.0.1", "mymaster"), None);
    }
}
