"""tar, git, SQLite, saves, rsync, PostgreSQL and qcow2 on a kernel mount of the floating address."""

import itertools
import os
import random
import time
from collections.abc import Callable
from pathlib import Path

import pytest

from ..booted import REPOSITORY
from ..booted.client import start_writer
from ..booted.network import Network
from ..cluster import Cluster
from .client import CLIENT_NUMBER, COMMON_OPTIONS, ProgramHost, prepare_files
from .close_requests import CloseRequests
from .faults import PLANNED_STOPS, Fault, Observation, kill
from .floating_share import FloatingShare, Storage, Switch, SwitchWithoutHandovers
from .guest import PROGRAMS
from .kernels import SUITES, provide_kernel, version_of

pytestmark = [
    pytest.mark.programs,
    pytest.mark.root,
    pytest.mark.parametrize("storage", Storage, ids=lambda storage: storage.value),
    pytest.mark.parametrize("suite", SUITES),
]

FAULTS = int(os.environ.get("PROGRAMS_FAULTS", "10"))
# Opens that the client has not reclaimed are listed as such after this time.
TAKEOVER_SECONDS = 5.2
# Requests of this time may still have gone to the old node.
FAULT_SECONDS = 0.1
# One step of rsync can span several faults.
QUICK_PROGRAMS = set(PROGRAMS) - {"rsync"}


def mount_options(suite: str, faults: list[Fault]) -> str:
    """A user-mode kernel has one CPU, on which the newest one locks up at a kill if its mount is `hard`."""
    advised = "soft,retrans=30" if suite == SUITES[-1] and kill in faults else "hard"
    return f"{os.environ.get('PROGRAMS_OPTIONS', advised)},{COMMON_OPTIONS}"


def kernel_of(suite: str) -> Path:
    """Must be called first, because the cluster's network has no way out for the download."""
    return provide_kernel(Path(os.environ.get("CARGO_TARGET_DIR", REPOSITORY / "target")) / "kernels", suite)


def observe(
    new_cluster: Callable[..., Cluster], suite: str, storage: Storage, faults: list[Fault]
) -> list[Observation]:
    kernel = kernel_of(suite)
    cluster = new_cluster(hosts=SwitchWithoutHandovers)
    options = mount_options(suite, faults)
    print(f"\nLinux {version_of(kernel)}, {storage.value} volume, {options}")
    observations = []
    prepare_files(cluster.volume)
    share = FloatingShare(cluster, storage)
    closes = CloseRequests(cluster)
    writer = start_writer()
    cluster.exits.callback(writer.stop)
    host = cluster.exits.enter_context(ProgramHost(kernel, options))
    host.await_steps(set(PROGRAMS), since=0)
    assert not [step for step in host.steps if step.error], "a program fails without any fault"
    for fault in itertools.islice(itertools.cycle(faults), FAULTS):
        time.sleep(random.random())
        node = share.holder()
        observation = Observation(fault.__name__, time.time())
        first_step, writer.longest_pause = len(host.steps), 0.0
        fault(share, node)
        host.await_steps({"probe"}, since=time.time())
        time.sleep(TAKEOVER_SECONDS)
        abandoned = {it["id"]: it["path"] for it in share.disconnected_opens()}
        closed = closes.open_ids_since(observation.began_at + FAULT_SECONDS)
        observation.abandoned = sorted(abandoned.values())
        observation.unclosed = [path for open_id, path in abandoned.items() if open_id in closed]
        # As an administrator can. Programs would otherwise wait for the timeout of these handles.
        share.close_opens(list(abandoned))
        # Last, because a node that fails often returns only when the abandoned opens have timed out.
        share.await_service()
        host.await_steps(QUICK_PROGRAMS, since=time.time() - TAKEOVER_SECONDS)
        observation.steps, observation.replaying_pause = host.steps[first_step:], writer.longest_pause
        observations.append(observation)
        print(observation, flush=True)
    first_step = len(host.steps)
    host.stop_programs()
    observations[-1].steps += host.steps[first_step:]
    writer.close()
    assert writer.count_lost_writes() == 0
    for name in PROGRAMS:
        seconds = sorted(it.seconds for it in host.steps if it.program == name)
        print(f"{name}: {len(seconds)} steps, median {seconds[len(seconds) // 2]:.2f} s, longest {seconds[-1]:.1f} s")
    return observations


def test_the_connection_of_a_mount_outlasts_planned_stops(new_cluster, suite, storage):
    kernel = kernel_of(suite)
    cluster = new_cluster(hosts=Switch)
    prepare_files(cluster.volume)
    share = FloatingShare(cluster, storage)
    host = cluster.exits.enter_context(ProgramHost(kernel, mount_options(suite, PLANNED_STOPS)))
    host.await_steps(set(PROGRAMS), since=0)

    def count_connections() -> int:
        accepted = f"connection accepted peer={Network.LAN.address(CLIENT_NUMBER)}:"
        return sum(cluster.log(node).read_text().count(accepted) for node in cluster.nodes)

    connections, first_step = count_connections(), len(host.steps)
    for stop in itertools.islice(itertools.cycle(PLANNED_STOPS), FAULTS):
        stop(share, share.holder())
        share.await_service()
        host.await_steps({"probe"}, since=time.time())
    host.stop_programs()
    observation = Observation(f"Linux {version_of(kernel)}, {FAULTS} stops", 0, host.steps[first_step:])
    print(f"\n{observation.fault}: longest pause {observation.pause:.2f} s")
    assert not observation.errors
    assert count_connections() == connections > 0


def test_no_program_notices_a_planned_stop_with_a_reconnect(new_cluster, suite, storage):
    observations = observe(new_cluster, suite, storage, PLANNED_STOPS)
    assert not [str(it) for it in observations if it.errors or it.abandoned]


def test_a_kill_causes_no_wrong_result_and_no_lost_close(new_cluster, suite, storage):
    observations = observe(new_cluster, suite, storage, [kill])
    assert not [str(it) for it in observations if it.unclosed]
    assert not [step for it in observations for step in it.errors if "WrongResult" in step.error]
