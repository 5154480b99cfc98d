#!/bin/bash
# Records the data that the current release stores: in its own nodes, in files, and in external stores.
# Later builds must open all of it (tests/e2e/compat/upgrade.rs).
#
#   record-stores.sh PROGRAM DIRECTORY
#
# PROGRAM is built with --features stores, and DIRECTORY is named after its commit.
# Needs root, jq, and the servers that `cargo xtask test compat` installs. It runs in namespaces of
# its own, so that the ports are free and the recording has neither the host's name nor its pids.
set -euo pipefail
if [[ $$ != 1 ]]; then
    exec unshare --net --uts --pid --fork --kill-child --mount-proc "$0" "$@"
fi
hostname recorder
ip link set lo up
tenure=$(realpath "$1")
kubernetes=$(realpath "$(dirname "$0")"/../../target/servers/kubernetes-*/bin)
mkdir -p "$2"
out=$(realpath "$2")
work=$(mktemp -d /tmp/tenure-record-XXXXXX)
chmod 755 "$work"
# All other processes in the namespace end with this one.
trap 'rm -rf "$work"' EXIT
cd "$work"
export HOME=$work XDG_STATE_HOME=$work/state XDG_RUNTIME_DIR=$work/runtime
unset "${!TENURE_@}" http_proxy https_proxy HTTP_PROXY HTTPS_PROXY
export TENURE_TIMEOUT=30s
: >"$out/tokens"
: >"$out/commands.jsonl"

until_it_works() {
    for _ in $(seq 1200); do "$@" >/dev/null 2>&1 && return; sleep 0.1; done
    echo "no success: $*" >&2
    exit 1
}
archive() { tar --owner=0 --group=0 -Sczf "$out/$1.tar.gz" "${@:2}"; }

# Notes a command's exit code and output. The tests repeat the commands of a store in reverse order,
# so note those that change the data first.
note() {
    local code=0
    "$tenure" --json "$@" >output 2>/dev/null || code=$?
    jq -cs --arg store "$store" --arg args "$*" --argjson exit $code '{$store, $args, $exit, output: .}' \
        output >>"$out/commands.jsonl"
}

# Creates two tenures of `billing`, a slot that succeeded, and one that failed.
run_jobs() {
    store=$1
    export TENURE_URL=$2
    echo "$store"
    "$tenure" run billing -- true
    echo "$store $("$tenure" run billing -- printenv TENURE_TOKEN) billing" >>"$out/tokens"
    "$tenure" run nightly --once-per 2026-12-17 -- true
    "$tenure" run failed --once-per 2026-12-17 -- false || true
    note run failed --once-per 2026-12-17 -- false
    note run nightly --once-per 2026-12-16 -- false
    note run nightly --once-per 2026-12-17 -- false
    record_runs
    record_ticks
    record_service
    # An agent does not work on files.
    [[ $store == file ]] || record_vanished_leader
    record_derived_name
    record_dropped_failures
    record_job_states
    if [[ $store == redis || $store == postgres ]]; then
        record_marks
        record_queue
    fi
    # On Kubernetes a record needs a Lease, which only the first run creates.
    [[ $store == kubernetes ]] || record_job_without_runs
}

prints() { "$tenure" --json "${@:2}" | jq -e "$1"; }

record_job_without_runs() {
    printf '%s\n' '# tenure: leap --expect-every 36500d' '0 0 29 2 * true' >./planned
    "$tenure" cron planned --name planned &
    until_it_works prints '.state == "scheduled"' jobs leap
    kill $!
    wait $!
    note jobs leap
}

# Creates a failure that was acknowledged, and a job that was removed from its crontab.
record_job_states() {
    "$tenure" run repaired --once-per v1 -- false || true
    "$tenure" jobs repaired --acknowledge
    note jobs repaired
    for step in dropped:succeeded kept:removed; do
        printf '%s\n' "# tenure: ${step%:*} --expect-every 36500d" '@every 2s true' >./edited
        "$tenure" cron edited --name edited &
        until_it_works prints ".state == \"${step#*:}\"" jobs dropped
        kill $!
        wait $!
    done
    note jobs dropped
}

