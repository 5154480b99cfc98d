-- What kind of server this is, before anything is asked of it
SELECT {is_standby}, {may_subscribe},
       current_setting('transaction_read_only') = 'on' AS read_only,
       current_setting('server_version_num')::integer AS version,
       -- On Neon, a commit is durable once the walproposer has acknowledged it, and local files do not count.
       current_setting('fsync') = 'on' OR standby_names = 'walproposer' AS fsync,
       current_setting('full_page_writes') = 'on' OR standby_names = 'walproposer' AS full_pages,
       standby_names <> '' AS synchronous,
       -- The name was in the startup message. A pooler applies it with SET, or not at all if it is the default.
       EXISTS (SELECT FROM pg_settings WHERE name = 'application_name' AND source <> 'client') AS pooled,
       -- Some other systems have the setting, but reject every value.
       current_setting('client_connection_check_interval', true) IS NOT NULL AND version() LIKE '%linux%' AS can_check_client,
       pg_backend_pid() AS pid
  FROM current_setting('synchronous_standby_names') AS standby_names
