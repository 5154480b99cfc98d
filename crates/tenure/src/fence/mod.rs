//! Fencing on the resource's side: reject requests with a stale token.
//!
//! A leader can be paused for any length of time between its last check and its side effect. Only
//! the resource can then detect that there is a new leader, by remembering the highest token it has
//! seen. A [`Gate`] does that within one process, a [`FileGate`] across processes and crashes, and
//! a [`DurableGate`] with your own storage for the high-water mark. Databases check inside the
//! writing transaction: [`POSTGRES`] and [`REDIS`] provide that for any language. Object stores use
//! conditional writes; see [`object`].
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

use tenure_core::Token;

#[cfg(has = "linux")]
pub use file::{FileGate, FileMark, FilePass};
pub use object::{ObjectGate, ObjectStore};

/// SQL that installs a fence in PostgreSQL: `tenure_admit(resource, token)`, to be called first in
/// the writing transaction, and the trigger function `tenure_guard`, which rejects writes to a
/// table without a current token. Tokens are `bigint` there: `i64::try_from(token)`.
///
/// Replicas may install it at the same time. A successor waits for the former leader's open
/// transactions, so begin each with `SET LOCAL idle_in_transaction_session_timeout = '5s'`.
pub const POSTGRES: &str = include_str!("postgres.sql");

/// A Lua script that runs a Redis command if its token is current:
/// `EVAL script 2 MARK KEY TOKEN SET KEY value`.
pub const REDIS: &str = include_str!("redis.lua");

/// The token is stale: its tenure has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("token {presented} is stale: a newer leader has presented {newest}")]
pub struct Fenced {
    /// The rejected token.
    pub presented: Token,
    /// The newest token so far.
    pub newest: Token,
}

/// An in-memory fence that remembers the highest token.
#[derive(Debug, Default)]
pub struct Gate {
    state: Mutex<GateState>,
    /// Signalled when the last [`Pass`] guard is dropped.
    drained: Condvar,
}

#[derive(Debug, Default)]
struct GateState {
    newest: Token,
    /// The number of outstanding passes, which all have the same token.
    pass_count: usize,
    pass_token: Token,
}

/// A guard that blocks newer tokens, so that a newer leader cannot overtake the operation it
/// protects. Do not hold it across an `.await`: waiters block their threads.
#[derive(Debug)]
#[must_use = "the guard blocks newer tokens: hold it until the write is complete"]
pub struct Pass<'a> {
    gate: &'a Gate,
    /// Makes the pass `!Send`, like a mutex guard.
    _thread: PhantomData<MutexGuard<'a, ()>>,
}

impl Gate {
    /// Admits a token that is at least as high as every token seen so far.
    ///
    /// After this returns, a newer leader can still overtake the caller's operation. Where that
    /// matters, hold a [`Pass`] until the operation completes.
    ///
    /// # Errors
    /// [`Fenced`] if the token is stale.
    pub fn admit(&self, token: Token) -> Result<(), Fenced> {
        self.enter(token).map(drop)
    }

    /// Like [`Gate::admit`], but blocks newer tokens until the pass is dropped. A caller with a
    /// newer token blocks its thread until then, and older tokens are rejected from the moment it
    /// arrives.
    ///
    /// # Errors
    /// [`Fenced`] if the token is stale.
    pub fn enter(&self, token: Token) -> Result<Pass<'_>, Fenced> {
        let mut state = self.state();
        loop {
            if state.newest > token {
                return Err(Fenced { presented: token, newest: state.newest });
            }
            debug_assert!(state.pass_token <= state.newest, "no pass has a token above the mark");
            state.newest = token;
            if state.pass_count == 0 || state.pass_token == token {
                state.pass_count += 1;
                state.pass_token = token;
                return Ok(Pass { gate: self, _thread: PhantomData });
            }
            state = self.drained.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
    }

    /// The highest token seen so far, or zero.
    #[must_use]
    pub fn newest(&self) -> Token {
        self.state().newest
    }

