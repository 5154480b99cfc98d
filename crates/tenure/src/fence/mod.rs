//! The resource's side: refuse requests with an older token.
//!
//! A leader can be paused between its last check and its effect for any length of time. Only
//! the resource can tell then that somebody else leads by now, by remembering the newest token
//! it has seen. A [`Gate`] does that for one process, a [`FileGate`] for several processes and
//! across crashes, a [`DurableGate`] with a mark of your own. Databases check inside their own
//! transaction: [`POSTGRES`] and [`REDIS`] are ready-made for that, for any language. Stores of
//! objects compare versions, see [`object`].
//!
//! ```
//! use tenure::{Token, fence::Gate};
//!
//! let gate = Gate::default();
//! assert!(gate.admit(Token::new(41)).is_ok());
//! assert!(gate.admit(Token::new(42)).is_ok()); // a new leader
//! let fenced = gate.admit(Token::new(41)).unwrap_err(); // the former one wakes up
//! assert_eq!(fenced.newest, Token::new(42));
//! ```

#[cfg(has = "linux")]
mod file;
pub mod object;

use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};

use core::marker::PhantomData;

use crate::Token;

#[cfg(has = "linux")]
pub use file::{FileGate, FileMark, FilePass};
pub use object::{ObjectGate, ObjectStore};

/// SQL that makes a guard in PostgreSQL: `tenure_admit(resource, token)`, to be called first in
/// the transaction that writes, and the trigger function `tenure_guard`, which refuses writes to
/// a table without a current token. Tokens are `bigint` there: `i64::try_from(token)`.
pub const POSTGRES: &str = include_str!("postgres.sql");

/// A Lua script that runs a Redis command if its token is current:
/// `EVAL script 2 MARK KEY TOKEN SET KEY value`.
pub const REDIS: &str = include_str!("redis.lua");

/// A token that is not the newest any more: its tenure is over.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("token {presented} is stale: {newest} was presented since, so another one leads")]
pub struct Fenced {
    /// What was presented.
    pub presented: Token,
    /// The newest token so far.
    pub newest: Token,
}

/// Remembers the newest token, for as long as this process lives.
#[derive(Debug, Default)]
pub struct Gate {
    state: Mutex<State>,
    /// The last effect under way is done.
    free: Condvar,
}

#[derive(Debug, Default)]
struct State {
    newest: Token,
    /// Effects under way, and the token of all of them.
    passes: usize,
    under: Token,
}

/// While it exists no newer token is admitted: the effect that it was given for cannot be
/// overtaken. Not for use across an `.await`: those who wait for its end block their threads.
#[derive(Debug)]
#[must_use = "newer tokens are kept out while it exists: keep it until the effect is done"]
pub struct Pass<'a> {
    gate: &'a Gate,
    /// Keeps the pass on its thread, like the guard of a mutex.
    _thread: PhantomData<MutexGuard<'a, ()>>,
}

impl Gate {
    /// Lets the newest token in, and every later effect under the same one.
    ///
    /// An effect that comes after the answer can be overtaken by a newer leader's: where that
    /// matters, keep a [`Pass`] until the effect is done.
    ///
    /// # Errors
    /// [`Fenced`] for a token that is not the newest.
    pub fn admit(&self, token: Token) -> Result<(), Fenced> {
        self.enter(token).map(drop)
    }

    /// As [`Gate::admit`], and keeps newer tokens out until the pass is dropped. A newer token
    /// blocks its thread until then, and nothing under an older one begins any more.
    ///
    /// # Errors
    /// [`Fenced`] for a token that is not the newest.
    pub fn enter(&self, token: Token) -> Result<Pass<'_>, Fenced> {
        let mut state = self.state();
        loop {
            if state.newest > token {
                return Err(Fenced { presented: token, newest: state.newest });
            }
            state.newest = token;
            if state.passes == 0 || state.under == token {
                state.passes += 1;
                state.under = token;
                return Ok(Pass { gate: self, _thread: PhantomData });
            }
            state = self.free.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
    }

