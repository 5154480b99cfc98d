#!/bin/bash
# Tests the package on a minimal Debian system that runs its own systemd in namespaces:
# install, start, elect, kill, upgrade, remove, purge.
#
#   try.sh tenure_VERSION_amd64.deb DIRECTORY     DIRECTORY: where the Debian system is cached
#
# Needs root, debootstrap and cgroup v2.
set -euo pipefail
package=$(realpath "$1")
mkdir -p "$2"
base=$(realpath "$2")
if [ ! -e "$base/ready" ]; then
    rm -rf "$base/root"
    debootstrap --variant=minbase --include=adduser,systemd,iproute2 bookworm "$base/root" >"$base/log" ||
        { tail -5 "$base/log"; exit 1; }
    touch "$base/ready"
fi

groups=$(awk '$3 == "cgroup2" { print $2; exit }' /proc/mounts)
group=$groups/tenure-try-$$
work=$(mktemp -d /tmp/tenure-try-XXXXXX)
system=
end() {
    if [ -n "$system" ]; then
        kill -KILL "$system" 2>/dev/null || true
        { wait "$system"; } 2>/dev/null || true
    fi
    while [ -d "$group" ]; do
        find "$group" -depth -type d -exec rmdir {} + 2>/dev/null || sleep 0.1
    done
    umount "$work/bare" "$work"
    rmdir "$work"
}
# Install into an overlay, so that the cached system stays clean.
mount -t tmpfs tmpfs "$work"
mkdir "$work/bare" "$work/upper" "$work/work"
mount -t overlay overlay -o "lowerdir=$base/root,upperdir=$work/upper,workdir=$work/work" "$work/bare"
trap end EXIT

mkdir "$group"
boot='
cd "$0"
mount -t proc proc proc
mount -t sysfs -o ro sysfs sys
mount -t cgroup2 cgroup2 sys/fs/cgroup
for dir in run tmp; do mount -t tmpfs tmpfs $dir; done
mount -t tmpfs -o mode=755 tmpfs dev
mkdir dev/pts dev/shm
for device in null zero full random urandom tty; do
    touch dev/$device
    mount --bind /dev/$device dev/$device
done
mount -t devpts -o newinstance,ptmxmode=0666 devpts dev/pts
ln -s pts/ptmx dev/ptmx
ln -s /proc/self/fd dev/fd
hostname bare
ip link set lo up
exec env -i container=try PATH=/usr/sbin:/usr/bin:/sbin:/bin chroot . /lib/systemd/systemd
'
(
    echo $BASHPID >"$group/cgroup.procs"
    exec unshare --pid --fork --mount --uts --ipc --net --cgroup --kill-child --propagation private \
        sh -ec "$boot" "$work/bare" >"$base/boot.log" 2>&1 </dev/null
) &
system=$!
there() {
    local first
    first=$(pgrep -P "$system") && nsenter -t "$first" -a -r env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin \
        HOME=/root TENURE_URL=tenure://127.0.0.1:7400 "$@"
}
until_it_does() {
    for _ in $(seq 300); do there "$@" >/dev/null 2>&1 && return; sleep 0.1; done
    echo "no success: $*"
    there "$@" || true
    there journalctl --no-pager --lines=40 || true
    tail -5 "$base/boot.log"
    exit 1
}
token() { there tenure leader job --json 2>/dev/null | sed -n 's/.*"token":\([0-9]*\).*/\1/p'; }
# Waits for a leader with a token higher than the given one.
leads_after() {
    local now
    for _ in $(seq 300); do
        now=$(token) || true
        if [ "${now:-0}" -gt "$1" ]; then echo "$now"; return; fi
        sleep 0.1
    done
    echo "nobody leads after token $1" >&2
    there journalctl --no-pager --lines=40 >&2 || true
    return 1
}
until_it_does systemctl show-environment

echo "    install"
cp "$package" "$work/bare/one.deb"
there dpkg --install /one.deb >/dev/null
there test -s /usr/share/man/man1/tenure-run.1.gz

echo "    start, elect"
there systemctl enable --now tenure-node
until_it_does tenure cluster status
cat >"$work/bare/etc/tenure/run/job" <<'SETTINGS'
TENURE_URL=tenure://127.0.0.1:7400
COMMAND=/bin/sleep 1000
OPTIONS=--ttl 1s --stop-timeout 300ms
SETTINGS
until_it_does systemctl enable --now tenure-run@job
first=$(leads_after 0)

echo "    kill"
there systemctl kill --signal=KILL tenure-node tenure-run@job
second=$(leads_after "$first")

echo "    upgrade"
dpkg-deb --raw-extract "$package" "$work/bare/next"
sed -i 's/^Version: .*/&+next/' "$work/bare/next/DEBIAN/control"
dpkg-deb --root-owner-group -Znone --build "$work/bare/next" "$work/bare/two.deb" >/dev/null
before=$(there systemctl show --value --property=MainPID tenure-node)
there dpkg --install /two.deb >/dev/null
after=$(there systemctl show --value --property=MainPID tenure-node)
[ "$before" != "$after" ] || { echo "the old program goes on"; exit 1; }
leads_after "$((second - 1))" >/dev/null
there tenure history job --json | grep -q "\"token\":${first}[,}]" || { echo "it forgot token $first"; exit 1; }

echo "    remove, purge"
there dpkg --remove tenure >/dev/null
if there sh -c 'readlink /proc/[0-9]*/exe' | grep tenure; then echo "it still runs"; exit 1; fi
if there find /etc/systemd/system -name 'tenure-*' | grep .; then echo "it would start again"; exit 1; fi
there test -d /var/lib/tenure/node
there mount --bind /var/lib/tenure /var/lib/tenure
there dpkg --purge tenure >/dev/null
there umount /var/lib/tenure
if ! there rmdir /var/lib/tenure || there getent passwd tenure; then echo "something is left"; exit 1; fi
echo "    the package does what it should"
