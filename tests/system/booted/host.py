"""One host: a user-mode kernel with its power, its disks and a root shell."""

import contextlib
import os
import re
import shlex
import signal
import socket
import subprocess
import threading
from dataclasses import dataclass
from pathlib import Path

from linux_client import kernel_environment

from ..waiting import wait_until
from . import network, timeline
from .disk import Disk, copy_sparse
from .image import Image
from .network import Network

SHELL_PORT = 514
BOOT_LIMIT = 240
COMMAND_LIMIT = 240
# A host that waits for this machine's processor misses its leases, and is fenced.
NICENESS = -10
END_OF_COMMAND = re.compile(rb"\n#status (\d+)\n\Z")
TERMINAL_CODES = re.compile(r"\x1b(\[[0-9;?!]*[a-zA-Z]|\][^\x07\x1b]*(\x07|\x1b\\)|M)")

# Arguments: the image's tree, the directory of the disks, and the kernel's command line. The host's memory is a file
# in TMPDIR. A preloaded library lies in the tree, and has a shorter path there.
START_KERNEL = """
cd "$1"
mount --rbind /dev dev
mount --bind /proc proc
mount --bind "$2" mnt
mount -t tmpfs memory tmp
shift 2
TMPDIR=/tmp exec chroot . env LD_PRELOAD="${LD_PRELOAD#"$PWD"}" linux.uml "$@"
"""


@dataclass(frozen=True)
class Result:
    status: int
    # Both standard output and standard error.
    output: str


