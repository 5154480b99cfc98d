-- How many of the server's connections Tenure holds. Every user may read application_name.
SELECT count(*) AS connections, current_setting('max_connections')::bigint AS max_connections
  FROM pg_stat_get_activity(NULL)
 WHERE application_name IN ('tenure', nullif(current_setting('application_name'), ''))
