//! Setups that work, but probably not as their owner intends.

use std::collections::BTreeSet;
use tenure_core::backend::ConnectMode;

use parking_lot::Mutex;

use super::Tables;
use crate::row::RowError;

/// The findings that were already logged. An agent connects many times, and logs each only once.
static LOGGED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

const SCHEMA_ADVICE: &str =
    "give each environment its own schema= in the URL, or add schema=public";

impl Tables<'_> {
    /// Returns each finding with its remedy. A dry run, which reports them itself, checks more.
    pub(crate) async fn warn(&self, has_tables: bool) -> Result<Vec<(String, String)>, RowError> {
        let Self { dialer, connection, .. } = self;
        let schema = &dialer.settings.schema;
        let mut warnings = Vec::new();
        match self.other_schema() {
            Some(other) if has_tables => warnings.push((
                format!("this URL elects in the schema {schema}, but {other} has Tenure's tables too, and each elects its own leaders"),
                "give all processes the same schema=, and drop the unused tables: see docs/stores/postgres.md".into(),
            )),
            Some(other) => warnings.push((
                format!("this URL reads the schema {schema}, but Tenure's tables are in {other}"),
                format!("use schema={other} in the URL"),
            )),
            None => {}
        }
        if dialer.settings.ignores_search_path {
            warnings.push((
                "Tenure ignores search_path, so all environments in this database share the elections in the schema public".into(),
                SCHEMA_ADVICE.into(),
            ));
        }
        if self.mode != ConnectMode::DryRun {
            for (finding, advice) in warnings.iter().filter(|it| LOGGED.lock().insert(it.0.clone()))
            {
                tracing::warn!("{finding}; {advice}");
            }
            return Ok(warnings);
        }
        if dialer.settings.has_default_schema && !dialer.settings.ignores_search_path {
            let statement = include_str!("../../sql/role_schema.sql");
            for row in
                connection.query_optional(statement, dialer.timeout).await.unwrap_or_default()
            {
                let own: &str = row.get("schema")?;
                warnings.push((
                    format!("this role's search_path selects the schema {own}, but Tenure ignores it, so all roles in this database share the elections in the schema public"),
                    SCHEMA_ADVICE.into(),
                ));
            }
        }
        let rows = connection.query_optional(&dialer.sql.open_tables, dialer.timeout).await;
        for row in rows.unwrap_or_default() {
            let (tables, roles): (&str, &str) = (row.get("tables")?, row.get("roles")?);
            warnings.push((
                format!("the roles of a public API ({roles}) may use {tables}"),
                format!("let their owner run: REVOKE ALL ON {tables} FROM PUBLIC, {roles};"),
            ));
        }
        let statement = include_str!("../../sql/fence_timeout.sql");
        for row in connection.query_optional(statement, dialer.timeout).await.unwrap_or_default() {
            let database: &str = row.get("database")?;
            warnings.push((
                "the fence is installed, but idle_in_transaction_session_timeout is off for this role, so a leader that freezes in a fenced transaction blocks its successor without limit".into(),
                format!("set it in each fenced transaction with SET LOCAL, or run: ALTER DATABASE {database} SET idle_in_transaction_session_timeout = '30s';"),
            ));
        }
        Ok(warnings)
    }
}
