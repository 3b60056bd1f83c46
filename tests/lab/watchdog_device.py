"""A takeover by a watchdog device: `softdog` in user-mode kernels. This machine's own device is never opened.

Two nodes and an NFS server run in a kernel each, as in tests/linux_client/nfs.py. An arbiter and the client run
outside. Takes root, and Debian's user-mode-linux.
"""

import argparse
import contextlib
import os
import pathlib
import signal
import subprocess
import sys
import tempfile
import time

TESTS = pathlib.Path(__file__).resolve().parents[1]
sys.path[:0] = [str(TESTS / name) for name in ("clients", "first_day", "linux_client")]

import nfs
from devcluster import binary
from first_day import said
from hosts import run, until
from linux_client import LINK, LinuxClient, lacks
from mounts import enter_own_network
from writer import Damage, Writer, serves

# In a new network, kernels get the odd addresses in order, and this side of each link has the one below.
NFS_SERVER = f"{LINK}.1"
ADDRESSES = {1: f"{LINK}.3", 2: f"{LINK}.5", 3: f"{LINK}.0"}
ARBITER = 3
# The user-mode kernel has a driver of its own, which takes the first device.
DEVICE = "/dev/watchdog1"
TIMEOUT_SECONDS = 6
RESET_MESSAGE = "softdog: Initiating system reboot"
# The directory that a kernel shares with this process.
SHARED = pathlib.Path("/run/share")
LIMIT = 240

COMMON_CONFIGURATION = """[node]
id = {node}
folder = "{directory}/data"
[cluster]
listen = "{address}:14451"
certificates = "{directory}/certificates"
"""
STORAGE_CONFIGURATION = f"""[[volume]]
id = 1
path = "{nfs.MOUNT}/volume"
[fence]
use = "command"
[fence.watchdog]
device = "{DEVICE}"
timeout_seconds = {TIMEOUT_SECONDS}
"""


def configuration(node, directory):
    text = COMMON_CONFIGURATION.format(node=node, directory=directory, address=ADDRESSES[node])
    for peer, address in ADDRESSES.items():
        role = "arbiter" if peer == ARBITER else "storage"
        text += f'[[cluster.peer]]\nid = {peer}\naddress = "{address}:14451"\nrole = "{role}"\n'
    return text if node == ARBITER else text + STORAGE_CONFIGURATION


def run_storage_host(node):
    """In a kernel: runs the node, and sends it the signals whose names appear in the file `signal`."""
    if "User Mode Linux" not in pathlib.Path("/proc/cpuinfo").read_text():
        sys.exit("this is no user-mode kernel")
    if (SHARED / "log").exists():
        sys.exit("the kernel was reset")
    nfs.prepare_host(ADDRESSES[node])
    run("/run/modprobe", "softdog", "nowayout=0")
    for directory in (nfs.MOUNT, nfs.DATA):
        directory.mkdir()
    mount = ["mount.nfs4", f"{NFS_SERVER}:/", nfs.MOUNT, "-o", nfs.OPTIONS]
    until("the NFS server answers", lambda: run(*mount, check=False).returncode == 0, LIMIT)
    (nfs.MOUNT / "volume").mkdir(exist_ok=True)
    os.environ["HOLDFAST_CONFIG"] = str(nfs.DATA / "node.toml")
    (nfs.DATA / "node.toml").write_text(configuration(node, nfs.DATA))
    run(binary(), "config", "check")
    until("the authority is there", (SHARED / "authority").exists, LIMIT)
    run(binary(), "cluster", "init", "--authority", SHARED / "authority")
    while True:
        until("the node is to start", (SHARED / "start").exists, 3600)
        (SHARED / "start").unlink()
        with (SHARED / "log").open("ab") as log:
            process = subprocess.Popen([binary(), "serve"], stdout=log, stderr=log)
        # The arbiter cannot do this, because it has no volume.
        if node == 1:
            add = (binary(), "share", "add", "projects", "--path=")
            until("there is a share", lambda add=add: not run(*add, check=False).returncode, LIMIT)
        until("the node is to get a signal", (SHARED / "signal").exists, 3600)
        process.send_signal(signal.Signals[(SHARED / "signal").read_text()])
        (SHARED / "signal").unlink()
        process.wait()


