//! Password authentication, for clients without a certificate.
//!
//! **Invariant:** a token issued by one node is valid on every node with the same user and
//! password, because clients log in once and then switch between nodes.

use std::{
    collections::BTreeMap,
    io,
    path::Path,
    sync::{Arc, OnceLock, PoisonError},
    time::Duration,
};

use rustls::crypto::{ring::cipher_suite::TLS13_AES_256_GCM_SHA384, tls13::OkmBlock};
use tenure_core::{backend::decode_text, ledger::records::Blob};
use tenure_quorum::secrets;
use tenure_tls::Reloading;
use tokio::{sync::Mutex, time::sleep};

use super::{
    caller::Caller,
    json::base64,
    status::{Code, Status},
};

/// Length of the token signing key, in bytes.
pub(super) const SECRET_LEN: usize = 32;
/// Delay before a caller's next attempt after a wrong password, against brute force.
const FAILED_LOGIN_DELAY: Duration = Duration::from_millis(100);

/// Unused login locks are pruned when this many callers have one.
const MAX_TRACKED_CALLERS: usize = 1000;

/// A user and a password.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Login {
    user: String,
    password: String,
}

/// Omits the password.
impl std::fmt::Debug for Login {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.user)
    }
}

/// One version of the users file.
struct UserTable {
    passwords: BTreeMap<String, String>,
    /// Each user's auth token.
    tokens: OnceLock<BTreeMap<String, String>>,
}

/// The users who may log in to a port. Their file can be replaced without a restart.
#[derive(Debug, Default)]
pub struct Users {
    /// `None` disables authentication.
    table: Option<Reloading<Arc<UserTable>>>,
    /// One lock per caller, held during a password check, so that guessing delays only that caller.
    login_locks: std::sync::Mutex<BTreeMap<Caller, Arc<Mutex<()>>>>,
}

impl UserTable {
    fn parse(bytes: &[u8]) -> io::Result<Self> {
        let mut passwords = BTreeMap::new();
        let text = decode_text(bytes).unwrap_or_default();
        for (index, line) in text.lines().enumerate() {
            // Concatenated files may have byte order marks in the middle.
            let line = line.trim_matches(|c: char| c.is_whitespace() || c == '\u{feff}');
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            if line.contains(['\0', char::REPLACEMENT_CHARACTER]) {
                let reason =
                    format!("line {} is in another encoding: save the file as UTF-8", index + 1);
                return Err(io::Error::new(io::ErrorKind::InvalidData, reason));
            }
            let invalid = |reason: &str| {
                io::Error::new(io::ErrorKind::InvalidData, format!("line {} {reason}", index + 1))
            };
            let (user, password) = parse_line(line).map_err(invalid)?;
            let previous_password = passwords.insert(user.to_owned(), password.to_owned());
            if previous_password.is_some_and(|previous_password| previous_password != password) {
                return Err(invalid(&format!("gives the user {user} a second password")));
            }
        }
        if passwords.is_empty() {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "there is no user in it"));
        }
        Ok(Self { passwords, tokens: OnceLock::new() })
    }

    async fn tokens(
        &self,
        secret: impl Future<Output = Result<Blob, Status>>,
    ) -> Result<&BTreeMap<String, String>, Status> {
        if let Some(tokens) = self.tokens.get() {
            return Ok(tokens);
        }
        // Concurrent callers may also fetch the secret; they get the same value.
        let secret = secret.await?;
        let tokens = self.passwords.iter().filter_map(|(user, password)| {
            sign_token(&secret, user, password).map(|token| (user.clone(), token))
        });
        Ok(self.tokens.get_or_init(|| tokens.collect()))
    }
}

impl Users {
    /// Reads a file with one `user:password` per line.
    ///
    /// # Errors
    /// If the file cannot be read, or a line is malformed.
    pub fn read(path: &Path) -> io::Result<Self> {
        let file = path.to_owned();
        let table = Reloading::from_files([path], move |snapshot, old| {
            match snapshot.bytes(&file).and_then(UserTable::parse) {
                // Only the error at the start is reported with the file's name.
                Err(error) if old.is_some() => {
                    Err(io::Error::other(format!("{}: {error}", file.display())))
                }
                table => table.map(Arc::new),
            }
        })?;
        secrets::warn_if_exposed(path);
        Ok(Self { table: Some(table), ..Self::default() })
    }

