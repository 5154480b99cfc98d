#!/usr/bin/env bash
# One of several PostgreSQL servers. It is the primary while this host leads the election `pg`, and follows the
# leader otherwise. Run on each host as the server's user: member.sh ADDRESS-OF-THIS-HOST DATA-DIRECTORY
# README.md explains the steps. A position is TIMELINE:LSN, like 2:0/3000060.
set -uo pipefail
[ $# -ge 2 ] || { echo "usage: member.sh ADDRESS-OF-THIS-HOST DATA-DIRECTORY" >&2; exit 2; }
me=$1 data=$(realpath -ms "$2") token=${TENURE_TOKEN:-} reported='' followed='' published=0:0/0 logged=''
mode_sql="case current_setting('synchronous_standby_names') when '' then 'async' else 'sync' end"

log() { [ "$*" = "$logged" ] || echo "$(date '+%F %T.%3N') member.sh: $*" >&2; logged=$*; }
fail() { log "$@"; return 1; }
refuse() { log "not promoted: $*"; exit 1; }
sql() { timeout 3 psql -XqAtw -F ' ' -h "$1" -d "dbname=postgres ${3:-}" -c "$2"; }
is_up() { timeout 1 pg_isready -q -h "$1" -d postgres; }
is_primary() { [ "$(sql "$1" 'select pg_is_in_recovery()' 2>/dev/null)" = f ]; }
server() { pg_ctl -s -D "$data" -l "$data.log" -o '-c wal_retrieve_retry_interval=1s' "$@" 8<&- 9>&-; }
is_running() { server status &>/dev/null; }
stop() { ! is_running || server stop -m fast; }
has_data() { [ -e "$data/PG_VERSION" ] && [ ! -e "$data.rebuild" ]; }
history_file() { printf '%s/pg_wal/%08X.history' "$data" "$1"; }
# The nodes refuse this write once the tenure of $token has ended.
put() { tenure -q config set "pg/$1" "$2" --election pg --token "$token" >/dev/null; }
load() {
    local all key value
    all=$(tenure config get --prefix pg/) || return
    declare -gA state=()
    while read -r key value; do [ -z "$key" ] || state[${key#pg/}]=$value; done <<<"$all"
}
sort_key() { local t hi lo; IFS=:/ read -r t hi lo <<<"$1"; printf '%010d' "$t" "0x$hi" "0x$lo"; }
is_behind() { [[ $(sort_key "$1") < $(sort_key "$2") ]]; }

# The end of a standby's WAL. It is unknown until the standby has replayed what it has, and waits for more.
position_of() {
    [ "$(sql "$1" "select ${2:-true} from pg_stat_activity where backend_type = 'startup'
        and wait_event in ('RecoveryRetrieveRetryInterval', 'RecoveryWalStream')")" = t ] &&
        sql "$1" IDENTIFY_SYSTEM replication=database | awk '{ print $2 ":" $3 }'
}
set_upstream() {
    local file=$data/postgresql.auto.conf
    { sed '/^primary_conninfo/d' "$file" && echo "primary_conninfo = '${1:+host=$1}'"; } >"$file.new" &&
        sync "$file.new" && mv "$file.new" "$file"
}
start_standby() {
    local file
    is_running && [ -e "$data/standby.signal" ] && return
    stop && touch "$data/standby.signal" && rm -f "$data/recovery.signal" && set_upstream "${1:-}" || return
    # An interrupted promotion leaves its placeholders behind.
    while read -r file && [ ! -s "$file" ]; do rm -f "$file"; done < <(printf '%s\n' "$data"/pg_wal/*.history | tac)
    followed=''
    server start -t 5 || fail "the server is not up yet: see $data.log"
}
detach() {
    start_standby && set_upstream '' && server reload || return
    for _ in {1..20}; do
        position=$(position_of "$me" "current_setting('primary_conninfo') = ''
            and not exists (select from pg_stat_wal_receiver)") && return
        sleep 0.05
    done
    fail "position unknown: the server has not replayed all of its WAL"
}

# Step 1, on every member after each election: stop replicating, then report the position, which is now final.
report() {
    local mode next
    detach || return
    if [ -e "$(history_file $((${position%:*} + 1)))" ]; then
        # A timeline switch was interrupted. Replay whatever arrived, and forget the timelines that sent nothing.
        stop && detach && stop && next=$((${position%:*} + 1)) || return
        while rm "$(history_file $next)" 2>/dev/null; do next=$((next + 1)); done
        detach || return
    fi
    mode=$(sql "$me" "select $mode_sql") && put "members/$me" "$token $position $mode" && reported=$token
}

# Step 2, on the leader: exit if this server is behind. Fail, and set $reason, if that is not known yet.
compare() {
    local mine theirs bound key host seen missing=()
    reason="the nodes do not respond" && load || return
    read -r seen mine _ <<<"${state[members/$me]:-}"
    reason="its own position is unknown" && [ "$seen" = "$token" ] || return
    read -r bound _ <<<"${state[position]-$mine}"
    # Earlier versions of this script published a number of bytes.
    [[ ! $bound =~ ^[0-9]+$ ]] || printf -v bound '%d:%X/%X' "${mine%:*}" $((bound >> 32)) $((bound & 0xFFFFFFFF))
    [[ $bound =~ ^[0-9]+:[0-9A-F]+/[0-9A-F]+$ ]] || refuse "pg/position is '$bound', which is not a position"
    ! is_behind "$mine" "$bound" || refuse "this server is at $mine, but commits reach $bound (pg/position)"
    for key in "${!state[@]}"; do
        [[ $key = members/* ]] || continue
        host=${key#*/} && read -r seen theirs _ <<<"${state[$key]}"
        if [ "$seen" != "$token" ]; then
            missing+=("$host")
            is_up "$host" || continue
            reason="$host is up, but its position is unknown" && theirs=$(position_of "$host") || return
        fi
        ! is_behind "$mine" "$theirs" || refuse "this server is at $mine, and $host is ahead at $theirs"
    done
    reason="waiting for ${missing[*]}, which may have the only copy of a commit"
    if [[ ${state[timeline]:-} = *" $me" ]]; then : # The last primary has every commit.
    elif [[ ${state[*]} = *" sync"* ]]; then ((${#missing[@]} <= 1)) || return # Each commit is on two members.
    else ((${#missing[@]} == 0 || SECONDS > 2)) || return; fi # A former primary needs a moment to restart.
    log "promoting at $mine: no reachable member is ahead (no report from: ${missing[*]:-none})"
}

# Step 3, on the leader: promote. The server is a child of `tenure run`, which stops it before another host leads.
lead() {
    local current last n
    exec 9>"$data.lock" && flock 9 && load || return # The server holds this lock until its last process exits.
    IFS=' :' read -r _ current _ <<<"${state[members/$me]}"
    if [ -e "$data/standby.signal" ]; then # Otherwise this is a restart within one tenure.
        read -r last _ <<<"${state[timeline]:-$current}"
        last=$((last > current ? last : current))
        put timeline "$((last + 1)) $me" && stop || return
        # PostgreSQL takes the first timeline without a history file. Skip those that a missing member may have used.
        for ((n = current + 1; n <= last; n++)); do touch "$(history_file $n)" || return; done
        mv "$data/standby.signal" "$data/recovery.signal" || return
    fi
    exec postgres -D "$data" -c restore_command=false -c recovery_target_timeline="$current"
}

# Step 4, on the primary: publish a lower bound of what is committed.
publish() {
    local row
    row=$(sql "$me" "select ('x' || left(pg_walfile_name(lsn), 8))::bit(32)::int || ':' || lsn, $mode_sql from (
        select case when $mode_sql = 'sync' and current_setting('synchronous_commit') not in ('off', 'local')
        then (select max(flush_lsn) from pg_stat_replication where state = 'streaming')
        else pg_current_wal_flush_lsn() end as lsn where not pg_is_in_recovery()) bound where lsn is not null") &&
        [ -n "$row" ] && ! is_behind "${row% *}" "$published" && put position "$row" && published=${row% *}
}

# Step 5, on the others: replicate, if the primary's history includes this position and it still has the WAL from there.
follow() {
    local row system lsn
    is_primary "$leader" || return
    has_data || { rebuild; return; }
    # The checkpoint makes the replayed position durable, so that no later report is lower.
    row=$(sql "$me" 'checkpoint; select system_identifier, pg_last_wal_replay_lsn() from pg_control_system()') &&
        read -r system lsn <<<"$row" &&
        row=$(sql "$leader" "select system_identifier = $system and (timeline_id = ${position%:*} or exists (
            select from regexp_matches(pg_read_file('pg_wal/' || upper(lpad(to_hex(timeline_id), 8, '0')) || '.history',
                0, 1000000, true), '^${position%:*}\t(\S+)', 'n') fork where fork[1]::pg_lsn >= '$lsn'))
            and exists (select from pg_ls_waldir() where length(name) = 24
                and right(name, 16) <= right(pg_walfile_name('$lsn'::pg_lsn + 1), 16) collate \"C\")
            from pg_control_system(), pg_control_checkpoint()") || return
    if [ "$row" = t ]; then set_upstream "$leader" && server reload; else rebuild; fi
}
# While DATA.rebuild exists, the data directory is incomplete and this member reports nothing.
rebuild() {
    local can_rewind=false source="host=$leader dbname=postgres connect_timeout=5 keepalives_idle=5 keepalives_interval=1"
    has_data && can_rewind=true && log "rewinding: $leader cannot continue from $position"
    put "members/$me" rebuilding && stop && touch "$data.rebuild" && sync "${data%/*}/" || return
    if ! { $can_rewind && pg_rewind -D "$data" --source-server="$source" && [ -e "$data/backup_label" ]; }; then
        log "taking a base backup of $leader; existing data moves to $data.old"
        rm -rf "$data.new"
        pg_basebackup -w -D "$data.new" -c fast -d "$source" || { sleep 1; return 1; }
        [ ! -e "$data" ] || { rm -rf "$data.old" && mv "$data" "$data.old"; } || return
        mv "$data.new" "$data" && rm "$data.rebuild" || return
    fi
    start_standby "$leader" # A rewound server is complete only once it has fetched enough WAL to accept connections.
    until is_up "$me"; do is_running && is_primary "$leader" && sleep 0.2 || return; done
    rm -f "$data.rebuild"
}

# Takes whichever step is due. After a failure the next call tries again.
reconcile() {
    local row
    row=$(tenure leader pg 2>/dev/null)
    case $? in 0) read -r leader _ token _ <<<"$row" ;; 1) leader='' ;; *) log "the nodes do not respond"; return ;; esac
    if [ "$leader" = "$me" ] && [ "$reported" = "$token" ]; then is_up "$me" && publish; return 0; fi
    flock -n 9 || return
    if [ -z "$leader" ]; then ! has_data || start_standby; return; fi
    if ! is_running || ! has_data; then reported='' followed=''; fi
    [ "$followed" != "$token" ] || return 0
    ! has_data || [ "$reported" = "$token" ] || report || return
    [ "$leader" = "$me" ] || { follow && followed=$token && log "following $leader (token $token)"; }
} 9>"$data.lock"

main() {
    local self=("$(realpath "$0")" "$me" "$data") run watch delay
    mkdir -p "${data%/*}/" && touch "$data.lock" || return
    { flock -n 9 && has_data && start_standby; } 9>"$data.lock"
    exec 8< <(exec tenure watch pg) && watch=$!
    set -m # Without job control, a background command ignores SIGINT, which is PostgreSQL's fast shutdown.
    setpriv --pdeathsig INT tenure run pg --id "$me" --forever --stop-signal INT --backoff 1s..2s \
        ${TENURE_CERTS:+--env "TENURE_CERTS=$TENURE_CERTS"} --ready-check "pg_isready -q -h $me -d postgres" \
        --check-interval 1s --on-promote "${self[*]@Q} compare" -- "${self[@]}" lead </dev/null 8<&- &
    run=$!
    set +m
    trap 'kill -INT "$run"' INT TERM
    while kill -0 "$run" 2>/dev/null; do
        if reconcile; then delay=0.5; else delay=0.1; fi
        read -r -t $delay -u 8 _ || [ $? -gt 128 ] || sleep $delay # An election ends the wait early.
    done
    kill "$watch"
    { flock -n 9 && stop; } 9>"$data.lock"
    wait "$run" || [ $? = 130 ]
}

case ${3:-} in
compare) until compare; do ((SECONDS < 5)) || refuse "$reason"; sleep 0.05; done ;;
lead) lead || fail "the primary was not started" ;;
*) main ;;
esac
