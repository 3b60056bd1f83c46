"""Clients that never reconnect go on through planned stops, on one connection."""

import hashlib
import itertools
import os
import subprocess

import pytest

from ..booted.client import new_client
from ..booted.network import FLOATING_ADDRESS
from ..cluster import NODES
from ..processes import run, spawn
from ..programs.floating_share import FloatingShare, Storage
from ..share_clients import PASSWORD, SHARE, USER, VOLATILE
from ..updates.old_cluster import program_of
from ..waiting import PATIENCE_SECONDS, until, wait_until
from .site import (
    FLOATING_IPV6,
    STOPS,
    GuardedSwitch,
    count_handovers,
    local_ports,
    logs_of,
    lose_packets,
    repeating,
    stop_holders,
)

pytestmark = [pytest.mark.root, pytest.mark.slow]

MOVES = int(os.environ.get("HANDOVER_MOVES", "30"))
BLOCK_BYTES = 16 << 10


def smbclient(address, protection, commands):
    logon = ["--user", f"{USER}%{PASSWORD}", f"--client-protection={protection}"]
    return ["smbclient", f"//holdfast/{SHARE}", "--ip-address", address, *logon, "--command", commands]


def rclone(*arguments):
    password = run("rclone", "obscure", PASSWORD).strip()
    remote = f":smb,host={FLOATING_ADDRESS},user={USER},pass={password}:{SHARE}/"
    options = ["--config=/dev/null", "--retries=1", "--low-level-retries=1"]
    return ["rclone", *options, *arguments[:-1], remote + arguments[-1]]


class Upload:
    """A program that stores its input under `name`."""

    def __init__(self, share, name, command):
        self.name, self.digest = name, hashlib.sha256()
        self.process = spawn(share.cluster.exits, command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL)
        for _ in range(256):
            self.send()
        self.ports = until("the program is connected", lambda: local_ports(self.process))

    def send(self):
        block = os.urandom(BLOCK_BYTES)
        self.digest.update(block)
        self.process.stdin.write(block)

    def finish(self):
        assert local_ports(self.process) == self.ports, self.name
        self.process.stdin.close()
        assert self.process.wait(PATIENCE_SECONDS) == 0, self.name
        command = smbclient(FLOATING_ADDRESS, "sign", f"get {self.name} -")
        with subprocess.Popen(command, stdout=subprocess.PIPE) as reader:
            assert hashlib.file_digest(reader.stdout, "sha256").digest() == self.digest.digest(), self.name


def upload_with_smbclient(share, address, protection):
    return Upload(share, protection, smbclient(address, protection, f"put - {protection}"))


def start_echo(address, size):
    """Returns a step that writes a block through an encrypted, plain open, and reads it back."""
    handle = new_client().connect(address, timeout=PATIENCE_SECONDS, encrypt=True).open(f"echo{size}", **VOLATILE)

    def echo():
        block = os.urandom(size)
        handle.write(0, block)
        assert handle.read(0, size) == block

    return echo


def await_progress(*steps):
    """Waits until each list of `repeating` has two more steps."""
    goals = [(done, len(done) + 2) for done in steps]
    wait_until("all transfers go on", lambda: all(len(done) >= goal for done, goal in goals), PATIENCE_SECONDS, 0.02)


@pytest.mark.parametrize("share", Storage, ids=lambda storage: storage.value, indirect=True)
def test_transfers_go_on_through_drains_moves_and_restarts(share):
    uploads = [upload_with_smbclient(share, FLOATING_ADDRESS, protection) for protection in ("sign", "encrypt")]
    uploads.append(Upload(share, "rclone", rclone("rcat", "rclone")))
    with repeating(start_echo(FLOATING_ADDRESS, 100)) as seconds, repeating(lambda: [it.send() for it in uploads]):
        stop_holders(share)
    for upload in uploads:
        upload.finish()
    assert count_handovers(share.cluster) >= STOPS
    longest = sorted(seconds)[-STOPS:]
    print(f"\npauses of {STOPS} stops: median {longest[STOPS // 2]:.2f} s, longest {longest[-1]:.2f} s")


@pytest.mark.parametrize("address", [FLOATING_ADDRESS, FLOATING_IPV6])
def test_data_in_flight_survives_moves_on_a_network_that_loses_packets(share, address):
    def holder():
        return next(entry["node"] for entry in share.addresses() if entry["address"] == address)

    if address == FLOATING_IPV6:
        share.administer("address", "add", address)
        until("a node has the address", holder)
    with (share.cluster.volume / "zeros").open("wb") as file:
        file.truncate(1 << 40)
    download = spawn(share.cluster.exits, smbclient(address, "encrypt", "get zeros -"), stdout=subprocess.PIPE)
    upload = upload_with_smbclient(share, address, "encrypt")
    echo = start_echo(address, 60_000)
    lose_packets(1)

    def receive():
        assert download.stdout.read(4 * BLOCK_BYTES) == bytes(4 * BLOCK_BYTES)

    with repeating(echo) as seconds, repeating(upload.send) as sent, repeating(receive) as received:
        successors = (node for node in itertools.cycle(NODES) if node != holder())
        for successor in itertools.islice(successors, MOVES):
            share.administer("address", "move", address, successor)
            wait_until("the address moves", lambda to=successor: holder() == to, PATIENCE_SECONDS, 0.02)
            await_progress(seconds, sent, received)
    upload.finish()
    assert download.poll() is None
    assert count_handovers(share.cluster) == MOVES
    print(f"\nlongest pauses of {MOVES} moves:", *(f"{pause:.2f} s" for pause in sorted(seconds)[-8:]))


def test_connections_move_once_all_nodes_are_updated(new_cluster, program):
    old_program = program_of("0.5")
    cluster = new_cluster(hosts=GuardedSwitch)
    cluster.programs = dict.fromkeys(NODES, old_program)
    share = FloatingShare(cluster, Storage.SHARED, "[timers]\ndrain_grace_ms = 1000")

    def update(node):
        cluster.stop(node)
        cluster.programs[node] = program
        cluster.start(node)
        share.await_service()

    update(1)
    share.administer("address", "move", FLOATING_ADDRESS, 1)
    until("the updated node has the address", lambda: share.holder() == 1)
    share.await_service()
    new_client().connect(FLOATING_ADDRESS).open("held", **VOLATILE)
    drain = cluster.administer(1, "node", "drain", 1)
    assert "not all nodes are updated yet" in drain.stderr and "cut off" in drain.stderr
    cluster.administer(1, "node", "resume", 1)
    update(2)
    update(3)
    until("the new version is active", lambda: "update" not in cluster.run(1, "status").stdout)
    upload = upload_with_smbclient(share, FLOATING_ADDRESS, "encrypt")
    with repeating(upload.send):
        for node in NODES:
            update(node)
    upload.finish()
    assert "a handover has failed" not in logs_of(cluster)
