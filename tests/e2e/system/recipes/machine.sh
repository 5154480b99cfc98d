#!/bin/sh
# Boots one machine of machines.rs, from inside the switch: machine.sh NAME NUMBER
# DIR is the test's directory, TENURE the binary, and GROUP the cgroup of all machines.
set -eu
name=$1 number=$2

if [ $$ != 1 ]; then
    # A replacement machine takes over its predecessor's network link.
    if [ ! -e "/run/netns/$name" ]; then
        ip netns add "$name"
        ip link add "$name" type veth peer name eth0 netns "$name"
        ip -n "$name" address add "10.0.0.$number/24" dev eth0
        ip -n "$name" link set eth0 up
        ip -n "$name" link set lo up
    fi
    ip link set "$name" master br0 up
    echo $$ >"$(mktemp -d -p "$GROUP")/cgroup.procs"
    exec nsenter --net="/run/netns/$name" \
        unshare --mount --uts --ipc --pid --fork --kill-child --mount-proc --cgroup sh "$0" "$@"
fi

# The machine sees the host's programs, and writes only to its own tmpfs.
mount -t tmpfs -o mode=755 none /run
for dir in etc usr var; do
    mkdir -p /run/disk/$dir /run/disk/$dir.work
    mount -t overlay none -o lowerdir=/$dir,upperdir=/run/disk/$dir,workdir=/run/disk/$dir.work /$dir
done
touch /usr/lib/tenure-under-test
mount --bind "$TENURE" /usr/lib/tenure-under-test
mount --bind "$DIR" /srv
mount -t tmpfs none /tmp
mount -t tmpfs -o mode=700 none ~root
mount -t cgroup2 none /sys/fs/cgroup
mount --bind /dev/null /dev/console
mount --bind -o ro /proc/sys /proc/sys
cat /proc/sys/kernel/random/uuid >/run/boot_id
mount --bind /run/boot_id /proc/sys/kernel/random/boot_id
echo "$name" >/etc/hostname
cp /srv/hosts /etc/hosts

# Start none of the host's services, except those that the documented recipe uses.
cp /lib/systemd/system/cron.service /lib/systemd/system/prometheus.service /run/disk
for dir in /lib/systemd/system /lib/systemd/system-generators /etc/systemd/system /etc/cron.d /var/spool/cron/crontabs; do
    mount -t tmpfs -o mode=755 none $dir
done
: >/etc/crontab
cd /etc/systemd/system
cp /run/disk/*.service .
for target in basic sysinit shutdown; do echo '[Unit]' >$target.target; done
printf '[Unit]\nWants=ssh.service\n' >multi-user.target
mkdir service.d
printf '[Service]\nStandardOutput=append:/srv/log\n' >service.d/log.conf

mkdir -m 700 ~root/.ssh
cp /srv/key ~root/.ssh/id_ed25519
cp /srv/key.pub ~root/.ssh/authorized_keys
printf 'StrictHostKeyChecking no\nUserKnownHostsFile /dev/null\nLogLevel error\n' >~root/.ssh/config
dropbearkey -t ed25519 -f /run/host-key >/dev/null 2>&1
printf '[Service]\nExecStart=/usr/sbin/dropbear -F -s -r /run/host-key\n' >ssh.service

exec env -i container=test /lib/systemd/systemd --system --unit=multi-user.target
