//! The file with the port's tokens. It may hold several, and may change, so that a token can be
//! rotated without a restart.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
};

use parking_lot::Mutex;
use tenure_core::backend::decode_text;
use tenure_quorum::secrets;

use super::auth::AcceptedTokens;

/// The port does not limit wrong guesses, so a token must be too long to guess.
const MIN_TOKEN_LEN: usize = 16;

#[derive(Debug)]
pub(crate) struct TokenFile {
    path: PathBuf,
    /// False for a pipe, which can be read only once.
    is_reloadable: bool,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    token: Arc<AcceptedTokens>,
    has_logged_error: bool,
}

impl TokenFile {
    pub(crate) fn open(path: &Path) -> Result<Self, String> {
        let tokens = read(path)?;
        secrets::warn_if_exposed(path);
        if tokens.iter().any(|token| token.starts_with('#')) {
            tracing::warn!(path = %path.display(), "the only line begins with #, and is used as the token");
        }
        let state =
            State { token: Arc::new(AcceptedTokens::any_of(&tokens)), has_logged_error: false };
        Ok(Self { path: path.into(), is_reloadable: path.is_file(), state: Mutex::new(state) })
    }

    /// The tokens that the file holds now, or else the last valid ones. This blocks, but only to read a tiny
    /// file that the kernel has cached.
    pub(crate) fn current(&self) -> Arc<AcceptedTokens> {
        let mut state = self.state.lock();
        match self.is_reloadable.then(|| read(&self.path)) {
            Some(Ok(tokens)) => {
                state.token = Arc::new(AcceptedTokens::any_of(&tokens));
                state.has_logged_error = false;
            }
            Some(Err(error)) if !state.has_logged_error => {
                state.has_logged_error = true;
                let path = self.path.display();
                tracing::error!(%path, "the token file cannot be used, keeping the old tokens: {error}");
            }
            _ => {}
        }
        Arc::clone(&state.token)
    }

    /// The result of the last call of [`Self::current`].
    pub(super) fn last_read(&self) -> Arc<AcceptedTokens> {
        Arc::clone(&self.state.lock().token)
    }
}

fn read(path: &Path) -> Result<Vec<String>, String> {
    let bytes = fs::read(path).map_err(|error| error.to_string())?;
    let text = decode_text(&bytes).unwrap_or_default();
    let mut lines: Vec<_> = text.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    // If there is only one line, it is the token even if it starts with `#`.
    if lines.len() > 1 {
        lines.retain(|line| !line.starts_with('#'));
    }
    if lines.is_empty() {
        return Err(format_error());
    }
    lines.into_iter().map(parse_token).collect()
}

fn parse_token(line: &str) -> Result<String, String> {
    // People paste `TOKEN=...` from an environment file. A token in Base64 has `=` only at its end.
    let assignment = line.trim_end_matches('=').split_once('=');
    let is_variable = |name: &str| {
        let is_upper_case = name.bytes().all(|byte| byte.is_ascii_uppercase() || byte == b'_');
        (is_upper_case && name.len() > 2) || name.to_ascii_lowercase().ends_with("token")
    };
    if assignment.is_some_and(|(name, _)| is_variable(name)) || crate::is_quoted(line) {
        return Err(String::from("write only the token, without quotes or NAME="));
    }
    if line.len() < MIN_TOKEN_LEN || !line.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(format_error());
    }
    Ok(line.to_owned())
}

fn format_error() -> String {
    format!("a token is one word of at least {MIN_TOKEN_LEN} letters and digits")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_are_rotated_and_a_broken_file_changes_nothing() {
        let path = std::env::temp_dir().join(format!("tenure-tokens-{}", std::process::id()));
        let [old, new] = ["0123456789abcdef", "fedcba9876543210"];
        fs::write(&path, old).unwrap();
        let file = TokenFile::open(&path).unwrap();
        for (text, expected) in [
            (old, [true, false]),
            (&format!("{old}\n{new}\n"), [true, true]),
            (new, [false, true]),
            ("", [false, true]),
        ] {
            fs::write(&path, text).unwrap();
            let accepts = |token| file.current().accepts(format!("Bearer {token}").as_bytes());
            assert_eq!([old, new].map(accepts), expected, "{text:?}");
        }
        fs::remove_file(path).unwrap();
    }
}
