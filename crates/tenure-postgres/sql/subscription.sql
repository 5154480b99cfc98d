-- The enabled subscriptions that copy the lease table from another database.
-- Before PostgreSQL 14, ordinary roles may not read pg_subscription.oid, so the join goes by name.
SELECT subname::text
  FROM pg_subscription_rel JOIN pg_stat_subscription ON subid = srsubid JOIN pg_subscription USING (subname)
 WHERE srrelid = to_regclass('{leases}') AND subenabled
   AND subdbid = (SELECT oid FROM pg_database WHERE datname = current_database())
