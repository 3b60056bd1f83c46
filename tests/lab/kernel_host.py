"""A lab host whose programs run in a user-mode Linux kernel, and so use that kernel's file system clients."""

import contextlib
import pathlib
import shlex
import signal
import socket
import sys

from lab_site import TESTS, LabHost, LabSite

sys.path.insert(0, str(TESTS / "linux_client"))

import remote_command
from hosts import ROOT, run, unit, until
from linux_client import LinuxClient

MEMORY = "1536M"
BOOT_LIMIT = 240
SMB_PORT = 445
REMOTE_COMMAND = [sys.executable, "-S", remote_command.__file__]
GUEST_LOG_DIRECTORY = pathlib.Path("/run/logs")
NODE_PID_FILE = "/run/node.pid"

# Runs in the kernel. The root file system is that of the host's namespaces, so that `Host.file` still works.
BOOT_SCRIPT = """
set -e
root=/mnt/root
mkdir $root {guest_logs} /run/first-root
mount -t hostfs none $root -o /proc/{init}/root/.
mount -t hostfs none {guest_logs} -o {logs}
for directory in /proc /sys /dev /run; do mount --rbind $directory $root$directory; done
for directory in /tmp /mnt; do mount -t tmpfs tmpfs $root$directory; done
mkdir -p $root{repository}
mount --bind {repository} $root{repository}
# A sync on hostfs would stop the whole kernel until the disk has answered.
mount -t tmpfs -o mode=700 tmpfs $root/var/lib/holdfast
# A copy, so that the program can be rebuilt while the lab runs.
cp $root/usr/bin/holdfast /tmp/holdfast
mount --bind /tmp/holdfast $root/usr/bin/holdfast
echo {name} >/proc/sys/kernel/hostname
ip -batch - <<END
address flush dev vec0
link set vec0 down
link set vec0 name eth0 address 02:00:00:00:00:{number:02x}
link set eth0 up
address add {address}/24 dev eth0
address add 127.0.0.1/8 dev lo
END
# Unlike chroot, this also applies to the programs that the kernel starts.
pivot_root $root $root/run/first-root
cd /
: >/run/share/booted
PYTHONDONTWRITEBYTECODE=1 exec {remote_command} --listen {address}
"""

PRIVILEGES_SCRIPT = """
ulimit -e {nice_limit}
install -o {user} -m 644 /dev/null {pid_file}
[ -p /run/silent.fifo ] || mkfifo -m 666 /run/silent.fifo
exec setpriv --reuid={user} --regid={user} --init-groups --no-new-privs \
    --inh-caps={capabilities} --ambient-caps={capabilities} bash -c {supervisor}
"""

# As with systemd, a restart executes no other program: each would take 0.1 s in these kernels.
SUPERVISOR_SCRIPT = """
while true; do
    {command} &
    echo $! >{pid_file}
    wait $!
    status=$?
    now=$EPOCHREALTIME
    TZ=UTC printf '%(%FT%T)T.%sZ lab: the node has exited with %s\\n' ${{now%.*}} ${{now#*.}} $status
    [ $status != {final_status} ] || break
    read -t {restart_delay} <>/run/silent.fifo
done
"""


def accepts_connections(address: str, port: int, timeout: float = 5) -> bool:
    with contextlib.suppress(OSError), socket.create_connection((address, port), timeout=timeout):
        return True
    return False


class KernelService:
    """Runs the node with the user, capabilities and restarts of its unit, but without the unit's watchdog."""

    def __init__(self, host: "KernelHost") -> None:
        self.host = host

    def start(self) -> None:
        settings = unit(self.host)
        capabilities = settings["AmbientCapabilities"].lower().split()
        supervisor = SUPERVISOR_SCRIPT.format(
            command=settings["ExecStart"],
            pid_file=NODE_PID_FILE,
            final_status=settings["RestartPreventExitStatus"],
            restart_delay=settings["RestartSec"],
        )
        script = PRIVILEGES_SCRIPT.format(
            nice_limit=20 - int(settings["LimitNICE"]),
            user=settings["User"],
            capabilities=",".join(name.replace("cap_", "+") for name in capabilities),
            pid_file=NODE_PID_FILE,
            supervisor=shlex.quote(supervisor),
        )
        self.host.start_daemon("log", "bash", "-c", script)

    def signal(self, number: signal.Signals) -> None:
        self.host.signal_process(NODE_PID_FILE, number)

    def kill(self) -> None:
        """Ends the node without a drain, and does not restart it."""
        self.host.signal_daemon("log", signal.SIGKILL)
        self.signal(signal.SIGKILL)

    def wait(self, limit: float) -> None:
        until(f"{self.host.name} listens", lambda: accepts_connections(self.host.address, SMB_PORT), limit)


