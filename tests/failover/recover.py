"""What administrators do when most of a cluster is lost.

The settings are exported. Two of three nodes are killed for good. The third one still lists and exports
what it knows, and becomes a cluster of its own, in which a client gets its open file back. The old nodes
are kept out, with and without it, and a new node joins. At last, a new cluster imports the settings.
On the way, a monitoring system asks a node.
"""
import pathlib
import re
import socket
import stat
import subprocess
import sys
import time
import urllib.error
import urllib.request

sys.path.insert(0, str(pathlib.Path(__file__).resolve().parents[1] / "clients"))
sys.path.insert(0, str(pathlib.Path(__file__).resolve().parent))

from devcluster import binary, free_port
from drain import holdfast
from holdclient import Client
from membership import Pair, until

TOKEN = "monitoring-in-a-test"


class Trio(Pair):
    """Three storage nodes, of which node 3 has an address for monitoring."""

    storage, arbiter = (1, 2, 3), None

    def __init__(self):
        super().__init__()
        self.metrics = free_port()

    def text(self, node):
        text = super().text(node)
        if node == 3:
            text += f'[metrics]\nlisten = "127.0.0.1:{self.metrics}"\ntoken = "{TOKEN}"\n'
        return text

    def kill(self, node):
        self.running[node].kill()
        self.running[node].wait()

    def client(self, node):
        return Client(self.user, self.password, self.share, self.port).connect(self.address(node))


def run(*arguments):
    """Runs a command; returns its exit status and everything that it printed."""
    done = subprocess.run(
        [str(part) for part in (binary(), *arguments)],
        check=False, stdin=subprocess.DEVNULL, capture_output=True, text=True, timeout=60,
    )
    return done.returncode, done.stdout + done.stderr


def expect(what, told, status=None):
    """The command printed `what`, and ended with `status`."""
    if what not in told[1] or (status is not None and told[0] != status):
        raise AssertionError(f"no «{what}», or not status {status}, in {told}")


def monitor(cluster, path, token=None):
    """Status and body of an answer to a monitoring system."""
    request = urllib.request.Request(f"http://127.0.0.1:{cluster.metrics}{path}")
    if token:
        request.add_header("Authorization", f"Bearer {token}")
    try:
        with urllib.request.urlopen(request, timeout=10) as answer:
            return answer.status, answer.read().decode()
    except urllib.error.HTTPError as error:
        return error.code, error.read().decode()


def check_monitoring(cluster):
    if monitor(cluster, "/health/live")[0] != 200 or monitor(cluster, "/health/ready")[0] != 200:
        raise AssertionError("node 3 is not healthy")
    if monitor(cluster, "/metrics")[0] != 401 or monitor(cluster, "/metrics", TOKEN + "x")[0] != 401:
        raise AssertionError("metrics without the token")
    status, page = monitor(cluster, "/metrics", TOKEN)
    for wanted in ("holdfast_serving 1", 'holdfast_request_seconds_count{command="create"}', "holdfast_commit_seconds_sum"):
        if status != 200 or wanted not in page:
            raise AssertionError(f"no {wanted} in {status} {page}")
    print(f"monitoring: {len(page.splitlines())} lines of metrics")


def check_stalled_scrapers(cluster):
    """Scrapers that send half a request, or do not read the answer, do not delay clients of the node."""
    request = f"GET /metrics HTTP/1.1\r\nHost: node3\r\nAuthorization: Bearer {TOKEN}\r\n".encode()
    stalled = [socket.create_connection(("127.0.0.1", cluster.metrics), 10) for _ in range(12)]
    for number, scraper in enumerate(stalled):
        scraper.sendall(request + b"\r\n" * (number % 2))
    begun = time.monotonic()
    handle = cluster.client(3).open("scraped.txt")
    for block in range(20):
        handle.write(block * 512, bytes(512))
    handle.close()
    took = time.monotonic() - begun
    # The node gives such scrapers up after 5 s.
    if took > 4:
        raise AssertionError(f"a client waited {took:.1f} s beside stalled scrapers")
    for scraper in stalled:
        scraper.close()
    print(f"20 writes beside stalled scrapers took {took * 1000:.0f} ms")


