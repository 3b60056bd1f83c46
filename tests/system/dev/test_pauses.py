"""The figure of the live page and of `GET events` is the longest pause that a client measures itself."""

import os
import re
import signal
import threading
import time
import urllib.request

import pytest
from holdclient import STATUS_OBJECT_NAME_NOT_FOUND, Client, status_of

from ..waiting import PATIENCE_SECONDS, wait_until
from ..writer import CLIENT_ERRORS
from .control import DevCluster, dev_cluster

TOLERANCE_SECONDS = 0.3
FAULTS = (
    "crash crash?node=leader crash?on=write freeze restart restart-all drain reset response-lost cut silence slow "
    "few-credits session-expired handle-gone disk-full"
).split()


class Stopwatch(threading.Thread):
    """Writes through the address for any node, gets over every fault, and notes the time of each acknowledgement."""

    def __init__(self, cluster: DevCluster) -> None:
        super().__init__(daemon=True)
        self.address = cluster.info["address"]
        self.client = cluster.new_client()
        self.handle = None
        self.acknowledged: list[float] = []
        self.is_stopping = threading.Event()

    def __enter__(self) -> "Stopwatch":
        self.start()
        self.await_writes()
        return self

    def __exit__(self, *_error) -> None:
        self.is_stopping.set()
        self.join(PATIENCE_SECONDS)
        self.client.drop()

    def run(self) -> None:
        while not self.is_stopping.wait(0.05):
            try:
                if not self.client.connection:
                    self.client.connect(self.address, timeout=PATIENCE_SECONDS)
                    self.handle = self.handle.reconnect() if self.handle else self.client.open(f"{time.time_ns()}")
                self.handle.write(0, b"data")
                self.acknowledged.append(time.monotonic())
            except CLIENT_ERRORS as error:
                self.client.drop()
                if status_of(error) == STATUS_OBJECT_NAME_NOT_FOUND:
                    self.handle = None

    def await_writes(self) -> None:
        count = len(self.acknowledged) + 5
        wait_until("the client writes", lambda: len(self.acknowledged) >= count, PATIENCE_SECONDS, 0.05)

    def longest_pause(self, since: float) -> float:
        times = self.acknowledged
        return max(later - earlier for earlier, later in zip(times, times[1:], strict=False) if later > since)


def latest_on_page(cluster: DevCluster) -> str:
    with urllib.request.urlopen(cluster.info["control"] + "now", timeout=PATIENCE_SECONDS) as response:
        return re.search(r'<section id="latest">(.*?)</section>', response.read().decode(), re.DOTALL)[1]


def assert_figures(cluster: DevCluster, own_pause: float) -> None:
    events = cluster.get("events")["events"]
    latest = [event for event in events if event["event"] in ("fault", "served")][-1]
    recent = "\n".join(map(str, events[-25:]))
    assert latest["event"] == "served", recent
    on_page = float(re.search(r'class="figure">([\d.]+) s', latest_on_page(cluster))[1])
    print(f"client {own_pause:.2f} s, events {latest['outage_seconds']:.2f} s, page {on_page:.2f} s")
    assert [latest["outage_seconds"], on_page] == pytest.approx([own_pause] * 2, abs=TOLERANCE_SECONDS), recent


def compare(cluster: DevCluster, inject, lasts: float = 0.5) -> None:
    with Stopwatch(cluster) as client:
        since = time.monotonic()
        inject()
        wait_until("the fault comes", lambda: not cluster.get("status")["pending_faults"], PATIENCE_SECONDS, 0.1)
        time.sleep(lasts)
        client.await_writes()
        cluster.recover()
        client.await_writes()
    assert_figures(cluster, client.longest_pause(since))


def serving_node(cluster: DevCluster) -> int:
    return cluster.events("connected")[-1]["node"]


@pytest.fixture(scope="module")
def cluster(program, tmp_path_factory):
    with dev_cluster(program, tmp_path_factory.mktemp("dev")) as cluster:
        yield cluster


@pytest.mark.parametrize("fault", ["crash", pytest.param("restart", marks=pytest.mark.slow)])
def test_a_fault_of_an_idle_node(cluster, fault):
    compare(cluster, lambda: cluster.post(f"faults/{fault}?node={serving_node(cluster) % 3 + 1}"))


@pytest.mark.slow
@pytest.mark.parametrize("fault", FAULTS)
def test_each_fault(cluster, fault):
    compare(cluster, lambda: cluster.post(f"faults/{fault}"), lasts=2)


@pytest.mark.slow
def test_a_node_that_is_killed_by_hand(cluster):
    def kill() -> None:
        (node,) = (node for node in cluster.get("status")["nodes"] if node["id"] == serving_node(cluster))
        os.kill(node["pid"], signal.SIGKILL)

    # The longer pause of an earlier fault at the same node must not pass for this one.
    compare(cluster, lambda: cluster.post("faults/silence?lasts=1s"))
    compare(cluster, kill)


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["break-late", "break-twice"])
def test_a_client_that_waits_for_a_lease_break(cluster, fault):
    holder, opener = (cluster.new_client().connect(cluster.info["address"]) for _ in range(2))
    opener.open("first")
    holder.open(fault)

    def acknowledge(client: Client) -> None:
        key, _, state, _ = client.breaks.get(timeout=PATIENCE_SECONDS)
        client.acknowledge(key, state)

    thread = threading.Thread(target=acknowledge, args=(holder,))
    thread.start()
    cluster.post(f"faults/{fault}")
    since = time.monotonic()
    opener.open(fault)
    pause = time.monotonic() - since
    thread.join()
    assert_figures(cluster, pause)
    holder.drop()
    opener.drop()


@pytest.mark.slow
def test_faults_of_a_moving_volume(program, tmp_path):
    with dev_cluster(program, tmp_path, "--moving-volume") as cluster:
        for fault in ("crash", "drain"):
            compare(cluster, lambda fault=fault: cluster.post(f"faults/{fault}"))


def test_the_page_claims_no_outage_without_a_client(cluster):
    cluster.post("faults/reset")
    assert "No pause is measured yet" in latest_on_page(cluster)
