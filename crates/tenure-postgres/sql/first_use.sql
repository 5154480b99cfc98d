-- If a candidate has used earlier tables, it may still lead. The empty lineage starts a grace period.
DO $$ DECLARE is_reset boolean := false; BEGIN
    BEGIN
        SELECT has_candidates INTO is_reset FROM (
{activity}
        ) AS activity;
    EXCEPTION WHEN insufficient_privilege THEN NULL;
    END;
    INSERT INTO {line} (format, lineage, quiet_until, longest_ms)
    SELECT {format}, CASE WHEN is_reset THEN '' ELSE {lineage} END, 'epoch',
           CASE WHEN is_reset THEN {max_shared_grace_ms} ELSE 0 END
    ON CONFLICT DO NOTHING;
END $$;
