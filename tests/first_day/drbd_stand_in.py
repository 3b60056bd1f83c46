"""A stand-in for DRBD 8.4, which containers do not have.

Each server has a loop device of its own on one image, so the file system and its mounts are real. `drbdadm`,
`drbdsetup` and `modprobe` forward their arguments to this process, which keeps the roles and runs the real fence-peer
handler. Nothing is replicated, and no I/O waits: a promotion makes that of the other server fail.
"""

import dataclasses
import fcntl
import http.server
import os
import pathlib
import re
import stat
import struct
import threading

from containers import ContainerHost
from hosts import CONTROLLER, run

RESOURCE_FILE = "/etc/drbd.d/r0.res"
PORT = 7789
IMAGE_BYTES = 256 << 20
# All I/O beyond the end of a device fails.
FENCED_BYTES = 512
PEER_IS_OUTDATED = 4
LOOP_SET_STATUS64 = 0x4C04
LOOP_GET_STATUS64 = 0x4C05
LOOP_INFO_BYTES = 232
LOOP_SIZE_LIMIT_OFFSET = 32

PROGRAM = f"""#!/bin/sh
exec curl --silent --fail-with-body --data "${{0##*/}} $*" "http://{CONTROLLER}:{PORT}/$(uname -n)"
"""
# Nothing can be mounted at the module's files, because they do not exist.
MODULE_FILES_LIBRARY = """
#define _GNU_SOURCE
#include <fcntl.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

int open_redirected(const char *path, int flags, mode_t mode) __asm__("open64");
int open_redirected(const char *path, int flags, mode_t mode) {
    if (!strcmp(path, "/proc/drbd")) path = "/run/drbd/version";
    if (!strcmp(path, "/sys/module/drbd/parameters/usermode_helper")) path = "/run/drbd/usermode_helper";
    return syscall(SYS_openat, AT_FDCWD, path, flags, mode);
}
"""


class Refused(Exception):
    pass


class LoopDevice:
    """The kernel removes it when this process and all mounts have ended."""

    def __init__(self, image: pathlib.Path) -> None:
        self.path = run("losetup", "--find", "--show", image).stdout.strip()
        self.descriptor = os.open(self.path, os.O_RDWR)
        run("losetup", "--detach", self.path)

    def resize(self, size: int) -> None:
        info = bytearray(LOOP_INFO_BYTES)
        fcntl.ioctl(self.descriptor, LOOP_GET_STATUS64, info)
        struct.pack_into("Q", info, LOOP_SIZE_LIMIT_OFFSET, size)
        fcntl.ioctl(self.descriptor, LOOP_SET_STATUS64, info)

    def is_mounted(self) -> bool:
        try:
            os.close(os.open(self.path, os.O_RDONLY | os.O_EXCL))
        except OSError:
            return True
        return False


@dataclasses.dataclass
class Resource:
    """The resource on one server, from `drbdadm up` until it is down or that boot ends."""

    boot: int
    is_primary: bool = False
    is_standalone: bool = False
    is_suspended: bool = False
    is_peer_outdated: bool = False
    has_disk: bool = True


@dataclasses.dataclass
class Server:
    host: ContainerHost
    disk: LoopDevice
    resource: Resource | None = None

    def fence_peer(self) -> bool:
        handler = re.search(r'fence-peer "(.*)"', self.host.file(RESOURCE_FILE).read_text())[1]
        # Detached, because a shutdown of the host would stop `nsenter`, and then wait for it.
        status = self.host.run(f"DRBD_RESOURCE=r0 setsid --fork sh -c '{handler}; echo $?'", check=False).stdout
        return status == f"{PEER_IS_OUTDATED}\n"


