# The first process of the user-mode kernel. Its root file system is that of the host.
work=$1
. "$work/settings"
mount -n -t proc proc /proc
mount -n -t sysfs sysfs /sys
mkdir -p /dev/shm
ln -s /proc/self/fd /dev/fd
ln -s fd/0 /dev/stdin
ln -s fd/1 /dev/stdout
ln -s fd/2 /dev/stderr
# The kernel loads its ciphers on demand. The work directory may not allow programs.
printf '#!/bin/sh\nexec %s -d %s "$@"\n' "$(command -v modprobe)" "$work/.." >/dev/modprobe
chmod +x /dev/modprobe
echo /dev/modprobe >/proc/sys/kernel/modprobe
ip link set lo up
ip address add "$client/31" dev vec0
ip link set vec0 up
sh "$work/session.sh" "$work"
sync
echo o >/proc/sysrq-trigger
sleep 60