# Creates a pause, a history, the request of an eviction, and the entry of a standby that was killed.
record_marks() {
    "$tenure" run paused --once-per v1 -- true
    "$tenure" pause paused
    note run paused --once-per v2 --no-wait -- true
    note jobs paused
    "$tenure" run moved --id a --forever -- sleep 600 &
    local first=$!
    until_it_works prints '.work.state == "running"' status moved
    "$tenure" run moved --id b --forever -- sleep 600 &
    local second=$!
    until_it_works "$tenure" transfer moved --to b
    until_it_works prints '.leader.id == "b" and .work.state == "running"' status moved
    kill $first
    wait $first || true
    "$tenure" campaign moved --id c >/dev/null &
    until_it_works prints 'any(.waiting[]; .id == "c")' status moved
    kill -9 $!
    echo "$store $(prints .leader.token status moved) moved" >>"$out/tokens"
    "$tenure" pause moved
    "$tenure" evict moved --yes
    kill $second
    wait $second || true
    "$tenure" resume moved
    note history moved
}

# Creates two places in a lock's queue, whose waiters were killed.
record_queue() {
    "$tenure" lock order/2 --id holder -- sleep 600 &
    local holder=$! waiters=()
    until_it_works prints '.leader.id == "holder"' status order/2
    for id in first second; do
        "$tenure" lock order/2 --id $id -- true &
        waiters+=($!)
        until_it_works prints "any(.waiting[]; .id == \"$id\")" status order/2
    done
    echo "$store $(prints .leader.token status order/2) order/2" >>"$out/tokens"
    # A waiter's supervisor would give up the place if only its parent died.
    for waiter in "${waiters[@]}"; do pkill -9 --parent "$waiter"; done
    kill $holder
    wait $holder || true
    note history order/2
}

# Creates a token floor, by removing a lock that the given command makes a month old.
record_floor() {
    echo "$store $("$tenure" lock order/1 -- printenv TENURE_TOKEN) order/1" >>"$out/tokens"
    "$@" >/dev/null
    "$tenure" forget --unused-for 7d --prefix order/
    if "$tenure" status order/1 &>/dev/null; then
        echo "order/1 was not removed" >&2
        exit 1
    fi
}

# Creates a run record whose failures were trimmed, and so are only counted. Nodes keep 32 runs, other stores 8.
record_dropped_failures() {
    local runs=11
    [[ $store != quorum ]] || runs=35
    for run in $(seq $runs); do
        "$tenure" run flaky --quiet --expect-every 36500d --once-per "$(printf v%02d "$run")" -- test "$run" -gt 2 || true
    done
    note jobs flaky
    jq -e '.failed_runs == 2 and all(.runs[]; .result != "failed")' output >/dev/null
    # On PostgreSQL, a record that was removed leaves a row.
    "$tenure" run retired --once-per v1 -- true
    "$tenure" forget retired --yes
    note jobs retired
}

# Creates the record of a service that failed once, was restarted, and is now stopped.
record_service() {
    rm -f crashed serving
    "$tenure" run web --forever -- sh -c 'test -e crashed || { touch crashed; exit 3; }; touch serving; exec sleep 600' &
    until_it_works test -e serving
    until_it_works reports_failure web
    kill $!
    wait $! || true
    note status web
}

# Creates a tenure that ended as `vanished`: its program was killed, and the agent resigned for it.
record_vanished_leader() {
    "$tenure" agent --http 127.0.0.1:27460 &
    local agent=$!
    until_it_works curl -sf http://127.0.0.1:27460/readyz
    curl -sN -X PUT 'http://127.0.0.1:27460/v1/elections/killed/candidates/a?service=true&ttl_ms=4000' >/dev/null &
    until_it_works prints '.work.state == "running"' status killed
    kill -9 $!
    "$tenure" run killed --id b --forever -- sleep 600 &
    until_it_works prints '.work.state == "running" and .work.last_failure.reason == "vanished"' status killed
    kill $! $agent
    wait $! $agent || true
    note status killed
}

reports_failure() { "$tenure" status "$1" --json | jq -e '.work.restarts == 1'; }

# Creates a slot and a run record under a name that was derived from a crontab's entry.
record_derived_name() {
    printf '%s\n' CRON_TZ=Europe/Berlin '# tenure: --expect-every 36500d' '@yearly true' >./unnamed
    local job
    job=$("$tenure" cron unnamed --name shop --dry-run --json | jq -r '.jobs[0].election')
    "$tenure" cron unnamed --name shop --rerun "$job" 2020-01-01
    note jobs "$job"
}

# Creates a run record with a schedule and missed ticks.
record_ticks() {
    printf '%s\n' CRON_TZ=Europe/Berlin '# tenure: poll --expect-every 36500d' '@every 2s touch ticked' >./crontab
    for pause in 0 5; do
        sleep $pause
        rm -f ticked
        "$tenure" cron crontab &
        until_it_works test -e ticked
        kill $!
        wait $!
    done
    note jobs poll
    jq -e '.missed_ticks > 0' output >/dev/null
}

