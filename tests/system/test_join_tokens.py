"""A join token yields the key of a node, so it ends as soon as it is not needed any more."""

import socket
import subprocess
import time

import pytest

REFUSAL = "was used already, or has expired"
# A limit for a node that hangs, not a demand for speed.
TIMEOUT_SECONDS = 120


class FirstNode:
    """A sole node with certificates, which hands out those of other nodes."""

    def __init__(self, program, directory):
        self.program, self.directory = program, directory
        self.process = None
        (directory / "volume").mkdir()
        self.config = self.configure("first", 1)

    def configure(self, name, node):
        with socket.create_server(("127.0.0.1", 0)) as smb, socket.create_server(("127.0.0.1", 0)) as peer:
            smb_address, peer_address = (f"127.0.0.1:{it.getsockname()[1]}" for it in (smb, peer))
        config = self.directory / f"{name}.toml"
        config.write_text(
            f'[node]\nid = {node}\nfolder = "{name}"\n[smb]\nlisten = ["{smb_address}"]\n'
            f'[cluster]\nlisten = "{peer_address}"\ncertificates = "{name}-certificates"\n'
            f'[[cluster.peer]]\nid = {node}\naddress = "{peer_address}"\n[[volume]]\nid = 1\npath = "volume"\n'
        )
        return config

    def run(self, *words, config=None, **options):
        command = [self.program, *words, "--config", config or self.config]
        return subprocess.run(command, cwd=self.directory, capture_output=True, text=True, **options)

    def wait_until(self, condition):
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while not condition():
            assert time.monotonic() < deadline, self.log()
            time.sleep(0.1)

    def log(self):
        return (self.directory / "log").read_text()

    def start(self):
        command = ["setpriv", "--pdeathsig", "KILL", self.program, "serve", "--config", self.config]
        with (self.directory / "log").open("wb") as log:
            self.process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log)
        self.wait_until(lambda: ", serving," in self.run("status").stdout)

    def stop(self):
        if self.process:
            self.process.kill()
            self.process.wait()

    def token_for(self, node):
        made = self.run("cluster", "certificates", "token", "--authority", "authority", "--node", str(node))
        assert made.returncode == 0, made.stderr
        return made.stdout

    def redeem(self, token, node, name):
        return self.run("cluster", "init", "--join", "--token", config=self.configure(name, node), input=token)


@pytest.fixture
def first(program, tmp_path_factory):
    # The path of the admin socket must be short.
    first = FirstNode(program, tmp_path_factory.mktemp("ca"))
    created = first.run("cluster", "init", "--authority", "authority")
    assert created.returncode == 0, created.stderr
    yield first
    first.stop()


def test_a_new_token_revokes_only_the_earlier_one_for_the_same_node(first):
    first.start()
    superseded, other, current = (first.token_for(node) for node in (2, 3, 2))
    assert REFUSAL in first.redeem(superseded, 2, "superseded").stderr
    for token, node in ((current, 2), (other, 3)):
        redeemed = first.redeem(token, node, f"node{node}")
        assert redeemed.returncode == 0, redeemed.stderr


def test_the_join_of_a_node_revokes_its_unused_token(first):
    unused = first.token_for(1)
    parcels = first.directory / "first/parcels"
    stored = len(list(parcels.iterdir()))
    first.start()
    first.wait_until(lambda: len(list(parcels.iterdir())) < stored)
    assert REFUSAL in first.redeem(unused, 1, "late").stderr
