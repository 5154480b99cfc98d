//! Users and passwords, for clients that have no certificate.
//!
//! **Invariant:** the token that a client is given at one node is good at all that know its user
//! and password: clients log in once, and ask one node after the other.

use std::{
    collections::BTreeMap,
    fs, io,
    path::Path,
    sync::{Arc, OnceLock, PoisonError},
    time::Duration,
};

use rustls::crypto::{ring::cipher_suite::TLS13_AES_256_GCM_SHA384, tls13::OkmBlock};
use tenure_core::{backend::saved_text, ledger::records::Blob};
use tenure_quorum::secrets;
use tokio::{sync::Mutex, time::sleep};

use super::{
    caller::Caller,
    json::base64,
    status::{Code, Status},
};

/// Bytes in the secret that tokens are made with.
pub(super) const SECRET: usize = 32;
/// After a wrong password no other is looked at for so long: nobody finds one by trying them all.
const AFTER_WRONG: Duration = Duration::from_millis(100);

/// With so many callers that show passwords, those that do so no more are forgotten.
const CALLERS: usize = 1000;

/// Who may use a port.
#[derive(Debug, Default)]
pub struct Users {
    /// None: everybody who reaches it.
    passwords: Option<BTreeMap<String, String>>,
    /// The token that each user shows once it has logged in.
    tokens: OnceLock<BTreeMap<String, String>>,
    /// Each is taken while a password of that caller is looked at, so that one who guesses delays nobody
    /// else.
    logins: std::sync::Mutex<BTreeMap<Caller, Arc<Mutex<()>>>>,
}

impl Users {
    /// Reads `user:password` from the lines of a file.
    ///
    /// # Errors
    /// When the file cannot be read, or when a line is something else.
    pub fn read(path: &Path) -> io::Result<Self> {
        let mut passwords = BTreeMap::new();
        let text = saved_text(&fs::read(path)?).unwrap_or_default();
        secrets::warn_if_exposed(path);
        for (index, line) in text.lines().enumerate() {
            // Files that were joined have marks within.
            let line = line.trim_matches(|it: char| it.is_whitespace() || it == '\u{feff}');
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            if line.contains(['\0', char::REPLACEMENT_CHARACTER]) {
                let why =
                    format!("line {} is in another encoding: save the file as UTF-8", index + 1);
                return Err(io::Error::new(io::ErrorKind::InvalidData, why));
            }
            let invalid = |why: &str| {
                io::Error::new(io::ErrorKind::InvalidData, format!("line {} {why}", index + 1))
            };
            let (user, password) = parse_line(line).map_err(invalid)?;
            let earlier = passwords.insert(user.to_owned(), password.to_owned());
            if earlier.is_some_and(|earlier| earlier != password) {
                return Err(invalid(&format!("gives the user {user} a second password")));
            }
        }
        if passwords.is_empty() {
            return Err(io::Error::new(io::ErrorKind::InvalidData, "there is no user in it"));
        }
        Ok(Self { passwords: Some(passwords), ..Self::default() })
    }

    /// Whether users have to say who they are.
    #[must_use]
    pub fn are_asked(&self) -> bool {
        self.passwords.is_some()
    }

    /// Gives the token of a user. All nodes of a cluster have the same secret.
    pub(super) async fn authenticate(
        &self,
        caller: Caller,
        name: &str,
        password: &str,
        secret: impl Future<Output = Result<Blob, Status>>,
    ) -> Result<String, Status> {
        let Some(passwords) = &self.passwords else {
            let message = "etcdserver: authentication is not enabled";
            return Err(Status::new(Code::FailedPrecondition, message));
        };
        if !self.is_right(caller, passwords, name, password).await {
            let message = "etcdserver: authentication failed, invalid user ID or password";
            return Err(Status::invalid(message));
        }
        let token = self.tokens(passwords, secret).await?.get(name).cloned();
        token.ok_or_else(|| Status::new(Code::Unknown, "tenure: there is no token"))
    }

