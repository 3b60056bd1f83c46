"""Floating addresses of real nodes on a real interface, and what the network sees of them.

Three nodes share one interface in a network namespace; the other end of its wire is here, where every
frame is captured. Shown: announcements of IPv4 and IPv6 when an address comes to a node, the ACK that
makes a client notice when its node was killed, one holder at any time, and an interface on which
nothing stays behind. Takes root.
"""
import argparse
import contextlib
import ipaddress
import os
import pathlib
import re
import signal
import socket
import struct
import subprocess
import sys
import threading
import time

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "clients"))

from devcluster import DevCluster, binary
from holdclient import Client

RANGE = "198.18.251"
FOUR, SIX = f"{RANGE}.101", "fd00:4846::101"
ETH_P_ALL = 3


def run(*words, check=True):
    done = subprocess.run([str(word) for word in words], check=False, capture_output=True, text=True, timeout=90)
    if check and done.returncode != 0:
        raise AssertionError(f"{' '.join(map(str, words))}: {done.stderr.strip()}")
    return done.stdout if check else done


def until(what, limit, seen):
    """The first true thing that is seen."""
    deadline = time.monotonic() + limit
    while not (found := seen()):
        if time.monotonic() > deadline:
            raise AssertionError(f"not within {limit} s: {what}")
        time.sleep(0.02)
    return found


class Frames(threading.Thread):
    """Everything that arrives at our end of the wire, and when."""

    def __init__(self, interface):
        super().__init__(daemon=True)
        self.socket = socket.socket(socket.AF_PACKET, socket.SOCK_RAW, socket.htons(ETH_P_ALL))
        self.socket.bind((interface, 0))
        self.seen = []
        self.start()

    def run(self):
        while True:
            try:
                frame, link = self.socket.recvfrom(2048)
            except OSError:
                # The wire is taken down.
                return
            if link[2] != socket.PACKET_OUTGOING:
                self.seen.append((time.monotonic(), frame))

    def since(self, begun, fits):
        return [(at - begun, frame) for at, frame in list(self.seen) if at >= begun and fits(frame)]


def is_arp(operation):
    """An announcement of FOUR: sender and target are the same address."""
    address = socket.inet_aton(FOUR)

    def fits(frame):
        return (
            frame[:6] == b"\xff" * 6 and frame[12:14] == b"\x08\x06"
            and frame[20:22] == struct.pack(">H", operation)
            and frame[28:32] == address and frame[38:42] == address
            and frame[22:28] == frame[6:12]
        )

    return fits


def is_advertisement(frame):
    """Unsolicited, overriding, of SIX, with the hardware address that sent it."""
    return (
        frame[12:14] == b"\x86\xdd" and frame[20] == 58 and frame[54] == 136
        and frame[58:62] == b"\x20\0\0\0"
        and frame[62:78] == ipaddress.ip_address(SIX).packed and frame[78:86] == b"\x02\x01" + frame[6:12]
    )


def is_segment(frame, client_port):
    """A TCP segment from FOUR to the client."""
    return (
        frame[12:14] == b"\x08\0" and frame[23] == 6
        and frame[26:30] == socket.inet_aton(FOUR)
        and frame[36:38] == struct.pack(">H", client_port)
    )


def is_tickle(client_port):
    """A bare ACK with sequence numbers of 0 from FOUR to the client."""
    return lambda frame: is_segment(frame, client_port) and frame[38:46] == bytes(8) and frame[47] == 0x10


def is_end(client_port):
    """A segment from FOUR that ends the client's connection."""
    return lambda frame: is_segment(frame, client_port) and frame[47] & 0b101 != 0


def remove_leftovers():
    """Namespaces of runs that were killed. Their wires would take what is sent to our nodes."""
    for space in pathlib.Path("/run/netns").glob("holdfast-*-addresses"):
        if not pathlib.Path("/proc", space.name.split("-")[1]).exists():
            run("ip", "netns", "delete", space.name)


