#!/bin/bash
# Runs the image as a container engine would: the program is PID 1, runs as a user without a passwd entry, and
# can write only to its volume.
#
#   try.sh ROOT     ROOT: the image's root file system
#
# Needs root.
set -euo pipefail
root=$(realpath "$1")
begin='
mount --bind "$0" "$0"
mount -t tmpfs -o mode=1777 tmpfs "$0/data"
mount -o remount,bind,ro "$0"
ip link set lo up
exec env -i HOME=/tmp PATH=/usr/sbin:/usr/bin:/sbin:/bin chroot --userspec=12345:12345 "$0" /tenure node --id n1 --data-dir /data
'
engine=
end() {
    if [ -n "$engine" ]; then kill -KILL "$engine" 2>/dev/null || true; fi
}
trap end EXIT
unshare --pid --fork --mount --net --ipc --uts --kill-child sh -ec "$begin" "$root" </dev/null &
engine=$!
ask() {
    local first
    first=$(pgrep -P "$engine") && nsenter -t "$first" --all --root --wd /tenure "$@"
}
for try in $(seq 100); do
    if ask cluster status --url tenure://127.0.0.1:7400 >/dev/null 2>&1; then break; fi
    [ "$try" -lt 100 ] || { ask cluster status --url tenure://127.0.0.1:7400; exit 1; }
    sleep 0.1
done
kill -TERM "$(pgrep -P "$engine")"
wait "$engine" || { echo "it ended with $?"; exit 1; }
engine=