    /// The newest token so far; zero when there was none.
    #[must_use]
    pub fn newest(&self) -> Token {
        self.state().newest
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Pass<'_> {
    fn drop(&mut self) {
        let mut state = self.gate.state();
        state.passes -= 1;
        if state.passes == 0 {
            self.gate.free.notify_all();
        }
    }
}

/// Where the newest token is remembered: one for each resource, shared by all its guards.
pub trait Mark {
    /// What can go wrong with it.
    type Error;

    /// Raises the mark to `token` unless it is there or higher already, and gives the mark.
    ///
    /// The mark that it gives must be safe from crashes, and never lower than one that any caller
    /// was given before.
    ///
    /// # Errors
    /// When the mark could not be read, raised or made safe. The token is not admitted.
    fn raise(&self, token: Token) -> Result<Token, Self::Error>;
}

/// A token was not admitted.
#[derive(Debug, thiserror::Error)]
pub enum NotAdmitted<E> {
    /// The token is not the newest.
    #[error(transparent)]
    Fenced(#[from] Fenced),
    /// Whether the token is the newest could not be found out, so it is not admitted.
    #[error("the fence cannot tell whether the token is the newest: {0}")]
    Mark(E),
}

/// A gate whose mark is kept somewhere.
#[derive(Debug)]
pub struct DurableGate<M> {
    mark: M,
}

impl<M: Mark> DurableGate<M> {
    /// A gate on a mark.
    pub fn new(mark: M) -> Self {
        Self { mark }
    }

    /// Lets the newest token in, and every later effect under the same one.
    ///
    /// # Errors
    /// [`NotAdmitted::Fenced`] for a token that is not the newest, [`NotAdmitted::Mark`] when
    /// that cannot be found out.
    pub fn admit(&self, token: Token) -> Result<(), NotAdmitted<M::Error>> {
        let newest = self.mark.raise(token).map_err(NotAdmitted::Mark)?;
        match newest > token {
            true => Err(Fenced { presented: token, newest }.into()),
            false => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_newest_token_passes() {
        let gate = Gate::default();
        for (token, passes) in [(3, true), (3, true), (2, false), (7, true), (3, false), (7, true)]
        {
            assert_eq!(gate.admit(Token::new(token)).is_ok(), passes, "{token}");
        }
        assert_eq!(gate.newest(), Token::new(7));
    }

    #[test]
    fn a_pass_keeps_newer_tokens_out_until_its_effect_is_done() {
        let gate = Gate::default();
        let done = std::sync::atomic::AtomicBool::new(false);
        let pass = gate.enter(Token::new(1)).unwrap();
        // Others under the same token come and go.
        gate.admit(Token::new(1)).unwrap();
        std::thread::scope(|scope| {
            let newer = scope.spawn(|| {
                gate.admit(Token::new(2)).unwrap();
                assert!(done.load(std::sync::atomic::Ordering::SeqCst), "overtaken");
            });
            std::thread::yield_now();
            done.store(true, std::sync::atomic::Ordering::SeqCst);
            drop(pass);
            newer.join().unwrap();
        });
        assert!(gate.enter(Token::new(1)).is_err());
    }

    /// Each waited for the other one for ever.
    #[test]
    fn an_effect_that_asks_once_more_does_not_wait_for_those_that_wait_for_it() {
        let gate = Gate::default();
        let pass = gate.enter(Token::new(1)).unwrap();
        std::thread::scope(|scope| {
            let newer = scope.spawn(|| gate.admit(Token::new(2)));
            while gate.newest() < Token::new(2) {
                std::thread::yield_now();
            }
            let asked = gate.admit(Token::new(1));
            drop(pass);
            assert_eq!(asked.unwrap_err().newest, Token::new(2));
            newer.join().unwrap().unwrap();
        });
    }

    #[test]
    fn a_mark_that_cannot_be_raised_admits_nobody() {
        struct Broken;
        impl Mark for Broken {
            type Error = &'static str;
            fn raise(&self, _token: Token) -> Result<Token, Self::Error> {
                Err("no answer")
            }
        }
        let error = DurableGate::new(Broken).admit(Token::new(9)).unwrap_err();
        assert!(error.to_string().contains("no answer"), "{error}");
    }
}