# Creates run records with every final result and a deadline.
record_runs() {
    local job=(run team/report --expect-every 36500d)
    "$tenure" "${job[@]}" --once-per v1 --attempts 2 -- sh -c 'printenv TENURE_ATTEMPT | grep -q 2'
    "$tenure" "${job[@]}" --once-per v2 --ttl 3s -- sh -c "kill -9 \$PPID" || true
    "$tenure" "${job[@]}" --once-per v3 --time-limit 1s -- sleep 60 || true
    "$tenure" "${job[@]}" --once-per v4 -- sh -c 'kill -9 $$' || true
    # A backfill, and a failure with a reason.
    "$tenure" "${job[@]}" --once-per v4 --rerun v0 -- true
    "$tenure" "${job[@]}" --once-per v5 -- ./missing || true
    # The record counts the attempts, so none is left.
    "$tenure" run team/retried --once-per v1 --attempts 2 -- false || true
    note run team/retried --once-per v1 --attempts 2 -- true
    note jobs --prefix team/
    for name in nightly failed team/report team/retried; do note jobs $name; done
}

# Leaves a leader whose lease has not ended when the data is copied. Not for Redis and PostgreSQL,
# whose leases end by the wall clock: a test machine's clock may be behind this one.
freeze_leader() {
    "$tenure" campaign frozen --id a --ttl 3s >/dev/null &
    until_it_works "$tenure" leader frozen
    echo "$store $("$tenure" leader frozen --json | grep -oP '"token":\s*\K\d+') frozen" >>"$out/tokens"
    kill -STOP $!
}

run_jobs file "file://$work/elections"
"$tenure" run digest --at-most-every 36500d -- true
note run digest --at-most-every 36500d -- false
"$tenure" fence verify elections/mark --token 7
note fence verify elections/mark --token 6
# Token 9 waits for the command of token 8, and so stays pending.
"$tenure" fence verify elections/pending --token 8 -- sh -c 'touch admitted; sleep 600' &
until_it_works test -e admitted
"$tenure" fence verify elections/pending --token 9 &
until_it_works grep -q 09 elections/pending
kill -9 $!
note fence verify elections/pending --token 8
freeze_leader
archive file elections

peers=n1=127.0.0.1:27401,n2=127.0.0.1:27402,n3=127.0.0.1:27403
nodes=()
for n in 1 2 3; do
    "$tenure" node --id n$n --peers $peers --data-dir "$work/quorum/n$n" 2>/dev/null &
    nodes+=($!)
done
until_it_works "$tenure" cluster status -u tenure://127.0.0.1:27401
run_jobs quorum tenure://127.0.0.1:27401,127.0.0.1:27402,127.0.0.1:27403
"$tenure" run paused -- true
"$tenure" pause paused
"$tenure" campaign banned --id a --ttl 3s --on-lost exit >/dev/null &
until_it_works "$tenure" leader banned
"$tenure" evict banned --ban 3650d --yes
wait $! || true
"$tenure" config set billing/rate 0.19
"$tenure" config limit --value 256KiB
# Clients remember a cluster only at an address that does not look like loopback.
"$tenure" run remembered -u tenure://127.1:27401 -- true
archive clusters -C state tenure/clusters
# A tenure that ended with a cause, and a seat with a set of eligible partitions.
"$tenure" run crashed --on-promote false -- sleep 600 || true
"$tenure" run crashed -- true
note history crashed
"$tenure" run shards --partitions 2 --settle 0s --eligible-check true -- sh -c 'touch sharded; exec sleep 600' &
until_it_works test -e sharded
kill $!
wait $! || true
note history shards/seat/0
for election in billing nightly failed paused banned; do
    note history $election
    note status $election
