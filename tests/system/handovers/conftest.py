"""The cluster of most tests of handovers."""

import pytest

from ..programs.floating_share import FloatingShare, Storage
from .site import GuardedSwitch


@pytest.fixture
def share(new_cluster, request) -> FloatingShare:
    """Has a shared volume, unless the test passes another `Storage`."""
    return FloatingShare(new_cluster(hosts=GuardedSwitch), getattr(request, "param", Storage.SHARED))