class Host:
    def __init__(self, number: int, image: Image, directory: Path, has_data_disk: bool) -> None:
        self.number = number
        # The id of its node, which changes when the host replaces another one.
        self.node = number
        self.name = f"host{number}"
        self.address = Network.LAN.address(number)
        self.image = image
        self.environment = kernel_environment(image.tree / "usr/lib")
        self.directory = directory
        self.system_disk = directory / f"{self.name}.system"
        self.log_disk = Disk("log", "/dev/ubdb", directory / f"{self.name}.log", self.run)
        self.data_disk = Disk("data", "/dev/ubdc", directory / f"{self.name}.data", self.run)
        # Empty, larger than the data disk, and without a mapping.
        self.spare_disk = Disk("spare", "/dev/ubdd", directory / f"{self.name}.spare", self.run, 768 << 20)
        self.disks = [self.log_disk, self.data_disk, self.spare_disk] if has_data_disk else [self.log_disk]
        self.kernel: subprocess.Popen | None = None
        self.is_frozen = False
        network.add_ports(number)

    @property
    def is_on(self) -> bool:
        return self.kernel is not None and self.kernel.poll() is None

    def power_on(self) -> None:
        """Disks that do not exist yet are made: a new system, and empty ones."""
        timeline.info("%s is turned on", self.name)
        self.end_kernel()
        if not self.system_disk.exists():
            copy_sparse(self.image.disk, self.system_disk)
        for disk in self.disks:
            disk.create_if_missing()
        launcher = ["setpriv", "--pdeathsig", "KILL", "nice", f"--adjustment={NICENESS}", "unshare", "--mount"]
        self.kernel = subprocess.Popen(
            [*launcher, "sh", "-ec", START_KERNEL, "sh", self.image.tree, self.directory, *self.command_line()],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            env=self.environment,
            start_new_session=True,
        )
        # Where the scheduler groups processes by session, a nice value counts only within that group.
        autogroup = Path(f"/proc/{self.kernel.pid}/autogroup")
        if autogroup.exists():
            autogroup.write_text(str(NICENESS))
        threading.Thread(target=self.record_console, args=(self.kernel.stdout,), daemon=True).start()

    def command_line(self) -> list[str]:
        files = [self.system_disk, *(disk.file for disk in self.disks)]
        return [
            *(f"ubd{index}=/mnt/{file.name}" for index, file in enumerate(files)),
            *(
                f"vec{index}:transport=tap,gro=1,ifname={net.port(self.number)},mac={net.mac_address(self.number)}"
                for index, net in enumerate(Network)
            ),
            *"mem=640M root=/dev/ubda rw uml_dir=/tmp con=null con0=null,fd:1 pty.legacy_count=0".split(),
            # Kernels from 6.16 on start programs much faster with this. Older ones ignore it.
            "seccomp=on",
            f"systemd.hostname={self.name}",
            # The console keeps what a power cut takes from the journal.
            "systemd.journald.forward_to_console=1",
            "systemd.show_status=0",
        ]

    def record_console(self, console) -> None:
        with console:
            for line in console:
                if text := TERMINAL_CODES.sub("", line.decode(errors="replace")).strip():
                    timeline.debug("%s| %s", self.name, text)

    def await_shell(self) -> None:
        def has_shell() -> bool:
            assert self.is_on, f"the kernel of {self.name} has ended: see its console in the timeline"
            return self.ask("true", seconds=10) is not None

        wait_until(f"{self.name} boots", has_shell, BOOT_LIMIT)

    def boot(self) -> None:
        self.power_on()
        self.await_shell()

    def cut_power(self) -> None:
        """The host loses its page cache, but nothing that has reached a disk."""
        timeline.info("%s loses power", self.name)
        self.end_kernel()

    def end_kernel(self) -> None:
        if self.is_on:
            os.killpg(self.kernel.pid, signal.SIGKILL)
            self.kernel.wait()
        # The kernel's other processes hold locks on the disks, and the ports, a moment longer.
        if self.kernel:
            wait_until(f"the processes of {self.name} end", lambda: not is_group_running(self.kernel.pid), 30, 0.1)
        self.kernel = None
        self.is_frozen = False

    def begin_shutdown(self) -> None:
        self.run("systemd-run --quiet --no-block systemctl poweroff")

    def await_power_off(self, seconds: float = 120) -> None:
        wait_until(f"{self.name} turns itself off", lambda: not self.is_on, seconds, 0.2)

    def shut_down(self) -> None:
        self.begin_shutdown()
        self.await_power_off()

    def freeze(self) -> None:
        timeline.info("%s freezes", self.name)
        os.kill(self.kernel.pid, signal.SIGSTOP)
        self.is_frozen = True

    def thaw(self) -> None:
        timeline.info("%s continues", self.name)
        os.kill(self.kernel.pid, signal.SIGCONT)
        self.is_frozen = False

    def ask(self, script: str, stdin: bytes = b"", seconds: float = COMMAND_LIMIT) -> Result | None:
        """Runs a script as root. None if the host does not answer in time."""
        request = f"(eval {shlex.quote(script)}); printf '\\n#status %d\\n' $?; exit\n".encode()
        received = b""
        try:
            with socket.create_connection((Network.CONTROL.address(self.number), SHELL_PORT), timeout=2) as shell:
                shell.settimeout(seconds)
                shell.sendall(request + stdin)
                shell.shutdown(socket.SHUT_WR)
                while not (end := END_OF_COMMAND.search(received)):
                    if not (more := shell.recv(1 << 16)):
                        return None
                    received += more
        except OSError:
            return None
        return Result(int(end[1]), received[: end.start()].decode(errors="replace").strip())

    def attempt(self, script: str, stdin: bytes = b"") -> Result:
        """Runs a script that may fail, and records it in the timeline."""
        timeline.info("%s# %s", self.name, script.strip())
        result = self.ask(script, stdin)
        assert result, f"{self.name} does not answer: {script}"
        if result.output or result.status:
            timeline.info("%s: exit status %d\n%s", self.name, result.status, result.output)
        return result

    def run(self, script: str, stdin: bytes = b"") -> str:
        """Runs a script in which each command must succeed, and returns its output."""
        result = self.attempt(f"set -e; {script}", stdin)
        assert result.status == 0, f"{self.name}: `{script}` has failed with {result.status}:\n{result.output}"
        return result.output

    def succeeds(self, script: str) -> bool:
        result = self.ask(script, seconds=30)
        return result is not None and result.status == 0

    def write_file(self, path: str, content: bytes, mode: str = "644") -> None:
        self.run(f"cat >{path}; chmod {mode} {path}", content)

    def destroy(self) -> None:
        """The next boot is that of a new host."""
        self.cut_power()
        for file in (self.system_disk, *(disk.file for disk in self.disks)):
            file.unlink()

    def signal_unit(self, unit: str, name: str) -> None:
        self.run(f"systemctl kill --kill-whom=main --signal={name} {unit}")


def is_group_running(group: int) -> bool:
    """Kills what is left of a process group. Zombies do not count: this machine's init may never collect them."""
    listing = subprocess.run(["pgrep", "--pgroup", str(group), "--runstates", "R,S,D,T,t"], capture_output=True)
    if listing.returncode == 0:
        with contextlib.suppress(ProcessLookupError):
            os.killpg(group, signal.SIGKILL)
    return listing.returncode == 0
