#!/usr/bin/env bash
# Two PostgreSQL servers under Patroni, three Tenure nodes instead of etcd, and HAProxy in front of
# the primary: bootstrap, switchover, and the loss of the primary and of a node. See README.md.
set -u

here=$(cd "$(dirname "${BASH_SOURCE[0]}")" && pwd)
root=$(cd "$here/../.." && pwd)
tenure=${TENURE:-$root/target/release/tenure}
postgres=${POSTGRES:-$(printf '%s\n' /usr/lib/postgresql/*/bin | sort -V | tail -n 1)}
library=${PATRONI:-$root/target/patroni}
dir=$(mktemp -d /var/tmp/patroni.XXXXXX)
port=${PORT:-23790}
declare -A pids=()

say() { printf '%6.1f s  %s\n' "$(since 0)" "$*"; }
since() { awk -v now="$(date +%s.%N)" -v start="$start" -v from="$1" 'BEGIN { print now - start - from }'; }
fail() {
    printf 'error: %s\n' "$*" >&2
    tail -n 12 "$dir"/*.log >&2
    exit 1
}

# Kills the named process, its process group, and the PostgreSQL server that it started.
strike() {
    local server
    server=$(head -n 1 "$dir/data/$1/postmaster.pid" 2>/dev/null)
    kill -KILL -- "-${pids[$1]}" 2>/dev/null
    [ -z "$server" ] || kill -KILL "$server" 2>/dev/null
}

clean_up() {
    local name
    for name in "${!pids[@]}"; do
        strike "$name"
    done
    rm -rf "$dir"
}
trap clean_up EXIT

# PostgreSQL refuses to run as root.
as_postgres=()
if [ "$(id -u)" = 0 ]; then
    as_postgres=(setpriv --reuid=postgres --regid=postgres --init-groups env HOME="$dir")
fi
run() { # name, command...
    local name=$1
    shift
    setsid "$@" >>"$dir/$name.log" 2>&1 </dev/null &
    pids[$name]=$!
    disown
}

start=$(date +%s.%N)
[ -x "$tenure" ] || { echo "error: build it first: cargo build --release -p tenure-cli, or set TENURE" >&2; exit 2; }
[ -x "$postgres/initdb" ] || { echo "error: install PostgreSQL, or set POSTGRES" >&2; exit 2; }
if ! PYTHONPATH=$library /usr/bin/python3 -c 'import patroni, psycopg2' 2>/dev/null; then
    echo "installing Patroni in $library"
    /usr/bin/python3 -m pip install --quiet --upgrade --target "$library" \
        'patroni[etcd3]==4.1.0' psycopg2-binary || exit 2
fi
chmod 755 "$dir"
if ! (cd / && "${as_postgres[@]}" test -r "$library/patroni/__init__.py"); then
    # The postgres user may not have access to the original location.
    cp -r "$library" "$dir/library" && library=$dir/library
fi
install -m 755 "$tenure" "$dir/tenure"
mkdir "$dir/data"
[ "${#as_postgres[@]}" = 0 ] || chown postgres "$dir/data"

# ---- three Tenure nodes ----------------------------------------------------------------------

peers=n1=127.0.0.1:$((port + 11)),n2=127.0.0.1:$((port + 12)),n3=127.0.0.1:$((port + 13))
node() { # number
    local client=127.0.0.1:$((port + $1)) peer=http://127.0.0.1:$((port + 10 + $1))
    if [ -z "${ETCD:-}" ]; then
        # Without a credential only root and the node's own user may write, so it runs as Patroni's.
        run "n$1" "${as_postgres[@]}" "$dir/tenure" node --id "n$1" --peers "$peers" \
            --data-dir "$dir/data/n$1" --etcd "$client"
        return
    fi
    # A real etcd member, for comparison.
    run "n$1" "$ETCD" --name "n$1" --initial-cluster "${peers//=/=http://}" --data-dir "$dir/n$1" \
        --listen-client-urls "http://$client" --advertise-client-urls "http://$client" \
        --listen-peer-urls "$peer" --initial-advertise-peer-urls "$peer" \
        --heartbeat-interval 50 --election-timeout 500
}
for number in 1 2 3; do node $number; done

# ---- two servers under Patroni ---------------------------------------------------------------

patroni() { # number
    local name=pg$1 first=$1
    # Each server starts with a different node and discovers the others.
    cat >"$dir/$name.yml" <<YAML
scope: demo
name: $name
restapi: { listen: "127.0.0.1:$((port + 20 + $1))", connect_address: "127.0.0.1:$((port + 20 + $1))" }
# The one section that changes when Tenure takes the place of etcd: its addresses.
etcd3: { hosts: ["127.0.0.1:$((port + first))", "127.0.0.1:$((port + first % 3 + 1))", "127.0.0.1:$((port + (first + 1) % 3 + 1))"] }
bootstrap:
  dcs:
    ttl: 20
    loop_wait: 2
    retry_timeout: 3
    maximum_lag_on_failover: 1048576
    postgresql: { use_pg_rewind: true, parameters: { shared_buffers: 16MB, fsync: "off" } }
  initdb: [ { encoding: UTF8 }, data-checksums ]
postgresql:
  listen: 127.0.0.1:$((port + 30 + $1))
  connect_address: 127.0.0.1:$((port + 30 + $1))
  data_dir: $dir/data/$name
  bin_dir: $postgres
  pgpass: $dir/data/pgpass$1
  pg_hba: [ "host all all 127.0.0.1/32 trust", "host replication all 127.0.0.1/32 trust" ]
  parameters: { unix_socket_directories: "" }
  authentication:
    superuser: { username: postgres, password: secret }
    replication: { username: replicator, password: secret }
YAML
    run "$name" "${as_postgres[@]}" env PYTHONPATH="$library" /usr/bin/python3 -m patroni "$dir/$name.yml"
}

# ---- one address for applications ------------------------------------------------------------

haproxy=$(command -v haproxy || ls /usr/sbin/haproxy 2>/dev/null)
sed -e "s/:5000$/:$((port + 40))/" -e "s/:5432/:$((port + 31))/;s/port 8008/port $((port + 21))/" \
    -e "s/:5433/:$((port + 32))/;s/port 8009/port $((port + 22))/" "$here/haproxy.cfg" >"$dir/haproxy.cfg"
[ -z "$haproxy" ] || run haproxy "$haproxy" -f "$dir/haproxy.cfg"

# ---- status checks ---------------------------------------------------------------------------

role() { curl -s -o /dev/null -w '%{http_code}' "http://127.0.0.1:$((port + 20 + $1))/$2"; }
primary() { # prints its number
    for number in 1 2; do
        [ "$(role $number primary)" = 200 ] && echo $number && return
    done
    return 1
}
wait_for() { # description, seconds, command...
    local what=$1 seconds=$2
    shift 2
    local end=$((SECONDS + seconds))
    until "$@" >/dev/null 2>&1; do
        [ $SECONDS -lt $end ] || fail "no $what within $seconds s"
        sleep 0.2
    done
}
is_primary() { [ "$(role "$1" primary)" = 200 ]; }
is_replica() { [ "$(role "$1" replica)" = 200 ]; }
is_streaming() {
    curl -s "http://127.0.0.1:$((port + 20 + $1))/patroni" | grep -q '"replication_state": "streaming"'
}
sql() { # connects through HAProxy, as applications do
    local at=$((port + 40))
    [ -n "$haproxy" ] || at=$((port + 30 + $(primary)))
    psql -qAt "host=127.0.0.1 port=$at user=postgres dbname=postgres connect_timeout=3" -c "$1"
}
writes() { sql "insert into notes values ('$1')"; }
patronictl() {
    PYTHONPATH=$library /usr/bin/python3 -c 'from patroni.ctl import ctl; ctl()' \
        -c "$dir/pg1.yml" "$@"
}

patroni 1
wait_for 'primary' 60 is_primary 1
patroni 2
wait_for 'replica' 60 is_streaming 2
say 'pg1 is the primary, pg2 follows'
wait_for 'address for applications' 20 sql 'create table if not exists notes (note text)'
wait_for 'write' 20 writes bootstrap

# State that Patroni stores in the cluster: the shared settings and the pause flag.
shows() { [ "$(sql "show $1")" = "$2" ]; }
is_paused() { curl -s "http://127.0.0.1:$((port + 20 + $1))/patroni" | grep -q '"pause": true'; }
goes_on() { ! is_paused "$1"; }
patronictl edit-config demo --pg work_mem=5MB --force >>"$dir/ctl.log" 2>&1 || fail 'patronictl edit-config'
wait_for 'new setting in PostgreSQL' 20 shows work_mem 5MB
patronictl pause demo >>"$dir/ctl.log" 2>&1 || fail 'patronictl pause'
wait_for 'pause' 20 is_paused 2
patronictl resume demo >>"$dir/ctl.log" 2>&1 || fail 'patronictl resume'
wait_for 'end of the pause' 20 goes_on 2
say 'a changed setting reached PostgreSQL; paused and resumed'

patronictl switchover demo --leader pg1 --candidate pg2 --force >>"$dir/ctl.log" 2>&1 \
    || fail 'patronictl switchover'
wait_for 'switchover' 60 is_primary 2
wait_for 'pg1 as a replica' 60 is_streaming 1
wait_for 'write' 20 writes switchover
say 'switched over: pg2 is the primary, pg1 follows'

# Kill the node that the primary is connected to. This must not cause a failover.
strike n2
sleep 6
is_primary 2 || fail 'the loss of a node cost the primary its place'
wait_for 'write' 20 writes node
say 'the node that pg2 began with was killed: pg2 is still the primary'
node 2

# The host of the primary dies.
since_kill=$(since 0)
strike pg2
wait_for 'new primary' 60 is_primary 1
wait_for 'write' 20 writes failover
say "pg2 was killed: pg1 is the primary after $(since "$since_kill") s"
patroni 2
wait_for 'pg2 as a replica' 90 is_streaming 2
say 'pg2 is back and follows'

notes=$(sql 'select string_agg(note, chr(32)) from notes')
[ "$notes" = 'bootstrap switchover node failover' ] || fail "what was written is: $notes"
say "nothing was lost: $notes"
