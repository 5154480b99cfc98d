-- The schema in which this role's own tables go, if other roles would not use it too.
SELECT current_schema()::text AS schema
  FROM pg_catalog.pg_settings
 WHERE name = 'search_path' AND current_schema() <> 'public'
   AND (source IN ('user', 'database user') OR current_schema() = current_user)
