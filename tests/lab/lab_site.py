"""The hosts of the first day (tests/first_day/hosts.py), with the faults that real hosts have.

The calling process is the site's client. It runs in namespaces of its own, so that nothing outlasts it.
"""

import contextlib
import os
import pathlib
import shutil
import signal
import subprocess
import sys
import tempfile
import uuid

TESTS = pathlib.Path(__file__).resolve().parents[1]
sys.path[:0] = [str(TESTS / name) for name in ("clients", "first_day", "linux_client")]

from devcluster import binary
from first_day import alone
from hosts import NETWORK, Host, Site, install_by_hand, run

CLIENT_ADDRESS = f"{NETWORK}.201"
PEER_PORT = 14451
SEARCH_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
LOG_LINES_SHOWN = 25

PEER_FILTER = f"""table ip cut {{
    chain input {{ type filter hook input priority 0; tcp dport {PEER_PORT} drop; tcp sport {PEER_PORT} drop; }}
}}"""


def require(programs):
    """Exits unless all programs are installed. `programs` maps each to its Debian package."""
    missing = {package for program, package in programs.items() if not shutil.which(program, path=SEARCH_PATH)}
    if missing:
        sys.exit(f"the test cannot run: apt-get install {' '.join(sorted(missing))}")


class LabHost(Host):
    """A host with a machine id, and with its data directory on this machine's disk."""

    def __init__(self, site, number):
        self.daemons = []
        self.frozen_processes = []
        super().__init__(site, number)
        self.file("/etc/machine-id").write_text(f"{uuid.uuid4().hex}\n")
        self.file("/etc/hosts").write_text(f"127.0.0.1 localhost\n{self.address} {self.name}\n")
        self.file("/etc/resolv.conf").write_text("")

    def install_holdfast(self):
        install_by_hand(self)
        self.run("chown holdfast: /var/lib/holdfast")

    def power_on(self):
        super().power_on()
        disk = self.site.disks / self.name
        disk.mkdir(mode=0o700, exist_ok=True)
        self.file("/var/lib/holdfast").mkdir(exist_ok=True)
        # Without --root, nsenter sees both this machine's files and the host's.
        target = self.folder / "root/var/lib/holdfast"
        run("nsenter", f"--target={self.init}", "--mount", "--pid", "mount", "--bind", disk, target)

    def power_off(self):
        """Ends all processes. No packet tells others about it."""
        self.set_link("down")
        self.thaw_supervisors()
        super().power_off()
        for daemon in self.daemons:
            daemon.wait()
        self.daemons.clear()

    def reboot(self):
        """Boots a host that is off, with a new network stack: the old one would still retransmit."""
        run("ip", "-n", "switch", "link", "delete", self.name)
        run("ip", "netns", "delete", self.name)
        self.site.connect(self.name, self.address)
        self.power_on()

    def start_daemon(self, name, *command):
        """Runs a program as root until the host is turned off. Its output goes to NAME.log."""
        with (self.folder / f"{name}.log").open("ab") as log:
            options = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log, "env": {"PATH": SEARCH_PATH}}
            self.daemons.append(subprocess.Popen(self.inside(*command), **options))

    def processes(self, name=None):
        """The ids of this host's processes, or of those that run the program `name`."""
        namespace = os.readlink(f"/proc/{self.init}/ns/pid")
        found = []
        for directory in pathlib.Path("/proc").glob("[0-9]*"):
            with contextlib.suppress(FileNotFoundError, ProcessLookupError):
                is_named = name in (None, (directory / "comm").read_text().strip())
                if is_named and os.readlink(directory / "ns/pid") == namespace:
                    found.append(int(directory.name))
        return found

    def signal_program(self, name, number):
        processes = self.processes(name)
        if not processes:
            raise AssertionError(f"{name} does not run on {self.name}")
        send_signal(processes, number)
        if number == signal.SIGCONT:
            self.thaw_supervisors()

    def freeze(self):
        """Stops the host as a hypervisor would, except that its clock goes on."""
        self.set_link("down")
        self.frozen_processes = [process for process in self.processes() if process != self.init]
        send_signal(self.frozen_processes, signal.SIGSTOP)

    def thaw(self):
        self.set_link("up")
        send_signal(self.frozen_processes, signal.SIGCONT)
        self.thaw_supervisors()

    def thaw_supervisors(self):
        """Continues the nsenter processes, which stop themselves together with their children."""
        for daemon in self.daemons:
            daemon.send_signal(signal.SIGCONT)
        if self.service:
            self.service.wake()

    def set_link(self, state):
        run("ip", "-n", "switch", "link", "set", self.name, state)

    def cut_from_peers(self):
        """Drops the traffic between this node and the others. Clients and storage stay reachable."""
        run("ip", "netns", "exec", self.name, "nft", "--file", "-", input=PEER_FILTER)

    def reconnect_to_peers(self):
        run("ip", "netns", "exec", self.name, "nft", "delete", "table", "ip", "cut")

    def log_files(self):
        return [path for path in (self.folder / "log", *self.folder.glob("*.log")) if path.exists()]