def export(cluster, name):
    """Exports the settings through node 3. Returns the file and what the command printed."""
    file = cluster.dir / name
    told = run("cluster", "export", file, "--node-dir", cluster.node_dir(3))
    expect("Keep the file secret", told, 0)
    if stat.S_IMODE(file.stat().st_mode) != 0o600:
        raise AssertionError("others can read the password hashes")
    return file, told[1]


def without_quorum(cluster, before):
    """Node 3 still shows what it knows: while it runs on, and after a restart."""
    asked = ("--node-dir", cluster.node_dir(3))
    for moment in ("running on", "restarted"):
        if moment == "restarted":
            cluster.kill(3)
            cluster.serve(3)
            until("node 3 answers", lambda: run("user", "list", *asked)[0] == 0)
        else:
            until("node 3 has no quorum", lambda: "QUORUM" in run("status", *asked)[1])
            shown = run("status", *asked)[1]
            if re.findall(r"(?m)^node (\d) +live", shown) != ["3"] or re.search(r" at \d{10}\.|leader +node [12]", shown):
                raise AssertionError(f"dead nodes are shown as live or leading, or times as numbers:\n{shown}")
        told = run("user", "list", *asked)
        expect("There is no quorum", told, 0)
        expect(cluster.user, told)
        after, told = export(cluster, "after.toml")
        expect("There is no quorum", (0, told))
        settings = [re.sub(r"(?m)^entry = .*$", "", file.read_text()) for file in (before, after)]
        if settings[0] != settings[1]:
            raise AssertionError(f"the settings differ: {settings}")
    if monitor(cluster, "/health/live")[0] != 200 or monitor(cluster, "/health/ready")[0] != 503:
        raise AssertionError("a node without a quorum is live, but not ready")
    print("without a quorum, lists and export work")


def recover(cluster, handle):
    """Node 3 becomes a cluster, in which the client gets its open file back."""
    node = ("--config", cluster.settings(3))
    expect("uses this data directory", run("cluster", "recover", "--yes", *node), 1)
    cluster.kill(3)
    told = run("cluster", "recover", *node)
    expect("Nothing was done", told, 1)
    expect(f"node 1 at {cluster.address(1)}:{cluster.peer_port}, node 2 at", told)
    expect("1 users, 1 shares and 1 open files", told)
    expect("Node 3 is the only member", run("cluster", "recover", "--yes", *node), 0)
    expect("there is nothing to recover", run("cluster", "recover", "--yes", *node), 1)
    cluster.serve(3)
    cluster.wait_until_serves(3)
    handle.client.connect(cluster.address(3))
    handle.reconnect()
    if handle.read(0, 5) != b"begun":
        raise AssertionError("the file has other content")
    handle.write(5, b", and continued")
    print("node 3 continues alone, and the client with its open file")


def old_nodes_together(cluster):
    """Both old nodes are a quorum of the old cluster, but the volume is not theirs any more."""
    cluster.kill(3)
    for node in (1, 2):
        cluster.serve(node)
    # The first one that looks at the volume leaves. The other may then lack a quorum before it looks.
    refused = "is not this cluster's volume"
    until("an old node is refused", lambda: any(refused in cluster.status(node) for node in (1, 2)))
    for node in (1, 2):
        if cluster.listens(node):
            raise AssertionError(f"node {node} of the old cluster serves clients")
    for node in (1, 2):
        cluster.kill(node)
    cluster.serve(3)
    cluster.wait_until_serves(3)
    print("without the recovered node, the old ones do not serve the volume")


def come_back(cluster):
    """An old node that starts beside the new cluster ends, and says why."""
    cluster.serve(1)
    if cluster.running[1].wait(20) == 0:
        raise AssertionError("an old node ended without an error")
    if "was removed from the cluster" not in (cluster.dir / "log1").read_text():
        raise AssertionError("the old node does not say that it was removed")
    print("an old node that comes back is refused")


