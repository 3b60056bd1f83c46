"""Runs a program under a Linux kernel with its SMB client (cifs.ko), started in user mode on this host.

The kernel is Debian's package user-mode-linux, or the one that LINUX_UML names. The program runs as root inside and sees
this host's files, read-only but for /tmp, /run and /mnt, which are its own. It reaches servers on this host's loopback
addresses under the same addresses and ports."""
import argparse
import os
import pathlib
import shlex
import shutil
import signal
import string
import subprocess
import sys
import tempfile
import time

# The link between this host and the kernel, from the range that is kept for tests (RFC 2544).
LINK = "198.18.251"
# What the link is called, before the number of the process that made it and a letter.
TAP = "hflinux"
# Programs, and the Debian packages that have them.
NEEDED = {"mount.cifs": "cifs-utils", "modprobe": "kmod", "ip": "iproute2"}
POLL = 0.05
ROOT = pathlib.Path(__file__).resolve().parents[2]

INIT = """#!/bin/bash
export PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin HOME=/tmp LC_ALL=C.UTF-8
mount -t proc proc /proc
mount -t sysfs sys /sys
for own in /run /mnt /tmp; do mount -t tmpfs own $own; done
mkdir -p /dev/shm /run/modules/usr/lib /run/share
mount -t hostfs none /run/share -o {share}
# This repository, which may lie below /tmp.
mkdir -p {root}
mount -t hostfs none {root} -o ro,{root}
ln -s usr/lib /run/modules/lib
ln -s {modules} /run/modules/usr/lib/modules
printf '#!/bin/sh\\nexec /sbin/modprobe -d /run/modules "$@"\\n' >/run/modprobe
chmod +x /run/modprobe
echo /run/modprobe >/proc/sys/kernel/modprobe
/run/modprobe cifs
{network}
{job} >/run/share/output 2>&1 </dev/null
echo $? >/run/share/status.new
umount -a -t cifs
mv /run/share/status.new /run/share/status
sync
echo o >/proc/sysrq-trigger
sleep 9
"""

# Loopback addresses lead to this host, but for the one that stays on the client's own loopback interface.
LOOPBACK = """ip addr add 127.0.0.255/32 dev lo
ip link set lo up
ip addr del 127.0.0.1/8 dev lo
echo 1 >/proc/sys/net/ipv4/conf/all/route_localnet
ip addr add {link}.{client}/31 dev vec0
ip link set vec0 up
ip route add 127.0.0.0/24 via {link}.{host} dev vec0 src {link}.{client}"""


def kernel():
    """The user-mode kernel, or None."""
    found = os.environ.get("LINUX_UML") or shutil.which("linux.uml")
    return pathlib.Path(found).resolve() if found else None


def lacks(also=None):
    """What this host lacks for a kernel client and for its programs, in words; None if nothing."""
    if os.geteuid() != 0:
        return "it takes root"
    if not kernel():
        return "there is no linux.uml (Debian: user-mode-linux)"
    if not os.path.exists("/dev/net/tun"):
        return "there is no /dev/net/tun"
    for program, package in (NEEDED | (also or {})).items():
        if not shutil.which(program, path="/usr/sbin:/sbin:" + os.environ["PATH"]):
            return f"there is no {program} (Debian: {package})"
    return None


def ip(*words):
    return subprocess.run(["ip", *words], check=True, stdout=subprocess.PIPE, text=True).stdout


def kernel_environment(directory):
    """The environment of the kernel's process. On processors with AMX, it preloads pad_xstate.c, built in `directory`."""
    if "amx_tile" not in pathlib.Path("/proc/cpuinfo").read_text():
        return os.environ
    library = directory / "pad_xstate.so"
    source = ROOT / "server/chaos/src/mount/pad_xstate.c"
    subprocess.run(["cc", "-O2", "-shared", "-fPIC", "-o", library, source, "-ldl"], check=True)
    return os.environ | {"LD_PRELOAD": str(library)}


def remove_leftovers():
    """Removes the links of clients whose process was killed."""
    for link in os.listdir("/sys/class/net"):
        pid = link.removeprefix(TAP).rstrip(string.ascii_lowercase)
        if link.startswith(TAP) and not os.path.exists(f"/proc/{pid}"):
            ip("link", "delete", link)


