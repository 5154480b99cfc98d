//! The SQL statements, with the table names substituted.
//!
//! Each is a single statement and therefore its own transaction. None relies on session state, so
//! all of them work through a transaction pooler.

use core::time::Duration;

use tenure_core::{backend::Announcement, timing::Ttl};

/// Format of the tables that this version reads and writes.
pub(crate) const FORMAT_VERSION: i32 = 1;

/// Identifies the server and its timeline. It survives a restart, but differs on a promoted standby
/// or a restored backup.
const LINEAGE: &str = "(SELECT system_identifier::text FROM pg_control_system()) || '/' \
                       || substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8)";

/// Rewrites a statement for Aurora, which reports its timeline only with `wal_level = logical`. The
/// start time differs after a failover, but also after a restart. All processes must agree on the
/// lineage, so a pooled connection that outlives a change of that setting follows it.
pub(crate) fn with_start_time_as_lineage(statement: &str) -> String {
    let lineage = format!(
        "CASE WHEN current_setting('wal_level') = 'logical' THEN {LINEAGE} \
         ELSE (extract(epoch FROM pg_postmaster_start_time()) * 1000000)::bigint::text END"
    );
    statement.replace(LINEAGE, &lineage)
}

/// A script without comments and line breaks, so that it can be copied from a log.
pub(crate) fn on_one_line(script: &str) -> String {
    let code = script.lines().filter_map(|line| line.split("--").next());
    Vec::from_iter(code.flat_map(str::split_whitespace)).join(" ")
}

/// False if the database has never had a logical subscription. It is cheap, and needs no privilege.
const MAY_SUBSCRIBE: &str =
    "pg_relation_size('pg_catalog.pg_subscription_rel') > 0 AS may_subscribe";

/// Reads the clock once, and configures the transaction. The commit must wait for the disk and for
/// synchronous standbys, so `synchronous_commit` is raised from `off` or `local` to `on`. Otherwise
/// a partitioned primary would keep renewing leases. Only a warning reveals that the wait was
/// cancelled, so `client_min_messages` must let it through. For `trace`, see `activity.sql`.
const CONTEXT_CTE: &str = "SELECT clock_timestamp() AS now, {lineage} AS lineage, \
                    set_config('lock_timeout', $1, true) AS lock_timeout, \
                    set_config('client_min_messages', 'warning', true) AS warnings, \
                    set_config('{writer_setting}', '', true) AS trace, \
                    CASE WHEN current_setting('synchronous_commit') IN ('off', 'local') \
                    THEN set_config('synchronous_commit', 'on', true) END AS durable";

/// True on a standby, and on a former primary that was made read-only. Reads succeed on such a server, so
/// each read returns this column, and the connection closes if it is true. If the role or the client sets
/// `default_transaction_read_only` itself, the server's own setting is not visible, and only recovery
/// counts.
const IS_STANDBY: &str = "(pg_is_in_recovery() \
     OR current_setting('transaction_read_only') = 'on' AND NOT EXISTS ( \
        SELECT FROM pg_settings WHERE name = 'default_transaction_read_only' \
           AND source IN ('user', 'database user', 'client'))) AS is_standby";

/// After a failover, every election waits for leases up to this length, if any candidate in the store
/// has used one. It covers the default leases, which users mix on one name without noticing.
pub(crate) const MAX_SHARED_GRACE: Duration = Ttl::OF_JOBS.get();

/// The value of the row `!failover`, which ties it to one grace period.
const FAILOVER_ID: &str =
    "line.lineage || ' ' || (extract(epoch FROM line.quiet_until) * 1000000)::bigint";
/// When the last grace period began. Without the row `!failover`, only its end is known, which is the
/// epoch if there was none.
const GRACE_START: &str = "coalesce((SELECT since FROM {leases} \
     WHERE election = '!failover' AND value = {failover_id}), line.quiet_until)";
/// When the leases that the tables know of have ended, for the election in the row `lease`.
const GRACE_END: &str = "least(line.quiet_until, {grace_start} \
     + greatest(lease.ttl_ms, least(line.longest_ms, {max_shared_grace_ms})) * interval '1 millisecond')";
/// `quiet_until` is never more than the longest TTL ahead; if it appears to be, the clock was set back.
const GRACE_TOO_LONG: &str = "line.quiet_until > \
     here.now + greatest(line.longest_ms, $2) * interval '1.5 milliseconds'";

/// The highest revision that `sweep.sql` has removed, or NULL. It stands in for that of a missing row.
const FLOOR: &str = "(SELECT revision FROM {leases} WHERE election = '!floor')";

