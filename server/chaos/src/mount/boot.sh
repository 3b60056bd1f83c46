# Starts the user-mode kernel. Runs in a network namespace of its own, so that the host's network stays as it is.
set -e
work=$1 kernel=$2 holdfast=$3
. "$work/settings"
ip tuntap add tap0 mode tap
ip address add "$server/31" dev tap0
ip link set tap0 up
"$holdfast" pass-listener "$work/socket"
[ ! -e "$work/../pad_xstate.so" ] || export LD_PRELOAD="$work/../pad_xstate.so"
# In a user namespace, `mount` is a set-user-id program of nobody. The guest's root must not become that user.
exec setpriv --pdeathsig KILL "$kernel" mem=2G umid=kernel "uml_dir=$work" quiet con=null con0=null,fd:1 \
    root=/dev/root rootfstype=hostfs rootflags=/ rw vec0:transport=tap,ifname=tap0,depth=128,gro=1 \
    "init=$(command -v setpriv)" -- --no-new-privs /bin/sh "$work/init.sh" "$work"
