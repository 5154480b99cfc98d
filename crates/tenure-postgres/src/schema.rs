//! Finds, creates and validates the tables: the lease table, the slots table, and the one-row
//! lineage table, which records the server's identity and timeline in order to detect a failover.

mod columns;
mod warnings;

use std::time::Duration;

use tenure_core::backend::{ConnectError, ConnectMode};

use crate::{
    connection::{Dialer, PgConnection},
    error, row,
    sql::{FORMAT_VERSION, MAX_SHARED_GRACE, Statements, on_one_line},
};

/// The privileges needed to campaign and to observe.
const WRITE_PRIVILEGES: &str = "SELECT, INSERT, UPDATE";
const READ_PRIVILEGES: &str = "SELECT";

/// The tables, as they were found on one connection.
pub(crate) struct Tables<'a> {
    dialer: &'a Dialer,
    connection: &'a PgConnection,
    mode: ConnectMode,
    /// The server's time when they were found. This and the rest are columns of `catalog.sql`.
    pub(crate) server_micros: i64,
    /// The other of the schemas `public` and `tenure`, if it has a lease table of its own.
    other_schema: Option<String>,
    has_schema: bool,
    may_use_schema: bool,
    has_leases: bool,
    has_lineage: bool,
    has_slots: bool,
    lacks_keys: bool,
}

impl<'a> Tables<'a> {
    /// Fails if their names belong to something else.
    pub(crate) async fn find(
        dialer: &'a Dialer,
        connection: &'a PgConnection,
        mode: ConnectMode,
    ) -> Result<Self, ConnectError> {
        let rows = connection.query(&dialer.sql.catalog, &[], dialer.timeout).await;
        let catalog = rows.map_err(|error| dialer.to_connect_error(error))?.pop();
        let catalog = catalog.ok_or_else(|| dialer.unusable_error("it has no catalogue".into()))?;
        let tables = Self {
            dialer,
            connection,
            mode,
            server_micros: catalog.get("now_micros")?,
            other_schema: catalog.get("other_schema")?,
            has_schema: catalog.get("has_schema")?,
            may_use_schema: catalog.get("may_use_schema")?,
            has_leases: catalog.get("has_leases")?,
            has_lineage: catalog.get("has_lineage")?,
            has_slots: catalog.get("has_slots")?,
            lacks_keys: catalog.get("lacks_keys")?,
        };
        dialer.had_other_schema.get_or_init(|| tables.other_schema().is_some());
        let (leases, lineage): (Vec<_>, Vec<_>) =
            (catalog.get("lease_columns")?, catalog.get("lineage_columns")?);
        columns::validate(&dialer.sql, &leases, &lineage)
            .map_err(|why| dialer.unusable_error(why))?;
        if tables.exist() && !tables.may_use_schema {
            return Err(tables.privileges_error());
        }
        Ok(tables)
    }

    fn other_schema(&self) -> Option<&str> {
        self.other_schema.as_deref()
    }

    fn exist(&self) -> bool {
        self.has_leases && self.has_lineage
    }

    /// Whether these are the tables of 0.1.0, which had no slots table.
    pub(crate) fn predate_slots(&self) -> bool {
        self.exist() && !self.has_slots
    }

    /// Returns whether the tables exist, for a read-only client: creates nothing and needs only
    /// `SELECT`.
    pub(crate) async fn check(&self) -> Result<bool, ConnectError> {
        let settings = &self.dialer.settings;
        if self.exist() {
            return self.check_format().await.map(|_| true);
        }
        if !settings.migrate {
            return Err(self.missing_tables_error());
        }
        // Other readers wait for the first candidate. For a single read, a typo is more likely.
        if !self.has_schema && self.mode == ConnectMode::OneShot && settings.schema != "tenure" {
            return Err(self.dialer.unusable_error(format!(
                "there is no schema {}: start a candidate, which creates it, or name another with schema=NAME",
                settings.schema
            )));
        }
        Ok(false)
    }

    /// Creates what is missing, and validates the tables. Returns whether they exist: a dry run only
    /// tests that they can be created. A process that has used them before passes the longest lease
    /// that it knows of.
    pub(crate) async fn prepare(&self, former_ttl: Option<Duration>) -> Result<bool, ConnectError> {
        let Self { dialer, .. } = self;
        if !self.exist() {
            self.create(former_ttl).await?;
            if self.mode == ConnectMode::DryRun {
                return Ok(false);
            }
        } else if dialer.settings.migrate && self.predate_slots() {
            self.check_activity().await?;
            // If it cannot be created, only claiming a slot fails, with its own error.
            let script = format!("{};\n{};", dialer.sql.create_slots, dialer.sql.revoke_slots);
            if let Err(error) = self.migrate(&script).await {
                tracing::debug!(%error, "no table for slots");
            }
        }
        if !self.check_format().await? {
            self.check_activity().await?;
            self.migrate(&self.reset_script(former_ttl)).await?;
        }
        Ok(true)
    }

