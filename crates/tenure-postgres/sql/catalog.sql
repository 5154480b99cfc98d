-- What exists of Tenure in this database. A restore adds the primary keys after the rows.
WITH own AS (
    SELECT oid, relname, relkind, relhasindex FROM pg_class
     WHERE relnamespace = to_regnamespace('{schema}') AND relname IN ('{table}', '{table}_line', '{table}_slots')
),
-- quote_all_identifiers puts quotes around some types.
columns AS (
    SELECT relname, attname || ':' || btrim(format_type(atttypid, atttypmod), '"') AS definition
      FROM own JOIN pg_attribute ON attrelid = own.oid
     WHERE attnum > 0 AND NOT attisdropped
)
SELECT (extract(epoch FROM clock_timestamp()) * 1000000)::bigint AS now_micros,
       ARRAY(SELECT definition FROM columns WHERE relname = '{table}') AS lease_columns,
       ARRAY(SELECT definition FROM columns WHERE relname = '{table}_line') AS lineage_columns,
       to_regnamespace('{schema}') IS NOT NULL AS has_schema,
       coalesce(has_schema_privilege(to_regnamespace('{schema}'), 'USAGE'), true) AS may_use_schema,
       EXISTS (SELECT FROM own WHERE relname = '{table}') AS has_leases,
       EXISTS (SELECT FROM own WHERE relname = '{table}_line') AS has_lineage,
       EXISTS (SELECT FROM own WHERE relname = '{table}_slots') AS has_slots,
       EXISTS (SELECT FROM own WHERE relkind = 'r' AND NOT relhasindex) AS lacks_keys,
       -- A view forwards to the other schema during a move.
       (SELECT other FROM (VALUES ('public', 'tenure'), ('tenure', 'public')) AS pair (this, other), pg_class
         WHERE this = '{schema}' AND relnamespace = to_regnamespace(other) AND relname = '{table}' AND relkind = 'r'
           AND NOT EXISTS (SELECT FROM own WHERE relkind = 'v' AND relname = '{table}')) AS other_schema