    /// Whether clients must log in.
    #[must_use]
    pub fn requires_login(&self) -> bool {
        self.table.is_some()
    }

    /// Reads the file again.
    pub(super) async fn reload(&self) {
        if let Some(table) = &self.table {
            table.reload().await;
        }
    }

    fn table(&self) -> Option<Arc<UserTable>> {
        self.table.as_ref().map(Reloading::current)
    }

    /// Whether the file still has this user, with this password.
    pub(super) fn is_current(&self, login: &Login) -> bool {
        self.table().is_some_and(|table| table.passwords.get(&login.user) == Some(&login.password))
    }

    /// Verifies the password and returns the user's token. The secret is the same on all nodes.
    pub(super) async fn authenticate(
        &self,
        caller: Caller,
        name: &str,
        password: &str,
        secret: impl Future<Output = Result<Blob, Status>>,
    ) -> Result<String, Status> {
        let Some(table) = self.table() else {
            let message = "etcdserver: authentication is not enabled";
            return Err(Status::new(Code::FailedPrecondition, message));
        };
        if !self.verify_password(caller, &table.passwords, name, password).await {
            let message = "etcdserver: authentication failed, invalid user ID or password";
            return Err(Status::invalid(message));
        }
        let token = table.tokens(secret).await?.get(name).cloned();
        token.ok_or_else(|| Status::new(Code::Unknown, "tenure: there is no token"))
    }

    /// Checks HTTP basic authentication. Monitoring does not log in first, and must work without a
    /// quorum.
    pub(super) async fn check_basic_auth(
        &self,
        caller: Caller,
        authorization: Option<&str>,
    ) -> bool {
        let Some(table) = self.table() else { return true };
        match authorization.and_then(parse_basic_auth) {
            Some((name, password)) => {
                self.verify_password(caller, &table.passwords, &name, &password).await
            }
            None => false,
        }
    }

    /// Verifies a password. The attempts of one caller are serialized.
    async fn verify_password(
        &self,
        caller: Caller,
        passwords: &BTreeMap<String, String>,
        name: &str,
        password: &str,
    ) -> bool {
        let login_guard = self.login_lock(caller).lock_owned().await;
        let is_valid =
            passwords.get(name).is_some_and(|expected| constant_time_eq(expected, password));
        if !is_valid {
            // Hold the lock in a separate task, so that the delay applies even if the client
            // disconnects.
            tokio::spawn(async move {
                sleep(FAILED_LOGIN_DELAY).await;
                drop(login_guard);
            });
        }
        is_valid
    }

    fn login_lock(&self, caller: Caller) -> Arc<Mutex<()>> {
        let mut login_locks = self.login_locks.lock().unwrap_or_else(PoisonError::into_inner);
        if login_locks.len() >= MAX_TRACKED_CALLERS {
            // A lock that is neither held nor awaited carries no state.
            login_locks.retain(|_, login| Arc::strong_count(login) > 1);
        }
        login_locks.entry(caller).or_default().clone()
    }

    /// Validates a call's auth token, and returns the login behind it if the port requires one.
    pub(super) async fn check_token(
        &self,
        token: Option<&str>,
        secret: impl Future<Output = Result<Blob, Status>>,
    ) -> Result<Option<Login>, Status> {
        let Some(table) = self.table() else { return Ok(None) };
        let Some(token) = token else {
            return Err(Status::invalid("etcdserver: user name is empty"));
        };
        let mut tokens = table.tokens(secret).await?.iter();
        let owner = tokens.find(|(_, expected)| constant_time_eq(expected, token));
        match owner.and_then(|(user, _)| table.passwords.get_key_value(user)) {
            Some((user, password)) => {
                Ok(Some(Login { user: user.clone(), password: password.clone() }))
            }
            // This error makes the client log in again.
            None => Err(Status::new(Code::Unauthenticated, "etcdserver: invalid auth token")),
        }
    }
}