def add_node(cluster, handle):
    """A new node joins the recovered cluster."""
    # Node 3 was restarted. Until the client is back, or given up, its open file is kept from others.
    handle.client.connect(cluster.address(3))
    handle.reconnect()
    handle.close()
    file, folder = cluster.settings(4), cluster.node_dir(4)
    peer = f"{cluster.address(4)}:{cluster.peer_port}"
    file.write_text(
        f'[node]\nid = 4\nfolder = "{folder}"\n[smb]\nlisten = ["{cluster.address(4)}:{cluster.port}"]\n'
        f'[cluster]\nlisten = "{peer}"\n[[cluster.peer]]\nid = 4\naddress = "{peer}"\n'
        f'[[volume]]\nid = 1\npath = "{cluster.dir / "volume"}"\n'
    )
    cluster_id = re.search(r"^cluster .*\((\S+)\)", cluster.status(3), re.MULTILINE)[1]
    holdfast("cluster", "init", "--join", "--config", file, "--cluster-id", cluster_id)
    cluster.serve(4)
    add = ("node", "add", 4, "--address", peer, "--node-dir", cluster.node_dir(3))
    until("node 4 is added", lambda: run(*add)[0] == 0)
    cluster.wait_until_serves(4)
    kept = cluster.client(4).open("kept.txt")
    if kept.read(0, 20) != b"begun, and continued":
        raise AssertionError("the new node shows another file")
    kept.close()
    print("a new node serves the files")


def remove_node(cluster):
    """Of two nodes, the one that stays goes on alone."""
    asked = ("--node-dir", cluster.node_dir(3))
    expect("", run("node", "drain", 4, *asked), 0)
    expect("", run("node", "remove", 4, *asked), 0)
    if cluster.running[4].wait(20) != 0:
        raise AssertionError("the removed node did not end in order")
    if cluster.client(3).open("kept.txt").read(0, 5) != b"begun":
        raise AssertionError("the file has other content")
    print("a node is removed, and the other one serves alone")


class Alone(Trio):
    """A new cluster of node 3 alone, with a volume of its own."""

    storage = (3,)

    def text(self, node):
        text = super().text(node)
        for peer in (1, 2):
            text = text.replace(f'[[cluster.peer]]\nid = {peer}\naddress = "{self.address(peer)}:{self.peer_port}"\n', "")
        return text

    def __enter__(self):
        (self.dir / "volume").mkdir()
        self.settings(3).write_text(self.text(3))
        holdfast("cluster", "init", "--config", self.settings(3))
        self.serve(3)
        self.wait_until_serves(3)
        return self


def import_settings(file):
    """A new cluster takes the settings over. Whatever is wrong in the file, nothing is done then."""
    with Alone() as cluster:
        node = ("--node-dir", cluster.node_dir(3))
        broken = cluster.dir / "broken.toml"
        broken.write_text(file.read_text()[:-20])
        expect("is cut short", run("cluster", "import", broken, "--yes", *node), 1)
        broken.write_text(file.read_text().replace("volume = 1", "volume = 7"))
        expect("there is no volume 7", run("cluster", "import", broken, "--yes", *node), 1)
        expect("Nothing was done", run("cluster", "import", file, *node), 1)
        if run("user", "list", *node)[1]:
            raise AssertionError("a refused import has added a user")
        expect(f'add      user "{cluster.user}"', run("cluster", "import", file, "--yes", *node), 0)
        expect("0 changes.", run("cluster", "import", file, "--yes", *node), 0)
        cluster.client(3).open("new.txt").close()
    print("a new cluster has the settings, and the user's old password")


def main():
    with Trio() as cluster:
        handle = cluster.client(1).open("kept.txt")
        handle.write(0, b"begun")
        cluster.client(3).open("other.txt").close()
        check_monitoring(cluster)
        check_stalled_scrapers(cluster)
        before, _ = export(cluster, "before.toml")
        for node in (1, 2):
            cluster.kill(node)
        without_quorum(cluster, before)
        recover(cluster, handle)
        come_back(cluster)
        old_nodes_together(cluster)
        add_node(cluster, handle)
        remove_node(cluster)
        import_settings(before)
    return 0


if __name__ == "__main__":
    sys.exit(main())
