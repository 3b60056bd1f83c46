"""What all tests of this package share."""

import os
from pathlib import Path

import pytest

REPOSITORY = Path(__file__).resolve().parents[2]


def pytest_runtest_setup(item):
    if item.get_closest_marker("root") and os.geteuid() != 0:
        pytest.skip("needs root")


@pytest.fixture(scope="session")
def program() -> Path:
    """The program under test: HOLDFAST_BIN, or the debug build."""
    path = Path(os.environ.get("HOLDFAST_BIN", REPOSITORY / "target/debug/holdfast")).resolve()
    if not path.is_file():
        pytest.fail(f"{path} does not exist: run `cargo build`, or set HOLDFAST_BIN")
    return path
