"""`holdfast dev` and its control interface, for the tests of that command. All other tests use `Cluster`."""

import contextlib
import json
import subprocess
import urllib.error
import urllib.request
from collections.abc import Iterator
from pathlib import Path

from holdclient import STATUS_OBJECT_NAME_NOT_FOUND, Client
from smbprotocol.exceptions import SMBResponseException

from ..waiting import PATIENCE_SECONDS, until, wait_until
from ..writer import Writer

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

    def new_writer(self, file_name: str) -> Writer:
        return Writer(self.new_client(), self.info["address"], file_name=file_name)


def write_despite_refusals(writer: Writer, data: bytes) -> None:
    """Some faults refuse requests while they last. Only the loss of the handle is an error."""

    def is_written() -> bool:
        try:
            writer.write(0, data)
        except SMBResponseException as error:
            if error.status == STATUS_OBJECT_NAME_NOT_FOUND:
                raise
            return False
        return True

    until("the write succeeds", is_written)


@contextlib.contextmanager
def dev_cluster(program: Path, directory: Path, *options: str) -> Iterator[DevCluster]:
    info_file = directory / "cluster.json"
    command = [program, "dev", "--smb-port", "0", "--info-file", info_file, "--stop-on-eof", *options]
    with subprocess.Popen(command, stdin=subprocess.PIPE) as process:
        wait_until("dev is ready", lambda: info_file.exists() or process.poll() is not None, PATIENCE_SECONDS, 0.02)
        yield DevCluster(json.loads(info_file.read_text()))
    assert (process.returncode, info_file.exists()) == (0, False)
