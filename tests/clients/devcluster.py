"""Starts and stops a `holdfast dev` cluster for a test, and tells about its nodes."""
import atexit
import os
import pathlib
import re
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time

ROOT = pathlib.Path(__file__).resolve().parents[2]


def binary():
    """The built `holdfast`: HOLDFAST_BIN, or the release build of this clone."""
    named = os.environ.get("HOLDFAST_BIN")
    if named:
        return pathlib.Path(named)
    target = pathlib.Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target"))
    found = target / "release" / "holdfast"
    if not found.exists():
        raise SystemExit(f"{found} is missing: run `cargo build --release` first, or set HOLDFAST_BIN")
    return found


def free_port():
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return probe.getsockname()[1]


class DevCluster:
    """`holdfast dev` as a child process."""

    user, password, share = "test", "pass", "demo"

    def __init__(self, nodes=3, keep=False, extra=()):
        self.count, self.keep = nodes, keep
        self.dir = pathlib.Path(tempfile.mkdtemp(prefix="holdfast-test-"))
        self.port = free_port()
        self.extra = list(extra)
        self.process = None

    def start(self, timeout=90):
        ready = self.dir / "ready"
        ready.unlink(missing_ok=True)
        command = [
            # However this process ends, the cluster ends with it.
            "setpriv", "--pdeathsig", "KILL",
            binary(), "dev", "--nodes", str(self.count), "--dir", self.dir / "cluster",
            "--smb-port", str(self.port), "--user", self.user, "--password", self.password,
            "--share", self.share, "--ready-file", ready, *self.extra,
        ]
        with (self.dir / "screen").open("ab") as screen:
            self.process = subprocess.Popen(
                [str(part) for part in command], stdout=screen, stderr=screen, stdin=subprocess.DEVNULL
            )
        deadline = time.monotonic() + timeout
        while not ready.exists():
            if self.process.poll() is not None or time.monotonic() > deadline:
                raise SystemExit(
                    "`holdfast dev` did not become ready; its screen:\n"
                    + (self.dir / "screen").read_text(errors="replace")
                )
            time.sleep(0.02)
        return self

    def stop(self):
        if self.process and self.process.poll() is None:
            self.process.send_signal(signal.SIGINT)
            try:
                self.process.wait(20)
            except subprocess.TimeoutExpired:
                self.process.kill()
                self.process.wait()
        if not self.keep:
            shutil.rmtree(self.dir, ignore_errors=True)

    def __enter__(self):
        try:
            return self.start()
        except BaseException:
            self.__exit__(*sys.exc_info())
            raise

    def __exit__(self, kind, _error, _trace):
        if kind is not None:
            self.keep = True
            print(f"kept for a look: {self.dir}")
            # After the traceback, because `tests/run` repeats only the last lines of a failed step.
            atexit.register(print, "\n".join(self.last_warnings()))
        self.stop()

    def last_warnings(self):
        """The last log lines of each node that may explain a failure."""
        for log in sorted(self.dir.glob("cluster/node*/log")):
            lines = log.read_text(errors="replace").splitlines()
            warnings = [line for line in lines if re.search(" WARN | ERROR |stopped listening", line)]
            yield from (f"{log.parent.name}: {line[:250]}" for line in warnings[-3:])

    def address(self, node):
        return f"127.0.0.{node}"

    def node_dir(self, node):
        return self.dir / "cluster" / f"node{node}"

    def pid(self, node):
        return int((self.node_dir(node) / "pid").read_text())

    def status(self, node, *options):
        """What `holdfast status` prints of the cluster as one node sees it; "" without an answer."""
        answer = subprocess.run(
            [binary(), "status", *options, "--node-dir", self.node_dir(node)],
            check=False, capture_output=True, text=True, timeout=20,
        )
        return answer.stdout if answer.returncode == 0 else ""

    def set_encryption(self, rule):
        """Returns once every node applies the rule. With "marked-shares", clients sign unless they choose to encrypt."""
        words = [binary(), "cluster", "set", "--encryption", rule, "--node-dir", self.node_dir(1)]
        subprocess.run(words, check=True, capture_output=True, timeout=60)
        for node in range(2, self.count + 1):
            # The node catches up with the log before it lists.
            words = [binary(), "group", "list", "--node-dir", self.node_dir(node)]
            subprocess.run(words, check=True, capture_output=True, timeout=60)

    def leader(self, timeout=30):
        """The id of the node that leads now."""
        deadline = time.monotonic() + timeout
        while time.monotonic() < deadline:
            for node in range(1, self.count + 1):
                found = re.search(r"^leader +node (\d+)$", self.status(node), re.MULTILINE)
                if found:
                    return int(found.group(1))
            time.sleep(0.1)
        raise AssertionError("no leader")

    def certificates(self):
        """The fencers' certificates: each incarnation that was proved dead, and when."""
        lines = set()
        for node in range(1, self.count + 1):
            lines.update(re.findall(r"^fencing .*$", self.status(node, "--verbose"), re.MULTILINE))
        return sorted(lines)

    def listens(self, node):
        try:
            socket.create_connection((self.address(node), self.port), 0.3).close()
            return True
        except OSError:
            return False

    def wait_all(self, timeout=60):
        """Until every node serves again."""
        deadline = time.monotonic() + timeout
        missing = set(range(1, self.count + 1))
        while missing:
            missing = {node for node in missing if not self.listens(node)}
            if time.monotonic() > deadline:
                raise AssertionError(f"nodes {sorted(missing)} do not serve")
            time.sleep(0.02)
