//! Fencing for object stores with conditional writes: S3 and compatible stores, Google Cloud
//! Storage and Azure.
//!
//! These stores run no custom code, but support preconditions: `If-Match` overwrites only the
//! version that was read, and `If-None-Match: *` writes only if the object is absent. So the token
//! is stored in the object's first line, and each write is conditional on the version from which
//! that line was read. A leader that was paused between reading and writing gets a conflict,
//! rereads, finds a newer token, and is rejected.
//!
//! The token is in the content rather than the metadata because an S3 ETag is a digest of the
//! content alone, so versions that differ only in metadata would look the same. The token is
//! followed by a unique write id, which identifies a write whose response was lost and makes every
//! version distinct.
//!
//! A conflict does not prove that nothing was written: a client that retries after a lost response
//! conflicts with its own write, which another writer may have replaced since. So each write id is
//! followed by those of the preceding writes, without a separator.
//!
//! Each object is protected only by its own first line. So fence *one* manifest object that lists
//! all others, store those under unique keys (`data/TOKEN/...`), and call [`ObjectGate::claim`] as
//! soon as you are elected. From then on, no write of a former leader becomes visible.

use core::future::Future;

use super::Fenced;
use tenure_core::Token;

const HEADER: &str = "tenure-fence 1 ";
/// Maximum number of attempts when writes conflict.
const MAX_ATTEMPTS: usize = 32;
const WRITE_ID_LEN: usize = 16;
/// Maximum length of the write ids in a header.
const MAX_HISTORY_LEN: usize = 64 * WRITE_ID_LEN;
/// The write id that precedes an object's first write.
const ABSENT_ID: &str = "0000000000000000";

/// An object as it was read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Object {
    /// The store's opaque version identifier: an ETag or a generation.
    pub version: String,
    /// The complete body.
    pub body: Vec<u8>,
}

/// The precondition of a write. The store must check it and write atomically.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Condition {
    /// The object does not exist: `If-None-Match: *`, or generation 0.
    Absent,
    /// The object has exactly this version: `If-Match: VERSION`.
    Version(String),
}

/// The result of a conditional write.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Written {
    /// The object was written.
    Done,
    /// The precondition failed (412, or 404 for `If-Match` on a missing object), or a concurrent
    /// write was in progress (409).
    Conflict,
}

/// A minimal object store client.
pub trait ObjectStore {
    /// The client's error type.
    type Error;

    /// Reads an object, or returns `None` if it does not exist.
    ///
    /// The read must reflect every write that completed before it. S3 reports a missing object as
    /// 404 only with the permission `s3:ListBucket`. Otherwise it responds with 403, which is an error.
    ///
    /// # Errors
    /// If the read fails.
    fn read(&self, key: &str) -> impl Future<Output = Result<Option<Object>, Self::Error>> + Send;

    /// Writes an object if the condition holds.
    ///
    /// # Errors
    /// If the write failed, or its outcome is unknown.
    fn write(
        &self,
        key: &str,
        body: Vec<u8>,
        condition: Condition,
    ) -> impl Future<Output = Result<Written, Self::Error>> + Send;
}

/// A write failed, or its outcome is unknown.
#[derive(Debug, thiserror::Error)]
pub enum NotWritten<E> {
    /// The token is stale: there is a newer leader. A write whose response was lost may have
    /// preceded that leader's, if the object no longer lists it.
    #[error(transparent)]
    Fenced(#[from] Fenced),
    /// The store failed, and the object may or may not have been written. Writing the same content
    /// again is safe.
    #[error("it is not known whether {key} was written: {error}")]
    Store {
        /// The object's key.
        key: String,
        /// The store's error.
        error: E,
    },
    /// The object exists, but was not written through a fence.
    #[error("{0} has no token in its first line, so it is not overwritten; move it away first")]
    Foreign(String),
    /// No random number was available for the write id.
    #[error("nothing was written: cannot read random numbers: {0}")]
    Unnamed(String),
    /// Concurrent writes caused a conflict on every attempt, or displaced the ids that tell whether
    /// an attempt succeeded. The object may or may not have been written.
    #[error("{0} kept being modified concurrently; it is not known whether it was written")]
    Contended(String),
}

/// The next action for an object, based on what was read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Step {
    /// Write this body with this precondition, and reread on a conflict.
    Write(Vec<u8>, Condition),
    /// This write, or the same content, is already stored under this token.
    Done,
    /// There is a newer leader.
    Fenced(Fenced),
    /// The object was not written through a fence.
    Foreign,
}

