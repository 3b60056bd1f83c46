"""The control interface of `holdfast dev`, and `holdfast fault`."""

import json
import os
import socket
import stat
import subprocess
import sys
import time
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from ..printed_console import console_answers
from ..waiting import PATIENCE_SECONDS, wait_until
from .control import DevCluster, Refusal, dev_cluster, write_despite_refusals


@pytest.fixture(scope="module")
def shared_cluster(program, tmp_path_factory):
    with dev_cluster(program, tmp_path_factory.mktemp("dev")) as cluster:
        yield cluster


@pytest.fixture
def cluster(shared_cluster):
    yield shared_cluster
    shared_cluster.recover()


@pytest.fixture
def held(cluster, request):
    file = cluster.new_writer(request.node.originalname)
    yield file
    cluster.post("faults/handle-gone")
    file.stop()


def fault_command(program, cluster, *words) -> subprocess.CompletedProcess:
    environment = os.environ | {"HOLDFAST_CONTROL": cluster.info["control"]}
    return subprocess.run([program, "fault", *words], env=environment, capture_output=True, text=True)


def pids(cluster) -> dict[int, int]:
    return {node["id"]: node["pid"] for node in cluster.get("status")["nodes"]}


def test_a_fault_waits_for_its_request_counted_from_now(cluster, held):
    held.write(0, b"earlier")
    before = pids(cluster)
    assert cluster.post("faults/crash?on=write:2")["pending"]
    held.write(0, b"first")
    assert cluster.get("status")["pending_faults"] == ["crash"]
    held.write(0, b"second")
    assert cluster.recover() == []
    node = cluster.events("fault")[-1]["node"]
    assert pids(cluster)[node] != before[node]
    assert cluster.events("served")[-1]["outage_seconds"] > 0


def test_a_fault_finds_the_encrypted_request_of_a_user_who_was_added_later(program, cluster, request):
    add_user = [program, "user", "add", "later", "--node-dir", cluster.info["nodes"][0]["directory"]]
    subprocess.run(add_user, input="another password\n", text=True, check=True)
    later = DevCluster(cluster.info | {"user": "later", "password": "another password"})
    writer = later.new_writer(request.node.originalname)
    assert cluster.post("faults/reset?on=write:1")["pending"]
    writer.write(0, b"counted")
    assert writer.client.session.encrypt_data and cluster.recover() == []
    cluster.post("faults/handle-gone")
    writer.stop()


def test_a_reset_reaches_an_idle_client_at_once(cluster, held):
    ended = len(cluster.events("disconnected"))
    assert not cluster.post("faults/reset")["pending"]
    wait_until("the connection ends", lambda: len(cluster.events("disconnected")) > ended, PATIENCE_SECONDS, 0.05)
    held.write(0, b"reclaimed")


def test_handle_gone_loses_a_handle_at_once(cluster, held):
    route = f"file?path={held.handle.name}"
    assert [it["locks"] for it in cluster.get(route)["opens"]] == [1]
    cluster.post("faults/handle-gone")
    assert cluster.get(route)["opens"] == []
    with pytest.raises(Exception, match="STATUS_OBJECT_NAME_NOT_FOUND"):
        held.write(0, b"lost")


@pytest.mark.parametrize("fault", ["silence", "disk-full"])
def test_heal_ends_a_long_fault(cluster, held, fault):
    cluster.post(f"faults/{fault}?lasts=1h")
    with ThreadPoolExecutor() as pool:
        write = pool.submit(write_despite_refusals, held, b"data")
        time.sleep(0.5)
        assert not write.done()
        cluster.post("heal")
        write.result(PATIENCE_SECONDS)


def test_the_command_injects_waits_and_heals(program, cluster):
    assert fault_command(program, cluster, "inject", "drain", "--node", "2").stdout.startswith("drain (node 2)")
    assert "node 2   drained" in fault_command(program, cluster, "status").stdout
    waited = fault_command(program, cluster, "wait", "--timeout", "200ms")
    assert waited.returncode == 1 and "node 2 is drained, which heal ends" in waited.stderr
    fault_command(program, cluster, "inject", "cut", "--on", "read")
    assert json.loads(fault_command(program, cluster, "heal", "--json").stdout)["cancelled_faults"] == ["cut"]
    fault_command(program, cluster, "inject", "reset", "--on", "read")
    assert "never came, because no client has sent their request, and are cancelled: reset." in (
        fault_command(program, cluster, "heal").stdout
    )
    assert fault_command(program, cluster, "wait").returncode == 0
    assert cluster.get("status")["whole"]
    assert "node 2 drain" in fault_command(program, cluster, "events").stdout


