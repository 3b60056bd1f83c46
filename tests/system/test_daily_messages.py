"""What commands say and wait for when an administrator adds users and nodes, or has lost some."""

import json
import shutil

import pytest

from .share_clients import PASSWORD, SHARE, USER, VOLATILE
from .waiting import until


def test_administrators_old_homes_and_absent_shares_are_named(new_cluster):
    cluster = new_cluster(nodes=(1,))
    cluster.create()
    cluster.add_share("--path", "homes", "--create-directory", "--home-directories")
    cluster.client(1).open("diary", **VOLATILE).close()

    def add_user(name: str) -> str:
        return cluster.administer(1, "user", "add", name, input=f"{PASSWORD}\n").stderr

    def administrators(*options: str) -> list[str]:
        return json.loads(cluster.administer(1, "group", "members", "administrators", "--json", *options).stdout)

    assert add_user("joe") == ""
    cluster.administer(1, "user", "remove", USER)
    assert f"another owner: {SHARE}/{USER}." in add_user(USER)
    cluster.administer(1, "acl", "set", f"{SHARE}/{USER}", "--owner", USER, "--full", USER)
    cluster.client(1).open("diary", **VOLATILE).close()

    cluster.administer(1, "user", "sid", "joe", "--group", "S-1-22-2-100")
    assert administrators("--add", "joe", "--add", USER) == [USER, "joe"]
    assert (
        'no user "nobody"'
        in cluster.run(1, "group", "members", "Administrators", "--remove", "joe", "--add", "nobody").stderr
    )
    assert administrators("--remove", "joe") == [USER]
    assert cluster.administer(1, "user", "sid", "joe").stdout.endswith(" in S-1-22-2-100\n")

    absent = cluster.run(1, "file", "why", "absent/file")
    assert absent.returncode == 1 and 'there is no share "absent"' in absent.stderr
    assert "Nobody has" in cluster.administer(1, "file", "why", f"{SHARE}/file").stdout


@pytest.mark.slow
def test_a_refused_node_its_starting_successor_and_a_lost_quorum(cluster):
    cluster.create()
    cluster.stop(3)
    shutil.rmtree(cluster.data_directory(3))
    cluster.administer(3, "cluster", "init", "--cluster-id", cluster.id)
    cluster.start(3)
    assert cluster.processes.pop(3).wait() != 0
    for node in (1, 2):
        until("the refusal is named", lambda node=node: "holdfast node replace" in cluster.run(node, "status").stdout)
        assert "systemctl start" not in cluster.run(node, "status").stdout

    cluster.administer(1, "node", "remove", 3)
    shutil.rmtree(cluster.data_directory(3))
    address = f"{cluster.hosts.address(3)}:{cluster.hosts.peer_port}"
    own_part = cluster.config(3).read_text().split("[[cluster.peer]]")[0].replace("id = 3", "id = 4")
    cluster.config(3).write_text(f'{own_part}[[cluster.peer]]\nid = 4\naddress = "{address}"\n')
    cluster.administer(3, "cluster", "init", "--cluster-id", cluster.id, "--join")
    with cluster.spawn(1, "node", "add", 4, "--address", address) as waiting:
        assert "no node 4 waits to be added" in waiting.stdout.readline()
        cluster.start(3)
        assert waiting.wait() == 0, waiting.stdout.read()
    cluster.await_verdict([1, 2, 3], "OK")

    cluster.kill(2)
    cluster.kill(3)
    until("the last resort is named", lambda: "holdfast cluster recover" in cluster.run(1, "status").stdout)
    output = cluster.run(1, "status").stdout
    assert "1 of 3 reached; a quorum takes 2" in output and "can be borne" not in output