/// The body of a fenced object: `tenure-fence 1 TOKEN WRITE_ID`, a newline, and the content.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sealed<'a> {
    /// The writer's token.
    pub token: Token,
    /// The unique alphanumeric id of the write. [`ObjectGate`] appends those of earlier writes.
    pub write: &'a str,
    /// The application's content.
    pub content: &'a [u8],
}

impl<'a> Sealed<'a> {
    /// Encodes the body.
    #[must_use]
    pub fn to_bytes(self) -> Vec<u8> {
        let header = format!("{HEADER}{} {}\n", self.token, self.write);
        [header.as_bytes(), self.content].concat()
    }

    /// Parses a body. Returns `None` if it was not written through a fence.
    #[must_use]
    pub fn parse(body: &'a [u8]) -> Option<Self> {
        let end = body.iter().position(|byte| *byte == b'\n')?;
        let text = core::str::from_utf8(&body[..end]).ok()?.strip_prefix(HEADER)?;
        let (token, write) = text.split_once(' ')?;
        let is_valid_token =
            token.bytes().all(|byte| byte.is_ascii_digit()) && !token.starts_with('0');
        let is_valid_id =
            !write.is_empty() && write.bytes().all(|byte| byte.is_ascii_alphanumeric());
        let token = token.parse().ok().filter(|_| is_valid_token && is_valid_id)?;
        Some(Self { token: Token::new(token), write, content: &body[end + 1..] })
    }
}

/// Decides, without I/O, what to do with an object that was just read. `write` is the write id,
/// which stays the same across retries. `edit` receives the current content, which is empty if the
/// object does not exist.
///
/// This recognizes only the latest write. Use [`ObjectGate::update`] unless `edit` is idempotent.
pub fn decide(
    current: Option<&Object>,
    token: Token,
    write: &str,
    edit: impl FnOnce(&[u8]) -> Vec<u8>,
) -> Step {
    let encode = |content: &[u8]| Sealed { token, write, content }.to_bytes();
    let Some(object) = current else {
        return Step::Write(encode(&edit(&[])), Condition::Absent);
    };
    let Some(stored) = Sealed::parse(&object.body) else { return Step::Foreign };
    if stored.token > token {
        return Step::Fenced(Fenced { presented: token, newest: stored.token });
    }
    // A response was lost, and the apparent conflict was this same write.
    if stored.token == token && stored.write == write {
        return Step::Done;
    }
    let content = edit(stored.content);
    if stored.token == token && content == stored.content {
        return Step::Done;
    }
    Step::Write(encode(&content), Condition::Version(object.version.clone()))
}

/// A fence for the objects in a store.
#[derive(Debug, Clone)]
pub struct ObjectGate<S> {
    store: S,
}

impl<S: ObjectStore> ObjectGate<S> {
    /// Creates a fence for this store.
    pub fn new(store: S) -> Self {
        Self { store }
    }

    /// Fences all former leaders out of an object, and returns its content. Call this as soon as
    /// you are elected, before relying on the content.
    ///
    /// # Errors
    /// [`NotWritten`].
    ///
    /// # Cancel safety
    /// The object may have been claimed, or not; call it again.
    pub async fn claim(&self, key: &str, token: Token) -> Result<Vec<u8>, NotWritten<S::Error>> {
        self.write(key, token, true, <[u8]>::to_vec).await
    }

    /// Writes an object under a token.
    ///
    /// # Errors
    /// [`NotWritten`].
    ///
    /// # Cancel safety
    /// The object may or may not have been written. Writing the same content again is safe.
    pub async fn put(
        &self,
        key: &str,
        token: Token,
        content: &[u8],
    ) -> Result<(), NotWritten<S::Error>> {
        self.write(key, token, true, |_| content.to_vec()).await.map(drop)
    }

