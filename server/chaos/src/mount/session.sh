# Mounts the share, runs the command, and unmounts. Runs in a mount namespace or kernel of its own, which ends with it.
# Files in the work directory $1 signal the steps, because a user-mode kernel shares nothing else with its host.
work=$1
. "$work/settings"
if ! mount -n -i -t cifs "$unc" "$work/mount" -o "$options"; then
    dmesg | grep -i cifs | tail -n 3
    exit 1
fi
: >"$work/mounted"
until [ -e "$work/start" ]; do sleep 0.02; done
sh "$work/command" >"$work/output" 2>&1 </dev/null
echo $? >"$work/status"
# A process that the command has left behind may keep the mount busy.
umount -n "$work/mount" || sync -f "$work/mount"
