-- Tenure's tables, and the views of a move out of public, that the roles of Supabase's public API may use.
SELECT string_agg(DISTINCT relnamespace::regnamespace || '.' || relname, ', ') AS tables,
       string_agg(DISTINCT grantee, ', ') AS roles
  FROM pg_class, unnest(ARRAY['anon', 'authenticated']) AS grantee
 WHERE (oid IN (to_regclass('{leases}'), to_regclass('{line}'), to_regclass('{slots}')) OR relname = 'tenure_fence'
        OR relkind = 'v' AND relname IN ('{table}', '{table}_line', '{table}_slots'))
   AND NOT relrowsecurity AND has_schema_privilege(to_regrole(grantee), relnamespace, 'USAGE')
   AND has_table_privilege(to_regrole(grantee), oid, 'SELECT, INSERT, UPDATE, DELETE')
HAVING count(*) > 0