    /// Atomically updates an object under a token. `edit` computes the new content from the current
    /// one, and is called again after a conflict. At most one of its results is stored. Returns the
    /// new content.
    ///
    /// # Errors
    /// [`NotWritten`].
    ///
    /// # Cancel safety
    /// The object may or may not have been updated; `edit` must be able to detect which.
    pub async fn update(
        &self,
        key: &str,
        token: Token,
        edit: impl FnMut(&[u8]) -> Vec<u8>,
    ) -> Result<Vec<u8>, NotWritten<S::Error>> {
        self.write(key, token, false, edit).await
    }

    async fn write(
        &self,
        key: &str,
        token: Token,
        is_idempotent: bool,
        mut edit: impl FnMut(&[u8]) -> Vec<u8>,
    ) -> Result<Vec<u8>, NotWritten<S::Error>> {
        let store_error = |error| NotWritten::Store { key: key.to_owned(), error };
        let write_id = new_write_id().map_err(NotWritten::Unnamed)?;
        // After a conflict: the id of the write that the attempt was based on, and the attempt's body.
        let mut last_attempt: Option<(String, Vec<u8>)> = None;
        for _ in 0..MAX_ATTEMPTS {
            let current = self.store.read(key).await.map_err(store_error)?;
            let stored = current.as_ref().and_then(|object| Sealed::parse(&object.body));
            // The last attempt got a conflict, but may have been written all the same. The ids tell.
            if let (Some(stored), Some((base_id, body))) = (stored, last_attempt.take()) {
                let lists = |id: &str| {
                    stored
                        .write
                        .as_bytes()
                        .chunks(WRITE_ID_LEN)
                        .any(|listed| listed == id.as_bytes())
                };
                if stored.write.starts_with(&write_id) {
                    return Ok(stored.content.to_vec());
                }
                // It was written, and another write has replaced it since.
                if lists(&write_id) {
                    return Ok(strip_header(Some(body)));
                }
                // So many writes have followed that the ids no longer reach back to the attempt. It may have
                // been written, so a retry could apply `edit` twice.
                if stored.token == token && !lists(&base_id) && !is_idempotent {
                    break;
                }
            }
            let earlier_ids = stored.map_or(ABSENT_ID, |stored| stored.write);
            let history = format!("{:.MAX_HISTORY_LEN$}", write_id.clone() + earlier_ids);
            match decide(current.as_ref(), token, &history, &mut edit) {
                Step::Done => return Ok(strip_header(current.map(|object| object.body))),
                Step::Fenced(fenced) => return Err(fenced.into()),
                Step::Foreign => return Err(NotWritten::Foreign(key.to_owned())),
                Step::Write(body, condition) => {
                    let result = self.store.write(key, body.clone(), condition).await;
                    if result.map_err(store_error)? == Written::Done {
                        return Ok(strip_header(Some(body)));
                    }
                    last_attempt = Some((format!("{earlier_ids:.WRITE_ID_LEN$}"), body));
                }
            }
        }
        Err(NotWritten::Contended(key.to_owned()))
    }
}

fn strip_header(body: Option<Vec<u8>>) -> Vec<u8> {
    let body = body.unwrap_or_default();
    Sealed::parse(&body).map(|sealed| sealed.content.to_vec()).unwrap_or_default()
}