class StorageHost:
    """A kernel with a node, seen from outside."""

    def __init__(self, node, kernel, authority):
        self.address = ADDRESSES[node]
        self.directory = kernel.dir
        run("cp", "--archive", authority, self.directory / "authority.new")
        (self.directory / "authority.new").rename(self.directory / "authority")

    def start(self):
        (self.directory / "start").touch()

    def send_signal(self, number):
        (self.directory / "signal.new").write_text(number.name)
        (self.directory / "signal.new").rename(self.directory / "signal")

    def read(self, name):
        path = self.directory / name
        return path.read_text(errors="replace") if path.exists() else ""

    def has_logged(self, message):
        if self.read("status"):
            raise AssertionError(f"the program in the kernel of {self.address} has ended")
        return message in self.read("log")

    def was_reset(self):
        return RESET_MESSAGE in self.read("console")


def check_orderly_stop(host):
    host.send_signal(signal.SIGTERM)
    until("the node has ended", lambda: host.has_logged("stopped cleanly"), LIMIT)
    time.sleep(TIMEOUT_SECONDS + 2)
    if host.was_reset() or not host.has_logged("device is disarmed"):
        raise AssertionError("an orderly stop has not disarmed the device")
    said("an orderly stop disarms the device")


def await_service(hosts):
    for host in hosts:
        until(f"{host.address} serves", lambda address=host.address: serves(address), LIMIT)


def check_takeover(lost, survivor):
    await_service([lost, survivor])
    writer = Writer("document", [lost.address, survivor.address], silence_limit=5)
    writer.start()
    writer.await_writes()
    lost.send_signal(signal.SIGSTOP)
    until("the client has its handle back", lambda: writer.reconnects or writer.has_lost_handle, LIMIT)
    if not lost.was_reset():
        raise AssertionError("the handle has moved before its host was reset")
    writer.await_writes()
    writer.finish()
    damage = writer.find_damage(survivor.address)
    if damage != Damage() or survivor.was_reset():
        raise AssertionError(f"{damage}; the other host was reset: {survivor.was_reset()}")
    said(f"the host of a stopped process is reset, and its handle moves after {writer.longest_wait:.1f} s")


def start_kernel(stack, role):
    passed_on = [f"HOLDFAST_BIN={binary()}", f"CARGO_TARGET_DIR={nfs.UNPACKED.parent}", "PYTHONDONTWRITEBYTECODE=1"]
    job = ["/usr/bin/env", *passed_on, sys.executable, pathlib.Path(__file__).resolve(), "--kernel", role]
    return stack.enter_context(LinuxClient(*job))


def run_test(stack):
    scratch = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="holdfast-watchdog-")))
    kernels = [start_kernel(stack, role) for role in ("nfs", 1, 2)]
    os.environ["HOLDFAST_CONFIG"] = str(scratch / "node.toml")
    (scratch / "node.toml").write_text(configuration(ARBITER, scratch))
    run(binary(), "cluster", "init", "--authority", scratch / "authority")
    with (scratch / "log").open("wb") as log:
        arbiter = stack.enter_context(subprocess.Popen([binary(), "serve"], stdout=log, stderr=log))
    stack.callback(arbiter.kill)
    first, second = hosts = [StorageHost(node, kernels[node], scratch / "authority") for node in (1, 2)]
    try:
        for host in hosts:
            host.start()
        until("both devices are armed", lambda: all(host.has_logged("device is armed") for host in hosts), LIMIT)
        run(binary(), "user", "add", "jane", input="secret\n")
        await_service(hosts)
        said("two nodes feed their devices")
        check_orderly_stop(second)
        second.start()
        check_takeover(second, first)
    except Exception:
        for host in hosts:
            for name in ("console", "output", "log"):
                print(f"-- {host.address}, {name}:", *host.read(name).splitlines()[-20:], sep="\n")
        raise


def run_nfs_server():
    nfs.prepare_host(NFS_SERVER)
    # Otherwise the server would wait 90 s for the reset host to return its delegation of the file.
    pathlib.Path("/proc/sys/fs/leases-enable").write_text("0")
    nfs.serve_files()


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--kernel", choices=("nfs", "1", "2"), help=argparse.SUPPRESS)
    role = parser.parse_args().kernel
    if role:
        return run_nfs_server() if role == "nfs" else run_storage_host(int(role))
    if lacking := lacks({"dpkg": "dpkg", "mkfs.ext4": "e2fsprogs"}):
        sys.exit(f"no host can run here: {lacking}")
    nfs.unpack()
    enter_own_network()
    pathlib.Path("/proc/sys/net/ipv4/ip_forward").write_text("1")
    with contextlib.ExitStack() as stack:
        run_test(stack)
    return 0


if __name__ == "__main__":
    sys.exit(main())
