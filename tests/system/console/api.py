"""The consoles of a cluster on this machine, as the page uses them."""

import contextlib
import http.client
import json
import secrets
from dataclasses import dataclass

from ..cluster import Cluster
from ..processes import free_ports
from ..waiting import PATIENCE_SECONDS, until


class Refusal(Exception):
    def __init__(self, status: int, text: str) -> None:
        super().__init__(f"{status}: {text}")
        self.status = status


def new_attempt() -> dict:
    return {"id": secrets.token_hex(8), "age_millis": 0, "cursor": ""}


@dataclass(frozen=True)
class ConsoleClient:
    host: str
    port: int
    token: str

    def call(self, request: object) -> object:
        with contextlib.closing(http.client.HTTPConnection(self.host, self.port, timeout=PATIENCE_SECONDS)) as link:
            link.request("POST", "/api", json.dumps(request), {"Authorization": f"Bearer {self.token}"})
            response = link.getresponse()
            body = response.read().decode()
        if response.status != 200:
            raise Refusal(response.status, body)
        return json.loads(body)

    def status_of(self, request: object) -> int:
        try:
            self.call(request)
        except Refusal as refusal:
            return refusal.status
        return 200

    def preview(self, change: dict) -> dict:
        request = {"preview": {"change": change, "attempt": new_attempt()}}
        return until("the preview ends", lambda: unless_running(reply := self.call(request), reply["progress"]))

    def follow(self, change: dict, attempt: dict) -> dict:
        return self.call({"follow": {"change": change, "attempt": attempt}})

    def apply(self, change: dict) -> dict:
        """The progress at the end of the change."""
        attempt = new_attempt()
        first = self.call({"apply": {"change": change, "attempt": attempt}})
        return unless_running(first, first) or until(
            "the change ends", lambda: unless_running(progress := self.follow(change, attempt), progress)
        )

    def carry_out(self, change: dict) -> dict:
        progress = self.apply(change)
        assert progress["outcome"] == "done", (change, progress)
        return progress


def unless_running(reply: dict, progress: dict) -> dict | None:
    return None if progress["outcome"] == "running" else reply


class Consoles:
    """Creates the cluster, in which each node has a console without TLS."""

    def __init__(self, cluster: Cluster, settings: str = "") -> None:
        self.cluster = cluster
        (self.port,) = free_ports(1)
        cluster.initialize(settings=settings)
        for node in cluster.nodes:
            with cluster.config(node).open("a") as config:
                config.write(f'[console]\nlisten = "{cluster.hosts.address(node)}:{self.port}"\n')
            cluster.start(node)
        cluster.await_verdict(cluster.nodes, "OK")

    def add_token(self, name: str, *options: str) -> str:
        return self.cluster.administer(self.cluster.nodes[0], "console", "add-token", name, *options).stdout.strip()

    def client(self, node: int, token: str) -> ConsoleClient:
        return ConsoleClient(self.cluster.hosts.address(node), self.port, token)

    def start_maintenance(self, node: int) -> None:
        cluster = self.cluster
        cluster.start_service(
            node, "maintenance", "maintenance", "serve", "--state-directory", cluster.directory / f"state{node}"
        )
        until("the service reports", lambda: cluster.status(node)["nodes"][node - 1]["maintenance"])

    def audit_records(self) -> list[dict]:
        files = (self.cluster.data_directory(node) / "audit/audit.jsonl" for node in self.cluster.nodes)
        return [json.loads(line) for file in files if file.exists() for line in file.read_text().splitlines()]


def account(kind: str, **fields) -> dict:
    return {"account": {kind: fields}}


def share(kind: str, **fields) -> dict:
    return {"share": {kind: fields}}


def snapshot(action: str | dict) -> dict:
    return {"snapshot": {"volume": 1, "action": action}}
