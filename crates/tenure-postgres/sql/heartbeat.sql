-- Reads the server's clock. It touches no table, so no lock can block it.
SELECT (extract(epoch FROM clock_timestamp()) * 1000000)::bigint AS now_micros, 0::bigint AS longest_ms, {is_standby},
       {may_subscribe}, current_setting('synchronous_standby_names') <> '' AS synchronous