def send_signal(processes, number):
    for process in processes:
        with contextlib.suppress(ProcessLookupError):
            os.kill(process, number)


class LabSite(Site):
    """A site whose client is this process."""

    def __init__(self, scratch):
        self.disks = scratch / "disks"
        for name in ("disks", "storage", "hosts"):
            (scratch / name).mkdir()
        # `LinuxClient` looks for stale links in /sys, which still shows the network outside the lab.
        run("mount", "-t", "sysfs", "sysfs", "/sys")
        os.makedirs("/run/netns", exist_ok=True)
        for directory in ("/run/netns", scratch / "hosts"):
            run("mount", "-t", "tmpfs", "tmpfs", directory)
        super().__init__(scratch / "hosts", scratch / "storage", program=binary().resolve())
        run("ip", "link", "add", "eth0", "type", "veth", "peer", "name", "lab", "netns", "switch")
        run("ip", "-n", "switch", "link", "set", "lab", "master", "lan", "up")
        run("ip", "addr", "add", f"{CLIENT_ADDRESS}/24", "dev", "eth0")
        for interface in ("lo", "eth0"):
            run("ip", "link", "set", interface, "up")

    def connect(self, name, address):
        """Also keeps the host's hardware address the same over reboots."""
        super().connect(name, address)
        last_octet = int(address.rsplit(".", 1)[1])
        run("ip", "-n", name, "link", "set", "eth0", "address", f"02:00:00:00:00:{last_octet:02x}")

    def host(self, number):
        self.hosts[number] = LabHost(self, number)
        return self.hosts[number]

    def print_logs(self):
        for host in self.hosts.values():
            for path in host.log_files():
                lines = path.read_text(errors="replace").splitlines()[-LOG_LINES_SHOWN:]
                print(f"-- {host.name}, {path.name}:", *lines, sep="\n")

    def save_logs(self, directory):
        directory.mkdir(parents=True, exist_ok=True)
        for host in self.hosts.values():
            for path in host.log_files():
                shutil.copy(path, directory / f"{host.name}-{path.stem}.txt")


@contextlib.contextmanager
def open_site(logs=None):
    """A site without hosts. Runs the script again in namespaces of its own, so call it before any other work.

    The hosts' logs are copied to the directory `logs`. Without one, their ends are printed after a failure.
    """
    alone("--net", "--pid", "--fork", "--kill-child", "--mount-proc")
    # The first process of a PID namespace ignores signals that it does not handle.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    with tempfile.TemporaryDirectory(prefix="holdfast-lab-") as scratch:
        site = LabSite(pathlib.Path(scratch))
        try:
            yield site
        except Exception:
            if not logs:
                site.print_logs()
            raise
        finally:
            if logs:
                site.save_logs(logs)
            site.end()
            run("umount", "--lazy", site.scratch)