    /// Whether a request may go on that shows this as its authorization, in the way of HTTP: a monitor
    /// does not log in first, and is answered without a quorum, too.
    pub(super) async fn know(&self, caller: Caller, shown: Option<&str>) -> bool {
        let Some(passwords) = &self.passwords else { return true };
        match shown.and_then(basic) {
            Some((name, password)) => self.is_right(caller, passwords, &name, &password).await,
            None => false,
        }
    }

    /// Whether this is the password of a user. Those of one caller are looked at one after the other.
    async fn is_right(
        &self,
        caller: Caller,
        passwords: &BTreeMap<String, String>,
        name: &str,
        password: &str,
    ) -> bool {
        let login = self.login_of(caller).lock_owned().await;
        let is_right = passwords.get(name).is_some_and(|known| is_same(known, password));
        if !is_right {
            // Whether or not the client waits for its answer.
            tokio::spawn(async move {
                sleep(AFTER_WRONG).await;
                drop(login);
            });
        }
        is_right
    }

    fn login_of(&self, caller: Caller) -> Arc<Mutex<()>> {
        let mut logins = self.logins.lock().unwrap_or_else(PoisonError::into_inner);
        if logins.len() >= CALLERS {
            // Locks that nobody waits for are as good as new.
            logins.retain(|_, login| Arc::strong_count(login) > 1);
        }
        logins.entry(caller).or_default().clone()
    }

    /// Whether a call with this token may go on.
    pub(super) async fn check(
        &self,
        token: Option<&str>,
        secret: impl Future<Output = Result<Blob, Status>>,
    ) -> Result<(), Status> {
        let Some(passwords) = &self.passwords else { return Ok(()) };
        let Some(token) = token else {
            return Err(Status::invalid("etcdserver: user name is empty"));
        };
        let tokens = self.tokens(passwords, secret).await?;
        if tokens.values().any(|known| is_same(known, token)) {
            return Ok(());
        }
        // The client logs in again.
        Err(Status::new(Code::Unauthenticated, "etcdserver: invalid auth token"))
    }

    async fn tokens(
        &self,
        passwords: &BTreeMap<String, String>,
        secret: impl Future<Output = Result<Blob, Status>>,
    ) -> Result<&BTreeMap<String, String>, Status> {
        if let Some(tokens) = self.tokens.get() {
            return Ok(tokens);
        }
        // Others may ask for it at the same time: they learn the same.
        let secret = secret.await?;
        let made = passwords.iter().filter_map(|(user, password)| {
            token(&secret, user, password).map(|token| (user.clone(), token))
        });
        Ok(self.tokens.get_or_init(|| made.collect()))
    }
}

/// Splits `user:password`. What other formats would strip or decode is an error, and never a part of
/// the password. An error continues "line N", and never quotes the line.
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

/// What a user shows. It ends with the password, and tells nobody what that is.
fn token(secret: &[u8], user: &str, password: &str) -> Option<String> {
    let key = OkmBlock::new(secret.get(..SECRET)?);
    let message = [user.as_bytes(), b"\0", password.as_bytes()].concat();
    // This port signs nothing else, and the library for TLS can do it.
    let signer = TLS13_AES_256_GCM_SHA384.tls13()?.hkdf_provider;
    let signature = signer.hmac_sign(&key, &message);
    let bytes: &[u8] = signature.as_ref();
    Some(bytes.iter().map(|byte| format!("{byte:02x}")).collect())
}

/// The user and the password in `Basic dXNlcjpwYXNzd29yZA==`.
fn basic(shown: &str) -> Option<(String, String)> {
    let (way, both) = shown.split_once(' ')?;
    if !way.eq_ignore_ascii_case("basic") {
        return None;
    }
    let both = base64::decode::<serde_json::Error>(both.trim()).ok()?;
    let (name, password) = str::from_utf8(&both).ok()?.split_once(':')?;
    Some((name.to_owned(), password.to_owned()))
}

/// Takes as long whatever is different.
fn is_same(one: &str, other: &str) -> bool {
    let differences =
        one.bytes().zip(other.bytes()).fold(0, |all, (one, other)| all | (one ^ other));
    one.len() == other.len() && differences == 0
}

#[cfg(test)]
mod tests {
    use std::{future::ready, time::Instant};