done
note config get --prefix billing/
note config limit
"$tenure" cluster backup "$out/backup" --data-dir quorum/n1
freeze_leader
kill "${nodes[@]}"
wait "${nodes[@]}" || true
rm -f quorum/*/node.sock
archive quorum quorum

redis-server --port 27410 --dir "$work" --save "" >/dev/null &
until_it_works redis-cli -p 27410 ping
run_jobs redis "redis://127.0.0.1:27410?longest=5s"
old=$(date -d '30 days ago' +%s)000000
record_floor redis-cli -p 27410 hset '{tenure}:record:order/1' token "$old" lease "$old"
redis-cli -p 27410 hkeys '{tenure}:record:order/2' | grep -q '^standby .* second$'
redis-cli -p 27410 save >/dev/null
cp dump.rdb "$out/redis.rdb"

start_etcd() {
    etcd --name n0 --data-dir "$1" --listen-client-urls http://127.0.0.1:27420 \
        --advertise-client-urls http://127.0.0.1:27420 --listen-peer-urls http://127.0.0.1:27421 \
        --initial-advertise-peer-urls http://127.0.0.1:27421 \
        --initial-cluster n0=http://127.0.0.1:27421 2>/dev/null &
    etcd=$!
    until_it_works env ETCDCTL_API=3 etcdctl --endpoints 127.0.0.1:27420 get x
}
start_etcd n0
run_jobs etcd etcd://127.0.0.1:27420
freeze_leader
kill $etcd
wait $etcd || true
find n0 -name '*.tmp' -delete
archive etcd n0

mkdir -p zk0/data
printf '%s\n' tickTime=1000 "dataDir=$work/zk0/data" clientPort=27430 clientPortAddress=127.0.0.1 \
    admin.enableServer=false >zoo.cfg
java -Xmx256m -Dzookeeper.jmx.log4j.disable=true -Dzookeeper.preAllocSize=64 -cp /usr/share/java/zookeeper.jar \
    org.apache.zookeeper.server.quorum.QuorumPeerMain zoo.cfg >/dev/null 2>&1 &
zookeeper=$!
# The port opens before the server is ready, and an early connection may never get a response.
until_it_works timeout 5 bash -c 'exec 3<>/dev/tcp/127.0.0.1/27430 && printf srvr >&3 && grep -q Mode: <&3'
run_jobs zookeeper zk://127.0.0.1:27430
freeze_leader
kill $zookeeper
wait $zookeeper || true
archive zookeeper zk0/data

programs=$(printf '%s\n' /usr/lib/postgresql/*/bin | tail -1)
install -d -o postgres postgres
as_postgres=(setpriv --reuid postgres --regid postgres --clear-groups)
"${as_postgres[@]}" "$programs/initdb" -D postgres -U postgres -A trust --no-locale -E UTF8 -N >/dev/null
"${as_postgres[@]}" "$programs/postgres" -D postgres -p 27440 -c listen_addresses=127.0.0.1 \
    -c unix_socket_directories= 2>/dev/null &
until_it_works "$programs/psql" -h 127.0.0.1 -p 27440 -U postgres -c 'select 1'
run_jobs postgres "postgres://postgres@127.0.0.1:27440/postgres?sslmode=disable"
record_floor "$programs/psql" -h 127.0.0.1 -p 27440 -U postgres -c "UPDATE tenure_lease
    SET since = since - interval '30 days', token = token - 2592e9, revision = revision - 2592e9
    WHERE election = 'order/1'"
# Another lineage looks like a failover, which leaves the row `!failover`.
"$programs/psql" -qh 127.0.0.1 -p 27440 -U postgres -c "UPDATE tenure_lease_line SET lineage = '1/1'"
echo "$store $("$tenure" run promoted -- printenv TENURE_TOKEN) promoted" >>"$out/tokens"
# Strip psql meta-commands.
"$programs/pg_dump" -h 127.0.0.1 -p 27440 -U postgres --no-owner --inserts | sed '/^\\/d' >"$out/postgres.sql"
grep -q "'order/2!standby2', .* 3000, " "$out/postgres.sql"

start_etcd kubernetes
openssl genrsa -out issuer.key 2048 2>/dev/null
echo secret,admin,1,system:masters >tokens.csv
"$kubernetes/kube-apiserver" --etcd-servers=http://127.0.0.1:27420 --secure-port=27450 --cert-dir=certs \
    --bind-address=127.0.0.1 --advertise-address=127.0.0.1 --endpoint-reconciler-type=none \
    --service-cluster-ip-range=10.0.0.0/24 --service-account-issuer=recorder --token-auth-file=tokens.csv \
    --service-account-key-file=issuer.key --service-account-signing-key-file=issuer.key &>/dev/null &
jq -n '{"current-context": "c", contexts: [{name: "c", context: {cluster: "c", user: "c"}}],
    clusters: [{name: "c", cluster: {server: "https://127.0.0.1:27450", "certificate-authority": "certs/apiserver.crt"}}],
    users: [{name: "c", user: {token: "secret"}}]}' >kubeconfig
get() { curl -sf --oauth2-bearer secret --cacert certs/apiserver.crt "https://127.0.0.1:27450$1"; }
until_it_works get /readyz
until_it_works get /api/v1/namespaces/default
run_jobs kubernetes "k8s://?kubeconfig=$work/kubeconfig"
freeze_leader
get /apis/coordination.k8s.io/v1/namespaces/default/leases |
    jq '{apiVersion, kind, items: [.items[] | .metadata |= {name, labels, annotations}]}' >"$out/kubernetes.json"
du -sh "$out"
