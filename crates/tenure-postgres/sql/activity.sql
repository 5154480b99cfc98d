-- Who else is at work in this database. Only the statements of this user's own roles are visible.
SELECT coalesce(bool_or(application_name = 'pg_restore'), false) AS is_restoring,
       coalesce(bool_or(starts_with(query, '{writer_comment}')), false)
       -- Behind a pooler, a candidate may have used this very session. A setting that it made for one transaction stays defined.
       OR current_setting('{writer_setting}', true) IS NOT NULL AS has_candidates
  FROM pg_stat_get_activity(NULL)
 WHERE datid = (SELECT oid FROM pg_database WHERE datname = current_database())