    use super::*;

    /// What another node reads in its file.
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
                ready(Ok(Blob::from(&[7_u8; SECRET][..]))),
            )
            .await
    }

    fn basic_of(both: &str) -> String {
        format!("Basic {}", base64::encode(both.as_bytes()))
    }

    async fn is_admitted(users: &Users, token: Option<&str>) -> bool {
        users.check(token, ready(Ok(Blob::from(&[7_u8; SECRET][..])))).await.is_ok()
    }

    #[tokio::test]
    async fn a_file_of_users_may_come_from_any_editor() {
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
            let why = users("misread", text).unwrap_err().to_string();
            assert!(why.contains(cause) && !why.contains("hunter"), "{text}: {why}");
        }
        let odd = users("odd", "a:x#y\na:x#y\nb:two words\nc:it's\nd:$ecret\ne:#1").unwrap();
        let passwords: Vec<_> = odd.passwords.unwrap().into_values().collect();
        assert_eq!(passwords, ["x#y", "two words", "it's", "$ecret", "#1"]);
    }

    #[tokio::test]
    async fn a_token_is_good_at_every_node_until_the_password_changes() {
        let [one, other] = ["one", "other"].map(|name| users(name, "root:secret\n").unwrap());
        let changed = users("changed", "root:another\n").unwrap();
        let token = login(&one, "root", "secret").await.unwrap();
        assert!(is_admitted(&other, Some(&token)).await);
        assert!(!is_admitted(&changed, Some(&token)).await);
    }

    #[tokio::test]
    async fn a_monitor_shows_its_password_with_each_request() {
        let users = users("monitor", "root:a:b\n").unwrap();
        assert!(users.know(Caller::TRUSTED, Some(&basic_of("root:a:b"))).await);
        for both in ["root:a", "other:a:b", "root", ""] {
            assert!(!users.know(Caller::TRUSTED, Some(&basic_of(both))).await, "{both:?}");
        }
        assert!(
            !users.know(Caller::TRUSTED, Some("root:a:b")).await
                && !users.know(Caller::TRUSTED, None).await
        );
        assert!(Users::default().know(Caller::TRUSTED, None).await);
    }

    #[tokio::test]
    async fn whoever_tries_passwords_waits_after_each() {
        let (users, begun) = (users("tries", "root:secret\n").unwrap(), Instant::now());
        for guess in ["a", "b", "c"] {
            assert!(login(&users, "root", guess).await.is_err());
            assert!(!users.know(Caller::TRUSTED, Some(&basic_of(&format!("root:{guess}")))).await);
        }
        assert!(login(&users, "root", "secret").await.is_ok());
        assert!(begun.elapsed() >= 6 * AFTER_WRONG);
    }

    #[tokio::test]
    async fn regression_whoever_tries_passwords_delays_nobody_else() {
        let users = Arc::new(users("others", "root:secret\n").unwrap());
        let guesses = (0..5).map(|_| {
            let users = users.clone();
            tokio::spawn(async move { login(&users, "root", "wrong").await })
        });
        let guesses: Vec<_> = guesses.collect();
        // The first of them is looked at by now.
        tokio::task::yield_now().await;
        assert!(users.know(Caller::ANOTHER, Some(&basic_of("root:secret"))).await);
        assert!(guesses.iter().any(|guess| !guess.is_finished()));
    }

    #[test]
    fn a_file_is_read_as_powershell_saves_it_and_other_encodings_are_named() {
        let path = std::env::temp_dir().join(format!("tenure-wide-users-{}", std::process::id()));
        let read = |bytes: &[u8]| {
            fs::write(&path, bytes).unwrap();
            Users::read(&path).map(|users| users.passwords.unwrap()["joe"].clone())
        };
        let wide: Vec<_> =
            "\u{feff}joe:größe\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(read(&wide).unwrap(), "größe");
        for other in [&wide[2..], b"joe:gr\xf6\xdfe\n"] {
            assert!(read(other).unwrap_err().to_string().contains("UTF-8"));
        }
        fs::remove_file(path).unwrap();
    }
}