class Stage:
    """The cluster, its namespace and its wire."""

    def __init__(self, cluster):
        self.cluster = cluster
        self.space = f"holdfast-{os.getpid()}-addresses"
        self.wire = f"hf{os.getpid()}"
        self.nodes = {}

    def __enter__(self):
        try:
            self.make()
        except BaseException:
            self.__exit__()
            raise
        return self

    def make(self):
        remove_leftovers()
        run("ip", "netns", "add", self.space)
        run("ip", "link", "add", self.wire, "type", "veth", "peer", "name", "wire", "netns", self.space)
        run("ip", "addr", "add", f"{RANGE}.254/24", "dev", self.wire)
        run("ip", "addr", "add", "fd00:4846::254/64", "dev", self.wire, "nodad")
        run("ip", "link", "set", self.wire, "up")
        inside = ["ip", "-n", self.space]
        run(*inside, "link", "set", "lo", "up")
        run(*inside, "link", "set", "wire", "up")
        for node in range(1, self.cluster.count + 1):
            run(*inside, "addr", "add", f"{RANGE}.{node}/24", "dev", "wire")
        run(*inside, "addr", "add", "fd00:4846::1/64", "dev", "wire", "nodad")
        for node in range(1, self.cluster.count + 1):
            self.settle(node)
            self.start(node)

    def __exit__(self, *_):
        for process in self.nodes.values():
            process.kill()
            process.wait()
        subprocess.run(["ip", "link", "delete", self.wire], check=False)
        subprocess.run(["ip", "netns", "delete", self.space], check=False)

    def config(self, node):
        return self.cluster.node_dir(node) / "node.toml"

    def settle(self, node):
        """Each node listens on an address of its own on the one interface."""
        text = self.config(node).read_text()
        port = self.cluster.port
        text = text.replace(f'"127.0.0.{node}:{port}"', f'"{RANGE}.{node}:{port}"')
        self.config(node).write_text(text + '\n[addresses]\ninterface = "wire"\n')

    def start(self, node, before=()):
        words = ["ip", "netns", "exec", self.space, *before, binary(), "serve", "--config", self.config(node)]
        words += ["--parent", os.getpid()]
        with (self.cluster.node_dir(node) / "log").open("ab") as log:
            self.nodes[node] = subprocess.Popen([str(word) for word in words], stdout=log, stderr=log)

    def kill(self, node):
        os.kill(self.cluster.pid(node), signal.SIGKILL)
        self.nodes[node].wait()

    def asked(self):
        return next(node for node, process in self.nodes.items() if process.poll() is None)

    def address(self, *words, check=True):
        return run(
            binary(), "address", *words, "--node-dir", self.cluster.node_dir(self.asked()), check=check
        )

    def holder(self, address=FOUR):
        found = re.search(rf"^address {re.escape(address)}  node (\d+)", self.address("list"), re.MULTILINE)
        return int(found.group(1)) if found else None

    def holder_elsewhere(self, holder):
        """Asks a node that stays."""
        node = next(node for node in self.nodes if node != holder)
        listed = run(binary(), "address", "list", "--node-dir", self.cluster.node_dir(node))
        found = re.search(rf"^address {re.escape(FOUR)}  node (\d+)", listed, re.MULTILINE)
        return found and int(found.group(1)) != holder

    def on_interface(self, address):
        listed = run("ip", "-n", self.space, "-o", "addr", "show", "dev", "wire")
        return listed.count(f" {address}/")

    def client(self):
        client = Client(self.cluster.user, self.cluster.password, self.cluster.share, self.cluster.port)
        client.connect(FOUR)
        return client


def connects(port):
    with contextlib.suppress(OSError):
        socket.create_connection((FOUR, port), 0.5).close()
        return True
    return False


def sockets_to(port):
    """The ports of this host's connections to FOUR."""
    listed = run("ss", "-Htn", "dst", f"{FOUR}:{port}")
    return [int(line.split()[3].rsplit(":", 1)[1]) for line in listed.splitlines()]


def told(frames, begun, fits, what, limit=10):
    until(what, limit, lambda: frames.since(begun, fits))
    first = frames.since(begun, fits)[0][0]
    print(f"  {what}: after {first * 1000:.0f} ms", flush=True)


def refuses_what_would_harm(stage):
    """Addresses of other hosts, and those that no host can have."""
    for address, why in (
        (f"{RANGE}.254", "another host has it"), ("fd00:4846::254", "another host has it"),
        (f"{RANGE}.255", "broadcast"), (f"{RANGE}.0", "names the network"), ("198.18.1.7", "another network"),
    ):
        refused = stage.address("add", address, check=False)
        assert refused.returncode != 0 and why in refused.stderr, f"{address}: {refused}"
    stage.address("add", "198.18.1.7", "--force")
    stage.address("remove", "198.18.1.7")


