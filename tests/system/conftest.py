"""The fixtures by which tests get the program, and nodes that run it."""

import contextlib
import os
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from .cluster import Cluster, open_cluster
from .hosts import IsolatedLoopback, Loopback
from .loop_node import IMAGE_BYTES, NODE, LoopNode

REPOSITORY = Path(__file__).resolve().parents[2]
REPORTED_LOG_LINES = 8


def pytest_runtest_setup(item):
    if (item.get_closest_marker("root") or item.get_closest_marker("isolated")) and os.geteuid() != 0:
        pytest.skip("needs root")


@pytest.fixture(scope="session")
def program() -> Path:
    """The program under test: HOLDFAST_BIN, or the debug build."""
    path = Path(os.environ.get("HOLDFAST_BIN", REPOSITORY / "target/debug/holdfast")).resolve()
    if not path.is_file():
        pytest.fail(f"{path} does not exist: run `cargo build`, or set HOLDFAST_BIN")
    return path


@pytest.fixture
def new_cluster(program, tmp_path_factory, request) -> Iterator[Callable[..., Cluster]]:
    """Makes clusters that end with the test. Takes `nodes` and `hosts`, as `open_cluster` does."""

    def report_logs(logs: Path) -> None:
        """pytest shows these sections only after a failure."""
        for log in sorted(logs.iterdir()):
            lines = log.read_text(errors="replace").splitlines()
            request.node.add_report_section("teardown", str(log), "\n".join(lines[-REPORTED_LOG_LINES:]))

    def new_cluster(**layout) -> Cluster:
        logs = tmp_path_factory.mktemp("logs")
        exits.callback(report_logs, logs)
        return exits.enter_context(open_cluster(program, logs, **layout))

    with contextlib.ExitStack() as exits:
        yield new_cluster


@pytest.fixture
def cluster(new_cluster, request) -> Cluster:
    """Three nodes, which the test has yet to create."""
    return new_cluster(hosts=IsolatedLoopback if request.node.get_closest_marker("isolated") else Loopback)


@pytest.fixture(scope="module")
def module_cluster(program, tmp_path_factory) -> Iterator[Cluster]:
    """Like `cluster`, for all tests of a file."""
    with open_cluster(program, tmp_path_factory.mktemp("logs")) as cluster:
        yield cluster


@pytest.fixture
def new_loop_node(new_cluster) -> Callable[..., LoopNode]:
    """Makes sole nodes, each on a new file system. The test has yet to create the node."""
    return lambda file_system, image_bytes=IMAGE_BYTES: LoopNode(new_cluster(nodes=(NODE,)), file_system, image_bytes)
