-- What kind of server this is, before anything is asked of it
SELECT {is_standby},
       current_setting('transaction_read_only') = 'on' AS read_only,
       current_setting('server_version_num')::integer AS version,
       current_setting('fsync') = 'on' AS fsync,
       current_setting('full_page_writes') = 'on' AS full_pages,
       current_setting('synchronous_standby_names') <> '' AS synchronous,
       -- The name was in the startup message. A pooler applies it with SET, or not at all if it is the default.
       EXISTS (SELECT FROM pg_settings WHERE name = 'application_name' AND source <> 'client') AS pooled,
       -- Some other systems have the setting, but reject every value.
       current_setting('client_connection_check_interval', true) IS NOT NULL AND version() LIKE '%linux%' AS can_check_client,
       pg_backend_pid() AS pid