/// The columns that describe an election's state. `lease` may be NULL, and a vacancy lasts at least
/// until `vacancy.until`.
const ELECTION_STATE_COLUMNS: &str = "coalesce(lease.expires_at > here.now, false) AS held, \
     lease.process, lease.session, lease.candidate, lease.value, lease.token, lease.ttl_ms, \
     (extract(epoch FROM lease.since) * 1000000)::bigint AS since_micros, \
     coalesce(nullif(lease.revision, 0), {floor}) AS revision, \
     coalesce(line.longest_ms, 0) AS longest_ms, \
     (extract(epoch FROM here.now) * 1000000)::bigint AS now_micros, \
     (CASE WHEN lease.expires_at > here.now \
           THEN least(extract(epoch FROM lease.expires_at - here.now), lease.ttl_ms / 1000.0) \
           ELSE extract(epoch FROM vacancy.until - here.now) \
      END * 1000000)::bigint AS wait_micros";

/// Begins a transaction with the settings that a statement cannot change for itself, because they
/// apply before it runs. A client that stalls before `COMMIT` must not keep its locks, and with
/// `enable_seqscan = off` the planner would compile every statement.
///
/// A pooler replaces the server process of a client that gives up. If many clients queue for the
/// pool, each gives up soon after its turn comes, so `should_check_client` ends that process early.
pub(crate) fn begin(
    statement_timeout: Duration,
    commit_timeout: Duration,
    should_check_client: bool,
) -> String {
    let check =
        if should_check_client { "; SET LOCAL client_connection_check_interval = 50" } else { "" };
    let millis = |timeout: Duration| i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX);
    format!(
        "BEGIN ISOLATION LEVEL READ COMMITTED; SET LOCAL statement_timeout = {}; \
         SET LOCAL idle_in_transaction_session_timeout = {}; SET LOCAL jit = off{check}",
        millis(statement_timeout),
        millis(commit_timeout)
    )
}

/// Begins each statement that a direct connection prepares. Planning it costs more than running it.
pub(crate) const FREQUENT: &str = "/* frequent */ ";

/// Appended to [`begin`] for a prepared statement. Its plan is made once, often for a few rows, and
/// must still use the indexes when there are many.
pub(crate) const GENERIC_PLAN: &str =
    "; SET LOCAL plan_cache_mode = force_generic_plan; SET LOCAL enable_seqscan = off";

/// All statements on one pair of tables.
#[derive(Debug)]
pub(crate) struct Statements {
    pub(crate) create_tables: String,
    pub(crate) first_use: String,
    pub(crate) only_place: String,
    pub(crate) catalog: String,
    pub(crate) activity: String,
    pub(crate) open_tables: String,
    pub(crate) subscription: String,
    pub(crate) revoke_slots: String,
    pub(crate) acquire: String,
    pub(crate) acquire_in_turn: String,
    pub(crate) read_in_turn: String,
    pub(crate) read_one: String,
    pub(crate) read_many: String,
    pub(crate) list: String,
    pub(crate) list_page: String,
    pub(crate) survey: String,
    pub(crate) survey_page: String,
    pub(crate) sweep: String,
    pub(crate) renew_unlocked: String,
    pub(crate) renew_one: String,
    pub(crate) renew_many: String,
    pub(crate) release: String,
    pub(crate) read_marks: String,
    pub(crate) set_paused: String,
    pub(crate) set_request: String,
    pub(crate) announce: String,
    pub(crate) close_session: String,
    pub(crate) open_session: String,
    pub(crate) notify: String,
    pub(crate) read_slot: String,
    pub(crate) take_slot: String,
    pub(crate) replace_run_record: String,
    pub(crate) list_run_records: String,
    pub(crate) remove_run_record: String,
    pub(crate) create_slots: String,
    pub(crate) slots_table: String,
    pub(crate) has_slots: String,
    pub(crate) server_info: String,
    pub(crate) heartbeat: String,
    pub(crate) heartbeat_with_lineage: String,
    pub(crate) standbys: String,
    pub(crate) test_commit: String,
    pub(crate) check_write_access: String,
    pub(crate) check_read_access: String,
    /// The table names, as `schema.table`. The identifiers are validated, so they need no quotes.
    pub(crate) leases_table: String,
    pub(crate) lineage_table: String,
    /// The `NOTIFY` channel for handovers.
    pub(crate) channel: String,
    /// Begins the statements of a process that may lead. If the tables are dropped, a new process
    /// finds it in `pg_stat_activity`, and so knows that this is not their first use.
    pub(crate) writer_comment: String,
}