class LinuxClient:
    """A kernel that runs one program, as long as the block lasts."""

    def __init__(self, *job, memory="512M"):
        self.job, self.memory = job, memory
        self.dir = pathlib.Path(tempfile.mkdtemp(prefix="holdfast-linux-client-", dir="/tmp"))
        self.printed = 0
        self.process = None
        self.tap = None

    def __enter__(self):
        try:
            self.start()
            return self
        except BaseException:
            self.__exit__()
            raise

    def connect(self):
        """Makes the link `self.tap`. Returns the commands that set up the client's end."""
        remove_leftovers()
        used = ip("-oneline", "-4", "addr", "show")
        host = next(number for number in range(0, 256, 2) if f" {LINK}.{number}/" not in used)
        tap, client = f"{TAP}{os.getpid()}{string.ascii_lowercase[host // 2 % 26]}", host + 1
        ip("tuntap", "add", tap, "mode", "tap")
        self.tap = tap
        pathlib.Path(f"/proc/sys/net/ipv4/conf/{tap}/route_localnet").write_text("1")
        ip("addr", "add", f"{LINK}.{host}/31", "dev", tap)
        ip("link", "set", tap, "up")
        return LOOPBACK.format(link=LINK, host=host, client=client)

    def kernel(self):
        return kernel()

    def start(self):
        network = self.connect()
        tap = self.tap
        (self.dir / "output").touch()
        init = self.dir / "init"
        init.write_text(INIT.format(
            share=self.dir, root=ROOT, modules=self.kernel().parents[1] / "lib" / "uml" / "modules",
            network=network,
            job=" ".join(shlex.quote(str(word)) for word in self.job),
        ))
        init.chmod(0o755)
        command = [
            # However this process ends, the kernel ends with it.
            "setpriv", "--pdeathsig", "KILL",
            self.kernel(), f"mem={self.memory}", f"umid={tap}", f"uml_dir={self.dir}",
            "root=/dev/root", "rootfstype=hostfs", "rootflags=/", "ro", f"init={init}",
            f"vec0:transport=tap,ifname={tap},depth=128,gro=1", "con=null", "con0=null,fd:1",
            # That benchmark takes half of the kernel's boot.
            "initcall_blacklist=raid6_select_algo",
            # Kernels from 6.16 on start programs much faster with this. Older ones ignore it.
            "seccomp=on",
        ]
        with (self.dir / "console").open("ab") as console:
            self.process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=console, stderr=subprocess.STDOUT, start_new_session=True,
                env=kernel_environment(self.dir),
            )

    def forward(self):
        """Prints what the program has printed since the last time."""
        with open(self.dir / "output", errors="replace") as output:
            output.seek(self.printed)
            print(output.read(), end="", flush=True)
            self.printed = output.tell()

    def wait(self, seconds):
        """Forwards the program's output until it ends; returns its exit status."""
        deadline = time.monotonic() + seconds
        status = self.dir / "status"
        while not status.exists():
            ended = self.process.poll() is not None
            if ended and not status.exists() or time.monotonic() > deadline:
                self.forward()
                console = (self.dir / "console").read_text(errors="replace").splitlines()
                raise AssertionError(
                    f"the Linux client {'ended' if ended else 'took too long'}; its console:\n"
                    + "\n".join(console[-30:])
                )
            self.forward()
            time.sleep(POLL)
        self.forward()
        return int(status.read_text())

    def __exit__(self, *_):
        if self.process and self.process.poll() is None:
            os.killpg(self.process.pid, 9)
            self.process.wait()
        if self.tap:
            ip("link", "delete", self.tap)
        shutil.rmtree(self.dir, ignore_errors=True)


def main():
    arguments = argparse.ArgumentParser(description=__doc__)
    arguments.add_argument("--timeout", type=float, default=300, metavar="SECONDS")
    arguments.add_argument("--memory", default="512M")
    arguments.add_argument("program", nargs=argparse.REMAINDER, help="with its arguments; by its full path")
    asked = arguments.parse_args()
    if lacking := lacks():
        sys.exit(f"no Linux client can run here: {lacking}")
    # Whoever ends this program wants the kernel and its link to end as well.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    with LinuxClient(*asked.program, memory=asked.memory) as client:
        sys.exit(client.wait(asked.timeout))


if __name__ == "__main__":
    main()