fn new_write_id() -> Result<String, String> {
    let random = getrandom::u64().map_err(|error| error.to_string())?;
    Ok(format!("{random:016x}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn object(token: u64, write: &str, content: &[u8]) -> Object {
        let body = Sealed { token: Token::new(token), write, content }.to_bytes();
        Object { version: format!("v{token}"), body }
    }

    fn step(current: Option<&Object>, content: &[u8]) -> Step {
        decide(current, Token::new(5), "w", |_| content.to_vec())
    }

    #[test]
    fn write_is_conditional_on_the_version_read() {
        let body = object(5, "w", b"new").body;
        assert_eq!(step(None, b"new"), Step::Write(body.clone(), Condition::Absent));
        for older in [1, 5] {
            let version = Condition::Version(format!("v{older}"));
            let found = object(older, "before", b"old");
            assert_eq!(step(Some(&found), b"new"), Step::Write(body.clone(), version));
        }
        let fenced = Fenced { presented: Token::new(5), newest: Token::new(6) };
        assert_eq!(step(Some(&object(6, "w", b"new")), b"new"), Step::Fenced(fenced));
    }

    #[test]
    fn write_is_skipped_only_under_the_same_token() {
        assert_eq!(step(Some(&object(5, "before", b"x")), b"x"), Step::Done);
        // Equal content under an older token must still be written, to fence out the older leader.
        let version = Condition::Version(String::from("v4"));
        let claim = Step::Write(object(5, "w", b"x").body, version);
        assert_eq!(step(Some(&object(4, "before", b"x")), b"x"), claim);
        // A write that finds its own id is done. The same id under another token does not count.
        assert_eq!(step(Some(&object(5, "w", b"y")), b"x"), Step::Done);
        assert!(matches!(step(Some(&object(4, "w", b"x")), b"x"), Step::Write(..)));
    }

    #[test]
    fn sealed_object_round_trips_and_rejects_foreign_bytes() {
        for content in [&b""[..], b"\n", b"tenure-fence 1 9 w\n", &[0, 255, 10]] {
            let sealed = Sealed { token: Token::new(42), write: "w1", content };
            assert_eq!(Sealed::parse(&sealed.to_bytes()), Some(sealed));
        }
        for foreign in [
            "",
            "42\n",
            "tenure-fence 1 42 w",
            "tenure-fence 1 42\nx",
            "tenure-fence 1 042 w\nx",
            "tenure-fence 1 +4 w\n",
            "tenure-fence 1 4 \n",
            "tenure-fence 1 4 a b\n",
        ] {
            assert_eq!(Sealed::parse(foreign.as_bytes()), None, "{foreign}");
            let found = Object { version: String::new(), body: foreign.as_bytes().to_vec() };
            assert_eq!(step(Some(&found), b"x"), Step::Foreign);
        }
    }

    /// A store that loses its first response: it performs the write, but reports a conflict.
    struct LostResponseStore(std::sync::Mutex<(Option<Object>, usize)>);

    impl ObjectStore for &LostResponseStore {
        type Error = core::convert::Infallible;

        async fn read(&self, _key: &str) -> Result<Option<Object>, Self::Error> {
            Ok(self.0.lock().unwrap().0.clone())
        }

        async fn write(
            &self,
            _key: &str,
            body: Vec<u8>,
            condition: Condition,
        ) -> Result<Written, Self::Error> {
            let mut inner = self.0.lock().unwrap();
            let condition_met = match condition {
                Condition::Absent => inner.0.is_none(),
                Condition::Version(version) => {
                    inner.0.as_ref().is_some_and(|object| object.version == version)
                }
            };
            assert!(condition_met, "there is no concurrent writer");
            inner.1 += 1;
            inner.0 = Some(Object { version: inner.1.to_string(), body });
            Ok(if inner.1 == 1 { Written::Conflict } else { Written::Done })
        }
    }

    #[tokio::test]
    async fn update_with_lost_response_is_applied_once() {
        let store = LostResponseStore(std::sync::Mutex::default());
        let gate = ObjectGate::new(&store);
        for expected in [&b"+"[..], b"++"] {
            let append = |content: &[u8]| [content, b"+"].concat();
            assert_eq!(gate.update("k", Token::new(1), append).await.unwrap(), expected);
        }
        assert_eq!(gate.claim("k", Token::new(1)).await.unwrap(), b"++");
        assert_eq!(store.0.lock().unwrap().1, 2, "a repeated claim writes nothing");
        assert_eq!(gate.claim("k", Token::new(2)).await.unwrap(), b"++");
        let error = gate.put("k", Token::new(1), b"late").await.unwrap_err();
        assert!(matches!(error, NotWritten::Fenced(_)), "{error}");
    }
}