    fn state(&self) -> MutexGuard<'_, GateState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Pass<'_> {
    fn drop(&mut self) {
        let mut state = self.gate.state();
        state.pass_count -= 1;
        if state.pass_count == 0 {
            self.gate.drained.notify_all();
        }
    }
}

/// Storage for a resource's high-water mark, the highest token seen. All gates of a resource must
/// share one mark.
pub trait MarkStorage {
    /// The storage's error type.
    type Error;

    /// Raises the mark to `token` if it is lower, and returns the resulting mark.
    ///
    /// The returned mark must be durable, and never lower than one returned to any caller before.
    ///
    /// # Errors
    /// If the mark could not be read, raised or persisted. The token is not admitted.
    fn raise(&self, token: Token) -> Result<Token, Self::Error>;
}

/// A token was not admitted.
#[derive(Debug, thiserror::Error)]
pub enum NotAdmitted<E> {
    /// The token is stale.
    #[error(transparent)]
    Fenced(#[from] Fenced),
    /// The mark is unavailable, so the token could not be checked.
    #[error("the fence cannot tell whether the token is the newest: {0}")]
    Mark(E),
}

/// A gate with an externally stored high-water mark.
#[derive(Debug)]
pub struct DurableGate<M> {
    mark: M,
}

impl<M: MarkStorage> DurableGate<M> {
    /// Creates a gate that uses this mark.
    pub fn new(mark: M) -> Self {
        Self { mark }
    }

    /// Admits a token that is at least as high as every token seen so far.
    ///
    /// # Errors
    /// [`NotAdmitted::Fenced`] if the token is stale, [`NotAdmitted::Mark`] if the mark is
    /// unavailable.
    pub fn admit(&self, token: Token) -> Result<(), NotAdmitted<M::Error>> {
        let newest = self.mark.raise(token).map_err(NotAdmitted::Mark)?;
        if newest > token { Err(Fenced { presented: token, newest }.into()) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_newest_token_is_admitted() {
        let gate = Gate::default();
        for (token, is_admitted) in
            [(3, true), (3, true), (2, false), (7, true), (3, false), (7, true)]
        {
            assert_eq!(gate.admit(Token::new(token)).is_ok(), is_admitted, "{token}");
        }
        assert_eq!(gate.newest(), Token::new(7));
    }

    #[test]
    fn pass_blocks_newer_tokens_until_dropped() {
        let gate = Gate::default();
        let is_write_done = std::sync::atomic::AtomicBool::new(false);
        let pass = gate.enter(Token::new(1)).unwrap();
        // The same token is still admitted.
        gate.admit(Token::new(1)).unwrap();
        std::thread::scope(|scope| {
            let newer = scope.spawn(|| {
                gate.admit(Token::new(2)).unwrap();
                assert!(
                    is_write_done.load(std::sync::atomic::Ordering::SeqCst),
                    "admitted too early"
                );
            });
            std::thread::yield_now();
            is_write_done.store(true, std::sync::atomic::Ordering::SeqCst);
            drop(pass);
            newer.join().unwrap();
        });
        assert!(gate.enter(Token::new(1)).is_err());
    }

    /// Regression: the pass holder and the newer token waited for each other forever.
    #[test]
    fn reentering_with_stale_token_does_not_deadlock() {
        let gate = Gate::default();
        let pass = gate.enter(Token::new(1)).unwrap();
        std::thread::scope(|scope| {
            let newer = scope.spawn(|| gate.admit(Token::new(2)));
            while gate.newest() < Token::new(2) {
                std::thread::yield_now();
            }
            let result = gate.admit(Token::new(1));
            drop(pass);
            assert_eq!(result.unwrap_err().newest, Token::new(2));
            newer.join().unwrap().unwrap();
        });
    }

    #[test]
    fn gate_fails_closed_when_mark_cannot_be_raised() {
        struct Broken;
        impl MarkStorage for Broken {
            type Error = &'static str;
            fn raise(&self, _token: Token) -> Result<Token, Self::Error> {
                Err("the request timed out")
            }
        }
        let error = DurableGate::new(Broken).admit(Token::new(9)).unwrap_err();
        assert!(error.to_string().contains("the request timed out"), "{error}");
    }
}
