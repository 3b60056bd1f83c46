"""The console and the status say what is: about a drain, a lost quorum, and a console that cannot be reached."""

import socket

import pytest

from ..processes import run
from ..share_clients import USER, VOLATILE
from ..waiting import until
from .api import Consoles, Refusal, new_attempt

pytestmark = pytest.mark.slow

DRAIN = {"node": {"drain_node": "1"}}
QUERY = {"filter": "", "page": 0}


def test_a_node_is_draining_until_its_clients_are_gone_and_those_cut_off_are_named(cluster):
    consoles = Consoles(cluster, settings="[timers]\ndrain_grace_ms = 8000")
    cluster.add_share()
    console = consoles.client(2, consoles.add_token("operator"))
    cluster.client(1).open("held", **VOLATILE)

    def row() -> dict:
        return console.call("overview")["nodes"][0]

    attempt = new_attempt()
    assert console.call({"apply": {"change": DRAIN, "attempt": attempt}})["outcome"] == "running"
    assert row()["cells"][1].startswith("draining")
    until("the client is awaited", lambda: f"Waiting for {USER} at 127.0.0.1" in str(row()["problems"]))
    for node in (1, 2):
        assert "node 1 is draining" in cluster.run(node, "status", "--check").stdout
    until("the drain is done", lambda: console.follow(DRAIN, attempt)["outcome"] == "done")
    progress = console.follow(DRAIN, attempt)
    assert not cluster.listens(1) and row()["cells"][1].startswith("drained")
    assert f"Cut off {USER} at 127.0.0.1" in str(progress["warnings"])
    assert f"Cut off {USER} at 127.0.0.1" in str(row()["problems"])


def test_without_a_quorum_each_message_names_that_cause(cluster):
    consoles = Consoles(cluster)
    cluster.add_share()
    console = consoles.client(1, consoles.add_token("operator"))
    cluster.kill(2)
    cluster.kill(3)
    until("node 1 has no quorum", lambda: "does not reach nodes 2, 3" in console.call("overview")["headline"])
    for request in ({"apply": {"change": DRAIN, "attempt": new_attempt()}}, "recall_delegations"):
        with pytest.raises(Refusal, match="503: Node 1 has no quorum, because it does not reach nodes 2, 3"):
            console.call(request)
    with pytest.raises(Refusal, match="503: Node 1 has no quorum"):
        consoles.client(1, "a token that this node may have missed").call("overview")
    overview = console.call("overview")
    assert overview["volumes"][0]["cells"][1] == "unknown without a quorum"
    assert not any(node["action"] for node in overview["nodes"])
    assert "no quorum" in console.call({"shares": QUERY})["rows"][0]["problems"][0]


def test_a_console_that_browsers_cannot_reach_is_a_problem(new_cluster):
    cluster = new_cluster(nodes=(1,))
    cluster.initialize()
    key, certificate = cluster.directory / "key.pem", cluster.directory / "certificate.pem"
    run(
        *"openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=console".split(),
        "-keyout",
        key,
        "-out",
        certificate,
    )
    hidden = key.rename(cluster.directory / "elsewhere.pem")
    with socket.create_server(("127.0.0.1", 0)) as occupant:
        with cluster.config(1).open("a") as config:
            config.write(f'[console]\nlisten = "127.0.0.1:{occupant.getsockname()[1]}"\n')
            config.write(f'certificate = "{certificate}"\nkey = "{key}"\n')
        check = cluster.run(1, "config", "check")
        assert check.returncode == 1 and str(key) in check.stderr, check
        cluster.start(1)
        cluster.await_verdict([1], "WARNING", f"console.certificate: {key}")
        cluster.await_verdict([1], "WARNING", "console.listen")
    hidden.rename(key)
    cluster.await_verdict([1], "OK")
    cluster.administer(1, "config", "check")
