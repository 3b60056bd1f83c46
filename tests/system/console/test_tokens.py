"""What each kind of token may do, and the audit of what it does."""

import pytest

from ..updates.old_cluster import program_of
from ..waiting import until
from .api import Consoles, account, new_attempt, share, snapshot

QUERY = {"filter": "", "page": 0}
OLD_VIEWS = ["overview", "recall_delegations", {"shares": QUERY}, {"sessions": QUERY}, {"files": QUERY}]
NEW_VIEWS = [
    "snapshots",
    "protection",
    {"users": QUERY},
    {"groups": QUERY},
    {"share": "projects"},
    {"volume": {"volume": 1, "question": "replaced", "job": ""}},
]
ADMINISTRATION = [
    account("add_group", name="staff"),
    share("remove", name="projects"),
    snapshot("create"),
    {"restore": {"undo": {"volume": 1, "name": "any"}}},
]
OPERATIONS = ("drain_node", "resume_node", "close_file", "close_session")
OPERATION = {"node": {"resume_node": "1"}}


def requests_about(change: dict) -> list[dict]:
    return [{step: {"change": change, "attempt": new_attempt()}} for step in ("preview", "apply", "follow")]


def check_old_rights(viewer, operator) -> None:
    """Holds for the program of release 0.5.0, which does not know the new requests, and for this one."""
    for client in (viewer, operator):
        assert [client.status_of(view) for view in OLD_VIEWS] == [200] * len(OLD_VIEWS)
        for request in NEW_VIEWS + [request for change in ADMINISTRATION for request in requests_about(change)]:
            assert client.status_of(request) in (400, 403), request
    if "role" in operator.call("overview"):
        operator.carry_out(OPERATION)
        refused = [request for action in OPERATIONS for request in requests_about({"node": {action: "1"}})]
    else:
        assert operator.call({"resume_node": "1"})["done"]
        refused = [{action: "1"} for action in OPERATIONS]
    assert {viewer.status_of(request) for request in refused} == {403}


def test_only_the_new_kind_administers_and_each_change_is_audited(new_cluster):
    consoles = Consoles(cluster := new_cluster(nodes=(1,)))
    cluster.add_share()
    kinds = {"viewer": ["--read-only"], "operator": [], "alice": ["--administer"]}
    viewer, operator, alice = (
        consoles.client(1, consoles.add_token(name, *options)) for name, options in kinds.items()
    )
    check_old_rights(viewer, operator)
    assert cluster.run(1, "console", "add-token", "both", "--read-only", "--administer").returncode == 2
    operator.carry_out(OPERATION)

    assert alice.preview(account("add_user", name="joe", password="Tr0ub4dor"))["progress"]["outcome"] == "done"
    alice.carry_out(account("add_user", name="joe", password="Tr0ub4dor"))
    assert alice.apply(account("add_user", name="joe", password="other"))["outcome"] == "refused"
    alice.carry_out(share("remove", name="projects"))
    expected = [("console:operator", "resume node")] * 2 + [
        ("console:alice", "add user"),
        ("console:alice", "remove share"),
    ]
    until("the changes are audited", lambda: len(consoles.audit_records()) >= len(expected))
    assert [(record["user"], record["event"]) for record in consoles.audit_records()] == expected
    assert "Tr0ub4dor" not in str(consoles.audit_records()) + cluster.log(1).read_text()

    cluster.administer(1, "console", "remove-token", "alice")
    assert alice.status_of({"users": QUERY}) == 401


@pytest.mark.slow
def test_tokens_of_the_last_release_keep_their_rights_through_the_update(cluster):
    new = cluster.programs[1]
    cluster.programs = dict.fromkeys(cluster.nodes, program_of("0.5"))
    consoles = Consoles(cluster)
    cluster.add_share()
    tokens = [consoles.add_token("viewer", "--read-only"), consoles.add_token("operator")]
    for node in cluster.nodes:
        cluster.programs[node] = new
        refusal = cluster.run(node, "console", "add-token", "alice", "--administer")
        assert refusal.returncode == 1 and "on all nodes" in refusal.stderr, refusal
        cluster.stop(node)
        cluster.start(node)
        cluster.await_listening(node)
        for asked in cluster.nodes:
            check_old_rights(*(consoles.client(asked, token) for token in tokens))
    until(
        "the update is complete",
        lambda: cluster.run(1, "console", "add-token", "alice", "--administer").returncode == 0,
    )
    check_old_rights(*(consoles.client(1, token) for token in tokens))
