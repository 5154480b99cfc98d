//! libpq's environment: the `PG*` variables and the files in the home directory.
//!
//! A variable supplies a parameter that the URL leaves out. Variables that choose the server or the
//! database are only checked, never applied: earlier releases ignored them, so applying them would
//! let old and new candidates hold their elections in different databases.

use std::{collections::BTreeMap, env, path::PathBuf};

/// The variables that supply a parameter. If two variables supply the same parameter, the first
/// wins.
const VARIABLES: [(&str, &str); 30] = [
    ("PGAPPNAME", "application_name"),
    ("PGCHANNELBINDING", "channel_binding"),
    ("PGCLIENTENCODING", "client_encoding"),
    ("PGCONNECT_TIMEOUT", "connect_timeout"),
    ("PGGSSDELEGATION", "gssdelegation"),
    ("PGGSSENCMODE", "gssencmode"),
    ("PGGSSLIB", "gsslib"),
    ("PGKRBSRVNAME", "krbsrvname"),
    ("PGLOADBALANCEHOSTS", "load_balance_hosts"),
    ("PGMAXPROTOCOLVERSION", "max_protocol_version"),
    ("PGMINPROTOCOLVERSION", "min_protocol_version"),
    ("PGOPTIONS", "options"),
    ("PGPASSFILE", "passfile"),
    ("PGPASSWORD", "password"),
    ("PGREQUIREAUTH", "require_auth"),
    ("PGREQUIREPEER", "requirepeer"),
    ("PGSERVICE", "service"),
    ("PGSSLCERT", "sslcert"),
    ("PGSSLCERTMODE", "sslcertmode"),
    ("PGSSLCRL", "sslcrl"),
    ("PGSSLCRLDIR", "sslcrldir"),
    ("PGSSLKEY", "sslkey"),
    ("PGSSLMAXPROTOCOLVERSION", "ssl_max_protocol_version"),
    ("PGSSLMINPROTOCOLVERSION", "ssl_min_protocol_version"),
    ("PGSSLMODE", "sslmode"),
    ("PGREQUIRESSL", "requiressl"),
    ("PGSSLNEGOTIATION", "sslnegotiation"),
    ("PGSSLROOTCERT", "sslrootcert"),
    ("PGSSLSNI", "sslsni"),
    ("PGTARGETSESSIONATTRS", "target_session_attrs"),
];

/// libpq's directory of certificates, and its password file, relative to [`Environment::home`].
const CERTIFICATE_DIR: &str = if cfg!(windows) { "postgresql" } else { ".postgresql" };
const PASSFILE: &str = if cfg!(windows) { "postgresql\\pgpass.conf" } else { ".pgpass" };

/// One connection parameter.
pub(crate) struct Parameter {
    pub(crate) name: String,
    pub(crate) value: String,
    /// The variable that supplied it, if the URL did not.
    pub(crate) variable: Option<&'static str>,
}

impl Parameter {
    /// Creates a parameter, translating an alias into the canonical name.
    pub(crate) fn new(name: &str, value: &str) -> Self {
        let (name, value) = match (name, value) {
            ("ssl", "true") | ("requiressl", "1") => ("sslmode", "require"),
            ("ssl", "false") => ("sslmode", "disable"),
            // As in asyncpg.
            ("ssl", mode) if !mode.is_empty() => ("sslmode", mode),
            ("targetServerType", "primary" | "master") => ("target_session_attrs", "primary"),
            ("requiressl", _) => ("sslmode", ""),
            ("keepalives_count", _) => ("keepalives_retries", value),
            other => other,
        };
        Self { name: name.to_owned(), value: value.to_owned(), variable: None }
    }
}

/// A snapshot of the environment. The default is an empty one.
#[derive(Default)]
pub(crate) struct Environment {
    pub(crate) variables: BTreeMap<String, String>,
    /// The home directory, or `%APPDATA%` on Windows.
    pub(crate) home: Option<PathBuf>,
    /// The operating system's name for this process's user.
    pub(crate) user: String,
}

impl Environment {
    pub(crate) fn from_process() -> Self {
        let variables = env::vars_os().filter_map(|(name, value)| {
            let name = name.into_string().ok().filter(|name| name.starts_with("PG"))?;
            Some((name, value.to_string_lossy().into_owned()))
        });
        let user = whoami::username().unwrap_or_default();
        let home =
            if cfg!(windows) { env::var_os("APPDATA").map(PathBuf::from) } else { env::home_dir() };
        Self { variables: variables.collect(), home, user }
    }

    /// The value of a variable. An empty value counts as unset.
    pub(crate) fn get(&self, variable: &str) -> Option<&str> {
        self.variables.get(variable).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// Adds the parameters that the URL leaves out and a variable supplies.
    pub(crate) fn fill_in(&self, parameters: &mut Vec<Parameter>) {
        for (variable, name) in VARIABLES {
            let Some(value) = self.get(variable) else { continue };
            let parameter = Parameter { variable: Some(variable), ..Parameter::new(name, value) };
            if parameters.iter().all(|existing| existing.name != parameter.name) {
                parameters.push(parameter);
            }
        }
    }

    /// Fails if `variable` would make libpq connect to something other than `default_value`, which is
    /// Tenure's default for a `part` that the URL leaves out.
    pub(crate) fn check_default(
        &self,
        variable: &str,
        part: &str,
        default_value: &str,
    ) -> Result<(), String> {
        match self.get(variable) {
            Some(value) if value != default_value => Err(format!(
                "{variable}={value} is set and the URL names no {part}, so psql and Tenure would \
                 connect to different places. Write the {part} into the URL of every candidate"
            )),
            _ => Ok(()),
        }
    }

    /// The password file to use if no parameter names one.
    pub(crate) fn default_passfile(&self) -> Option<PathBuf> {
        Some(self.home.as_ref()?.join(PASSFILE))
    }

    /// A file in `~/.postgresql`, if it exists.
    pub(crate) fn default_file(&self, name: &str) -> Option<PathBuf> {
        Some(self.home.as_ref()?.join(CERTIFICATE_DIR).join(name)).filter(|path| path.exists())
    }
}
