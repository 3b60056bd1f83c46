"""Two administrators who change one share do not undo each other."""

import json
from concurrent.futures import ThreadPoolExecutor

from ..share_clients import SHARE, USER
from .api import Consoles, share

SWITCHES = ("read-only", "hide-unreadable", "accept-unsigned")


def test_a_change_from_an_outdated_page_is_refused_and_commands_add_up(cluster):
    consoles = Consoles(cluster)
    cluster.add_share()
    token = consoles.add_token("alice", "--administer")
    clients = [consoles.client(node, token) for node in cluster.nodes]

    def read() -> dict:
        return clients[0].call({"share": SHARE})

    seen = read()
    cluster.administer(2, "share", "set", SHARE, "--comment", "by command")
    cluster.administer(2, "share", "deny", SHARE, USER)
    for change in (
        share("set", name=SHARE, revision=seen["revision"], options={"comment": "outdated"}),
        share("set_rights", name=SHARE, revision=seen["rights_revision"], rights={"names": [USER], "right": "full"}),
    ):
        for progress in (clients[0].preview(change)["progress"], clients[0].apply(change)):
            assert progress["outcome"] == "refused" and "somebody else has changed" in progress["reason"], progress
    assert read()["options"]["comment"] == "by command"
    assert {"name": USER, "right": "deny"} in read()["entries"]

    with ThreadPoolExecutor(len(clients)) as pool:
        for turn in range(5):
            # All three nodes read the same revision before any change is in the log.
            comments = [f"{turn} from {client.host}" for client in clients]
            revision = read()["revision"]
            changes = [share("set", name=SHARE, revision=revision, options={"comment": text}) for text in comments]
            outcomes = [
                progress["outcome"]
                for progress in pool.map(lambda client, change: client.apply(change), clients, changes)
            ]
            assert sorted(outcomes) == ["done", "refused", "refused"]
            assert read()["options"]["comment"] == comments[outcomes.index("done")]


def test_simultaneous_commands_all_take_effect(cluster):
    cluster.create()
    cluster.add_share()
    for value in (True, False) * 3:
        word = "yes" if value else "no"
        commands = [
            cluster.spawn(node, "share", "set", SHARE, f"--{switch}={word}")
            for node, switch in zip(cluster.nodes, SWITCHES, strict=True)
        ]
        assert [command.wait() for command in commands] == [0, 0, 0]
        (listed,) = json.loads(cluster.administer(1, "share", "list", "--json").stdout)
        assert [listed[switch.replace("-", "_")] for switch in SWITCHES] == [value] * 3
