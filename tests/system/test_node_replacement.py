"""`holdfast node replace` with the address of the old node."""

import shutil


def test_the_old_node_stays_a_member_until_the_new_one_listens(cluster):
    cluster.create()
    cluster.stop(3)
    replace = ["node", "replace", 3, 4, "--address", f"127.0.0.3:{cluster.hosts.peer_port}"]

    refused = cluster.run(1, *replace, "--wait", 1)
    assert refused.returncode == 1 and "node 4 does not listen" in refused.stderr, refused
    assert cluster.run(1, "status", "--check").stdout.startswith("WARNING")

    shutil.rmtree(cluster.data_directory(3))
    own_part = cluster.config(3).read_text().split("[[cluster.peer]]")[0].replace("id = 3", "id = 4")
    peer = f'[[cluster.peer]]\nid = 4\naddress = "127.0.0.3:{cluster.hosts.peer_port}"\n'
    cluster.config(3).write_text(own_part + peer)
    cluster.administer(3, "cluster", "init", "--cluster-id", cluster.id, "--join")
    with cluster.spawn(1, *replace) as waiting:
        assert "does not listen" in waiting.stdout.readline()
        cluster.start(3)
        assert waiting.wait() == 0, waiting.stdout.read()
    cluster.await_verdict([1, 2, 3], "OK")