def test_an_unknown_fault_or_node_is_answered_by_the_valid_ones(program, cluster):
    assert "there are crash, freeze, restart" in fault_command(program, cluster, "inject", "crahs").stderr
    for node in ("4", "second"):
        with pytest.raises(Refusal, match="400: .* there are 1, 2, 3, leader, serving"):
            cluster.post(f"faults/crash?node={node}")


def test_parameters_in_a_body_are_refused(cluster):
    faults = cluster.events("fault")
    with pytest.raises(urllib.error.HTTPError) as refusal:
        urllib.request.urlopen(cluster.info["control"] + "faults/crash", b"on=write:2", PATIENCE_SECONDS)
    assert (refusal.value.code, cluster.events("fault")) == (400, faults)
    assert "put its parameters into the URL" in json.load(refusal.value)["error"]


def test_the_console_answers_while_its_node_is_frozen(cluster):
    url, token = cluster.info["console"].split("#token=")
    assert console_answers(url, token)
    cluster.post("faults/freeze?node=1")
    assert console_answers(url, token)


def test_a_stranger_changes_nothing(cluster):
    faults = cluster.events("fault")
    origin = cluster.info["control"].rsplit("/", 2)[0]
    for path in ("/", "/0123456789abcdef0123456789abcdef/"):
        with pytest.raises(Refusal, match="404"):
            DevCluster({"control": origin + path}).post("faults/crash")
    for headers in ({"Origin": "https://example.org"}, {"Host": "example.org"}):
        with pytest.raises(Refusal, match="403"):
            cluster.request("POST", "faults/crash", headers)
    assert cluster.events("fault") == faults


def test_a_drain_that_the_cluster_refuses_is_an_error(program, tmp_path):
    with dev_cluster(program, tmp_path, "--nodes", "1") as cluster:
        assert stat.S_IMODE((tmp_path / "cluster.json").stat().st_mode) == 0o600
        with pytest.raises(Refusal, match="409: the node cannot be drained"):
            cluster.post("faults/drain")


def test_a_test_that_dies_leaves_nothing_behind(program, tmp_path):
    info_file = tmp_path / "cluster.json"
    command = [program, "dev", "--smb-port", "0", "--info-file", info_file, "--stop-on-eof"]
    script = "import subprocess, sys; dev = subprocess.Popen(sys.argv[1:], stdin=-1, stdout=-1); dev.wait()"
    with subprocess.Popen([sys.executable, "-c", script, *command]) as test:
        try:
            wait_until("dev is ready", info_file.exists, PATIENCE_SECONDS, 0.02)
            cluster = DevCluster(json.loads(info_file.read_text()))
            processes = [cluster.info["pid"], *pids(cluster).values()]
            cluster.post("faults/freeze?lasts=1h")
        finally:
            test.kill()

    def is_running(pid: int) -> bool:
        try:
            return bool(Path(f"/proc/{pid}/cmdline").read_bytes())
        except OSError:
            return False

    wait_until("all processes end", lambda: not any(map(is_running, processes)), PATIENCE_SECONDS, 0.1)
    assert not Path(cluster.info["files"]).exists()


def test_the_owner_of_a_moving_volume_is_the_serving_node(program, tmp_path):
    with dev_cluster(program, tmp_path, "--moving-volume") as cluster:
        for _ in range(2):
            (owner,) = (node["id"] for node in cluster.get("status")["nodes"] if node["state"] == "serving")
            assert cluster.post("faults/drain")["node"] == owner
            cluster.recover()

        servers = ",".join(f"{node['address']}:{node['port']}" for node in cluster.info["nodes"])
        verify = [program, "verify", f"//{servers}/demo", "--user", "demo", "--histories", "2", "--seed", "1"]
        done = subprocess.run(verify, input=cluster.info["password"], capture_output=True, text=True)
        assert (done.returncode, done.stderr.count("is left out")) == (0, 2), done


def test_an_address_that_cannot_be_had_is_refused_with_a_remedy(program):
    def refusal(*options) -> str:
        return subprocess.run([program, "dev", *options], capture_output=True, text=True, timeout=30).stderr

    assert "--listen must name an address of this host" in refusal("--listen", "192.0.2.77")
    with socket.create_server(("127.0.0.1", 0)) as taken:
        assert "choose another --control-port" in refusal("--control-port", str(taken.getsockname()[1]))
    assert "write 16 to 128 letters" in refusal("--control-token", "short")
