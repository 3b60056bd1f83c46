"""The commands that the console shows have the same effect as the console."""

import json
import os
import re
from collections.abc import Callable, Iterator

import pytest

from ..loop_node import NODE, LoopNode
from ..processes import run
from ..share_clients import VOLATILE
from ..writer import connection
from .api import Consoles, account, new_attempt, share, snapshot

from holdclient import Client

pytestmark = [pytest.mark.root, pytest.mark.slow]

# Each means something to a shell, or looks like an option.
USER, GROUP, SHARE, NEW_NAME = "o'hara $HOME", "-r `id`", "R&D #1", "-x (~é!)"
FOLDER, PASSWORD = "it's $(id) \u202e.d", "pa'ss $word"


class Server:
    def __init__(self, node: LoopNode) -> None:
        self.node = node
        consoles = Consoles(node.cluster)
        consoles.start_maintenance(NODE)
        self.console = consoles.client(NODE, consoles.add_token("alice", "--administer"))

    def details(self) -> dict:
        return self.console.call({"share": SHARE})

    def listing(self, *words: str) -> list[dict]:
        return json.loads(self.node.command(*words, "--json"))

    def run_in_shell(self, line: str) -> None:
        environment = os.environ | {"HOLDFAST_CONFIG": str(self.node.config), "PROGRAM": str(self.node.program)}
        run("bash", "-c", f'holdfast() {{ "$PROGRAM" "$@"; }}; {line}', input=f"{PASSWORD}\n", env=environment)

    def state(self) -> object:
        """Without what differs from cluster to cluster."""
        file = self.node.directory / "exported.toml"
        self.node.command("cluster", "export", "--without-secrets", file)
        exported = file.read_text()
        settings = re.sub(r"S-1-5-21-\d+-\d+-\d+|^(#|(id|applied|log_index) =).*", "", exported, flags=re.MULTILINE)
        snapshots = [
            (item["note"], item["kept"]) for item in self.listing("snapshot", "list") if item["origin"] == "manual"
        ]
        top = self.node.volume / SHARE
        files = {str(path.relative_to(top)): path.read_text() for path in top.rglob("*") if path.is_file()}
        return settings, snapshots, files, len(self.listing("replaced", "list"))

    def write(self, content: str) -> None:
        (self.node.volume / SHARE / FOLDER).mkdir(exist_ok=True)
        (self.node.volume / SHARE / FOLDER / "file").write_text(content)


def account_and_share_changes(server: Server) -> Iterator[dict]:
    def rights(right: str, *names: str) -> dict:
        revision = server.details()["rights_revision"]
        return share("set_rights", name=SHARE, revision=revision, rights={"names": names, "right": right})

    yield account("add_user", name=USER, password=PASSWORD)
    yield account("add_group", name=GROUP)
    yield account("change_members", group=GROUP, added=[USER], removed=[])
    yield account("change_members", group="Administrators", added=[USER], removed=[])
    yield account("set_disabled", name=USER, disabled=True)
    yield account("set_disabled", name=USER, disabled=False)
    options = {"comment": '-"a" \\ $b', "size_limit": "1.5GiB", "recycle_days": 7, "encrypt": True, "unlisted": True}
    yield share("add", name=SHARE, volume=1, options=options, rights={"names": [GROUP], "right": "change"})
    homes = {"home_directories": True, "home_limit": "10MiB", "hide_unreadable": True, "read_only": True}
    yield share("add", name="homes", volume=1, path="people's", options=homes)
    options = {"comment": "", "size_limit": "none", "recycle_days": 0, "encrypt": False}
    yield share("set", name=SHARE, revision=server.details()["revision"], options=options)
    for right in ("read", "full", "deny", "revoke"):
        yield rights(right, USER)
    yield rights("open")
    yield share("rename", name="homes", new_name=NEW_NAME)
    yield share("remove", name=NEW_NAME)


def all_changes(server: Server) -> Iterator[dict]:
    """Each change is made before the next one is computed."""
    yield from account_and_share_changes(server)
    server.write("old")
    yield snapshot("create")
    (name,) = (item["name"] for item in server.listing("snapshot", "list"))
    yield snapshot({"annotate": {"name": name, "note": "it's kept", "kept": True}})
    yield snapshot({"annotate": {"name": name, "kept": False}})
    server.write("new")
    for beside in (True, False):
        yield {"restore": {"restore": {"share": SHARE, "path": FOLDER, "source": {"snapshot": name}, "beside": beside}}}
    for kind in ("undo", "delete_replaced"):
        yield {"restore": {kind: {"volume": 1, "name": server.listing("replaced", "list")[-1]["name"]}}}
    yield snapshot({"delete": {"name": name}})
    for keep in (3, 0):
        yield snapshot({"schedule": {"interval_seconds": 7 * 86_400, "keep": keep}})
    yield account("change_members", group=GROUP, added=[], removed=[USER])
    yield account("remove_group", name=GROUP)
    yield account("add_user", name="joe", password=PASSWORD)
    yield account("remove_user", name="joe")


def test_each_command_does_what_its_change_does(new_loop_node: Callable[[str], LoopNode]):
    by_console, by_shell = Server(new_loop_node("btrfs")), Server(new_loop_node("btrfs"))
    for change, same in zip(all_changes(by_console), all_changes(by_shell), strict=True):
        before = by_shell.state()
        preview = by_shell.console.preview(same)
        assert preview["progress"]["outcome"] == "done" and preview["progress"]["notes"], (same, preview)
        assert by_shell.state() == before, f"the preview of {same} has changed something"
        assert PASSWORD not in json.dumps(preview)
        # A restore is recognized by its id, which the command does not have.
        is_observable = "restore" not in same
        attempt = new_attempt()
        assert not is_observable or by_shell.console.follow(same, attempt)["outcome"] == "unknown", same
        for line in preview["commands"]:
            by_shell.run_in_shell(line)
        assert (
            not is_observable or by_shell.console.follow(same, attempt | {"age_millis": 60_000})["outcome"] == "done"
        ), same
        by_console.console.carry_out(change)
        assert by_console.state() == by_shell.state() != before, preview["commands"]

    for server in (by_console, by_shell):
        with connection(Client(USER, PASSWORD, SHARE, server.node.port), "127.0.0.1", 60) as client:
            assert client.open("probe", **VOLATILE)
    by_console.console.carry_out(account("set_password", name=USER, password="other"))
    assert by_shell.console.preview(account("set_password", name=USER, password="other"))["commands"] == [
        r"holdfast user passwd 'o'\''hara $HOME'"
    ]
    with connection(Client(USER, "other", SHARE, by_console.node.port), "127.0.0.1", 60) as client:
        assert client.open("probe", **VOLATILE)