/// Splits `user:password`. Quotes, comments and hashes, which other formats would strip or decode,
/// are errors, so they never become part of the password. The error text is meant to follow "line
/// N", and never quotes the line.
fn parse_line(line: &str) -> Result<(&str, &str), &'static str> {
    let pair =
        line.split_once(':').filter(|(user, password)| !user.is_empty() && !password.is_empty());
    let (user, password) = pair.ok_or("is not user:password")?;
    // The forms of crypt(3), htpasswd and LDAP.
    let hashes = [
        "$1$", "$2a$", "$2b$", "$2y$", "$5$", "$6$", "$y$", "$apr1$", "$argon2", "{SHA}", "{SSHA}",
    ];
    if user.ends_with(char::is_whitespace) || password.starts_with(char::is_whitespace) {
        Err("has a space next to the colon: write user:password")
    } else if password.split_whitespace().skip(1).any(|word| word.starts_with('#')) {
        Err("ends with a comment: put comments on lines of their own")
    } else if [line, user, password].into_iter().any(crate::is_quoted) {
        Err("has quotes, which would become part of the login: remove them")
    } else if hashes.iter().any(|prefix| password.starts_with(prefix)) {
        Err("has a password hash: write the password itself")
    } else {
        Ok((user, password))
    }
}

/// A user's token. It changes with the password, and does not reveal it.
fn sign_token(secret: &[u8], user: &str, password: &str) -> Option<String> {
    let key = OkmBlock::new(secret.get(..SECRET_LEN)?);
    let message = [user.as_bytes(), b"\0", password.as_bytes()].concat();
    // Reuse the HMAC of rustls, since this port signs nothing else.
    let signer = TLS13_AES_256_GCM_SHA384.tls13()?.hkdf_provider;
    let signature = signer.hmac_sign(&key, &message);
    let bytes: &[u8] = signature.as_ref();
    Some(bytes.iter().map(|byte| format!("{byte:02x}")).collect())
}

/// Parses the user and password from `Basic dXNlcjpwYXNzd29yZA==`.
fn parse_basic_auth(authorization: &str) -> Option<(String, String)> {
    let (scheme, credentials) = authorization.split_once(' ')?;
    if !scheme.eq_ignore_ascii_case("basic") {
        return None;
    }
    let credentials = base64::decode::<serde_json::Error>(credentials.trim()).ok()?;
    let (name, password) = str::from_utf8(&credentials).ok()?.split_once(':')?;
    Some((name.to_owned(), password.to_owned()))
}

/// Compares two strings in a time that does not depend on where they differ.
fn constant_time_eq(a: &str, b: &str) -> bool {
    subtle::ConstantTimeEq::ct_eq(a.as_bytes(), b.as_bytes()).into()
}

#[cfg(test)]
mod tests {
    use std::{fs, future::ready, time::Instant};

    use super::*;

    /// Parses `text` as a users file.
    fn users(name: &str, text: &str) -> io::Result<Users> {
        let path = std::env::temp_dir().join(format!("tenure-{name}-{}", std::process::id()));
        fs::write(&path, text)?;
        let users = Users::read(&path);
        fs::remove_file(&path)?;
        users
    }

    async fn login(users: &Users, name: &str, password: &str) -> Result<String, Status> {
        users
            .authenticate(
                Caller::TRUSTED,
                name,
                password,
                ready(Ok(Blob::from(&[7_u8; SECRET_LEN][..]))),
            )
            .await
    }

    fn basic_auth(credentials: &str) -> String {
        format!("Basic {}", base64::encode(credentials.as_bytes()))
    }

    async fn is_admitted(users: &Users, token: Option<&str>) -> bool {
        users.check_token(token, ready(Ok(Blob::from(&[7_u8; SECRET_LEN][..])))).await.is_ok()
    }

    #[tokio::test]
    async fn users_file_accepts_bom_crlf_and_comments() {
        let text = "\u{feff}root:secret \r\n\r\n# a note\r\n  app:a:b\r\n";
        let users = users("editor", text).unwrap();
        let token = login(&users, "app", "a:b").await.unwrap();
        assert!(is_admitted(&users, Some(&token)).await);
        assert!(login(&users, "root", "secret").await.is_ok());
        assert!(!is_admitted(&users, None).await && !is_admitted(&users, Some("")).await);
        assert!(login(&users, "root", "secret ").await.is_err());
    }

    #[test]
    fn a_line_without_a_password_is_refused() {
        assert!(users("line", "root\n").unwrap_err().to_string().contains("line 1"));
    }