    async fn create(&self, former_ttl: Option<Duration>) -> Result<(), ConnectError> {
        let Self { dialer, connection, .. } = self;
        // The result is not needed. Reading the lineage shows whether the server hides its timeline, which
        // `create_script` must know.
        let rows = connection.query(&dialer.sql.heartbeat_with_lineage, &[], dialer.timeout).await;
        rows.map_err(|error| dialer.to_connect_error(error))?;
        if !dialer.settings.migrate {
            self.check_only_place()?;
            return Err(self.missing_tables_error());
        }
        let has_candidates = self.check_activity().await?;
        // Any sign of earlier use means that the tables were dropped, so leases may have been lost.
        let is_reset =
            has_candidates || former_ttl.is_some() || self.has_leases || self.has_lineage;
        let first_step = if is_reset && !self.has_leases {
            self.check_not_moved()?;
            ""
        } else {
            self.check_only_place()?;
            &dialer.sql.only_place
        };
        let last_step =
            if is_reset { &self.reset_script(former_ttl) } else { &dialer.sql.first_use };
        match self.migrate(&format!("{first_step}{}", self.create_script(last_step))).await {
            Err(ConnectError::Unusable { why, .. }) => {
                // Another process may just have created its tables in the other schema.
                Self::find(dialer, connection, self.mode).await?.check_only_place()?;
                return Err(self.setup_error(&format!("the tables cannot be created: {why}")));
            }
            result => result?,
        }
        if dialer.settings.schema == "public" && self.mode != ConnectMode::DryRun && !is_reset {
            tracing::info!(
                target: "tenure::notice",
                "created Tenure's tables in the schema public, where a migration tool may refuse or \
                 drop them; prefer schema=tenure in the URL: see docs/stores/postgres.md"
            );
        }
        Ok(())
    }

    /// Fails if this URL's first tables would be a second place for the same elections, as when one machine's
    /// URL lacks `schema=tenure`.
    fn check_only_place(&self) -> Result<(), ConnectError> {
        let Some(other) = self.other_schema().filter(|_| !self.has_leases) else { return Ok(()) };
        Err(self.dialer.unusable_error(format!(
            "the schema {other} has Tenure's tables, so new ones in {} would elect a second leader. Use \
             schema={other} in the URL; for a separate environment, name a third schema",
            self.dialer.settings.schema
        )))
    }

    /// Fails if the missing tables may have moved: new ones would elect a second leader. Tables that
    /// were in `public` from the start are only left over.
    fn check_not_moved(&self) -> Result<(), ConnectError> {
        let Self { dialer, .. } = self;
        let is_leftover = |other| other == "public" && dialer.had_other_schema.get() == Some(&true);
        let Some(other) = self.other_schema().filter(|other| !is_leftover(*other)) else {
            return Ok(());
        };
        let why = format!(
            "{} is gone, and the schema {other} has Tenure's tables, so new ones would elect a second \
             leader. Use schema={other} in the URL, or drop those tables if nothing uses them",
            dialer.sql.leases_table
        );
        Err(ConnectError::Unavailable { store: dialer.label.clone(), why })
    }

    /// `CREATE SCHEMA IF NOT EXISTS` needs its privilege even if the schema exists. A missing
    /// `public` is left to the tool that has dropped it.
    fn create_script(&self, last_step: &str) -> String {
        let schema = &self.dialer.settings.schema;
        let is_missing = !self.has_schema && schema != "public";
        let create = is_missing.then(|| format!("CREATE SCHEMA IF NOT EXISTS {schema};\n"));
        self.connection
            .adapt(&(create.unwrap_or_default() + &self.dialer.sql.create_tables + last_step))
    }

    /// Records that leases may have been lost. No server has the empty lineage, so the next
    /// candidate of any release starts a grace period. A new process cannot know the former leases,
    /// and assumes that none was longer than its own or 15 s.
    fn reset_script(&self, former_ttl: Option<Duration>) -> String {
        let longest_ms = former_ttl.unwrap_or_default().max(MAX_SHARED_GRACE).as_millis();
        let has_lost_only_leases = self.has_lineage && !self.has_leases;
        format!(
            "INSERT INTO {} (format, lineage, quiet_until, longest_ms) \
             VALUES ({FORMAT_VERSION}, '', 'epoch', {longest_ms}) \
             ON CONFLICT (only_row) DO UPDATE SET lineage = '' WHERE {has_lost_only_leases};",
            self.dialer.sql.lineage_table
        )
    }

    /// Returns whether a process that has used the tables is still connected, which tells dropped
    /// tables from their first use. It goes by the last statements of the other connections, and by
    /// the setting that they define. So it misses a leader that is disconnected, has another role, is
    /// of 0.1.8 or earlier, or has used only other sessions of a busy pool.
    ///
    /// Fails during a restore, which would collide with anything that is created now. A restore with
    /// psql shows only from its `CREATE TABLE` until its primary keys. Before that, it looks like a
    /// dropped schema. Tables that wait for a data-only restore, or for their subscription, look
    /// emptied, and the row that Tenure then adds to the lineage table collides with the one to come.
    async fn check_activity(&self) -> Result<bool, ConnectError> {
        let Self { dialer, connection, .. } = self;
        let rows = connection.query_optional(&dialer.sql.activity, dialer.timeout).await;
        let rows = error::ignore_denial(rows).map_err(|error| dialer.to_connect_error(error))?;
        if self.lacks_keys || row::any(&rows, "is_restoring")? {
            let why = "waiting for a restore to complete Tenure's tables: pg_restore is connected, \
                       or a table has no primary key yet";
            return Err(ConnectError::Unavailable { store: dialer.label.clone(), why: why.into() });
        }
        Ok(row::any(&rows, "has_candidates")?)
    }

