#!/usr/bin/env bash
# One of several PostgreSQL servers. It is the primary while this host leads the election `pg`, and follows the
# leader otherwise. Run on each host as the server's user: member.sh ADDRESS-OF-THIS-HOST DATA-DIRECTORY
# README.md explains the steps. A position is TIMELINE:LSN, like 2:0/3000060.
set -uo pipefail
[ $# -ge 2 ] || { echo "usage: member.sh ADDRESS-OF-THIS-HOST DATA-DIRECTORY" >&2; exit 2; }
me=$1 data=$(realpath -ms "$2") token=${TENURE_TOKEN:-} reported='' followed='' published=0:0/0 logged='' data_loss=''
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
is_position() { [[ $1 =~ ^[0-9]+:[0-9A-F]+/[0-9A-F]+$ ]]; }
is_synchronous() { [[ ${state[*]} = *" sync"* ]]; }
was_last_primary() { [[ ${state[timeline]:-} = *" $me" ]]; }
system_id() { sql "$1" 'select system_identifier from pg_control_system()'; }
is_other_system() { [ -n "$1" ] && [ "$1" != "${state[system]:-$1}" ]; }
replay_is_stalled() {
    [ "$(sql "$me" "select wait_event_type in ('Lock', 'BufferPin') or wait_event ~ '^Recovery(Pause|Conflict)'
        from pg_stat_activity where backend_type = 'startup'")" = t ]
}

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
    local file limits
    is_running && [ -e "$data/standby.signal" ] && return
    stop && touch "$data/standby.signal" && rm -f "$data/recovery.signal" && set_upstream "${1:-}" || return
    # An interrupted promotion leaves its placeholders behind.
    while read -r file && [ ! -s "$file" ]; do rm -f "$file"; done < <(printf '%s\n' "$data"/pg_wal/*.history | tac)
    followed=''
    server start -t 5 && return
    # A standby does not start if max_connections or a similar limit is below the primary's. Try with those.
    limits=$(LC_ALL=C pg_controldata "$data" | sed -n 's/xact/transaction/; s/^\(max_.*\) setting: */-c \1=/p' | xargs)
    { ! is_running && server start -t 5 -o "$limits"; } || fail "the server is not up yet: see $data.log"
}
detach() {
    start_standby && set_upstream '' && server reload || return
    local deadline=$((SECONDS + 2))
    while ((SECONDS < deadline)); do
        position=$(position_of "$me" "current_setting('primary_conninfo') = ''
            and not exists (select from pg_stat_wal_receiver)") && return
        sleep 0.05
    done
    if replay_is_stalled; then log "restarting the server: replay is paused or blocked by a query"; stop; fi
    fail "position unknown: the server is still replaying WAL, or could not reload its configuration: see $data.log"
}
# After an interrupted timeline switch, replay whatever arrived, and forget the timelines that sent nothing.
settle_timeline() {
    local next
    [ -e "$(history_file $((${position%:*} + 1)))" ] || return 0
    stop && detach && stop || return
    next=$((${position%:*} + 1))
    while rm "$(history_file $next)" 2>/dev/null; do next=$((next + 1)); done
    detach
}
# Prints why this data directory may lack commits that this member has confirmed, or nothing.
find_data_loss() {
    local replayed bound
    read -r _ _ _ replayed <<<"${state[members/$me]:-}"
    read -r bound _ <<<"${state[position]:-}"
    if is_other_system "$1"; then
        echo "its system identifier is $1, not ${state[system]} (pg/system)"
    elif is_position "$replayed" && is_behind "$position" "$replayed"; then
        echo "it went back from $replayed (pg/members/$me) to $position"
    elif was_last_primary && is_position "$bound" && is_behind "$position" "$bound"; then
        echo "it went back from $bound (pg/position) to $position"
    fi
}

# Step 1, on every member after each election: stop replicating, then report the position, which is now final.
report() {
    local row system mode replayed
    detach || return
    settle_timeline || return
    load || return
    row=$(sql "$me" "select system_identifier, $mode_sql, pg_last_wal_replay_lsn() from pg_control_system()") || return
    read -r system mode replayed <<<"$row"
    data_loss=$(find_data_loss "$system")
    if [ -n "$data_loss" ]; then
        log "this server counts as missing until it is rebuilt from a primary: $data_loss"
        sleep 0.5
        return 0
    fi
    # The position may include part of a record, which a restart drops. What was replayed never goes backwards.
    put "members/$me" "$token $position $mode ${position%:*}:$replayed" || return
    reported=$token
}

has_reported() { [[ ${state[members/$1]:-} = "$token "* ]]; }
reported_position() { local fields=${state[members/$1]#* }; echo "${fields%% *}"; }
is_reachable() { is_up "$1" && ! is_other_system "$(system_id "$1")"; }
can_promote_without() {
    if was_last_primary; then true # It has every commit.
    elif is_synchronous; then (($# <= 1)) # Each commit is on two members.
    else (($# == 0 || SECONDS > 2)); fi # A former primary needs a moment to restart.
}
# Step 2, on the leader: exit if this server is behind. Fail, and set $reason, if that is not known yet.
compare() {
    local mine theirs bound key host missing=()
    reason="the nodes do not respond"
    load || return
    reason="this server has not reported its position"
    has_reported "$me" || return
    mine=$(reported_position "$me")

    read -r bound _ <<<"${state[position]-$mine}"
    if [[ $bound =~ ^[0-9]+$ ]]; then # Earlier versions of this script published a number of bytes.
        printf -v bound '%d:%X/%X' "${mine%:*}" $((bound >> 32)) $((bound & 0xFFFFFFFF))
    fi
    is_position "$bound" || refuse "pg/position is '$bound', which is not a position"
    if is_behind "$mine" "$bound"; then refuse "this server is at $mine, but commits reach $bound (pg/position)"; fi

    for key in "${!state[@]}"; do
        [[ $key = members/* ]] || continue
        host=${key#members/}
        if has_reported "$host"; then
            theirs=$(reported_position "$host")
        else
            missing+=("$host")
            is_reachable "$host" || continue
            reason="$host is up, but its position is unknown: let it replay its WAL, or stop it"
            theirs=$(position_of "$host") || return
        fi
        if is_behind "$mine" "$theirs"; then refuse "this server is at $mine, and $host is ahead at $theirs"; fi
    done

    reason="waiting for ${missing[*]}, which may have the only copy of a commit"
    can_promote_without "${missing[@]}" || return
    log "promoting at $mine: no reachable member is ahead (no report from: ${missing[*]:-none})"
}

# Step 3, on the leader: promote. The server is a child of `tenure run`, which stops it before another host leads.
lead() {
    local current last system n
    exec 9>"$data.lock" && flock 9 && load || return # The server holds this lock until its last process exits.
    IFS=' :' read -r _ current _ <<<"${state[members/$me]}"
    if [ -e "$data/standby.signal" ]; then # Otherwise this is a restart within one tenure.
        read -r last _ <<<"${state[timeline]:-$current}"
        last=$((last > current ? last : current))
        if [ -z "${state[system]:-}" ]; then system=$(system_id "$me") && put system "$system" || return; fi
        put timeline "$((last + 1)) $me" && stop || return
        # PostgreSQL takes the first timeline without a history file. Skip those that a missing member may have used.
        for ((n = current + 1; n <= last; n++)); do touch "$(history_file $n)" || return; done
        mv "$data/standby.signal" "$data/recovery.signal" || return
    fi
    exec postgres -D "$data" -c hot_standby=off -c restore_command=false -c recovery_target_timeline="$current"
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
    local lsn system timeline history_includes_lsn has_wal_from_lsn can_stream
    is_primary "$leader" || return
    if [ -n "$data_loss" ]; then mark_incomplete || return; fi
    if ! has_data; then rebuild; return; fi
    # The checkpoint makes the replayed position durable, so that no later report is lower.
    lsn=$(sql "$me" 'checkpoint; select pg_last_wal_replay_lsn()') || return
    system=$(system_id "$me") || return
    timeline=${position%:*}
    history_includes_lsn="system_identifier = $system and (timeline_id = $timeline or exists (select from
        pg_read_file('pg_wal/' || upper(lpad(to_hex(timeline_id), 8, '0')) || '.history', 0, 1000000, true) history,
        regexp_matches(history, '^$timeline\t(\S+)', 'n') fork where fork[1]::pg_lsn >= '$lsn'))"
    has_wal_from_lsn="exists (select from pg_ls_waldir() where length(name) = 24
        and right(name, 16) <= right(pg_walfile_name('$lsn'::pg_lsn + 1), 16) collate \"C\")"
    can_stream=$(sql "$leader" "select $history_includes_lsn and $has_wal_from_lsn
        from pg_control_system(), pg_control_checkpoint()") || return
    if [ "$can_stream" != t ]; then rebuild; return; fi
    set_upstream "$leader" || return
    server reload
}
register() { load && put "members/$me" "${state[members/$me]:-registered}"; }
# While DATA.rebuild exists, the data directory is incomplete and this member reports nothing.
mark_incomplete() { { [ -e "$data.rebuild" ] || touch "$data.rebuild"; } && sync "${data%/*}/"; }
rebuild() {
    local can_rewind=false source="host=$leader dbname=postgres connect_timeout=5 keepalives_idle=5 keepalives_interval=1"
    has_data && can_rewind=true && log "rewinding: $leader cannot continue from $position"
    register && stop && mark_incomplete || return
    if ! { $can_rewind && pg_rewind -D "$data" --source-server="$source" && [ -e "$data/backup_label" ]; }; then
        log "taking a base backup of $leader; existing data moves to $data.old"
        rm -rf "$data.new"
        pg_basebackup -w -D "$data.new" -c fast -d "$source" || { sleep 1; return 1; }
        [ ! -e "$data" ] || { rm -rf "$data.old" && mv "$data" "$data.old"; } || return
        mv "$data.new" "$data" && rm -f "$data.rebuild" || return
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
    if has_data && [ "$reported" != "$token" ]; then report || return; fi
    [ "$leader" = "$me" ] || { follow && followed=$token && log "following $leader (token $token)"; }
} 9>"$data.lock"

main() {
    local self=("$(realpath "$0")" "$me" "$data") check="pg_isready -q -h $me -d postgres" run watch delay
    mkdir -p "${data%/*}/" && touch "$data.lock" || return
    { flock -n 9 && has_data && start_standby; } 9>"$data.lock"
    exec 8< <(exec tenure watch pg) && watch=$!
    set -m # SIGINT is PostgreSQL's fast shutdown. It must arrive once, even if our caller ignores it.
    env --default-signal=INT setpriv --pdeathsig INT tenure run pg --id "$me" --forever --stop-signal INT \
        --backoff 1s..2s ${TENURE_CERTS:+--env "TENURE_CERTS=$TENURE_CERTS"} --ready-check "$check" \
        --check "$check" --check-interval 2s --check-fail 5 --check-start-period 5m \
        --on-promote "${self[*]@Q} compare" -- "${self[@]}" lead </dev/null 8<&- &
    run=$!
    set +m
    trap 'kill -INT "$run"' INT TERM
    while kill -0 "$run" 2>/dev/null; do
        if reconcile; then delay=0.5; else delay=0.1; fi
        read -r -t $delay -u 8 _ || [ $? -gt 128 ] || sleep $delay # An election ends the wait early.
    done & # In a subshell, because bash 5.2 can lose a trap that fires during a command substitution.
    while kill -0 $! 2>/dev/null; do wait $!; done
    kill -INT "$run" 2>/dev/null
    kill "$watch"
    { flock -n 9 && stop; } 9>"$data.lock"
    wait "$run" || [ $? = 130 ]
}

case ${3:-} in
compare) until compare; do ((SECONDS < 5)) || refuse "$reason"; sleep 0.05; done ;;
lead) lead || fail "the primary was not started" ;;
*) main ;;
esac
