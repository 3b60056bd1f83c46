"""A cluster of `holdfast dev`, its control interface, and a client that keeps its handle."""

import contextlib
import json
import subprocess
import urllib.error
import urllib.request
from collections.abc import Iterator
from pathlib import Path

from holdclient import Client

from ..booted.waiting import wait_until

PATIENCE_SECONDS = 120
NOBODY = 65534
AS_NOBODY = ["setpriv", f"--reuid={NOBODY}", f"--regid={NOBODY}", "--clear-groups"]


class Refusal(Exception):
    def __init__(self, status: int, message: str) -> None:
        super().__init__(f"{status}: {message}")


class DevCluster:
    def __init__(self, info: dict) -> None:
        self.info = info

    def request(self, method: str, route: str, headers: dict | None = None) -> dict:
        request = urllib.request.Request(self.info["control"] + route, method=method, headers=headers or {})
        try:
            with urllib.request.urlopen(request, timeout=PATIENCE_SECONDS) as response:
                return json.load(response)
        except urllib.error.HTTPError as error:
            raise Refusal(error.code, json.load(error)["error"]) from None

    def get(self, route: str) -> dict:
        return self.request("GET", route)

    def post(self, route: str) -> dict:
        return self.request("POST", route)

    def recover(self) -> list[str]:
        """Returns the faults that have not come."""
        cancelled = self.post("heal")["cancelled_faults"]
        self.get("wait")
        return cancelled

    def events(self, name: str) -> list[dict]:
        return [event for event in self.get("events")["events"] if event["event"] == name]

    def new_client(self) -> Client:
        """The client is not connected yet."""
        return Client(self.info["user"], self.info["password"], self.info["share"], self.info["port"])


class HeldFile:
    """A persistent handle with a lock, which is reclaimed through the same address after each error."""

    def __init__(self, cluster: DevCluster, name: str) -> None:
        self.address = cluster.info["address"]
        self.client = cluster.new_client().connect(self.address, timeout=PATIENCE_SECONDS)
        self.handle = self.client.open(name)
        self.handle.lock(1 << 30, 1)

    def write(self, data: bytes) -> None:
        """Raises the server's refusal if the handle is lost."""
        try:
            self.handle.write(0, data)
        except Exception:
            wait_until("the handle is reclaimed", self.reclaim, PATIENCE_SECONDS, 0.1)
            self.write(data)

    def reclaim(self) -> bool:
        try:
            self.client.connect(self.address, timeout=PATIENCE_SECONDS)
            return bool(self.handle.reconnect())
        except Exception as error:
            if "STATUS_OBJECT_NAME_NOT_FOUND" in str(error):
                raise
            return False


@contextlib.contextmanager
def dev_cluster(program: Path, directory: Path, *options: str) -> Iterator[DevCluster]:
    info_file = directory / "cluster.json"
    command = [program, "dev", "--smb-port", "0", "--info-file", info_file, "--stop-on-eof", *options]
    with subprocess.Popen(command, stdin=subprocess.PIPE) as process:
        wait_until("dev is ready", lambda: info_file.exists() or process.poll() is not None, PATIENCE_SECONDS, 0.02)
        yield DevCluster(json.loads(info_file.read_text()))
    assert (process.returncode, info_file.exists()) == (0, False)