class DrbdStandIn:
    """This process must be in the network namespace of the switch."""

    def __init__(self, hosts: list[ContainerHost], scratch: pathlib.Path) -> None:
        self.image = scratch / "disk.img"
        with self.image.open("wb") as image:
            image.truncate(IMAGE_BYTES)
        self.servers = {host.name: Server(host, LoopDevice(self.image)) for host in hosts}
        self.is_connected = False
        self.lock = threading.Lock()
        for host in hosts:
            install_programs(host)
        listener = http.server.ThreadingHTTPServer((CONTROLLER, PORT), CommandHandler)
        listener.stand_in = self
        threading.Thread(target=listener.serve_forever, daemon=True).start()

    def peer_of(self, server: Server) -> Server:
        return next(other for other in self.servers.values() if other is not server)

    def execute(self, server: Server, words: list[str]) -> str:
        match words:
            case ["modprobe", "drbd"]:
                server.host.file("/run/drbd/usermode_helper").write_text("/sbin/drbdadm\n")
                server.host.file("/run/drbd/version").write_text("version: 8.4.11\n")
            case [_, "dump" | "show", _]:
                return server.host.file(RESOURCE_FILE).read_text()
            case [_, "create-md" | "wait-connect" | "new-current-uuid", *_]:
                pass
            case [_, "events2", "--now", "r0"]:
                with self.lock:
                    self.update_connection()
                    return self.events(server)
            case [_, "primary", _]:
                self.promote(server)
            case [_, command, *_]:
                with self.lock:
                    self.change(server, command)
                    self.update_connection()
        return ""

    def change(self, server: Server, command: str) -> None:
        resource = server.resource
        if command in ("secondary", "down") and server.disk.is_mounted():
            raise Refused("Device is held open by someone")
        match command:
            case "up":
                device = server.host.file("/dev/drbd0")
                device.unlink(missing_ok=True)
                os.mknod(device, stat.S_IFBLK | 0o600, os.stat(server.disk.path).st_rdev)
                server.resource = Resource(server.host.boots)
            case "down":
                server.resource = None
            case "secondary":
                resource.is_primary = False
            case "connect" | "disconnect":
                resource.is_standalone = command == "disconnect"
            case "detach":
                resource.has_disk = False
            case "resume-io":
                resource.is_suspended = False
            case _:
                raise Refused(f"The stand-in has no command {command}")

    def promote(self, server: Server) -> None:
        peer = self.peer_of(server)
        if not self.is_connected and not server.fence_peer():
            raise Refused("Refusing to be Primary while peer is not outdated")
        with self.lock:
            if self.is_connected and peer.resource.is_primary:
                raise Refused("Multiple primaries not allowed by config")
            peer.disk.resize(FENCED_BYTES)
            server.disk.resize(IMAGE_BYTES)
            server.resource.is_primary = True
            server.resource.is_peer_outdated = not self.is_connected

    def update_connection(self) -> None:
        for server in self.servers.values():
            is_on = server.host.power.poll() is None
            if server.resource and not (is_on and server.resource.boot == server.host.boots):
                server.resource = None
        resources = [server.resource for server in self.servers.values()]
        was_connected = self.is_connected
        are_reachable = all(resource and not resource.is_standalone for resource in resources)
        self.is_connected = are_reachable and not all(resource.is_primary for resource in resources)
        for server in filter(lambda server: server.resource, self.servers.values()):
            if self.is_connected:
                server.resource.is_suspended = server.resource.is_peer_outdated = False
            elif was_connected and server.resource.is_primary:
                server.resource.is_suspended = True
                threading.Thread(target=self.resume_if_confirmed, args=(server, server.resource), daemon=True).start()

    def resume_if_confirmed(self, server: Server, resource: Resource) -> None:
        if server.fence_peer():
            with self.lock:
                resource.is_suspended = False
                resource.is_peer_outdated = not self.is_connected

    def events(self, server: Server) -> str:
        resource = server.resource
        if not resource:
            return "exists -\n"
        if self.is_connected:
            connection = f"Connected role:{role(self.peer_of(server).resource)}"
            peer_device = "Established peer-disk:UpToDate"
        else:
            connection = "StandAlone" if resource.is_standalone else "Connecting"
            peer_device = f"Off peer-disk:{'Outdated' if resource.is_peer_outdated else 'DUnknown'}"
        return (
            f"exists resource name:r0 role:{role(resource)} suspended:{'fencing' if resource.is_suspended else 'no'}\n"
            f"exists connection name:r0 connection:{connection}\n"
            f"exists device name:r0 minor:0 disk:{'UpToDate' if resource.has_disk else 'Diskless'}\n"
            f"exists peer-device name:r0 replication:{peer_device}\n"
        )


def role(resource: Resource) -> str:
    return "Primary" if resource.is_primary else "Secondary"


def install_programs(host: ContainerHost) -> None:
    for name in ("drbdadm", "drbdsetup", "modprobe"):
        program = host.file(f"/usr/local/sbin/{name}")
        program.write_text(PROGRAM)
        program.chmod(0o755)
    library = "/usr/local/lib/drbd-module-files.so"
    built = host.folder / "library.so"
    run("cc", "-shared", "-fPIC", "-o", built, "-xc", "-", input=MODULE_FILES_LIBRARY)
    host.file(library).write_bytes(built.read_bytes())
    host.file("/etc/ld.so.preload").write_text(f"{library}\n")


class CommandHandler(http.server.BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        stand_in = self.server.stand_in
        words = self.rfile.read(int(self.headers["Content-Length"])).decode().split()
        try:
            status, output = 200, stand_in.execute(stand_in.servers[self.path[1:]], words)
        except Refused as refusal:
            status, output = 409, str(refusal)
        self.send_response(status)
        self.end_headers()
        self.wfile.write(output.encode())

    def log_message(self, *_: object) -> None:
        pass
