#!/usr/bin/env bash
# One of several PostgreSQL servers. It is the primary while this host leads the election `pg`, and follows the
# leader otherwise. Run on each host as the server's user: member.sh ADDRESS-OF-THIS-HOST DATA-DIRECTORY
set -u
me=$1 data=$2
self=("$(realpath "$0")" "$me" "$data")
sql() { psql -XqAt -h "$1" -d postgres -c "$2"; }
server() { pg_ctl -w -s -D "$data" -l "$data.log" "$@" 9>&-; }
as_standby() { server status >/dev/null || { touch "$data/standby.signal" && server start; }; }
# The primary holds this lock until its last process has exited.
alone() { exec 9>"$data.lock" && flock 9; }

# This server's latest WAL position, as a number.
position="select case when pg_is_in_recovery()
    then greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn()) else pg_current_wal_flush_lsn() end - '0/0'"

case ${3:-} in
lead) # Everything started here is killed before another host can lead.
    alone
    server stop -m fast
    rm -f "$data.follows"
    {
        until server promote; do sleep 0.1; done
        while sleep 0.5; do tenure config set pg/position "$(sql "$me" "$position")" --election pg; done
    } >/dev/null 2>&1 9>&- &
    exec postgres -D "$data"
    ;;
complete) # Checks that this server has reached the last position that the primary published.
    has=$(sql "$me" "$position") && said=$(tenure config get --prefix pg/position) || exit 1
    said=${said#*$'\t'}
    [ "$has" -ge "${said:-0}" ]
    ;;
follow)
    alone
    said=$(tenure leader pg)
    case $? in 0) ;; 1) as_standby; exit ;; *) exit ;; esac
    read -r leader _ token _ <<<"$said"
    [ "$leader" != "$me" ] && [ "$(cat "$data.follows" 2>/dev/null)" != "$token" ] || exit 0
    until [ "$(sql "$leader" 'select pg_is_in_recovery()')" = f ]; do
        [ "$(tenure leader pg -q)" = "$leader" ] && sleep 0.2 || exit 0
    done
    server stop -m fast
    # Rewind diverged WAL. If that fails, move the data aside and take a new base backup.
    pg_rewind -D "$data" -R --source-server="host=$leader dbname=postgres" || {
        rm -rf "$data.old" && mv "$data" "$data.old"
        pg_basebackup -D "$data" -R -c fast -h "$leader"
    }
    server start && echo "$token" >"$data.follows"
    ;;
*)
    [ ! -e "$data/PG_VERSION" ] || as_standby
    tenure watch pg | while read -r _; do "${self[@]}" follow; done &
    follower=$!
    # No exec: to stop the server, `tenure run` kills all of its own descendants.
    tenure run pg --id "$me" --forever --stop-signal INT --ready-check "${self[*]} complete" \
        ${TENURE_CERTS:+--env "TENURE_CERTS=$TENURE_CERTS"} \
        --on-promote "${self[*]} complete" -- "${self[@]}" lead &
    run=$!
    trap 'kill "$run"' INT TERM
    # A signal interrupts `wait` while the process is still running.
    until wait "$run"; [ ! -d "/proc/$run" ]; do :; done
    kill "$follower"
    ;;
esac
