"""The fixture `cluster`: three Holdfast nodes for each test. Copy this file into your project."""

import json
import os
import subprocess
import time
import urllib.error
import urllib.parse
import urllib.request

import pytest


class Cluster:
    def __init__(self, info: dict) -> None:
        self.address, self.port, self.share = info["address"], info["port"], info["share"]
        self.user, self.password, self.control = info["user"], info["password"], info["control"]

    def request(self, method: str, route: str, **parameters: str) -> dict:
        request = urllib.request.Request(f"{self.control}{route}?{urllib.parse.urlencode(parameters)}", method=method)
        try:
            with urllib.request.urlopen(request) as response:
                return json.load(response)
        except urllib.error.HTTPError as error:
            raise RuntimeError(json.load(error)["error"]) from None


@pytest.fixture
def cluster(tmp_path):
    info_file = tmp_path / "cluster.json"
    program = os.environ.get("HOLDFAST_BIN", "holdfast")
    command = [program, "dev", "--smb-port", "0", "--info-file", info_file, "--stop-on-eof"]
    # The cluster ends when this pipe is closed: after the test, or because the test's process has died.
    with subprocess.Popen(command, stdin=subprocess.PIPE) as process:
        while not info_file.exists():
            assert process.poll() is None, "the cluster does not start"
            time.sleep(0.02)
        yield Cluster(json.loads(info_file.read_text()))
