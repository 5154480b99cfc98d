#!/bin/bash
# Tests the package on a minimal Debian system that runs its own systemd in namespaces:
# install, start, elect, kill, upgrade, remove, purge; then the manual's units through an upgrade from 0.1.4 and a reboot.
#
#   try.sh tenure_VERSION_amd64.deb DIRECTORY     DIRECTORY: where the Debian system is cached
#
# Needs root, debootstrap, cgroup v2 and the repository's history.
set -euo pipefail
package=$(realpath "$1")
repository=$(realpath "$(dirname "$0")/../..")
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
remove_group() {
    while [ -d "$group" ]; do
        find "$group" -depth -type d -exec rmdir {} + 2>/dev/null || sleep 0.1
    done
}
end() {
    if [ -n "$system" ]; then
        kill -KILL "$system" 2>/dev/null || true
        { wait "$system"; } 2>/dev/null || true
    fi
    remove_group
    umount "$work/bare" "$work"
    rmdir "$work"
}
# Install into an overlay, so that the cached system stays clean.
mount -t tmpfs tmpfs "$work"
mkdir "$work/bare" "$work/upper" "$work/work"
mount -t overlay overlay -o "lowerdir=$base/root,upperdir=$work/upper,workdir=$work/work" "$work/bare"
trap end EXIT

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
ip link add eth0 up type veth peer name wire
ip link set wire up
ip address add 10.0.0.1/24 dev eth0
exec env -i container=try PATH=/usr/sbin:/usr/bin:/sbin:/bin chroot . /lib/systemd/systemd
'
power_on() {
    mkdir "$group"
    (
        echo $BASHPID >"$group/cgroup.procs"
        exec unshare --pid --fork --mount --uts --ipc --net --cgroup --kill-child --propagation private \
            sh -ec "$boot" "$work/bare" >"$base/boot.log" 2>&1 </dev/null
    ) &
    system=$!
    until_it_does systemctl show-environment
}
url=tenure://127.0.0.1:7400
there() {
    local first
    first=$(pgrep -P "$system") && nsenter -t "$first" -a -r -w env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin \
        HOME=/root ${url:+"TENURE_URL=$url"} "$@"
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
power_on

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

echo "    0.1.4's units: a node, a service as tenure, one as app, and an address"
rm -r "$work/bare/two.deb" "$work/bare/etc/tenure/run/job"
for file in systemd/tenure-{node,run@,address@}.service debian/{postinst,prerm,postrm}; do
    target=${file/#systemd/usr/lib/systemd/system}
    git -C "$repository" show "64b7e328:packaging/$file" >"$work/bare/next/${target/#debian/DEBIAN}"
done
sed -i 's/^Version: .*/Version: 0.1.4/' "$work/bare/next/DEBIAN/control"
dpkg-deb --root-owner-group -Znone --build "$work/bare/next" "$work/bare/old.deb" >/dev/null
there dpkg --install /old.deb >/dev/null
url=
# manual PAGE TEXT: the code block that contains the text.
manual() {
    awk -v text="$2" 'BEGIN { RS = "```" } NR % 2 == 0 && index($0, text) { sub(/^[^\n]*\n/, ""); printf "%s", $0; found = 1; exit }
        END { exit !found }' "$repository/docs/$1.md"
}
there sh -e <<'SETUP'
cd /root
{ tenure -q certs init; tenure -q certs issue bare; tenure -q certs issue --client app; } >/dev/null
install -D -o tenure -m 600 -t /etc/tenure/certs certs/bare/*
install -D -o tenure -m 600 -t /etc/tenure/client certs/app/*
printf '%s\n' TENURE_PEERS=bare=10.0.0.1:7400 TENURE_CERTS=/etc/tenure/certs >/etc/default/tenure-node
printf '%s\n' TENURE_URL=tenure://10.0.0.1:7400 TENURE_CERTS=/etc/tenure/client >/etc/tenure/client.env
cat >/usr/local/bin/serve <<'PROGRAM'
#!/bin/sh
while sleep 0.1; do echo "$TENURE_TOKEN" | tee -a "$HOME/$1.home" >>"$STATE_DIRECTORY/$1.state"; done
PROGRAM
chmod 755 /usr/local/bin/serve
for name in job web; do printf '%s\n' OPTIONS=--forever "COMMAND=/usr/local/bin/serve $name" >/etc/tenure/run/$name; done
echo ADDRESS=10.0.0.5/24@eth0 >/etc/tenure/address/vip
adduser --system --group --quiet app
chgrp app /etc/tenure/client/* && chmod 640 /etc/tenure/client/*
mkdir /etc/systemd/system/tenure-run@web.service.d
printf '%s\n' '[Service]' User=app Group=app >/etc/systemd/system/tenure-run@web.service.d/override.conf
SETUP
has_address() { until_it_does sh -c "ip -o address show dev eth0 | grep -F ' $1/24'"; }
# Waits until the current leader of an election writes to these files.
writes() {
    for file in "${@:2}"; do
        # shellcheck disable=SC2016
        until_it_does sh -c 'tenure leader "$0" --json | grep "\"token\":$(tail -n 1 "$1")[,}]"' "$1" "$file"
    done
}
node_owns_its_data() {
    if there find /var/lib/tenure ! -user tenure | grep .; then echo "the node has lost its files"; exit 1; fi
}
there systemctl --quiet enable --now tenure-node
there systemctl --quiet enable --now tenure-run@job tenure-address@vip
writes job /var/lib/tenure/job.{home,state}
has_address 10.0.0.5
first=$(token)
remembered=/var/lib/tenure/.local/state/tenure/clusters/10.0.0.1:7400
cluster=$(there cat $remembered)
there systemctl --quiet enable --now tenure-run@web
writes web /var/lib/tenure/web.state
[ "$(there stat -c %U /var/lib/tenure/node)" = app ] || { echo "0.1.4 should have given the node's data to app"; exit 1; }

echo "    upgrade from 0.1.4"
there dpkg --install /one.deb >/dev/null 2>"$work/notices"
grep -q "tenure-run@web can no longer write" "$work/notices" || { echo "no notice about app's files"; exit 1; }
until_it_does tenure cluster status
{ manual three-machines User=app; manual address AmbientCapabilities; } \
    >"$work/bare/etc/systemd/system/tenure-run@web.service.d/override.conf"
manual address /etc/tenure/run/web | sed 's/10.0.0.5/10.0.0.6/; s/serve$/& web/' >"$work/bare/etc/tenure/run/web"
there systemctl daemon-reload
there systemctl restart tenure-run@job tenure-address@vip tenure-run@web
everything_works() {
    writes job /var/lib/tenure/job.{home,state}
    writes web /var/lib/tenure-run/web/web.{home,state}
    until_it_does tenure leader vip
    has_address 10.0.0.1
    has_address 10.0.0.5
    has_address 10.0.0.6
    node_owns_its_data
    [ "$(there head -n 1 /var/lib/tenure/job.state)" = "$first" ] || { echo "the service lost its data"; exit 1; }
    there tenure history job --json | grep -q "\"token\":${first}[,}]" || { echo "it forgot token $first"; exit 1; }
    for file in $remembered "${remembered/tenure/tenure-run/web}"; do
        [ "$(there cat "$file")" = "$cluster" ] || { echo "$file does not remember the cluster"; exit 1; }
    done
}
everything_works
there systemctl restart tenure-node
everything_works

echo "    reboot"
before=$(token)
there systemctl --no-block start poweroff.target
wait "$system" || true
remove_group
power_on
leads_after "$before" >/dev/null
everything_works

echo "    backup, restore"
before=$(token)
there mkdir /backups
there sh -c "$(manual recovery 'cluster restore' | grep 'cluster backup')" 2>/dev/null
there systemctl stop tenure-node
there mv /var/lib/tenure/node /backups/aside
there sh -c "$(manual recovery 'cluster restore' | sed -n 's/host1/bare/; s/15s/5s/; s/cluster restore/& --yes/p')"
there systemctl start tenure-node
there systemctl restart tenure-run@job
leads_after "$before" >/dev/null
there tenure history job --json | grep -q "\"token\":${first}[,}]" || { echo "the node ignores the backup"; exit 1; }

echo "    an address under the name of a service"
there cp /etc/tenure/address/vip /etc/tenure/address/web
there systemctl stop tenure-address@vip
there systemctl start tenure-address@web
until_it_does sh -c 'journalctl --unit tenure-address@web | grep "only one of them"'
there dpkg --install /one.deb 2>&1 | grep "tenure-address@web contend" >/dev/null || { echo "dpkg reports no clash"; exit 1; }

echo "    a service without a node or a home"
there systemctl stop tenure-node tenure-run@job tenure-run@web tenure-address@web
there rm -r /var/lib/tenure
there sh -c 'echo TENURE_URL=file:///var/lib/tenure/elections >>/etc/tenure/run/job'
there systemctl start tenure-run@job
until_it_does test -s /var/lib/tenure/job.home

there dpkg --purge tenure >/dev/null 2>&1
if there find /var/lib /etc/systemd/system -name 'tenure' -o -name tenure-run -o -name 'tenure-run@job*' | grep .; then
    echo "something is left"
    exit 1
fi
echo "    the package does what it should"