def play(stage):
    frames = Frames(stage.wire)
    port = stage.cluster.port
    begun = time.monotonic()
    until("an address is taken", 60, lambda: stage.address("add", FOUR, check=False).returncode == 0)
    refuses_what_would_harm(stage)
    begun = max(begun, time.monotonic() - 1)
    stage.address("add", SIX)
    print("added", flush=True)
    for fits, what in (
        (is_arp(1), "ARP announcement, request"), (is_arp(2), "ARP announcement, reply"),
        (is_advertisement, "neighbour advertisement"),
    ):
        told(frames, begun, fits, what)
    until("clients connect", 10, lambda: connects(port))
    until("IPv6 is on the interface", 10, lambda: stage.on_interface(SIX) == 1)

    until("it is repeated", 30, lambda: len(frames.since(begun, is_arp(1))) >= 6)

    client = stage.client()
    ports = sockets_to(port)
    assert len(ports) == 1, ports
    before = stage.holder()
    target = before % stage.cluster.count + 1
    begun = time.monotonic()
    stage.address("move", FOUR, target)
    print(f"moved from node {before} to {target}", flush=True)
    until("it is there", 10, lambda: stage.holder() == target)
    told(frames, begun, is_arp(1), "ARP announcement")
    told(frames, begun, is_tickle(ports[0]), "the client's connection tickled")
    told(frames, begun, is_end(ports[0]), "the client's connection reset")
    # A client that hears of the end before connects while nobody answers.
    assert frames.since(begun, is_end(ports[0]))[0] > frames.since(begun, is_arp(1))[0]
    with contextlib.suppress(Exception):
        client.drop()

    client = stage.client()
    ports = sockets_to(port)
    assert len(ports) == 1, ports
    begun = time.monotonic()
    stage.kill(target)
    print(f"node {target} killed", flush=True)
    told(frames, begun, is_arp(1), "ARP announcement", 10)
    told(frames, begun, is_tickle(ports[0]), "the client's connection tickled", 10)
    until("clients connect", 10, lambda: connects(port))
    print(f"  clients connect after {(time.monotonic() - begun) * 1000:.0f} ms", flush=True)
    assert stage.on_interface(FOUR) == 1
    with contextlib.suppress(Exception):
        client.drop()

    stage.start(target)
    until("the killed node is back", 60, lambda: stage.cluster.status(target).count("live") >= 3)
    holder = stage.holder()
    begun = time.monotonic()
    asked = ["--node-dir", stage.cluster.node_dir(target)]
    run(binary(), "node", "drain", holder, *asked)
    until("a drained node has no address", 10, lambda: stage.holder_elsewhere(holder))
    told(frames, begun, is_arp(1), "drained; ARP announcement")
    run(binary(), "node", "resume", holder, *asked)
    holder = stage.holder()
    stage.address("remove", SIX)
    until("the removed address is off the interface", 10, lambda: stage.on_interface(SIX) == 0)
    process = stage.nodes[holder]
    begun = time.monotonic()
    os.kill(stage.cluster.pid(holder), signal.SIGTERM)
    until("another has it", 10, lambda: stage.holder_elsewhere(holder))
    process.wait(20)
    told(frames, begun, is_arp(1), "SIGTERM; ARP announcement", 10)

    begun = time.monotonic()
    for node, process in stage.nodes.items():
        if process.poll() is None:
            os.kill(stage.cluster.pid(node), signal.SIGKILL)
    for process in stage.nodes.values():
        process.wait()
    left = stage.on_interface(FOUR)
    # The kernel takes it off 2 s after it was last renewed, which a busy machine may spend on the way here.
    if time.monotonic() - begun < 1:
        assert left == 1, "nobody was there to take it off"
    until("the kernel takes it off", 3.5, lambda: stage.on_interface(FOUR) == 0)
    print(f"all killed; the kernel took it off after {time.monotonic() - begun:.1f} s", flush=True)

    for capability in ("net_admin", "net_raw"):
        node = 1
        log = stage.cluster.node_dir(node) / "log"
        size = log.stat().st_size
        stage.start(node, ["setpriv", f"--bounding-set=-{capability}"])
        assert stage.nodes[node].wait(20) == 1
        said = log.read_bytes()[size:].decode()
        assert f"CAP_{capability.upper()}" in said and "AmbientCapabilities" in said, said
    print("without CAP_NET_ADMIN or CAP_NET_RAW a node does not start, and says what to do")


def main():
    argparse.ArgumentParser(description=__doc__).parse_args()
    if os.geteuid() != 0:
        print("not run: it takes root")
        return 0
    # A connection that is handed over would be neither tickled nor reset.
    with DevCluster(extra=("--drain-grace", "20s")) as cluster:
        # It is founded; from here on its nodes run elsewhere.
        cluster.process.send_signal(signal.SIGINT)
        cluster.process.wait(30)
        with Stage(cluster) as stage:
            play(stage)
    print("ok")
    return 0


if __name__ == "__main__":
    sys.exit(main())
