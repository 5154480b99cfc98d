//! 64-bit state fingerprints. Two states with the same fingerprint count as one; among 50 million
//! states, the chance of any collision is below 1 in 10 000.

use std::cell::OnceCell;
use std::fmt::{self, Debug, Write};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Deref;
use std::rc::Rc;

/// Hashes a value's `Debug` output, which covers the private fields of a shipped type.
/// `tests/debug_output.rs` checks that no handwritten implementation omits anything.
pub fn fingerprint_debug(value: &impl Debug) -> u64 {
    // Hashing the whole text at once is faster than hashing each small piece.
    let mut text = String::with_capacity(1024);
    write!(text, "{value:?}").expect("formatting cannot fail");
    fingerprint_hash(&text)
}

/// Hashes a value.
pub fn fingerprint_hash(value: &impl Hash) -> u64 {
    let mut hasher = OutOfLineHasher(DefaultHasher::new());
    value.hash(&mut hasher);
    hasher.finish()
}

/// Keeps the hashing code in this crate, which is optimised even if the caller's crate is not.
struct OutOfLineHasher(DefaultHasher);

impl Hasher for OutOfLineHasher {
    #[inline(never)]
    fn write(&mut self, bytes: &[u8]) {
        self.0.write(bytes);
    }

    #[inline(never)]
    fn finish(&self) -> u64 {
        self.0.finish()
    }
}

/// A copy-on-write part of a state, with a cached fingerprint. Most steps change only one part.
#[derive(Clone)]
pub struct Shared<T>(Rc<Cached<T>>);

#[derive(Clone)]
struct Cached<T> {
    value: T,
    fingerprint: OnceCell<u64>,
}

impl<T: Clone + Debug> Shared<T> {
    /// Wraps `value`.
    pub fn new(value: T) -> Self {
        Self(Rc::new(Cached { value, fingerprint: OnceCell::new() }))
    }

    /// Returns the value for modification, after copying it if another state shares it.
    pub fn make_mut(&mut self) -> &mut T {
        let cached = Rc::make_mut(&mut self.0);
        cached.fingerprint.take();
        &mut cached.value
    }

    /// The [`fingerprint_debug`] of the value.
    pub fn fingerprint(&self) -> u64 {
        *self.0.fingerprint.get_or_init(|| fingerprint_debug(&self.0.value))
    }
}

/// Prints only the fingerprint, so that fingerprinting the enclosing value stays cheap.
impl<T: Clone + Debug> Debug for Shared<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "#{:x}", self.fingerprint())
    }
}

impl<T: Clone + Debug> Hash for Shared<T> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.fingerprint().hash(hasher);
    }
}

impl<T> Deref for Shared<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0.value
    }
}