impl Statements {
    /// Both names must already be validated: lowercase letters, digits and underscores.
    pub(crate) fn new(schema: &str, table: &str) -> Self {
        let leases_table = format!("{schema}.{table}");
        let lineage_table = format!("{schema}.{table}_line");
        let slots_table = format!("{schema}.{table}_slots");
        let writer_comment = format!("/* {leases_table} */ ");
        // The same conditions on a lease are needed twice: inside the upsert, where the request is the row
        // `EXCLUDED`, and outside it (`{own_seen}` and so on), where it is the statement's parameters.
        let from_upsert = [
            "EXCLUDED.since",
            "EXCLUDED.process",
            "EXCLUDED.session",
            "EXCLUDED.candidate",
            "EXCLUDED.value",
        ];
        let from_parameters = ["may.now", "$4", "$5", "$6", "$7"];
        let revoke =
            |tables: &str| include_str!("../sql/revoke.sql").trim_end().replace("{tables}", tables);
        // The order matters: a replacement may contain placeholders, which only later lines fill in.
        let substitute = |text: &str| {
            text.replace("{make_slots}", include_str!("../sql/slots.sql").trim_end())
                .replace("{revoke_all}", &revoke("{leases}, {line}, {slots}"))
                .replace("{activity}", include_str!("../sql/activity.sql").trim_end())
                .replace("{writer_comment}", &writer_comment)
                .replace("{record_failover}", include_str!("../sql/failover.sql").trim_end())
                .replace("{grace_end}", GRACE_END)
                .replace("{grace_start}", GRACE_START)
                .replace("{max_shared_grace_ms}", &MAX_SHARED_GRACE.as_millis().to_string())
                .replace("{may_subscribe}", MAY_SUBSCRIBE)
                .replace("{schema}", schema)
                .replace("{table}", table)
                .replace("{here}", CONTEXT_CTE)
                .replace("{failover_id}", FAILOVER_ID)
                .replace("{too_quiet}", GRACE_TOO_LONG)
                .replace("{state}", ELECTION_STATE_COLUMNS)
                .replace("{floor}", FLOOR)
                .replace("{place_ms}", &Announcement::PLACE_LIFETIME.as_millis().to_string())
                .replace("{own}", &is_own(from_upsert))
                .replace("{older}", &is_of_older_session(from_upsert))
                .replace("{free}", &is_free(from_upsert))
                .replace("{own_seen}", &is_own(from_parameters))
                .replace("{older_seen}", &is_of_older_session(from_parameters))
                .replace("{free_seen}", &is_free(from_parameters))
                .replace("{writer_setting}", &format!("tenure.{schema}_{table}"))
                .replace("{is_standby}", IS_STANDBY)
                .replace("{lineage}", LINEAGE)
                .replace("{format}", &FORMAT_VERSION.to_string())
                .replace("{index}", &format!("{table}_process"))
                .replace("{slots}", &slots_table)
                .replace("{leases}", &leases_table)
                .replace("{line}", &lineage_table)
                // `search_path` can put a schema with its own clock before the catalog.
                .replace("clock_timestamp()", "pg_catalog.clock_timestamp()")
        };
        let renew = include_str!("../sql/renew.sql");
        let survey = substitute(include_str!("../sql/survey.sql"));
        let frequent = |text: &str| format!("{FREQUENT}{}", substitute(text));
        let (acquire, look) = (include_str!("../sql/acquire.sql"), include_str!("../sql/look.sql"));
        Self {
            create_tables: substitute(include_str!("../sql/schema.sql")),
            first_use: substitute(include_str!("../sql/first_use.sql")),
            only_place: substitute(include_str!("../sql/only_place.sql")),
            catalog: substitute(include_str!("../sql/catalog.sql")),
            activity: substitute(include_str!("../sql/activity.sql")),
            open_tables: substitute(include_str!("../sql/open_tables.sql")),
            subscription: substitute(include_str!("../sql/subscription.sql")),
            revoke_slots: revoke(&slots_table),
            acquire: frequent(&without_queue(acquire)),
            acquire_in_turn: frequent(&with_queue(acquire, "$3", "$4")),
            read_in_turn: frequent(&with_queue(look, "asked.election", "$2")),
            read_one: frequent(&without_queue(look)),
            // A batch is planned for its size each time.
            read_many: substitute(&without_queue(look)),
            list: substitute(include_str!("../sql/list.sql")),
            list_page: substitute(include_str!("../sql/list_page.sql")),
            survey: survey.replace("{cursor}", "NULL::text").replace("{page}", ""),
            survey_page: survey
                .replace("{cursor}", "max(election) || ' '")
                .replace("{page}", "ORDER BY election LIMIT 20000"),
            sweep: substitute(include_str!("../sql/sweep.sql")),
            renew_unlocked: substitute(include_str!("../sql/renew_unlocked.sql")),
            // Name the election, so that the plan looks up that one row. A plan that was made while the
            // table was small would otherwise read a whole index, or all rows of the session.
            renew_one: frequent(
                &renew.replace("{only_first}", "IS TRUE AND lease.election = $4[1]"),
            ),
            renew_many: substitute(&renew.replace("{only_first}", "")),
            release: frequent(include_str!("../sql/release.sql")),
            read_marks: substitute(include_str!("../sql/marks.sql")),
            set_paused: substitute(include_str!("../sql/pause.sql")),
            set_request: substitute(include_str!("../sql/request.sql")),
            announce: frequent(include_str!("../sql/announce.sql")),
            close_session: substitute(include_str!("../sql/close.sql")),
            open_session: substitute(include_str!("../sql/open.sql")),
            notify: frequent(include_str!("../sql/hint.sql")),
            read_slot: substitute(include_str!("../sql/read_slot.sql")),
            take_slot: substitute(include_str!("../sql/take.sql")),
            replace_run_record: substitute(include_str!("../sql/runs.sql")),
            list_run_records: substitute(include_str!("../sql/list_runs.sql")),
            remove_run_record: substitute(include_str!("../sql/remove_runs.sql")),
            create_slots: substitute(include_str!("../sql/slots.sql")),
            has_slots: substitute(include_str!("../sql/has_slots.sql")),
            heartbeat: frequent(include_str!("../sql/heartbeat.sql")),
            heartbeat_with_lineage: frequent(concat!(
                include_str!("../sql/heartbeat.sql"),
                ", CASE WHEN NOT pg_is_in_recovery() THEN {lineage} END AS lineage"
            )),
            standbys: frequent(include_str!("../sql/standbys.sql")),
            test_commit: substitute(include_str!("../sql/test_commit.sql")),
            server_info: substitute(include_str!("../sql/server.sql")),
            check_write_access: substitute(include_str!("../sql/allowed.sql")),
            check_read_access: substitute(include_str!("../sql/readable.sql")),
            writer_comment,
            channel: format!("{schema}.{table}"),
            leases_table,
            lineage_table,
            slots_table,
        }
    }
}

