"""`holdfast node replace` with the address of the old node."""

import shutil

from .three_nodes import CLUSTER_ID, three_nodes


def test_the_old_node_stays_a_member_until_the_new_one_listens(program, tmp_path):
    with three_nodes(program, tmp_path) as cluster:
        cluster.create()
        cluster.processes[3].terminate()
        cluster.processes.pop(3).wait()
        replace = ["node", "replace", 3, 4, "--address", f"127.0.0.3:{cluster.peer_port}"]

        refused = cluster.run(1, *replace, "--wait", 1)
        assert refused.returncode == 1 and "node 4 does not listen" in refused.stderr, refused
        assert cluster.run(1, "status", "--check").stdout.startswith("WARNING")

        shutil.rmtree(tmp_path / "node3")
        own_part = cluster.config(3).read_text().split("[[cluster.peer]]")[0].replace("id = 3", "id = 4")
        peer = f'[[cluster.peer]]\nid = 4\naddress = "127.0.0.3:{cluster.peer_port}"\n'
        cluster.config(3).write_text(own_part + peer)
        cluster.administer(3, "cluster", "init", "--cluster-id", CLUSTER_ID, "--join")
        with cluster.spawn(1, *replace) as waiting:
            assert "does not listen" in waiting.stdout.readline()
            cluster.start(3)
            assert waiting.wait() == 0, waiting.stdout.read()
        cluster.await_verdict([1, 2, 3], "OK")
