-- Checks that this user has the privileges of a candidate, and reads the format of the tables. The lineage is selected
-- only so that a user who may not call its functions fails here. A NULL format means that the row of the lineage table
-- is missing or, if may_be_hidden is true, that row-level security may hide it.
SELECT (SELECT format FROM {line}), row_security_active('{line}') AS may_be_hidden, {lineage} AS lineage,
       has_table_privilege('{leases}', 'SELECT') AND has_table_privilege('{leases}', 'INSERT')
       AND has_table_privilege('{leases}', 'UPDATE') AND has_table_privilege('{line}', 'UPDATE')
       AS allowed