/// The form of a statement for a waiter for a lock. The arguments are SQL expressions.
fn with_queue(statement: &str, lock: &str, waiter: &str) -> String {
    let ahead =
        include_str!("../sql/ahead.sql").replace("{lock}", lock).replace("{waiter}", waiter);
    statement.replace("{ahead}", &ahead)
}

/// The form for all other callers, which skips the lock's queue. Counting the waiters ahead would make
/// their requests up to a fifth more expensive.
fn without_queue(statement: &str) -> String {
    statement.replace("{ahead}", "0")
}

/// SQL expressions for an acquire request's current time, process, session, candidate and value.
type AcquireExpressions = [&'static str; 5];

/// An SQL condition: the lease is held by this candidate. The session alone does not show that,
/// because an agent's clients share one, and the request of a former client can arrive late.
fn is_own([now, process, session, candidate, value]: AcquireExpressions) -> String {
    format!(
        "(lease.process = {process} AND lease.session = {session} AND lease.candidate = {candidate} \
          AND lease.value = {value} AND lease.expires_at > {now})"
    )
}

/// An SQL condition: the lease is held by an older session of the same process.
fn is_of_older_session([now, process, session, ..]: AcquireExpressions) -> String {
    format!(
        "(lease.process = {process} AND lease.session < {session} AND lease.expires_at > {now})"
    )
}

/// An SQL condition: the lease has ended, and was not released with a reservation for another
/// candidate. A reservation is shorter than a lease; if it appears longer, the clock was set back.
fn is_free([now, _, _, candidate, _]: AcquireExpressions) -> String {
    format!(
        "(lease.expires_at <= {now} \
          AND (lease.expires_at <> 'epoch' \
               OR lease.reserved_until IS NULL OR lease.reserved_until <= {now} \
               OR lease.reserved_until > {now} + lease.ttl_ms * interval '1 millisecond' \
               OR lease.reserved_for = {candidate}))"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_placeholders_are_substituted() {
        let sql = Statements::new("app", "jobs");
        let all = format!("{sql:?}");
        assert!(!all.contains('{') || all.matches('{').count() == 1, "{all}");
        assert!(sql.create_tables.contains("app.jobs_line"), "{}", sql.create_tables);
    }
}
