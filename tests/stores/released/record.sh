#!/bin/bash
# Records the data that a release stores: in its own nodes, in files, and in external stores.
# Later builds must open all of it (tests/released.rs, and tests/e2e/compat/upgrade.rs).
#
#   record.sh PROGRAM DIRECTORY     PROGRAM: `tenure` of the release, built with --features stores
#
# Needs Debian's redis-server, etcd-server, zookeeper, default-jre-headless and postgresql.
set -euo pipefail
tenure=$(realpath "$1")
mkdir -p "$2"
out=$(realpath "$2")
work=$(mktemp -d /tmp/tenure-record-XXXXXX)
chmod 755 "$work"
started=()
end() {
    for pid in "${started[@]}"; do kill "$pid" 2>/dev/null || true; done
    wait
    rm -rf "$work"
}
trap end EXIT
export HOME=$work XDG_STATE_HOME=$work/state XDG_RUNTIME_DIR=$work/runtime
unset TENURE_URL TENURE_PEERS

# Creates two tenures of `billing` and one claimed slot of `nightly`.
work_on() {
    for _ in 1 2; do
        "$tenure" run billing -u "$1" -- sh -c 'echo $TENURE_TOKEN' | tee -a "$work/tokens" | tail -1
    done
    "$tenure" run nightly --once-per 2026-12-17 -u "$1" -- true
}
until_it_works() {
    for _ in $(seq 200); do "$@" >/dev/null 2>&1 && return; sleep 0.1; done
    echo "no success: $*" >&2
    exit 1
}
# The last token of `billing` in this store, for the tests.
note() { echo "$1 $(tail -1 "$work/tokens")" >> "$out/tokens"; }

: > "$out/tokens"

echo "files"
work_on "file://$work/elections"
note file
tar -C "$work" --owner=0 --group=0 -czf "$out/file.tar.gz" elections

echo "nodes"
peers=n1=127.0.0.1:27401,n2=127.0.0.1:27402,n3=127.0.0.1:27403
nodes=()
for n in 1 2 3; do
    "$tenure" node --id n$n --peers $peers --data-dir "$work/quorum/n$n" 2>"$work/n$n.log" &
    nodes+=($!)
done
started+=("${nodes[@]}")
url=tenure://127.0.0.1:27401,127.0.0.1:27402,127.0.0.1:27403
until_it_works "$tenure" cluster status -u $url
work_on $url
"$tenure" run paused -u $url -- true
"$tenure" pause paused -u $url
"$tenure" campaign banned --id a -u $url >/dev/null &
leader=$!
until_it_works "$tenure" leader banned -u $url
"$tenure" evict banned --ban 30d --yes -u $url
kill $leader 2>/dev/null || true
note quorum
"$tenure" history billing --json -u $url > "$out/history.json"
kill "${nodes[@]}"
wait "${nodes[@]}" || true
rm -f "$work"/quorum/*/node.sock
tar -C "$work" --owner=0 --group=0 -czf "$out/quorum.tar.gz" quorum

echo "redis"
redis-server --port 27410 --dir "$work" --save "" --daemonize no >/dev/null &
started+=($!)
until_it_works redis-cli -p 27410 ping
work_on redis://127.0.0.1:27410
note redis
redis-cli -p 27410 save >/dev/null
cp "$work/dump.rdb" "$out/redis.rdb"

echo "etcd"
mkdir "$work/etcd"
etcd --name n0 --data-dir "$work/etcd/n0" --listen-client-urls http://127.0.0.1:27420 \
    --advertise-client-urls http://127.0.0.1:27420 --listen-peer-urls http://127.0.0.1:27421 \
    --initial-advertise-peer-urls http://127.0.0.1:27421 \
    --initial-cluster n0=http://127.0.0.1:27421 2>/dev/null &
etcd=$!
started+=($etcd)
until_it_works env ETCDCTL_API=3 etcdctl --endpoints 127.0.0.1:27420 get x
work_on etcd://127.0.0.1:27420
note etcd
kill $etcd
wait $etcd || true
find "$work/etcd" -name '*.tmp' -delete
tar -C "$work/etcd" --owner=0 --group=0 -Sczf "$out/etcd.tar.gz" n0

echo "zookeeper"
mkdir -p "$work/zk0/data"
printf 'tickTime=1000\ndataDir=%s\nclientPort=27430\nclientPortAddress=127.0.0.1\n%s\n' \
    "$work/zk0/data" "admin.enableServer=false" > "$work/zoo.cfg"
java -Xmx256m -Dzookeeper.jmx.log4j.disable=true -cp /usr/share/java/zookeeper.jar \
    org.apache.zookeeper.server.quorum.QuorumPeerMain "$work/zoo.cfg" >/dev/null 2>&1 &
zookeeper=$!
started+=($zookeeper)
# The port opens before the server is ready.
until_it_works bash -c 'exec 3<>/dev/tcp/127.0.0.1/27430 && printf srvr >&3 && grep -q Mode: <&3'
work_on zk://127.0.0.1:27430
note zookeeper
kill $zookeeper
wait $zookeeper || true
tar -C "$work" --owner=0 --group=0 -Sczf "$out/zookeeper.tar.gz" zk0/data

echo "postgresql"
programs=$(ls -d /usr/lib/postgresql/*/bin | tail -1)
mkdir "$work/postgres"
as=(env)
if [ "$(id -u)" = 0 ]; then
    chown postgres "$work/postgres"
    as=(setpriv --reuid postgres --regid postgres --clear-groups env)
fi
# Both programs change back to their initial directory, so their user needs access to it.
cd "$work/postgres"
"${as[@]}" "$programs/initdb" -D data -U postgres -A trust --no-locale -E UTF8 -N >/dev/null
"${as[@]}" "$programs/postgres" -D data -p 27440 -c listen_addresses=127.0.0.1 \
    -c unix_socket_directories= 2>/dev/null &
started+=($!)
until_it_works "$programs/psql" -h 127.0.0.1 -p 27440 -U postgres -c 'select 1'
work_on "postgres://postgres@127.0.0.1:27440/postgres?sslmode=disable"
note postgres
# Strip psql meta-commands.
"$programs/pg_dump" -h 127.0.0.1 -p 27440 -U postgres --no-owner --inserts | sed '/^\\/d' > "$out/postgres.sql"

ls -l "$out"
