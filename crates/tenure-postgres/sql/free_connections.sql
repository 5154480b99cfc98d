-- How many more connections the server, the role and the database allow. Superusers ignore the last two limits.
SELECT least(
           current_setting('max_connections')::bigint - current_setting('superuser_reserved_connections')::bigint
               - coalesce(current_setting('reserved_connections', true)::bigint, 0) - count(*),
           nullif(rolconnlimit, -1) - CASE WHEN NOT rolsuper THEN count(*) FILTER (WHERE usesysid = pg_roles.oid) END,
           nullif(datconnlimit, -1) - CASE WHEN NOT rolsuper THEN count(*) FILTER (WHERE datid = pg_database.oid) END
       ) AS free
  FROM pg_stat_get_activity(NULL), pg_roles, pg_database
 WHERE datid IS NOT NULL AND usesysid IS NOT NULL AND rolname = session_user AND datname = current_database()
 GROUP BY rolconnlimit, rolsuper, datconnlimit
