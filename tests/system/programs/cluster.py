"""Three nodes with default settings and a floating address, each in a network namespace on one switch."""

import contextlib
import enum
import json
import signal
import subprocess
import tempfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from ..booted.host import NICENESS
from ..booted.network import FLOATING_ADDRESS, Network, ip, private_networks
from ..booted.waiting import wait_until
from ..booted.writer import PASSWORD, SHARE, USER, serves
from ..loop_node import run

NODES = (1, 2, 3)
PATIENCE_SECONDS = 120
IMAGE_BYTES = 4 << 30
# A mount helper has its socket below /run.
ENTER_HOST = "ip link set lo up && mount -t tmpfs run /run && echo && exec cat"


class Storage(enum.Enum):
    SHARED = "shared"
    # XFS on a loop device, which the mount helper of one host at a time mounts.
    MOVING = "moving"


class Cluster:
    def __init__(self, program: Path, directory: Path, storage: Storage, exits: contextlib.ExitStack) -> None:
        self.program, self.directory, self.storage, self.exits = program, directory, storage, exits
        self.volume = directory / "volume"
        self.volume.mkdir()
        self.hosts = {node: self.add_host(node) for node in NODES}
        self.processes: dict[int, subprocess.Popen] = {}

    def spawn(self, command: list, **options) -> subprocess.Popen:
        process = subprocess.Popen(["setpriv", "--pdeathsig", "KILL", *map(str, command)], **options)
        self.exits.enter_context(process)
        self.exits.callback(process.kill)
        return process

    def add_host(self, node: int) -> list[str]:
        """Returns the words that run a command on the host."""
        command = ["unshare", "--net", "--mount", "sh", "-c", ENTER_HOST]
        host = self.spawn(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        assert host.stdout.readline(), "cannot create the namespaces"
        port = Network.LAN.port(node)
        ip(f"link add {port} master {Network.LAN.bridge} up type veth peer name eth0 netns {host.pid}")
        enter = ["nsenter", f"--target={host.pid}", "--net", "--mount"]
        run(*enter, "sh", "-ec", f"ip address add {Network.LAN.address(node)}/24 dev eth0; ip link set eth0 up")
        return enter

    def config(self, node: int) -> Path:
        return self.directory / f"node{node}.toml"

    def create(self, settings: str = "") -> None:
        """Serves the files that are in `volume`. `settings` end each configuration file."""
        device = self.create_device() if self.storage is Storage.MOVING else ""
        for node in NODES:
            text = f'[node]\nid = {node}\nfolder = "{self.directory}/node{node}"\n[addresses]\ninterface = "eth0"\n'
            text += f'[[volume]]\nid = 1\npath = "{self.volume}"\n{device}'
            text += f'[cluster]\nlisten = "{Network.LAN.address(node)}:14451"\n'
            text += f'certificates = "{self.directory}/certificates{node}"\n'
            for peer in NODES:
                text += f'[[cluster.peer]]\nid = {peer}\naddress = "{Network.LAN.address(peer)}:14451"\n'
            self.config(node).write_text(text + settings)
            self.config(node).chmod(0o600)
            self.run("cluster", "init", "--authority", self.directory / "authority", node=node)
        for node in NODES:
            if device:
                self.spawn_service(node, "mount-helper")
            self.start(node)
        self.await_members()
        self.run("user", "add", USER, input=f"{PASSWORD}\n")
        self.run("address", "add", FLOATING_ADDRESS)
        wait_until("the share is added", lambda: self.query("share", "add", SHARE) is not None, PATIENCE_SECONDS)
        self.await_service()

    def create_device(self) -> str:
        image = self.directory / "image"
        with image.open("wb") as file:
            file.truncate(IMAGE_BYTES)
        run("mkfs.xfs", "-q", image)
        device = run("losetup", "--find", "--show", image).strip()
        self.exits.callback(run, "losetup", "--detach", device)
        run("unshare", "--mount", "sh", "-ec", f"mount {device} /mnt; cp -a {self.volume}/. /mnt; umount /mnt")
        # All hosts have one kernel, in which two mounts of a device are the same file system. That needs no fence.
        commands = "".join(f'{step} = ["/usr/bin/true"]\n' for step in ("fence", "attach", "detach"))
        return f'[volume.device]\ntype = "commands"\npath = "{device}"\n{commands}'

    def spawn_service(self, node: int, service: str) -> subprocess.Popen:
        command = ["nice", f"--adjustment={NICENESS}", *self.hosts[node], self.program, service]
        with (self.directory / f"{service}{node}.log").open("a") as log:
            return self.spawn([*command, "--config", self.config(node)], stdout=log, stderr=log)

    def start(self, node: int) -> None:
        self.processes[node] = self.spawn_service(node, "serve")

    def end(self, node: int, how: signal.Signals) -> None:
        process = self.processes.pop(node)
        process.send_signal(how)
        process.wait(PATIENCE_SECONDS)

    def command(self, *words, node: int | None = None) -> list:
        node = node or min(self.processes)
        return [*self.hosts[node], self.program, *map(str, words), "--config", self.config(node)]

    def run(self, *words, node: int | None = None, **options) -> str:
        return run(*self.command(*words, node=node), timeout=PATIENCE_SECONDS, **options)

    def query(self, *words, node: int | None = None) -> str | None:
        """None if the command fails."""
        done = subprocess.run(self.command(*words, node=node), capture_output=True, text=True)
        return done.stdout if done.returncode == 0 else None

    def holder(self) -> int | None:
        """The node that has the floating address."""
        listed = next(filter(None, (self.query("address", "list", "--json", node=it) for it in self.processes)), None)
        return json.loads(listed)[0]["node"] if listed else None

    def disconnected_opens(self) -> list[dict]:
        listed = self.run("file", "list", "--json", node=self.holder())
        return [file for file in json.loads(listed) if file["node"] is None]

    def close_opens(self, ids: list[int]) -> None:
        """An open may have ended meanwhile."""
        node = self.holder()
        with ThreadPoolExecutor(8) as pool:
            pool.map(lambda open_id: self.query("file", "close", open_id, node=node), ids)

    def await_members(self) -> None:
        def are_all_live() -> bool:
            return all((self.query("status", node=node) or "").count(" live ") == len(NODES) for node in NODES)

        wait_until("all nodes are live", are_all_live, PATIENCE_SECONDS, 0.3)

    def await_service(self) -> None:
        """Waits until the floating address serves, and each other node could take it."""
        self.await_members()
        wait_until("the floating address serves", serves, PATIENCE_SECONDS, 0.3)
        if self.storage is Storage.MOVING:

            def has_standbys() -> bool:
                (volume,) = json.loads(self.run("volume", "list", "--json"))
                return all(host["can_take"] for host in volume["hosts"])

            wait_until("the volume has its standbys", has_standbys, PATIENCE_SECONDS, 0.3)


@contextlib.contextmanager
def open_cluster(program: Path, storage: Storage, logs: Path) -> Iterator[Cluster]:
    """The cluster is not created yet. The logs of its nodes are copied to `logs` in the end."""
    with contextlib.ExitStack() as exits:
        exits.enter_context(private_networks())
        # The path of an admin socket must be short.
        directory = Path(exits.enter_context(tempfile.TemporaryDirectory(prefix="holdfast-programs.")))
        directory.chmod(0o755)
        exits.callback(lambda: [(logs / log.name).write_bytes(log.read_bytes()) for log in directory.glob("*.log")])
        yield Cluster(program, directory, storage, exits)