class KernelHost(LabHost):
    """Writes its logs straight to the directory `logs`, if there is one. The faults of `LabHost` do not apply."""

    def __init__(self, site: LabSite, number: int, logs: pathlib.Path | None) -> None:
        self.logs = logs
        self.created_logs: set[pathlib.Path] = set()
        self.cleanup = contextlib.ExitStack()
        super().__init__(site, number)
        site.hosts[number] = self
        self.start_kernel()
        self.await_kernel()

    def start_kernel(self) -> None:
        console = self.create_log("console")
        script = BOOT_SCRIPT.format(
            init=self.init,
            logs=shlex.quote(str(console.parent)),
            guest_logs=GUEST_LOG_DIRECTORY,
            repository=shlex.quote(str(ROOT)),
            name=self.name,
            number=self.number,
            address=self.address,
            remote_command=shlex.join(REMOTE_COMMAND),
        )
        self.kernel = LinuxClient("bash", "-c", script, memory=MEMORY)
        (self.kernel.dir / "console").symlink_to(console)
        self.cleanup.enter_context(self.kernel)

    def await_kernel(self) -> None:
        kernel = self.kernel

        def has_booted() -> bool:
            if kernel.process.poll() is not None:
                raise AssertionError(f"the kernel of {self.name} has ended: {(kernel.dir / 'output').read_text()}")
            return (kernel.dir / "booted").exists()

        until(f"the kernel of {self.name} boots", has_booted, BOOT_LIMIT)
        self.connect_to_switch(kernel)
        until(f"{self.name} takes commands", lambda: accepts_connections(self.address, remote_command.PORT), BOOT_LIMIT)

    def connect_to_switch(self, kernel: LinuxClient) -> None:
        """Replaces the link of the host's network namespace by the kernel's, which the kernel must have opened."""
        run("ip", "-n", "switch", "link", "delete", self.name)
        run("ip", "link", "set", kernel.tap, "netns", "switch", "name", self.name)
        # The link now ends with the switch.
        kernel.tap = None
        run("ip", "-n", "switch", "link", "set", self.name, "master", "lan", "up")

    def log_path(self, name: str) -> pathlib.Path:
        """Named as `LabSite.save_logs` or `LabHost.log_files` expects."""
        return self.logs / f"{self.name}-{name}.txt" if self.logs else self.folder / f"{name}.log"

    def create_log(self, name: str) -> pathlib.Path:
        """Empties what an earlier run has left, but keeps what this host has logged before a restart."""
        path = self.log_path(name)
        if path not in self.created_logs:
            path.write_text("")
            self.created_logs.add(path)
        return path

    def inside(self, *words: object) -> list[str]:
        return [*REMOTE_COMMAND, self.address, *map(str, words)]

    def start_daemon(self, name: str, *command: str) -> None:
        log = GUEST_LOG_DIRECTORY / self.create_log(pathlib.Path(name).stem).name
        self.run(f"setsid {shlex.join(command)} </dev/null >>{log} 2>&1 & echo $! >/run/{name}.pid")

    def signal_daemon(self, name: str, number: signal.Signals) -> None:
        self.signal_process(f"/run/{name}.pid", number)

    def signal_process(self, pid_file: str, number: signal.Signals) -> None:
        self.run(f"read pid <{pid_file} && kill -{number.value} $pid")

    def start(self) -> None:
        self.service = KernelService(self)
        self.service.start()

    def power_off(self) -> None:
        self.service = None
        self.cleanup.close()
        super().power_off()
