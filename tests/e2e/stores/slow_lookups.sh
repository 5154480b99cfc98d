#!/bin/bash
# Usage: unshare -Urnm bash slow_lookups.sh TENURE, in an empty directory.
# Each lookup waits 3 or 6 s for a name server that never responds, and then finds the name in /etc/hosts.
set -eu
tenure=$1
trap 'jobs -p | xargs -r kill -9 || true' EXIT
export HOME=$PWD XDG_STATE_HOME=$PWD XDG_RUNTIME_DIR=$PWD
ip link set lo up
echo 'hosts: dns files' >nsswitch.conf
printf 'nameserver 127.0.0.1\noptions timeout:3 attempts:1\n' >resolv.conf
echo '127.0.0.1 a.test b.test c.test' >hosts
for file in nsswitch.conf resolv.conf hosts; do mount --bind "$file" "/etc/$file"; done
python3 -c '
import signal, socket
server = socket.socket(type=socket.SOCK_DGRAM)
server.bind(("127.0.0.1", 53))
open("bound", "w")
signal.pause()' &
timeout 60 sh -c 'until test -e bound; do sleep 0.1; done'

redis-server --bind 127.0.0.1 --save '' >redis.log &
etcd --listen-client-urls http://127.0.0.1:2379 --advertise-client-urls http://127.0.0.1:2379 \
    --listen-peer-urls http://127.0.0.1:2380 --initial-advertise-peer-urls http://127.0.0.1:2380 \
    --initial-cluster default=http://127.0.0.1:2380 2>etcd.log &
for id in a b c; do
    "$tenure" node --id "$id" --data-dir "$id" --insecure-listen --peers a=a.test:7401,b=b.test:7402,c=c.test:7403 &
done
for scheme in tenure etcd redis zk postgres; do
    "$tenure" leader web --url "$scheme://a.test:1" --timeout 500ms 2>&1 | tee -a errors | grep 'DNS lookup' ||
        { cat errors; exit 1; }
done
"$tenure" cluster status --url tenure://127.0.0.1:7401 --wait 60s
clients=()
for url in tenure://a.test:7401,b.test:7402 etcd://a.test redis://a.test; do
    "$tenure" ls --url "$url" &
    clients+=($!)
done
for client in "${clients[@]}"; do wait "$client"; done