    async fn migrate(&self, script: &str) -> Result<(), ConnectError> {
        let result =
            run_migration(self.dialer, self.connection, script, self.mode == ConnectMode::DryRun);
        result.await.map_err(|error| error::connect_error(&error, self.dialer.label.clone()))
    }

    /// Verifies the user's privileges and the format version. Returns whether the lineage table has
    /// its row.
    async fn check_format(&self) -> Result<bool, ConnectError> {
        let Self { dialer, connection, .. } = self;
        let (sql, lineage) = (&dialer.sql, &dialer.sql.lineage_table);
        let statement =
            if dialer.read_only { &sql.check_read_access } else { &sql.check_write_access };
        let row = match connection.query(statement, &[], dialer.timeout).await {
            Ok(mut rows) => row::any(&rows, "allowed")?.then(|| rows.pop()).flatten(),
            // Without `SELECT` on the table, the privilege check itself fails.
            Err(error) if error.is_denied_on(lineage) => None,
            Err(error) => return Err(dialer.to_connect_error(error)),
        };
        let row = row.ok_or_else(|| self.privileges_error())?;
        match row.get::<Option<i32>>("format")? {
            Some(FORMAT_VERSION) => Ok(true),
            Some(other) => Err(dialer.unusable_error(format!(
                "the tables have format {other}, this version of Tenure knows {FORMAT_VERSION}: all \
                 processes must use compatible versions"
            ))),
            None if row.get("may_be_hidden")? => Err(dialer.unusable_error(format!(
                "the only row of {lineage} is gone, or hidden by row-level security. Connect as the \
                 tables' owner, or give this user a policy for all rows of each table"
            ))),
            None => Ok(false),
        }
    }

    fn privileges_error(&self) -> ConnectError {
        let Self { dialer, .. } = self;
        let verb = if dialer.read_only { "read" } else { "write to" };
        let grant = grant_statement(dialer, dialer.read_only, !self.predate_slots());
        dialer.unusable_error(format!(
            "this user may not {verb} its tables; let their owner run: {grant}"
        ))
    }

    fn missing_tables_error(&self) -> ConnectError {
        let Statements { leases_table: leases, lineage_table: lineage, .. } = &*self.dialer.sql;
        self.setup_error(&format!(
            "the tables {leases} and {lineage} do not both exist, and migrate=no forbids creating them"
        ))
    }

    /// The error that asks an administrator to create the tables.
    fn setup_error(&self, why: &str) -> ConnectError {
        let Self { dialer, .. } = self;
        let script = on_one_line(&self.create_script(&dialer.sql.first_use));
        let grant = grant_statement(dialer, dialer.read_only, true);
        dialer.unusable_error(format!("{why}. Have a privileged user run this: {script} {grant};"))
    }
}

/// Serializes concurrent migrations with an advisory lock, because `IF NOT EXISTS` alone is racy.
/// The lock is held until commit. `READ COMMITTED` ensures that the transaction sees what the
/// previous holder created, whatever the default isolation level.
async fn run_migration(
    dialer: &Dialer,
    connection: &PgConnection,
    script: &str,
    is_dry_run: bool,
) -> Result<(), tokio_postgres::Error> {
    let end = if is_dry_run { "ROLLBACK" } else { "COMMIT" };
    let begin = connection.begin(dialer.timeout);
    let script = format!(
        "{begin}; SELECT pg_advisory_xact_lock(hashtextextended('{}', 0)); {script} {end};",
        dialer.sql.channel
    );
    let result = connection.batch(&script).await;
    if result.is_err() {
        // Otherwise the connection stays in the aborted transaction.
        let _ = connection.batch("ROLLBACK").await;
    }
    result
}

/// The `GRANT` statement that the owner of the tables must run for this user.
pub(crate) fn grant_statement(dialer: &Dialer, read_only: bool, include_slots: bool) -> String {
    let Statements { leases_table: leases, lineage_table: lineage, slots_table: slots, .. } =
        &*dialer.sql;
    let slots = if include_slots { format!(", {slots}") } else { String::new() };
    let privileges = if read_only { READ_PRIVILEGES } else { WRITE_PRIVILEGES };
    let user = quoted(dialer.settings.user());
    let grant = format!("GRANT {privileges} ON {leases}, {lineage}{slots} TO {user}");
    match dialer.settings.schema.as_str() {
        "public" => grant,
        schema => format!("GRANT USAGE ON SCHEMA {schema} TO {user}; {grant}"),
    }
}

/// Quotes an SQL identifier, which might otherwise be a keyword such as `user`.
pub(crate) fn quoted(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}
