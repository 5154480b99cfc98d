-- Whether this user may look
SELECT (SELECT format FROM {line}), row_security_active('{line}') AS may_be_hidden,
       has_table_privilege('{leases}', 'SELECT') AS allowed
