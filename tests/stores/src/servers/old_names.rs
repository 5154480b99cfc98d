//! Adds what remains of the locks `order/1` to `order/N`, each taken once a month ago.

/// The statement for this lease table.
#[must_use]
pub fn sql(table: &str, count: u32) -> String {
    format!(
        "INSERT INTO {table} SELECT 'order/' || n, token + 1, token, n, 1, 'web', '', 5000, since, 'epoch' \
         FROM generate_series(1, {count}) AS n, date_trunc('second', now() - interval '30 days') AS since, \
         int8(extract(epoch FROM since) * 1e6) AS token ON CONFLICT DO NOTHING"
    )
}

/// The script for Redis.
#[must_use]
pub fn lua(count: u32) -> String {
    format!(
        "local token = (redis.call('TIME')[1] - 30 * 86400) .. '000000' \
         for n = 1, {count} do local key = '{{tenure}}:record:order/' .. n \
         if redis.call('HSETNX', key, 'token', token) == 1 then redis.call('HSET', key, 'lease', token, 'until', 0) end end"
    )
}