    #[test]
    fn quotes_comments_hashes_and_duplicates_never_become_the_password() {
        for (text, cause) in [
            ("root: hunter2", "space"),
            ("root :hunter2", "space"),
            ("root:\"hunter2\"", "quotes"),
            ("'root:hunter2'", "quotes"),
            ("root:hunter2  # the admin", "comment"),
            ("root:$2y$05$hunter2", "hash"),
            ("root:hunter2\nroot:hunter3", "line 2 gives the user root a second"),
        ] {
            let reason = users("misread", text).unwrap_err().to_string();
            assert!(reason.contains(cause) && !reason.contains("hunter"), "{text}: {reason}");
        }
        let unusual_users =
            users("odd", "a:x#y\na:x#y\nb:two words\nc:it's\nd:$ecret\ne:#1").unwrap();
        let passwords: Vec<_> =
            unusual_users.table().unwrap().passwords.values().cloned().collect();
        assert_eq!(passwords, ["x#y", "two words", "it's", "$ecret", "#1"]);
    }

    #[tokio::test]
    async fn token_is_valid_on_every_node_until_the_password_changes() {
        let [one, other] = ["one", "other"].map(|name| users(name, "root:secret\n").unwrap());
        let changed = users("changed", "root:another\n").unwrap();
        let token = login(&one, "root", "secret").await.unwrap();
        assert!(is_admitted(&other, Some(&token)).await);
        assert!(!is_admitted(&changed, Some(&token)).await);
    }

    #[tokio::test]
    async fn basic_auth_checks_user_and_password() {
        let users = users("monitor", "root:a:b\n").unwrap();
        assert!(users.check_basic_auth(Caller::TRUSTED, Some(&basic_auth("root:a:b"))).await);
        for credentials in ["root:a", "other:a:b", "root", ""] {
            assert!(
                !users.check_basic_auth(Caller::TRUSTED, Some(&basic_auth(credentials))).await,
                "{credentials:?}"
            );
        }
        assert!(
            !users.check_basic_auth(Caller::TRUSTED, Some("root:a:b")).await
                && !users.check_basic_auth(Caller::TRUSTED, None).await
        );
        assert!(Users::default().check_basic_auth(Caller::TRUSTED, None).await);
    }

    #[tokio::test]
    async fn failed_logins_are_rate_limited() {
        let users = users("tries", "root:secret\n").unwrap();
        let started = Instant::now();
        for guess in ["a", "b", "c"] {
            assert!(login(&users, "root", guess).await.is_err());
            assert!(
                !users
                    .check_basic_auth(Caller::TRUSTED, Some(&basic_auth(&format!("root:{guess}"))))
                    .await
            );
        }
        assert!(login(&users, "root", "secret").await.is_ok());
        assert!(started.elapsed() >= 6 * FAILED_LOGIN_DELAY);
    }

    #[tokio::test]
    async fn regression_failed_logins_do_not_delay_other_callers() {
        let users = Arc::new(users("others", "root:secret\n").unwrap());
        let guesses = (0..5).map(|_| {
            let users = users.clone();
            tokio::spawn(async move { login(&users, "root", "wrong").await })
        });
        let guesses: Vec<_> = guesses.collect();
        // Let the first guess take the lock.
        tokio::task::yield_now().await;
        assert!(users.check_basic_auth(Caller::OTHER_USER, Some(&basic_auth("root:secret"))).await);
        assert!(guesses.iter().any(|guess| !guess.is_finished()));
    }

    #[test]
    fn users_file_accepts_utf16_with_bom_and_rejects_other_encodings() {
        let path = std::env::temp_dir().join(format!("tenure-wide-users-{}", std::process::id()));
        let read = |bytes: &[u8]| {
            fs::write(&path, bytes).unwrap();
            Users::read(&path).map(|users| users.table().unwrap().passwords["joe"].clone())
        };
        let utf16_bytes: Vec<_> =
            "\u{feff}joe:größe\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(read(&utf16_bytes).unwrap(), "größe");
        for other in [&utf16_bytes[2..], b"joe:gr\xf6\xdfe\n"] {
            assert!(read(other).unwrap_err().to_string().contains("UTF-8"));
        }
        fs::remove_file(path).unwrap();
    }
}
