//! The SQL statements, with the table names substituted.
//!
//! Each is a single statement and therefore its own transaction. None relies on session state, so
//! all of them work through a transaction pooler.

/// Format of the tables that this version reads and writes.
pub(crate) const FORMAT_VERSION: i32 = 1;

/// Identifies the server and its timeline. It survives a restart, but differs on a promoted standby
/// or a restored backup.
const LINEAGE: &str = "(SELECT system_identifier::text FROM pg_control_system()) || '/' \
                       || substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8)";

/// Reads the clock once, and configures the transaction. Its commit must wait for the disk and for
/// synchronous standbys, which `off` and `local` do not: a cut-off primary would go on renewing.
const CONTEXT_CTE: &str = "SELECT clock_timestamp() AS now, {lineage} AS lineage, \
                    set_config('lock_timeout', $1, true) AS lock_timeout, \
                    CASE WHEN current_setting('synchronous_commit') IN ('off', 'local') \
                    THEN set_config('synchronous_commit', 'on', true) END AS durable";

/// Records a failover and the longest TTL that any candidate uses. The grace period after a
/// failover never exceeds that TTL; if it appears to, the clock was set back.
const UPDATE_LINEAGE: &str = "UPDATE {line} AS line \
     SET lineage = here.lineage, \
         longest_ms = greatest(line.longest_ms, $2), \
         quiet_until = CASE WHEN line.lineage = here.lineage AND NOT {too_quiet} \
             THEN line.quiet_until \
             ELSE here.now + greatest(line.longest_ms, $2) * interval '1 millisecond' END \
    FROM here \
   WHERE line.lineage <> here.lineage OR line.longest_ms < $2 OR {too_quiet} \
   RETURNING 1";
const GRACE_TOO_LONG: &str = "line.quiet_until > \
     here.now + greatest(line.longest_ms, $2) * interval '1.5 milliseconds'";

/// The columns that describe an election's state. `lease` may be NULL.
const HOLDING_COLUMNS: &str = "coalesce(lease.expires_at > here.now, false) AS held, \
     lease.process, lease.session, lease.candidate, lease.value, lease.token, lease.ttl_ms, \
     (extract(epoch FROM lease.since) * 1000000)::bigint AS since_micros, \
     lease.revision, line.longest_ms, \
     (extract(epoch FROM here.now) * 1000000)::bigint AS now_micros, \
     (CASE WHEN lease.expires_at > here.now \
           THEN least(extract(epoch FROM lease.expires_at - here.now), lease.ttl_ms / 1000.0) \
           ELSE greatest(extract(epoch FROM line.quiet_until - here.now), \
                         extract(epoch FROM lease.reserved_until - here.now)) \
      END * 1000000)::bigint AS wait_micros";

/// All statements on one pair of tables.
#[derive(Debug)]
pub(crate) struct Statements {
    pub(crate) schema: String,
    pub(crate) acquire: String,
    pub(crate) look: String,
    pub(crate) list: String,
    pub(crate) renew: String,
    pub(crate) release: String,
    pub(crate) close: String,
    pub(crate) open: String,
    pub(crate) notify: String,
    pub(crate) take: String,
    pub(crate) runs: String,
    pub(crate) create_slots: String,
    pub(crate) slots: String,
    pub(crate) server: String,
    pub(crate) allowed: String,
    pub(crate) readable: String,
    /// Checked identifiers, so they need no quotes: `schema.table`.
    pub(crate) leases: String,
    pub(crate) line: String,
    /// The `NOTIFY` channel for handovers.
    pub(crate) channel: String,
}

impl Statements {
    /// Both names must already be validated: lowercase letters, digits and underscores.
    pub(crate) fn new(schema: &str, table: &str) -> Self {
        let leases = format!("{schema}.{table}");
        let line = format!("{schema}.{table}_line");
        let slots = format!("{schema}.{table}_slots");
        let now = ("EXCLUDED.since", "EXCLUDED.process", "EXCLUDED.session", "EXCLUDED.candidate");
        let seen = ("may.now", "$4", "$5", "$6");
        let fill = |text: &str| {
            text.replace("{make_slots}", include_str!("../sql/slots.sql").trim_end())
                .replace("{here}", CONTEXT_CTE)
                .replace("{keep_line}", UPDATE_LINEAGE)
                .replace("{too_quiet}", GRACE_TOO_LONG)
                .replace("{holding}", HOLDING_COLUMNS)
                .replace("{own}", &held_by_process(now, "="))
                .replace("{older}", &held_by_process(now, "<"))
                .replace("{free}", &is_free(now))
                .replace("{own_seen}", &held_by_process(seen, "="))
                .replace("{older_seen}", &held_by_process(seen, "<"))
                .replace("{free_seen}", &is_free(seen))
                .replace("{lineage}", LINEAGE)
                .replace("{format}", &FORMAT_VERSION.to_string())
                .replace("{index}", &format!("{table}_process"))
                .replace("{slots}", &slots)
                .replace("{leases}", &leases)
                .replace("{line}", &line)
        };
        Self {
            schema: fill(include_str!("../sql/schema.sql")),
            acquire: fill(include_str!("../sql/acquire.sql")),
            look: fill(include_str!("../sql/look.sql")),
            list: fill(include_str!("../sql/list.sql")),
            renew: fill(include_str!("../sql/renew.sql")),
            release: fill(include_str!("../sql/release.sql")),
            close: fill(include_str!("../sql/close.sql")),
            open: fill(include_str!("../sql/open.sql")),
            notify: fill(include_str!("../sql/hint.sql")),
            take: fill(include_str!("../sql/take.sql")),
            runs: fill(include_str!("../sql/runs.sql")),
            create_slots: fill(include_str!("../sql/slots.sql")),
            server: fill(include_str!("../sql/server.sql")),
            allowed: fill(include_str!("../sql/allowed.sql")),
            readable: fill(include_str!("../sql/readable.sql")),
            channel: format!("{schema}.{table}"),
            leases,
            line,
            slots,
        }
    }
}

type BidExpressions = (&'static str, &'static str, &'static str, &'static str);

/// Held by this session (`=`), or by an older one of the same process (`<`).
fn held_by_process((now, process, session, _): BidExpressions, operator: &str) -> String {
    format!(
        "(lease.process = {process} AND lease.session {operator} {session} \
          AND lease.expires_at > {now})"
    )
}

/// Expired, and not reserved for another candidate. A reservation lasts half a lease; if it appears
/// longer, the clock was set back.
fn is_free((now, _, _, candidate): BidExpressions) -> String {
    format!(
        "(lease.expires_at <= {now} \
          AND (lease.reserved_until IS NULL OR lease.reserved_until <= {now} \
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
        assert!(sql.schema.contains("app.jobs_line"), "{}", sql.schema);
    }
}
