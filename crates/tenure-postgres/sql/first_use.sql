INSERT INTO {line} (format, lineage, quiet_until, longest_ms)
SELECT {format}, {lineage}, 'epoch', 0
ON CONFLICT DO NOTHING;
