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
from ..cluster import Cluster
from .client import COMMON_OPTIONS, ProgramHost, prepare_files
from .close_requests import CloseRequests
from .faults import PLANNED_STOPS, Fault, Observation, kill
from .floating_share import FloatingShare, Storage, Switch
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


def observe(
    new_cluster: Callable[..., Cluster], suite: str, storage: Storage, faults: list[Fault]
) -> list[Observation]:
    cache = Path(os.environ.get("CARGO_TARGET_DIR", REPOSITORY / "target")) / "kernels"
    # The download comes first, because the cluster's network has no way out.
    kernel = provide_kernel(cache, suite)
    cluster = new_cluster(hosts=Switch)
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


def test_no_program_notices_a_planned_stop(new_cluster, suite, storage):
    observations = observe(new_cluster, suite, storage, PLANNED_STOPS)
    assert not [str(it) for it in observations if it.errors or it.abandoned]


def test_a_kill_causes_no_wrong_result_and_no_lost_close(new_cluster, suite, storage):
    observations = observe(new_cluster, suite, storage, [kill])
    assert not [str(it) for it in observations if it.unclosed]
    assert not [step for it in observations for step in it.errors if "WrongResult" in step.error]
