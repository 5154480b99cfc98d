-- Returns the database's name if it has the fence, and nothing ends the transaction of a frozen client.
-- Our own transaction overrides the first setting, hence reset_val. The second is new in PostgreSQL 17.
SELECT quote_ident(current_database()) AS database
 WHERE EXISTS (SELECT FROM pg_class WHERE relname = 'tenure_fence')
   AND NOT EXISTS (SELECT FROM pg_settings
                    WHERE name IN ('idle_in_transaction_session_timeout', 'transaction_timeout') AND reset_val <> '0')
